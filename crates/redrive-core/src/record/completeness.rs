//! The codec's reading of a change event, for the code that orders records: whether the row has all
//! its columns.

use crate::record::decoded::{Decoding, fields_in};
use crate::record::envelope::Envelope;
use crate::record::headers::input;

/// Whether a change may supersede the failed records of its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Completeness {
    /// A row with all its columns, or a delete.
    Complete,
    /// A row that lacks columns. So that no column is lost, this is also assumed for a value that
    /// cannot be decoded.
    #[default]
    Partial,
}

impl Completeness {
    /// Reads it from an envelope on which it was [set](Self::set). A tombstone is complete.
    pub fn of(envelope: &Envelope) -> Self {
        match (&envelope.value, &envelope.facts) {
            (Some(_), Some(facts)) => facts.completeness,
            (Some(_), None) => Self::Partial,
            (None, _) if input::is_reference(envelope) => Self::Partial,
            (None, _) => Self::Complete,
        }
    }

    pub fn in_decoding(decoding: &Decoding) -> Self {
        fields_in(decoding).map_or(Self::Partial, |fields| fields.completeness)
    }

    pub fn set(self, envelope: &mut Envelope) {
        if self == Self::Complete || envelope.facts.is_some() {
            envelope.facts_mut().completeness = self;
        }
    }
}
