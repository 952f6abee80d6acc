//! The settings of an HTTP handler.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::model::{Accepted, ClientLogin, Route, Text, Token, Verify};
use crate::secret::holds_secret;
use redrive_core::record::HeaderName;
use redrive_core::record::pointer::Pointer;

/// Request headers that identify the record, in lower case. These and all `redrive-*` headers are
/// reserved.
pub const IDENTITY_HEADERS: [&str; 6] = [
    "ce-specversion",
    "ce-id",
    "ce-source",
    "ce-type",
    "ce-time",
    "idempotency-key",
];

/// Request framing headers (RFC 9110, section 7.6.1), in lower case. Forwarding them from a record
/// would allow request smuggling.
pub const FRAMING_HEADERS: [&str; 11] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// An HTTP endpoint that is called once per execution.
#[derive(Clone, Debug)]
pub struct HttpHandler {
    /// The URL that records are posted to.
    pub url: Text,
    /// The timeout of one call.
    pub timeout: Duration,
    /// The maximum number of concurrent calls per worker.
    pub concurrency: usize,
    /// The HTTP version for calls and verifications.
    pub protocol: HttpProtocol,
    /// Headers sent with every call.
    pub headers: Vec<(String, Text)>,
    /// The bearer token. Its source is kept so that a rejected token can be reloaded.
    pub token: Option<Token>,
    /// A PEM file with additional certificate authorities.
    pub ca_file: Option<PathBuf>,
    /// Record headers that are forwarded as HTTP headers.
    pub forward_headers: Vec<HeaderName>,
    /// Whether calls carry the trace context of their record.
    pub trace_context: bool,
    /// The location of the business code in a response body.
    pub code: Option<Pointer>,
    /// The endpoint that reports whether an operation was applied.
    pub verify: Option<Verify>,
    /// How jobs are polled. It is set together with the policy's `jobs`.
    pub accepted: Option<Accepted>,
    /// Whether the topology has `accepted`, even as `"off"`. If not, a response that names a job is no
    /// success.
    pub declares_jobs: bool,
    /// How a record that is already a CloudEvent is sent.
    pub cloudevents: CloudEvents,
    /// Which headers an output record gets.
    pub output_headers: OutputHeaders,
    /// A connection is replaced after half to all of this time; `None`: never.
    pub max_connection_age: Option<Duration>,
    /// The maximum response body size, in bytes. If `None`, it is derived from the output topic's
    /// limit and is at least 1 MiB.
    pub max_response_size: Option<usize>,
    /// The first route that matches a record gets it. Other records are posted to `url`.
    pub routes: Vec<Route>,
    /// The part of the value that is sent. `None`: all of it.
    pub body_part: Option<Pointer>,
    /// How the handler is reached.
    pub login: ClientLogin,
    /// The secrets of Standard Webhooks signatures. Each may hold several, separated by whitespace.
    pub signing_secrets: Vec<Token>,
    /// The origins of routes and `verify` that get the same credentials as `url`. No other one does.
    pub shares_credentials_with: Vec<String>,
}

impl HttpHandler {
    /// About the default of Kafka's `message.max.bytes`.
    pub const MAX_RESPONSE_SIZE: usize = 1024 * 1024;

    /// The default `max-response-size` for an output topic with this `max.message.bytes`. That
    /// limit applies after compression, which reduces typical JSON to a tenth.
    pub fn response_size_for(max_message_bytes: usize) -> usize {
        max_message_bytes
            .saturating_mul(16)
            .clamp(Self::MAX_RESPONSE_SIZE, 95 << 20)
    }

    /// The names of the request headers that may be credentials. A secret header can have any name, so
    /// these are all of `headers` that do not describe the body or the client.
    pub fn credential_headers(&self) -> impl Iterator<Item = &str> {
        let is_descriptive = |name: &str| {
            let name = name.to_ascii_lowercase();
            matches!(
                name.as_str(),
                "accept" | "accept-encoding" | "accept-language" | "content-type" | "user-agent"
            )
        };
        let named = self.headers.iter().map(|(name, _)| name.as_str());
        let forwarded = self.forward_headers.iter().map(HeaderName::as_str);
        named
            .filter(move |name| !is_descriptive(name))
            .chain(forwarded.filter(|name| holds_secret(name)))
    }

    /// Whether a request can have a header with a credential. Any pattern in `forward-headers` can
    /// select a secret name.
    pub fn may_send_credential_header(&self) -> bool {
        let mut forwarded = self.forward_headers.iter().map(HeaderName::as_str);
        self.credential_headers().next().is_some() || forwarded.any(|name| name.ends_with('*'))
    }

    /// The URLs of the handler, its routes and `verify`.
    pub fn urls(&self) -> impl Iterator<Item = &Text> {
        let routes = self.routes.iter().map(|route| &route.url);
        let verify = self.verify.iter().map(|verify| &verify.url);
        [&self.url].into_iter().chain(routes).chain(verify)
    }

    /// Decodes one of [`Self::signing_secrets`]. The error never quotes it.
    ///
    /// # Errors
    ///
    /// Fails unless the text has one or more secrets in the format of Standard Webhooks.
    pub fn signing_keys(text: &str) -> Result<Vec<Vec<u8>>, &'static str> {
        let key = |secret: &str| {
            let key = STANDARD.decode(secret.strip_prefix("whsec_").unwrap_or(secret));
            // The specification's minimum.
            key.ok().filter(|key| key.len() >= 24)
        };
        let keys: Option<Vec<_>> = text.split_whitespace().map(key).collect();
        keys.filter(|keys| !keys.is_empty())
            .ok_or("a signing secret is `whsec_` followed by at least 24 bytes in base64")
    }
}

/// The HTTP version of a handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpProtocol {
    /// HTTP/1.1, with one keep-alive connection per concurrent call.
    Http1,
    /// HTTP/2 with prior knowledge, with one connection for all calls.
    Http2,
}

/// How a record that is already a CloudEvent is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloudEvents {
    /// With redrive's own event attributes, like any other record.
    Wrap,
    /// As the original event.
    Forward,
}

/// Which headers the output record of an HTTP handler gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputHeaders {
    /// Those of the source record.
    Copy,
    /// Those of the source record, except that headers which describe the value come from the
    /// response.
    DescribeResponse,
}
