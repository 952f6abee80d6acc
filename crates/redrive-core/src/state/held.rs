//! The state entries for held records and for the task clock that times out gaps.
//!
//! A held record is stored in full. Its key and value go into the entry's value, so that a held
//! tombstone does not delete the entry. Its headers become the entry's headers, with the control
//! headers of a tier record.

use std::borrow::Cow;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use super::{PartReader, put_part};
use crate::config::policy::{OrderKey, OrderMode, OrderPolicy};
use crate::ingest;
use crate::record::envelope::Envelope;
use crate::record::headers::held_fate::HeldFate;
use crate::record::headers::input;
use crate::record::headers::{self, BadControlHeader};
use crate::record::position::Offset;
use crate::record::{Header, Record, source_key};
use crate::state::guard::Version;
use crate::state::key_of;
use crate::time::Timestamp;

/// The kind of a held record.
pub(super) const HELD: &[u8] = b"h";
/// The format version.
const HELD_FORMAT: u8 = 1;
/// The `due` of a record with a [`HeldFate`]. Releases up to 0.4.0 would ignore that fate, but do not
/// release a record that has a gap and no version.
const HAS_FATE: Duration = Duration::from_millis(1);
/// The kind of a task's clock.
pub(super) const CLOCK: &[u8] = b"c";
/// The format version.
const CLOCK_FORMAT: u8 = 1;

/// A held record without its headers. Borrows from the entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held<'a> {
    /// The earliest time at which its gap times out, on the [task clock](TaskClock).
    pub due: Duration,
    /// The record key. `None` is a null key.
    pub record_key: Option<&'a [u8]>,
    /// Its value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
}

/// A task's total processing time since the pipeline first started. Downtime and stalls do not
/// count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskClock(pub Duration);

/// Encodes the entry key of a held record from the order key and its position among the key's held
/// records. Under `guard = "contiguous"` the position is the version.
pub fn held_key(order_key: &[u8], position: i64) -> Bytes {
    key_of(&[HELD, order_key, &position.to_be_bytes()])
}

/// The order key under which a record is held. Releases up to 0.5.0 also held records whose key is empty.
pub fn held_under<'a>(order: &OrderPolicy, envelope: &'a Envelope) -> Cow<'a, [u8]> {
    match order.key_of(envelope) {
        None if input::is_copy(envelope) => {
            Vec::from(source_key::join(envelope.origin.topic.as_str(), &[])).into()
        }
        key => key.unwrap_or_default().into(),
    }
}

/// Returns whether an entry key has the kind of a held record.
pub fn is_held_key(key: &[u8]) -> bool {
    PartReader(key).part() == Some(HELD)
}

/// The key of the entry of a task's clock.
pub fn clock_key() -> Bytes {
    key_of(&[CLOCK])
}

impl<'a> Held<'a> {
    /// Creates the entry for a record to hold.
    pub fn of(envelope: &'a Envelope, due: Duration) -> Self {
        Self {
            due: HeldFate::of(envelope).map_or(due, |_| due.max(HAS_FATE)),
            record_key: envelope.key.as_deref(),
            value: envelope.value.as_deref(),
        }
    }

    /// Reads the entry of a held record. `None` if it is deleted or corrupt.
    pub fn in_entry(entry: &'a Record) -> Option<Self> {
        Self::read(entry.value.as_deref()?)
    }

    /// Encodes the value of the state entry.
    pub fn to_bytes(&self) -> Bytes {
        /// The size without key and value.
        const FIXED: usize = 19;
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let payload = length(self.record_key).saturating_add(length(self.value));
        let mut to = BytesMut::with_capacity(payload.saturating_add(FIXED));
        to.put_u8(HELD_FORMAT);
        put_millis(&mut to, self.due);
        for part in [self.record_key, self.value] {
            to.put_u8(u8::from(part.is_some()));
            put_part(&mut to, part.unwrap_or_default());
        }
        to.freeze()
    }

    pub(crate) fn read(value: &'a [u8]) -> Option<Self> {
        let mut rest = PartReader::of_format(value, HELD_FORMAT)?;
        let due = millis(&mut rest)?;
        let record_key = optional(&mut rest)?;
        let value = optional(&mut rest)?;
        rest.0.is_empty().then_some(Self {
            due,
            record_key,
            value,
        })
    }

    /// Returns whether `order` can release this record. It may have been held under different
    /// ordering settings. An order that holds nothing takes a parked record as a deferred one.
    pub fn is_releasable(
        &self,
        order: &OrderPolicy,
        (key, position): (&[u8], i64),
        envelope: &Envelope,
    ) -> bool {
        let of_key = match order.key {
            OrderKey::Value(_) => true,
            OrderKey::Record if self.record_key.is_some_and(<[u8]>::is_empty) => {
                *held_under(order, envelope) == *key
            }
            OrderKey::Record | OrderKey::Partition if input::is_copy(envelope) => {
                ingest::order_key(envelope, &order.key).as_deref() == Some(key)
            }
            OrderKey::Record | OrderKey::Partition => order.key_of(envelope) == Some(key),
        };
        if !order.holds() {
            return of_key && self.due.is_zero();
        }
        let judged = match order.mode {
            OrderMode::None | OrderMode::Key | OrderMode::Strict => true,
            OrderMode::Latest(_) if order.uses_offsets() => {
                envelope.version.is_some() || envelope.life.replay.is_some()
            }
            OrderMode::Latest(_) => envelope.version.is_some() || envelope.value.is_none(),
            OrderMode::Contiguous(_) => envelope.version == Some(Version(position)),
        };
        // Only a deferred version has a gap.
        let is_kind = match HeldFate::of(envelope) {
            Some(_) => order.is_strict(),
            None => !order.parks() || self.due.is_zero(),
        };
        is_kind && of_key && judged
    }

    /// Rebuilds the envelope from this value and the entry's headers.
    ///
    /// # Errors
    ///
    /// Returns the first invalid control header.
    pub fn envelope(&self, headers: Vec<Header>) -> Result<Envelope, BadControlHeader> {
        headers::read_held(&self.record(Offset(0), Timestamp::from_millis(0), headers))
    }

    /// The held record in the form of a copy, given the place and the headers of its entry.
    pub fn record(&self, offset: Offset, timestamp: Timestamp, headers: Vec<Header>) -> Record {
        Record {
            offset,
            timestamp,
            key: self.record_key.map(Bytes::copy_from_slice),
            value: self.value.map(Bytes::copy_from_slice),
            headers,
            unnamed_headers: 0,
            decoded: None,
        }
    }
}

impl TaskClock {
    /// Encodes the value of the state entry.
    pub fn to_bytes(self) -> Bytes {
        let mut to = BytesMut::with_capacity(9);
        to.put_u8(CLOCK_FORMAT);
        put_millis(&mut to, self.0);
        to.freeze()
    }

    pub(super) fn read(value: &[u8]) -> Option<Self> {
        let mut rest = PartReader::of_format(value, CLOCK_FORMAT)?;
        let clock = Self(millis(&mut rest)?);
        rest.0.is_empty().then_some(clock)
    }
}

fn put_millis(to: &mut BytesMut, time: Duration) {
    to.put_u64(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
}

fn millis(rest: &mut PartReader<'_>) -> Option<Duration> {
    Some(Duration::from_millis(u64::from_be_bytes(rest.array()?)))
}

/// Reads a presence flag followed by a length-prefixed part.
fn optional<'a>(rest: &mut PartReader<'a>) -> Option<Option<&'a [u8]>> {
    match (rest.array()?, rest.part()?) {
        ([0], []) => Some(None),
        ([1], part) => Some(Some(part)),
        ([_], _) => None,
    }
}
