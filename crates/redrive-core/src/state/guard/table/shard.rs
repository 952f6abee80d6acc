//! One shard: an open-addressing table sorted by hash.
//!
//! The home slot of a hash is its position under an even distribution. An entry is in its home slot
//! or shortly after it. Because the array is sorted, a lookup stops at the first greater hash or
//! empty slot, and resizing takes a single pass.

use crate::state::guard::Version;
use crate::state::guard::hash::KeyHash;
use crate::state::guard::table::SHARD_BITS;

/// The version and the tag of an entry.
pub(super) type Value = (Version, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ShardSlot {
    key: KeyHash,
    entry: Value,
}

/// `Option` adds no bytes because hashes are non-zero.
const SLOT_BYTES: usize = 32;
const _: () = assert!(size_of::<Option<ShardSlot>>() == SLOT_BYTES);

#[derive(Clone, Debug, Default)]
pub(super) struct Shard {
    /// The home slots, followed by a few overflow slots.
    slots: Box<[Option<ShardSlot>]>,
    homes: u32,
    len: u32,
}

impl Shard {
    pub(super) fn get(&self, key: KeyHash) -> Option<Value> {
        let slot = self.slots.get(self.find(key).ok()?)?;
        slot.map(|slot| slot.entry)
    }

    /// Returns the previous entry.
    pub(super) fn set(&mut self, key: KeyHash, entry: Value) -> Option<Value> {
        let slot = ShardSlot { key, entry };
        if let Some(bucket) = self.find(key).ok().and_then(|at| self.slots.get_mut(at)) {
            return bucket.replace(slot).map(|was| was.entry);
        }
        let len = self.len.saturating_add(1);
        if len > max_len(self.homes) {
            self.resize(larger(self.homes));
        }
        while !self.insert(slot) {
            self.resize(larger(self.homes));
        }
        self.len = len;
        None
    }

    pub(super) fn remove(&mut self, key: KeyHash) -> Option<Value> {
        let at = self.find(key).ok()?;
        let (bucket, behind) = self.slots.get_mut(at..)?.split_first_mut()?;
        let removed = bucket.take()?;
        // Shift the displaced entries that follow back by one slot.
        let homes = self.homes;
        let moves = |(slot, at): (&Option<ShardSlot>, usize)| {
            slot.is_some_and(|slot| home(slot.key, homes) < at)
        };
        let moved = behind
            .iter()
            .zip(at.saturating_add(1)..)
            .take_while(|&(slot, at)| moves((slot, at)))
            .count();
        if let Some(run) = self.slots.get_mut(at..=at.saturating_add(moved)) {
            run.rotate_left(1);
        }
        self.len = self.len.saturating_sub(1);
        if self.len < min_len(self.homes) {
            self.resize(smaller(self.homes));
        }
        Some(removed.entry)
    }

    pub(super) fn memory(&self) -> usize {
        size_of_val(&*self.slots)
    }

    /// Returns the index of `key`, or its insertion point as the error.
    fn find(&self, key: KeyHash) -> Result<usize, usize> {
        let from = home(key, self.homes);
        let slots = self.slots.get(from..).unwrap_or_default();
        let before = |slot: &&Option<ShardSlot>| slot.is_some_and(|slot| slot.key < key);
        let at = slots.iter().take_while(before).count();
        let found = matches!(slots.get(at), Some(Some(slot)) if slot.key == key);
        let at = from.saturating_add(at);
        if found { Ok(at) } else { Err(at) }
    }

    /// Inserts a new key. Returns `false` if no slot is free.
    fn insert(&mut self, slot: ShardSlot) -> bool {
        let (Ok(at) | Err(at)) = self.find(slot.key);
        let behind = self.slots.get_mut(at..).unwrap_or_default();
        let gap = behind.iter().position(Option::is_none);
        let Some(run) = gap.and_then(|gap| behind.get_mut(..=gap)) else {
            return false;
        };
        run.rotate_right(1);
        if let Some(bucket) = run.first_mut() {
            *bucket = Some(slot);
        }
        true
    }

    /// Resizes to at least `homes` home slots.
    fn resize(&mut self, mut homes: u32) {
        *self = loop {
            match self.with_homes(homes) {
                Some(resized) => break resized,
                None => homes = larger(homes),
            }
        };
    }

    /// Returns a copy with `homes` home slots, or `None` if the overflow slots do not suffice.
    fn with_homes(&self, homes: u32) -> Option<Self> {
        let mut slots = vec![None; slots_of(homes)].into_boxed_slice();
        let mut free = 0;
        for slot in self.slots.iter().flatten() {
            let at = home(slot.key, homes).max(free);
            *slots.get_mut(at)? = Some(*slot);
            free = at.saturating_add(1);
        }
        Some(Self {
            slots,
            homes,
            len: self.len,
        })
    }
}

/// Returns the home slot of a hash. It is monotonic in the hash.
fn home(key: KeyHash, homes: u32) -> usize {
    let home = (u64::from(key.bits_behind(SHARD_BITS)) * u64::from(homes)) >> u32::BITS;
    usize::try_from(home).unwrap_or(usize::MAX)
}

/// The maximum load is 80%. Probe sequences grow quickly above that.
fn max_len(homes: u32) -> u32 {
    homes / 5 * 4 + homes % 5 * 4 / 5
}

/// Below this many entries the shard shrinks.
fn min_len(homes: u32) -> u32 {
    homes / 5 * 2
}

/// Grows by a quarter. A smaller step moves entries more often, and a larger one wastes more slots.
fn larger(homes: u32) -> u32 {
    homes.saturating_add(homes / 4).max(4)
}

/// Shrinks to the same load as after growing.
fn smaller(homes: u32) -> u32 {
    homes / 8 * 5
}

/// Adds up to 32 overflow slots. At 80% load, a longer overflow occurs once in a million.
fn slots_of(homes: u32) -> usize {
    let behind = if homes == 0 {
        0
    } else {
        (homes / 16).clamp(1, 32)
    };
    usize::try_from(homes.saturating_add(behind)).unwrap_or(usize::MAX)
}

/// Compares the entries and ignores the capacity.
impl PartialEq for Shard {
    fn eq(&self, other: &Self) -> bool {
        self.slots.iter().flatten().eq(other.slots.iter().flatten())
    }
}

impl Eq for Shard {}
