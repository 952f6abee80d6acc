//! The keys of a task: which record owns each, and their versions and held records.

use std::collections::VecDeque;
#[cfg(test)]
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use redrive_core::config::policy::{OrderKey, OrderPolicy, Policy};
use redrive_core::operator::case::CaseId;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::{input, job};
use redrive_core::record::position::{Offset, Partition};
use redrive_core::state::guard::{KeyHash, KeyHasher};
use redrive_core::state::repartition::{Placed, Turn};
use redrive_core::state::{EarlierBases, Keys};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Restored;
use redrive_core::worker::status::KeyStatus;

use self::held::orphans::OrphanCheck;
use self::offsets::OffsetVersions;
use self::stops::Stops;
use self::store::KeyStore;
use self::tails::Tails;
use crate::delivery::{LaneOffset, Settled};
use crate::output::SourceWait;

pub(crate) mod attempts;
pub(crate) mod clock;
pub(crate) mod expiry;
pub(crate) mod held;
pub(crate) mod offsets;
pub(crate) mod source_index;
pub(crate) mod stops;
pub(crate) mod store;
pub(crate) mod tails;
pub(crate) mod waiting;

/// The order of keys in one task.
#[derive(Debug)]
pub(crate) struct KeyOrder {
    /// The keys that have an owner, each with the records that queue behind it.
    pub(crate) active_keys: HashMap<KeyHash, VecDeque<LaneOffset>, FixedState>,
    hasher: KeyHasher,
    seed: u64,
    /// `None` if the pipeline keeps no state for its keys.
    pub(crate) store: Option<Box<KeyStore>>,
    /// The calls of [`Self::key_of`], as a measure of work.
    #[cfg(test)]
    pub(crate) lookups: AtomicUsize,
}

impl KeyOrder {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            active_keys: HashMap::with_hasher(FixedState::with_seed(seed)),
            hasher: KeyHasher::new(seed),
            seed,
            store: None,
            #[cfg(test)]
            lookups: AtomicUsize::new(0),
        }
    }

    pub(crate) fn restore(
        &mut self,
        mut keys: Keys,
        found: &Restored,
        first_deferred: Option<Offset>,
        policy: &Policy,
        now: Timestamp,
    ) {
        // The pipeline may replace others, whose versions the handler has.
        if let Some(state) = keys.offsets.as_mut()
            && policy.sources.is_some()
        {
            state.has_history = true;
        }
        let offsets = keys.offsets.as_ref().map(|state| {
            let base = found.offset_base(state, &policy.source, Some(now));
            OffsetVersions {
                base,
                earlier: EarlierBases::resume(found, state, &policy.source, base, first_deferred),
                is_saved: state.stored == Some(base),
                forgotten: state.forgotten,
            }
        });
        let tails = policy.order.stops_overtaken_replays().then(|| {
            let epoch = found.order_epoch(&keys, now);
            let stored = std::mem::take(&mut keys.tails);
            Tails::new(epoch, stored, |name| keys.versions.hash(name))
        });
        let store = KeyStore::new(keys, offsets, tails, policy, self.seed);
        self.store = Some(Box::new(store));
    }

    pub(crate) fn tails(&self) -> Option<&Tails> {
        self.store.as_ref()?.tails.as_ref()
    }

    pub(crate) fn tails_mut(&mut self) -> Option<&mut Tails> {
        self.store.as_mut()?.tails.as_mut()
    }

    /// Whether the state topic has entries that the next transaction deletes.
    pub(crate) fn has_obsolete_entries(&self) -> bool {
        self.store
            .as_ref()
            .is_some_and(|store| !store.obsolete.is_empty())
    }

    /// Whether offsets have a base that the state topic does not have yet.
    pub(crate) fn has_new_base(&self) -> bool {
        let offsets = self.store.as_ref().and_then(|store| store.offsets.as_ref());
        offsets.is_some_and(|offsets| !offsets.is_saved)
    }

    /// The hash of a record's order key; `None` for a null key.
    pub(crate) fn key_of(&self, envelope: &Envelope, order: &OrderPolicy) -> Option<KeyHash> {
        #[cfg(test)]
        self.lookups.fetch_add(1, Ordering::Relaxed);
        let key = order.key_of(envelope)?;
        // The owner of the key may wait for the slot that this poll frees. Where records are parked,
        // the job keeps all others from owning the key.
        if self.store.is_none() && job::is_open(envelope) {
            return None;
        }
        Some(match &self.store {
            Some(store) => store.applied.hash(key),
            None => self.hasher.hash_for_turns(key),
        })
    }

    /// Whether a record in the window owns the key of this one.
    pub(crate) fn is_owned(&self, envelope: &Envelope, order: &OrderPolicy) -> bool {
        self.owned_key(envelope, order).is_some()
    }

    /// The hash of a record's key, if a record in the window owns that.
    pub(crate) fn owned_key(&self, envelope: &Envelope, order: &OrderPolicy) -> Option<KeyHash> {
        self.key_of(envelope, order)
            .filter(|key| self.has_owner(*key))
    }

    pub(crate) fn has_owner(&self, key: KeyHash) -> bool {
        self.active_keys.contains_key(&key)
    }

    /// The records that queue behind the active record of their key.
    pub(crate) fn queued(&self) -> impl Iterator<Item = LaneOffset> {
        self.active_keys.values().flatten().copied()
    }

    /// The number of records that queue behind the active record of this one's key.
    pub(crate) fn queue_length(&self, envelope: &Envelope, order: &OrderPolicy) -> usize {
        let queue = self
            .key_of(envelope, order)
            .and_then(|key| self.active_keys.get(&key));
        queue.map_or(0, VecDeque::len)
    }

    /// The hash of a source record's key, if the record would be parked and there is no room for that.
    pub(crate) fn overfull_key(&self, envelope: &Envelope, policy: &Policy) -> Option<KeyHash> {
        let order = &policy.order;
        let is_any_blocked = |store: &KeyStore| store.held.has_keys() || !store.stops.is_empty();
        if !order.parks() || !self.store.as_deref().is_some_and(is_any_blocked) {
            return None;
        }
        self.key_of(envelope, order)
            .filter(|key| self.has_no_room_to_park(*key, policy))
    }

    /// Whether a new record of this key would be parked, and should be deferred instead.
    pub(crate) fn has_no_room_to_park(&self, key: KeyHash, policy: &Policy) -> bool {
        let store = self.store.as_deref();
        let Some(store) = store.filter(|store| store.mode.parks()) else {
            return false;
        };
        // Once it is held, a record that was given up would extend the backlog over the later arrivals
        // that are held before it.
        if store
            .held
            .given_up(key)
            .is_some_and(|given_up| given_up.last_deferred.is_some())
        {
            return store.would_park(key);
        }
        // Under `strict`, a deferred record stays in the source, whose retention may end before its wait does.
        let has_room =
            || policy.order.is_strict() || store.has_room(key, policy.order.held.per_key);
        store.would_park(key) && (self.has_room_for_no_key(policy) || !has_room())
    }

    /// The only keys that can have got room to park since the last call. `None` if any can.
    pub(crate) fn take_keys_with_room(&mut self, policy: &Policy) -> Option<Vec<KeyHash>> {
        let freed = self.store.as_deref_mut()?.held.take_freed();
        self.has_room_for_no_key(policy).then_some(freed)
    }

    fn has_room_for_no_key(&self, policy: &Policy) -> bool {
        self.store.as_deref().is_some_and(|store| {
            // The held records of a stopped tenant would be written once more when they are released.
            let prefers_deferral = policy.tenants.is_some()
                && !policy.order.is_strict()
                && store.held.count() >= policy.deferral.parked.min(policy.order.held.per_key / 2);
            store.worker_is_full || prefers_deferral
        })
    }

    /// Whether any key has blockers or held records.
    pub(crate) fn has_waiting_keys(&self) -> bool {
        self.store
            .as_ref()
            .is_some_and(|store| store.held.has_keys())
    }

    /// Returns the blockers that a scan of the tiers must confirm.
    pub(crate) fn start_scan(&mut self) -> Option<OrphanCheck> {
        Some(self.store.as_mut()?.held.start_scan())
    }

    /// Removes the blockers that a scan has not confirmed.
    pub(crate) fn finish_scan(&mut self, unconfirmed: &OrphanCheck) {
        if let Some(store) = &mut self.store {
            store.held.remove_unseen(unconfirmed);
        }
    }

    /// Whether blockers or attempted versions have changes that no transaction has taken.
    pub(crate) fn has_unwritten_changes(&self) -> bool {
        let store = self.store.as_deref();
        store.is_some_and(|store| store.held.outdated().len() > 0 || store.attempts.has_changes())
    }

    pub(crate) fn stops_mut(&mut self) -> Option<&mut Stops> {
        Some(&mut self.store.as_mut()?.stops)
    }

    pub(crate) fn held_behind_stops(&self) -> usize {
        let store = self.store.as_deref();
        store.map_or(0, |store| store.held.count_behind_stops())
    }

    pub(crate) fn has_unread_tier(&self) -> bool {
        self.store
            .as_ref()
            .is_some_and(|store| store.has_unread_tier)
    }

    pub(crate) fn cancel_orphan_check(&mut self) {
        if let Some(store) = &mut self.store {
            store.held.orphan_check = None;
        }
    }

    /// Whether records can be held behind their key.
    pub(crate) fn holds_records(&self) -> bool {
        self.store.as_ref().is_some_and(|store| store.mode.holds())
    }

    /// Whether the source is paused until held records are released, or keys continue.
    pub(crate) fn pauses_source(&self) -> bool {
        self.store.as_ref().is_some_and(|store| store.is_at_limit)
    }

    /// Whether no further keys may be blocked.
    pub(crate) fn lacks_memory(&self) -> bool {
        self.store.as_ref().is_some_and(|store| store.lacks_memory)
    }

    /// How the last round has placed the keys.
    pub(crate) fn placed(&self) -> Option<Placed> {
        self.store.as_deref()?.placed
    }

    pub(crate) fn turn_of(&self, envelope: &Envelope, order: &OrderPolicy) -> Option<Turn> {
        self.store.as_deref()?.turn_of(envelope, order)
    }

    pub(crate) fn has_turns(&self) -> bool {
        let store = self.store.as_deref();
        store.is_some_and(|store| !store.turns.is_empty())
    }

    /// Whether a growth of the source has given a record's key to another task than this one.
    pub(crate) fn is_elsewhere(
        &self,
        task: Partition,
        envelope: &Envelope,
        policy: &Policy,
    ) -> bool {
        let by = &policy.order.key;
        if policy.sources.is_some() || *by == OrderKey::Partition {
            return false;
        }
        let (Some(store), Some(key)) =
            (self.store.as_deref(), by.placed_by(envelope.key.as_deref()))
        else {
            return false;
        };
        store
            .placed
            .is_some_and(|placed| !store.turns.has_key(placed, task, key))
    }

    pub(crate) fn set_source_wait(&mut self, wait: Option<SourceWait>) {
        if let Some(store) = &mut self.store {
            store.source_waits = wait.is_some();
        }
    }

    /// Whether a settled record depends on one that does not precede it in its own lane.
    pub(crate) fn has_cross_lane_dependencies(&self) -> bool {
        self.store
            .as_ref()
            .is_some_and(|store| store.cross_lane_dependencies > 0)
    }

    /// Whether a settled record can be evaluated again, which makes it unsettled.
    pub(crate) const fn can_reevaluate(&self) -> bool {
        self.store.is_some()
    }

    pub(crate) fn has_nothing_to_release(&self) -> bool {
        self.store.as_ref().is_none_or(|store| store.held.is_idle())
    }

    /// Whether the key of this record is blocked by a retry with the same position.
    pub(crate) fn is_blocker(&self, envelope: &Envelope, order: &OrderPolicy) -> bool {
        let state = self
            .store
            .as_ref()
            .and_then(|store| store.held.get(self.key_of(envelope, order)?));
        state.is_some_and(|state| state.blockers.waits(&input::position(envelope)))
    }

    /// Whether a record waits in a tier only because a contiguous guard had no room to hold it.
    ///
    /// Such a record goes to the guard without being deferred first, since its version gives its
    /// order. These records return in every round of the tier, so their key would always have a
    /// deferred record. Its gaps would never time out, and its deferred source records would starve.
    pub(crate) fn is_set_aside(&self, envelope: &Envelope, order: &OrderPolicy) -> bool {
        envelope.gap_due.is_some()
            && order.gap_timeout().is_some()
            && !self.is_blocker(envelope, order)
    }

    /// The bytes of the held records that are in memory.
    pub(crate) fn held_bytes(&self) -> usize {
        let store = self.store.as_deref();
        store.map_or(0, |store| store.held.cache.bytes())
    }

    pub(crate) fn is_stopped_by(&self, case: &CaseId) -> bool {
        let store = self.store.as_deref();
        store.is_some_and(|store| store.stops.key_of(case).is_some())
    }

    pub(crate) fn held_behind(&self, key: KeyHash) -> usize {
        let state = self.store.as_deref().and_then(|store| store.held.get(key));
        state.map_or(0, |state| state.records.len())
    }

    /// The bytes of the blocked and stopped keys, of the index of their held records, and of the tails.
    pub(crate) fn key_bytes(&self) -> usize {
        let store = self.store.as_deref();
        store.map_or(0, |store| store.key_use().total_bytes())
    }

    pub(crate) fn status(&self) -> Option<KeyStatus> {
        self.store.as_deref().map(|store| KeyStatus {
            versions: match store.offsets {
                Some(_) => store.attempts.len(),
                None => store.applied.len(),
            },
            held: store.held.count(),
            oldest_held: store.held.ages.oldest(),
        })
    }

    pub(crate) fn has_tombstones(&self) -> bool {
        !self.tombstones().is_empty()
    }

    /// The order keys that the open transaction deletes.
    pub(crate) fn tombstones(&self) -> &[Bytes] {
        let pass = self.store.as_ref().and_then(|store| store.expiry.as_ref());
        pass.map_or(&[], |pass| &pass.tombstones)
    }

    pub(crate) fn on_commit_aborted(&mut self) {
        if let Some(store) = &mut self.store {
            store.attempts.on_aborted();
        }
        if let Some(tails) = self.tails_mut() {
            tails.on_aborted();
        }
    }

    pub(crate) fn is_clock_save_due(&self) -> bool {
        self.store
            .as_ref()
            .is_some_and(|store| store.needs_clock_save)
    }

    /// How many held records the state topic has once these records are committed.
    pub(crate) fn held_after<'a>(&self, taken: impl Iterator<Item = &'a Settled>) -> usize {
        self.store
            .as_ref()
            .map_or(0, |store| store.held.stored_after(taken))
    }

    pub(crate) const fn hasher(&self) -> KeyHasher {
        self.hasher
    }
}
