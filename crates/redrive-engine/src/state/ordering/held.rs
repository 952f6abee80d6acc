//! The held records of a task, and the blockers of their keys.
//!
//! One mechanism serves records that arrive before their version is due and records that are parked
//! behind a failing one. A held record has a position within its key: its version under a
//! contiguous guard, and otherwise its order of arrival. It is in the state topic from the commit
//! that holds it to the commit of its fate. In between it may be released into `Lane::Held` any
//! number of times.
//!
//! Blockers are tracked twice. The settled blockers decide what happens to the next record of the
//! key. The committed blockers, with the records that a transaction takes, produce the entry in the
//! state topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::delivery::{Disposition, Settled};
use ages::Ages;
use blocking::update_blockers;
use cache::HeldRecordCache;
use gaps::{Gaps, HeldAt};
use orphans::OrphanCheck;
use redrive_core::config::policy::{OrderMode, OrderPolicy};
use redrive_core::config::tenant::Tenant;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::held_fate::HeldFate;
use redrive_core::record::position::{Offset, Origin};
use redrive_core::state::guard::{KeyHash, Version, fingerprint};
use redrive_core::state::{Blockers, HeldEntry};
use redrive_core::time::Timestamp;
use reload::ReloadQueue;

mod ages;
mod blocking;
mod cache;
pub(crate) mod gaps;
pub(crate) mod orphans;
mod reload;

#[derive(Debug, Default)]
pub(crate) struct HeldRecords {
    keys: HashMap<KeyHash, KeyState, FixedState>,
    /// The gaps before held versions.
    pub(crate) gaps: Gaps,
    /// Keys that may have a record to release.
    ready: BTreeSet<KeyHash>,
    /// Keys at their limit of held records. Records that are already in the window are still held.
    full: BTreeSet<KeyHash>,
    /// That limit; `None` if the source never pauses for it.
    per_key: Option<usize>,
    count: usize,
    /// How many of them are in the state topic.
    stored: usize,
    pub(crate) ages: Ages,
    pub(crate) cache: HeldRecordCache,
    /// The offset of the last held record in the state topic.
    last_stored: Option<Offset>,
    reload: ReloadQueue,
    pub(crate) orphan_check: Option<OrphanCheck>,
    /// Keys whose entry in the state topic lists more blockers than [`KeyState::committed`], with
    /// their bytes.
    outdated: BTreeMap<KeyHash, Bytes>,
    /// The retries that an orphan check has not found, and that block their keys until they are
    /// dead letters.
    lost_retries: BTreeMap<KeyHash, Origin>,
}

#[derive(Debug, Default)]
pub(crate) struct KeyState {
    pub(crate) records: BTreeMap<i64, HeldRecord>,
    /// All records before this position are released. A transaction can have thousands of those.
    unreleased_from: Option<i64>,
    /// The blockers after all settled records.
    pub(crate) blockers: Blockers,
    /// The blockers as the state topic has them.
    pub(crate) committed: Blockers,
    /// The bytes of the order key, once one of its records has been in a tier.
    name: Bytes,
}

#[derive(Clone, Debug)]
pub(crate) struct HeldRecord {
    pub(crate) stage: HeldStage,
    body: HeldBytes,
    /// The [`fingerprint`] of its value.
    pub(crate) tag: u64,
    /// Its timestamp in the source.
    timestamp: Timestamp,
    /// After a restore, it is known once the record is read again.
    tenant: Tenant,
    /// Whether an earlier owner has held it.
    pub(crate) is_inherited: bool,
}

/// Where the bytes of a held record are.
#[derive(Clone, Debug)]
enum HeldBytes {
    /// In memory only, because the offset of its entry is unknown.
    Here(Arc<Envelope>),
    /// At this offset of the state topic, and possibly cached in [`HeldRecordCache`].
    At { offset: Offset, weight: usize },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeldStage {
    /// Its hold is settled and not committed.
    Settled,
    /// It is in the state topic.
    Held,
    /// It was released into `Lane::Held` at this offset, and its fate is not committed.
    Released(Offset),
}

impl KeyState {
    fn is_empty(&self) -> bool {
        self.records.is_empty() && self.blockers.is_empty() && self.committed.is_empty()
    }

    /// The records that are not released, in the order of their positions.
    fn unreleased(&self) -> impl Iterator<Item = (i64, HeldStage)> {
        let records = self
            .records
            .range(self.unreleased_from.unwrap_or(i64::MIN)..);
        records
            .map(|(position, record)| (*position, record.stage))
            .filter(|(_, stage)| !matches!(stage, HeldStage::Released(_)))
    }

    /// The record at this position is held, for the first time or again.
    fn on_held(&mut self, position: i64) {
        self.unreleased_from = self.unreleased_from.min(Some(position));
    }

    pub(crate) fn has_unreleased(&self) -> bool {
        // Records are released in the order of their positions.
        let last = self.records.last_key_value();
        last.is_some_and(|(_, record)| !matches!(record.stage, HeldStage::Released(_)))
    }

    /// Whether a released record follows one that is held again.
    pub(crate) fn has_unreleased_before(&self, position: i64) -> bool {
        let previous = self.records.range(..position).next_back();
        previous.is_some_and(|(_, record)| !matches!(record.stage, HeldStage::Released(_)))
    }

    /// The position for a further record that is held in order of arrival.
    pub(crate) fn next_position(&self) -> i64 {
        self.records
            .last_key_value()
            .map_or(0, |(last, _)| last.saturating_add(1))
    }

    /// Whether a known record may still close the gap between the newest applied version and this
    /// one: a version in between waits for its retry, or the next one is on its way. Other held or
    /// set-aside versions do not count. They are waiting too, so all would wait forever.
    pub(crate) fn gap_may_close(&self, newest: Option<Version>, version: Version) -> bool {
        let missing =
            |found: Version| newest.is_none_or(|newest| found > newest) && found < version;
        let is_there =
            |Version(next)| self.records.contains_key(&next) || self.blockers.aside.contains(&next);
        self.blockers
            .waiting
            .iter()
            .any(|blocker| blocker.version.is_some_and(missing))
            || newest.and_then(Version::next).is_some_and(is_there)
    }
}

impl HeldRecords {
    pub(crate) fn new(seed: u64, per_key: Option<usize>) -> Self {
        Self {
            keys: HashMap::with_hasher(FixedState::with_seed(seed)),
            per_key,
            ..Self::default()
        }
    }

    /// Adds a record that was read from the state topic.
    pub(crate) fn restore(
        &mut self,
        (key, position): HeldAt,
        entry: HeldEntry,
        due: Option<Duration>,
    ) {
        if let Some(due) = due {
            self.gaps.open((key, position), due);
        }
        let HeldEntry {
            offset,
            weight,
            tag,
            stamp: timestamp,
            ..
        } = entry;
        self.ages.add(timestamp);
        self.stored = self.stored.saturating_add(1);
        self.last_stored = self.last_stored.max(Some(offset));
        let record = HeldRecord {
            stage: HeldStage::Held,
            body: HeldBytes::At { offset, weight },
            tag,
            timestamp,
            tenant: Tenant::default(),
            is_inherited: true,
        };
        self.count = self.count.saturating_add(1);
        let state = self.keys.entry(key).or_default();
        state.on_held(position);
        state.records.insert(position, record);
        self.ready.insert(key);
        self.prune(key);
    }

    /// Adds blockers that were read from the state topic. A dead predecessor that this mode would
    /// never remove is deleted from there, and the records behind it are released.
    pub(super) fn restore_blockers(
        &mut self,
        key: KeyHash,
        name: Bytes,
        mut blockers: Blockers,
        mode: &OrderMode,
    ) {
        let obsolete = blockers
            .dead
            .take_if(|dead| dead.followed_to.is_some() || !mode.is_contiguous());
        if obsolete.is_some() {
            self.outdated.insert(key, name.clone());
        }
        let state = self.keys.entry(key).or_default();
        state.name = name;
        state.committed = blockers.clone();
        state.blockers = blockers;
        self.ready.insert(key);
        self.prune(key);
    }

    pub(crate) fn get(&self, key: KeyHash) -> Option<&KeyState> {
        self.keys.get(&key)
    }

    pub(crate) fn on_settled(&mut self, key: KeyHash, settled: &Settled, is_contiguous: bool) {
        if let Disposition::Hold { position, due } = settled.fate {
            let tag = fingerprint(settled.envelope.value.as_deref());
            let body = HeldBytes::Here(Arc::clone(&settled.envelope));
            let record = HeldRecord {
                stage: HeldStage::Settled,
                body,
                tag,
                timestamp: settled.envelope.origin_timestamp,
                tenant: settled.tenant.clone(),
                is_inherited: false,
            };
            self.ages.add(record.timestamp);
            self.count = self.count.saturating_add(1);
            let state = self.keys.entry(key).or_default();
            state.on_held(position);
            if let Some(gone) = state.records.insert(position, record) {
                self.on_removed(key, position, &gone);
            }
            if is_contiguous {
                self.gaps.open((key, position), due);
            }
        }
        if self.is_affected(key, settled) {
            update_blockers(&mut self.keys.entry(key).or_default().blockers, settled);
            self.prune(key);
        }
    }

    /// Whether a record can change the blockers or the held records of its key. Most cannot.
    pub(crate) fn is_affected(&self, key: KeyHash, settled: &Settled) -> bool {
        let waits = matches!(
            settled.fate,
            Disposition::Retry { .. }
                | Disposition::Hop { .. }
                | Disposition::Wait { .. }
                | Disposition::Store { .. }
        );
        waits || settled.dead_predecessor.is_some() || self.keys.contains_key(&key)
    }

    /// The blockers of a key once these records are committed; `None` if the state topic needs no
    /// update. The records must be in the order in which they were settled.
    pub(crate) fn blockers_after<'a>(
        &self,
        key: KeyHash,
        settled: impl Iterator<Item = &'a Settled>,
    ) -> Option<Blockers> {
        let empty = Blockers::default();
        let committed = self.keys.get(&key).map_or(&empty, |state| &state.committed);
        let mut after = committed.clone();
        settled.for_each(|settled| update_blockers(&mut after, settled));
        (after != *committed || self.outdated.contains_key(&key)).then_some(after)
    }

    /// `stored` is the offset of the record's entry in the state topic, if it is held.
    pub(crate) fn on_committed(
        &mut self,
        key: KeyHash,
        settled: &Settled,
        stored: Option<Offset>,
        order: &OrderPolicy,
    ) {
        self.stored = self.stored_after([settled]);
        if !self.is_affected(key, settled) {
            return;
        }
        // The key may be gone already, if a later record has cleared the blocker that this one
        // added.
        let state = self.keys.entry(key).or_default();
        update_blockers(&mut state.committed, settled);
        if state.committed.in_tiers() && state.name.is_empty() {
            let name = order.key_of(&settled.envelope).unwrap_or_default();
            state.name = Bytes::copy_from_slice(name);
        }
        if let Some(position) = settled.read_from.held_position() {
            let released = HeldStage::Released(settled.id.offset);
            if state
                .records
                .get(&position)
                .is_some_and(|record| record.stage == released)
                && let Some(gone) = state.records.remove(&position)
            {
                self.on_removed(key, position, &gone);
            }
        }
        let Some(state) = self.keys.get_mut(&key) else {
            return;
        };
        if let Disposition::Hold { position, .. } = settled.fate
            && let Some(record) = state.records.get_mut(&position)
            && record.stage == HeldStage::Settled
        {
            record.stage = HeldStage::Held;
            // A recreated state topic repeats offsets, and each offset must identify one record.
            if let Some(offset) = stored
                && stored > self.last_stored
            {
                self.last_stored = stored;
                record.body = HeldBytes::At {
                    offset,
                    weight: settled.envelope.weight(),
                };
                // Such a record is decoded again when it is reloaded.
                if !matches!(
                    HeldFate::of(&settled.envelope),
                    Some(HeldFate::Unreadable { .. })
                ) {
                    self.cache.keep(offset, Arc::clone(&settled.envelope));
                }
            }
        }
        self.ready.insert(key);
        self.prune(key);
    }

    /// Recomputes the blockers of a key after a fate has changed. `settled` are its uncommitted
    /// records, in order.
    pub(crate) fn rebuild_blockers<'a>(
        &mut self,
        key: KeyHash,
        settled: impl Iterator<Item = &'a Settled>,
    ) {
        let Some(state) = self.keys.get_mut(&key) else {
            return;
        };
        let mut blockers = state.committed.clone();
        settled.for_each(|settled| update_blockers(&mut blockers, settled));
        state.blockers = blockers;
        self.ready.insert(key);
        self.prune(key);
    }

    /// An uncommitted hold writes another form of its record.
    pub(crate) fn replace_body(&mut self, (key, position): HeldAt, envelope: Arc<Envelope>) {
        if let Some(record) = self.record(key, position) {
            record.body = HeldBytes::Here(envelope);
        }
    }

    /// Undoes an uncommitted hold.
    pub(crate) fn cancel_hold(&mut self, key: KeyHash, position: i64) {
        if let Some(state) = self.keys.get_mut(&key)
            && state
                .records
                .get(&position)
                .is_some_and(|record| record.stage == HeldStage::Settled)
            && let Some(gone) = state.records.remove(&position)
        {
            self.on_removed(key, position, &gone);
            self.prune(key);
        }
    }

    fn on_removed(&mut self, key: KeyHash, position: i64, record: &HeldRecord) {
        self.ages.remove(record.timestamp);
        self.gaps.forget((key, position));
        self.count = self.count.saturating_sub(1);
    }

    /// How many records are held.
    pub(crate) const fn count(&self) -> usize {
        self.count
    }

    /// How many records are in the state topic once these are committed.
    pub(super) fn stored_after<'a>(&self, settled: impl IntoIterator<Item = &'a Settled>) -> usize {
        let change = |settled: &Settled| {
            isize::from(settled.fate.hold_position().is_some())
                - isize::from(settled.read_from.held_position().is_some())
        };
        self.stored
            .saturating_add_signed(settled.into_iter().map(change).sum())
    }

    /// Updates whether a key is full, and removes it if it has no records and no blockers.
    fn prune(&mut self, key: KeyHash) {
        let held = self.keys.get(&key).map_or(0, |state| state.records.len());
        if self.per_key.is_some_and(|most| held >= most) {
            self.full.insert(key);
        } else {
            self.full.remove(&key);
        }
        if self.keys.get(&key).is_some_and(KeyState::is_empty) {
            self.keys.remove(&key);
            self.ready.remove(&key);
        }
    }

    /// The key may have a record to release.
    pub(crate) fn wake(&mut self, key: KeyHash) {
        if self.keys.contains_key(&key) {
            self.ready.insert(key);
        }
    }

    pub(crate) fn pop_ready(&mut self) -> Option<KeyHash> {
        self.ready.pop_first()
    }

    /// The position of the next record to release for a key. Under a contiguous guard, `next` is
    /// the expected version.
    pub(crate) fn next_release(
        &self,
        key: KeyHash,
        is_contiguous: bool,
        next: Option<Version>,
    ) -> Option<i64> {
        let state = self.keys.get(&key)?;
        if is_contiguous {
            let is_held = |position: &i64| {
                state
                    .records
                    .get(position)
                    .is_some_and(|record| record.stage == HeldStage::Held)
            };
            let first = state
                .unreleased()
                .take_while(|(position, _)| next.is_none_or(|next| *position <= next.0))
                .find(|(_, stage)| *stage == HeldStage::Held)
                .map(|(position, _)| position);
            return first.or_else(|| self.gaps.expired(key).find(is_held));
        }
        // Strictly in order: the hold of the first record must be committed before any other is
        // released.
        let (position, stage) = state.unreleased().next()?;
        if stage != HeldStage::Held {
            return None;
        }
        state.blockers.waiting.is_empty().then_some(position)
    }

    /// Releases a held record to this offset of `Lane::Held`. An evicted record is queued
    /// for [`Self::start_reload`] instead.
    pub(crate) fn release(
        &mut self,
        (key, position): HeldAt,
        offset: Offset,
    ) -> Option<(Tenant, Arc<Envelope>)> {
        let state = self.keys.get_mut(&key)?;
        let first = state.unreleased().next();
        state.unreleased_from = first.map(|(position, _)| position);
        let record = state.records.get_mut(&position)?;
        let envelope = match &record.body {
            HeldBytes::Here(envelope) => Arc::clone(envelope),
            HeldBytes::At { offset, .. } => {
                let Some(envelope) = self.cache.take(*offset) else {
                    self.reload.wanted.insert(*offset, (key, position));
                    return None;
                };
                envelope
            }
        };
        record.stage = HeldStage::Released(offset);
        Some((record.tenant.clone(), envelope))
    }

    fn record(&mut self, key: KeyHash, position: i64) -> Option<&mut HeldRecord> {
        self.keys.get_mut(&key)?.records.get_mut(&position)
    }

    /// Holds a released record again, unchanged.
    pub(crate) fn cancel_release(&mut self, key: KeyHash, position: i64) {
        let record = self.record(key, position);
        if let Some(record) = record.filter(|record| matches!(record.stage, HeldStage::Released(_)))
        {
            record.stage = HeldStage::Held;
            self.keys.entry(key).or_default().on_held(position);
        }
    }

    /// Whether any key is at its limit of held records, so that the source must pause.
    pub(crate) fn is_full(&self) -> bool {
        !self.full.is_empty()
    }
}
