//! The in-memory table of the applied version of every key.
//!
//! There can be millions of keys, so the table stores only hashes. A single table would briefly
//! double its memory while growing. This one has many shards, which grow one at a time by
//! a quarter. From [`VersionTable::BOUND_FROM`] keys on, a key takes at most 56 bytes, even during
//! growth.

use std::collections::BTreeMap;
use std::fmt;

use crate::state::guard::Version;
use crate::state::guard::hash::{KeyHash, KeyHasher};
use shard::Shard;

mod shard;

/// The state of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The newest applied version.
    pub version: Version,
    /// The fingerprint of the applied value (`latest`), or the first version of the sequence
    /// (`contiguous`).
    pub tag: u64,
    /// Set once an operator has skipped versions, which moves the start of the sequence behind them.
    /// All versions from this one up to that start were applied or skipped.
    pub skipped_from: Option<Version>,
}

impl Entry {
    /// Returns the entry of a key without skipped versions.
    pub const fn new(version: Version, tag: u64) -> Self {
        Self {
            version,
            tag,
            skipped_from: None,
        }
    }

    /// Returns the entry of a sequence with nothing applied yet, or `None` if `first` has no
    /// predecessor.
    pub fn begun_with(first: Version) -> Option<Self> {
        Some(Self::new(first.before()?, first.as_tag()))
    }

    /// Returns the entry of a sequence after `version` is applied. It starts one if there is none.
    pub fn after_applying(known: Option<Self>, version: Version) -> Self {
        let known = known.unwrap_or(Self::new(version, version.as_tag()));
        Self { version, ..known }
    }

    /// Returns the entry of a sequence after an operator has skipped to `to`, or `None` if no version
    /// follows that. For an unknown key, the skip covers all earlier versions.
    pub fn after_skipping(known: Option<Self>, to: Version) -> Option<Self> {
        let from = known.map_or(Version(i64::MIN), |known| {
            known.skipped_from.unwrap_or(known.first())
        });
        Some(Self {
            skipped_from: Some(from.min(to)),
            ..Self::begun_with(to.next()?)?
        })
    }

    /// Whether an operator's skip covers a version.
    pub fn is_skipped(self, version: Version) -> bool {
        self.skipped_from
            .is_some_and(|from| (from..self.first()).contains(&version))
    }

    /// Returns the first version of the sequence. Only meaningful for `guard = "contiguous"`.
    pub const fn first(self) -> Version {
        Version::from_tag(self.tag)
    }
}

/// The applied version of every key of a task.
#[derive(Clone, PartialEq, Eq)]
pub struct VersionTable {
    hasher: KeyHasher,
    shards: Box<[Shard]>,
    len: usize,
    /// Few keys have [`Entry::skipped_from`], so the shards have no room for it.
    skips: BTreeMap<KeyHash, Version>,
}

/// The number of hash bits that select a shard. With 1,024 shards, a growing shard is a thousandth
/// of the table, and an empty table takes 24 KiB.
const SHARD_BITS: u32 = 10;

impl VersionTable {
    /// From this many keys on, each key takes at most 56 bytes. Below it, the shard overhead
    /// matters.
    pub const BOUND_FROM: usize = 100_000;

    /// Creates an empty table.
    pub fn new(hasher: KeyHasher) -> Self {
        Self {
            hasher,
            shards: vec![Shard::default(); 1 << SHARD_BITS].into_boxed_slice(),
            len: 0,
            skips: BTreeMap::new(),
        }
    }

    /// Hashes a key with this table's hasher.
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        self.hasher.hash(key)
    }

    /// Returns a key's entry.
    pub fn get(&self, key: KeyHash) -> Option<Entry> {
        // The table stays empty unless records have versions, but a lookup would miss the CPU cache.
        if self.len == 0 {
            return None;
        }
        let value = self.shards.get(key.first_bits(SHARD_BITS))?.get(key)?;
        Some(entry_of(value, self.skips.get(&key).copied()))
    }

    /// Sets a key's entry and returns the previous one.
    pub fn set(&mut self, key: KeyHash, entry: Entry) -> Option<Entry> {
        let before = self
            .shards
            .get_mut(key.first_bits(SHARD_BITS))?
            .set(key, (entry.version, entry.tag));
        self.len = self.len.saturating_add(usize::from(before.is_none()));
        let skipped_from = match entry.skipped_from {
            Some(from) => self.skips.insert(key, from),
            None => self.skips.remove(&key),
        };
        Some(entry_of(before?, skipped_from))
    }

    /// Removes a key and returns its entry.
    pub fn remove(&mut self, key: KeyHash) -> Option<Entry> {
        let removed = self
            .shards
            .get_mut(key.first_bits(SHARD_BITS))?
            .remove(key)?;
        self.len = self.len.saturating_sub(1);
        Some(entry_of(removed, self.skips.remove(&key)))
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the table has no keys.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the heap usage in bytes.
    pub fn memory(&self) -> usize {
        let slots: usize = self.shards.iter().map(Shard::memory).sum();
        slots.saturating_add(size_of_val(&*self.shards))
    }
}

impl fmt::Debug for VersionTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VersionTable")
            .field("len", &self.len)
            .finish_non_exhaustive()
    }
}

const fn entry_of((version, tag): shard::Value, skipped_from: Option<Version>) -> Entry {
    Entry {
        version,
        tag,
        skipped_from,
    }
}

#[cfg(test)]
mod tests;
