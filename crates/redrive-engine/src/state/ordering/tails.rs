//! The [tails](redrive_core::state::tail) of a task's keys, and their changes that are not committed.
//!
//! A change is written by the next transaction, which may precede the fate that caused it. That is
//! safe: the next owner handles the record again, and a tail that lacks a dead letter only makes it
//! count as overtaken.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use redrive_core::record::position::Offset;
use redrive_core::state::guard::KeyHash;
use redrive_core::state::tail::{OrderEpoch, Tail, tail_key};
use redrive_core::time::Timestamp;

use crate::write::KeyValue;

/// The memory of a tail in its map, without the bytes of its key.
const TAIL_BYTES: usize = 256;

/// Obsolete entries that a task deletes in one transaction.
const MAX_DELETIONS: usize = 1_000;

#[derive(Debug)]
pub(crate) struct Tails {
    pub(crate) epoch: OrderEpoch,
    keys: BTreeMap<KeyHash, Tracked>,
    /// The keys whose entries the next transaction writes or deletes.
    changed: BTreeMap<KeyHash, Bytes>,
    /// The keys whose entries have expired or are of an earlier epoch. Nothing waits for their deletion.
    obsolete: BTreeMap<KeyHash, Bytes>,
    /// The keys whose entries are in the open transaction.
    sent: BTreeMap<KeyHash, Bytes>,
    /// The keys whose calls wait until their entries are committed.
    awaited: BTreeSet<KeyHash>,
    bytes: usize,
    limit: usize,
}

#[derive(Debug)]
struct Tracked {
    name: Bytes,
    tail: Tail,
    /// The record that owns the key. It is stored as the floor until its delivery has ended.
    calling: Option<Offset>,
}

impl Tails {
    pub(crate) fn new(
        epoch: OrderEpoch,
        stored: BTreeMap<Vec<u8>, Tail>,
        hash: impl Fn(&[u8]) -> KeyHash,
    ) -> Self {
        let mut tails = Self {
            epoch,
            keys: BTreeMap::new(),
            changed: BTreeMap::new(),
            obsolete: BTreeMap::new(),
            sent: BTreeMap::new(),
            awaited: BTreeSet::new(),
            bytes: 0,
            limit: usize::MAX,
        };
        for (name, tail) in stored {
            let key = hash(&name);
            if tail.epoch == epoch {
                tails.insert(key, name.into(), tail);
            } else {
                tails.obsolete.insert(key, name.into());
            }
        }
        tails
    }

    pub(crate) fn get(&self, key: KeyHash) -> Option<&Tail> {
        Some(&self.keys.get(&key)?.tail)
    }

    /// Their approximate memory.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) const fn set_limit(&mut self, bytes: usize) {
        self.limit = bytes;
    }

    /// Whether a further dead letter of this key can be tracked.
    pub(crate) fn has_room(&self, key: KeyHash) -> bool {
        self.bytes() < self.limit || self.keys.contains_key(&key)
    }

    /// Extends the tail of a key to a record that no success has followed.
    pub(crate) fn add(&mut self, key: KeyHash, name: &[u8], offset: Offset, now: Timestamp) {
        if !self.keys.contains_key(&key) {
            let tail = Tail {
                epoch: self.epoch,
                first: offset,
                last: offset,
                floor: None,
                at: now,
            };
            self.obsolete.remove(&key);
            self.insert(key, Bytes::copy_from_slice(name), tail);
        }
        self.change(key, |tracked| {
            tracked.tail.first = tracked.tail.first.min(offset);
            tracked.tail.last = tracked.tail.last.max(offset);
            tracked.tail.at = now;
            true
        });
    }

    /// The record at this offset is about to be called. If that could overtake a dead letter, the call
    /// [waits](Self::awaits_commit) until the entry says so.
    pub(crate) fn announce(&mut self, key: KeyHash, offset: Offset) {
        let Some(Tracked { tail, .. }) = self.keys.get(&key) else {
            return;
        };
        if offset <= tail.first {
            return;
        }
        let raises = tail.floor < Some(offset);
        self.change(key, |tracked| {
            tracked.calling = Some(offset);
            raises
        });
        // A floor that is high enough may not be committed either.
        if self.changed.contains_key(&key) || self.sent.contains_key(&key) {
            self.awaited.insert(key);
        }
    }

    pub(crate) fn awaits_commit(&self, key: KeyHash) -> bool {
        self.awaited.contains(&key)
    }

    /// The announced record has had no effect.
    pub(crate) fn withdraw(&mut self, key: KeyHash) {
        self.awaited.remove(&key);
        self.change(key, |tracked| tracked.calling.take() > tracked.tail.floor);
    }

    /// The record at this offset may have taken effect.
    pub(crate) fn raise(&mut self, key: KeyHash, offset: Offset) {
        self.change(key, |tracked| {
            let stored = tracked.stored().floor;
            tracked.calling.take_if(|calling| *calling == offset);
            tracked.tail.floor = tracked.tail.floor.max(Some(offset));
            tracked.stored().floor != stored
        });
    }

    /// A success has overtaken the dead letters before this offset.
    pub(crate) fn remove_before(&mut self, key: KeyHash, offset: Offset) {
        if self.get(key).is_some_and(|tail| tail.last < offset) {
            let removed = self.remove(key);
            return self.changed.extend(removed.map(|name| (key, name)));
        }
        self.change(key, |tracked| {
            let first = tracked.tail.first;
            tracked.tail.first = first.max(offset);
            first < offset
        });
    }

    /// Removes the tails that are older than `age`. Those that a case opened at `open_since` or later may
    /// need stay, while half of the memory is free for new ones. Without its tail, a case counts as overtaken.
    pub(crate) fn expire(&mut self, age: Duration, open_since: Option<Timestamp>, now: Timestamp) {
        /// A tail is extended before the commit that opens its case.
        const MARGIN: Duration = Duration::from_secs(24 * 60 * 60);
        let age = match open_since {
            Some(since) if self.bytes < self.limit / 2 => age.max(now.since(since.minus(MARGIN))),
            Some(_) | None => age,
        };
        let old = self
            .keys
            .iter()
            .filter(|(_, tracked)| now.since(tracked.tail.at) > age);
        for key in Vec::from_iter(old.map(|(key, _)| *key)) {
            let removed = self.remove(key);
            self.obsolete.extend(removed.map(|name| (key, name)));
        }
    }

    /// Whether a call waits for a change that no transaction has taken.
    pub(crate) fn has_awaited_changes(&self) -> bool {
        let mut awaited = self.awaited.iter();
        awaited.any(|key| self.changed.contains_key(key))
    }

    /// Moves all changes into the transaction that is being built.
    pub(crate) fn begin(&mut self) {
        self.sent.append(&mut self.changed);
        let deletions = std::iter::from_fn(|| self.obsolete.pop_first());
        self.sent.extend(deletions.take(MAX_DELETIONS));
    }

    /// The entries that [`Self::begin`] has just taken.
    pub(crate) fn entries(&self) -> impl Iterator<Item = KeyValue> {
        self.sent.iter().map(|(key, name)| {
            let tracked = self.keys.get(key);
            let value = tracked.map(|tracked| tracked.stored().to_bytes());
            (tail_key(name), value)
        })
    }

    pub(crate) fn on_committed(&mut self) {
        self.sent.clear();
        self.awaited.retain(|key| self.changed.contains_key(key));
    }

    pub(crate) fn on_aborted(&mut self) {
        self.changed.append(&mut self.sent);
    }

    fn insert(&mut self, key: KeyHash, name: Bytes, tail: Tail) {
        self.bytes += TAIL_BYTES + name.len();
        let calling = None;
        self.keys.insert(
            key,
            Tracked {
                name,
                tail,
                calling,
            },
        );
    }

    fn remove(&mut self, key: KeyHash) -> Option<Bytes> {
        let Tracked { name, .. } = self.keys.remove(&key)?;
        self.bytes -= TAIL_BYTES + name.len();
        Some(name)
    }

    /// `change` returns whether the stored entry is out of date.
    fn change(&mut self, key: KeyHash, change: impl FnOnce(&mut Tracked) -> bool) {
        if let Some(tracked) = self.keys.get_mut(&key)
            && change(tracked)
        {
            self.changed.insert(key, tracked.name.clone());
        }
    }
}

impl Tracked {
    fn stored(&self) -> Tail {
        Tail {
            floor: self.tail.floor.max(self.calling),
            ..self.tail
        }
    }
}
