//! Headers of outgoing records, packed into buffers that many records share.
//!
//! Each header is a length-prefixed name and a length-prefixed value. This format never leaves the
//! process.

use std::fmt::{self, Write as _};

use bytes::{Bytes, BytesMut};

use crate::record::{Header, HeaderName};

/// The length that marks a null value.
const NULL: usize = usize::MAX;

/// The allocation size. It fits the headers of about a hundred outputs or twenty retry copies.
const CHUNK_SIZE: usize = 16 << 10;

/// The headers of one record, in order.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Packed {
    bytes: Bytes,
    count: usize,
}

impl Packed {
    /// Returns the number of headers.
    pub const fn len(&self) -> usize {
        self.count
    }

    /// Returns whether there are no headers.
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Iterates over names and values. `None` is a null value.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
        let mut rest = &*self.bytes;
        let mut part = move || {
            let (length, behind) = rest.split_first_chunk()?;
            rest = behind;
            rest.split_off(..usize::from_ne_bytes(*length))
        };
        std::iter::from_fn(move || Some((str::from_utf8(part()?).ok()?, part())))
    }

    /// Returns these headers and one more.
    #[must_use]
    pub(crate) fn with(&self, name: &HeaderName, value: &[u8]) -> Self {
        let mut packer = Packer {
            bytes: BytesMut::from(&*self.bytes),
            count: self.count,
            text: String::new(),
        };
        packer.add(name, value);
        packer.finish()
    }

    /// Copies the headers into owned values.
    pub fn to_vec(&self) -> Vec<Header> {
        let header = |(name, value): (&str, Option<&[u8]>)| Header {
            name: HeaderName::new(name),
            value: value.map(Bytes::copy_from_slice),
        };
        self.iter().map(header).collect()
    }
}

impl From<Vec<Header>> for Packed {
    fn from(headers: Vec<Header>) -> Self {
        let mut packer = Packer::default();
        headers.iter().for_each(|header| packer.header(header));
        packer.finish()
    }
}

impl fmt::Debug for Packed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_vec().fmt(f)
    }
}

/// Builds the headers of successive records without allocating for each.
#[derive(Debug, Default)]
pub struct Packer {
    bytes: BytesMut,
    count: usize,
    text: String,
}

impl Packer {
    /// Reserves space for the next record. The buffer still grows if that is not enough.
    pub(super) fn begin(&mut self) {
        if self.bytes.capacity() < CHUNK_SIZE / 16 {
            self.bytes = BytesMut::with_capacity(CHUNK_SIZE);
        }
    }

    pub(super) fn header(&mut self, Header { name, value }: &Header) {
        match value {
            Some(value) => self.add(name, value),
            None => self.name(name, NULL),
        }
    }

    pub(super) fn add(&mut self, name: &HeaderName, value: impl AsRef<[u8]>) {
        let value = value.as_ref();
        self.name(name, value.len());
        self.bytes.extend_from_slice(value);
    }

    pub(super) fn joined(&mut self, name: &HeaderName, parts: &[&str]) {
        self.name(name, parts.iter().map(|part| part.len()).sum());
        parts
            .iter()
            .for_each(|part| self.bytes.extend_from_slice(part.as_bytes()));
    }

    pub(super) fn number(&mut self, name: &HeaderName, value: impl itoa::Integer) {
        self.add(name, itoa::Buffer::new().format(value));
    }

    pub(super) fn text(&mut self, name: &HeaderName, value: impl fmt::Display) {
        self.text.clear();
        // Writing to a `String` cannot fail.
        let _ = write!(self.text, "{value}");
        self.name(name, self.text.len());
        self.bytes.extend_from_slice(self.text.as_bytes());
    }

    /// Returns the headers added since the previous record.
    pub(super) fn finish(&mut self) -> Packed {
        Packed {
            bytes: self.bytes.split().freeze(),
            count: std::mem::take(&mut self.count),
        }
    }

    /// Writes a header's name and the length of its value.
    fn name(&mut self, name: &HeaderName, value_length: usize) {
        let name = name.as_str();
        self.count += 1;
        self.bytes.extend_from_slice(&name.len().to_ne_bytes());
        self.bytes.extend_from_slice(name.as_bytes());
        self.bytes.extend_from_slice(&value_length.to_ne_bytes());
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn header() -> impl Strategy<Value = Header> {
        let large = (0..2 * CHUNK_SIZE).prop_map(|length| vec![0xff; length]);
        let value = proptest::option::of(prop_oneof![9 => vec(any::<u8>(), 0..10), 1 => large]);
        (".{0,3}", value).prop_map(|(name, value)| Header {
            name: HeaderName::new(&name),
            value: value.map(Bytes::from),
        })
    }

    proptest! {
        #[test]
        fn records_that_share_memory_keep_their_own_headers(records in vec(vec(header(), 0..5), 0..10)) {
            let mut packer = Packer::default();
            let pack = |headers: &Vec<Header>| {
                packer.begin();
                headers.iter().for_each(|header| packer.header(header));
                packer.finish()
            };
            let packed: Vec<_> = records.iter().map(pack).collect();
            for (packed, headers) in packed.iter().zip(records) {
                prop_assert_eq!((packed.len(), packed.to_vec()), (headers.len(), headers));
            }
        }
    }
}
