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
    BackloggedTopics, DeferredRecords, KeyDigest, RestoredDeferrals, Section,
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
pub(crate) use heads::Obstacle;
pub(crate) use load::LoadBudget;
pub(crate) use lookup::Found;
pub(crate) use reasons::count_waiting;

mod backlog;
mod changes;
mod heads;
mod journal;
mod key_index;
mod load;
mod lookup;
mod postponed;
mod reasons;
mod rotation;

/// Each check of the log start offset is one small request per task that has deferred source records.
const RETENTION_INTERVAL: Duration = Duration::from_secs(2);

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
    /// The first records of keys that have an owner. One whose memory went to other keys is not picked.
    awaiting_owner: BTreeSet<(KeyHash, Offset)>,
    /// Loaded records that are examined again when all backlogs are checked, as after each commit.
    awaiting_commit: BTreeSet<Offset>,
    /// The settled records of the source lane that precede a deferred record of their key.
    uncommitted: KeyIndex,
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

    /// Whether a record of this key is deferred, and not admitted yet.
    pub(crate) fn has_backlog(&self, key: &[u8]) -> bool {
        self.last_deferred_before(key, END)
            .is_some_and(|last| !self.is_admitted(last))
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
        if self.rotation.is_due() {
            for position in std::mem::take(&mut self.awaiting_commit) {
                self.wake(position);
            }
        }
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
            && self.awaiting_owner.is_empty()
            && self.awaiting_commit.is_empty()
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

    /// Starts a load without records, if a check of the log start offset is due. A stopped tenant
    /// loads nothing, so nothing else would find the records that retention has deleted.
    pub(crate) fn start_retention_check(&mut self, now: Monotonic) -> bool {
        let is_due = !self.is_loading
            && self.retention_check_at <= now
            && self.stored.iter().next().is_some();
        if is_due {
            self.is_loading = true;
            self.is_checking_retention = true;
        }
        is_due
    }

    /// The interval starts with the response, or slow checks would leave no time for other loads.
    pub(crate) fn end_retention_check(&mut self, now: Monotonic) {
        if std::mem::take(&mut self.is_checking_retention) {
            self.retention_check_at = now.plus(RETENTION_INTERVAL);
        }
    }

    /// Gives up the records below the log start offset, and returns them. Those in memory are still
    /// handled, unless their tenant `is_stopped`: it would unload them, and report them one by one.
    ///
    /// After a rewind, a listed record is given up only once its offset `is_committed` again. Until
    /// then, the source lane may have it, and would list it once more.
    pub(crate) fn lose_before(
        &mut self,
        log_start: Offset,
        is_stopped: impl Fn(&Tenant) -> bool,
        is_committed: impl Fn(Offset) -> bool,
    ) -> Vec<Offset> {
        let deleted = self
            .stored
            .iter()
            .take_while(|record| record.offset < log_start);
        let lost = deleted.filter(|record| match self.picked.get(&record.offset) {
            None | Some(Stage::Requested) => true,
            Some(Stage::Loaded) => is_stopped(record.tenant),
            Some(Stage::Admitted | Stage::DeferredAgain | Stage::Lost | Stage::Withdrawn) => false,
        });
        let (lost, rewound): (Vec<_>, Vec<_>) = lost
            .map(|record| record.offset)
            .partition(|offset| is_committed(*offset));
        for offset in rewound {
            // No load can find it, so it is not picked while it waits for a later check.
            self.picked.entry(offset).or_insert(Stage::Requested);
        }
        for offset in &lost {
            self.take_loaded(*offset);
            self.picked.insert(*offset, Stage::Lost);
        }
        self.unwritten.remove(&[], &lost);
        lost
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

    fn take_loaded(&mut self, offset: Offset) -> Option<Loaded> {
        let backlog = self.backlogs.get_mut(self.stored.get(offset)?.tenant)?;
        let record = backlog.loaded.remove(&offset)?;
        backlog.heads.remove(&offset);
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

    fn predecessor(&self, offset: Offset) -> Option<Offset> {
        self.keys.before(self.stored.get(offset)?.key?, offset)
    }

    fn successor(&self, offset: Offset) -> Option<Offset> {
        self.keys.after(self.stored.get(offset)?.key?, offset)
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
    use redrive_core::record::position::{Epoch, Partition};
    use redrive_core::state::deferred::{
        Chunk, ChunkId, Deferred, DeferredLoad, LoadFrom, RestoredDeferrals,
    };
    use redrive_core::time::Timestamp;

    use super::*;

    #[test]
    fn a_slow_check_leaves_a_whole_interval_for_other_loads() {
        let mut found = RestoredDeferrals::default();
        let mut chunk = Chunk::default();
        chunk.insert(Deferred {
            offset: Offset(0),
            tenant: &Tenant::from("acme"),
            key: None,
        });
        found.records.set(ChunkId::of(Offset(0)), chunk);
        let mut deferral = Deferral::restore(found, Timestamp::from_millis(0));
        assert!(deferral.start_retention_check(Monotonic::default()));

        let responded_at = Monotonic::from_start(RETENTION_INTERVAL * 2);
        let check = DeferredLoad::new(Partition(0), Epoch(1), (LoadFrom::Source, Vec::new()), 0);
        deferral.end_retention_check(responded_at);
        deferral.end_load(&check);

        assert!(!deferral.start_retention_check(responded_at));
        assert!(deferral.start_retention_check(responded_at.plus(RETENTION_INTERVAL)));
    }
}
