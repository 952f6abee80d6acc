//! The roll call of what keys wait for: a copy that retention, or anybody, has taken from its tier would hold its key up for ever.
//!
//! 1. what the state topic says is in tiers is listed, and then the ends of all tiers are asked for,
//! 2. a record is struck off when anything is committed of it,
//! 3. once all tiers are committed up to those ends, what is left on the list is in none of them.

use std::collections::BTreeMap;

use bytes::Bytes;
use rangemap::RangeInclusiveSet;

use super::HeldRecords;
use super::blocking::aside;
use crate::window::Settled;
use redrive_core::guard::{KeyHash, Version};
use redrive_core::position::{Lane, Offset, Origin};

/// So many entries are corrected by one transaction, beside its records.
const MAX_CORRECTIONS: usize = 1_000;

/// A roll call that is under way.
#[derive(Debug, Default)]
pub(crate) struct OrphanCheck {
    /// The end of each tier, once it is known.
    pub(crate) ends: BTreeMap<Lane, Offset>,
    waiting: BTreeMap<Origin, KeyHash>,
    aside: BTreeMap<KeyHash, RangeInclusiveSet<i64>>,
}

impl OrphanCheck {
    /// A record has answered.
    pub(crate) fn mark_seen(&mut self, settled: &Settled) {
        self.waiting.remove(&settled.envelope.origin);
        if let Some((key, Version(version))) = settled.key.zip(aside(settled))
            && let Some(versions) = self.aside.get_mut(&key)
        {
            versions.remove(version..=version);
        }
    }
}

impl HeldRecords {
    /// Whether anything is known of any key.
    pub(crate) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Begins a roll call, unless nothing is in tiers or the last one is not done with; whether it did.
    pub(crate) fn start_orphan_check(&mut self) -> bool {
        if self.orphan_check.is_some() || !self.outdated.is_empty() {
            return false;
        }
        for (key, state) in self
            .keys
            .iter()
            .filter(|(_, state)| state.committed.in_tiers())
        {
            let (check, listed) = (self.orphan_check.get_or_insert_default(), &state.committed);
            check.waiting.extend(
                listed
                    .waiting
                    .iter()
                    .map(|blocker| (blocker.origin.clone(), *key)),
            );
            check
                .aside
                .extend((!listed.aside.is_empty()).then(|| (*key, listed.aside.clone())));
        }
        self.orphan_check.is_some()
    }

    /// Ends the roll call: no key waits any longer for what has not answered. Returns the retries among that.
    pub(crate) fn finish_orphan_check<'a>(
        &mut self,
        uncommitted: impl Iterator<Item = &'a Settled>,
    ) -> Vec<Origin> {
        let mut check = self.orphan_check.take().unwrap_or_default();
        uncommitted.for_each(|settled| check.mark_seen(settled));
        let OrphanCheck {
            waiting, mut aside, ..
        } = check;
        aside.retain(|_, versions| !versions.is_empty());
        for key in waiting.values().chain(aside.keys()) {
            let Some(state) = self.keys.get_mut(key) else {
                continue;
            };
            for blockers in [&mut state.blockers, &mut state.committed] {
                blockers
                    .waiting
                    .retain(|blocker| !waiting.contains_key(&blocker.origin));
                aside
                    .get(key)
                    .into_iter()
                    .flat_map(RangeInclusiveSet::iter)
                    .for_each(|run| blockers.aside.remove(run.clone()));
            }
            self.outdated.insert(*key, state.name.clone());
            self.ready.insert(*key);
            self.prune(*key);
        }
        waiting.into_keys().collect()
    }

    /// Keys whose entries say that they wait for what has not answered, as many as the next transaction corrects.
    pub(crate) fn outdated(&self) -> impl ExactSizeIterator<Item = (&KeyHash, &Bytes)> {
        self.outdated.iter().take(MAX_CORRECTIONS)
    }

    /// So many of them are corrected. None was added meanwhile: no roll call begins while any is left.
    pub(crate) fn remove_outdated(&mut self, count: usize) {
        (0..count).for_each(|_| drop(self.outdated.pop_first()));
    }
}
