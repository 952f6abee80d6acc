//! The keys that have blockers or held records, and the memory that they take.
//!
//! An outage can block a million keys, of which nearly all only wait. Such a key is packed into some
//! tens of bytes. A key with uncommitted changes, or with many records, is an ordinary struct.
//!
//! Each use of a packed key unpacks it. So while memory is ample, the keys that have changed last stay
//! unpacked too.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use redrive_core::state::Blockers;
use redrive_core::state::compact::{CompactMap, Pack, Reader, Unpack, Writer};
use redrive_core::state::guard::KeyHash;

use super::{HeldBytes, HeldRecord, HeldStage, KeyState};

/// Each change of a packed key copies all of its records.
const MOST_PACKED_RECORDS: usize = 16;
/// An unpacked key with its slot, both copies of a blocker, and the first node of its records.
const UNPACKED_KEY_BYTES: usize = 768;
/// A record of an unpacked key, with its part of a half-empty node.
const UNPACKED_RECORD_BYTES: usize = size_of::<HeldRecord>() + 36;

#[derive(Debug, Default)]
pub(super) struct KeyTable {
    packed: CompactMap<KeyHash, KeyState>,
    unpacked: HashMap<KeyHash, Box<KeyState>, FixedState>,
    unpacked_bytes: usize,
    /// By how much `unpacked_bytes` may rise before all keys are packed that can be.
    slack: usize,
    /// Its lowest value since that was last done.
    least_unpacked_bytes: usize,
    records: usize,
    records_behind_stops: usize,
    /// How many keys have held records or a record in a tier.
    waiting: usize,
    /// The keys that a change has left without a retry and without an unreleased record.
    pub(super) freed: Vec<KeyHash>,
    /// Keys at their limit of held records. Records that are already in the window are still held.
    full: BTreeSet<KeyHash>,
    /// That limit; `None` if the source never pauses for it.
    per_key: Option<usize>,
}

impl KeyTable {
    pub(super) fn new(seed: u64, per_key: Option<usize>) -> Self {
        Self {
            unpacked: HashMap::with_hasher(FixedState::with_seed(seed)),
            per_key,
            ..Self::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.packed.is_empty() && self.unpacked.is_empty()
    }

    pub(super) fn contains(&self, key: KeyHash) -> bool {
        self.unpacked.contains_key(&key) || self.packed.contains_key(&key)
    }

    pub(super) fn get(&self, key: KeyHash) -> Option<Cow<'_, KeyState>> {
        let unpacked = self.unpacked.get(&key).map(|state| Cow::Borrowed(&**state));
        unpacked.or_else(|| self.packed.get(&key).map(Cow::Owned))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (KeyHash, Cow<'_, KeyState>)> {
        let packed = self.packed.iter();
        self.unpacked
            .iter()
            .map(|(key, state)| (*key, Cow::Borrowed(&**state)))
            .chain(packed.map(|(key, state)| (key, Cow::Owned(state))))
    }

    /// A key that has no records and no blockers is absent, before and after the change.
    pub(super) fn change<T>(&mut self, key: KeyHash, change: impl FnOnce(&mut KeyState) -> T) -> T {
        let unpacked = self.unpacked.remove(&key);
        let was_unpacked = unpacked.is_some();
        self.unpacked_bytes -= unpacked.as_deref().map_or(0, unpacked_bytes);
        let mut state =
            unpacked.unwrap_or_else(|| Box::new(self.packed.get(&key).unwrap_or_default()));
        self.records -= state.records.len();
        self.records_behind_stops -= records_behind_stop(&state);
        self.waiting -= usize::from(is_waiting(&state));

        let result = change(&mut state);

        if !state.parks_arrivals() {
            self.freed.push(key);
        }
        self.records += state.records.len();
        self.records_behind_stops += records_behind_stop(&state);
        self.waiting += usize::from(is_waiting(&state));
        if self.per_key.is_some_and(|most| state.records.len() >= most) {
            self.full.insert(key);
        } else {
            self.full.remove(&key);
        }
        if self.slack == 0 && !state.is_empty() && can_pack(&state) {
            self.packed.insert(&key, &state);
            return result;
        }
        if !was_unpacked {
            self.packed.remove(&key);
        }
        if !state.is_empty() {
            self.unpacked_bytes += unpacked_bytes(&state);
            self.unpacked.insert(key, state);
        }
        self.least_unpacked_bytes = self.least_unpacked_bytes.min(self.unpacked_bytes);
        if self.slack > 0 && self.unpacked_bytes - self.least_unpacked_bytes > self.slack {
            self.pack_all();
        }
        result
    }

    pub(super) fn set_slack(&mut self, bytes: usize) {
        if std::mem::replace(&mut self.slack, bytes) > bytes {
            self.pack_all();
        }
    }

    fn pack_all(&mut self) {
        for (key, state) in self.unpacked.extract_if(|_, state| can_pack(state)) {
            self.unpacked_bytes -= unpacked_bytes(&state);
            self.packed.insert(&key, &state);
        }
        self.least_unpacked_bytes = self.unpacked_bytes;
    }

    pub(super) const fn records(&self) -> usize {
        self.records
    }

    pub(super) const fn records_behind_stops(&self) -> usize {
        self.records_behind_stops
    }

    pub(super) const fn has_waiting_key(&self) -> bool {
        self.waiting > 0
    }

    pub(super) fn has_full_key(&self) -> bool {
        !self.full.is_empty()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.packed.bytes() + self.unpacked_bytes
    }
}

/// Only for a key that [`can_pack`].
impl Pack for KeyState {
    fn pack(&self, to: &mut Writer<'_>) {
        let name: &[u8] = if self.committed.in_tiers() {
            &self.name
        } else {
            &[]
        };
        let has_blockers = !self.committed.is_empty();
        to.put(&has_blockers);
        if has_blockers {
            to.put(&self.committed).put(name);
        }
        to.put(&self.is_stopped);
        to.put(&self.records.len());
        for (position, record) in &self.records {
            if let HeldBytes::At { offset, weight } = &record.body {
                to.put(position).put(offset).put(weight).put(&record.tag);
                to.put(&record.timestamp)
                    .put(&record.tenant)
                    .put(&record.is_inherited);
            }
        }
    }
}

impl Unpack for KeyState {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        let blockers: Option<(Blockers, Bytes)> = from.take()?;
        let (committed, name) = blockers.unwrap_or_default();
        let is_stopped = from.take()?;
        let mut records = BTreeMap::new();
        for _ in 0..from.take::<usize>()? {
            let position = from.take()?;
            let (offset, weight) = from.take()?;
            let record = HeldRecord {
                stage: HeldStage::Held,
                body: HeldBytes::At { offset, weight },
                tag: from.take()?,
                timestamp: from.take()?,
                tenant: from.take()?,
                is_inherited: from.take()?,
            };
            records.insert(position, Box::new(record));
        }
        Some(Self {
            records,
            unreleased_from: None,
            blockers: committed.clone(),
            committed,
            name,
            is_stopped,
        })
    }
}

/// Whether the key is small, and is as the state topic has it.
fn can_pack(state: &KeyState) -> bool {
    let mut records = state.records.values();
    records.len() <= MOST_PACKED_RECORDS
        && state.blockers == state.committed
        && records.all(|record| {
            record.stage == HeldStage::Held && matches!(record.body, HeldBytes::At { .. })
        })
}

fn unpacked_bytes(state: &KeyState) -> usize {
    UNPACKED_KEY_BYTES + state.name.len() + state.records.len() * UNPACKED_RECORD_BYTES
}

fn is_waiting(state: &KeyState) -> bool {
    !state.records.is_empty() || state.blockers.in_tiers() || state.committed.in_tiers()
}

fn records_behind_stop(state: &KeyState) -> usize {
    if state.is_stopped {
        state.records.len()
    } else {
        0
    }
}
