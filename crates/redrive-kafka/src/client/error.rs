//! What can go wrong with a client, by what has to follow.

use rdkafka::Offset;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use crate::client::config::SettingsError;

/// Whether a consumer reports a record batch that it cannot read: a CRC mismatch, broken compression or an unknown format.
/// The client continues behind the batch, so a reader that ignores this error skips records.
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

/// Why a consumer stopped reading. The client does not say where a corrupt batch is, so every open partition is listed.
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

/// A client could not be made or used as configured: the process ends, since nothing heals by itself.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The properties do not make a client.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// A call that only fails where the client is unusable.
    #[error("the {client} client refuses to {call}: {source}")]
    Call {
        /// Which client.
        client: &'static str,
        /// What it was asked.
        call: &'static str,
        /// The client's words.
        source: KafkaError,
    },
    /// The client says of itself that it cannot go on.
    #[error("the {client} client cannot go on: {code}: {detail}")]
    Fatal {
        /// Which client.
        client: &'static str,
        /// The kind of error.
        code: RDKafkaErrorCode,
        /// The client's words.
        detail: String,
    },
    /// Another process is the static member that this one is.
    #[error(
        "another process is the member `{name}` of the group: {detail}\nhint: give each process an instance of its own"
    )]
    Twin {
        /// The member's name.
        name: String,
        /// The client's words.
        detail: String,
    },
    /// The system gives no thread.
    #[error("no thread for the {client} client: {source}")]
    Thread {
        /// Which client.
        client: &'static str,
        /// The system's words.
        source: std::io::Error,
    },
}
