//! Copies librdkafka messages into core records.

use bytes::{Bytes, BytesMut};
use rdkafka::message::{BorrowedMessage, Message};

use crate::client::raw;
use redrive_core::config::policy::Policy;
use redrive_core::record::headers;
use redrive_core::record::position::Offset;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::time::Timestamp;

/// Size of the header name cache: more than producers commonly use, and small enough to scan.
const REMEMBERED_NAMES: usize = 64;

/// Kafka's own value for a missing timestamp.
const NO_TIMESTAMP: i64 = -1;

/// Small records share allocations of this many bytes.
const PIECE: usize = 16 << 10;

/// Copies records out of the client's buffers, which must not be held.
///
/// All bytes of one record are in one allocation. Header names that come again are shared.
#[derive(Debug, Default)]
pub(crate) struct Converter {
    /// The minimum allocation size. By default each record gets its own allocation.
    piece: usize,
    /// The unused rest of the last allocation.
    room: BytesMut,
    names: Vec<HeaderName>,
}

impl Converter {
    /// A converter for a pipeline's lanes. Allocations are not shared if records can be held, since
    /// one held record would pin its neighbours' memory for hours.
    pub(crate) fn of_lanes(policy: &Policy) -> Self {
        Self {
            piece: if policy.order.holds() { 0 } else { PIECE },
            ..Self::default()
        }
    }

    /// A converter for records that are mostly inspected and dropped.
    pub(crate) fn passing() -> Self {
        Self {
            piece: PIECE,
            ..Self::default()
        }
    }

    /// Copies one record. Null and empty, repeated headers and their order are kept; headers whose
    /// names are not UTF-8 are counted and left out.
    pub(crate) fn record(&mut self, from: &BorrowedMessage<'_>) -> Record {
        let key = from.key();
        let value = from.payload();
        let given = raw::headers(from);
        let length = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
        let mut count = 0;
        let mut bytes = length(key) + length(value);
        for header in given.clone() {
            count += 1;
            bytes += length(header.value);
        }
        if self.room.capacity() < bytes {
            self.room = BytesMut::with_capacity(bytes.max(self.piece));
        }
        let key = self.copy(key);
        let value = self.copy(value);
        let mut headers = Vec::with_capacity(count);
        let mut next = 0;
        for header in given {
            if let Some(name) = self.name(header.name, &mut next) {
                headers.push(Header {
                    name,
                    value: self.copy(header.value),
                });
            }
        }
        Record {
            offset: Offset(from.offset()),
            timestamp: Timestamp::from_millis(from.timestamp().to_millis().unwrap_or(NO_TIMESTAMP)),
            key,
            value,
            unnamed_headers: count - headers.len(),
            headers,
            decoded: None,
        }
    }

    fn copy(&mut self, part: Option<&[u8]>) -> Option<Bytes> {
        self.room.extend_from_slice(part?);
        Some(self.room.split().freeze())
    }

    /// Returns `None` if the name is not UTF-8. Headers usually repeat their order, so the search
    /// starts at `next`.
    fn name(&mut self, name: &[u8], next: &mut usize) -> Option<HeaderName> {
        let names = || self.names.iter().enumerate();
        let mut around = names().skip(*next).chain(names().take(*next));
        if let Some((place, known)) = around.find(|(_, known)| known.as_str().as_bytes() == name) {
            *next = place + 1;
            return Some(known.clone());
        }
        let name = str::from_utf8(name).ok()?;
        // redrive's own names need no reference counting.
        let own = headers::name::ALL.iter().find(|own| own.as_str() == name);
        let new = own.cloned().unwrap_or_else(|| HeaderName::new(name));
        if self.names.len() < REMEMBERED_NAMES {
            self.names.push(new.clone());
        }
        Some(new)
    }
}

/// The bytes of a record's key, value and header values.
pub(crate) fn size(record: &Record) -> usize {
    let headers = record.headers.iter().map(|header| &header.value);
    let parts = headers.chain([&record.key, &record.value]);
    parts.flatten().map(Bytes::len).sum()
}
