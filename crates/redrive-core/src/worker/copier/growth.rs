//! Keeps each key in its task when a topic that is placed by source partition grows.
//!
//! With a multiple of the first partition count, a record's partition shows the first partition of its
//! key. With any other count, the copier needs the producers' partitioner to compute that.

use std::num::NonZeroU32;

use super::{CopyMark, PartitionerFit, Plan, Trouble};
use crate::config::policy::{OrderKey, Policy};
use crate::config::sources::Placement;
use crate::operator::control::CopyLimit;
use crate::state::repartition::Partitioner;

/// A source topic has partitions that the copier has no offsets for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicGrowth {
    pub from: NonZeroU32,
    pub to: NonZeroU32,
}

impl TopicGrowth {
    /// The growth of a topic with `count` partitions, of which a mirror has offsets for `known`, if it
    /// [changes tasks](Self::changes_tasks). A mirror has no offset for an empty partition.
    pub fn unfollowed(
        policy: &Policy,
        mark: &CopyMark,
        known: NonZeroU32,
        count: NonZeroU32,
    ) -> Option<Self> {
        let growth = Self {
            from: known.max(mark.first_count),
            to: count,
        };
        let is_multiple = count.get().is_multiple_of(mark.first_count.get());
        (growth.from < count && !is_multiple && growth.changes_tasks(policy, mark))
            .then_some(growth)
    }

    /// Whether keys would move to other tasks, away from their retries and their state.
    pub fn changes_tasks(self, policy: &Policy, mark: &CopyMark) -> bool {
        let placement = policy.sources.as_ref().map(|sources| sources.placement);
        policy.order.keeps_state()
            && policy.order.key != OrderKey::Partition
            && placement == Some(Placement::SourcePartition)
            && mark.partitioner.is_none()
            && !(self.from.get().is_multiple_of(mark.first_count.get())
                && self.to.get().is_multiple_of(mark.first_count.get()))
    }

    /// A fit to fill with the topic's last records. `None` if no partitioner can find the tasks of the
    /// keys, because they have changed tasks at an earlier growth.
    pub fn fit(self, mark: &CopyMark) -> Option<PartitionerFit> {
        let has_kept_tasks = self.from.get().is_multiple_of(mark.first_count.get());
        has_kept_tasks.then(|| PartitionerFit::new(mark.first_count, self.to))
    }
}

impl Plan {
    /// Chooses how the records of a topic that has grown are placed. `inspect` adds the topic's last
    /// records to a fit, and returns `None` if it cannot read them.
    ///
    /// # Errors
    ///
    /// The partitioner is unknown, and `topics grow` has not sent its `decision`.
    pub fn keeping_tasks(
        mut self,
        policy: &Policy,
        decision: Option<&CopyLimit>,
        inspect: impl FnOnce(PartitionerFit) -> Option<PartitionerFit>,
    ) -> Result<Self, Trouble> {
        let growth = self.growth;
        let Some(growth) = growth.filter(|growth| growth.changes_tasks(policy, &self.mark)) else {
            return Ok(self);
        };
        let decision = decision
            .filter(|limit| limit.partitions == self.cursors.len() && limit.until.is_none());
        let partitioner = match decision {
            Some(decision) => decision.partitioner.or(Some(Partitioner::Custom)),
            None => growth
                .fit(&self.mark)
                .and_then(inspect)
                .and_then(|fit| fit.partitioner()),
        };
        match partitioner.ok_or(Trouble::Grown(growth))? {
            // Only one task can keep the order of keys whose partitions are unknown.
            Partitioner::Custom => self.mark.first_count = NonZeroU32::MIN,
            known @ (Partitioner::Java | Partitioner::Librdkafka | Partitioner::Fnv1a) => {
                self.mark.partitioner = Some(known);
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::config::policy::{OrderMode, fixture};
    use crate::config::sources::{Sources, TopicList};
    use crate::record::position::{Offset, Partition, TopicName};
    use crate::worker::copier::{Beginning, PartitionFacts, StoredOffset};

    const TWO: NonZeroU32 = NonZeroU32::new(2).unwrap();
    const THREE: NonZeroU32 = NonZeroU32::new(3).unwrap();
    const WAITS: Result<CopyMark, Trouble> = Err(Trouble::Grown(TopicGrowth {
        from: TWO,
        to: THREE,
    }));

    fn policy(placement: Placement) -> Policy {
        let mut policy = fixture::policy(&[5]);
        policy.order.mode = OrderMode::Key;
        policy.sources = Some(Arc::new(Sources {
            placement,
            ..Sources::new(TopicList::default(), "sources")
        }));
        policy
    }

    /// The stored mark of a topic that has grown from 2 partitions, and whose last records have `keys`.
    fn mark(
        placement: Placement,
        partitions: usize,
        decision: Option<Partitioner>,
        keys: &[(Partition, String)],
    ) -> Result<CopyMark, Trouble> {
        let policy = policy(placement);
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
        let decision = decision.map(|partitioner| CopyLimit {
            topic,
            partitions,
            until: None,
            partitioner: Some(partitioner),
        });
        let plan = plan.keeping_tasks(&policy, decision.as_ref(), |mut fit| {
            for (on, key) in keys {
                fit.inspect(&policy.order.key, *on, Some(key.as_bytes()));
            }
            Some(fit)
        })?;
        Ok(CopyMark::read(&plan.mark.to_string()).unwrap())
    }

    fn keys(partitioner: Partitioner, count: usize) -> Vec<(Partition, String)> {
        let keys = (0..count).map(|number| format!("key-{number}"));
        Vec::from_iter(keys.map(|key| (partitioner.place(key.as_bytes(), THREE).unwrap(), key)))
    }

    #[test]
    fn placement_by_key_and_a_multiple_need_no_partitioner() {
        for (placement, partitions) in [(Placement::Key, 3), (Placement::SourcePartition, 4)] {
            let mark = mark(placement, partitions, None, &[]).unwrap();
            assert_eq!((mark.first_count, mark.partitioner), (TWO, None));
        }
    }

    #[test]
    fn a_failover_follows_a_growth_that_the_mirrored_mark_does_not_show() {
        let policy = policy(Placement::SourcePartition);
        let found = |mark: &str| {
            TopicGrowth::unfollowed(&policy, &CopyMark::read(mark).unwrap(), TWO, THREE)
        };
        let growth = TopicGrowth {
            from: TWO,
            to: THREE,
        };
        assert_eq!(found("copy1 of=2"), Some(growth));
        assert_eq!(found("copy1 of=2 by=java"), None);
        assert_eq!(found("copy1 of=3"), None);
    }

    #[test]
    fn an_inferred_partitioner_keeps_every_key_in_its_task() {
        for partitioner in Partitioner::KNOWN {
            let keys = keys(partitioner, 50);
            let mark = mark(Placement::SourcePartition, 3, None, &keys).unwrap();
            for (on, key) in &keys {
                let first = mark.first_partition(*on, Some(key.as_bytes()));
                assert_eq!(Some(first), partitioner.place(key.as_bytes(), TWO));
            }
        }
    }

    #[test]
    fn few_keys_or_an_unknown_partitioner_wait_for_the_command() {
        let mark = |decision, keys: &[_]| mark(Placement::SourcePartition, 3, decision, keys);
        let few = keys(Partitioner::Java, 5);
        assert_eq!(mark(None, &few), WAITS);
        let named = mark(Some(Partitioner::Java), &few).unwrap();
        assert_eq!(named.partitioner, Some(Partitioner::Java));

        let custom = Vec::from_iter((0..50).map(|key| (Partition(key % 3), key.to_string())));
        assert_eq!(mark(None, &custom), WAITS);
        let in_one_task = mark(Some(Partitioner::Custom), &custom).unwrap();
        for (on, key) in &custom {
            let first = in_one_task.first_partition(*on, Some(key.as_bytes()));
            assert_eq!(first, Partition(0));
        }
    }
}
