//! The arguments that nearly every component needs while it handles one input.

use std::sync::Arc;

use bytes::Bytes;
use redrive_core::config::options::DefaultId;
use redrive_core::config::policy::Policy;
use redrive_core::record::position::{Lane, WriterId};
use redrive_core::time::Now;

use crate::commit_queue::CommitQueue;
use crate::memory::MemoryBudget;
use crate::outbox::Outbox;

/// The engine's part of a pipeline's configuration.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    pub policy: Arc<Policy>,
    /// Whether a commit is reported with each of its records, and not only with counts.
    pub reports_records: bool,
}

impl EngineConfig {
    pub const fn new(policy: Arc<Policy>) -> Self {
        Self {
            policy,
            reports_records: false,
        }
    }

    /// Whether idempotency keys are made of topic, partition and offset alone.
    pub fn ids_are_offsets(&self) -> bool {
        self.policy.default_id == DefaultId::Origin && self.policy.identity == Default::default()
    }
}

/// Borrowed for one input. It has no behaviour, and gives no access to tasks.
pub(crate) struct Context<'a> {
    pub(crate) policy: &'a Policy,
    pub(crate) writer: WriterId,
    pub(crate) lane_names: &'a LaneNames,
    /// The size limit of a batch, or 1.
    pub(crate) records_per_call: usize,
    pub(crate) now: Now,
    pub(crate) is_blocked_by_breaker: &'a mut bool,
    pub(crate) window: &'a mut usize,
    pub(crate) outbox: &'a mut Outbox,
    pub(crate) commit_queue: &'a mut CommitQueue,
    pub(crate) memory: &'a mut MemoryBudget,
}

/// The state of a worker that every component may use.
#[derive(Debug)]
pub(crate) struct WorkerState {
    pub(crate) writer: WriterId,
    pub(crate) lane_names: LaneNames,
    /// Whether records wait behind an open circuit breaker. False if it is open but no record is
    /// queued.
    pub(crate) is_blocked_by_breaker: bool,
    /// The most records that a task may have in progress now.
    pub(crate) window: usize,
    pub(crate) outbox: Outbox,
    pub(crate) commit_queue: CommitQueue,
    pub(crate) memory: MemoryBudget,
}

impl<'a> Context<'a> {
    pub(crate) fn new(config: &'a EngineConfig, shared: &'a mut WorkerState, now: Now) -> Self {
        Self {
            policy: &config.policy,
            writer: shared.writer,
            lane_names: &shared.lane_names,
            records_per_call: config.policy.batch.map_or(1, |batch| batch.max_records),
            now,
            is_blocked_by_breaker: &mut shared.is_blocked_by_breaker,
            window: &mut shared.window,
            outbox: &mut shared.outbox,
            commit_queue: &mut shared.commit_queue,
            memory: &mut shared.memory,
        }
    }
}

/// The lane names that headers carry, by [`Lane::index`]: `source`, `control`, `retry.5s`.
#[derive(Debug)]
pub(crate) struct LaneNames(Vec<Bytes>);

impl LaneNames {
    pub(crate) fn new(policy: &Policy) -> Self {
        let names = policy.task_lanes().map(|lane| policy.name_of(lane));
        Self(names.map(Bytes::from).collect())
    }

    pub(crate) fn get(&self, lane: Lane) -> Bytes {
        self.0.get(lane.index()).cloned().unwrap_or_default()
    }
}
