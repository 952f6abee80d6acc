//! The headers of a pipeline with `sources`, whose tasks read copies in its input topic.
//!
//! A record has two addresses there. Its *origin* is in the real source, and is what users see. Its
//! *position* is in the input topic, and orders it within its task. Without `sources` both are equal.
//!
//! [`Envelope`] is released and cannot gain a field, so the position is its last header. The
//! [joined](source_key::join) order key comes before it, and is never stored.

use std::sync::Arc;

use bytes::Bytes;

use super::read::{ControlHeaders, origin, time, topic};
use super::{
    BadControlHeader, NoOperationId, Packed, Packer, from_source, is_foreign, name,
    salvage_envelope,
};
use crate::config::policy::{OrderKey, Policy};
use crate::failure::class::Reason;
use crate::record::decoded::Decoded;
use crate::record::envelope::Envelope;
use crate::record::position::{Offset, Origin};
use crate::record::{Header, HeaderName, Record, source_key};
use crate::time::Timestamp;

/// The position, as `topic/partition/offset`. Retries, held records, dead letters and replays keep it.
pub const POSITION: HeaderName = HeaderName::from_static("redrive-input");

/// The position of a record that is not known to be in the input topic, such as an imported one.
const UNKNOWN: &[u8] = b"unknown";

const ORDER_KEY: HeaderName = HeaderName::from_static("redrive-order-key");

/// What the headers of a record in the input topic say about its source record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Copied {
    pub origin: Origin,
    pub timestamp: Timestamp,
    /// Why the copy only refers to the source record.
    pub not_copied: Option<Reason>,
}

impl Copied {
    /// Parses the headers of a record in the input topic.
    ///
    /// # Errors
    ///
    /// Returns the first invalid control header.
    pub fn read(headers: &[Header]) -> Result<Self, BadControlHeader> {
        let control = ControlHeaders { headers };
        Ok(Self {
            origin: origin(&control, topic)?,
            timestamp: control.required(&name::ORIGIN_TIMESTAMP, time)?,
            not_copied: control.optional(&name::REASON, super::read::parsed)?,
        })
    }

    /// Builds the headers of the copy from those of the source record. Of its control headers, only
    /// the event id stays, because `identity.event-id` may trust it.
    pub fn headers(&self, given: &[Header], packer: &mut Packer) -> Packed {
        packer.begin();
        let kept = |header: &&Header| is_foreign(header) || header.name == name::EVENT_ID;
        given
            .iter()
            .filter(kept)
            .for_each(|header| packer.header(header));
        packer.origin(&self.origin, self.timestamp);
        if let Some(reason) = &self.not_copied {
            packer.text(&name::REASON, reason);
        }
        packer.finish()
    }
}

/// The source topic in the headers of a record on any of a pipeline's own topics. On the source of
/// a pipeline without `sources`, the producer wrote that header, and it means nothing.
pub fn topic_in(headers: &[Header]) -> Option<&str> {
    let header = headers.iter().rfind(|it| it.name == name::ORIGIN_TOPIC)?;
    str::from_utf8(header.value.as_ref()?).ok()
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
    let text = position.with_text_parts(|parts| parts.concat().into());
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
            let mut envelope = salvage_envelope(record, position);
            envelope.life.replay = None;
            (envelope, Err(Defect::BadControlHeader(bad)))
        }
    };
    envelope.order_key = decoded.and_then(|it| it.order_key.as_ref()?.name().cloned());
    let key = order_key(&envelope, &policy.order.key);
    set(&mut envelope, key, text);
    (envelope, found)
}

/// Makes [`OrderPolicy::key_of`](crate::config::policy::OrderPolicy::key_of) return the joined key
/// of an envelope from one of the pipeline's own topics. Call it again after setting its
/// `order_key`. Without `sources`, it only removes a position.
pub fn join_key(envelope: &mut Envelope, policy: &Policy) {
    if is_joined(envelope, policy) {
        return;
    }
    if policy.sources.is_some() {
        set_key(envelope, order_key(envelope, &policy.order.key));
    } else {
        envelope.foreign.retain(|header| !is_hidden(header));
    }
}

/// Whether [`join_key`] has nothing to do.
pub fn is_joined(envelope: &Envelope, policy: &Policy) -> bool {
    match policy.sources {
        Some(_) => joined_key(envelope).is_some_and(|key| key.value.is_some()),
        None => position_header(envelope).is_none(),
    }
}

/// Sets an order key that is joined already.
pub fn set_key(envelope: &mut Envelope, key: Option<Bytes>) {
    let position = position_header(envelope).and_then(|it| it.value.clone());
    let position = position.unwrap_or(Bytes::from_static(UNKNOWN));
    set(envelope, key, position);
}

fn set(envelope: &mut Envelope, key: Option<Bytes>, position: Bytes) {
    envelope.foreign.retain(|header| !is_hidden(header));
    let headers = [(ORDER_KEY, key), (POSITION, Some(position))];
    envelope
        .foreign
        .extend(headers.map(|(name, value)| Header { name, value }));
}

/// Computes the joined order key of an envelope of a pipeline with `sources`.
pub fn order_key(envelope: &Envelope, by: &OrderKey) -> Option<Bytes> {
    let key = match by {
        OrderKey::Record | OrderKey::Partition => &envelope.key,
        OrderKey::Value(_) => &envelope.order_key,
    };
    key_at(&envelope.origin, by, key.as_deref())
}

pub(crate) fn key_at(origin: &Origin, by: &OrderKey, key: Option<&[u8]>) -> Option<Bytes> {
    let join = |key: &[u8]| source_key::join(origin.topic.as_str(), key);
    match by {
        OrderKey::Partition => Some(join(origin.partition.to_string().as_bytes())),
        OrderKey::Record | OrderKey::Value(_) => key.map(join),
    }
}

/// The header with the joined order key. Its value is null if the record has no key.
pub(crate) fn joined_key(envelope: &Envelope) -> Option<&Header> {
    match envelope.foreign.as_slice() {
        [.., key, _] if key.name == ORDER_KEY => Some(key),
        _ => None,
    }
}

/// Parses the position in the headers of a stored record.
pub(super) fn stored(control: &ControlHeaders<'_>) -> Result<Option<Header>, BadControlHeader> {
    control.optional(&POSITION, |value| {
        let is_valid = value == UNKNOWN || Origin::read(str::from_utf8(value).ok()?).is_some();
        is_valid.then(|| Header {
            name: POSITION,
            value: Some(value.clone()),
        })
    })
}

fn is_hidden(header: &Header) -> bool {
    header.name == POSITION || header.name == ORDER_KEY
}

/// The number of headers before those that this module keeps at the end.
pub(crate) fn visible_count(headers: &[Header]) -> usize {
    headers.len() - headers.iter().rev().take_while(|it| is_hidden(it)).count()
}

/// Whether the envelope is from a pipeline with `sources`.
pub fn is_copy(envelope: &Envelope) -> bool {
    envelope.foreign.iter().rev().any(is_hidden)
}

/// Whether the envelope has no value because it was not copied. That is no tombstone.
pub fn is_reference(envelope: &Envelope) -> bool {
    envelope.life.is_by_reference && is_copy(envelope)
}

/// The envelope for a handler.
pub fn without_position(envelope: &Arc<Envelope>) -> Arc<Envelope> {
    let mut envelope = Arc::clone(envelope);
    if is_copy(&envelope) {
        let headers = &mut Arc::make_mut(&mut envelope).foreign;
        headers.retain(|header| !is_hidden(header));
    }
    envelope
}

pub(super) fn position_header(envelope: &Envelope) -> Option<&Header> {
    envelope.foreign.last().filter(|it| it.name == POSITION)
}

fn position_text(envelope: &Envelope) -> Option<&str> {
    str::from_utf8(position_header(envelope)?.value.as_ref()?).ok()
}

/// Where the record is in the topic that its task reads. If that is unknown, this is its origin,
/// which is in another topic.
pub fn position(envelope: &Envelope) -> Origin {
    let position = position_text(envelope).and_then(Origin::read);
    position.unwrap_or_else(|| envelope.origin.clone())
}

/// The offset of the record's [`position`]. If that is unknown, the number is negative: it still
/// tells such records apart, but no record of the input topic has it.
pub fn offset(envelope: &Envelope) -> Offset {
    let Some(text) = position_text(envelope) else {
        return envelope.origin.offset;
    };
    let offset = text.rsplit_once('/').and_then(|it| it.1.parse().ok());
    Offset(offset.unwrap_or(!envelope.origin.offset.0))
}
