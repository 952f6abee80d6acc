//! How a transaction ended, and what it could not write.

use std::time::Duration;

use crate::position::{Partition, TierIndex};

/// The number of a transaction of this worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransactionId(pub u64);

/// How a transaction ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionResult {
    /// The broker said committed.
    Committed,
    /// The commit was never sent, or the broker said aborted. The producer is usable or has been made anew.
    Aborted(AbortCause),
    /// As `Aborted`, because another producer took over the transactional id, or the broker gave the transaction up.
    /// The producer is made anew before the next transaction begins, and not if none does.
    Fenced {
        /// Which producer.
        slot: Slot,
        /// From begin to the refusal.
        after: Duration,
        /// The group's when the transaction was formed.
        generation: Generation,
    },
    /// The commit was sent and no verdict came.
    Unknown,
}

/// Counts the changes of a group as one member sees them (its epoch with KIP-848): it rises whenever a member comes or goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation(pub i32);

/// Which of a worker's two producers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slot {
    /// The one that begins.
    First,
    /// The other one.
    Second,
}

/// Why a transaction was aborted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AbortCause {
    /// Nothing that names a record or a topic: group, coordinator, timeout, sequence, a task that was lost meanwhile.
    Passing {
        /// The client's words.
        detail: String,
    },
    /// This destination cannot be written: it is missing, not authorised, or has no leader.
    Unwritable {
        /// The destination.
        target: Target,
        /// The client's words.
        detail: String,
    },
    /// The broker or the client refuses a record as it is.
    Refused {
        /// Its destination.
        target: Target,
        /// The task that writes it.
        partition: Partition,
        /// What is wrong with it.
        flaw: RecordDefect,
        /// Which writes it can be.
        suspects: Suspects,
        /// The client's words.
        detail: String,
    },
}

/// What is wrong with a record that is refused as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordDefect {
    /// It, or the batch that it was sent in, is larger than the topic or the client takes.
    TooLarge,
    /// The broker says that it is invalid.
    Invalid,
}

/// The writes that an error names, by their places in [`super::Transaction::writes`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Suspects {
    /// Each of these is refused.
    Each(Vec<usize>),
    /// At least one of these is; the others were sent in the same batch and fell with it.
    OneOf(Vec<usize>),
}

impl AbortCause {
    /// The client's words.
    pub fn detail(&self) -> &str {
        match self {
            Self::Passing { detail }
            | Self::Unwritable { detail, .. }
            | Self::Refused { detail, .. } => detail,
        }
    }
}

/// A topic that the core writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Target {
    /// The pipeline's output.
    Output,
    /// One of its further outputs, by its place in [`crate::policy::Outputs::named`].
    Named(u16),
    /// Where records go that the guard dropped as stale.
    StaleOutput,
    /// A retry topic.
    Tier(TierIndex),
    /// The replay lane.
    Replay,
    /// The dead letter topic.
    DeadLetter,
    /// The state topic: written by the task's owner only.
    State,
    /// What happened to dead letters, and the answers to operators.
    Cases,
    /// What operators did, of all pipelines.
    Audit,
}
