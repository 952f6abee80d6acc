//! Why a transaction failed, and the effect on its producer.

use rdkafka::error::RDKafkaErrorCode;

use crate::transaction::producer::{Trouble, flaw_of};
use redrive_core::event::{AbortCause, RecordDefect};

/// A failure before the commit was sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Abort(AbortCause, Wear),
    Fenced(String),
    /// The producer has failed or is in an unknown state.
    Broken(String),
}

/// The state of a producer after an abort.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wear {
    /// The producer is reusable.
    Sound,
    /// The sequence numbers have a gap, so the next transaction on that partition would also fail.
    Worn,
}

/// What a delivery error is attributed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blame {
    /// The broker rejected this record or another one in its batch.
    Record(RecordDefect),
    /// The topic cannot be written.
    Topic,
    /// The delivery timed out. The topic's metadata may show why.
    Unanswered,
    /// Neither the record nor the topic.
    Nobody,
}

impl From<Trouble> for Fault {
    fn from(trouble: Trouble) -> Self {
        match trouble {
            Trouble::Again(detail) => Self::Abort(AbortCause::Passing { detail }, Wear::Worn),
            Trouble::Abort { detail, .. } => {
                Self::Abort(AbortCause::Passing { detail }, Wear::Sound)
            }
            Trouble::Fenced(detail) => Self::Fenced(detail),
            Trouble::Broken(detail) => Self::Broken(detail),
        }
    }
}

/// Classifies a delivery error.
pub(super) fn blame(code: RDKafkaErrorCode) -> Blame {
    if let Some(flaw) = flaw_of(code) {
        return Blame::Record(flaw);
    }
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "librdkafka adds error codes; only these identify a cause"
    )]
    match code {
        RDKafkaErrorCode::UnknownTopic
        | RDKafkaErrorCode::UnknownPartition
        | RDKafkaErrorCode::UnknownTopicOrPartition
        | RDKafkaErrorCode::InvalidTopic
        | RDKafkaErrorCode::TopicAuthorizationFailed
        | RDKafkaErrorCode::LeaderNotAvailable
        | RDKafkaErrorCode::NotEnoughReplicas
        | RDKafkaErrorCode::NotEnoughReplicasAfterAppend
        | RDKafkaErrorCode::PolicyViolation
        | RDKafkaErrorCode::UnsupportedForMessageFormat => Blame::Topic,
        RDKafkaErrorCode::MessageTimedOut
        | RDKafkaErrorCode::PurgeQueue
        | RDKafkaErrorCode::PurgeInflight => Blame::Unanswered,
        _ => Blame::Nobody,
    }
}
