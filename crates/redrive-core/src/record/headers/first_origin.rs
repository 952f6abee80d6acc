//! The headers that say where a team's own consumer has first read a record. The record's origin is
//! the place of its failure.
//!
//! They are among the headers of the [`Envelope`]. Retries, dead letters,
//! replays and returns keep them.

use super::read::{ControlHeaders, time};
use super::{BadControlHeader, input};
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
    /// Parses the headers of a stored record or of an envelope.
    ///
    /// # Errors
    ///
    /// Returns the first invalid one.
    pub fn read(headers: &[Header]) -> Result<Option<Self>, BadControlHeader> {
        let control = ControlHeaders { headers };
        let origin = control.optional(&FIRST_ORIGIN, |bytes| {
            Origin::read(str::from_utf8(bytes).ok()?)
        })?;
        let timestamp = control.optional(&FIRST_TIMESTAMP, time)?;
        Ok(origin.map(|origin| Self { origin, timestamp }))
    }

    pub fn set(self, envelope: &mut Envelope) {
        let headers = &mut envelope.foreign;
        headers.retain(|header| !is_own(header));
        let at = input::visible_count(headers);
        headers.splice(at..at, self.into_headers());
    }

    pub fn into_headers(self) -> impl Iterator<Item = Header> {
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

/// The headers of an envelope.
pub fn of(envelope: &Envelope) -> impl Iterator<Item = &Header> {
    envelope.foreign.iter().filter(|header| is_own(header))
}

/// The valid headers of a stored record.
pub(crate) fn stored(headers: &[Header]) -> Result<impl Iterator<Item = Header>, BadControlHeader> {
    let found = FirstOrigin::read(headers)?;
    Ok(found.into_iter().flat_map(FirstOrigin::into_headers))
}

fn is_own(header: &Header) -> bool {
    header.name == FIRST_ORIGIN || header.name == FIRST_TIMESTAMP
}
