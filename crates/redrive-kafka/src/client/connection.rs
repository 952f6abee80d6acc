//! Records a client's connection errors. The failed calls themselves only report a timeout.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::{ClientConfig, ClientContext};

use crate::client::cause::{Cause, Layer, is_cancelled_login, is_login_error};
use crate::client::config::{self, SettingsError};
use crate::client::error::AdminError;
use crate::client::rebootstrap::{self, WatchedClient};
use crate::client::stopwatch::MonotonicTimer;
use redrive_topology::model::Kafka;

/// An older error no longer applies. librdkafka repeats a persistent error every 30 s.
const CURRENT_FOR: Duration = Duration::from_secs(60);

/// A consumer outside the group, whose failed requests [`unreachable()`] can explain.
pub(crate) type RequestClient = WatchedClient<BaseConsumer<ErrorContext>>;

/// Creates a client without sending a request.
pub(crate) fn open(config: &ClientConfig, kafka: &Kafka) -> Result<RequestClient, SettingsError> {
    config::create(config, ErrorContext::default(), kafka).map(WatchedClient::closing_in_background)
}

/// Keeps the most telling recent connection error. It sees closed connections only if the
/// configuration has [`with_disconnects`](crate::client::config::with_disconnects).
#[derive(Debug, Default)]
pub(crate) struct ErrorContext(Mutex<Option<ConnectionError>>);

#[derive(Clone, Debug)]
pub(crate) struct ConnectionError {
    pub(crate) kind: ErrorKind,
    /// librdkafka's message.
    pub(crate) text: String,
    age: MonotonicTimer,
}

/// Ordered from the least to the most telling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ErrorKind {
    Other,
    /// A certificate was rejected, or the listener seems to use another protocol. This may concern
    /// one broker only, and a proxy without a broker behind it looks the same.
    Mismatch,
    /// A login was rejected.
    Authentication,
}

impl ErrorContext {
    pub(crate) fn current(&self) -> Option<ConnectionError> {
        self.recent().clone()
    }

    fn record(&self, kind: ErrorKind, text: &str) {
        let mut recent = self.recent();
        if !is_cancelled_login(text) && recent.as_ref().is_none_or(|known| known.kind <= kind) {
            *recent = Some(ConnectionError {
                kind,
                text: text.to_owned(),
                age: MonotonicTimer::start(),
            });
        }
    }

    fn recent(&self) -> MutexGuard<'_, Option<ConnectionError>> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.take_if(|error| error.age.elapsed() > CURRENT_FOR);
        known
    }
}

impl ConsumerContext for ErrorContext {}

impl ClientContext for ErrorContext {
    fn log(&self, _: RDKafkaLogLevel, facility: &str, text: &str) {
        tracing::debug!(client = "admin", facility, "{text}");
        // librdkafka logs a closed connection, but reports no error for it.
        if facility == "FAIL" {
            let without_thread = text.split_once("]: ").map_or(text, |(_, rest)| rest);
            self.record(kind_of(text), without_thread);
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        rebootstrap::on_error(&error);
        tracing::debug!(client = "admin", %error, "{reason}");
        match error.rdkafka_error_code() {
            Some(code) if is_login_error(code) => {
                self.record(ErrorKind::Authentication, reason);
            }
            // This only gives a count. Each broker has already reported its own error.
            Some(RDKafkaErrorCode::AllBrokersDown) => {}
            Some(_) | None => self.record(kind_of(reason), reason),
        }
    }
}

fn kind_of(text: &str) -> ErrorKind {
    match Cause::of(text) {
        Some(cause) if cause.layer() != Layer::Network => ErrorKind::Mismatch,
        Some(_) | None => ErrorKind::Other,
    }
}

/// Explains a failed request, using the connection errors that the client has recorded.
pub(crate) fn unreachable(
    listener: &BaseConsumer<ErrorContext>,
    source: &KafkaError,
) -> AdminError {
    // Polling passes queued errors to the context.
    while listener.poll(Duration::from_millis(10)).is_some() {}
    match listener.context().current() {
        Some(error) if error.kind == ErrorKind::Authentication => {
            AdminError::Authentication { detail: error.text }
        }
        Some(error) => AdminError::Unreachable {
            detail: format!("{source}: {}", error.text),
        },
        None => AdminError::Unreachable {
            detail: source.to_string(),
        },
    }
}

/// Serves the log events of a client that has no assignment.
pub(crate) fn serve(client: &BaseConsumer<ErrorContext>) {
    polls().for_each(|()| drop(client.poll(Duration::ZERO)));
}

/// Yields enough iterations to keep up with a client's log events. A non-blocking poll serves one
/// event and does not report whether there was one.
pub(crate) fn polls() -> impl Iterator<Item = ()> {
    std::iter::repeat_n((), 64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_that_the_client_cancelled_is_not_recorded() {
        let context = ErrorContext::default();
        context.error(
            KafkaError::Global(RDKafkaErrorCode::Authentication),
            "GroupCoordinator: SASL PLAIN mechanism handshake failed: Local: Broker transport failure",
        );
        assert!(context.current().is_none());
    }

    #[test]
    fn a_refused_connection_to_another_address_does_not_hide_a_protocol_mismatch() {
        let context = ErrorContext::default();
        let closed = "a:1/bootstrap: Disconnected (after 1ms in state APIVERSION_QUERY)";
        let refused = "a:1/bootstrap: Connect to ipv6#[::1]:1 failed: Connection refused";
        for text in [refused, closed, refused] {
            context.log(
                RDKafkaLogLevel::Info,
                "FAIL",
                &format!("[thrd:a:1/bootstrap]: {text}"),
            );
        }
        assert_eq!(context.current().unwrap().text, closed);
    }
}
