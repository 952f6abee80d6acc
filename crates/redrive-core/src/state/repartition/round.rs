//! The entries that one round of repartitioning writes while no task runs.

use std::collections::BTreeMap;

use super::{
    BETWEEN_ROUNDS, KEYS_MOVED_KEY, Layout, Placed, Put, Reads, STAGE_KEY, StateSnapshot,
    bases_above_all_tasks,
};
use crate::config::policy::Policy;
use crate::record::position::Partition;
use crate::time::Timestamp;

/// The entries that let the tasks start once the keys have moved. They belong into one transaction.
pub fn opening_entries(
    snapshot: &StateSnapshot,
    policy: &Policy,
    layout: Layout,
    reads: impl Fn(Partition) -> Reads,
    now: Timestamp,
) -> Vec<Put> {
    let mut puts = snapshot.start_positions(policy, layout);
    if policy.order.uses_offsets() {
        // A base that came after the mark below would hide the growth from its task.
        puts.extend(bases_above_all_tasks(snapshot, layout.partitions, now));
    }
    let mut positions = snapshot.positions.values();
    let source = positions.find(|position| position.topic == policy.source);
    let placed = |task| Placed {
        partitioner: layout.partitioner,
        partitions: layout.partitions,
        reads: reads(task),
        source: source.and_then(|position| position.id),
    };
    let placed = BTreeMap::from_iter(layout.all().map(|task| (task, placed(task))));
    for (task, placed) in &placed {
        puts.push(Put::new(
            *task,
            KEYS_MOVED_KEY.into(),
            Some(placed.to_bytes()),
        ));
    }
    let all = Layout {
        partitions: layout.source,
        ..layout
    };
    puts.extend(all.all().map(|task| open_stage(task, placed.get(&task))));
    puts
}

/// The entry that lets a closed task start as it was.
pub fn reopening_entry(snapshot: &StateSnapshot, task: Partition) -> Put {
    open_stage(task, snapshot.placement_of(task).as_ref())
}

fn open_stage(task: Partition, placed: Option<&Placed>) -> Put {
    let limit = placed.and_then(|placed| placed.until());
    Put::new(task, STAGE_KEY.into(), limit.map(|_| BETWEEN_ROUNDS.into()))
}
