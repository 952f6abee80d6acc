//! Reads, validates and writes the `redrive-*` control headers.
//!
//! On the source topic these headers are untrusted: they are ignored and not forwarded. On
//! redrive's own topics, a missing, repeated or malformed one makes the record poison.

use std::fmt;

use bytes::Bytes;

use crate::config::policy::{IdentityPolicy, Source};
use crate::record::decoded::{Decoded, Found};
use crate::record::envelope::{Envelope, Identity, RetryState};
use crate::record::position::Origin;
use crate::record::{Header, Record};

mod copy;
pub mod input;
pub mod job;
mod packed;
mod read;
pub mod report;
mod write;
pub use copy::{ReplayRecord, read_replay_record, with_payload_ref, with_replay_kind};
pub use packed::{Packed, Packer};
pub use read::{
    BadControlHeader, TierRecord, read_held, read_source_due_time, read_tier_record,
    salvage_envelope,
};

/// The prefix of all control header names.
pub const PREFIX: &str = "redrive-";
/// The maximum length of `redrive-detail`, in bytes.
pub const LONGEST_DETAIL: usize = 1024;
/// The maximum length of an event id or operation id on a source record, in bytes. A longer id is
/// treated as absent.
pub const LONGEST_ID: usize = 256;

/// The names of the control headers.
pub mod name {
    use crate::record::HeaderName;

    macro_rules! names {
        ($($constant:ident = $text:literal;)*) => {
            $(#[doc = concat!("`", $text, "`")] pub const $constant: HeaderName = HeaderName::from_static($text);)*
            /// All control header names.
            pub const ALL: &[HeaderName] = &[$($constant),*];
        };
    }

    names! {
        EVENT_ID = "redrive-event-id";
        OPERATION_ID = "redrive-operation-id";
        ORIGIN_TOPIC = "redrive-origin-topic";
        ORIGIN_PARTITION = "redrive-origin-partition";
        ORIGIN_OFFSET = "redrive-origin-offset";
        ORIGIN_TIMESTAMP = "redrive-origin-timestamp";
        FIRST_ATTEMPT_AT = "redrive-first-attempt-at";
        FIRST_FAILED_AT = "redrive-first-failed-at";
        FIRST_CLASS = "redrive-first-class";
        FIRST_REASON = "redrive-first-reason";
        FIRST_LANE = "redrive-first-lane";
        DEADLINE_AT = "redrive-deadline-at";
        ATTEMPT = "redrive-attempt";
        EXECUTIONS = "redrive-executions";
        DUE = "redrive-due";
        CLASS = "redrive-class";
        REASON = "redrive-reason";
        DETAIL = "redrive-detail";
        HISTORY = "redrive-history";
        CASE = "redrive-case";
        PAYLOAD_REF = "redrive-payload-ref";
        VERSION = "redrive-version";
        SCHEMA_ID = "redrive-schema-id";
        GAP_DUE = "redrive-gap-due";
        IN_DOUBT = "redrive-in-doubt";
        REPLAY_ID = "redrive-replay-id";
        REPLAYS = "redrive-replays";
        FORCED = "redrive-forced";
        // On the replay lane: the operator who started the replay.
        OPERATOR = "redrive-operator";
        ERRAND = "redrive-errand";
        // On the replay lane after a failover: where the source has the record.
        SOURCE_PLACE = "redrive-source-place";
    }
}

/// Builds the envelope of a source record. Drops its control headers and reads the ids from their
/// configured locations.
///
/// The second value is an error if an operation id is configured and the record has none.
pub fn from_source(
    record: Record,
    decoded: Option<&Decoded>,
    origin: Origin,
    policy: &IdentityPolicy,
) -> (Envelope, Result<(), NoOperationId>) {
    let (event_field, operation_field) = decoded
        .map(|found| (found.event_id.as_ref(), found.operation_id.as_ref()))
        .unwrap_or_default();
    let event_id = policy
        .event_id
        .as_ref()
        .and_then(|source| id(&record.headers, event_field, source));
    let operation_id = policy
        .operation_id
        .as_ref()
        .and_then(|source| id(&record.headers, operation_field, source));
    let found = match (&policy.operation_id, &operation_id) {
        (Some(source), None) => {
            let unfit = if let Some(Found::Unfit(words)) = operation_field {
                Some(*words)
            } else {
                None
            };
            Err(NoOperationId {
                source: source.clone(),
                unfit,
            })
        }
        (Some(_), Some(_)) | (None, _) => Ok(()),
    };
    let envelope = Envelope {
        key: record.key,
        value: record.value,
        foreign: foreign(record.headers),
        identity: Identity {
            event_id,
            operation_id,
        },
        origin,
        origin_timestamp: record.timestamp,
        version: None,
        gap_due: None,
        schema_id: None,
        order_key: None,
        life: RetryState::default(),
    };
    (envelope, found)
}

/// The error for an operation id that is missing, null, of the wrong type, empty or too long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoOperationId {
    /// The configured location of the id.
    pub source: Source,
    /// A description of the type found, if the type is the problem.
    pub unfit: Option<&'static str>,
}

impl fmt::Display for NoOperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match &self.source {
            Source::Header(_) => "UTF-8",
            Source::Value(_) => "text or digits",
        };
        write!(
            f,
            "{} has no valid operation id (1 to {LONGEST_ID} bytes of {kind})",
            self.source
        )?;
        self.unfit
            .map_or(Ok(()), |words| write!(f, ": it is {words}"))
    }
}

/// Returns the id at `source` if it is valid. If a header is repeated, the last one wins, as in
/// Kafka's own clients.
fn id(headers: &[Header], in_value: Option<&Found>, source: &Source) -> Option<Bytes> {
    let fits = |id: &&Bytes| (1..=LONGEST_ID).contains(&id.len());
    match source {
        Source::Header(name) => {
            let header = headers.iter().rev().find(|header| header.name == *name)?;
            header
                .value
                .as_ref()
                .filter(fits)
                .filter(|id| std::str::from_utf8(id).is_ok())
                .cloned()
        }
        Source::Value(_) => in_value.and_then(Found::name).filter(fits).cloned(),
    }
}

/// Removes the control headers, leaving the user headers in order.
pub fn foreign(mut headers: Vec<Header>) -> Vec<Header> {
    headers.retain(is_foreign);
    headers
}

fn is_foreign(header: &Header) -> bool {
    !header.name.as_str().starts_with(PREFIX)
}

/// Removes the optional `redrive-detail` and `redrive-history` headers.
pub fn stripped(headers: &Packed) -> Packed {
    let mut headers = headers.to_vec();
    headers.retain(|header| header.name != name::DETAIL && header.name != name::HISTORY);
    headers.into()
}

/// Whether a dead letter contains the whole record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Payload {
    /// The record is complete.
    Carried,
    /// A part could not be copied. The dead letter references the origin for the full record.
    AtOrigin,
}

/// Truncates a `redrive-detail` text to [`LONGEST_DETAIL`] bytes at a character boundary.
pub fn cut_detail(mut detail: String) -> String {
    if detail.len() > LONGEST_DETAIL {
        detail.truncate(detail.floor_char_boundary(LONGEST_DETAIL));
    }
    detail
}

#[cfg(test)]
mod tests;
