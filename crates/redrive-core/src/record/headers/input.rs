//! The headers of a pipeline with `sources`, whose tasks read copies in its input topic.
//!
//! A record has two addresses there. Its *origin* is in the real source, and is what users see. Its
//! *position* is in the input topic, and orders it within its task. Without `sources` both are equal.
//!
//! The position is the last header of the [`Envelope`]. The
//! [joined](crate::record::source_key::join) order key comes before it, and is never stored.

use std::sync::Arc;

use bytes::Bytes;

use super::read::{ControlHeaders, origin, time, topic};
use super::{BadControlHeader, Packed, Packer, is_foreign, name};
use crate::record::class::Reason;
use crate::record::envelope::Envelope;
use crate::record::position::{Offset, Origin};
use crate::record::{Header, HeaderName};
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
    let header = headers
        .iter()
        .rfind(|header| header.name == name::ORIGIN_TOPIC)?;
    str::from_utf8(header.value.as_ref()?).ok()
}

/// Sets an order key that is joined already.
pub fn set_key(envelope: &mut Envelope, key: Option<Bytes>) {
    let position = position_header(envelope).and_then(|header| header.value.clone());
    let position = position.unwrap_or(Bytes::from_static(UNKNOWN));
    set(envelope, key, position);
}

pub(crate) fn set(envelope: &mut Envelope, key: Option<Bytes>, position: Bytes) {
    envelope.foreign.retain(|header| !is_hidden(header));
    let headers = [(ORDER_KEY, key), (POSITION, Some(position))];
    envelope
        .foreign
        .extend(headers.map(|(name, value)| Header { name, value }));
}

/// The header with the joined order key. Its value is null if the record has no key.
pub(crate) fn joined_key(envelope: &Envelope) -> Option<&Header> {
    match envelope.foreign.as_slice() {
        [.., key, _] if key.name == ORDER_KEY => Some(key),
        _ => None,
    }
}

/// Parses the position in the headers of a stored record.
pub(crate) fn stored(control: &ControlHeaders<'_>) -> Result<Option<Header>, BadControlHeader> {
    control.optional(&POSITION, |value| {
        let is_valid = value == UNKNOWN || Origin::read(str::from_utf8(value).ok()?).is_some();
        is_valid.then(|| Header {
            name: POSITION,
            value: Some(value.clone()),
        })
    })
}

pub(crate) fn is_hidden(header: &Header) -> bool {
    header.name == POSITION || header.name == ORDER_KEY
}

/// The number of headers before those that this module keeps at the end.
pub(crate) fn visible_count(headers: &[Header]) -> usize {
    headers.len()
        - headers
            .iter()
            .rev()
            .take_while(|header| is_hidden(header))
            .count()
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

pub(crate) fn position_header(envelope: &Envelope) -> Option<&Header> {
    envelope
        .foreign
        .last()
        .filter(|header| header.name == POSITION)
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
    let Some(text) = position_header(envelope).and_then(|header| header.value.as_ref()) else {
        return envelope.origin.offset;
    };
    // This runs many times for each record, so it reads only the digits.
    let digits = text.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    let offset = str::from_utf8(digits)
        .ok()
        .and_then(|digits| digits.parse().ok());
    Offset(offset.unwrap_or(!envelope.origin.offset.0))
}
