//! Where in the source a version came from. A tombstone without a version is ordered by that.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::record::envelope::Envelope;
use crate::record::headers::input;
use crate::record::position::{Offset, Origin, Partition};
use crate::state::guard::{Entry, KeyHash, KeyHasher, Version, VersionTable};

/// A tag does not reveal its partition, so this many are tried. Higher ones count as another topic.
const MAX_PARTITIONS: i32 = 10_000;

/// The [position](input::position) of a record in 16 bytes, and whether the record is a tombstone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourcePosition {
    pub(crate) offset: Offset,
    /// A hash of the topic and the partition. The lowest bit is set for a tombstone. It is stored
    /// in the state topic.
    pub(crate) tag: u64,
}

impl SourcePosition {
    /// Returns the position of a record.
    pub fn of(envelope: &Envelope) -> Self {
        let origin = input::position(envelope);
        let at = (origin.topic.as_str(), origin.partition, origin.offset);
        Self::new(
            at,
            envelope.value.is_none() && !input::is_reference(envelope),
        )
    }

    pub(crate) fn new(
        (topic, partition, offset): (&str, Partition, Offset),
        is_tombstone: bool,
    ) -> Self {
        let log = xxh3_64_with_seed(topic.as_bytes(), partition.0.cast_unsigned().into());
        Self {
            offset,
            tag: log << 1 | u64::from(is_tombstone),
        }
    }

    /// Returns whether the record has a null value.
    pub const fn is_tombstone(self) -> bool {
        self.tag & 1 == 1
    }

    /// Returns whether both are in the same partition, and this one has the lower offset.
    pub fn precedes(self, other: Self) -> bool {
        self.tag >> 1 == other.tag >> 1 && self.offset < other.offset
    }

    /// Returns whether this is in the topic of `origin`, but in another partition.
    pub fn is_in_other_partition(self, origin: &Origin) -> bool {
        let others = (0..MAX_PARTITIONS).map(Partition);
        others
            .filter(|partition| *partition != origin.partition)
            .any(|partition| {
                let other = Self::new(
                    (origin.topic.as_str(), partition, self.offset),
                    self.is_tombstone(),
                );
                other == self
            })
    }
}

/// A position for each key of a task, stored as compactly as the versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PositionTable(VersionTable);

impl PositionTable {
    pub(crate) fn new(hasher: KeyHasher) -> Self {
        Self(VersionTable::new(hasher))
    }

    /// Returns the position of a key.
    pub fn get(&self, key: KeyHash) -> Option<SourcePosition> {
        let Entry { version, tag, .. } = self.0.get(key)?;
        let offset = Offset(version.0);
        Some(SourcePosition { offset, tag })
    }

    /// Sets the position of a key.
    pub fn set(&mut self, key: KeyHash, SourcePosition { offset, tag }: SourcePosition) {
        let version = Version(offset.0);
        self.0.set(key, Entry::new(version, tag));
    }

    /// Removes a key.
    pub fn remove(&mut self, key: KeyHash) {
        self.0.remove(key);
    }
}
