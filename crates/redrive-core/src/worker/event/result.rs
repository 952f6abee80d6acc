//! Transaction results and abort causes.

use std::time::Duration;

use crate::config::policy::Outputs;
use crate::failure::outcome::OutputName;
use crate::record::position::{Partition, TierIndex, TopicName};

/// How a transaction ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionResult {
    /// The broker confirmed the commit.
    Committed,
    /// The commit was never sent, or the broker aborted it. The producer is usable or was
    /// recreated.
    Aborted(AbortCause),
    /// Aborted because another producer took over the transactional id or the broker expired the
    /// transaction. The producer is recreated only when the next transaction begins.
    Fenced {
        /// The fenced producer.
        slot: Slot,
        /// The time from the start of the transaction to the error.
        after: Duration,
        /// The group generation when the transaction was built.
        generation: Generation,
    },
    /// The commit was sent, but no result arrived.
    Unknown,
}

/// The group generation (the member epoch with KIP-848). It increases whenever a member joins or
/// leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation(pub i32);

/// One of a worker's two producers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slot {
    /// The producer that is used first.
    First,
    /// The other producer.
    Second,
}

/// Why a transaction was aborted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AbortCause {
    /// A transient error not tied to a record or topic: group, coordinator, timeout, sequence, or a
    /// lost task.
    Transient {
        /// The error message of the Kafka client.
        detail: String,
    },
    /// A topic is unwritable: it is missing, not authorized, or has no leader.
    Unwritable {
        /// The destination.
        target: Target,
        /// The error message of the Kafka client.
        detail: String,
    },
    /// The broker or the client rejected a record.
    Refused {
        /// Its destination.
        target: Target,
        /// The task that writes it.
        partition: Partition,
        /// Why the record was rejected.
        defect: RecordDefect,
        /// The writes that may be at fault.
        suspects: Suspects,
        /// The error message of the Kafka client.
        detail: String,
    },
}

/// Why a record was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordDefect {
    /// The record or its batch exceeds the size limit of the topic or the client.
    TooLarge,
    /// The broker considers the record invalid.
    Invalid,
}

/// The writes that an error applies to, as indexes into [`super::Transaction::writes`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Suspects {
    /// Each of these was rejected.
    Each(Vec<usize>),
    /// At least one of these was rejected. The others failed because they were in the same batch.
    OneOf(Vec<usize>),
}

impl AbortCause {
    /// The error message of the Kafka client.
    pub fn detail(&self) -> &str {
        match self {
            Self::Transient { detail }
            | Self::Unwritable { detail, .. }
            | Self::Refused { detail, .. } => detail,
        }
    }
}

/// A topic that the engine writes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Target {
    /// The pipeline's output.
    Output,
    /// A named output, as an index into [`Outputs::named`].
    Named(u16),
    /// The topic for records that the guard dropped as stale.
    StaleOutput,
    /// A retry topic.
    Tier(TierIndex),
    /// The replay lane.
    Replay,
    /// The dead letter topic.
    DeadLetter,
    /// The state topic. Only the task's owner writes to it.
    State,
    /// The cases topic: case changes and responses to control requests.
    Cases,
    /// The audit topic, shared by all pipelines.
    Audit,
}

impl Outputs {
    /// Resolves an output name. Returns `None` if the topology has no such output.
    pub fn target_of(&self, name: &OutputName) -> Option<Target> {
        match name {
            OutputName::Main => self.main.as_ref().map(|_| Target::Output),
            OutputName::Named(name) => {
                let place = self.named.iter().position(|(named, _)| named == name)?;
                u16::try_from(place).ok().map(Target::Named)
            }
        }
    }

    /// Returns the topic of a target, or `None` if the target is not an output.
    pub fn topic_of(&self, target: Target) -> Option<&TopicName> {
        if let Target::Named(place) = target {
            return self.named.get(usize::from(place)).map(|(_, topic)| topic);
        }
        if target != Target::Output {
            return None;
        }
        self.main.as_ref()
    }
}
