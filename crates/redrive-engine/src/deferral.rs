//! The deferred records and the paused tenants of a task.
//!
//! 1. A source record is settled as deferred. From then on, later records of its key are deferred too.
//! 2. A transaction lists it in the state topic, and commits its offset.
//! 3. When its tenant can take calls, it is *picked* for a load from the source.
//! 4. It is admitted to `Lane::Held`, after the earlier records of its key.
//! 5. The transaction that commits its fate removes it from the list.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use redrive_core::config::options::DeferralLimits;
use redrive_core::config::policy::OrderPolicy;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::Offset;
use redrive_core::state::deferred::{DeferredLoad, DeferredRecords, KeyDigest, RestoredDeferrals};
use redrive_core::time::Monotonic;

use self::changes::Unwritten;
use self::key_index::KeyIndex;
use crate::delivery::Disposition;

pub(crate) use changes::DeferralChanges;

mod changes;
mod key_index;
mod retention;

/// The most paused tenants of a task.
const MAX_PAUSED: usize = 500;

#[derive(Debug, Default)]
pub(crate) struct Deferral {
    /// As the state topic has them.
    stored: DeferredRecords,
    /// Includes the records whose deferral is not committed.
    keys: KeyIndex,
    picked: BTreeMap<Offset, Stage>,
    backlogs: BTreeMap<Tenant, Backlog>,
    /// The tenants that may have records to load or to admit.
    tenants_to_check: BTreeSet<Tenant>,
    is_loading: bool,
    /// When the source's log start offset is next compared with the list.
    retention_check_at: Monotonic,
    paused: BTreeSet<Tenant>,
    unwritten: Unwritten,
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
}

/// The deferred records of one tenant.
#[derive(Debug)]
struct Backlog {
    /// Its records below this offset are picked, are in `to_revisit`, or wait for their key.
    cursor: Offset,
    last: Offset,
    /// Records below the cursor that may be ready to be picked.
    to_revisit: BTreeSet<Offset>,
    loaded: BTreeMap<Offset, Loaded>,
    loaded_bytes: usize,
    /// Includes all loaded records that are next for their keys.
    next_per_key: BTreeSet<Offset>,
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

/// A deferred record that was read and decoded again.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) envelope: Arc<Envelope>,
    /// Its fate, if that needs no call.
    pub(crate) fate: Option<Disposition>,
    pub(crate) is_filtered: bool,
}

/// The digest of a record's order key; `None` for a null key.
pub(crate) fn digest(envelope: &Envelope, order: &OrderPolicy) -> Option<KeyDigest> {
    order.key_of(envelope).map(KeyDigest::of)
}

impl Deferral {
    pub(crate) fn restore(found: RestoredDeferrals) -> Self {
        let last = found.records.iter().next_back().map(|it| it.offset);
        let backlog = |tenant: &Tenant| (tenant.clone(), Backlog::new(last.unwrap_or(Offset(0))));
        let mut deferral = Self {
            keys: found.records.iter().collect(),
            backlogs: found.records.counts().keys().map(backlog).collect(),
            stored: found.records,
            paused: found.paused,
            unwritten: Unwritten::deleting(found.obsolete),
            ..Self::default()
        };
        deferral.mark_all_for_check();
        deferral
    }

    pub(crate) const fn stored(&self) -> &DeferredRecords {
        &self.stored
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
        if self.paused.remove(tenant) {
            self.unwritten.change_pauses();
            self.mark_all_for_check();
        }
    }

    /// Whether records of this tenant may be deferred for its limits.
    pub(crate) fn has_room_for(&self, tenant: &Tenant, limits: &DeferralLimits) -> bool {
        self.backlogs.len() < limits.tenants || self.backlogs.contains_key(tenant)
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

    /// Whether a record of this key is deferred, or was admitted from there and is not committed.
    pub(crate) fn has_key(&self, key: &[u8]) -> bool {
        self.last_deferred_before(key, Offset(i64::MAX)).is_some()
    }

    /// The last such record before `offset`.
    pub(crate) fn last_deferred_before(&self, key: &[u8], offset: Offset) -> Option<Offset> {
        (!self.keys.is_empty()).then(|| self.keys.before(KeyDigest::of(key), offset))?
    }

    pub(crate) fn is_admitted(&self, offset: Offset) -> bool {
        self.picked.get(&offset) == Some(&Stage::Admitted)
    }

    /// A record was settled as deferred.
    pub(crate) fn on_deferred(&mut self, envelope: &Envelope, order: &OrderPolicy) {
        let offset = envelope.origin.offset;
        if let Some(stage @ Stage::Admitted) = self.picked.get_mut(&offset) {
            *stage = Stage::DeferredAgain;
        } else if let Some(key) = digest(envelope, order)
            // After a rewind, the offset can be listed already.
            && self.stored.get(offset).is_none()
        {
            self.keys.insert(key, offset);
        }
    }

    /// Marks every tenant for another check for records to load or to admit.
    pub(crate) fn mark_all_for_check(&mut self) {
        if self.tenants_to_check.len() < self.backlogs.len() {
            self.tenants_to_check = self.backlogs.keys().cloned().collect();
        }
    }

    /// Returns the tenants to check. [`Self::mark_for_check`] adds one again.
    pub(crate) fn take_tenants_to_check(&mut self) -> BTreeSet<Tenant> {
        std::mem::take(&mut self.tenants_to_check)
    }

    pub(crate) fn mark_for_check(&mut self, tenant: Tenant) {
        self.tenants_to_check.insert(tenant);
    }

    /// Whether no record is about to be admitted.
    pub(crate) fn is_idle(&self) -> bool {
        self.tenants_to_check.is_empty() && !self.is_loading
    }

    pub(crate) const fn is_loading(&self) -> bool {
        self.is_loading
    }

    /// The bytes of the loaded records.
    pub(crate) fn loaded_bytes(&self) -> usize {
        self.backlogs.values().map(|it| it.loaded_bytes).sum()
    }

    /// Picks records below `end` for the next load.
    pub(crate) fn pick(
        &mut self,
        tenant: &Tenant,
        budget: LoadBudget,
        end: Offset,
        offsets: &mut Vec<Offset>,
    ) {
        let max_bytes = self.share_of(budget.bytes);
        let wanted = budget
            .records
            .min(1 + max_bytes / DeferredLoad::RECORD_OVERHEAD);
        let has_room =
            |it: &&Backlog| it.loaded.len() <= wanted / 2 && it.loaded_bytes <= max_bytes;
        let Some(backlog) = self.backlogs.get(tenant).filter(has_room) else {
            return;
        };
        let (start, mut end) = (offsets.len(), end);
        let most = start + wanted - backlog.loaded.len();
        while offsets.len() < most
            && let Some(offset) = self.next_unpicked(tenant, end)
        {
            if !self.picked.contains_key(&offset) && self.may_be_picked(offset) {
                end = end.min(Offset(offset.0.saturating_add_unsigned(budget.span)));
                self.picked.insert(offset, Stage::Requested);
                self.revisit_successor(offset);
                offsets.push(offset);
            }
        }
    }

    pub(crate) const fn start_load(&mut self) {
        self.is_loading = true;
    }

    /// Ends a load, apart from its records.
    pub(crate) fn end_load(&mut self, load: &DeferredLoad) {
        self.is_loading = false;
        for offset in &load.offsets {
            self.unpick(*offset);
        }
        for offset in &load.compacted {
            self.picked.insert(*offset, Stage::Admitted);
        }
        self.unwritten.remove(&load.compacted, &[]);
        self.mark_all_for_check();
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
        let stage = self.picked.get_mut(&offset)?;
        let backlog = self.backlogs.get_mut(self.stored.get(offset)?.tenant)?;
        if backlog.loaded_bytes > max_bytes {
            self.unpick(offset);
            return None;
        }
        *stage = Stage::Loaded;
        backlog.loaded_bytes += record.envelope.weight();
        backlog.loaded.insert(offset, record);
        self.note_if_next(offset)
    }

    pub(crate) fn has_loaded(&self, tenant: &Tenant) -> bool {
        self.backlogs
            .get(tenant)
            .is_some_and(|it| !it.loaded.is_empty())
    }

    /// The first loaded record of a tenant that is next for its key and `is_ready`.
    pub(crate) fn next_loaded(
        &self,
        tenant: &Tenant,
        is_ready: impl Fn(&Envelope) -> bool,
    ) -> Option<Offset> {
        let Backlog {
            next_per_key,
            loaded,
            ..
        } = self.backlogs.get(tenant)?;
        let is_ready = |offset| loaded.get(offset).is_some_and(|it| is_ready(&it.envelope));
        next_per_key
            .iter()
            .find(|offset| is_ready(offset) && self.is_next(**offset))
            .copied()
    }

    pub(crate) fn admit(&mut self, offset: Offset) -> Option<Loaded> {
        let record = self.take_loaded(offset)?;
        self.picked.insert(offset, Stage::Admitted);
        self.successor(offset)
            .and_then(|next| self.note_if_next(next));
        Some(record)
    }

    /// Frees the loaded records of a tenant. They are picked again later.
    pub(crate) fn unload(&mut self, tenant: &Tenant) {
        let first = |it: &Backlog| it.loaded.keys().next().copied();
        while let Some(offset) = self.backlogs.get(tenant).and_then(first) {
            self.unpick(offset);
        }
    }

    fn share_of(&self, bytes: usize) -> usize {
        bytes / self.backlogs.len().max(1)
    }

    fn is_next(&self, offset: Offset) -> bool {
        self.predecessor(offset)
            .is_none_or(|it| self.is_admitted(it))
    }

    /// Must be called when a record is loaded, and when its predecessor is admitted or removed.
    fn note_if_next(&mut self, offset: Offset) -> Option<()> {
        let is_head = self.picked.get(&offset) == Some(&Stage::Loaded) && self.is_next(offset);
        let backlog = self.backlogs.get_mut(self.stored.get(offset)?.tenant)?;
        backlog.next_per_key.extend(is_head.then_some(offset));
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
            next = self.successor(offset).filter(|next| {
                matches!(
                    self.picked.get(next),
                    Some(Stage::Requested | Stage::Loaded)
                )
            });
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
    /// must be committed first, since it may wait for a long time.
    fn may_be_picked(&self, offset: Offset) -> bool {
        let tenant = |offset| self.stored.get(offset).map(|it| it.tenant);
        tenant(offset).is_some()
            && self.predecessor(offset).is_none_or(|before| {
                let stage = self.picked.get(&before);
                stage.is_some_and(|it| !matches!(it, Stage::DeferredAgain | Stage::Lost))
                    && tenant(before) == tenant(offset)
            })
    }

    fn predecessor(&self, offset: Offset) -> Option<Offset> {
        self.keys.before(self.stored.get(offset)?.key?, offset)
    }

    fn successor(&self, offset: Offset) -> Option<Offset> {
        self.keys.after(self.stored.get(offset)?.key?, offset)
    }

    fn revisit_successor(&mut self, offset: Offset) {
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
            backlog.to_revisit.insert(offset);
        }
    }
}

impl Backlog {
    const fn new(last: Offset) -> Self {
        Self {
            cursor: Offset(0),
            last,
            to_revisit: BTreeSet::new(),
            loaded: BTreeMap::new(),
            loaded_bytes: 0,
            next_per_key: BTreeSet::new(),
        }
    }
}
