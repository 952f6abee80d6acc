//! Runs one record through the engine, with a simulated clock and without Kafka.
//!
//! Every transaction counts as committed, and its writes are kept instead of sent.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};

use super::caller::Caller;
use super::input;
use redrive_core::config::policy::{First, OrderMode, Policy};
use redrive_core::failure::outcome::{Cause, Failure, Outcome, VerifyResult};
use redrive_core::record::Record;
use redrive_core::record::class::{Class, ReasonName};
use redrive_core::record::envelope::RetryState;
use redrive_core::record::headers::job::JobLocation;
use redrive_core::record::position::{Lane, Offset, Partition, WriterId};
use redrive_core::retry::job::JobStatus;
use redrive_core::state::Keys;
use redrive_core::state::guard::KeyHasher;
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_core::worker::event::{
    Delivery, LaneStart, Report, Restored, Target, TransactionResult, Write,
};
use redrive_core::worker::read::{CaseLoad, LoadedCases, RestoredTask, TaskRestore};
use redrive_engine::{Disposition, Engine, EngineConfig, Input, Output};
use redrive_ops::error::DlqError;
use redrive_topology::model::Pipeline;

/// A fixed seed gives the same backoff jitter, and so the same prediction, on every run.
const SEED: u64 = 1;

/// Ends the simulation of a record that a worker would keep indefinitely. A step is an output or a
/// timer, and an attempt needs a few for each in-place retry.
const MAX_STEPS: u32 = 10_000;

/// Supplies the result and the duration of each call, or `None` if the filter excludes its record.
pub(in crate::cli) trait Responder {
    fn handle(&mut self, delivery: Delivery) -> Option<(Outcome, Duration)>;
    fn verify(&mut self, delivery: Delivery) -> Option<(VerifyResult, Duration)>;

    /// By default, no call opens a job.
    fn job(
        &mut self,
        delivery: Delivery,
        _poll: Option<JobLocation>,
    ) -> Option<(JobStatus, Duration)> {
        let (outcome, took) = self.handle(delivery)?;
        Some((outcome.into(), took))
    }
}

/// Gives every call the same result, immediately.
pub(in crate::cli) struct FixedResults(pub Outcome, pub VerifyResult);

impl Responder for FixedResults {
    fn handle(&mut self, _: Delivery) -> Option<(Outcome, Duration)> {
        Some((self.0.clone(), Duration::ZERO))
    }

    fn verify(&mut self, _: Delivery) -> Option<(VerifyResult, Duration)> {
        Some((self.1.clone(), Duration::ZERO))
    }
}

/// How an attempt ended.
#[derive(Debug, Default)]
pub(in crate::cli) struct Fate {
    /// `None` if the worker keeps the record and continues to call the handler.
    pub kind: Option<Disposition>,
    /// The record's state when that was committed.
    pub state: RetryState,
    pub attempt: u32,
    /// The number of handler calls that a worker would make.
    pub executions: u32,
    pub verifications: u32,
    /// Simulated time.
    pub took: Duration,
    pub writes: Vec<Write>,
}

/// Runs `attempt` with real calls, after simulating the failure of each attempt before it.
pub(super) fn run(
    pipeline: &Pipeline,
    input: &input::Input,
    attempt: u32,
    mut start: Timestamp,
    caller: &mut Caller,
) -> Result<Fate> {
    let mut policy = Policy {
        source: input.source.clone(),
        ..pipeline.policy.clone()
    };
    // Without the guard's state, any version but the first would be held behind a gap.
    if let OrderMode::Contiguous(rules) = &mut policy.order.mode {
        rules.first = First::Any;
    }
    let policy = Arc::new(policy);
    let mut lane = input.lane;
    let mut record = input.record.clone();
    let mut number = 1;
    loop {
        let filtered = caller.decode(lane, &mut record)?;
        let responder: &mut dyn Responder = if number == attempt && policy.consumer.is_some() {
            // A return needs no call.
            &mut FixedResults(Outcome::done(), VerifyResult::NotApplied)
        } else if number == attempt {
            caller
        } else {
            &mut earlier_failure()
        };
        // A new engine for each attempt keeps simulated failures from opening the circuit breaker.
        let worker = Worker::new(&policy, (lane, record, filtered), start);
        let mut fate = worker.run(input.partition, responder)?;
        fate.attempt = number;
        match (&fate.kind, fate.retry_copy()) {
            // The attempt continues with the poll of its job.
            (Some(Disposition::Wait { .. }), Some((tier, copy, due))) if fate.executions > 0 => {
                lane = tier;
                record = copy;
                start = due;
            }
            _ if number == attempt => return Ok(fate),
            (Some(Disposition::Retry { .. }), Some((tier, copy, due))) => {
                lane = tier;
                record = copy;
                start = due;
                number += 1;
            }
            (Some(Disposition::DeadLetter(verdict)), _) if fate.executions > 0 => {
                return Err(DlqError::Input(format!(
                    "attempt {attempt} is never reached: a transient failure of attempt {number} \
                     is dead-lettered with the reason `{}`\nhint: pass --attempt {number}",
                    verdict.reason
                ))
                .into());
            }
            _ => return Ok(fate),
        }
    }
}

impl Fate {
    /// The tier, the copy as a worker would fetch it, and its due time.
    pub(super) fn retry_copy(&self) -> Option<(Lane, Record, Timestamp)> {
        let Some(
            Disposition::Retry { tier, due, .. }
            | Disposition::Hop { tier, due }
            | Disposition::Wait { tier, due, .. },
        ) = self.kind
        else {
            return None;
        };
        let mut writes = self.writes.iter();
        let write = writes.find(|write| write.target == Target::Tier(tier))?;
        let record = Record {
            offset: Offset(0),
            timestamp: write.timestamp?,
            key: write.key.clone(),
            value: write.value.clone(),
            headers: write.headers.to_vec(),
            unnamed_headers: 0,
            decoded: None,
        };
        Some((Lane::Tier(tier), record, due))
    }
}

/// Why the record waits for another topology, if it does.
fn unsettled(input: &Input) -> Option<&str> {
    let failure = if let Input::Handled(outcomes) = input
        && let [(_, Outcome::Failed(failure))] = outcomes.as_slice()
    {
        failure
    } else if let Input::Verified {
        finding: VerifyResult::NoAnswer(failure),
        ..
    }
    | Input::JobAnswered {
        status: JobStatus::NoAnswer(failure) | JobStatus::Ended(Outcome::Failed(failure)),
        ..
    } = input
    {
        failure
    } else {
        return None;
    };
    failure
        .cause
        .is_unsettled()
        .then_some(failure.detail.as_str())
}

/// A worker with one task that has one record.
pub(in crate::cli) struct Worker {
    engine: Engine,
    policy: Arc<Policy>,
    start: Timestamp,
    /// The record, with its offset again if the filter excludes it.
    unread: Option<(Lane, Record, Vec<Offset>)>,
    fate: Fate,
}

impl Worker {
    pub(in crate::cli) fn new(
        policy: &Arc<Policy>,
        unread: (Lane, Record, Vec<Offset>),
        start: Timestamp,
    ) -> Self {
        let mut policy = Arc::clone(policy);
        // Without the state of its key and the source, a retry or a replay would count as superseded.
        let needs_history = policy.order.uses_offsets() && unread.0 != Lane::Source
            || policy.order.stops_overtaken_replays() && unread.0 == Lane::Replay;
        if needs_history {
            Arc::make_mut(&mut policy).order.mode = OrderMode::None;
        }
        // The responder sends the record as a batch of one.
        Arc::make_mut(&mut policy).batch = None;
        let mut config = EngineConfig::new(Arc::clone(&policy));
        config.reports_records = true;
        Self {
            engine: Engine::new(config, None, WriterId(0), SEED),
            policy,
            start,
            unread: Some(unread),
            fate: Fate::default(),
        }
    }

    /// Runs until the record's fate is committed.
    pub(in crate::cli) fn run(
        mut self,
        partition: Partition,
        responder: &mut dyn Responder,
    ) -> Result<Fate> {
        self.engine
            .handle(Input::Assigned(vec![partition]), self.now());
        for _ in 0..MAX_STEPS {
            if let Some(output) = self.engine.poll() {
                if let Output::Report(Report::InvariantViolated(breach)) = output {
                    bail!("the engine violated an invariant: {breach:?}")
                }
                if let Some(input) = self.execute(output, responder) {
                    if let Some(why) = unsettled(&input) {
                        bail!("a worker would keep this record waiting: {why}");
                    }
                    self.engine.handle(input, self.now());
                }
            } else if self.fate.kind.is_none()
                && let Some(wait) = self.engine.poll_timeout(self.now())
            {
                self.fate.took += wait;
                self.engine.handle(Input::Tick, self.now());
            } else {
                break;
            }
        }
        Ok(self.fate)
    }

    /// Returns the input that the runtime would respond with.
    fn execute(&mut self, output: Output, responder: &mut dyn Responder) -> Option<Input> {
        Some(match output {
            Output::Restore(TaskRestore { partition, epoch }) => Input::Restored(RestoredTask {
                partition,
                epoch,
                found: Box::new(self.restored()),
            }),
            Output::LoadCases(CaseLoad { partition, epoch }) => Input::CasesLoaded(LoadedCases {
                partition,
                epoch,
                cases: Box::default(),
            }),
            Output::Fetch {
                partition,
                epoch,
                lane,
                ..
            } => {
                let (_, record, filtered) = self.unread.take_if(|unread| unread.0 == lane)?;
                Input::Fetched {
                    partition,
                    epoch,
                    lane,
                    records: vec![record],
                    filtered,
                }
            }
            Output::Handle(call) => {
                let delivery = call.id;
                self.fate.executions += 1;
                let Some((outcome, took)) = responder.handle(call) else {
                    return Some(Input::ExecutionExcluded(delivery));
                };
                self.fate.took += took;
                Input::Handled(vec![(delivery, outcome)])
            }
            Output::Verify(call) => {
                let delivery = call.id;
                self.fate.verifications += 1;
                let Some((finding, took)) = responder.verify(call) else {
                    return Some(Input::VerificationExcluded(delivery));
                };
                self.fate.took += took;
                Input::Verified { delivery, finding }
            }
            Output::Job { call, poll } => {
                let delivery = call.id;
                let is_poll = poll.is_some();
                self.fate.executions += u32::from(!is_poll);
                match responder.job(call, poll) {
                    Some((status, took)) => {
                        self.fate.took += took;
                        Input::JobAnswered { delivery, status }
                    }
                    None if is_poll => Input::VerificationExcluded(delivery),
                    None => Input::ExecutionExcluded(delivery),
                }
            }
            Output::Transact(transaction) => {
                self.fate.writes.extend(transaction.writes);
                Input::Transacted {
                    transaction: transaction.id,
                    result: TransactionResult::Committed,
                }
            }
            Output::Committed(mut committed) => {
                let (_, envelope, kind) = committed.records.pop()?;
                self.fate.kind = Some(kind);
                self.fate.state = envelope.life.clone();
                return None;
            }
            // One record on empty state needs no response to these.
            Output::Report(_)
            | Output::Open { .. }
            | Output::FindEnd(_)
            | Output::LoadHeld(_)
            | Output::LoadDeferred(_)
            | Output::DeferredLost { .. }
            | Output::ReadRecord(_)
            | Output::HeldMissing { .. }
            | Output::ScanExpiry(_)
            | Output::ScanSource(_)
            | Output::ScanRetries(_)
            | Output::CountPartitions(_)
            | Output::SourceWaits { .. }
            | Output::CopyUntil(_)
            | Output::Batch(_)
            | Output::ReadBack { .. }
            | Output::Release { .. }
            | Output::Restart(_)
            | Output::Block { .. }
            | Output::Stop(_) => return None,
        })
    }

    /// A task without the state of any key, whose next record is the unread one.
    fn restored(&self) -> Restored {
        let start = |lane| match &self.unread {
            Some((its_lane, record, _)) if *its_lane == lane => LaneStart::Committed(record.offset),
            Some(_) | None => LaneStart::Committed(Offset(0)),
        };
        let order = &self.policy.order;
        let mut restored = Restored {
            lanes: self.policy.topic_lanes().map(start).collect(),
            ..Restored::default()
        };
        if order.keeps_state() {
            let mut keys = Keys::for_order(KeyHasher::new(SEED), order);
            // Store a base of 0. With `sources`, the task would take one from the clock, and the
            // handler would get a version above those of the workers.
            if let Some(state) = &mut keys.offsets {
                state.stored = Some(restored.offset_base(state, &self.policy.source, None));
            }
            restored.keys = Some(Box::new(keys));
        }
        restored
    }

    fn now(&self) -> Now {
        Now {
            wall: self.start.plus(self.fate.took),
            mono: Monotonic::default().plus(self.fate.took),
        }
    }
}

/// The results of the attempts before the real one.
fn earlier_failure() -> FixedResults {
    let failure = Failure::new(
        Cause::Named {
            class: Class::Transient,
            reason: ReasonName::from_static("simulated"),
        },
        "",
    );
    // The record stays in doubt, so the real attempt is verified too.
    let unverified = VerifyResult::NoAnswer(failure.clone());
    FixedResults(Outcome::Failed(failure), unverified)
}
