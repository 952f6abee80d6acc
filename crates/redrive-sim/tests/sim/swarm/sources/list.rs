//! The list of sources, which changes during a run, and the records that `start` skips.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::config::sources::{TopicList, TopicPattern};
use redrive_core::record::position::TopicName;
use redrive_sim::swarm::sources::PREFIX;

use super::topics::NAMES;
use crate::random::Random;

#[derive(Clone)]
pub(super) struct Lists {
    /// Whether `start` is `latest`. Otherwise it is `earliest`.
    pub(super) starts_at_end: bool,
    /// The list in the topology.
    pub(super) current: TopicList,
    /// The list of the last copier that has committed.
    pub(super) committed: Option<TopicList>,
    /// The list of each process. It lags, so an old list can follow a new one.
    by_slot: BTreeMap<usize, TopicList>,
    excluded: BTreeSet<u64>,
}

impl Lists {
    pub(super) fn new(random: &mut Random) -> Self {
        let excluded = (0..NAMES).filter(|_| random.chance(20)).collect();
        Self {
            starts_at_end: random.chance(50),
            current: list_without(&excluded, random),
            committed: None,
            by_slot: BTreeMap::new(),
            excluded,
        }
    }

    /// Takes a topic in or off, and says which.
    pub(super) fn change(&mut self, random: &mut Random) -> &'static str {
        let returning = self.excluded.first().copied().filter(|_| random.chance(50));
        let number = returning.unwrap_or_else(|| random.below(NAMES));
        let is_taken_in = self.excluded.remove(&number);
        self.excluded.extend((!is_taken_in).then_some(number));
        self.current = list_without(&self.excluded, random);
        match is_taken_in {
            true => "source taken in",
            false => "source taken off",
        }
    }

    /// The list of a process, which may get the current one first.
    pub(super) fn of(&mut self, slot: usize, is_updated: bool) -> &TopicList {
        if is_updated {
            self.by_slot.remove(&slot);
        }
        self.by_slot
            .entry(slot)
            .or_insert_with(|| self.current.clone())
    }

    /// Whether a topic without offsets loses its records to `start`, if a copier finds it at once.
    pub(super) fn skips(&self, topic: &TopicName) -> bool {
        let is_older = self
            .committed
            .as_ref()
            .is_none_or(|list| !list.contains(topic.as_str()));
        self.starts_at_end && is_older
    }
}

/// The list as names, or as a glob with excludes.
fn list_without(excluded: &BTreeSet<u64>, random: &mut Random) -> TopicList {
    let pattern = |number: u64| TopicPattern::new(&format!("{PREFIX}{number}"));
    let names = (0..NAMES).filter(|number| !excluded.contains(number));
    let names: Vec<_> = names.map(pattern).collect();
    match !names.is_empty() && random.chance(30) {
        true => TopicList {
            include: names,
            exclude: Vec::new(),
        },
        false => TopicList {
            include: vec![TopicPattern::new(&format!("{PREFIX}*"))],
            exclude: excluded.iter().copied().map(pattern).collect(),
        },
    }
}
