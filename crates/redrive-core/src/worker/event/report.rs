//! What the engine reports for logs, metrics and readiness.

use crate::operator::control::Reply;
use crate::record::position::{OffsetRange, Origin, Partition};
use crate::record::replay::ReplayResult;
use crate::state::Pause;
use crate::state::recovery::CrashEvidence;
use crate::worker::breaker::BreakerState;
use crate::worker::event::{Part, Target};

/// A change that operators need to see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// The data lanes or the control lane of these tasks are blocked until `target` is writable
    /// again. Nothing is skipped, and the other part continues.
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
    RetriesMissing {
        /// The task's partition.
        partition: Partition,
        /// The origins of the missing copies. With `sources`, their positions in the input topic.
        origins: Vec<Origin>,
    },
    /// Held records are missing from the state topic.
    HeldLost {
        /// The task's partition.
        partition: Partition,
        /// The number of records.
        count: usize,
    },
    /// Blocked keys or held records are at their limit. The task's source partition is paused
    /// until keys continue.
    HeldLimitReached {
        /// The task's partition.
        partition: Partition,
    },
    /// The task is below that limit again.
    HeldLimitCleared {
        /// The task's partition.
        partition: Partition,
    },
    /// The deletion of expired keys was committed.
    KeysExpired {
        /// The task's partition.
        partition: Partition,
        /// The number of keys.
        keys: usize,
    },
    /// The worker's circuit breaker changed state.
    Breaker(BreakerState),
    /// So many keys fail that the failures are blamed on the handler.
    OutageStarted,
    /// Records are exhausted again.
    OutageEnded,
    /// A task was paused or resumed.
    Pause {
        /// The task's partition.
        partition: Partition,
        /// Who paused the task, or `None` if it was resumed.
        pause: Option<Pause>,
    },
    /// A task reached `crash-limit` and now handles its records one at a time.
    CrashIsolationStarted {
        /// The task's partition.
        partition: Partition,
        /// The number of starts without progress.
        starts: u32,
        /// The evidence against a record, if any.
        evidence: Option<CrashEvidence>,
    },
    /// Crash isolation ended, and records are handled concurrently again.
    CrashIsolationEnded {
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

    /// An invariant was violated. This is a bug in redrive.
    InvariantViolated(crate::worker::invariant::Breach),
}

/// Why a record was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dropped {
    /// The same version is already applied or held.
    Duplicate,
    /// A newer version is already applied or attempted.
    Stale,
    /// An operator removed it from its tier, or it is a replay copy whose case is no longer being
    /// replayed.
    Withdrawn,
    /// It is a replay, and a later record of its key may have taken effect. Its case stays open.
    Overtaken,
}

impl Dropped {
    /// Every reason.
    pub const ALL: [Self; 4] = [
        Self::Duplicate,
        Self::Stale,
        Self::Withdrawn,
        Self::Overtaken,
    ];

    /// Returns the name used in logs and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Duplicate => "duplicate",
            Self::Stale => "stale",
            Self::Withdrawn => "withdrawn",
            Self::Overtaken => "overtaken",
        }
    }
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
    DuplicateInstance {
        /// How many times the producer was fenced.
        times: usize,
    },
}
