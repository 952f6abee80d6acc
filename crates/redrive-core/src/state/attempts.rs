//! The state entries of `guard = "latest"` for keys with failed or stale records.
//!
//! Versions 0.1.0 and 0.2.0 skip both kinds.

use bytes::{BufMut, Bytes, BytesMut};

use super::{PartReader, key_of, put_part};
use crate::record::position::Offset;
use crate::state::guard::{SourcePosition, Version};
use crate::state::value_of;
use crate::time::Timestamp;

const ATTEMPTS: &[u8] = b"a";
const LATE: &[u8] = b"l";
const FORMAT: u8 = 1;

/// Bounds the entry of a key with many dead letters. Beyond it, calls may wait for a needless commit.
const MAX_OUTSTANDING: usize = 8;

/// The bound where the list also orders the replays of partial rows. The stored count has one byte.
const MAX_PENDING: usize = 255;

/// The versions of a key that are newer than its applied one and have not succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attempts {
    /// The newest version that may have taken effect. Older versions are stale.
    pub floor: Option<Floor>,
    /// The highest versions that wait in a tier or are dead letters, in ascending order.
    outstanding: Vec<Version>,
}

/// A version that may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Floor {
    /// The version.
    pub version: Version,
    /// The origin of its record.
    pub position: SourcePosition,
}

/// Why a partial row must not be handled yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlierFailure {
    /// This version of its key has not succeeded.
    Version(Version),
    /// Its key has more failed versions than the state lists.
    Unlisted,
}

/// The value of a key's attempts entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredAttempts<'a> {
    /// The versions.
    pub attempts: Attempts,
    /// When the entry was written.
    pub at: Timestamp,
    /// The record key, if it differs from the order key. Repartitioning places the entry by it.
    pub record_key: Option<&'a [u8]>,
}

/// The decoded key of one of these entries, with the order key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardKey<'a> {
    /// The value is a [`StoredAttempts`].
    Attempts(&'a [u8]),
    /// The value is a [`late_value`].
    Late(&'a [u8]),
}

/// Encodes the entry that says that the last source record of a key, at this offset, was stale.
pub fn late_value(offset: Offset) -> Bytes {
    value_of(FORMAT, offset.0.to_be_bytes())
}

pub(super) fn read_late(value: &[u8]) -> Option<Offset> {
    let offset = value.strip_prefix(&[FORMAT])?.try_into().ok()?;
    Some(Offset(i64::from_be_bytes(offset)))
}

impl<'a> GuardKey<'a> {
    /// Returns `None` for an entry of another kind.
    pub fn read(key: &'a [u8]) -> Option<Self> {
        let mut rest = PartReader(key);
        let kind = match rest.part()? {
            ATTEMPTS => Self::Attempts,
            LATE => Self::Late,
            _ => return None,
        };
        rest.last_part().map(kind)
    }

    /// Encodes the entry key.
    pub fn to_bytes(self) -> Bytes {
        match self {
            Self::Attempts(key) => key_of(&[ATTEMPTS, key]),
            Self::Late(key) => key_of(&[LATE, key]),
        }
    }
}

impl Attempts {
    /// Returns the version of [`Self::floor`].
    pub fn floor_version(&self) -> Option<Version> {
        self.floor.map(|floor| floor.version)
    }

    /// Returns the highest version, or `None` if there is nothing to store.
    pub fn highest(&self) -> Option<Version> {
        self.floor_version().max(self.outstanding.last().copied())
    }

    /// Raises the floor. Returns whether it was lower.
    pub fn raise(&mut self, floor: Floor) -> bool {
        let rises = self.floor_version() < Some(floor.version);
        if rises {
            self.floor = Some(floor);
        }
        rises
    }

    /// Adds a version that can be retried or replayed. Returns whether anything has changed.
    pub fn add_outstanding(&mut self, version: Version) -> bool {
        !self.covers(version) && self.insert(version, MAX_OUTSTANDING, 0)
    }

    /// Like [`Self::add_outstanding`], with a longer list. Every release reads it in the same way: all
    /// outstanding versions from the first one on are listed.
    pub fn add_among_partial_rows(&mut self, version: Version) -> bool {
        !self.covers(version) && self.insert(version, MAX_PENDING, 0)
    }

    /// Like [`Self::add_outstanding`], for a key without an applied version. A full list keeps its
    /// lowest versions, which are replayed first, and its highest.
    pub fn add_pending(&mut self, version: Version) -> bool {
        let floor = self.floor_version();
        self.outstanding.retain(|other| Some(*other) >= floor);
        Some(version) >= floor
            && !self.outstanding.contains(&version)
            && self.insert(version, MAX_PENDING, MAX_PENDING - 1)
    }

    /// Returns whether a retry or replay may be handled, for a key without an applied version.
    pub fn is_pending(&self, version: Version) -> bool {
        let lowest = self.floor_version().or(self.outstanding.first().copied());
        lowest.is_some_and(|lowest| lowest <= version) && Some(version) <= self.highest()
    }

    /// Returns the listed outstanding versions that are not stale, in ascending order.
    pub fn outstanding(&self) -> impl Iterator<Item = Version> {
        let floor = self.floor_version();
        let all = self.outstanding.iter().copied();
        all.filter(move |version| Some(*version) >= floor)
    }

    /// Returns what a partial row with this version would supersede. `newest` is the key's last success.
    pub fn failure_before(
        &self,
        newest: Option<Version>,
        version: Version,
        uses_offsets: bool,
    ) -> Option<EarlierFailure> {
        // With offsets, the list keeps its lowest versions, and the floor can be a success.
        let unlisted_below = if uses_offsets {
            None
        } else {
            self.unlisted_below()
        };
        let floor = self.floor_version();
        let unlisted = if floor < unlisted_below { floor } else { None };
        let mut failed = unlisted.into_iter().chain(self.outstanding());
        if let Some(failed) = failed.find(|failed| newest < Some(*failed) && *failed < version) {
            return Some(EarlierFailure::Version(failed));
        }
        let lowest = newest.and_then(Version::next).max(floor);
        let is_full = self.outstanding.len() >= MAX_PENDING;
        (is_full && lowest < unlisted_below.min(Some(version))).then_some(EarlierFailure::Unlisted)
    }

    fn insert(&mut self, version: Version, most: usize, evicted: usize) -> bool {
        let index = self.outstanding.partition_point(|other| *other < version);
        self.outstanding.insert(index, version);
        if self.outstanding.len() > most {
            self.outstanding.remove(evicted);
        }
        true
    }

    /// Returns whether a version is stale or counts as outstanding.
    pub fn covers(&self, version: Version) -> bool {
        Some(version) < self.floor_version().max(self.unlisted_below())
            || self.outstanding.contains(&version)
    }

    /// Returns whether an outstanding version may be at least `from` and lower than `to`.
    pub fn has_outstanding(&self, from: Option<Version>, to: Version) -> bool {
        let is_between = |version: &Version| from <= Some(*version) && *version < to;
        from < self.unlisted_below() || self.outstanding.iter().any(is_between)
    }

    /// Removes what an applied version makes redundant.
    pub fn remove_through(&mut self, applied: Version) {
        self.floor.take_if(|floor| floor.version <= applied);
        self.outstanding.retain(|version| *version > applied);
    }

    pub(crate) fn merge(&mut self, other: &Self, uses_offsets: bool) {
        if let Some(floor) = other.floor {
            self.raise(floor);
        }
        if uses_offsets {
            for version in &other.outstanding {
                self.add_pending(*version);
            }
            return;
        }
        // A version below the start of a full list would hide those that it omits.
        let first = self.unlisted_below().max(other.unlisted_below());
        self.outstanding.retain(|version| Some(*version) >= first);
        for version in &other.outstanding {
            if Some(*version) >= first && !self.outstanding.contains(version) {
                self.insert(*version, MAX_PENDING, 0);
            }
        }
    }

    /// If the list is full, any version below its first may be outstanding too.
    fn unlisted_below(&self) -> Option<Version> {
        if self.outstanding.len() < MAX_OUTSTANDING {
            return None;
        }
        self.outstanding.first().copied()
    }
}

impl<'a> StoredAttempts<'a> {
    /// Encodes the value of the state entry.
    pub fn to_bytes(&self) -> Bytes {
        let Attempts { floor, outstanding } = &self.attempts;
        let mut value = BytesMut::with_capacity(64);
        value.put_u8(FORMAT);
        value.put_i64(self.at.as_millis());
        value.put_u8(floor.is_some().into());
        if let Some(Floor { version, position }) = floor {
            value.put_i64(version.0);
            value.put_i64(position.offset.0);
            value.put_u64(position.tag);
        }
        value.put_u8(u8::try_from(outstanding.len()).unwrap_or(u8::MAX));
        for version in outstanding {
            value.put_i64(version.0);
        }
        if let Some(key) = self.record_key {
            put_part(&mut value, key);
        }
        value.freeze()
    }

    /// Returns `None` if the value is corrupt or has an unknown format.
    pub fn read(value: &'a [u8]) -> Option<Self> {
        let mut rest = PartReader::of_format(value, FORMAT)?;
        let at = Timestamp::from_millis(rest.i64()?);
        let floor = rest.optional(|rest| {
            Some(Floor {
                version: Version(rest.i64()?),
                position: SourcePosition {
                    offset: Offset(rest.i64()?),
                    tag: u64::from_be_bytes(rest.array()?),
                },
            })
        })?;
        let [count] = rest.array()?;
        let outstanding = (0..count).map(|_| Some(Version(rest.i64()?)));
        let outstanding: Vec<_> = outstanding.collect::<Option<_>>()?;
        let record_key = if rest.0.is_empty() {
            None
        } else {
            Some(rest.part()?)
        };
        (rest.0.is_empty() && outstanding.is_sorted()).then_some(Self {
            attempts: Attempts { floor, outstanding },
            at,
            record_key,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_is_fixed() {
        let number = |number: i64| number.to_be_bytes();
        let parts: [&[u8]; 9] = [
            &[1],
            &number(9),
            &[1],
            &number(5),
            &number(70),
            &number(3),
            &[1],
            &number(4),
            b"\0\0\0\x01r",
        ];
        let value = parts.concat();
        let stored = StoredAttempts::read(&value).unwrap();
        let Floor { version, position } = stored.attempts.floor.unwrap();
        assert_eq!(
            (version, position.offset, position.tag),
            (Version(5), Offset(70), 3)
        );
        assert_eq!(stored.attempts.outstanding, [Version(4)]);
        assert_eq!(
            (stored.at.as_millis(), stored.record_key),
            (9, Some(&b"r"[..]))
        );
        assert_eq!(stored.to_bytes(), value);
        assert_eq!(StoredAttempts::read(&value[..value.len() - 1]), None);

        assert_eq!(*late_value(Offset(7)), [1, 0, 0, 0, 0, 0, 0, 0, 7]);
        for (key, bytes) in [
            (GuardKey::Attempts(b"k"), b"\0\0\0\x01a\0\0\0\x01k"),
            (GuardKey::Late(b"k"), b"\0\0\0\x01l\0\0\0\x01k"),
        ] {
            assert_eq!(
                (GuardKey::read(bytes), &*key.to_bytes()),
                (Some(key), &bytes[..])
            );
        }
    }

    #[test]
    fn a_merge_keeps_a_long_list_and_what_it_covers() {
        let list = |versions: std::ops::Range<i64>| Attempts {
            floor: None,
            outstanding: versions.map(Version).collect(),
        };
        for (own, merged) in [(30..32, 10..32), (1..3, 10..30)] {
            let mut attempts = list(own);
            attempts.merge(&list(10..30), false);
            assert_eq!(attempts, list(merged));
            assert!(attempts.covers(Version(5)));
        }
    }

    #[test]
    fn versions_that_do_not_fit_the_list_still_count_as_outstanding() {
        let mut attempts = Attempts::default();
        for version in 1..=20 {
            attempts.add_outstanding(Version(version * 10));
        }
        assert_eq!(attempts.outstanding.len(), MAX_OUTSTANDING);
        assert!(attempts.has_outstanding(None, Version(11)));
        assert!(!attempts.has_outstanding(Some(Version(191)), Version(200)));
        attempts.remove_through(Version(200));
        assert_eq!(attempts.highest(), None);
    }
}
