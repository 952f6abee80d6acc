//! Reads, validates and writes the `redrive-*` control headers.
//!
//! On the source topic these headers are untrusted: they are ignored and not forwarded. On
//! redrive's own topics, a missing, repeated or malformed one makes the record poison.

use std::fmt::Display;

use crate::record::{Header, HeaderName};

mod copy;
pub mod expiry;
pub mod first_origin;
pub mod held_fate;
pub mod input;
pub mod job;
mod packed;
pub mod place;
pub(crate) mod read;
pub mod renewed;
pub mod report;
mod write;
pub(crate) use copy::replay;
pub use copy::{with_payload_ref, with_replay_kind};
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
        ORDER_PLACE = "redrive-order-place";
        SENT_THROUGH = "redrive-sent-through";
        // On the replay lane: the operator who started the replay.
        OPERATOR = "redrive-operator";
        ERRAND = "redrive-errand";
        // On the replay lane after a failover: where the source has the record.
        SOURCE_PLACE = "redrive-source-place";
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

/// Replaces a control header. It becomes the last one.
fn set(headers: &mut Vec<Header>, name: HeaderName, value: impl Display) {
    headers.retain(|header| header.name != name);
    let value = Some(value.to_string().into());
    headers.push(Header { name, value });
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
