//! What is looked for in a value, and what for.

use std::borrow::Cow;

use bytes::Bytes;

use crate::json::{Finder, NotJson, Scalar};
use redrive_core::decoded::{Decoded, Found};
use redrive_core::guard::Version;
use redrive_core::pointer::Pointer;
use redrive_core::policy::{OrderKey, Policy, Source};

/// Places of a value, each with its use.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    places: Vec<(Pointer, Use)>,
    finder: Finder,
}

/// What something in a value is looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    EventId,
    OperationId,
    /// As the version, at this place of the list.
    Version(usize),
    OrderKey,
}

/// What stands at a place of a value whose format has types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Typed {
    Text(Bytes),
    /// As a name it is `digits`; as a version, where it is a time, its milliseconds.
    Whole {
        digits: i128,
        version: Option<i64>,
    },
    /// Neither a name nor a version, in words.
    Unfit(&'static str),
}

impl Typed {
    pub(super) fn whole(number: impl Into<i128>) -> Self {
        let digits = number.into();
        Self::Whole {
            digits,
            version: digits.try_into().ok(),
        }
    }
}

impl Plan {
    /// All that a pipeline names.
    pub(super) fn of_source(policy: &Policy) -> Self {
        let ids = [
            (&policy.identity.event_id, Use::EventId),
            (&policy.identity.operation_id, Use::OperationId),
        ];
        let ids = ids
            .into_iter()
            .filter_map(|(source, used)| Some((place(source.as_ref()?)?, used)));
        Self::new(ids.chain(Self::of_order(policy).places).collect())
    }

    /// What its order names.
    pub(super) fn of_order(Policy { order, .. }: &Policy) -> Self {
        let key = match &order.key {
            OrderKey::Value(place) => Some((place.clone(), Use::OrderKey)),
            OrderKey::Record | OrderKey::Partition => None,
        };
        let versions = order.versions().iter().enumerate();
        let versions = versions.filter_map(|(at, source)| Some((place(source)?, Use::Version(at))));
        Self::new(key.into_iter().chain(versions).collect())
    }

    pub(super) fn nothing() -> Self {
        Self::new(Vec::new())
    }

    fn new(places: Vec<(Pointer, Use)>) -> Self {
        Self {
            finder: Finder::new(places.iter().map(|(place, _)| place.clone()).collect()),
            places,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Checks a document of JSON, and finds what stands in it.
    pub(super) fn in_json(&mut self, document: &Bytes) -> Result<Decoded, NotJson> {
        let mut decoded = Decoded::default();
        for ((_, used), scalar) in self.places.iter().zip(self.finder.read(document)?) {
            if let Some(scalar) = scalar {
                put(&mut decoded, *used, found_in(document, scalar));
            }
        }
        Ok(decoded)
    }

    /// The same of a value in which `find` looks.
    pub(super) fn in_typed(&self, find: impl Fn(&Pointer) -> Option<Typed>) -> Decoded {
        let mut decoded = Decoded::default();
        for (place, used) in &self.places {
            let found = match (find(place), used) {
                (None, _) => continue,
                (Some(Typed::Text(text)), _) => Found::Text(text),
                (Some(Typed::Unfit(words)), _) => Found::Unfit(words),
                (
                    Some(Typed::Whole {
                        version: Some(version),
                        ..
                    }),
                    Use::Version(_),
                ) => Found::Version(Version(version)),
                (Some(Typed::Whole { digits, .. }), _) => Found::Whole(Bytes::copy_from_slice(
                    itoa::Buffer::new().format(digits).as_bytes(),
                )),
            };
            put(&mut decoded, *used, found);
        }
        decoded
    }
}

fn place(source: &Source) -> Option<Pointer> {
    match source {
        Source::Value(place) => Some(place.clone()),
        Source::Header(_) => None,
    }
}

fn put(decoded: &mut Decoded, used: Use, found: Found) {
    match used {
        Use::EventId => decoded.event_id = Some(found),
        Use::OperationId => decoded.operation_id = Some(found),
        Use::OrderKey => decoded.order_key = Some(found),
        // In the order of the list.
        Use::Version(at) => drop(decoded.version.get_or_insert((at, found))),
    }
}

/// Shares the bytes of the value, where it is written there as it is meant.
fn found_in(value: &Bytes, scalar: Scalar<'_>) -> Found {
    let shared = |text: &str| value.slice_ref(text.as_bytes());
    match scalar {
        Scalar::Text(Cow::Borrowed(text)) => Found::Text(shared(text)),
        Scalar::Text(Cow::Owned(text)) => Found::Text(Bytes::from(text)),
        // A zero with a sign is written elsewhere.
        Scalar::Whole("0") => Found::Whole(Bytes::from_static(b"0")),
        Scalar::Whole(digits) => Found::Whole(shared(digits)),
        Scalar::Other(written) => Found::Other(shared(written)),
    }
}
