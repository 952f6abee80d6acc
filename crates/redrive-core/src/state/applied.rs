//! The state entry for a key's applied version.

use bytes::{BufMut, Bytes, BytesMut};

use super::{PartReader, put_part};
use crate::record::position::{Offset, Origin, Partition, TopicName};
use crate::state::guard::Version;
use crate::state::{key_of, put_optional};
use crate::time::Timestamp;

/// The entry kind.
pub(super) const APPLIED: &[u8] = b"v";
/// The format without a record key.
const APPLIED_FORMAT: u8 = 1;
/// The format with a trailing record key.
const KEYED_FORMAT: u8 = 2;
/// The format of a key with skipped versions. It ends with their start and an optional record key.
const SKIPPED_FORMAT: u8 = 3;

/// A key's applied version. It borrows from the entry, because a restore reads millions and keeps
/// little of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied<'a> {
    /// The newest version whose effect is committed. If a sequence has started with nothing
    /// applied, this is the version before [`first`](Self::first).
    pub version: Version,
    /// The first version of the sequence. `None` unless the guard is `contiguous`.
    pub first: Option<Version>,
    /// See [`Entry::skipped_from`](crate::state::guard::Entry::skipped_from). Releases up to 0.5.0 did
    /// not store it.
    pub skipped_from: Option<Version>,
    /// The [fingerprint](crate::state::guard::fingerprint) of the applied value.
    pub fingerprint: u64,
    /// When it was applied.
    pub at: Timestamp,
    /// The full topic name of the applied record.
    pub topic: &'a str,
    /// The partition of that record.
    pub partition: Partition,
    /// Its offset there.
    pub offset: Offset,
    /// The record key, if it differs from the order key. Repartitioning places the entry by it.
    pub record_key: Option<&'a [u8]>,
}

/// Encodes the entry key for an order key.
pub fn applied_key(order_key: &[u8]) -> Bytes {
    key_of(&[APPLIED, order_key])
}

impl<'a> Applied<'a> {
    /// Returns the origin of the applied record.
    pub fn origin(&self) -> Origin {
        Origin {
            topic: TopicName::new(self.topic),
            partition: self.partition,
            offset: self.offset,
        }
    }

    /// Encodes the value of the state entry.
    pub fn to_bytes(&self) -> Bytes {
        /// The size without the topic name and the optional parts.
        const FIXED: usize = 42;
        let first_size = self.first.map_or(0, |_| size_of::<i64>());
        let key_size = self
            .record_key
            .map_or(0, |key| size_of::<u32>() + key.len());
        // With spare capacity, `freeze` would allocate again.
        let mut value = BytesMut::with_capacity(FIXED + self.topic.len() + first_size + key_size);
        value.put_u8(match (self.skipped_from, self.record_key) {
            (Some(_), _) => SKIPPED_FORMAT,
            (None, Some(_)) => KEYED_FORMAT,
            (None, None) => APPLIED_FORMAT,
        });
        value.put_i64(self.version.0);
        put_optional(&mut value, self.first.map(|first| first.0));
        value.put_u64(self.fingerprint);
        value.put_i64(self.at.as_millis());
        put_part(&mut value, self.topic.as_bytes());
        value.put_i32(self.partition.0);
        value.put_i64(self.offset.0);
        if let Some(from) = self.skipped_from {
            value.put_i64(from.0);
            value.put_u8(u8::from(self.record_key.is_some()));
        }
        if let Some(key) = self.record_key {
            put_part(&mut value, key);
        }
        value.freeze()
    }

    pub(crate) fn read(value: &'a [u8]) -> Option<Self> {
        let mut rest = PartReader(value);
        let [format @ (APPLIED_FORMAT | KEYED_FORMAT | SKIPPED_FORMAT)] = rest.array()? else {
            return None;
        };
        let version = Version(rest.i64()?);
        let first = rest.optional(PartReader::i64)?.map(Version);
        let fingerprint = u64::from_be_bytes(rest.array()?);
        let at = Timestamp::from_millis(rest.i64()?);
        let topic = str::from_utf8(rest.part()?).ok()?;
        let partition = Partition(i32::from_be_bytes(rest.array()?));
        let offset = Offset(rest.i64()?);
        let (skipped_from, record_key) = match format {
            SKIPPED_FORMAT => (Some(Version(rest.i64()?)), rest.optional(PartReader::part)?),
            KEYED_FORMAT => (None, Some(rest.part()?)),
            _ => (None, None),
        };
        rest.0.is_empty().then_some(Self {
            version,
            first,
            skipped_from,
            fingerprint,
            at,
            topic,
            partition,
            offset,
            record_key,
        })
    }
}
