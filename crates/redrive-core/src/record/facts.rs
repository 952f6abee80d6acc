//! What redrive knows about a record beyond what a handler sees.
//!
//! [`headers`](super::headers) reads and writes the control headers that store these facts.

use bytes::Bytes;

use crate::record::completeness::Completeness;
use crate::record::headers::first_origin::FirstOrigin;
use crate::record::headers::held_fate::HeldFate;
use crate::record::headers::input::{InputCopy, JoinedKey};
use crate::record::headers::job::JobLocation;
use crate::record::headers::place::Place;
use crate::record::position::Offset;
use crate::record::unsettled::Unsettled;

/// The estimated memory of a header or a fact, without its value.
pub(super) const ENTRY_WEIGHT: usize = 64;

/// Most records have none of these, so an [`Envelope`](super::envelope::Envelope) allocates them on
/// demand.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    /// Set in a pipeline with `sources`.
    pub(crate) copy: Option<InputCopy>,
    /// Set while the record is an open job.
    pub(crate) job: Option<JobLocation>,
    pub(crate) held_fate: Option<Box<HeldFate>>,
    pub(crate) first_origin: Option<FirstOrigin>,
    pub(crate) place: Option<Place>,
    /// For a replay, the last record of its key that its job sends.
    pub(crate) sent_through: Option<Offset>,
    /// Whether the record is being replayed with `--ignore-expiry`.
    pub(crate) ignores_expiry: bool,
    /// Never stored: the codec finds it out again.
    pub(crate) completeness: Completeness,
    /// Never stored: the next topology may have no such doubt.
    pub(crate) unsettled: Option<Unsettled>,
    /// The key as JSON, during a call whose routes read a field of it. Never stored.
    pub(crate) decoded_key: Option<Bytes>,
}

impl Facts {
    /// `None` if there are none.
    pub(crate) fn boxed(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }

    /// Estimates their memory. Each counts like a header with its text.
    pub(super) fn weight(&self) -> usize {
        let copy = self.copy.as_ref();
        let first = self.first_origin.as_ref();
        let mut digits = itoa::Buffer::new();
        let lengths = [
            copy.map(|copy| copy.position.with_text(text_length)),
            copy.and_then(|copy| match &copy.key {
                JoinedKey::NotYet => None,
                JoinedKey::Joined(key) => Some(key.as_ref().map_or(0, Bytes::len)),
            }),
            self.job.as_ref().map(|job| job.as_stored().len()),
            self.held_fate.as_ref().map(|fate| fate.to_string().len()),
            first.map(|first| first.origin.with_text_parts(|parts| text_length(&parts))),
            first.and_then(|first| Some(digits.format(first.timestamp?.as_millis()).len())),
            self.place.map(|_| size_of::<Place>()),
            self.sent_through.map(|_| size_of::<Offset>()),
            self.ignores_expiry.then_some("true".len()),
            (self.completeness == Completeness::Complete).then_some(0),
        ];
        let lengths = lengths.into_iter().flatten();
        lengths.map(|length| length + ENTRY_WEIGHT).sum()
    }
}

fn text_length(parts: &[&str]) -> usize {
    parts.iter().map(|part| part.len()).sum()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::record::envelope::Envelope;
    use crate::record::headers::input::Position;
    use crate::record::headers::{Packer, name, read_held};
    use crate::record::position::Origin;
    use crate::record::{Header, Record};
    use crate::time::Timestamp;
    use crate::worker::event::Delivery;

    fn with_facts() -> Envelope {
        let mut envelope = Arc::unwrap_or_clone(Delivery::builder().build().envelope);
        let at = Timestamp::from_millis(9);
        envelope.life.first_attempt_at = Some(at);
        envelope.life.deadline_at = Some(at);
        *envelope.facts_mut() = Facts {
            copy: Some(InputCopy {
                position: Position::At(Origin::read("input/0/5").unwrap()),
                key: JoinedKey::NotYet,
            }),
            job: JobLocation::new("/jobs/1"),
            held_fate: Some(Box::new(HeldFate::Due(at))),
            first_origin: Some(FirstOrigin {
                origin: Origin::read("first/1/2").unwrap(),
                timestamp: Some(at),
            }),
            ..Facts::default()
        };
        envelope
    }

    fn headers_of_facts(envelope: &Envelope) -> Vec<Header> {
        let mut headers = Packer::default().of_held(envelope).to_vec();
        headers.retain(|header| !name::ALL.contains(&header.name));
        headers
    }

    #[test]
    fn facts_are_stored_in_the_released_order() {
        let shown = headers_of_facts(&with_facts()).into_iter().map(|header| {
            let value = header.value.unwrap();
            format!("{}={}", header.name.as_str(), value.escape_ascii())
        });
        let expected = [
            "redrive-first-origin=first/1/2",
            "redrive-first-timestamp=9",
            "redrive-input=input/0/5",
            "redrive-job=/jobs/1",
            "redrive-held-fate=due 9",
        ];
        assert_eq!(Vec::from_iter(shown), expected);
    }

    #[test]
    fn stored_facts_are_read_back_and_are_no_user_headers() {
        let envelope = with_facts();
        let stored = Record {
            offset: Offset(0),
            timestamp: Timestamp::from_millis(0),
            key: None,
            value: None,
            headers: Packer::default().of_held(&envelope).to_vec(),
            unnamed_headers: 0,
            decoded: None,
        };
        let read = read_held(&stored).unwrap();
        assert_eq!((read.facts, read.foreign), (envelope.facts, Vec::new()));
    }

    #[test]
    fn facts_weigh_as_much_as_their_headers() {
        let envelope = with_facts();
        let as_headers = Envelope {
            foreign: headers_of_facts(&envelope),
            facts: None,
            ..envelope.clone()
        };
        assert_eq!(envelope.weight(), as_headers.weight());
    }
}
