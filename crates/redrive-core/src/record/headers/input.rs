//! The headers of a pipeline with `sources`, whose tasks read copies in its input topic.
//!
//! A record has two addresses there. Its *origin* is in the real source, and is what users see. Its
//! *position* is in the input topic, and orders it within its task. Without `sources` both are equal.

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

/// The text of [`Position::Unknown`].
const UNKNOWN: &str = "unknown";

/// What an envelope has in a pipeline with `sources`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct InputCopy {
    pub(crate) position: Position,
    pub(crate) key: JoinedKey,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Position {
    At(Origin),
    /// The record is not known to be in the input topic, such as an imported one.
    #[default]
    Unknown,
}

/// The order key, [joined](crate::record::source_key::join) with the source topic. It is never stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum JoinedKey {
    /// The envelope has just been read from one of the pipeline's own topics.
    #[default]
    NotYet,
    /// `None` if the record has no key.
    Joined(Option<Bytes>),
}

impl InputCopy {
    pub(crate) fn of(envelope: &Envelope) -> Option<&Self> {
        envelope.facts.as_ref()?.copy.as_ref()
    }

    /// Parses the header of a stored record.
    pub(crate) fn stored(control: &ControlHeaders<'_>) -> Result<Option<Self>, BadControlHeader> {
        control.optional(&POSITION, |value| {
            let position = match str::from_utf8(value).ok()? {
                UNKNOWN => Position::Unknown,
                text => Position::At(Origin::read(text)?),
            };
            let key = JoinedKey::NotYet;
            Some(Self { position, key })
        })
    }
}

impl Position {
    /// Passes the parts of the header's value to `take`, without allocating.
    pub(crate) fn with_text<T>(&self, take: impl FnOnce(&[&str]) -> T) -> T {
        match self {
            Self::At(position) => position.with_text_parts(|parts| take(&parts)),
            Self::Unknown => take(&[UNKNOWN]),
        }
    }
}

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
        let control = ControlHeaders(headers);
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
    envelope.facts_mut().copy.get_or_insert_default().key = JoinedKey::Joined(key);
}

/// Sets the [`position`].
pub fn set_position(envelope: &mut Envelope, position: Origin) {
    envelope.facts_mut().copy.get_or_insert_default().position = Position::At(position);
}

/// Whether the envelope is from a pipeline with `sources`.
pub fn is_copy(envelope: &Envelope) -> bool {
    InputCopy::of(envelope).is_some()
}

/// Whether the envelope has no value because it was not copied. That is no tombstone.
pub fn is_reference(envelope: &Envelope) -> bool {
    envelope.life.is_by_reference && is_copy(envelope)
}

/// Where the record is in the topic that its task reads. If that is unknown, this is its origin,
/// which is in another topic.
pub fn position(envelope: &Envelope) -> Origin {
    match InputCopy::of(envelope).map(|copy| &copy.position) {
        Some(Position::At(position)) => position.clone(),
        Some(Position::Unknown) | None => envelope.origin.clone(),
    }
}

/// The offset of the record's [`position`]. If that is unknown, the number is negative: it still
/// tells such records apart, but no record of the input topic has it.
pub fn offset(envelope: &Envelope) -> Offset {
    match InputCopy::of(envelope).map(|copy| &copy.position) {
        Some(Position::At(position)) => position.offset,
        Some(Position::Unknown) => Offset(!envelope.origin.offset.0),
        None => envelope.origin.offset,
    }
}
