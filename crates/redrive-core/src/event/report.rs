//! What people are to see of a worker: tasks that stop and go on, fates, its end.

use crate::breaker::BreakerState;
use crate::control::Reply;
use crate::event::{Part, Target};
use crate::position::{Lane, OffsetRange, Origin, Partition};
use crate::recovery::CrashEvidence;
use crate::replay::ReplayResult;
use crate::state::Pause;

/// A change that people must see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// A part of tasks does not go on until `target` can be written again. Nothing of it is skipped, and the other part goes on.
    Blocked {
        /// Which part.
        part: Part,
        /// The tasks.
        partitions: Vec<Partition>,
        /// What cannot be written.
        target: Target,
        /// The client's words.
        detail: String,
    },
    /// It goes on.
    Unblocked {
        /// Which part.
        part: Part,
        /// The tasks.
        partitions: Vec<Partition>,
        /// What can be written again.
        target: Target,
    },
    /// The group's offsets are gone, and the task's last stop was not in order: nothing but its control lane is read until a
    /// person accepts that these records may be handled once more.
    Stale {
        /// The task.
        partition: Partition,
        /// What may be repeated.
        ranges: Vec<OffsetRange>,
    },
    /// It was accepted, and the task goes on.
    RepeatsAccepted {
        /// The task.
        partition: Partition,
    },
    /// Records that their keys waited for are in no tier: those keys go on without them.
    CopiesGone {
        /// The task.
        partition: Partition,
        /// Their source records.
        origins: Vec<Origin>,
    },
    /// Records that were held are not in the state topic any more.
    HeldLost {
        /// The task.
        partition: Partition,
        /// How many.
        count: usize,
    },
    /// As much is parked as may be: the source of a task is read no further until some of it is released.
    Full {
        /// The task.
        partition: Partition,
    },
    /// There is room again.
    Room {
        /// The task.
        partition: Partition,
    },
    /// Keys were forgotten, committed.
    Forgotten {
        /// The task.
        partition: Partition,
        /// How many.
        keys: usize,
    },
    /// The breaker of the worker is in another state.
    Breaker(BreakerState),
    /// A task is paused, or resumed.
    Pause {
        /// The task.
        partition: Partition,
        /// By whom; `None` where it is resumed.
        pause: Option<Pause>,
    },
    /// A task has reached `crash-limit`: its records are handled one at a time.
    Trial {
        /// The task.
        partition: Partition,
        /// How often it was started without progress.
        starts: u32,
        /// What stands against one of them.
        charge: Option<CrashEvidence>,
    },
    /// They are handled side by side again.
    TrialOver {
        /// The task.
        partition: Partition,
    },
    /// A request got its answer, committed.
    Answered {
        /// The task.
        partition: Partition,
        /// What became of it.
        reply: Box<Reply>,
    },
    /// So many records of replays have come to this result, committed.
    Replayed(ReplayResult, u64),
    /// Records got their fate, committed.
    Settled(Vec<Fate>),
    /// An invariant does not hold: a defect of redrive itself.
    Broken(crate::invariant::Breach),
}

/// The committed fate of records that share lane, kind and reason; counted, not listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fate {
    /// The task.
    pub partition: Partition,
    /// The lane that they were read from.
    pub lane: Lane,
    /// What became of them.
    pub kind: FateKind,
    /// How many.
    pub count: u64,
}

/// What became of a consumed record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FateKind {
    /// Handled; its output, if any, is written.
    Emit,
    /// Waits in a tier after a failed attempt.
    Retry(crate::outcome::Verdict),
    /// Was copied to another tier without an attempt.
    Hop,
    /// Is held behind its key.
    Hold,
    /// Is a dead letter.
    DeadLetter(crate::outcome::Verdict),
    /// Had no effect.
    Drop(Dropped),
    /// Was an operator's request, carried out or refused.
    Obeyed,
}

/// Why a record was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dropped {
    /// The same version with the same value is applied.
    Duplicate,
    /// A newer version is applied.
    Stale,
    /// An operator has taken it out of its tier, or it is a copy whose case is not to be replayed any more.
    Withdrawn,
}

impl Dropped {
    /// Every reason.
    pub const ALL: [Self; 3] = [Self::Duplicate, Self::Stale, Self::Withdrawn];

    /// The word in logs and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Duplicate => "duplicate",
            Self::Stale => "stale",
            Self::Withdrawn => "withdrawn",
        }
    }
}

/// Why a worker ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// It was told to, and everything settled is committed.
    Drained,
    /// It was told to, and what is settled could not be committed in time. Whoever gets its tasks does that again.
    CutOff {
        /// How many records.
        records: usize,
    },
    /// Another process uses this worker's transactional id.
    TwinProcess {
        /// How often it was fenced.
        times: usize,
    },
}
