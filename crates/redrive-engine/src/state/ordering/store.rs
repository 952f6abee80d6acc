//! The state of a task's keys: applied versions, uncommitted versions and held records.

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use hashbrown::hash_map::Entry as MapEntry;
use redrive_core::admission::{BlockedBy, KeyView, is_current, is_forced};
use redrive_core::config::policy::{OrderMode, OrderPolicy, Policy};
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::job;
use redrive_core::state::guard::{Entry, KeyHash, Version, VersionTable, fingerprint};
use redrive_core::state::repartition::{Access, Placed, Turn, Turns};
use redrive_core::state::{
    DeadPredecessor, GuardKey, Keys, SourceOrder, Stop, applied_key, blockers_key, stop_key,
};
use redrive_core::time::Monotonic;

use super::attempts::{AttemptedVersions, Unapplied};
use super::clock::GapClock;
use super::expiry::ExpiryPass;
use super::held::{HeldRecords, KeyState};
use super::offsets::OffsetVersions;
use super::source_index::SourceIndex;
use super::stops::Stops;
use super::tails::Tails;
use super::waiting::WaitingCalls;
use crate::delivery::{Disposition, Effect, LaneOffset, Settled};
use crate::memory::KeyUse;

#[derive(Debug)]
pub(crate) struct KeyStore {
    /// If it holds records, those of a key are committed in the order in which they were settled.
    pub(crate) mode: OrderMode,
    /// The newest committed version of each key. Empty if versions are offsets.
    pub(crate) applied: Box<VersionTable>,
    /// Present if versions are offsets.
    pub(crate) offsets: Option<OffsetVersions>,
    /// Present if overtaken replays are stopped.
    pub(crate) tails: Option<Tails>,
    /// Present while replays are searched for in the source.
    pub(crate) source_index: Option<SourceIndex>,
    /// How the keys were placed when the source last grew.
    pub(crate) placed: Option<Placed>,
    /// The keys that have a settled, uncommitted record.
    pub(crate) staged: HashMap<KeyHash, Staged, FixedState>,
    /// Empty unless the guard is `latest`.
    pub(crate) attempts: AttemptedVersions,
    /// Present if tombstones take the next version. Includes settled, uncommitted records.
    pub(crate) source_order: Option<SourceOrder>,
    pub(crate) waiting: WaitingCalls,
    /// How many settled records depend on one that does not precede them in their lane.
    pub(crate) cross_lane_dependencies: usize,
    /// Empty if the mode holds no records.
    pub(crate) held: HeldRecords,
    /// Empty unless the guard is `strict`.
    pub(crate) stops: Stops,
    /// What the worker's memory budget has counted for this task.
    pub(crate) counted: KeyUse,
    /// Whether the worker has reached its limit of held records, or of the memory for keys.
    pub(crate) worker_is_full: bool,
    /// The keys that have not reached their final task since the source has grown.
    pub(crate) turns: Turns,
    /// Whether the task reads no further source record until its keys have moved.
    pub(crate) source_waits: bool,
    /// Whether the source is paused at a limit of held records or of memory.
    pub(crate) is_at_limit: bool,
    /// Whether that is the limit of memory.
    pub(crate) lacks_memory: bool,
    pub(crate) clock: GapClock,
    /// The next transaction saves the clock.
    pub(crate) needs_clock_save: bool,
    pub(crate) clock_timer_set: bool,
    pub(crate) gap_timer_at: Option<Monotonic>,
    pub(crate) orphan_timer_set: bool,
    /// Retries may wait in a tier that this worker does not read, where no orphan check finds them.
    pub(crate) has_unread_tier: bool,
    pub(crate) expiry: Option<ExpiryPass>,
    /// The keys of the state entries that the restore has ignored, until their deletion is committed.
    pub(crate) obsolete: Vec<Bytes>,
}

/// The last settled, uncommitted record of a key that later ones depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Staged {
    pub(crate) at: LaneOffset,
    /// The newest uncommitted effect on the key, if there is one.
    pub(crate) newest: Option<Entry>,
}

impl Staged {
    /// The record that the one at this offset must be committed with or after. A record that precedes
    /// it in its own lane is left out, since it is committed first anyway.
    fn dependency_of(&self, (lane, offset): LaneOffset) -> Option<LaneOffset> {
        let precedes = self.at.0 == lane && self.at.1 < offset;
        (!precedes).then_some(self.at)
    }
}

impl KeyStore {
    /// Builds the store from the content of the state topic.
    pub(crate) fn new(
        mut keys: Keys,
        offsets: Option<OffsetVersions>,
        tails: Option<Tails>,
        policy: &Policy,
        seed: u64,
    ) -> Self {
        let order = &policy.order;
        let mode = order.mode.clone();
        let obsolete = unblock_empty_keys(&mut keys, policy);
        let Keys {
            versions,
            held: records,
            blockers,
            stops: stopped,
            clock,
            has_unread_tier,
            latest,
            placed,
            turns,
            ..
        } = keys;
        let latest = latest.unwrap_or_default();
        let has_key_limit = mode.parks() && !order.is_strict();
        let per_key = has_key_limit.then_some(order.held.per_key);
        let mut stops = Stops::default();
        for (name, stop) in stopped.into_entries() {
            stops.set(versions.hash(&name), Some((name.into(), stop)));
        }
        let mut held = HeldRecords::new(seed, per_key);
        if mode.holds() {
            for ((name, position), entry) in records.into_entries() {
                let key = versions.hash(&name);
                // The timeout may have been shortened since.
                let due = order
                    .gap_timeout()
                    .map(|timeout| entry.due.min(clock.saturating_add(timeout)));
                held.restore((key, position), entry, due);
                if stops.contains(key) {
                    held.set_stopped(key, true);
                } else {
                    held.wake(key);
                }
            }
            for (key, blockers) in blockers.into_entries() {
                held.restore_blockers(versions.hash(&key), key.into(), blockers, &mode);
            }
        }
        Self {
            mode,
            applied: Box::new(versions),
            offsets,
            tails,
            source_index: None,
            placed,
            turns,
            staged: HashMap::with_hasher(FixedState::with_seed(seed)),
            attempts: AttemptedVersions::new(
                latest.attempts,
                latest.redundant,
                policy.partial_rows,
            ),
            source_order: latest.source_order,
            waiting: WaitingCalls::default(),
            cross_lane_dependencies: 0,
            held,
            stops,
            counted: KeyUse::default(),
            worker_is_full: false,
            source_waits: false,
            is_at_limit: false,
            lacks_memory: false,
            clock: GapClock::stopped_at(clock),
            needs_clock_save: false,
            clock_timer_set: false,
            gap_timer_at: None,
            orphan_timer_set: false,
            has_unread_tier,
            expiry: None,
            obsolete,
        }
    }

    /// What the blocked and stopped keys take now.
    pub(crate) fn key_use(&self) -> KeyUse {
        KeyUse {
            bytes: self.held.bytes() + self.stops.bytes(),
            records: self.held.count(),
            tail_bytes: self.tails.as_ref().map_or(0, Tails::bytes),
        }
    }

    /// Stores the stop that the state topic now has for a key. `None` releases the key.
    pub(crate) fn set_stop(&mut self, key: KeyHash, entry: Option<(Bytes, Stop)>) {
        self.held.set_stopped(key, entry.is_some());
        self.stops.set(key, entry);
        self.held.wake(key);
    }

    /// Whether a copy of this record can be among the unlisted retries of its key. It must differ from
    /// those that come to a blocked key for the first time.
    pub(crate) fn may_count(&self, envelope: &Envelope) -> bool {
        envelope.life.replay.is_none() && (self.mode == OrderMode::Strict || was_called(envelope))
    }

    /// Whether a new record of a key would be parked.
    pub(crate) fn would_park(&self, key: KeyHash) -> bool {
        let state = self.held.get(key);
        state.is_some_and(|state| state.parks_arrivals()) || self.stops.contains(key)
    }

    /// Present while other tasks have or expect records with this one's key.
    pub(crate) fn turn_of(&self, envelope: &Envelope, order: &OrderPolicy) -> Option<Turn> {
        self.turns.of(order.key.placed_by(envelope.key.as_deref()))
    }

    /// Whether a version that a record waits for may be in another task. With a custom partitioner, a key
    /// stays until a round has found a record of it elsewhere, which may never happen.
    pub(crate) fn may_lack_versions(&self, envelope: &Envelope, order: &OrderPolicy) -> bool {
        let has_next_task = self.placed.and_then(Placed::known_partitioner).is_some();
        self.turn_of(envelope, order)
            .is_some_and(|turn| has_next_task || turn.access != Access::Kept)
    }

    /// Whether a record's key is about to move. Its held records can move with it, and one in a tier cannot.
    pub(crate) fn is_moving(&self, envelope: &Envelope, order: &OrderPolicy) -> bool {
        self.source_waits || self.turn_of(envelope, order).is_some()
    }

    /// Whether one more record may be held behind a key that holds at most `per_key`.
    pub(crate) fn has_room(&self, key: KeyHash, per_key: usize) -> bool {
        let held = self.held.get(key).map_or(0, |state| state.records.len());
        !self.worker_is_full && held < per_key
    }

    /// Returns the newest version of a key, and the [dependency](Staged::dependency_of) of the record
    /// at this offset.
    pub(crate) fn newest(
        &self,
        key: KeyHash,
        at: LaneOffset,
    ) -> (Option<Entry>, Option<LaneOffset>) {
        let applied = || self.applied.get(key);
        match self.staged.get(&key) {
            Some(staged) => (staged.newest.or_else(applied), staged.dependency_of(at)),
            None => (applied(), None),
        }
    }

    /// What the admission of a record knows of its key. `position` is set if the record was held.
    pub(crate) fn view(
        &self,
        key: KeyHash,
        newest: Option<Entry>,
        envelope: &Envelope,
        position: Option<i64>,
    ) -> KeyView<'_> {
        let state = self.held.get(key);
        let state = state.as_deref();
        let is_stopped = self.stops.contains(key);
        let tails = self.tails.as_ref();
        KeyView {
            newest,
            attempts: self.attempts.get(key),
            source_order: self.source_order.as_ref().map(|order| (order, key)),
            retry: state.and_then(|KeyState { blockers, .. }| match position {
                Some(position) => blockers.precede(position).then_some(BlockedBy::Another),
                None if blockers.unlisted > 0 && self.may_count(envelope) => {
                    Some(BlockedBy::Itself)
                }
                None => BlockedBy::retry_in(blockers, envelope),
            }),
            stop: is_stopped
                .then(|| BlockedBy::itself_if(self.stops.is_replayed_by(key, envelope))),
            epoch: tails.map(|tails| tails.epoch),
            tail: tails.and_then(|tails| tails.get(key).copied()),
            has_earlier_held: state.is_some_and(|state| match position {
                Some(position) => state.has_unreleased_before(position),
                None => state.has_unreleased(),
            }),
        }
    }

    /// The newest version of a key, committed or not.
    pub(crate) fn newest_version(&self, key: KeyHash) -> Option<Version> {
        let staged = self.staged.get(&key).and_then(|staged| staged.newest);
        staged
            .or_else(|| self.applied.get(key))
            .map(|entry| entry.version)
    }

    /// Fills in what a newly settled record does to its key, and tracks that until the commit.
    pub(crate) fn stage(&mut self, settled: &mut Settled, order: &OrderPolicy) {
        let at = (settled.id.lane, settled.id.offset);
        settled.effect = self.effect_of(settled, order);
        settled.dead_predecessor = dead_predecessor(settled);
        if let Some(key) = settled.key
            && self.mode.holds()
        {
            // The records of a key are committed one after another, whatever their fates.
            let newest = settled.effect.map(|effect| effect.newest);
            settled.follows = match self.staged.entry(key) {
                MapEntry::Occupied(mut staged) => {
                    let newest = newest.or(staged.get().newest);
                    staged.insert(Staged { at, newest }).dependency_of(at)
                }
                MapEntry::Vacant(staged) => {
                    staged.insert(Staged { at, newest });
                    None
                }
            };
            self.held
                .on_settled(key, settled, self.mode.is_contiguous());
            if order.is_strict()
                && settled.fate.stops_key()
                && order.key_of(&settled.envelope).is_some()
            {
                self.stops.on_dead_letter(key, at);
            }
            if settled.fate.hold_position().is_some() && self.stops.get(key).is_some() {
                self.held.set_stopped(key, true);
            }
        } else if let Some(Effect { key, newest }) = settled.effect {
            self.staged.insert(
                key,
                Staged {
                    at,
                    newest: Some(newest),
                },
            );
        }
        self.cross_lane_dependencies = self
            .cross_lane_dependencies
            .saturating_add(usize::from(settled.follows.is_some()));
    }

    /// The record is no longer settled: it is committed, or is evaluated again.
    pub(crate) fn drop_dependency(&mut self, settled: &Settled) {
        self.cross_lane_dependencies = self
            .cross_lane_dependencies
            .saturating_sub(usize::from(settled.follows.is_some()));
    }

    /// Applies the effect of a committed record. Returns the previous entry of its key.
    pub(crate) fn apply(
        &mut self,
        at: LaneOffset,
        record: Unapplied<'_>,
        Effect { key, newest }: Effect,
    ) -> Option<Entry> {
        if self.offsets.is_some() {
            self.attempts.on_succeeded(record);
            self.unstage(key, at);
            return None;
        }
        let name = record.order.key_of(record.envelope)?;
        let before = self.applied.set(key, newest);
        if let Some(pass) = &mut self.expiry
            && (before.is_some_and(|before| before.version == newest.version)
                || self.attempts.get(key).is_some())
        {
            pass.renew(key);
        }
        self.attempts.on_applied(key, name, newest.version);
        self.unstage(key, at);
        before
    }

    /// The keys of the state entries that are deleted when an order key expires.
    pub(crate) fn entry_keys(&self, name: &[u8]) -> impl Iterator<Item = Bytes> {
        let key = self.applied.hash(name);
        let attempts = self.attempts.get(key).map(|_| GuardKey::Attempts(name));
        let late = self
            .source_order
            .as_ref()
            .and_then(|order| order.late.get(&key));
        let others = attempts
            .into_iter()
            .chain(late.map(|_| GuardKey::Late(name)));
        others.map(GuardKey::to_bytes).chain([applied_key(name)])
    }

    /// The entries of an expired key are deleted.
    pub(crate) fn forget(&mut self, name: &[u8]) {
        let key = self.applied.hash(name);
        self.applied.remove(key);
        self.attempts.forget(key);
        if let Some(order) = &mut self.source_order {
            order.applied.remove(key);
            order.late.remove(&key);
        }
    }

    /// The record at this offset is committed.
    pub(crate) fn unstage(&mut self, key: KeyHash, at: LaneOffset) {
        if let MapEntry::Occupied(staged) = self.staged.entry(key)
            && staged.get().at == at
        {
            staged.remove();
        }
    }

    /// How a settled record changes the version of its key once it is committed.
    fn effect_of(&self, settled: &Settled, order: &OrderPolicy) -> Option<Effect> {
        let key = settled.key?;
        let envelope = &settled.envelope;
        let version = envelope.version?;
        let newest = match &order.mode {
            OrderMode::None | OrderMode::Key | OrderMode::Strict => return None,
            OrderMode::Latest(_) => {
                // A replay that was forced past the guard does not move its key back.
                let is_forced_back = || {
                    envelope.life.replay.is_some()
                        && self
                            .newest_version(key)
                            .is_some_and(|newest| newest > version)
                };
                let is_applied = matches!(settled.fate, Disposition::Emit(_));
                if !is_applied || is_forced_back() {
                    return None;
                }
                let tag = match self.offsets {
                    None => fingerprint(envelope.value.as_deref()),
                    Some(_)
                        if is_forced(envelope)
                            && !is_current(
                                self.attempts.get(key),
                                settled.read_from.acts_as(settled.id.lane),
                                envelope,
                            ) =>
                    {
                        return None;
                    }
                    Some(_) => 0,
                };
                Entry::new(version, tag)
            }
            OrderMode::Contiguous(_) if !settled.in_sequence => return None,
            OrderMode::Contiguous(rules) => {
                let (known, _) = self.newest(key, (settled.id.lane, settled.id.offset));
                match settled.fate {
                    Disposition::Emit(_) | Disposition::Filtered => {
                        Entry::after_applying(known, version)
                    }
                    // It only starts the sequence, and the operator has given up no earlier version.
                    Disposition::Answered(_) if settled.cancels_source_record() => {
                        Entry::begun_with(version.next()?)?
                    }
                    Disposition::Answered(_) => Entry::after_skipping(known, version)?,
                    // The sequence starts with the first record that passes the guard, whatever its
                    // fate.
                    Disposition::Retry { .. }
                    | Disposition::Wait { .. }
                    | Disposition::Store { .. }
                    | Disposition::DeadLetter(_)
                        if known.is_none() =>
                    {
                        Entry::begun_with(rules.first.or(version))?
                    }
                    Disposition::Retry { .. }
                    | Disposition::Hop { .. }
                    | Disposition::Wait { .. }
                    | Disposition::Hold { .. }
                    | Disposition::Defer
                    | Disposition::Store { .. }
                    | Disposition::DeadLetter(_)
                    | Disposition::Drop(_) => return None,
                }
            }
        };
        Some(Effect { key, newest })
    }
}

/// Removes the blockers and the stops that 0.5.0 has stored for records with an empty key, and returns
/// the keys of their entries. Those records now have no key, so no fate would end them.
fn unblock_empty_keys(keys: &mut Keys, policy: &Policy) -> Vec<Bytes> {
    let mut obsolete = Vec::new();
    let mut keeps = |name: &[u8], entry_key: fn(&[u8]) -> Bytes| {
        let is_empty = policy.is_empty_key(name);
        if is_empty {
            obsolete.push(entry_key(name));
        }
        !is_empty
    };
    keys.blockers.retain(|name, _| keeps(name, blockers_key));
    keys.stops.retain(|name, _| keeps(name, stop_key));
    obsolete
}

/// The marker for a dead letter that later versions of its key are or may be held behind.
pub(crate) fn dead_predecessor(settled: &Settled) -> Option<Box<DeadPredecessor>> {
    let is_dead = matches!(settled.fate, Disposition::DeadLetter(_));
    (is_dead && settled.in_sequence && settled.key.is_some()).then(|| {
        Box::new(DeadPredecessor {
            origin: settled.envelope.origin.clone(),
            version: settled.envelope.version,
            followed_to: None,
        })
    })
}

pub(crate) fn was_called(envelope: &Envelope) -> bool {
    envelope.life.executions > 0 || job::is_open(envelope)
}
