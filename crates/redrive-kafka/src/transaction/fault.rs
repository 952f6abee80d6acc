//! Why a transaction failed, and the effect on its producer.

use rdkafka::error::RDKafkaErrorCode;

use crate::transaction::producer::{TransactionCallError, record_defect};
use redrive_core::worker::event::{AbortCause, RecordDefect};

/// A failure before the commit was sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Abort(AbortCause, ProducerHealth),
    Fenced(String),
    /// The producer has failed or is in an unknown state.
    Broken(String),
}

/// The state of a producer after an abort.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProducerHealth {
    /// The producer is reusable.
    Sound,
    /// The sequence numbers have a gap, so the next transaction on that partition would also fail.
    Worn,
}

/// What a delivery error is attributed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorScope {
    /// The broker rejected this record or another one in its batch.
    Record(RecordDefect),
    /// The topic cannot be written.
    Topic,
    /// The delivery timed out. The topic's metadata may show why.
    Unanswered,
    /// Neither the record nor the topic.
    Nobody,
}

impl From<TransactionCallError> for Fault {
    fn from(trouble: TransactionCallError) -> Self {
        match trouble {
            TransactionCallError::Again(detail) => {
                Self::Abort(AbortCause::Transient { detail }, ProducerHealth::Worn)
            }
            TransactionCallError::Abort { detail, .. } => {
                Self::Abort(AbortCause::Transient { detail }, ProducerHealth::Sound)
            }
            TransactionCallError::Fenced(detail) => Self::Fenced(detail),
            TransactionCallError::Broken(detail) => Self::Broken(detail),
        }
    }
}

/// Classifies a delivery error.
pub(super) fn classify_delivery_error(code: RDKafkaErrorCode) -> ErrorScope {
    if let Some(defect) = record_defect(code) {
        return ErrorScope::Record(defect);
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
        | RDKafkaErrorCode::UnsupportedForMessageFormat => ErrorScope::Topic,
        RDKafkaErrorCode::MessageTimedOut
        | RDKafkaErrorCode::PurgeQueue
        | RDKafkaErrorCode::PurgeInflight => ErrorScope::Unanswered,
        _ => ErrorScope::Nobody,
    }
}
