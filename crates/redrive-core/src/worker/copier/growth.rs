//! Decides whether a source topic that has grown can be copied without reordering a key.
//!
//! The old partitions are copied up to their ends before the new ones. That is enough if keys move only
//! to new partitions. Otherwise the topic waits, unless its uncopied records show that no order is at
//! stake, or `topics grow` has found the order.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use super::{Plan, Trouble};
use crate::config::policy::{OrderKey, Policy};
use crate::config::sources::Placement;
use crate::operator::control::CopyLimit;
use crate::record::position::{Offset, Partition};

/// The most offsets that the copier reads to find that it needs no command. All topics wait meanwhile.
const MOST_INSPECTED: u64 = 50_000;

/// What a new partition count of a source topic does to a pipeline's order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrowthRisk {
    None,
    /// Keys move between old partitions.
    Order,
    /// Keys also move to other tasks, away from their retries and their state.
    Tasks,
}

impl GrowthRisk {
    /// `first` is the topic's partition count when it was first copied.
    pub fn of(policy: &Policy, first: NonZeroU32, from: usize, to: usize) -> Self {
        let orders_keys = policy.order.keeps_state() && policy.order.key != OrderKey::Partition;
        if !orders_keys || to <= from {
            return Self::None;
        }
        let placement = policy.sources.as_ref().map(|sources| sources.placement);
        let first = usize::try_from(first.get()).unwrap_or(usize::MAX);
        let keeps_tasks = from.is_multiple_of(first) && to.is_multiple_of(first);
        match placement {
            None | Some(Placement::Failure) => Self::None,
            Some(Placement::SourcePartition) if !keeps_tasks => Self::Tasks,
            Some(Placement::Key | Placement::SourcePartition) if to.is_multiple_of(from) => {
                Self::None
            }
            Some(Placement::Key | Placement::SourcePartition) => Self::Order,
        }
    }
}

/// Finds a key that has records in two partitions.
#[derive(Debug, Default)]
pub struct KeyPartitions {
    by_hash: BTreeMap<u64, Partition>,
    is_split: bool,
}

impl KeyPartitions {
    pub fn add(&mut self, on: Partition, key: Option<&[u8]>) {
        if let Some(key) = key {
            self.is_split |= *self.by_hash.entry(xxh3_64(key)).or_insert(on) != on;
        }
    }
}

impl Plan {
    /// Limits the plan of a topic that has grown to what keeps the order of its keys. `inspect` reads
    /// the keys in these ranges of the old partitions, and returns `None` if it cannot.
    ///
    /// # Errors
    ///
    /// Nothing may be copied before `topics grow` sets a limit, or a higher one.
    pub fn in_key_order(
        mut self,
        policy: &Policy,
        limit: Option<&CopyLimit>,
        inspect: impl FnOnce(&[(Partition, Range<Offset>)]) -> Option<KeyPartitions>,
    ) -> Result<Self, Trouble> {
        let Some((from, to)) = self.grown_from.zip(self.grown_to) else {
            return Ok(self);
        };
        let risk = GrowthRisk::of(policy, self.first_count, from, to);
        let limit = limit.filter(|limit| limit.partitions == to);
        if risk == GrowthRisk::None || limit.is_some_and(|limit| limit.until.is_none()) {
            return Ok(self);
        }
        let cursors = (0..).map(Partition).zip(&self.cursors).take(from);
        let uncopied = cursors.filter_map(|(on, cursor)| Some((on, cursor.next..cursor.until?)));
        let uncopied = Vec::from_iter(uncopied.filter(|(_, range)| !range.is_empty()));
        let offsets: u64 = uncopied
            .iter()
            .map(|(_, range)| range.end.since(range.start))
            .sum();
        let has_no_split_key = || {
            uncopied.len() < 2
                || offsets <= MOST_INSPECTED
                    && inspect(&uncopied).is_some_and(|keys| !keys.is_split)
        };
        if risk == GrowthRisk::Order && has_no_split_key() {
            return Ok(self);
        }
        let until = limit
            .and_then(|limit| limit.until.as_deref())
            .unwrap_or_default();
        // Without offsets for the new partitions, the next plan finds the growth again.
        self.cursors.truncate(from);
        let mut until = until.iter();
        for cursor in &mut self.cursors {
            cursor.until = Some(
                until
                    .next()
                    .map_or(cursor.next, |until| cursor.next.max(*until)),
            );
        }
        if self.cursors.iter().all(super::Cursor::waits) {
            return Err(Trouble::Grown { from, to });
        }
        self.is_partial = true;
        self.grown_to = None;
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::config::policy::{OrderMode, fixture};
    use crate::config::sources::{Sources, TopicList};
    use crate::record::position::TopicName;
    use crate::worker::copier::{Beginning, PartitionFacts, StoredOffset};

    fn policy(placement: Placement) -> Policy {
        let mut policy = fixture::policy(&[5]);
        policy.order.mode = OrderMode::Key;
        policy.sources = Some(Arc::new(Sources {
            placement,
            ..Sources::new(TopicList::default(), "sources")
        }));
        policy
    }

    /// The limits for a topic whose two old partitions have each copied 5 of 10 records.
    fn limits(
        policy: &Policy,
        partitions: usize,
        until: Option<Option<Vec<Offset>>>,
        is_split: bool,
    ) -> Result<Vec<i64>, Trouble> {
        let topic = TopicName::new("orders");
        let facts = (0..partitions).map(|number| PartitionFacts {
            stored: (number < 2).then(|| StoredOffset {
                next: Offset(5),
                metadata: "copy1 of=2".to_owned(),
            }),
            log: Some(Offset(0)..Offset(10)),
            start: None,
        });
        let plan = Plan::new(&topic, None, Beginning::New, &Vec::from_iter(facts))?;
        let limit = until.map(|until| CopyLimit {
            topic,
            partitions,
            until,
        });
        let keys = KeyPartitions {
            is_split,
            ..KeyPartitions::default()
        };
        let plan = plan.in_key_order(policy, limit.as_ref(), |_| Some(keys))?;
        Ok(Vec::from_iter(
            plan.cursors.iter().map(|cursor| cursor.until.unwrap().0),
        ))
    }

    const WAITS: Result<Vec<i64>, Trouble> = Err(Trouble::Grown { from: 2, to: 3 });

    #[test]
    fn only_a_key_in_two_old_partitions_makes_an_ordered_topic_wait() {
        let mut policy = policy(Placement::Key);
        assert_eq!(limits(&policy, 3, None, true), WAITS);
        assert_eq!(limits(&policy, 3, None, false), Ok(vec![10, 10, 0]));
        assert_eq!(limits(&policy, 4, None, true), Ok(vec![10, 10, 0, 0]));
        policy.order.mode = OrderMode::None;
        assert_eq!(limits(&policy, 3, None, true), Ok(vec![10, 10, 0]));
    }

    #[test]
    fn a_topic_whose_keys_change_tasks_is_copied_only_as_far_as_the_command_allows() {
        let policy = policy(Placement::SourcePartition);
        let until = |offsets: [i64; 2]| Some(Some(offsets.map(Offset).to_vec()));
        assert_eq!(limits(&policy, 3, None, false), WAITS);
        assert_eq!(limits(&policy, 3, until([7, 3]), false), Ok(vec![7, 5]));
        assert_eq!(limits(&policy, 3, until([5, 3]), false), WAITS);
        assert_eq!(limits(&policy, 3, Some(None), false), Ok(vec![10, 10, 0]));
    }
}
