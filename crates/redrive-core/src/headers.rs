//! The control headers: how redrive writes them, and how far it believes them.
//!
//! On the source topic every `redrive-*` header is foreign talk: ignored, and not written on. On redrive's own topics
//! a missing, repeated or malformed one is poison, never a guess.

use std::fmt;

use bytes::Bytes;

use crate::decoded::{Decoded, Found};
use crate::envelope::{Envelope, Identity, RetryState};
use crate::policy::{IdentityPolicy, Source};
use crate::position::Origin;
use crate::record::{Header, Record};

mod copy;
mod packed;
mod read;
mod write;
pub use copy::{Copied, read_copy, with_errand};
pub use packed::{Packed, Packer};
pub use read::{BadControlHeader, Waiting, due_of, lenient, read_held, read_waiting};

/// What every control header begins with.
pub const PREFIX: &str = "redrive-";
/// The longest `redrive-detail`, in bytes.
pub const LONGEST_DETAIL: usize = 1024;
/// The longest event id or operation id taken from a source record, in bytes; longer ones count as absent.
pub const LONGEST_ID: usize = 256;

/// The names of the control headers.
pub mod name {
    use crate::record::HeaderName;

    macro_rules! names {
        ($($constant:ident = $text:literal;)*) => {
            $(#[doc = concat!("`", $text, "`")] pub const $constant: HeaderName = HeaderName::from_static($text);)*
            /// All of them.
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
        // On the replay lane: the person whose replay it is.
        OPERATOR = "redrive-operator";
        ERRAND = "redrive-errand";
    }
}

/// A source record as an envelope: foreign headers without redrive's, the identity from where it is configured to stand.
/// Beside it, whether an operation id is configured that the record does not have.
pub fn from_source(
    record: Record,
    decoded: Option<&Decoded>,
    origin: Origin,
    policy: &IdentityPolicy,
) -> (Envelope, Result<(), NoOperationId>) {
    let (in_event_place, in_operation_place) = decoded
        .map(|found| (found.event_id.as_ref(), found.operation_id.as_ref()))
        .unwrap_or_default();
    let event_id = policy
        .event_id
        .as_ref()
        .and_then(|source| id(&record.headers, in_event_place, source));
    let operation_id = policy
        .operation_id
        .as_ref()
        .and_then(|source| id(&record.headers, in_operation_place, source));
    let found = match (&policy.operation_id, &operation_id) {
        (Some(source), None) => {
            let unfit = if let Some(Found::Unfit(words)) = in_operation_place {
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

/// Where the operation id should stand is nothing, a null, nothing that could be one, or one that is empty or too long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoOperationId {
    /// Where it should stand.
    pub source: Source,
    /// What stands there, where its type is the reason.
    pub unfit: Option<&'static str>,
}

/// For people.
impl fmt::Display for NoOperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match &self.source {
            Source::Header(_) => "UTF-8",
            Source::Value(_) => "text or digits",
        };
        write!(
            f,
            "{} holds no operation id of 1 to {LONGEST_ID} bytes of {kind}",
            self.source
        )?;
        self.unfit
            .map_or(Ok(()), |words| write!(f, ": it is {words}"))
    }
}

/// What stands there, if it can serve as an id: of several headers of one name in the last, as Kafka's own clients read them.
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

/// The headers that are not redrive's, in order.
pub fn foreign(mut headers: Vec<Header>) -> Vec<Header> {
    headers.retain(is_foreign);
    headers
}

fn is_foreign(header: &Header) -> bool {
    !header.name.as_str().starts_with(PREFIX)
}

/// Leaves out what a copy can do without: the texts that tell people of its failures.
pub fn stripped(headers: &Packed) -> Packed {
    let mut headers = headers.to_vec();
    headers.retain(|header| header.name != name::DETAIL && header.name != name::HISTORY);
    headers.into()
}

/// Whether a dead letter holds everything of its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Payload {
    /// All of it.
    Carried,
    /// A part could not be carried: the origin is named as the place of the whole.
    AtOrigin,
}

/// Cuts a text for `redrive-detail` to [`LONGEST_DETAIL`] bytes, on a character border.
pub fn cut_detail(mut detail: String) -> String {
    if detail.len() > LONGEST_DETAIL {
        detail.truncate(detail.floor_char_boundary(LONGEST_DETAIL));
    }
    detail
}

#[cfg(test)]
mod tests;
