//! The deferred records and the paused tenants of a task.
//!
//! The list is ordered by [position](redrive_core::state::deferred), and so is the *line* of each key.
//!
//! 1. A due record is settled as deferred. From then on, later records of its key are deferred too.
//! 2. A transaction lists it in the state topic, and commits its offset. It also stores its body,
//!    unless the source keeps that.
//! 3. When its tenant can take calls and it is not [postponed], it is *picked* for a load from the
//!    source or the state topic.
//! 4. It is admitted to `Lane::Held`, after the earlier records of its key.
//! 5. The transaction that commits its fate removes it from the list.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::options::DeferralLimits;
use redrive_core::config::policy::{OrderPolicy, Policy};
use redrive_core::config::tenant::Tenant;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::{Offset, TopicName};
use redrive_core::state::Pause;
use redrive_core::state::compact::CompactMap;
use redrive_core::state::deferred::{
    BackloggedTopics, DeferredLoad, DeferredRecords, KeyDigest, LoadFrom, RestoredDeferrals,
    Section,
};
use redrive_core::state::guard::KeyHash;
use redrive_core::time::{Monotonic, Timestamp};

use self::backlog::Backlog;
use self::changes::Unwritten;
use self::journal::Journals;
use self::key_index::KeyIndex;
use self::lookup::Lookups;
use self::postponed::Postponed;
use self::rotation::Rotation;
use crate::call::DestinationId;
use crate::delivery::{Disposition, ReadFrom};
use crate::memory::MemoryBudget;

pub(crate) use changes::DeferralChanges;
pub(crate) use lookup::Found;
pub(crate) use reasons::count_waiting;

mod backlog;
mod changes;
mod journal;
mod key_index;
mod lookup;
mod other_keys;
mod postponed;
mod reasons;
mod retention;
mod rotation;

/// The most paused tenants of a task.
const MAX_PAUSED: usize = 500;

/// An owner's numbers start at this multiple of its clock, so that the name of a stored record does
/// not soon name another one.
const NUMBERS_PER_MILLISECOND: i64 = 16;

/// How soon a backlog is loaded again after one of its records has lacked a schema.
const SCHEMA_INTERVAL: Duration = Duration::from_secs(1);

/// The position after all others.
pub(crate) const END: Offset = Section::Back.position(Offset(Section::NUMBERS - 1));

#[derive(Debug, Default)]
pub(crate) struct Deferral {
    /// As the state topic has them.
    stored: DeferredRecords,
    /// Includes the records whose deferral is not committed.
    keys: KeyIndex,
    picked: BTreeMap<Offset, Stage>,
    backlogs: BTreeMap<Tenant, Backlog>,
    rotation: Rotation,
    is_loading: bool,
    /// When the source's log start offset is next compared with the list.
    retention_check_at: Monotonic,
    is_checking_retention: bool,
    /// The positions of the pending load from the state topic.
    loading_bodies: Vec<Offset>,
    /// The picked source records that are loaded after those.
    next_load: Vec<Offset>,
    lookups: Lookups,
    /// The first records of keys that cannot take more parked records. They are not picked.
    parked: CompactMap<(KeyHash, Offset), ()>,
    /// The first records of keys that have an owner, whose memory went to other keys. They are not picked.
    displaced: BTreeMap<Offset, KeyHash>,
    /// The first records of keys that another task has. They are not picked before the next restore.
    awaiting_turn: BTreeSet<Offset>,
    pub(crate) postponed: Postponed,
    /// The numbers that this owner has given to positions in the front and the back.
    numbers: Range<i64>,
    journals: Journals,
    paused: BTreeSet<Tenant>,
    /// Who paused them. The state entry has only the names, so a later owner does not know.
    pub(crate) pause_requests: BTreeMap<Tenant, Pause>,
    unwritten: Unwritten,
    /// As the offset metadata has them.
    pub(crate) reported_topics: BackloggedTopics,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Requested,
    Loaded,
    /// It is in `Lane::Held`, or no longer in the source.
    Admitted,
    /// It was admitted and is deferred again, which is not committed.
    DeferredAgain,
    /// Retention has deleted it, which is not committed.
    Lost,
    /// An operator has cancelled it, which is not committed.
    Withdrawn,
}

/// How much may be loaded at a time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadBudget {
    /// For one tenant.
    pub(crate) records: usize,
    /// The offsets that those records may span.
    pub(crate) span: u64,
    /// For all tenants together. Loads may exceed it slightly.
    pub(crate) bytes: usize,
}

impl LoadBudget {
    /// The end of a tenant's part of a load that includes this offset.
    const fn end_from(self, offset: Offset) -> Offset {
        Offset(offset.0.saturating_add_unsigned(self.span))
    }
}

/// A deferred record that was read and decoded again.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) envelope: Arc<Envelope>,
    /// Its fate, if that needs no call.
    pub(crate) fate: Option<Disposition>,
    pub(crate) due: Option<Timestamp>,
    pub(crate) is_filtered: bool,
}

/// The digest of a record's order key; `None` for a null key.
pub(crate) fn digest(envelope: &Envelope, order: &OrderPolicy) -> Option<KeyDigest> {
    order.key_of(envelope).map(KeyDigest::of)
}

impl Deferral {
    pub(crate) fn restore(found: RestoredDeferrals, now: Timestamp) -> Self {
        let last = found
            .records
            .iter_all()
            .next_back()
            .map(|record| record.offset);
        let bodies = found.records.bodies().keys().copied();
        let numbered = bodies.filter(|position| Section::of(*position) != Section::Source);
        let by_clock = now.as_millis().saturating_mul(NUMBERS_PER_MILLISECOND);
        let first = numbered
            .map(|position| Section::number(position).next().0)
            .fold(by_clock.clamp(0, Section::NUMBERS / 4 * 3), i64::max);
        let backlog = |tenant: &Tenant| (tenant.clone(), Backlog::new(last.unwrap_or(Offset(0))));
        let mut deferral = Self {
            keys: found.records.iter_all().collect(),
            numbers: first..first,
            journals: Journals::restore(&found.journals),
            backlogs: found.records.counts().keys().map(backlog).collect(),
            stored: found.records,
            paused: found.paused,
            reported_topics: found.backlogged,
            unwritten: Unwritten::deleting(found.obsolete, found.obsolete_bodies),
            ..Self::default()
        };
        deferral.mark_all_for_check();
        deferral
    }

    pub(crate) const fn stored(&self) -> &DeferredRecords {
        &self.stored
    }

    /// The memory that grows with the number of records.
    pub(crate) fn bytes(&self) -> usize {
        self.stored.bytes() + self.postponed.bytes()
    }

    pub(crate) const fn paused(&self) -> &BTreeSet<Tenant> {
        &self.paused
    }

    /// Returns `false` if too many tenants are paused.
    pub(crate) fn pause(&mut self, tenant: Tenant) -> bool {
        let fits = self.paused.len() < MAX_PAUSED || self.paused.contains(&tenant);
        if fits && self.paused.insert(tenant) {
            self.unwritten.change_pauses();
        }
        fits
    }

    pub(crate) fn resume(&mut self, tenant: &Tenant) {
        self.pause_requests.remove(tenant);
        if self.paused.remove(tenant) {
            self.unwritten.change_pauses();
            self.mark_all_for_check();
        }
    }

    /// Whether a new record should queue behind the tenant's backlog. A short one does not count, or
    /// a tenant with steady arrivals would never catch up.
    pub(crate) fn has_long_backlog(&self, tenant: &Tenant, limits: &DeferralLimits) -> bool {
        self.backlogs.get(tenant).is_some_and(|backlog| {
            let count = self.stored.counts().get(tenant).copied();
            let is_long = count.is_some_and(|count| count > limits.short_backlog);
            is_long && backlog.cursor <= backlog.last
        })
    }

    /// The topics that need no further copies for now. Records that wait for their keys count only if
    /// memory is short, because the next copies may have other keys.
    pub(crate) fn backlogged_topics(
        &self,
        policy: &Policy,
        memory: &MemoryBudget,
    ) -> BackloggedTopics {
        if !policy.topics_take_turns() {
            return BackloggedTopics::default();
        }
        let limit = policy.deferral.topic_backlog;
        let awaits_turns = |backlog: &Backlog| backlog.last.since(backlog.cursor) > limit;
        let backlogged = self.stored.counts().iter().filter(|(topic, count)| {
            **count > limit
                && (memory.is_deferral_half_full()
                    || self.backlogs.get(*topic).is_some_and(awaits_turns))
        });
        BackloggedTopics::new(backlogged.map(|(topic, count)| (*count, topic)).collect())
    }

    /// Whether the copier may have stopped a source topic for a backlog. Any task can report that, but
    /// this one knows only its own, which is like the others' if keys are spread evenly.
    pub(crate) fn may_stop_topic(&self, topic: &TopicName, policy: &Policy) -> bool {
        policy.topics_take_turns()
            && self
                .stored
                .counts()
                .get(&Tenant::from(topic.as_str()))
                .is_some_and(|count| *count > policy.deferral.topic_backlog / 2)
    }

    /// Whether a record of this key is deferred, or was admitted from there and is not committed.
    pub(crate) fn has_key(&self, key: &[u8]) -> bool {
        self.last_deferred_before(key, END).is_some()
    }

    pub(crate) fn count_of_key(&self, key: &[u8]) -> u64 {
        self.keys
            .count_from(KeyDigest::of(key), Section::Front.start())
    }

    /// Whether any key has a deferred record.
    pub(crate) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Like [`Self::count_of_key`], without the retries at the front.
    pub(crate) fn count_behind_retries(&self, key: &[u8]) -> u64 {
        self.keys
            .count_from(KeyDigest::of(key), Section::Source.start())
    }

    /// Whether such a record is in this section.
    pub(crate) fn has_key_in(&self, key: &[u8], section: Section) -> bool {
        let end = match section {
            Section::Front => Section::Source.start(),
            Section::Source => Section::Back.start(),
            Section::Back => END,
        };
        self.last_deferred_before(key, end).map(Section::of) == Some(section)
    }

    /// The last such record before a position.
    pub(crate) fn last_deferred_before(&self, key: &[u8], offset: Offset) -> Option<Offset> {
        (!self.keys.is_empty()).then(|| self.keys.before(KeyDigest::of(key), offset))?
    }

    pub(crate) fn is_admitted(&self, offset: Offset) -> bool {
        self.picked.get(&offset) == Some(&Stage::Admitted)
    }

    /// Whether an earlier owner has stored the record at this position of the front or the back.
    pub(crate) const fn is_inherited(&self, position: Offset) -> bool {
        Section::number(position).0 < self.numbers.start
    }

    /// The position at the end of the front or the back.
    pub(crate) const fn new_position(&mut self, section: Section) -> Offset {
        self.numbers.end += 1;
        section.position(Offset(self.numbers.end - 1))
    }

    /// A record was settled as deferred at this position.
    pub(crate) fn on_deferred(&mut self, position: Offset, from: ReadFrom, key: Option<KeyDigest>) {
        if let Some(stage) = from.deferred_at().and_then(|at| self.picked.get_mut(&at)) {
            *stage = Stage::DeferredAgain;
        }
        // The next record of its key must not take the room of another tenant meanwhile.
        if let Some(at) = from.deferred_at()
            && let Some(next) = self.successor(at)
            && self.is_unadmitted(next)
            && !self.have_same_tenant(at, next)
        {
            self.unpick(next);
        }
        // After a rewind, the offset can be listed already.
        if let Some(key) = key
            && self.stored.get(position).is_none()
        {
            self.keys.insert(key, position);
            self.check_successor(key, position);
        }
    }

    /// Undoes [`Self::on_deferred`] for a record that has got another fate before its commit.
    pub(crate) fn cancel_deferral(
        &mut self,
        position: Offset,
        from: ReadFrom,
        key: Option<KeyDigest>,
    ) {
        if let Some(stage) = from.deferred_at().and_then(|at| self.picked.get_mut(&at)) {
            *stage = Stage::Admitted;
        }
        if let Some(key) = key
            && self.stored.get(position).is_none()
        {
            self.keys.remove(key, position);
            self.check_successor(key, position);
        }
    }

    /// The position and the offset in the state topic of the stored retry or replay with this number,
    /// unless it was admitted or withdrawn.
    pub(crate) fn find_waiting(&self, number: Offset) -> Option<(Offset, Offset)> {
        let positions = [Section::Front, Section::Back].map(|section| section.position(number));
        positions
            .into_iter()
            .filter(|at| (0..Section::NUMBERS).contains(&number.0) && self.is_waiting(*at))
            .find_map(|at| Some((at, self.body(at)?)))
    }

    /// Keeps a record from being admitted. The transaction of the request removes it.
    pub(crate) fn withdraw(&mut self, position: Offset) {
        self.unpick(position);
        self.picked.insert(position, Stage::Withdrawn);
    }

    /// Marks every tenant for another check for records to load or to admit.
    pub(crate) fn mark_all_for_check(&mut self) {
        self.rotation.on_change(self.backlogs.len());
    }

    /// Returns the tenants to check, each with whether it may pick records. [`Self::mark_for_check`]
    /// adds one again.
    pub(crate) fn take_tenants_to_check(
        &mut self,
        limits: &DeferralLimits,
    ) -> BTreeMap<Tenant, bool> {
        let can_load = !self.is_loading;
        self.rotation.take(&self.backlogs, limits.tenants, can_load)
    }

    pub(crate) fn mark_for_check(&mut self, tenant: Tenant) {
        self.rotation.mark(tenant);
    }

    /// Whether no record is about to be admitted.
    pub(crate) fn is_idle(&self) -> bool {
        self.rotation.is_idle() && !self.is_loading
    }

    /// Whether it is idle, and not only between the turns of its backlogs or of their keys.
    pub(crate) fn has_nothing_to_admit(&self) -> bool {
        self.is_idle()
            && self.displaced.is_empty()
            && self.rotation.has_checked_all(self.backlogs.len())
    }

    /// Recalls the newest postponed records, because the oldest may be what has opened the breaker.
    pub(crate) fn recall(&mut self, to: DestinationId, count: usize) {
        for _ in 0..count {
            let Some(position) = self.postponed.take_newest(to) else {
                break;
            };
            self.revisit(position);
        }
        self.mark_all_for_check();
    }

    /// The bytes of the loaded records.
    pub(crate) fn loaded_bytes(&self) -> usize {
        self.backlogs
            .values()
            .map(|backlog| backlog.loaded_bytes)
            .sum()
    }

    /// Picks records below `end` for the next load.
    pub(crate) fn pick(
        &mut self,
        tenant: &Tenant,
        budget: LoadBudget,
        mut end: Offset,
        offsets: &mut Vec<Offset>,
    ) {
        let max_bytes = self.share_of(budget.bytes);
        let wanted = self.wanted(budget);
        let has_room = |backlog: &&mut Backlog| {
            backlog.loaded.len() <= wanted / 2 && backlog.loaded_bytes <= max_bytes
        };
        let Some(backlog) = self.backlogs.get_mut(tenant).filter(has_room) else {
            return;
        };
        backlog
            .to_revisit
            .extend(std::mem::take(&mut backlog.passed_over));
        let start = offsets.len();
        let most = start + wanted - backlog.loaded.len();
        while offsets.len() < most
            && let Some(offset) = self.next_unpicked(tenant, end)
        {
            if !self.picked.contains_key(&offset) && self.may_be_picked(offset) {
                end = end.min(budget.end_from(offset));
                self.request(offset);
                offsets.push(offset);
            }
        }
    }

    /// Returns the first load for these picked records. Bodies go first.
    pub(crate) fn start_load(&mut self, picked: Vec<Offset>) -> Option<(LoadFrom, Vec<Offset>)> {
        (self.loading_bodies, self.next_load) = picked
            .into_iter()
            .partition(|offset| self.body(*offset).is_some());
        let bodies = self
            .loading_bodies
            .iter()
            .filter_map(|offset| self.body(*offset));
        let offsets: BTreeSet<_> = bodies.collect();
        if offsets.is_empty() {
            return self.start_next_load();
        }
        self.is_loading = true;
        Some((LoadFrom::State, offsets.into_iter().collect()))
    }

    /// Returns the load that follows the one that has ended, if there is one.
    pub(crate) fn start_next_load(&mut self) -> Option<(LoadFrom, Vec<Offset>)> {
        let mut offsets = std::mem::take(&mut self.next_load);
        offsets.retain(|offset| self.is_requested(*offset));
        offsets.sort_unstable();
        self.is_loading = !offsets.is_empty();
        self.is_loading.then_some((LoadFrom::Source, offsets))
    }

    /// Ends a load, after its records were added. Returns the offset of a body that is not where this
    /// owner has it. Only a restore can tell whether that is lost.
    pub(crate) fn end_load(&mut self, load: &DeferredLoad) -> Option<Offset> {
        self.is_loading = false;
        self.mark_all_for_check();
        if self.end_lookup(load) {
            return None;
        }
        if load.from == LoadFrom::State {
            for position in std::mem::take(&mut self.loading_bodies) {
                if !self.is_requested(position) {
                    continue;
                }
                match self.body(position) {
                    Some(at) if load.offsets.binary_search(&at).is_err() => return Some(at),
                    Some(_) => self.unpick(position),
                    None => {}
                }
            }
            return None;
        }
        // An operator may have cancelled some of them during the load.
        let [unreached, compacted] = [&load.offsets, &load.compacted].map(|offsets| {
            let offsets = offsets.iter().copied();
            Vec::from_iter(offsets.filter(|offset| self.is_waiting_in_source(*offset)))
        });
        for offset in unreached {
            self.unpick(offset);
        }
        for offset in &compacted {
            self.picked.insert(*offset, Stage::Admitted);
            // The next record of its key must now wait for the one before it.
            if let Some(key) = self.stored.get(*offset).and_then(|record| record.key) {
                self.keys.remove(key, *offset);
                self.check_successor(key, *offset);
            }
        }
        self.unwritten.remove(&compacted, &[]);
        None
    }

    /// Keeps a record unless its tenant has used up its share of `max_bytes`.
    pub(crate) fn add_loaded(
        &mut self,
        offset: Offset,
        record: Loaded,
        max_bytes: usize,
    ) -> Option<()> {
        let max_bytes = self.share_of(max_bytes);
        // It may have been given up for an earlier record of its key.
        let stage = self.picked.get_mut(&offset);
        let stage = stage.filter(|stage| **stage == Stage::Requested)?;
        let tenant = self.stored.get(offset)?.tenant;
        let backlog = self.backlogs.get_mut(tenant)?;
        if backlog.loaded_bytes > max_bytes {
            self.unpick(offset);
            return None;
        }
        *stage = Stage::Loaded;
        self.rotation.on_loaded(tenant);
        backlog.loaded_bytes += record.envelope.weight();
        backlog.loaded.insert(offset, record);
        self.mark_if_next(offset)
    }

    /// A record of the pending load cannot be decoded yet.
    pub(crate) fn await_schema(&mut self, position: Offset, now: Monotonic) {
        if self.is_looking_up() {
            return self.add_found(position, Found::Undecoded);
        }
        if self.is_requested(position) {
            self.unpick(position);
        }
        if let Some(record) = self.stored.get(position)
            && let Some(backlog) = self.backlogs.get_mut(record.tenant)
        {
            backlog.lacked_schema_at = Some(now);
        }
    }

    /// A record of the pending load follows one in another task.
    pub(crate) fn await_turn(&mut self, offset: Offset) {
        if self.is_requested(offset) {
            self.unpick(offset);
            self.awaiting_turn.insert(offset);
        }
    }

    pub(crate) fn may_load(&self, tenant: &Tenant, now: Monotonic) -> bool {
        self.backlogs
            .get(tenant)
            .is_none_or(|backlog| !backlog.has_lacked_schema(SCHEMA_INTERVAL, now))
    }

    pub(crate) fn has_loaded(&self, tenant: &Tenant) -> bool {
        self.backlogs
            .get(tenant)
            .is_some_and(|backlog| !backlog.loaded.is_empty())
    }

    /// Whether a tenant's front is still to be picked, and only later records are loaded.
    pub(crate) fn lacks_front(&self, tenant: &Tenant) -> bool {
        let is_front = |at: &Offset| Section::of(*at) == Section::Front;
        self.backlogs.get(tenant).is_some_and(|backlog| {
            backlog.to_revisit.first().is_some_and(is_front)
                && !backlog.loaded.keys().next().is_some_and(is_front)
        })
    }

    /// The first loaded record of a tenant that is next for its key and `is_ready`.
    pub(crate) fn next_loaded(
        &self,
        tenant: &Tenant,
        is_ready: impl Fn(Offset, &Envelope) -> bool,
    ) -> Option<Offset> {
        let Backlog {
            next_per_key,
            loaded,
            ..
        } = self.backlogs.get(tenant)?;
        let is_ready = |at: &Offset| {
            loaded
                .get(at)
                .is_some_and(|loaded| is_ready(*at, &loaded.envelope))
        };
        next_per_key
            .iter()
            .find(|offset| is_ready(offset) && self.is_next(**offset))
            .copied()
    }

    pub(crate) fn admit(&mut self, offset: Offset) -> Option<Loaded> {
        let record = self.take_loaded(offset)?;
        self.picked.insert(offset, Stage::Admitted);
        if let Some(next) = self.successor(offset) {
            self.mark_if_next(next);
            // It may be another tenant's, or need another load, as a tombstone does. If it waited for
            // this one's commit, such a key would advance by one record for each transaction.
            if !self.picked.contains_key(&next) {
                self.revisit(next);
                if let Some(successor) = self.stored.get(next) {
                    self.rotation.mark(successor.tenant.clone());
                }
            }
        }
        Some(record)
    }

    /// Frees the loaded records of the keys for which `parked_key` returns a hash, so that they leave
    /// the room to other keys. They are picked again after [`Self::unpark`].
    pub(crate) fn park(
        &mut self,
        tenant: &Tenant,
        parked_key: impl Fn(&Envelope) -> Option<KeyHash>,
    ) -> Option<()> {
        let backlog = self.backlogs.get(tenant)?;
        let key = |at: &Offset| Some((*at, parked_key(&backlog.loaded.get(at)?.envelope)?));
        let sources = Section::Source.start()..Section::Back.start();
        let heads: Vec<_> = backlog
            .next_per_key
            .range(sources)
            .filter_map(key)
            .collect();
        for (offset, key) in heads {
            self.unpick(offset);
            self.backlogs.get_mut(tenant)?.to_revisit.remove(&offset);
            self.parked.insert(&(key, offset), &());
        }
        Some(())
    }

    /// Checks only the `candidates`, if there is such a list. At a worker's limit, every blocked key
    /// can be parked.
    pub(crate) fn unpark(
        &mut self,
        candidates: Option<Vec<KeyHash>>,
        is_parked: impl Fn(KeyHash) -> bool,
    ) {
        if self.parked.is_empty() {
            return;
        }
        let mut free: Vec<(KeyHash, Offset)> = Vec::new();
        if let Some(keys) = candidates {
            for key in keys.into_iter().filter(|key| !is_parked(*key)) {
                let onwards = self.parked.iter_from(&(key, Offset(0)));
                free.extend(onwards.map(|(at, ())| at).take_while(|(of, _)| *of == key));
            }
        } else {
            free.extend(self.parked.keys().filter(|(key, _)| !is_parked(*key)));
        }
        for at in free {
            if self.parked.remove(&at).is_some() {
                self.revisit(at.1);
            }
        }
    }

    /// The memory that grows with the blocked keys, and is not part of [`Self::bytes`].
    pub(crate) const fn parked_bytes(&self) -> usize {
        self.parked.bytes()
    }

    /// Frees the loaded records of a tenant. They are picked again later.
    pub(crate) fn unload(&mut self, tenant: &Tenant) {
        let first = |backlog: &Backlog| backlog.loaded.keys().next().copied();
        while let Some(offset) = self.backlogs.get(tenant).and_then(first) {
            self.unpick(offset);
        }
    }

    fn share_of(&self, bytes: usize) -> usize {
        bytes / self.rotation.sharing(self.backlogs.len())
    }

    /// How many records of one tenant a budget has room for.
    fn wanted(&self, budget: LoadBudget) -> usize {
        let fitting = 1 + self.share_of(budget.bytes) / DeferredLoad::RECORD_OVERHEAD;
        budget.records.min(fitting)
    }

    fn body(&self, position: Offset) -> Option<Offset> {
        Some(self.stored.bodies().get(&position)?.at)
    }

    fn is_requested(&self, offset: Offset) -> bool {
        self.picked.get(&offset) == Some(&Stage::Requested)
    }

    fn have_same_tenant(&self, first: Offset, second: Offset) -> bool {
        let tenant = |offset| self.stored.get(offset).map(|record| record.tenant);
        tenant(first) == tenant(second)
    }

    fn is_waiting(&self, position: Offset) -> bool {
        !self.picked.contains_key(&position) || self.is_unadmitted(position)
    }

    /// Whether a record is picked, and may still be given up.
    fn is_unadmitted(&self, offset: Offset) -> bool {
        matches!(
            self.picked.get(&offset),
            Some(Stage::Requested | Stage::Loaded)
        )
    }

    /// Must be called when a position has joined or left the line of a key.
    fn check_successor(&mut self, key: KeyDigest, position: Offset) {
        let Some(next) = self.keys.after(key, position) else {
            return;
        };
        if self.is_unadmitted(next) && !self.may_be_picked(next) {
            // It would take the room that its new predecessor needs.
            self.unpick(next);
        } else if !self.picked.contains_key(&next) {
            self.revisit(next);
        }
        self.mark_if_next(next);
    }

    fn is_next(&self, offset: Offset) -> bool {
        self.predecessor(offset)
            .is_none_or(|predecessor| self.is_admitted(predecessor))
    }

    /// Must be called when a record is loaded, and when its predecessor is admitted or removed.
    fn mark_if_next(&mut self, offset: Offset) -> Option<()> {
        let is_head = self.picked.get(&offset) == Some(&Stage::Loaded) && self.is_next(offset);
        let backlog = self.backlogs.get_mut(self.stored.get(offset)?.tenant)?;
        if is_head {
            backlog.next_per_key.insert(offset);
        }
        Some(())
    }

    fn take_loaded(&mut self, offset: Offset) -> Option<Loaded> {
        let backlog = self.backlogs.get_mut(self.stored.get(offset)?.tenant)?;
        let record = backlog.loaded.remove(&offset)?;
        backlog.next_per_key.remove(&offset);
        backlog.loaded_bytes -= record.envelope.weight();
        Some(record)
    }

    /// Makes a record wait for another load. So do the later ones of its key, which would otherwise
    /// take the room that it needs.
    fn unpick(&mut self, offset: Offset) {
        self.revisit(offset);
        let mut next = Some(offset);
        while let Some(offset) = next {
            self.take_loaded(offset);
            self.picked.remove(&offset);
            next = self
                .successor(offset)
                .filter(|successor| self.is_unadmitted(*successor));
        }
    }

    /// Takes the lowest offset of a tenant below `end` that may not be picked yet.
    fn next_unpicked(&mut self, tenant: &Tenant, end: Offset) -> Option<Offset> {
        let backlog = self.backlogs.get_mut(tenant)?;
        if let Some(first) = backlog.to_revisit.first() {
            return (*first < end).then(|| backlog.to_revisit.pop_first())?;
        }
        if backlog.cursor > backlog.last {
            return None;
        }
        let next = self.stored.next_of(tenant, backlog.cursor);
        backlog.cursor = next.unwrap_or(backlog.last.next());
        let next = next.filter(|next| *next < end)?;
        backlog.cursor = next.next();
        Some(next)
    }

    /// A record is loaded with or after the previous one of its key. If that is another tenant's, it
    /// must be admitted first, since it may wait for a long time.
    fn may_be_picked(&self, offset: Offset) -> bool {
        self.stored.get(offset).is_some()
            && !self.postponed.contains(offset)
            && !self.awaiting_turn.contains(&offset)
            && self.predecessor(offset).is_none_or(|before| {
                let is_ahead = match self.picked.get(&before) {
                    // A load can end early, so the earlier record must come first in the same one.
                    Some(Stage::Requested) => match (self.body(before), self.body(offset)) {
                        (Some(earlier), Some(later)) => earlier < later,
                        (earlier, later) => earlier == later,
                    },
                    Some(Stage::Loaded) => true,
                    Some(Stage::Admitted) => return true,
                    Some(Stage::DeferredAgain | Stage::Lost | Stage::Withdrawn) | None => false,
                };
                is_ahead && self.have_same_tenant(before, offset)
            })
    }

    fn predecessor(&self, offset: Offset) -> Option<Offset> {
        self.keys.before(self.stored.get(offset)?.key?, offset)
    }

    fn successor(&self, offset: Offset) -> Option<Offset> {
        self.keys.after(self.stored.get(offset)?.key?, offset)
    }

    /// Picks a record, which lets the next one of its key be picked.
    fn request(&mut self, offset: Offset) {
        self.picked.insert(offset, Stage::Requested);
        if let Some(next) = self.successor(offset) {
            self.revisit(next);
        }
    }

    /// Makes sure that a stored record is considered by a later [`Self::pick`].
    fn revisit(&mut self, offset: Offset) {
        let Some(record) = self.stored.get(offset) else {
            return;
        };
        let backlog = self.backlogs.entry(record.tenant.clone());
        let backlog = backlog.or_insert_with(|| Backlog {
            cursor: offset,
            ..Backlog::new(offset)
        });
        backlog.last = backlog.last.max(offset);
        if offset < backlog.cursor {
            backlog.passed_over.remove(&offset);
            backlog.to_revisit.insert(offset);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use redrive_core::state::guard::KeyHasher;

    use super::*;

    #[test]
    fn a_commit_at_the_limit_checks_only_the_parked_keys_that_have_changed() {
        let key = |number: i64| KeyHasher::new(1).hash(&number.to_be_bytes());
        let mut deferral = Deferral::default();
        for number in 0..100 {
            deferral.parked.insert(&(key(number), Offset(number)), &());
        }
        let checks = Cell::new(0);
        deferral.unpark(Some(vec![key(3), key(4)]), |checked| {
            checks.set(checks.get() + 1);
            checked == key(4)
        });
        assert_eq!((checks.get(), deferral.parked.len()), (2, 99));
        deferral.unpark(None, |checked| checked == key(4));
        assert_eq!(deferral.parked.len(), 1);
    }
}
