//! The roll call of what keys wait for: a copy that retention, or anybody, has taken from its tier would hold its key up for ever.
//!
//! 1. what the state topic says is in tiers is listed, and then the ends of all tiers are asked for,
//! 2. a record is struck off when anything is committed of it,
//! 3. once all tiers are committed up to those ends, what is left on the list is in none of them.

use std::collections::BTreeMap;

use bytes::Bytes;
use rangemap::RangeInclusiveSet;

use super::Held;
use super::blocking::aside;
use crate::lane::Settled;
use redrive_core::guard::{KeyHash, Version};
use redrive_core::position::{Lane, Offset, Origin};

/// So many entries are corrected by one transaction, beside its records.
const CORRECTED_AT_ONCE: usize = 1_000;

/// A roll call that is under way.
#[derive(Debug, Default)]
pub(crate) struct RollCall {
    /// The end of each tier, once it is known.
    pub(crate) ends: BTreeMap<Lane, Offset>,
    waiting: BTreeMap<Origin, KeyHash>,
    aside: BTreeMap<KeyHash, RangeInclusiveSet<i64>>,
}

impl RollCall {
    /// A record has answered.
    pub(crate) fn strike_off(&mut self, settled: &Settled) {
        self.waiting.remove(&settled.envelope.origin);
        if let Some((key, Version(version))) = settled.key.zip(aside(settled))
            && let Some(versions) = self.aside.get_mut(&key)
        {
            versions.remove(version..=version);
        }
    }
}

impl Held {
    /// Whether anything is known of any key.
    pub(crate) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Begins a roll call, unless nothing is in tiers or the last one is not done with; whether it did.
    pub(crate) fn call_the_roll(&mut self) -> bool {
        if self.roll_call.is_some() || !self.outdated.is_empty() {
            return false;
        }
        for (key, of_key) in self
            .keys
            .iter()
            .filter(|(_, of_key)| of_key.committed.in_tiers())
        {
            let (call, listed) = (self.roll_call.get_or_insert_default(), &of_key.committed);
            call.waiting.extend(
                listed
                    .waiting
                    .iter()
                    .map(|blocker| (blocker.origin.clone(), *key)),
            );
            call.aside
                .extend((!listed.aside.is_empty()).then(|| (*key, listed.aside.clone())));
        }
        self.roll_call.is_some()
    }

    /// Ends the roll call: no key waits any longer for what has not answered. Returns the retries among that.
    pub(crate) fn end_roll_call<'a>(
        &mut self,
        uncommitted: impl Iterator<Item = &'a Settled>,
    ) -> Vec<Origin> {
        let mut call = self.roll_call.take().unwrap_or_default();
        uncommitted.for_each(|settled| call.strike_off(settled));
        let RollCall {
            waiting, mut aside, ..
        } = call;
        aside.retain(|_, versions| !versions.is_empty());
        for key in waiting.values().chain(aside.keys()) {
            let Some(of_key) = self.keys.get_mut(key) else {
                continue;
            };
            for blockers in [&mut of_key.blockers, &mut of_key.committed] {
                blockers
                    .waiting
                    .retain(|blocker| !waiting.contains_key(&blocker.origin));
                aside
                    .get(key)
                    .into_iter()
                    .flat_map(RangeInclusiveSet::iter)
                    .for_each(|run| blockers.aside.remove(run.clone()));
            }
            self.outdated.insert(*key, of_key.name.clone());
            self.ready.insert(*key);
            self.prune(*key);
        }
        waiting.into_keys().collect()
    }

    /// Keys whose entries say that they wait for what has not answered, as many as the next transaction corrects.
    pub(crate) fn outdated(&self) -> impl ExactSizeIterator<Item = (&KeyHash, &Bytes)> {
        self.outdated.iter().take(CORRECTED_AT_ONCE)
    }

    /// So many of them are corrected. None was added meanwhile: no roll call begins while any is left.
    pub(crate) fn corrected(&mut self, count: usize) {
        (0..count).for_each(|_| drop(self.outdated.pop_first()));
    }
}
