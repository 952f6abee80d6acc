//! The in-memory table of the applied version of every key.
//!
//! There can be millions of keys, so the table stores only hashes. A single table would briefly
//! double its memory while growing. This one has many shards, which grow one at a time by
//! a quarter. From [`VersionTable::BOUND_FROM`] keys on, a key takes at most 56 bytes, even during
//! growth.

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
}

impl Entry {
    /// Returns the entry of a sequence with nothing applied yet, or `None` if `first` has no
    /// predecessor.
    pub fn begun_with(first: Version) -> Option<Self> {
        Some(Self {
            version: first.before()?,
            tag: first.as_tag(),
        })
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
        self.shards.get(key.first_bits(SHARD_BITS))?.get(key)
    }

    /// Sets a key's entry and returns the previous one.
    pub fn set(&mut self, key: KeyHash, entry: Entry) -> Option<Entry> {
        let before = self
            .shards
            .get_mut(key.first_bits(SHARD_BITS))?
            .set(key, entry);
        self.len = self.len.saturating_add(usize::from(before.is_none()));
        before
    }

    /// Removes a key and returns its entry.
    pub fn remove(&mut self, key: KeyHash) -> Option<Entry> {
        let removed = self
            .shards
            .get_mut(key.first_bits(SHARD_BITS))?
            .remove(key)?;
        self.len = self.len.saturating_sub(1);
        Some(removed)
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

#[cfg(test)]
mod tests;
