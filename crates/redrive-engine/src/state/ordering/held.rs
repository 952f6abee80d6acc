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

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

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
use redrive_core::state::{Blockers, GivenUp, HeldEntry};
use redrive_core::time::Timestamp;
use reload::ReloadQueue;
use table::KeyTable;

mod ages;
mod blocking;
mod cache;
pub(crate) mod gaps;
pub(crate) mod given_up;
pub(crate) mod orphans;
mod reload;
mod table;

/// An item of a `BTreeMap` that has a key hash and two more words, with a short name.
const LISTED_KEY_BYTES: usize = 96;

#[derive(Debug, Default)]
pub(crate) struct HeldRecords {
    keys: KeyTable,
    /// The gaps before held versions.
    pub(crate) gaps: Gaps,
    /// Keys that may have a record to release.
    ready: BTreeSet<KeyHash>,
    /// How many held records are in the state topic.
    stored: usize,
    pub(crate) ages: Ages,
    pub(crate) cache: HeldRecordCache,
    /// The offset of the last held record in the state topic.
    last_stored: Option<Offset>,
    reload: ReloadQueue,
    pub(crate) orphan_check: Option<OrphanCheck>,
    /// Keys whose entry in the state topic lists other blockers than [`KeyState::committed`], with
    /// their bytes.
    outdated: BTreeMap<KeyHash, Bytes>,
    /// The retries that an orphan check has not found, and that block their keys until they are
    /// dead letters.
    lost_retries: BTreeMap<KeyHash, Origin>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct KeyState {
    /// A node has room for eleven records, and most keys have one.
    pub(crate) records: BTreeMap<i64, Box<HeldRecord>>,
    /// All records before this position are released. A transaction can have thousands of those.
    unreleased_from: Option<i64>,
    /// The blockers after all settled records.
    pub(crate) blockers: Blockers,
    /// The blockers as the state topic has them.
    pub(crate) committed: Blockers,
    /// The bytes of the order key, while one of its records is in a tier.
    name: Bytes,
    /// Whether its records count as waiting behind a stop.
    is_stopped: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct HeldRecord {
    pub(crate) stage: HeldStage,
    body: HeldBytes,
    /// The [`fingerprint`] of its value under a contiguous guard, and otherwise 0.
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

    /// Removes the record at this position, if it is in this stage.
    fn remove_in(&mut self, position: i64, stage: HeldStage) -> Option<Box<HeldRecord>> {
        self.records
            .get(&position)
            .filter(|record| record.stage == stage)?;
        self.records.remove(&position)
    }

    /// The record at this position is held, for the first time or again.
    fn on_held(&mut self, position: i64) {
        self.unreleased_from = self.unreleased_from.min(Some(position));
    }

    /// The bytes of the order key, if it waits for a committed retry.
    pub(crate) fn name_while_retrying(&self) -> Option<&[u8]> {
        self.committed.has_retries().then_some(&*self.name)
    }

    pub(crate) fn has_unreleased(&self) -> bool {
        // Records are released in the order of their positions.
        let last = self.records.last_key_value();
        last.is_some_and(|(_, record)| !matches!(record.stage, HeldStage::Released(_)))
    }

    /// Whether a new record would be parked, even if the key is not stopped.
    pub(super) fn parks_arrivals(&self) -> bool {
        self.blockers.has_retries() || self.has_unreleased()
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
            .map_or(0, |(last, _)| last.saturating_add(1).max(0))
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
            keys: KeyTable::new(seed, per_key),
            ..Self::default()
        }
    }

    /// Adds a record that was read from the state topic. `due` is that of its gap. Its key is not woken.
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
            tag: due.map_or(0, |_| tag),
            timestamp,
            tenant: Tenant::default(),
            is_inherited: true,
        };
        self.keys.change(key, |state| {
            state.on_held(position);
            state.records.insert(position, Box::new(record));
        });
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
        self.keys.change(key, |state| {
            state.name = name;
            state.committed = blockers.clone();
            state.blockers = blockers;
        });
    }

    /// A key that only waits is unpacked for each call.
    pub(crate) fn get(&self, key: KeyHash) -> Option<Cow<'_, KeyState>> {
        self.keys.get(key)
    }

    /// The position of the last record of a key, unless that is released.
    pub(crate) fn last_unreleased(&self, key: KeyHash) -> Option<i64> {
        let state = self.keys.get(key).filter(|state| state.has_unreleased())?;
        state.records.last_key_value().map(|(last, _)| *last)
    }

    pub(crate) fn committed_blockers(&self, key: KeyHash) -> Option<Blockers> {
        Some(self.keys.get(key)?.committed.clone())
    }

    pub(crate) fn given_up(&self, key: KeyHash) -> Option<GivenUp> {
        self.keys.get(key)?.blockers.given_up.clone()
    }

    /// Whether there are keys, and all that they have left are deferred records that were given up.
    pub(crate) fn has_only_given_up(&self) -> bool {
        self.has_keys() && !self.keys.has_waiting_key()
    }

    /// Lowers the bounds of what a key has given up to the records that a restore has found.
    /// `deferred_through` returns its last deferred record up to an offset.
    pub(crate) fn trim_given_up(
        &mut self,
        key: KeyHash,
        name: Bytes,
        deferred_through: impl FnOnce(Offset) -> Option<Offset>,
    ) {
        let Some(stored) = self.given_up(key) else {
            return;
        };
        self.keys.change(key, |state| {
            let held_through = |last| Some(*state.records.range(..=last).next_back()?.0);
            let left = GivenUp {
                last_held: stored.last_held.and_then(held_through),
                last_deferred: stored.last_deferred.and_then(deferred_through),
                behind: stored.behind.clone(),
            };
            if left != stored {
                state.committed.given_up = left.unless_finished();
                state.blockers = state.committed.clone();
                self.outdated.insert(key, name);
            }
        });
    }

    pub(crate) fn on_settled(&mut self, key: KeyHash, settled: &Settled, is_contiguous: bool) {
        if let Disposition::Hold { position, due } = settled.fate {
            let value = settled.envelope.value.as_deref();
            let record = HeldRecord {
                stage: HeldStage::Settled,
                body: HeldBytes::Here(Arc::clone(&settled.envelope)),
                tag: if is_contiguous { fingerprint(value) } else { 0 },
                timestamp: settled.envelope.origin_timestamp,
                tenant: settled.tenant.clone(),
                is_inherited: false,
            };
            self.ages.add(record.timestamp);
            let gone = self.keys.change(key, |state| {
                state.on_held(position);
                state.records.insert(position, Box::new(record))
            });
            if let Some(gone) = gone {
                self.on_removed(key, position, &gone);
            }
            if is_contiguous {
                self.gaps.open((key, position), due);
            }
        }
        if self.is_affected(key, settled) {
            self.keys
                .change(key, |state| update_blockers(&mut state.blockers, settled));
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
        let gives_up =
            matches!(&settled.fate, Disposition::Answered(reply) if reply.given_up.is_some());
        waits || gives_up || settled.dead_predecessor.is_some() || self.keys.contains(key)
    }

    /// The blockers of a key once these records are committed; `None` if the state topic needs no
    /// update. The records must be in the order in which they were settled.
    pub(crate) fn blockers_after<'a>(
        &self,
        key: KeyHash,
        settled: impl Iterator<Item = &'a Settled>,
    ) -> Option<Blockers> {
        let empty = Blockers::default();
        let state = self.keys.get(key);
        let committed = state.as_deref().map_or(&empty, |state| &state.committed);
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
        let released = settled.read_from.held_position();
        let gone = self.keys.change(key, |state| {
            update_blockers(&mut state.committed, settled);
            if state.committed.in_tiers() && state.name.is_empty() {
                let name = order.key_of(&settled.envelope).unwrap_or_default();
                state.name = Bytes::copy_from_slice(name);
            }
            state.remove_in(released?, HeldStage::Released(settled.id.offset))
        });
        if let Some((position, gone)) = released.zip(gone) {
            self.on_removed(key, position, &gone);
        }
        if let Some(position) = settled.fate.hold_position() {
            self.on_hold_committed((key, position), &settled.envelope, stored);
        }
        self.wake(key);
    }

    fn on_hold_committed(
        &mut self,
        (key, position): HeldAt,
        envelope: &Arc<Envelope>,
        stored: Option<Offset>,
    ) {
        // A recreated state topic repeats offsets, and each offset must identify one record.
        let stored = stored.filter(|offset| Some(*offset) > self.last_stored);
        let stored = self.keys.change(key, |state| {
            let record = state.records.get_mut(&position);
            let record = record.filter(|record| record.stage == HeldStage::Settled)?;
            record.stage = HeldStage::Held;
            record.body = HeldBytes::At {
                offset: stored?,
                weight: envelope.weight(),
            };
            stored
        });
        let Some(offset) = stored else {
            return;
        };
        self.last_stored = stored;
        // Such a record is decoded again when it is reloaded.
        if !matches!(HeldFate::of(envelope), Some(HeldFate::Unreadable { .. })) {
            self.cache.keep(offset, Arc::clone(envelope));
        }
    }

    /// Recomputes the blockers of a key after a fate has changed. `settled` are its uncommitted
    /// records, in order.
    pub(crate) fn rebuild_blockers<'a>(
        &mut self,
        key: KeyHash,
        settled: impl Iterator<Item = &'a Settled>,
    ) {
        if !self.keys.contains(key) {
            return;
        }
        self.keys.change(key, |state| {
            state.blockers = state.committed.clone();
            settled.for_each(|settled| update_blockers(&mut state.blockers, settled));
        });
        self.wake(key);
    }

    /// An uncommitted hold writes another form of its record.
    pub(crate) fn replace_body(&mut self, (key, position): HeldAt, envelope: Arc<Envelope>) {
        self.keys.change(key, |state| {
            if let Some(record) = state.records.get_mut(&position) {
                record.body = HeldBytes::Here(envelope);
            }
        });
    }

    /// Undoes an uncommitted hold.
    pub(crate) fn cancel_hold(&mut self, key: KeyHash, position: i64) {
        let remove = |state: &mut KeyState| state.remove_in(position, HeldStage::Settled);
        if let Some(gone) = self.keys.change(key, remove) {
            self.on_removed(key, position, &gone);
        }
    }

    fn on_removed(&mut self, key: KeyHash, position: i64, record: &HeldRecord) {
        self.ages.remove(record.timestamp);
        self.gaps.forget((key, position));
    }

    /// How many records are held.
    pub(crate) const fn count(&self) -> usize {
        self.keys.records()
    }

    /// How many of them have keys that are [stopped](Self::set_stopped).
    pub(crate) const fn count_behind_stops(&self) -> usize {
        self.keys.records_behind_stops()
    }

    /// It is forgotten while the key has no records and no blockers.
    pub(super) fn set_stopped(&mut self, key: KeyHash, is_stopped: bool) {
        self.keys.change(key, |state| state.is_stopped = is_stopped);
    }

    /// Includes every key that has stopped parking new records since the last call.
    pub(crate) fn take_freed(&mut self) -> Vec<KeyHash> {
        std::mem::take(&mut self.keys.freed)
    }

    /// Lets keys that only wait take this much more memory, which makes them faster to use.
    pub(crate) fn set_slack(&mut self, bytes: usize) {
        self.keys.set_slack(bytes);
    }

    /// About how much memory the keys and the index of their records take, without the cache.
    pub(crate) fn bytes(&self) -> usize {
        let listed = self.outdated.len() + self.lost_retries.len() + self.reload.wanted.len();
        self.keys.bytes()
            + self.gaps.bytes()
            + self.ages.bytes()
            + self.orphan_check.as_ref().map_or(0, OrphanCheck::bytes)
            + listed * LISTED_KEY_BYTES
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

    /// The key may have a record to release.
    pub(crate) fn wake(&mut self, key: KeyHash) {
        if self.keys.contains(key) {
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
        let state = self.keys.get(key)?;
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
        (!state.blockers.precede(position)).then_some(position)
    }

    /// Releases a held record to this offset of `Lane::Held`. An evicted record is queued
    /// for [`Self::start_reload`] instead.
    pub(crate) fn release(
        &mut self,
        (key, position): HeldAt,
        offset: Offset,
    ) -> Option<(Tenant, Arc<Envelope>)> {
        self.keys.change(key, |state| {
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
        })
    }

    /// Holds a released record again, unchanged.
    pub(crate) fn cancel_release(&mut self, key: KeyHash, position: i64) {
        self.keys.change(key, |state| {
            if let Some(record) = state.records.get_mut(&position)
                && matches!(record.stage, HeldStage::Released(_))
            {
                record.stage = HeldStage::Held;
                state.on_held(position);
            }
        });
    }

    /// Whether any key is at its limit of held records, so that the source must pause.
    pub(crate) fn is_full(&self) -> bool {
        self.keys.has_full_key()
    }
}
