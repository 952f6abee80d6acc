//! The loaded records that are next for their keys, and what each of them waits for.
//!
//! A *head* that cannot be admitted is set aside until its [`Obstacle`] ends. So the work for a record
//! does not depend on how many others wait.

use redrive_core::config::tenant::Tenant;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::Offset;
use redrive_core::state::deferred::KeyDigest;
use redrive_core::state::guard::KeyHash;

use super::{Deferral, END, Loaded, Stage};

/// Why a loaded record cannot be admitted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Obstacle {
    /// A record in the window owns its key.
    Owner(KeyHash),
    /// Its key cannot take more parked records.
    NoRoomToPark(KeyHash),
    /// Its own offset, or an earlier record of its key, is not committed.
    Commit,
}

impl Deferral {
    /// The first head of a tenant from this position on that is not set aside.
    pub(crate) fn head_from(&self, tenant: &Tenant, from: Offset) -> Option<(Offset, &Envelope)> {
        let backlog = self.backlogs.get(tenant)?;
        let position = backlog.heads.range(from..).next()?;
        Some((*position, &backlog.loaded.get(position)?.envelope))
    }

    pub(crate) fn has_head(&self, tenant: &Tenant) -> bool {
        self.backlogs
            .get(tenant)
            .is_some_and(|backlog| !backlog.heads.is_empty())
    }

    pub(crate) fn set_aside(&mut self, tenant: &Tenant, position: Offset, obstacle: Obstacle) {
        match obstacle {
            Obstacle::Owner(key) => {
                self.awaiting_owner.insert((key, position));
            }
            Obstacle::Commit => {
                self.awaiting_commit.insert(position);
            }
            // This can last for hours, so its key leaves the room to others.
            Obstacle::NoRoomToPark(key) => {
                self.unpick(position);
                self.parked.insert(&(key, position), &());
            }
        }
        if let Some(backlog) = self.backlogs.get_mut(tenant) {
            backlog.heads.remove(&position);
            backlog.to_revisit.remove(&position);
        }
    }

    /// Ends the wait of a record for the owner of this key. Returns whether one has waited.
    pub(crate) fn wake_key(&mut self, key: KeyHash) -> bool {
        !self.awaiting_owner.is_empty() && self.wake_awaiting(key, |_| true)
    }

    /// Like [`Self::wake_key`], while the key still has its owner. A record that gave its memory to other
    /// keys keeps waiting, or two such records would displace each other for ever.
    pub(crate) fn wake_loaded(&mut self, key: KeyHash) {
        self.wake_awaiting(key, |stage| stage == Some(&Stage::Loaded));
    }

    /// Wakes the chosen records that wait for the owner of this key. Returns whether there were any.
    fn wake_awaiting(&mut self, key: KeyHash, is_chosen: impl Fn(Option<&Stage>) -> bool) -> bool {
        let line = (key, Offset(i64::MIN))..=(key, END);
        let woken: Vec<_> = self
            .awaiting_owner
            .extract_if(line, |(_, position)| is_chosen(self.picked.get(position)))
            .collect();
        for (_, position) in &woken {
            self.wake(*position);
        }
        !woken.is_empty()
    }

    /// A source record of this key was settled. The key's deferred records wait for its commit.
    pub(crate) fn on_source_settled(&mut self, key: KeyDigest, offset: Offset) {
        if self.keys.after(key, offset).is_some() {
            self.uncommitted.insert(key, offset);
        }
    }

    /// The settled source records that precede a deferred record of their key, latest first.
    pub(crate) fn settled_before(&self, position: Offset) -> impl Iterator<Item = Offset> {
        let key = self.stored.get(position).and_then(|record| record.key);
        let before = move |offset: &Offset| self.uncommitted.before(key?, *offset);
        std::iter::successors(before(&position), before)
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

    /// Lets the keys that have room to park again be picked. Checks only the `candidates`, if there is
    /// such a list, because every blocked key can be parked at a worker's limit.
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

    pub(crate) fn is_next(&self, offset: Offset) -> bool {
        self.predecessor(offset)
            .is_none_or(|predecessor| self.is_admitted(predecessor))
    }

    /// Must be called when a record is loaded, and when its predecessor is admitted or removed.
    pub(super) fn mark_if_next(&mut self, offset: Offset) -> Option<()> {
        let is_head = self.picked.get(&offset) == Some(&Stage::Loaded) && self.is_next(offset);
        let backlog = self.backlogs.get_mut(self.stored.get(offset)?.tenant)?;
        if is_head {
            backlog.heads.insert(offset);
        }
        Some(())
    }

    /// Lets a record that was set aside be admitted, or be picked if it is no longer loaded.
    pub(super) fn wake(&mut self, position: Offset) {
        let Some(tenant) = self.stored.get(position).map(|record| record.tenant) else {
            return;
        };
        self.rotation.mark(tenant.clone());
        match (self.picked.get(&position), self.backlogs.get_mut(tenant)) {
            (Some(Stage::Loaded), Some(backlog)) => {
                backlog.heads.insert(position);
            }
            (Some(_), _) => {}
            (None, _) => {
                self.revisit(position);
                self.mark_all_for_check();
            }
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
