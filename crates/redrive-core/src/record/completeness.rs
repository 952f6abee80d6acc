//! Passes the codec's reading of a change event to the code that orders records: whether the row has
//! all its columns.
//!
//! It travels in a header, which is never stored, and which no handler sees.

use std::sync::Arc;

use crate::record::envelope::Envelope;
use crate::record::headers::input;
use crate::record::{Header, HeaderName};

const COMPLETE_ROW: HeaderName = HeaderName::from_static("redrive-complete-row");

/// Whether a change may supersede the failed records of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completeness {
    /// A row with all its columns, or a delete.
    Complete,
    /// A row that lacks columns. So that no column is lost, this is also assumed for a value that
    /// cannot be decoded.
    Partial,
}

impl Completeness {
    /// Reads it from an envelope on which it was [set](Self::set). A tombstone is complete.
    pub fn of(envelope: &Envelope) -> Self {
        match envelope.value {
            Some(_) => Self::in_headers(&envelope.foreign),
            None if input::is_reference(envelope) => Self::Partial,
            None => Self::Complete,
        }
    }

    /// Reads it from the headers of a decoded record.
    pub fn in_headers(headers: &[Header]) -> Self {
        if headers.iter().any(|header| header.name == COMPLETE_ROW) {
            Self::Complete
        } else {
            Self::Partial
        }
    }

    /// Puts it into the headers, in place of any that a producer has set.
    pub fn set(self, headers: &mut Vec<Header>) {
        headers.retain(|header| header.name != COMPLETE_ROW);
        if self == Self::Complete {
            let name = COMPLETE_ROW;
            let value = None;
            headers.insert(input::visible_count(headers), Header { name, value });
        }
    }
}

/// The envelope for a handler, which has only the user headers.
pub fn without_header(envelope: &Arc<Envelope>) -> Arc<Envelope> {
    let mut envelope = Arc::clone(envelope);
    if Completeness::in_headers(&envelope.foreign) == Completeness::Complete {
        let headers = &mut Arc::make_mut(&mut envelope).foreign;
        headers.retain(|header| header.name != COMPLETE_ROW);
    }
    envelope
}
