//! Finds the cause of a connection error, and the next step for the operator.
//!
//! librdkafka has one error code for all TLS failures, one for all SASL failures, and none for a
//! listener with another protocol. Only its text tells them apart.

use rdkafka::error::RDKafkaErrorCode;

/// Why a connection to a broker failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    OpenFileLimit,
    UnknownHost,
    BootstrapRefused,
    /// A broker from the metadata cannot be reached.
    AdvertisedAddress,
    ExpectsTls,
    ExpectsPlaintext,
    UntrustedCertificate,
    ClientCertificate,
    ClosedAfterHandshake,
    ExpectsSasl,
    SaslDisabled,
    Mechanism,
    Token,
    Credentials,
}

/// The step of a connection that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    Network,
    Tls,
    Login,
}

/// Substrings of librdkafka's, OpenSSL's and the broker's messages. The first match applies.
const PATTERNS: [(&str, Cause); 16] = [
    ("Too many open files", Cause::OpenFileLimit),
    ("certificate verify failed", Cause::UntrustedCertificate),
    ("alert certificate", Cause::ClientCertificate),
    ("alert bad certificate", Cause::ClientCertificate),
    ("alert unknown ca", Cause::ClientCertificate),
    // The first bytes of a TLS alert, read as a size.
    ("Invalid response size 3525", Cause::ExpectsTls),
    ("connecting to a PLAINTEXT broker", Cause::ExpectsPlaintext),
    ("wrong version number", Cause::ExpectsPlaintext),
    ("unexpected eof while reading", Cause::ExpectsPlaintext),
    ("not valid in current SASL state", Cause::SaslDisabled),
    ("Unsupported SASL mechanism", Cause::Mechanism),
    ("SASL OAUTHBEARER", Cause::Token),
    ("invalid_token", Cause::Token),
    ("SASL authentication error", Cause::Credentials),
    ("Failed to resolve", Cause::UnknownHost),
    ("Connection refused", Cause::BootstrapRefused),
];

impl Cause {
    /// Classifies a text that contains a connection error of librdkafka.
    pub fn of(text: &str) -> Option<Self> {
        // `rd_kafka_mk_brokername` names a bootstrap server `[protocol://]host:port/bootstrap`.
        let is_bootstrap = text.contains("/bootstrap: ");
        let known = PATTERNS.iter().find(|(pattern, _)| text.contains(pattern));
        match known.map(|(_, cause)| *cause) {
            Some(Self::UnknownHost | Self::BootstrapRefused) if !is_bootstrap => {
                Some(Self::AdvertisedAddress)
            }
            Some(Self::ExpectsPlaintext) if !text.contains("SSL handshake failed") => None,
            Some(cause) => Some(cause),
            None if is_bootstrap && text.contains("Disconnected") => Self::of_disconnect(text),
            None => None,
        }
    }

    pub const fn layer(self) -> Layer {
        match self {
            Self::UnknownHost
            | Self::BootstrapRefused
            | Self::AdvertisedAddress
            | Self::OpenFileLimit => Layer::Network,
            Self::ExpectsTls
            | Self::ExpectsPlaintext
            | Self::UntrustedCertificate
            | Self::ClientCertificate
            | Self::ClosedAfterHandshake => Layer::Tls,
            Self::ExpectsSasl
            | Self::SaslDisabled
            | Self::Mechanism
            | Self::Token
            | Self::Credentials => Layer::Login,
        }
    }

    /// A broker closes the connection when it receives another protocol than it expects. The state
    /// of the connection shows which.
    fn of_disconnect(text: &str) -> Option<Self> {
        let in_state = |state: &str| text.contains(&format!("in state {state}"));
        if in_state("SSL_HANDSHAKE") {
            Some(Self::ExpectsPlaintext)
        } else if in_state("APIVERSION_QUERY") && text.contains("ssl://") {
            Some(Self::ClosedAfterHandshake)
        } else if in_state("APIVERSION_QUERY") {
            Some(Self::ExpectsTls)
        } else {
            (in_state("UP") && !text.contains("sasl_")).then_some(Self::ExpectsSasl)
        }
    }

    /// The cause in words, and the hint.
    const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::OpenFileLimit => (
                "this process has reached its open file limit",
                "raise the hard limit (`ulimit -Hn`, or `LimitNOFILE` in systemd)",
            ),
            Self::UnknownHost => (
                "the host name does not resolve",
                "check the host names in `kafka.bootstrap`, and DNS",
            ),
            Self::BootstrapRefused => (
                "nothing listens on the port",
                "check that the brokers are up, and the ports in `kafka.bootstrap`",
            ),
            Self::AdvertisedAddress => (
                "a broker is not reachable at the address that it advertises",
                "check that the broker is up, and that its `advertised.listeners` is reachable from here",
            ),
            Self::ExpectsTls => (
                "the listener probably expects TLS",
                "set `security.protocol` to `SSL` or `SASL_SSL`, or use the port of a plaintext listener",
            ),
            Self::ExpectsPlaintext => (
                "the listener probably does not use TLS",
                "use the port of a TLS listener, or set `security.protocol` to `PLAINTEXT` or `SASL_PLAINTEXT`",
            ),
            Self::UntrustedCertificate => (
                "the broker's TLS certificate is not trusted",
                "set `ssl.ca.location` to the CA that signed it; the certificate must also name the \
                 broker's host, and must not have expired",
            ),
            Self::ClientCertificate => (
                "the broker requires a client certificate that it trusts",
                "set `ssl.certificate.location` and `ssl.key.location` to a valid certificate from a CA \
                 in the broker's truststore",
            ),
            Self::ClosedAfterHandshake => (
                "the broker closed the connection after the TLS handshake, and may require a client certificate",
                "check `ssl.certificate.location` and `ssl.key.location`, and the broker's log",
            ),
            Self::ExpectsSasl => (
                "the listener probably requires a SASL login",
                "set `security.protocol` to `SASL_SSL` or `SASL_PLAINTEXT`, with `sasl.mechanism` and its credentials",
            ),
            Self::SaslDisabled => (
                "the listener does not use SASL",
                "use the port of a SASL listener, or set `security.protocol` to `SSL` or `PLAINTEXT`",
            ),
            Self::Mechanism => (
                "the listener does not offer this SASL mechanism",
                "set `sasl.mechanism` to one of the broker's supported mechanisms",
            ),
            Self::Token => (
                "the OAuth token is missing or was rejected",
                "check the token's source under `sasl.oauthbearer.*`, and its expiry, issuer and audience",
            ),
            Self::Credentials => (
                "the broker rejected the credentials",
                "check `sasl.username` and `sasl.password`, and that the user exists for this `sasl.mechanism`",
            ),
        }
    }
}

/// A client that closes, or looks for a new coordinator, clears the coordinator's address and
/// disconnects. librdkafka reports a login that was in progress as failed. Only then does no
/// address follow the coordinator's name.
pub(crate) fn is_cancelled_login(text: &str) -> bool {
    text.contains("Coordinator: SASL ") && text.contains("Local: Broker transport failure")
}

pub(crate) const fn is_login_error(code: RDKafkaErrorCode) -> bool {
    matches!(
        code,
        RDKafkaErrorCode::Authentication | RDKafkaErrorCode::SaslAuthenticationFailed
    )
}

/// Formats a rejected login or certificate, with its cause and a hint.
pub(crate) fn explain_authentication(detail: &str) -> String {
    explain(
        detail,
        "check `sasl.*` and `ssl.*` under [kafka.properties]",
    )
}

/// Formats a request without a response, with its cause and a hint.
pub(crate) fn explain_unreachable(detail: &str) -> String {
    explain(detail, "are the brokers of `bootstrap` up and reachable?")
}

fn explain(detail: &str, default_hint: &str) -> String {
    match Cause::of(detail).map(Cause::words) {
        Some((cause, hint)) => format!("{cause}: {detail}\nhint: {hint}"),
        None => format!("{detail}\nhint: {default_hint}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disconnect_is_explained_only_during_the_setup_of_a_bootstrap_connection() {
        for (broker, state, cause) in [
            ("a:1/bootstrap", "APIVERSION_QUERY", Some(Cause::ExpectsTls)),
            (
                "sasl_plaintext://a:1/bootstrap",
                "APIVERSION_QUERY",
                Some(Cause::ExpectsTls),
            ),
            (
                "ssl://a:1/bootstrap",
                "APIVERSION_QUERY",
                Some(Cause::ClosedAfterHandshake),
            ),
            (
                "ssl://a:1/bootstrap",
                "SSL_HANDSHAKE",
                Some(Cause::ExpectsPlaintext),
            ),
            ("ssl://a:1/bootstrap", "UP", Some(Cause::ExpectsSasl)),
            ("sasl_ssl://a:1/bootstrap", "UP", None),
            ("a:1/1", "UP", None),
            ("GroupCoordinator: a:1", "APIVERSION_QUERY", None),
        ] {
            let text = format!(
                "{broker}: Disconnected: connection closed by peer (after 3ms in state {state})"
            );
            assert_eq!(Cause::of(&text), cause, "{text}");
        }
    }

    #[test]
    fn an_unknown_host_is_attributed_to_the_topology_or_to_the_metadata() {
        let cause = |broker| Cause::of(&format!("{broker}: Failed to resolve 'kafka:9092'"));
        assert_eq!(cause("kafka:9092/bootstrap"), Some(Cause::UnknownHost));
        assert_eq!(cause("kafka:9092/1"), Some(Cause::AdvertisedAddress));
    }
}
