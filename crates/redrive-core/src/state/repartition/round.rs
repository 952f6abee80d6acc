//! The entries that one round of repartitioning writes while no task runs.

use std::collections::BTreeSet;

use super::placed::BETWEEN_ROUNDS;
use super::{
    KEYS_MOVED_KEY, Layout, Placed, Plan, Put, Reads, STAGE_KEY, StateSnapshot,
    bases_above_all_tasks,
};
use crate::config::policy::Policy;
use crate::record::position::Partition;
use crate::time::Timestamp;

impl Plan {
    /// The changes of the stored turns. They may take several transactions.
    pub fn turn_entries<'a>(&'a self, snapshot: &'a StateSnapshot) -> impl Iterator<Item = Put> {
        let ended = snapshot
            .turns()
            .filter(|(task, key, _)| self.turn(*task, *key).is_none())
            .map(|(task, key, _)| Put::new(task, key.entry_key(), None));
        let changed = self.turns.iter().filter_map(|((task, key), turn)| {
            let stored = snapshot.turns.get(task).and_then(|turns| turns.get(*key));
            (stored != Some(*turn)).then(|| Put::new(*task, key.entry_key(), Some(turn.to_bytes())))
        });
        ended.chain(changed)
    }

    /// The entries that let the tasks start once the keys have moved. They belong into one transaction.
    pub fn opening_entries(
        &self,
        snapshot: &StateSnapshot,
        policy: &Policy,
        now: Timestamp,
    ) -> Vec<Put> {
        let with_turns = BTreeSet::from_iter(self.turns.keys().map(|(task, _)| *task));
        let reads = |task| self.reads(task);
        entries(
            snapshot,
            policy,
            self.homes.layout(),
            reads,
            &with_turns,
            now,
        )
    }
}

/// Like [`Plan::opening_entries`], for a pipeline with `sources`.
pub fn opening_entries(
    snapshot: &StateSnapshot,
    policy: &Policy,
    layout: Layout,
    now: Timestamp,
) -> Vec<Put> {
    entries(
        snapshot,
        policy,
        layout,
        |_| Reads::All,
        &BTreeSet::new(),
        now,
    )
}

/// The entry that lets a closed task start as it was.
pub fn reopening_entry(snapshot: &StateSnapshot, task: Partition) -> Put {
    let has_limit = snapshot
        .placement_of(task)
        .and_then(Placed::until)
        .is_some();
    let has_turns = snapshot
        .turns
        .get(&task)
        .is_some_and(|turns| !turns.is_empty());
    Put::new(
        task,
        STAGE_KEY.into(),
        (has_limit || has_turns).then(|| BETWEEN_ROUNDS.into()),
    )
}

fn entries(
    snapshot: &StateSnapshot,
    policy: &Policy,
    layout: Layout,
    reads: impl Fn(Partition) -> Reads,
    with_turns: &BTreeSet<Partition>,
    now: Timestamp,
) -> Vec<Put> {
    let mut puts = snapshot.start_positions(policy, layout);
    if policy.order.uses_offsets() {
        // A base that came after the mark below would hide the growth from its task.
        puts.extend(bases_above_all_tasks(snapshot, layout.partitions, now));
    }
    let positions = snapshot.positions.values();
    let of_source = positions.filter(|position| position.topic == policy.source);
    let source = of_source.max_by_key(|position| position.at);
    for task in layout.all() {
        let placed = Placed {
            partitioner: layout.partitioner,
            partitions: layout.partitions,
            reads: reads(task),
            source: source.and_then(|position| position.id),
            has_cases: true,
        };
        puts.push(Put::new(
            task,
            KEYS_MOVED_KEY.into(),
            Some(placed.to_bytes()),
        ));
        let is_limited = placed.until().is_some() || with_turns.contains(&task);
        puts.push(Put::new(
            task,
            STAGE_KEY.into(),
            is_limited.then(|| BETWEEN_ROUNDS.into()),
        ));
    }
    puts
}
