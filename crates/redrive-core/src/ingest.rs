//! Builds the envelope of a source record or a replay, with the ids and the order key that the
//! pipeline configures.

use std::fmt;

use bytes::Bytes;

use crate::config::policy::{IdentityPolicy, OrderKey, Policy, Source};
use crate::record::class::Reason;
use crate::record::decoded::{Decoded, Found};
use crate::record::envelope::{Envelope, Identity};
use crate::record::headers::input::{self, Copied, InputCopy, JoinedKey};
use crate::record::headers::{BadControlHeader, LONGEST_ID, salvage_envelope};
use crate::record::position::Origin;
use crate::record::{Header, Record, source_key};

pub use replay::{ReplayRecord, read_replay_record};

mod replay;

/// What a JSON serializer writes into a header for a null and for an empty string. As an id, it
/// would make a handler that deduplicates skip every such record but the first.
const NO_ID: [&str; 2] = ["null", "\"\""];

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
        identity: Identity {
            event_id,
            operation_id,
        },
        ..Envelope::new(record, origin)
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

/// Why a record of the topic that a task reads cannot be handled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Defect {
    NoOperationId(NoOperationId),
    /// The copier did not write it. Its envelope is [salvaged](salvage_envelope).
    BadControlHeader(BadControlHeader),
    /// Its envelope only refers to the source record.
    NotCopied(Reason),
}

/// Builds the envelope of the record at `position` in the topic that the tasks read. Without
/// `sources`, that is [`from_source`].
pub fn envelope(
    mut record: Record,
    decoded: Option<&Decoded>,
    position: Origin,
    policy: &Policy,
) -> (Envelope, Result<(), Defect>) {
    if policy.sources.is_none() {
        let (envelope, named) = from_source(record, decoded, position, &policy.identity);
        return (envelope, named.map_err(Defect::NoOperationId));
    }
    let (mut envelope, found) = match Copied::read(&record.headers) {
        Ok(copied) => {
            record.timestamp = copied.timestamp;
            let (mut envelope, named) =
                from_source(record, decoded, copied.origin, &policy.identity);
            envelope.life.is_by_reference = copied.not_copied.is_some();
            let found = match copied.not_copied {
                Some(reason) => Err(Defect::NotCopied(reason)),
                None => named.map_err(Defect::NoOperationId),
            };
            (envelope, found)
        }
        Err(bad) => {
            let mut envelope = salvage_envelope(record, position.clone());
            envelope.life.replay = None;
            (envelope, Err(Defect::BadControlHeader(bad)))
        }
    };
    envelope.order_key = decoded.and_then(|decoded| decoded.order_key.as_ref()?.name().cloned());
    let key = order_key(&envelope, &policy.order.key);
    input::set_position(&mut envelope, position);
    input::set_key(&mut envelope, key);
    (envelope, found)
}

/// Builds the envelope that the record in `stored` would get as a source record now. It keeps its
/// origin and its position.
pub fn read_again(
    stored: &Envelope,
    decoded: Option<&Decoded>,
    policy: &IdentityPolicy,
) -> (Envelope, Result<(), NoOperationId>) {
    let record = Record {
        offset: stored.origin.offset,
        timestamp: stored.origin_timestamp,
        key: stored.key.clone(),
        value: stored.value.clone(),
        headers: stored.foreign.clone(),
        unnamed_headers: 0,
        decoded: None,
    };
    let (mut envelope, named) = from_source(record, decoded, stored.origin.clone(), policy);
    envelope.facts_mut().copy = InputCopy::of(stored).cloned();
    (envelope, named)
}

/// Makes [`OrderPolicy::key_of`](crate::config::policy::OrderPolicy::key_of) return the joined key
/// of an envelope from one of the pipeline's own topics. Call it again after setting its
/// `order_key`. Without `sources`, it only removes a position.
pub fn join_key(envelope: &mut Envelope, policy: &Policy) {
    if is_joined(envelope, policy) {
        return;
    }
    if policy.sources.is_some() {
        input::set_key(envelope, order_key(envelope, &policy.order.key));
    } else {
        envelope.facts_mut().copy = None;
    }
}

/// Whether [`join_key`] has nothing to do.
pub fn is_joined(envelope: &Envelope, policy: &Policy) -> bool {
    match policy.sources {
        Some(_) => InputCopy::of(envelope)
            .is_some_and(|copy| matches!(copy.key, JoinedKey::Joined(Some(_)))),
        None => !input::is_copy(envelope),
    }
}

/// Computes the joined order key of an envelope of a pipeline with `sources`.
pub fn order_key(envelope: &Envelope, by: &OrderKey) -> Option<Bytes> {
    let key = by.select(envelope.key.as_deref(), envelope.order_key.as_deref())?;
    Some(key_at(&envelope.origin, by, key))
}

/// Joins a [selected](OrderKey::select) key with the topic of its record.
pub(crate) fn key_at(origin: &Origin, by: &OrderKey, key: &[u8]) -> Bytes {
    let join = |key: &[u8]| source_key::join(origin.topic.as_str(), key);
    match by {
        OrderKey::Partition => join(origin.partition.to_string().as_bytes()),
        OrderKey::Record | OrderKey::Value(_) => join(key),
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
                .filter(|id| std::str::from_utf8(id).is_ok_and(|id| !NO_ID.contains(&id)))
                .cloned()
        }
        Source::Value(_) => in_value.and_then(Found::name).filter(fits).cloned(),
    }
}
