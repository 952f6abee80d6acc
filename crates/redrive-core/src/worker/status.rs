//! Status snapshots of a worker, its tasks and their lanes.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::config::limits::ByShare;
use crate::config::tenant::{Tenant, TenantStatus};
use crate::operator::case::{CaseId, Tally};
use crate::record::position::{Lane, Offset, Partition};
use crate::state::Pause;
use crate::time::Timestamp;
use crate::worker::breaker::BreakerState;
use crate::worker::calls::CallCounts;
use crate::worker::estimate::HandlerEstimate;
use crate::worker::gauge::Gauges;
use crate::worker::waiting::WaitCounts;

/// One snapshot of an engine's statistics, for metrics, probes and heartbeats.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Stats {
    pub worker: WorkerStatus,
    pub gauges: Gauges,
    pub memory: MemoryUse,
    /// How calls have ended since the previous snapshot.
    pub calls: CallCounts,
    pub tasks: Vec<(Partition, TaskStatus)>,
    /// The expedited or cancelled records that a tier has not reached yet, where there are any.
    pub withdrawn: BTreeMap<(Partition, Lane), usize>,
    /// The tenants with the most deferred records, and those that are stopped or have failures.
    pub tenants: Vec<(Tenant, TenantStatus)>,
    /// The stopped or failing tenants for which `tenants` has no room.
    pub unlisted_tenants: usize,
    /// Whether the list of deferred records has used up its memory.
    pub is_deferral_full: bool,
    pub waiting: WaitCounts,
    /// Who paused a tenant, if this worker has applied the request.
    pub tenant_pauses: BTreeMap<Tenant, Pause>,
    pub stopped: StoppedKeys,
}

/// The keys that dead letters have stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoppedKeys {
    pub count: u64,
    /// The records behind them.
    pub waiting: u64,
    /// The [`Self::LISTED`] oldest, from the oldest on.
    pub oldest: Vec<StoppedKey>,
}

impl StoppedKeys {
    /// As for tenants, so that a heartbeat stays small.
    pub const LISTED: usize = 10;
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoppedKey {
    pub since: Timestamp,
    pub case: CaseId,
    /// The order key.
    pub key: Bytes,
    /// The records behind it.
    pub waiting: u64,
}

/// The status of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskStatus {
    /// Whether the task is still being restored.
    pub restoring: bool,
    /// Who paused the task, if it is paused.
    pub pause: Option<Pause>,
    /// Whether records are handled one at a time to find one that crashes the process.
    pub is_isolated: bool,
    /// The committed source offset, and the number of source records committed since assignment.
    pub source: Option<(Offset, usize)>,
    /// Successes committed since assignment. Failures, hops and drops do not count.
    pub completed: u64,
    /// Dead letters committed since assignment.
    pub dead_letters: u64,
    /// The first uncommitted record of each lane that has one.
    pub heads: Vec<(Lane, Head)>,
    /// Per-key statistics, if the task keeps per-key state.
    pub keys: Option<KeyStatus>,
    /// Case counts, once the cases are loaded.
    pub cases: Option<Tally>,
}

/// The first record of a lane whose fate is not committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp in this lane.
    pub stamp: Timestamp,
    /// When the record is or was due.
    pub due: Timestamp,
    /// Whether it is waiting for an earlier record of its key or for the limiter.
    pub queued: bool,
}

/// The size of a task's per-key state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyStatus {
    /// Keys with a version.
    pub versions: usize,
    /// Records that are held behind their keys.
    pub held: usize,
    /// The source timestamp of the oldest held record, up to 50 ms early.
    pub oldest_held: Option<Timestamp>,
}

/// The bytes that a worker's records take in the engine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// Fetched and not admitted, including retries that are not due.
    pub buffered: usize,
    /// Admitted and not committed, with their results.
    pub admitted: usize,
    /// Held records that are in memory.
    pub held: usize,
    /// Blocked and stopped keys, with the index of their held records.
    pub keys: usize,
}

/// The status of a worker.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkerStatus {
    /// The circuit breaker's state.
    pub breaker: BreakerState,
    /// When the breaker entered that state. `None` if it has always been closed.
    pub since: Option<Timestamp>,
    pub handler: HandlerEstimate,
    /// The worker's share of the rate limit, in calls per second. `None` without a limit.
    pub rate: Option<f64>,
    /// The number of calls that the rate limit allows immediately.
    pub tokens: f64,
    /// Its calls since it started.
    pub calls: ByShare<u64>,
    /// Its calls per second over the last 5 to 10 seconds.
    pub recent: ByShare<f64>,
    /// How many of its tasks are paused.
    pub paused: usize,
}
