//! The headers that say where a team's own consumer has first read a record. The record's origin is
//! the place of its failure.
//!
//! Retries, dead letters, replays and returns keep them.

use super::BadControlHeader;
use super::read::{ControlHeaders, time};
use crate::record::envelope::Envelope;
use crate::record::position::Origin;
use crate::record::{Header, HeaderName};
use crate::time::Timestamp;

/// As `topic/partition/offset`.
pub const FIRST_ORIGIN: HeaderName = HeaderName::from_static("redrive-first-origin");
/// The timestamp that the record had there.
pub const FIRST_TIMESTAMP: HeaderName = HeaderName::from_static("redrive-first-timestamp");

/// A place in a topic of the consumer. Not every publisher records the timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstOrigin {
    pub origin: Origin,
    pub timestamp: Option<Timestamp>,
}

impl FirstOrigin {
    /// Parses the headers of a stored record.
    pub(crate) fn stored(control: &ControlHeaders<'_>) -> Result<Option<Self>, BadControlHeader> {
        let origin = control.optional(&FIRST_ORIGIN, |bytes| {
            Origin::read(str::from_utf8(bytes).ok()?)
        })?;
        let timestamp = control.optional(&FIRST_TIMESTAMP, time)?;
        Ok(origin.map(|origin| Self { origin, timestamp }))
    }

    pub fn of(envelope: &Envelope) -> Option<&Self> {
        envelope.facts.as_ref()?.first_origin.as_ref()
    }

    pub fn set(self, envelope: &mut Envelope) {
        envelope.facts_mut().first_origin = Some(self);
    }

    pub fn headers(&self) -> impl Iterator<Item = Header> + use<> {
        let timestamp = self
            .timestamp
            .map(|timestamp| (FIRST_TIMESTAMP, timestamp.to_string()));
        let all = [(FIRST_ORIGIN, self.origin.to_string())].into_iter();
        all.chain(timestamp).map(|(name, text)| Header {
            name,
            value: Some(text.into()),
        })
    }
}
