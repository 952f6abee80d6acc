//! Picks deferred records for a load, and keeps the loaded ones within their memory.

use std::collections::BTreeSet;

use redrive_core::config::tenant::Tenant;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::Offset;
use redrive_core::state::deferred::{DeferredLoad, LoadFrom};
use redrive_core::state::guard::KeyHash;
use redrive_core::time::Monotonic;

use super::{Backlog, Deferral, Found, Loaded, SCHEMA_INTERVAL, Stage};

/// The records that one search for other keys looks at. The next check continues from there.
const MAX_SEARCHED: usize = 2_048;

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
    pub(super) const fn end_from(self, offset: Offset) -> Offset {
        Offset(offset.0.saturating_add_unsigned(self.span))
    }
}

impl Deferral {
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

    /// Frees the loaded records of a tenant. They are picked again later.
    pub(crate) fn unload(&mut self, tenant: &Tenant) {
        let first = |backlog: &Backlog| backlog.loaded.keys().next().copied();
        while let Some(offset) = self.backlogs.get(tenant).and_then(first) {
            self.unpick(offset);
        }
    }

    pub(super) fn share_of(&self, bytes: usize) -> usize {
        bytes / self.rotation.sharing(self.backlogs.len())
    }

    /// How many records of one tenant a budget has room for.
    pub(super) fn wanted(&self, budget: LoadBudget) -> usize {
        let fitting = 1 + self.share_of(budget.bytes) / DeferredLoad::RECORD_OVERHEAD;
        budget.records.min(fitting)
    }

    /// Takes the lowest offset of a tenant below `end` that may not be picked yet.
    pub(super) fn next_unpicked(&mut self, tenant: &Tenant, end: Offset) -> Option<Offset> {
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
    pub(super) fn may_be_picked(&self, offset: Offset) -> bool {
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

    /// Picks a record, which lets the next one of its key be picked.
    pub(super) fn request(&mut self, offset: Offset) {
        self.picked.insert(offset, Stage::Requested);
        if let Some(next) = self.successor(offset) {
            self.revisit(next);
        }
    }

    /// Picks records below `end` that are next for their keys, although the tenant's room is taken.
    /// `owned_key` returns the hash of a record's key, if that has an owner.
    ///
    /// Loads follow the order of the list, so a slow or busy key can fill its tenant's room. Only the
    /// next record of each other key is picked, so those that have to wait too are no more than the keys
    /// in the window.
    pub(crate) fn pick_other_keys(
        &mut self,
        tenant: &Tenant,
        budget: LoadBudget,
        end: Offset,
        owned_key: impl Fn(&Envelope) -> Option<KeyHash>,
        offsets: &mut Vec<Offset>,
    ) {
        let found = self.find_other_keys(tenant, budget, end);
        if found.is_empty() {
            return;
        }
        let has_room = self.make_room(tenant, self.share_of(budget.bytes), owned_key);
        for offset in found {
            if has_room {
                self.request(offset);
                offsets.push(offset);
            } else {
                self.revisit(offset);
            }
        }
    }

    fn find_other_keys(
        &mut self,
        tenant: &Tenant,
        budget: LoadBudget,
        mut end: Offset,
    ) -> Vec<Offset> {
        let most = self.wanted(budget).div_ceil(2);
        let mut found = Vec::new();
        for _ in 0..MAX_SEARCHED {
            let Some(offset) = self.next_unpicked(tenant, end) else {
                return found;
            };
            if self.picked.contains_key(&offset) || !self.may_be_picked(offset) {
                continue;
            }
            if self.is_next(offset) {
                end = end.min(budget.end_from(offset));
                found.push(offset);
            } else if let Some(backlog) = self.backlogs.get_mut(tenant) {
                backlog.passed_over.insert(offset);
            }
            if found.len() >= most {
                return found;
            }
        }
        self.mark_for_check(tenant.clone());
        found
    }

    /// Frees loaded records until the rest has at most `max_bytes`, and returns whether it has. Those
    /// that are next for their keys go last, and are not picked until their keys are free.
    fn make_room(
        &mut self,
        tenant: &Tenant,
        max_bytes: usize,
        owned_key: impl Fn(&Envelope) -> Option<KeyHash>,
    ) -> bool {
        let is_over = |backlog: &&Backlog| backlog.loaded_bytes > max_bytes;
        let Some(backlog) = self.backlogs.get(tenant).filter(is_over) else {
            return true;
        };
        let mut followers = Vec::new();
        let mut heads = Vec::new();
        for (&offset, record) in backlog.loaded.iter().rev() {
            if self.is_next(offset) {
                heads.extend(owned_key(&record.envelope).map(|key| (offset, Some(key))));
            } else {
                followers.push((offset, None));
            }
        }
        for (offset, key) in followers.into_iter().chain(heads) {
            self.unpick(offset);
            let Some(backlog) = self.backlogs.get_mut(tenant) else {
                break;
            };
            if let Some(key) = key {
                backlog.to_revisit.remove(&offset);
                self.awaiting_owner.insert((key, offset));
            }
            if backlog.loaded_bytes <= max_bytes {
                return true;
            }
        }
        false
    }
}
