//! The fields to extract from a value.

use std::borrow::Cow;

use bytes::Bytes;

use crate::json::{Finder, NotJson, Scalar};
use redrive_core::config::policy::{OrderKey, Policy, Source};
use redrive_core::record::decoded::{Decoded, Found};
use redrive_core::record::pointer::Pointer;
use redrive_core::state::guard::extract::is_null;
use redrive_core::state::guard::{Precision, Version};

/// The pointers to extract, each with its purpose.
#[derive(Clone, Debug)]
pub(super) struct FieldPlan {
    places: Vec<(Pointer, Use)>,
    finder: Finder,
    precision: Precision,
    /// The tenant in the last value. [`Decoded`] has no field for it.
    pub(super) tenant: Option<Found>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    EventId,
    OperationId,
    /// The version source at this index in the configured list.
    Version(usize),
    OrderKey,
    Tenant,
}

/// A field of an Avro or Protobuf value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TypedField {
    Text(Bytes),
    /// `digits` is used as an ID or key. A timestamp finer than milliseconds takes its version from
    /// `micros`.
    Whole {
        digits: i128,
        micros: Option<i128>,
    },
    /// Unusable as an ID, key or version. Holds a description of the type.
    Unfit(&'static str),
}

impl TypedField {
    pub(super) fn whole(number: impl Into<i128>) -> Self {
        Self::Whole {
            digits: number.into(),
            micros: None,
        }
    }
}

impl FieldPlan {
    /// All fields that the pipeline uses.
    pub(super) fn of_source(policy: &Policy) -> Self {
        let ids = [
            (&policy.identity.event_id, Use::EventId),
            (&policy.identity.operation_id, Use::OperationId),
        ];
        let ids = ids
            .into_iter()
            .filter_map(|(source, used)| Some((place(source.as_ref()?)?, used)));
        Self::new(
            ids.chain(Self::of_order(policy).places).collect(),
            policy.version_precision,
        )
    }

    /// Only the fields used for ordering.
    pub(super) fn of_order(policy: &Policy) -> Self {
        let order = &policy.order;
        let key = match &order.key {
            OrderKey::Value(place) => Some((place.clone(), Use::OrderKey)),
            OrderKey::Record | OrderKey::Partition => None,
        };
        let versions = order.versions().iter().enumerate();
        let versions = versions.filter_map(|(at, source)| Some((place(source)?, Use::Version(at))));
        Self::new(
            key.into_iter().chain(versions).collect(),
            policy.version_precision,
        )
    }

    pub(super) fn nothing() -> Self {
        Self::new(Vec::new(), Precision::default())
    }

    fn new(places: Vec<(Pointer, Use)>, precision: Precision) -> Self {
        Self {
            finder: Finder::new(places.iter().map(|(place, _)| place.clone()).collect()),
            places,
            precision,
            tenant: None,
        }
    }

    pub(super) fn add_tenant(&mut self, place: &Pointer) {
        let mut places = std::mem::take(&mut self.places);
        places.push((place.clone(), Use::Tenant));
        *self = Self::new(places, self.precision);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Sets [`Self::tenant`] from a JSON document, and ignores the other fields.
    pub(super) fn find_tenant(&mut self, document: &Bytes) {
        drop(self.in_json(document));
    }

    /// Validates a JSON document and extracts the fields.
    pub(super) fn in_json(&mut self, document: &Bytes) -> Result<Decoded, NotJson> {
        let mut decoded = Decoded::default();
        for ((_, used), scalar) in self.places.iter().zip(self.finder.read(document)?) {
            if let Some(scalar) = scalar {
                put(
                    &mut decoded,
                    &mut self.tenant,
                    *used,
                    found_in(document, scalar),
                );
            }
        }
        Ok(decoded)
    }

    /// Extracts the fields through `find`.
    pub(super) fn in_typed(&mut self, find: impl Fn(&Pointer) -> Option<TypedField>) -> Decoded {
        let mut decoded = Decoded::default();
        for (place, used) in &self.places {
            let found = match (find(place), used) {
                (None, _) => continue,
                (Some(TypedField::Text(text)), _) => Found::Text(text),
                (Some(TypedField::Unfit(words)), _) => Found::Unfit(words),
                (Some(TypedField::Whole { digits, micros }), Use::Version(_)) => {
                    let version = match micros {
                        Some(micros) => self.precision.version_at(micros),
                        None => digits.try_into().ok().map(Version),
                    };
                    version.map_or_else(|| in_digits(digits), Found::Version)
                }
                (Some(TypedField::Whole { digits, .. }), _) => in_digits(digits),
            };
            put(&mut decoded, &mut self.tenant, *used, found);
        }
        decoded
    }
}

fn in_digits(number: i128) -> Found {
    Found::Whole(Bytes::copy_from_slice(
        itoa::Buffer::new().format(number).as_bytes(),
    ))
}

fn place(source: &Source) -> Option<Pointer> {
    match source {
        Source::Value(place) => Some(place.clone()),
        Source::Header(_) => None,
    }
}

fn put(decoded: &mut Decoded, tenant: &mut Option<Found>, used: Use, found: Found) {
    match used {
        Use::EventId => decoded.event_id = Some(found),
        Use::OperationId => decoded.operation_id = Some(found),
        Use::Tenant => *tenant = Some(found),
        Use::OrderKey => decoded.order_key = Some(found),
        // The first version source with a value wins. Until then, a null is kept for the error.
        Use::Version(at) => {
            decoded.version.take_if(|(_, earlier)| is_null(earlier));
            decoded.version.get_or_insert((at, found));
        }
    }
}

/// Shares the value's bytes unless the text had to be unescaped.
fn found_in(value: &Bytes, scalar: Scalar<'_>) -> Found {
    let shared = |text: &str| value.slice_ref(text.as_bytes());
    match scalar {
        Scalar::Text(Cow::Borrowed(text)) => Found::Text(shared(text)),
        Scalar::Text(Cow::Owned(text)) => Found::Text(Bytes::from(text)),
        // `-0` is normalized to a static string, which is not a slice of the value.
        Scalar::Whole("0") => Found::Whole(Bytes::from_static(b"0")),
        Scalar::Whole(digits) => Found::Whole(shared(digits)),
        Scalar::Other(written) => Found::Other(shared(written)),
    }
}
