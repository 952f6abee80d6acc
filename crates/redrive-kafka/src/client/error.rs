//! Client errors, classified by the required reaction.

use rdkafka::Offset;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use crate::client::config::SettingsError;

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
