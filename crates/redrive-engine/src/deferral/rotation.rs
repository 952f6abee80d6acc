//! Chooses the tenants whose backlogs are checked for records to load or to admit.
//!
//! If a task has too many backlogs to check at once, they take turns in the order of their names.
//! That bounds the work of a check, and the tenants that have records in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use redrive_core::config::tenant::Tenant;

use super::Backlog;

#[derive(Debug, Default)]
pub(super) struct Rotation {
    /// Whether any backlog may have changed.
    is_due: bool,
    /// These tenants can soon take their loaded records.
    marked: BTreeSet<Tenant>,
    /// Includes the tenants that have loaded records.
    loaded: BTreeSet<Tenant>,
    /// The tenant that had the latest turn.
    last: Option<Tenant>,
    /// The turns since a record was last loaded.
    turns_since_load: usize,
    /// The most tenants that have loaded records.
    size: usize,
}

impl Rotation {
    pub(super) const fn on_change(&mut self, backlogs: usize) {
        self.is_due = backlogs > 0;
    }

    pub(super) fn mark(&mut self, tenant: Tenant) {
        self.marked.insert(tenant);
    }

    pub(super) fn on_loaded(&mut self, tenant: &Tenant) {
        self.loaded.insert(tenant.clone());
        self.turns_since_load = 0;
    }

    pub(super) fn on_drained(&mut self, tenant: &Tenant) {
        self.marked.remove(tenant);
        self.loaded.remove(tenant);
    }

    pub(super) const fn is_due(&self) -> bool {
        self.is_due
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.is_due && self.marked.is_empty()
    }

    /// Whether every backlog has had a turn since a record was last loaded.
    pub(super) const fn has_checked_all(&self, backlogs: usize) -> bool {
        backlogs <= self.size || backlogs <= self.turns_since_load
    }

    /// How many tenants share the memory for loaded records.
    pub(super) fn sharing(&self, backlogs: usize) -> usize {
        backlogs.min(self.size).max(1)
    }

    /// Returns the tenants to check, each with whether it may pick records. At most `size` have loaded
    /// records afterwards, or one more than before.
    pub(super) fn take(
        &mut self,
        backlogs: &BTreeMap<Tenant, Backlog>,
        size: usize,
        can_load: bool,
    ) -> BTreeMap<Tenant, bool> {
        self.size = size;
        let all_fit = backlogs.len() <= size;
        let marked = std::mem::take(&mut self.marked).into_iter();
        let mut tenants: BTreeMap<_, _> =
            marked.map(|tenant| (tenant, can_load && all_fit)).collect();
        if !std::mem::take(&mut self.is_due) {
            return tenants;
        }
        if all_fit {
            return backlogs
                .keys()
                .map(|tenant| (tenant.clone(), can_load))
                .collect();
        }
        let has_loaded = |tenant: &Tenant| {
            backlogs
                .get(tenant)
                .is_some_and(|backlog| !backlog.loaded.is_empty())
        };
        self.loaded.retain(has_loaded);
        tenants.extend(self.loaded.iter().map(|tenant| (tenant.clone(), false)));
        if can_load {
            let count = size.saturating_sub(self.loaded.len()).max(1);
            let after = self.last.take().map_or(Bound::Unbounded, Bound::Excluded);
            let next = backlogs.range((after, Bound::Unbounded)).chain(backlogs);
            for (tenant, _) in next.take(count) {
                tenants.insert(tenant.clone(), true);
                self.last = Some(tenant.clone());
            }
            self.turns_since_load = self.turns_since_load.saturating_add(count);
        }
        tenants
    }
}
