//! Loads the other keys of a tenant whose loaded records all wait for their keys.
//!
//! Loads follow the order of the list, so a slow or busy key can fill its tenant's room. The records
//! behind it are then searched for the next one of each key. Only that one is picked, so those that
//! have to wait too are no more than the keys in the window.

use redrive_core::config::tenant::Tenant;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::Offset;
use redrive_core::state::guard::KeyHash;

use super::{Backlog, Deferral, LoadBudget};

/// The records that one search looks at. The next check continues from there.
const MAX_SEARCHED: usize = 2_048;

impl Deferral {
    /// Picks records below `end` that are next for their keys, although the tenant's room is taken.
    /// `owned_key` returns the hash of a record's key, if that has an owner.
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
