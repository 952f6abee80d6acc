//! Finds retries that keys wait for and that no longer exist. A copy that retention or an
//! administrator has deleted from its tier would block its key forever.
//!
//! 1. The blockers in the state topic are listed, and then the end offsets of all tiers are
//!    requested.
//! 2. A record is removed from the list when any fate of it is committed.
//! 3. Once all tiers are committed up to those offsets, the rest of the list is in none of them.
//!
//! The scan of a task with a new order uses the same list, and reads the tiers ahead instead.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rangemap::RangeInclusiveSet;

use super::blocking::{keeps_waiting, overflow_version};
use super::{HeldRecords, LISTED_KEY_BYTES};
use crate::delivery::Settled;
use redrive_core::record::headers::input;
use redrive_core::record::position::{Lane, Offset, Origin};
use redrive_core::state::Blockers;
use redrive_core::state::compact::CompactMap;
use redrive_core::state::guard::{KeyHash, Version};

/// The most entries that one transaction corrects, in addition to its records.
const MAX_CORRECTIONS: usize = 1_000;

/// A check in progress.
#[derive(Debug, Default)]
pub(crate) struct OrphanCheck {
    /// The end offset of each tier, once it is known.
    pub(crate) ends: BTreeMap<Lane, Offset>,
    waiting: CompactMap<Origin, KeyHash>,
    aside: BTreeMap<KeyHash, RangeInclusiveSet<i64>>,
    /// The keys with unlisted retries, of which none has been seen to keep waiting.
    unlisted: BTreeSet<KeyHash>,
}

impl OrphanCheck {
    pub(super) fn bytes(&self) -> usize {
        // A set of ranges has a node of its own.
        self.waiting.bytes() + self.aside.len() * 4 * LISTED_KEY_BYTES
    }

    pub(crate) fn mark_seen(&mut self, settled: &Settled) {
        self.waiting.remove(&input::position(&settled.envelope));
        if let Some((key, Version(version))) = settled.key.zip(overflow_version(settled))
            && let Some(versions) = self.aside.get_mut(&key)
        {
            versions.remove(version..=version);
        }
        if let Some(key) = settled.key
            && settled.is_unlisted
            && keeps_waiting(settled)
        {
            self.unlisted.remove(&key);
        }
    }

    /// A scan has found this record of a key.
    pub(crate) fn confirm(&mut self, position: &Origin, key: KeyHash) {
        if self.waiting.get(position) == Some(key) {
            self.waiting.remove(position);
        }
    }
}

impl HeldRecords {
    pub(crate) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Starts a check, unless no key waits for a tier or the last check is unfinished. Returns
    /// whether it did. It leaves out the keys whose retries may be stored among the deferred records.
    pub(crate) fn start_orphan_check(&mut self, has_stored: impl Fn(&[u8]) -> bool) -> bool {
        if self.orphan_check.is_some() || !self.outdated.is_empty() || !self.lost_retries.is_empty()
        {
            return false;
        }
        self.orphan_check = self.list_blockers(has_stored);
        self.orphan_check.is_some()
    }

    fn list_blockers(&self, has_stored: impl Fn(&[u8]) -> bool) -> Option<OrphanCheck> {
        let mut check: Option<OrphanCheck> = None;
        for (key, state) in self
            .keys
            .iter()
            .filter(|(_, state)| state.committed.in_tiers() && !has_stored(&state.name))
        {
            let check = check.get_or_insert_default();
            let listed = &state.committed;
            for blocker in &listed.waiting {
                check.waiting.insert(&blocker.origin, &key);
            }
            if !listed.aside.is_empty() {
                check.aside.insert(key, listed.aside.clone());
            }
            if listed.unlisted > 0 {
                check.unlisted.insert(key);
            }
        }
        check
    }

    /// Returns the blockers that a scan must confirm. It counts the unlisted retries again.
    pub(crate) fn start_scan(&mut self) -> OrphanCheck {
        let mut check = self.list_blockers(|_| false).unwrap_or_default();
        for key in std::mem::take(&mut check.unlisted) {
            self.correct_blockers(key, None, |blockers| blockers.unlisted = 0);
        }
        check
    }

    /// Changes the blockers of a key without a record's fate. A key without blockers needs its `name`.
    /// No transaction with corrections may be open.
    pub(crate) fn correct_blockers(
        &mut self,
        key: KeyHash,
        name: Option<&[u8]>,
        correct: impl Fn(&mut Blockers),
    ) {
        self.keys.change(key, |state| {
            if let Some(name) = name {
                state.name = Bytes::copy_from_slice(name);
            }
            correct(&mut state.blockers);
            correct(&mut state.committed);
            self.outdated
                .entry(key)
                .or_insert_with(|| state.name.clone());
        });
    }

    /// Removes the blockers that were not seen, except for one of each key that `needs_dead_letter`.
    /// Returns the positions of the retries among them.
    pub(crate) fn finish_orphan_check<'a>(
        &mut self,
        uncommitted: impl Iterator<Item = &'a Settled>,
        needs_dead_letter: impl Fn(KeyHash) -> bool,
    ) -> Vec<Origin> {
        let mut check = self.orphan_check.take().unwrap_or_default();
        uncommitted.for_each(|settled| check.mark_seen(settled));
        let missing = check.waiting.keys().collect();
        check.waiting.retain(|position, key| {
            let is_lost = needs_dead_letter(*key);
            if is_lost {
                self.lost_retries.insert(*key, position.clone());
            }
            !is_lost
        });
        check.aside.retain(|_, versions| !versions.is_empty());
        self.remove_unseen(&check);
        missing
    }

    /// Removes the blockers that are still on the list of a check or a scan.
    pub(crate) fn remove_unseen(&mut self, check: &OrphanCheck) {
        let OrphanCheck {
            waiting,
            aside,
            unlisted,
            ..
        } = check;
        for key in waiting
            .values()
            .chain(aside.keys().chain(unlisted).copied())
        {
            let state = self.keys.get(key);
            if !state.is_some_and(|state| state.committed.in_tiers()) {
                continue;
            }
            self.correct_blockers(key, None, |blockers| {
                blockers
                    .waiting
                    .retain(|blocker| !waiting.contains_key(&blocker.origin));
                aside
                    .get(&key)
                    .into_iter()
                    .flat_map(RangeInclusiveSet::iter)
                    .for_each(|run| blockers.aside.remove(run.clone()));
                if unlisted.contains(&key) {
                    blockers.unlisted = 0;
                }
            });
            self.wake(key);
        }
    }

    /// The key, its bytes and the position of the next lost retry that needs a dead letter.
    pub(crate) fn pop_lost_retry(&mut self) -> Option<(KeyHash, Bytes, Origin)> {
        let (key, position) = self.lost_retries.pop_first()?;
        Some((key, self.keys.get(key)?.name.clone(), position))
    }

    /// The keys whose entries have outdated blockers, as many as the next transaction
    /// corrects.
    pub(crate) fn outdated(&self) -> impl ExactSizeIterator<Item = (&KeyHash, &Bytes)> {
        self.outdated.iter().take(MAX_CORRECTIONS)
    }

    /// This many entries were corrected. None was added meanwhile, because no check starts while
    /// any is left.
    pub(crate) fn remove_outdated(&mut self, count: usize) {
        (0..count).for_each(|_| drop(self.outdated.pop_first()));
    }
}
