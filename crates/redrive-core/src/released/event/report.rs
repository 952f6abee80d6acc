//! The released reports of the engine.

use super::Target;
use crate::record::position::{OffsetRange, Origin, Partition};
use crate::record::replay::ReplayResult;
use crate::released::control::Reply;
use crate::released::position::Lane;
use crate::released::recovery::Charge;
use crate::state::Pause;
use crate::worker::breaker::BreakerState;
use crate::worker::event::{self as internal, Dropped, Part};
use crate::worker::fate::{self, FateCounts};

/// A change that operators need to see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// A part of these tasks is blocked until `target` is writable again. Nothing is skipped, and
    /// the other part continues.
    Blocked {
        /// The affected part.
        part: Part,
        /// The tasks.
        partitions: Vec<Partition>,
        /// The unwritable topic.
        target: Target,
        /// The error message of the Kafka client.
        detail: String,
    },
    /// A blocked part resumed.
    Unblocked {
        /// The affected part.
        part: Part,
        /// The tasks.
        partitions: Vec<Partition>,
        /// The topic that is writable again.
        target: Target,
    },
    /// The group's offsets are lost and the task did not shut down gracefully. Only its control
    /// lane is read until an operator accepts that these records may be handled again.
    Stale {
        /// The task's partition.
        partition: Partition,
        /// The offsets that may be handled again.
        ranges: Vec<OffsetRange>,
    },
    /// An operator accepted the repeats, and the task resumed.
    RepeatsAccepted {
        /// The task's partition.
        partition: Partition,
    },
    /// Retry copies that blocked their keys are no longer in any tier. Those keys continue without
    /// them.
    CopiesGone {
        /// The task's partition.
        partition: Partition,
        /// The origins of the missing copies.
        origins: Vec<Origin>,
    },
    /// Held records are missing from the state topic.
    HeldLost {
        /// The task's partition.
        partition: Partition,
        /// The number of records.
        count: usize,
    },
    /// The held-record limit is reached. The task's source partition is paused until records are
    /// released.
    Full {
        /// The task's partition.
        partition: Partition,
    },
    /// The task is below the held-record limit again.
    Room {
        /// The task's partition.
        partition: Partition,
    },
    /// The deletion of expired keys was committed.
    Forgotten {
        /// The task's partition.
        partition: Partition,
        /// The number of keys.
        keys: usize,
    },
    /// The worker's circuit breaker changed state.
    Breaker(BreakerState),
    /// A task was paused or resumed.
    Pause {
        /// The task's partition.
        partition: Partition,
        /// Who paused the task, or `None` if it was resumed.
        pause: Option<Pause>,
    },
    /// A task reached `crash-limit` and now handles its records one at a time.
    Trial {
        /// The task's partition.
        partition: Partition,
        /// The number of starts without progress.
        starts: u32,
        /// The evidence against a record, if any.
        charge: Option<Charge>,
    },
    /// Crash isolation ended, and records are handled concurrently again.
    TrialOver {
        /// The task's partition.
        partition: Partition,
    },
    /// The response to a control request was committed.
    Answered {
        /// The task's partition.
        partition: Partition,
        /// The request's result.
        reply: Box<Reply>,
    },
    /// This many replayed records were committed with this result.
    Replayed(ReplayResult, u64),
    /// The fates of records were committed.
    Settled(Vec<Fate>),
    /// An invariant was violated. This is a bug in redrive.
    Broken(crate::worker::invariant::Breach),
}

/// A count of committed records with the same lane, fate and reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fate {
    /// The task's partition.
    pub partition: Partition,
    /// The lane that they were read from.
    pub lane: Lane,
    /// Their fate.
    pub kind: FateKind,
    /// The number of records.
    pub count: u64,
}

/// What happened to a consumed record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FateKind {
    /// Handled successfully. Any output is written.
    Emit,
    /// Sent to a tier after a failed attempt.
    Retry(crate::record::class::Verdict),
    /// Copied to another tier without an attempt.
    Hop,
    /// Held behind its key.
    Hold,
    /// Dead-lettered.
    DeadLetter(crate::record::class::Verdict),
    /// Dropped without effect.
    Drop(Dropped),
    /// A control request that was applied or rejected.
    Obeyed,
}

/// Why a worker stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// It shut down gracefully and committed all finished records.
    Drained,
    /// It shut down but could not commit all finished records in time. The next owner handles them
    /// again.
    CutOff {
        /// The number of uncommitted records.
        records: usize,
    },
    /// Another process uses this worker's transactional id.
    TwinProcess {
        /// How many times the producer was fenced.
        times: usize,
    },
}

twin! {
    enum StopReason = internal::StopReason {
        Drained, CutOff { records }, TwinProcess as DuplicateInstance { times },
    }
}

impl From<internal::Report> for Report {
    fn from(report: internal::Report) -> Self {
        match report {
            internal::Report::Blocked {
                part,
                partitions,
                target,
                detail,
            } => Self::Blocked {
                part,
                partitions,
                target: target.into(),
                detail,
            },
            internal::Report::Unblocked {
                part,
                partitions,
                target,
            } => Self::Unblocked {
                part,
                partitions,
                target: target.into(),
            },
            internal::Report::Stale { partition, ranges } => Self::Stale { partition, ranges },
            internal::Report::RepeatsAccepted { partition } => Self::RepeatsAccepted { partition },
            internal::Report::RetriesMissing { partition, origins } => {
                Self::CopiesGone { partition, origins }
            }
            internal::Report::HeldLost { partition, count } => Self::HeldLost { partition, count },
            internal::Report::HeldLimitReached { partition } => Self::Full { partition },
            internal::Report::HeldLimitCleared { partition } => Self::Room { partition },
            internal::Report::KeysExpired { partition, keys } => {
                Self::Forgotten { partition, keys }
            }
            internal::Report::Breaker(state) => Self::Breaker(state),
            internal::Report::Pause { partition, pause } => Self::Pause { partition, pause },
            internal::Report::CrashIsolationStarted {
                partition,
                starts,
                evidence,
            } => Self::Trial {
                partition,
                starts,
                charge: evidence.map(Into::into),
            },
            internal::Report::CrashIsolationEnded { partition } => Self::TrialOver { partition },
            internal::Report::Answered { partition, reply } => Self::Answered {
                partition,
                reply: Box::new((*reply).into()),
            },
            internal::Report::Replayed(result, count) => Self::Replayed(result, count),
            internal::Report::InvariantViolated(breach) => Self::Broken(breach),
        }
    }
}

impl TryFrom<Report> for internal::Report {
    /// The counts of [`Report::Settled`], which the engine does not emit as a report.
    type Error = FateCounts;

    fn try_from(report: Report) -> Result<Self, FateCounts> {
        Ok(match report {
            Report::Settled(fates) => return Err(counts_of(fates)),
            Report::Blocked {
                part,
                partitions,
                target,
                detail,
            } => Self::Blocked {
                part,
                partitions,
                target: target.into(),
                detail,
            },
            Report::Unblocked {
                part,
                partitions,
                target,
            } => Self::Unblocked {
                part,
                partitions,
                target: target.into(),
            },
            Report::Stale { partition, ranges } => Self::Stale { partition, ranges },
            Report::RepeatsAccepted { partition } => Self::RepeatsAccepted { partition },
            Report::CopiesGone { partition, origins } => {
                Self::RetriesMissing { partition, origins }
            }
            Report::HeldLost { partition, count } => Self::HeldLost { partition, count },
            Report::Full { partition } => Self::HeldLimitReached { partition },
            Report::Room { partition } => Self::HeldLimitCleared { partition },
            Report::Forgotten { partition, keys } => Self::KeysExpired { partition, keys },
            Report::Breaker(state) => Self::Breaker(state),
            Report::Pause { partition, pause } => Self::Pause { partition, pause },
            Report::Trial {
                partition,
                starts,
                charge,
            } => Self::CrashIsolationStarted {
                partition,
                starts,
                evidence: charge.map(Into::into),
            },
            Report::TrialOver { partition } => Self::CrashIsolationEnded { partition },
            Report::Answered { partition, reply } => Self::Answered {
                partition,
                reply: Box::new((*reply).into()),
            },
            Report::Replayed(result, count) => Self::Replayed(result, count),
            Report::Broken(breach) => Self::InvariantViolated(breach),
        })
    }
}

fn counts_of(fates: Vec<Fate>) -> FateCounts {
    let mut counts = FateCounts::new();
    for Fate {
        partition,
        lane,
        kind,
        count,
    } in fates
    {
        let fate = match kind {
            FateKind::Emit => fate::Fate::Emit,
            FateKind::Retry(verdict) => fate::Fate::Retry(verdict),
            FateKind::Hop => fate::Fate::Hop,
            FateKind::Hold => fate::Fate::Hold,
            FateKind::DeadLetter(verdict) => fate::Fate::DeadLetter(verdict),
            FateKind::Drop(reason) => fate::Fate::Drop(reason),
            FateKind::Obeyed => fate::Fate::Answered,
        };
        *counts.entry((partition, lane.into(), fate)).or_default() += count;
    }
    counts
}
