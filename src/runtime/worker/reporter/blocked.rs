//! Which tasks of a worker are blocked, and by what.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::record::position::{Lane, Partition};
use redrive_core::worker::event::Part;
use redrive_ops::http::health::WorkerHealth;
use redrive_telemetry::blocked::BlockedBy;

/// The blocked tasks. Keeps the worker's health up to date with them.
#[derive(Debug)]
pub(super) struct BlockedTasks {
    tasks: BTreeMap<(BlockedBy, BlockedScope), BTreeSet<Partition>>,
    health: WorkerHealth,
}

/// The blocked part of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BlockedScope {
    /// This part, until a topic is writable.
    Part(Part),
    /// Everything except control responses, until an operator accepts duplicates.
    Positions,
    /// The growth that the owner of the task leads, until an operator acts.
    Partitions,
    /// The source, until held records are released.
    Source,
    /// The whole task, until its state is usable.
    State,
    /// The whole task, until the offsets of its lanes are within their logs.
    Range,
    /// Some lanes, until their schemas are available.
    Schemas,
    /// Some records, until the topology says what they mean.
    Unsettled,
    /// A source topic of the task's copier, until an operator acts.
    Copier,
    /// One lane, until a corrupt batch can be read or is deleted.
    Corrupt(Lane),
}

impl BlockedTasks {
    pub(super) const fn new(health: WorkerHealth) -> Self {
        Self {
            tasks: BTreeMap::new(),
            health,
        }
    }

    pub(super) fn block(&mut self, scope: BlockedScope, by: BlockedBy, partitions: &[Partition]) {
        self.tasks
            .entry((by, scope))
            .or_default()
            .extend(partitions);
        self.health.blocked(by);
    }

    pub(super) fn unblock(&mut self, scope: BlockedScope, partitions: &[Partition]) {
        if matches!(
            scope,
            BlockedScope::Positions
                | BlockedScope::Partitions
                | BlockedScope::State
                | BlockedScope::Range
                | BlockedScope::Schemas
                | BlockedScope::Unsettled
                | BlockedScope::Copier
                | BlockedScope::Corrupt(_)
        ) {
            partitions
                .iter()
                .for_each(|partition| self.health.clear_required_action(*partition));
        }
        for ((_, blocked_scope), blocked) in &mut self.tasks {
            if *blocked_scope == scope {
                blocked.retain(|partition| !partitions.contains(partition));
            }
        }
        let before: BTreeSet<BlockedBy> = self.tasks.keys().map(|(by, _)| *by).collect();
        self.tasks.retain(|_, blocked| !blocked.is_empty());
        before
            .into_iter()
            .filter(|by| !self.has(*by))
            .for_each(|by| self.health.unblocked(by));
    }

    /// Whether this cause blocks any task.
    pub(super) fn has(&self, by: BlockedBy) -> bool {
        self.tasks.keys().any(|(cause, _)| *cause == by)
    }

    pub(super) fn causes(&self, task: Partition) -> impl Iterator<Item = BlockedBy> {
        self.tasks
            .iter()
            .filter(move |(_, tasks)| tasks.contains(&task))
            .map(|((by, _), _)| *by)
    }

    pub(super) fn tasks(&self, by: BlockedBy, scope: BlockedScope) -> BTreeSet<Partition> {
        self.tasks.get(&(by, scope)).cloned().unwrap_or_default()
    }
}
