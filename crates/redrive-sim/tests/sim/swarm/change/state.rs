//! The committed state of all tasks, as a command reads it.

use std::cell::Ref;
use std::collections::BTreeMap;

use redrive_core::record::position::Partition;
use redrive_core::state::repartition::StateSnapshot;

use crate::cluster::log::Isolation;
use crate::cluster::{Topic, TopicPartition};
use crate::world::World;

/// Follows the state topic, because a run looks at it in every simulated second.
#[derive(Default)]
pub(super) struct StateReader {
    snapshot: StateSnapshot,
    /// The next offset of each partition.
    positions: BTreeMap<i32, i64>,
}

impl StateReader {
    pub(super) fn catch_up(&mut self, world: &World) -> &StateSnapshot {
        for partition in 0..world.plan.partitions {
            let topic = Topic::State;
            let place = TopicPartition { topic, partition };
            let next = self.positions.entry(partition).or_default();
            let cluster = &world.cluster;
            for record in cluster.read(place, *next, usize::MAX, Isolation::Committed) {
                *next = record.offset.0 + 1;
                let key = record.key.as_deref().expect("a key");
                let headers = || record.headers.clone();
                self.snapshot
                    .take(Partition(partition), key, record.value.as_deref(), headers);
            }
        }
        &self.snapshot
    }
}

impl World {
    pub(super) fn state_snapshot(&self) -> Ref<'_, StateSnapshot> {
        self.changes.state.borrow_mut().catch_up(self);
        Ref::map(self.changes.state.borrow(), |reader| &reader.snapshot)
    }
}
