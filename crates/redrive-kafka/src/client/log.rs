//! Forwards librdkafka's log to `tracing`.

use rdkafka::config::RDKafkaLogLevel;
use tracing::Level;

use crate::client::cause::is_cancelled_login;

/// Logs one line of the client with this name. As a macro, it keeps the caller's module as the
/// target, which users' log filters name.
macro_rules! forward {
    ($client:expr, $level:ident, $facility:ident, $text:ident) => {{
        let client = $client;
        let facility = $facility;
        match $crate::client::log::level_of($level, $text) {
            tracing::Level::WARN => tracing::warn!(client, facility, "{}", $text),
            tracing::Level::INFO => tracing::info!(client, facility, "{}", $text),
            _ => tracing::debug!(client, facility, "{}", $text),
        }
    }};
}
pub(crate) use forward;

pub(crate) fn level_of(level: RDKafkaLogLevel, text: &str) -> Level {
    match level {
        _ if is_cancelled_login(text) => Level::DEBUG,
        RDKafkaLogLevel::Emerg
        | RDKafkaLogLevel::Alert
        | RDKafkaLogLevel::Critical
        | RDKafkaLogLevel::Error => Level::WARN,
        RDKafkaLogLevel::Warning | RDKafkaLogLevel::Notice => Level::INFO,
        RDKafkaLogLevel::Info | RDKafkaLogLevel::Debug => Level::DEBUG,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_login_is_a_warning_unless_the_client_cancelled_it() {
        let closed = "SASL authentication error: SaslAuthenticateRequest failed: \
                      Local: Broker transport failure (after 0ms in state DOWN)";
        let closed_earlier = "SASL PLAIN mechanism handshake failed: \
                              Local: Broker transport failure (after 0ms in state DOWN)";
        let rejected = "SASL authentication error: Authentication failed: \
                        Invalid username or password (after 302ms in state AUTH_REQ)";
        for (broker, error, level) in [
            ("GroupCoordinator", closed, Level::DEBUG),
            ("TxnCoordinator", closed_earlier, Level::DEBUG),
            ("GroupCoordinator", rejected, Level::WARN),
            ("GroupCoordinator: a:1", closed, Level::WARN),
            ("sasl_ssl://a:1/bootstrap", closed, Level::WARN),
        ] {
            let text = format!("[thrd:main]: {broker}: {error}");
            assert_eq!(level_of(RDKafkaLogLevel::Error, &text), level, "{text}");
        }
    }
}
