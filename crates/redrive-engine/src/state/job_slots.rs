//! The slots of a task's jobs, and the records that wait for one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use redrive_core::config::policy::Policy;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::state::job_slots::{JobSlotId, StoredJobSlots};
use redrive_core::time::Timestamp;

/// The expiry time of each slot that a transaction writes, or `None` if it deletes the slot.
pub(crate) type SlotWrites = BTreeMap<JobSlotId, Option<Timestamp>>;

#[derive(Debug, Default)]
pub(crate) struct JobSlots {
    /// The task's share of `max-open`.
    pub(crate) limit: usize,
    committed: BTreeMap<JobSlotId, JobSlot>,
    /// Taken, and not in the state topic yet.
    reserved: BTreeSet<JobSlotId>,
    /// Those that the open transaction deletes.
    deleting: BTreeSet<JobSlotId>,
    /// Those whose records are taken to be lost, or were dropped before their turn.
    expired: BTreeSet<JobSlotId>,
    /// The records for which no slot is free, oldest first.
    pub(crate) awaiting_slot: VecDeque<SlotRequest>,
    /// The records whose slots are reserved or are being deleted.
    pub(crate) awaiting_commit: Vec<SlotRequest>,
    /// Whether a transaction has ended since `awaiting_commit` was checked.
    pub(crate) has_changed: bool,
    pub(crate) has_expiry_timer: bool,
    pub(crate) inherited: InheritedSlots,
    /// `None` unless tenants or topics take turns.
    tenants: Option<SlotTenants>,
}

#[derive(Debug)]
pub(crate) struct SlotRequest {
    pub(crate) record: DeliveryId,
    pub(crate) slot: JobSlotId,
    pub(crate) tenant: Tenant,
}

/// Whose the slots are. That is not stored, so a new owner learns it from the polls.
#[derive(Debug, Default)]
struct SlotTenants {
    by_slot: BTreeMap<JobSlotId, Tenant>,
    counts: BTreeMap<Tenant, usize>,
}

impl SlotTenants {
    fn insert(&mut self, id: JobSlotId, tenant: &Tenant) {
        self.remove(id);
        self.by_slot.insert(id, tenant.clone());
        *self.counts.entry(tenant.clone()).or_default() += 1;
    }

    fn remove(&mut self, id: JobSlotId) {
        if let Some(tenant) = self.by_slot.remove(&id)
            && let Some(count @ 2..) = self.counts.remove(&tenant)
        {
            self.counts.insert(tenant, count - 1);
        }
    }
}

/// Whether this owner has met a record that has a slot. Until then, none of an earlier owner's slots
/// may ever be freed: their records can be behind all those that wait for one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum InheritedSlots {
    /// It has met one, or has inherited no slot.
    #[default]
    Found,
    /// The first poll usually comes soon.
    Awaited,
    /// The source and the deferred records are read on, however many of them wait.
    Searched,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct JobSlot {
    pub(crate) expires_at: Timestamp,
    /// Whether the handler may have an open job for it.
    pub(crate) is_in_use: bool,
}

impl JobSlots {
    /// An earlier owner may have posted the record of any slot.
    pub(crate) fn restore(StoredJobSlots(stored): StoredJobSlots, policy: &Policy) -> Self {
        let slot = |(id, expires_at)| {
            let is_in_use = true;
            (
                id,
                JobSlot {
                    expires_at,
                    is_in_use,
                },
            )
        };
        Self {
            inherited: if stored.is_empty() {
                InheritedSlots::Found
            } else {
                InheritedSlots::Awaited
            },
            committed: stored.into_iter().map(slot).collect(),
            tenants: policy.has_turns().then(SlotTenants::default),
            ..Self::default()
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.reserved.is_empty()
    }

    pub(crate) fn free(&self) -> usize {
        self.limit
            .saturating_sub(self.committed.len() + self.reserved.len())
    }

    /// No tenant takes the last of several slots if it has all the others.
    pub(crate) fn has_free_for(&self, tenant: &Tenant) -> bool {
        if let Some(SlotTenants { counts, .. }) = &self.tenants
            && self.limit > 1
            && self.free() == 1
        {
            return counts.keys().any(|other| other != tenant)
                || counts.is_empty() && self.inherited != InheritedSlots::Awaited;
        }
        self.free() > 0
    }

    /// Whether the last slot is denied to another tenant, so that this one passes those that wait.
    pub(crate) fn is_last_left_to(&self, tenant: &Tenant) -> bool {
        self.free() == 1
            && self.tenants.as_ref().is_some_and(|tenants| {
                tenants.counts.len() == 1 && !tenants.counts.contains_key(tenant)
            })
    }

    /// Does nothing unless the slot is reserved or committed.
    pub(crate) fn set_tenant(&mut self, id: JobSlotId, tenant: &Tenant) {
        if let Some(tenants) = &mut self.tenants
            && (self.committed.contains_key(&id) || self.reserved.contains(&id))
        {
            tenants.insert(id, tenant);
        }
    }

    /// A committed slot.
    pub(crate) fn get(&self, id: JobSlotId) -> Option<JobSlot> {
        self.committed.get(&id).copied()
    }

    /// Whether the record of a slot may be posted now. The slot then no longer counts as expired.
    pub(crate) fn claim(&mut self, id: JobSlotId) -> bool {
        self.expired.remove(&id);
        self.committed.contains_key(&id) && !self.deleting.contains(&id)
    }

    /// Whether a transaction is about to write or delete a slot.
    pub(crate) fn is_changing(&self, id: JobSlotId) -> bool {
        self.reserved.contains(&id) || self.deleting.contains(&id)
    }

    pub(crate) fn reserve(&mut self, request: SlotRequest) {
        let id = request.slot;
        if !self.committed.contains_key(&id) {
            self.reserved.insert(id);
            self.set_tenant(id, &request.tenant);
        }
        self.awaiting_commit.push(request);
    }

    /// The handler may have opened a job for this slot.
    pub(crate) fn mark_in_use(&mut self, id: JobSlotId) {
        self.committed
            .entry(id)
            .and_modify(|slot| slot.is_in_use = true);
    }

    /// The handler is known to have no open job for this slot.
    pub(crate) fn mark_unused(&mut self, id: JobSlotId) {
        self.committed
            .entry(id)
            .and_modify(|slot| slot.is_in_use = false);
    }

    /// Marks the slots for deletion whose time has passed, except those in `kept`.
    pub(crate) fn expire(&mut self, now: Timestamp, kept: &BTreeSet<JobSlotId>) {
        let old = self
            .committed
            .iter()
            .filter(|(_, slot)| slot.expires_at < now);
        let old = old.map(|(id, _)| *id);
        self.expired.extend(old.filter(|id| !kept.contains(id)));
    }

    /// Marks a slot for deletion, because the only copy of its record is dropped.
    pub(crate) fn abandon(&mut self, id: JobSlotId) {
        if self.committed.contains_key(&id) {
            self.expired.insert(id);
        }
    }

    pub(crate) fn is_expired(&self, id: JobSlotId) -> bool {
        self.expired.contains(&id)
    }

    pub(crate) fn needs_commit(&self) -> bool {
        !self.reserved.is_empty() || !self.expired.is_empty()
    }

    /// The writes that belong to no fate. New slots expire at this time.
    pub(crate) fn pending_writes(&self, expires_at: Timestamp) -> SlotWrites {
        let reserved = self.reserved.iter().map(|id| (*id, Some(expires_at)));
        let expired = self.expired.iter().map(|id| (*id, None));
        reserved.chain(expired).collect()
    }

    /// How many slots the state topic has after these writes.
    pub(crate) fn count_after(&self, writes: &SlotWrites) -> usize {
        let stored = writes.keys().filter(|id| self.committed.contains_key(id));
        self.committed.len() - stored.count() + writes.values().flatten().count()
    }

    pub(crate) fn on_commit_begun(&mut self, writes: &SlotWrites) {
        let deleted = writes.iter().filter(|(_, at)| at.is_none());
        self.deleting.extend(deleted.map(|(id, _)| *id));
    }

    pub(crate) fn on_committed(&mut self, writes: &SlotWrites) {
        for (id, expires_at) in writes {
            self.expired.remove(id);
            // Only an open job writes a slot that it has not reserved.
            let is_in_use = !self.reserved.remove(id);
            if let Some(expires_at) = *expires_at {
                let new = JobSlot {
                    expires_at,
                    is_in_use,
                };
                self.committed.entry(*id).or_insert(new).expires_at = expires_at;
            } else {
                self.committed.remove(id);
                if let Some(tenants) = &mut self.tenants {
                    tenants.remove(*id);
                }
            }
        }
    }

    /// The open transaction has ended, with any result.
    pub(crate) fn on_transaction_end(&mut self) {
        self.deleting.clear();
        self.has_changed = true;
    }
}
