//! Client errors, classified by the required reaction.

use rdkafka::Offset;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use crate::client::cause::{explain_authentication, explain_unreachable};
use crate::client::config::SettingsError;
use redrive_core::operator::control::RequestId;
use redrive_core::record::position::TopicName;

/// Whether a consumer reports a record batch that it cannot read: a CRC mismatch, broken
/// compression or an unknown format. The client continues behind the batch, so a reader that
/// ignores this error skips records.
pub(crate) fn is_corrupt(error: &KafkaError) -> bool {
    matches!(
        error,
        KafkaError::MessageConsumption(
            RDKafkaErrorCode::BadMessage
                | RDKafkaErrorCode::BadCompression
                | RDKafkaErrorCode::NotImplemented
                | RDKafkaErrorCode::InvalidMessage
        )
    )
}

/// Whether reading must end after an error. The client recovers from all others without skipping a
/// record.
pub(crate) fn ends_reading(error: &KafkaError) -> bool {
    let code = error.rdkafka_error_code();
    is_corrupt(error)
        || matches!(
            code,
            Some(
                RDKafkaErrorCode::AutoOffsetReset
                    | RDKafkaErrorCode::OffsetOutOfRange
                    | RDKafkaErrorCode::UnknownTopic
                    | RDKafkaErrorCode::UnknownPartition
                    | RDKafkaErrorCode::UnknownTopicOrPartition
                    | RDKafkaErrorCode::Fatal
            )
        )
}

/// Returns whether this is an authorization error.
pub(crate) fn is_refusal(error: &KafkaError) -> bool {
    let code = error.rdkafka_error_code();
    matches!(
        code,
        Some(
            RDKafkaErrorCode::TopicAuthorizationFailed | RDKafkaErrorCode::GroupAuthorizationFailed
        )
    )
}

/// Why a consumer stopped reading. The client does not say where a corrupt batch is, so every open
/// partition is listed.
pub(crate) fn read_failure<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    error: &KafkaError,
) -> String {
    let Some(positions) = is_corrupt(error)
        .then(|| consumer.position().ok())
        .flatten()
    else {
        return error.to_string();
    };
    let places = positions.elements().into_iter().map(|position| {
        let partition = position.partition();
        if let Offset::Offset(offset) = position.offset() {
            format!("partition {partition}, at offset {offset}")
        } else {
            format!("partition {partition}, at the first offset that was requested")
        }
    });
    format!(
        "corrupt record batch in {} ({error})",
        places.collect::<Vec<_>>().join(", or ")
    )
}

/// A permanent failure to create or use a client. The process exits.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// A call failed that only fails on an unusable client.
    #[error("the {client} client failed to {call}: {source}")]
    Call {
        client: &'static str,
        /// The operation that failed.
        call: &'static str,
        source: KafkaError,
    },
    /// librdkafka reported a fatal error.
    #[error("the {client} client reported a fatal error: {code}: {detail}")]
    Fatal {
        client: &'static str,
        code: RDKafkaErrorCode,
        detail: String,
    },
    /// Another process uses the same `group.instance.id`.
    #[error(
        "another process is the member `{name}` of the group: {detail}\nhint: give each process an instance of its own"
    )]
    Twin { name: String, detail: String },
    /// A thread could not be spawned.
    #[error("cannot spawn a thread for the {client} client: {source}")]
    Thread {
        client: &'static str,
        source: std::io::Error,
    },
}

/// Topics could not be described or created.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// A login or a TLS certificate was rejected.
    #[error("authentication failed: {}", explain_authentication(detail))]
    Authentication { detail: String },
    /// No broker responded.
    #[error("the brokers are unreachable: {}", explain_unreachable(detail))]
    Unreachable { detail: String },
    /// The brokers rejected a request to create or alter a topic.
    #[error("topic `{topic}`: {detail}")]
    Refused { topic: String, detail: String },
    /// The applied changes did not appear in the metadata in time.
    #[error(
        "the changes to {topics} are not visible in the metadata after {seconds} s\nhint: try again"
    )]
    NotSeen { topics: String, seconds: u64 },
}

/// An operator tool failed to read from or write to Kafka.
#[derive(Debug, thiserror::Error)]
pub enum OpsError {
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// A topic is missing or not accessible.
    #[error("topic `{topic}`: {detail}\nhint: `redrive topics plan` shows what is missing")]
    Topic { topic: TopicName, detail: String },
    /// It is not certain that a request was written.
    #[error(
        "`{id}` may not have been written to `{topic}`: {detail}\nhint: `redrive answer {id}` shows whether it was"
    )]
    NotWritten {
        id: RequestId,
        topic: TopicName,
        detail: String,
    },
    /// A transaction may not have been committed.
    #[error("transactional id `{id}`: {detail}")]
    Transaction { id: String, detail: String },
    /// Another process uses this transactional id, or the broker aborted a transaction that timed
    /// out.
    #[error(
        "transactional id `{id}` is fenced: another process uses it, or this one stalled for too long or lost its connection"
    )]
    Fenced { id: String },
    /// The [`Scan`](crate::reader::scan::Scan) was cancelled.
    #[error("the scan was cancelled")]
    Cancelled,
    /// The [`Scan`](crate::reader::scan::Scan) ran out of time.
    #[error(
        "the time limit was reached while reading `{topic}`\nhint: narrow the request, or use the command line, which has no time limit"
    )]
    TimeLimit { topic: TopicName },
    /// librdkafka reported a fatal error.
    #[error("the client reported a fatal error: {code}: {detail}")]
    Fatal {
        code: RDKafkaErrorCode,
        detail: String,
    },
}

impl From<SettingsError> for OpsError {
    fn from(error: SettingsError) -> Self {
        Self::Admin(error.into())
    }
}
