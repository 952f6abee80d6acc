//! The options of an HTTP handler.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::model::{ClientLogin, Route, Token};
use redrive_core::record::pointer::Pointer;

/// Additional settings of an HTTP handler.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpOptions {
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
}

impl HttpOptions {
    /// Short enough that a new replica gets work within 30 s.
    pub(crate) const MAX_CONNECTION_AGE: Duration = Duration::from_secs(20);
    /// About the default of Kafka's `message.max.bytes`.
    pub const MAX_RESPONSE_SIZE: usize = 1024 * 1024;

    /// The default `max-response-size` for an output topic with this `max.message.bytes`. That
    /// limit applies after compression, which reduces typical JSON to a tenth.
    pub fn response_size_for(max_message_bytes: usize) -> usize {
        max_message_bytes
            .saturating_mul(16)
            .clamp(Self::MAX_RESPONSE_SIZE, 95 << 20)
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

impl Default for HttpOptions {
    fn default() -> Self {
        Self {
            cloudevents: CloudEvents::Forward,
            output_headers: OutputHeaders::DescribeResponse,
            max_connection_age: Some(Self::MAX_CONNECTION_AGE),
            max_response_size: None,
            routes: Vec::new(),
            body_part: None,
            login: ClientLogin::default(),
            signing_secrets: Vec::new(),
        }
    }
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

impl super::Kafka {
    /// The codec that the user chose, under any name that librdkafka accepts for it.
    pub fn compression(&self) -> Option<&str> {
        let names = [
            "compression.type",
            "compression.codec",
            "topic.compression.type",
            "topic.compression.codec",
        ];
        names
            .iter()
            .find_map(|name| self.properties.get(*name))
            .map(|codec| codec.plain.as_str())
    }
}
