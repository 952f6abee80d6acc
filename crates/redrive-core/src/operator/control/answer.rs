//! The response to a control request: a record in the cases topic, keyed by request id.
//!
//! The key has two length-prefixed parts: `a` and the id. The value is a format byte followed by
//! JSON.

use bytes::Bytes;
use serde_json::{Value, json};

use super::{Refusal, RequestId, sanitize};
use crate::record::position::{Partition, WriterId};
use crate::state::{PartReader, key_of, value_of};
use crate::time::Timestamp;

/// The first key part of a response.
const KIND: &[u8] = b"a";
/// The format version.
const FORMAT: u8 = 1;
/// The maximum length of a response message, in bytes.
const LONGEST_MESSAGE: usize = 2 << 10;
/// How the message of [`Decision::TenantNotPaused`] starts. The format has no field for it, so
/// every version matches this text.
const TENANT_NOT_PAUSED: &str = "this tenant was not paused";

/// Whether a request was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestStatus {
    /// The request was applied.
    Obeyed,
    /// The request was rejected, and nothing changed.
    Refused,
}

impl RequestStatus {
    /// Returns the name used in responses, audit records and logs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Obeyed => "obeyed",
            Self::Refused => "refused",
        }
    }
}

/// What a task's owner decided about a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Applied,
    /// A resume was applied to a tenant that the task had not paused.
    TenantNotPaused,
    /// Nothing changed.
    Refused,
}

impl Decision {
    pub const fn status(self) -> RequestStatus {
        match self {
            Self::Applied | Self::TenantNotPaused => RequestStatus::Obeyed,
            Self::Refused => RequestStatus::Refused,
        }
    }
}

/// The effect of a request that was not refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Applied {
    /// It had the effect that this message describes.
    Done(String),
    /// It resumed a tenant that this task had not paused.
    TenantNotPaused(Partition),
}

/// The response to a control request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub decision: Decision,
    /// What was done, or why the request was rejected.
    pub message: String,
    /// When the request was processed.
    pub at: Timestamp,
    /// The worker that processed it.
    pub writer: WriterId,
}

/// The error for a response that this version cannot parse.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the response to `{id}` is truncated or has unsupported format {format}: this client may be older than the worker"
)]
pub struct BadAnswer {
    /// The request id.
    pub id: RequestId,
    /// The format version.
    pub format: u8,
}

impl Answer {
    pub fn new(result: Result<Applied, Refusal>, at: Timestamp, writer: WriterId) -> Self {
        let (decision, message) = match result {
            Ok(Applied::Done(message)) => (Decision::Applied, message),
            Ok(Applied::TenantNotPaused(partition)) => (
                Decision::TenantNotPaused,
                format!("{TENANT_NOT_PAUSED} in task `{partition}`"),
            ),
            Err(refusal) => (Decision::Refused, refusal.to_string()),
        };
        Self {
            decision,
            message: sanitize(&message, LONGEST_MESSAGE),
            at,
            writer,
        }
    }

    /// Encodes the record key of the response to request `id`.
    pub fn key(id: &RequestId) -> Bytes {
        key_of(&[KIND, id.as_str().as_bytes()])
    }

    /// Encodes the record value.
    pub fn to_bytes(&self) -> Bytes {
        let value = json!({
            "result": self.decision.status().as_str(),
            "words": self.message,
            "at": self.at.as_millis(),
            "writer": format!("{:016x}", self.writer.0),
        });
        value_of(FORMAT, value.to_string())
    }

    /// Parses a record of the cases topic. Returns `None` for a tombstone or another kind of entry.
    pub fn read(key: &[u8], value: Option<&[u8]>) -> Option<(RequestId, Result<Self, BadAnswer>)> {
        let id = PartReader::of_kind(key, KIND)?.last_part()?;
        let id: RequestId = str::from_utf8(id).ok()?.parse().ok()?;
        let value = value?;
        let format = value.first().copied().unwrap_or_default();
        let bad = BadAnswer {
            id: id.clone(),
            format,
        };
        Some((id, Self::parse(value).ok_or(bad)))
    }

    fn parse(value: &[u8]) -> Option<Self> {
        let text = value.strip_prefix(&[FORMAT])?;
        let value: Value = serde_json::from_slice(text).ok()?;
        let message = value.get("words")?.as_str()?;
        let decision = match value.get("result")?.as_str()? {
            "obeyed" if message.starts_with(TENANT_NOT_PAUSED) => Decision::TenantNotPaused,
            "obeyed" => Decision::Applied,
            "refused" => Decision::Refused,
            _ => return None,
        };
        Some(Self {
            decision,
            message: message.to_owned(),
            at: Timestamp::from_millis(value.get("at")?.as_i64()?),
            writer: WriterId(u64::from_str_radix(value.get("writer")?.as_str()?, 16).ok()?),
        })
    }
}
