//! The header that makes a waiting record an open job.
//!
//! No handler and no output gets it, and a replay drops it.

use std::sync::Arc;

use bytes::Bytes;

use super::BadControlHeader;
use super::read::ControlHeaders;
use crate::record::HeaderName;
use crate::record::envelope::Envelope;
use crate::record::mask::MASKED;
use crate::time::Timestamp;

/// The [`JobLocation`].
pub const JOB: HeaderName = HeaderName::from_static("redrive-job");

/// Precedes the time since which a job is not found. Every release ignores the fragment of a location.
const NOT_FOUND_SINCE: &str = "#not-found-since=";

/// The URL of a poll. Only the handler interprets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobLocation(Bytes);

impl JobLocation {
    /// In bytes. Common servers accept twice as much in a request line.
    pub const LONGEST: usize = 4_096;

    /// That of a job which may run, but for which the handler has named none.
    pub const UNKNOWN: Self = Self(Bytes::from_static(b"unknown"));

    /// Returns `None` unless `text` is visible ASCII, and neither empty nor too long.
    pub fn new(text: impl Into<Bytes>) -> Option<Self> {
        let text = text.into();
        let is_valid =
            (1..=Self::LONGEST).contains(&text.len()) && text.iter().all(u8::is_ascii_graphic);
        is_valid.then_some(Self(text))
    }

    pub fn as_str(&self) -> &str {
        self.parts().0
    }

    /// The value of the header.
    pub(crate) const fn as_stored(&self) -> &Bytes {
        &self.0
    }

    /// The URL, and the time since which the job is not found.
    fn parts(&self) -> (&str, Option<&str>) {
        let text = str::from_utf8(&self.0).unwrap_or_default();
        let parts = text.split_once(NOT_FOUND_SINCE);
        parts.map_or((text, None), |(url, since)| (url, Some(since)))
    }
}

/// Whether the record's next call is a poll.
pub fn is_open(envelope: &Envelope) -> bool {
    location(envelope).is_some()
}

pub fn location(envelope: &Envelope) -> Option<&JobLocation> {
    envelope.facts.as_ref()?.job.as_ref()
}

/// A job that is open already keeps its location.
pub fn open(envelope: &mut Arc<Envelope>, location: JobLocation) {
    if !is_open(envelope) {
        Arc::make_mut(envelope).facts_mut().job = Some(location);
    }
}

/// When the first of the last polls in a row was made that have not found the job.
pub fn not_found_since(envelope: &Envelope) -> Option<Timestamp> {
    let millis = location(envelope)?.parts().1?.parse().ok()?;
    Some(Timestamp::from_millis(millis))
}

/// A location that has no room for the time keeps its job open until the deadline.
pub fn set_not_found_since(envelope: &mut Arc<Envelope>, since: Option<Timestamp>) {
    let Some(old) = location(envelope) else {
        return;
    };
    if not_found_since(envelope) == since {
        return;
    }
    let fragment = since.map(|since| format!("{NOT_FOUND_SINCE}{}", since.as_millis()));
    let text = format!("{}{}", old.as_str(), fragment.unwrap_or_default());
    if let Some(new) = JobLocation::new(text) {
        Arc::make_mut(envelope).facts_mut().job = Some(new);
    }
}

pub fn close(envelope: &mut Arc<Envelope>) {
    if is_open(envelope) {
        Arc::make_mut(envelope).facts_mut().job = None;
    }
}

/// Masks the query of a location, which may be a credential.
pub fn with_masked_query(location: &[u8]) -> Vec<u8> {
    let mut parts = location.split_inclusive(|byte| *byte == b'?');
    let path = parts.next();
    let query = parts.next().map(|_| MASKED.as_bytes());
    path.into_iter().chain(query).flatten().copied().collect()
}

/// Parses the header of a stored record.
pub(super) fn stored(
    control: &ControlHeaders<'_>,
) -> Result<Option<JobLocation>, BadControlHeader> {
    control.optional(&JOB, |value| JobLocation::new(value.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_cannot_continue_the_request_line() {
        let long = format!("/{}", "a".repeat(JobLocation::LONGEST));
        for text in ["", "/a\r\n", "/a b", &long] {
            assert_eq!(JobLocation::new(text.to_owned()), None, "{text}");
        }
        assert_eq!(JobLocation::new("/1?a=b").unwrap().as_str(), "/1?a=b");
    }

    #[test]
    fn only_the_query_is_masked() {
        assert_eq!(with_masked_query(b"/jobs/1?sig=a?b"), b"/jobs/1?***");
        assert_eq!(with_masked_query(b"/jobs/1"), b"/jobs/1");
    }
}
