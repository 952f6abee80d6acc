//! Records of the client, copied into records of the core.

use bytes::{Bytes, BytesMut};
use rdkafka::message::{BorrowedMessage, Message};

use crate::client::raw;
use redrive_core::headers;
use redrive_core::policy::Policy;
use redrive_core::position::Offset;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::time::Timestamp;

/// How many header names a converter remembers: more than a topic's producers commonly use, few enough to scan.
const REMEMBERED_NAMES: usize = 64;

/// The time of a record that carries none: Kafka's own number for that, so nothing is made up.
const NO_TIMESTAMP: i64 = -1;

/// Small records share allocations of this many bytes.
const PIECE: usize = 16 << 10;

/// Copies records out of the client's buffers, which must not be held.
///
/// All bytes of one record are in one allocation. Header names that come again are shared.
#[derive(Debug, Default)]
pub(crate) struct Converter {
    /// The least that is allocated at a time; by default no more than one record takes.
    piece: usize,
    /// What is left of the last allocation.
    room: BytesMut,
    names: Vec<HeaderName>,
}

impl Converter {
    /// For the lanes of a pipeline. Where records are held, one would keep the memory of all its neighbours for hours.
    pub(crate) fn of_lanes(policy: &Policy) -> Self {
        Self {
            piece: if policy.order.holds() { 0 } else { PIECE },
            ..Self::default()
        }
    }

    /// For records that are looked at and mostly let go.
    pub(crate) fn passing() -> Self {
        Self {
            piece: PIECE,
            ..Self::default()
        }
    }

    /// Copies one record. Null and empty, repeated headers and their order are kept; headers whose names are not UTF-8
    /// are counted and left out.
    pub(crate) fn record(&mut self, from: &BorrowedMessage<'_>) -> Record {
        let (key, value, given) = (from.key(), from.payload(), raw::headers(from));
        let length = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
        let (mut count, mut bytes) = (0, length(key) + length(value));
        for header in given.clone() {
            (count, bytes) = (count + 1, bytes + length(header.value));
        }
        if self.room.capacity() < bytes {
            self.room = BytesMut::with_capacity(bytes.max(self.piece));
        }
        let (key, value) = (self.copy(key), self.copy(value));
        let (mut headers, mut next) = (Vec::with_capacity(count), 0);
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

    /// `None` where it is not UTF-8. Names mostly come in the order in which they came before: the search goes on at `next`.
    fn name(&mut self, name: &[u8], next: &mut usize) -> Option<HeaderName> {
        let names = || self.names.iter().enumerate();
        let mut around = names().skip(*next).chain(names().take(*next));
        if let Some((place, known)) = around.find(|(_, known)| known.as_str().as_bytes() == name) {
            *next = place + 1;
            return Some(known.clone());
        }
        let name = str::from_utf8(name).ok()?;
        // Those of redrive need not be counted when they are shared.
        let own = headers::name::ALL.iter().find(|own| own.as_str() == name);
        let new = own.cloned().unwrap_or_else(|| HeaderName::new(name));
        if self.names.len() < REMEMBERED_NAMES {
            self.names.push(new.clone());
        }
        Some(new)
    }
}
