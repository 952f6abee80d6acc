//! An owned Kafka record and its headers. The submodules locate, read and mask its parts.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use bytes::Bytes;

use crate::record::decoded::{Decoded, Decoding};
use crate::record::position::Offset;
use crate::time::Timestamp;

pub(crate) mod case_id;
pub mod cdc;
pub mod class;
pub mod completeness;
pub mod content_id;
pub mod decoded;
pub mod envelope;
pub(crate) mod facts;
pub mod filter;
pub mod headers;
pub mod history;
pub mod mask;
pub mod pointer;
pub mod position;
pub mod replay;
pub mod source_key;
pub mod trace;
pub mod unique_id;
pub mod unsettled;
pub(crate) mod version;

/// A header name. Always UTF-8, because the Kafka client supports nothing else. Comparison is
/// case-sensitive.
#[derive(Clone)]
pub struct HeaderName(HeaderNameRepr);

#[derive(Clone)]
enum HeaderNameRepr {
    Static(&'static str),
    Shared(Arc<str>),
}

impl HeaderName {
    /// Creates a name from a string literal, without allocating.
    pub const fn from_static(name: &'static str) -> Self {
        Self(HeaderNameRepr::Static(name))
    }

    /// Creates a name by copying `name`.
    pub fn new(name: &str) -> Self {
        Self(HeaderNameRepr::Shared(Arc::from(name)))
    }

    /// Returns the name as a string.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            HeaderNameRepr::Static(name) => name,
            HeaderNameRepr::Shared(name) => name,
        }
    }
}

// Compare by text, whether the name is static or shared.
impl PartialEq for HeaderName {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for HeaderName {}

impl Hash for HeaderName {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl fmt::Debug for HeaderName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

/// A Kafka record header. A record may have several headers with the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The header name.
    pub name: HeaderName,
    /// The header value. `None` is null, which differs from an empty value.
    pub value: Option<Bytes>,
}

/// A record read from a lane. The lane and partition are passed separately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The offset in the lane's partition.
    pub offset: Offset,
    /// The record timestamp.
    pub timestamp: Timestamp,
    /// The key. `None` is a null key.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The headers with UTF-8 names, in order.
    pub headers: Vec<Header>,
    /// The number of headers left out of `headers` because their names are not UTF-8.
    pub unnamed_headers: usize,
    /// The fields that the codec extracted from the value.
    pub decoded: Decoding,
}

impl Record {
    /// The extracted fields, if the value has been decoded successfully.
    pub fn fields(&self) -> Option<&Decoded> {
        decoded::fields_in(&self.decoded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn static_and_shared_header_names_are_equal() {
        assert_eq!(HeaderName::from_static("trace"), HeaderName::new("trace"));
        assert_ne!(HeaderName::from_static("trace"), HeaderName::new("Trace"));
    }
}
