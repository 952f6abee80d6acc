//! The tasks of a worker.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::record::position::{Epoch, Partition};
use redrive_core::time::Monotonic;

use crate::task::{Task, TaskPhase};

/// In partition order. Only `assignment` adds and removes them.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    by_partition: BTreeMap<Partition, Task>,
    /// The tasks in [`TaskPhase::Revoking`].
    revoking: BTreeSet<Partition>,
}

impl Tasks {
    pub(crate) fn insert(&mut self, task: Task) {
        self.by_partition.insert(task.partition, task);
    }

    pub(crate) fn remove(&mut self, partition: Partition) -> Option<Task> {
        self.revoking.remove(&partition);
        self.by_partition.remove(&partition)
    }

    pub(crate) fn revoke(&mut self, partition: Partition, until: Monotonic) -> Option<&mut Task> {
        let task = self.by_partition.get_mut(&partition)?;
        task.phase = TaskPhase::Revoking { until };
        self.revoking.insert(partition);
        Some(task)
    }

    pub(crate) fn get(&self, partition: Partition) -> Option<&Task> {
        self.by_partition.get(&partition)
    }

    pub(crate) fn get_mut(&mut self, partition: Partition) -> Option<&mut Task> {
        self.by_partition.get_mut(&partition)
    }

    /// The task, unless it was removed, discarded or assigned again since `epoch`.
    pub(crate) fn current(&mut self, partition: Partition, epoch: Epoch) -> Option<&mut Task> {
        self.get_mut(partition)
            .filter(|task| task.epoch == epoch && !task.is_discarded)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_partition.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Task> {
        self.by_partition.values()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Task> {
        self.by_partition.values_mut()
    }

    pub(crate) fn revoking(&self) -> impl Iterator<Item = &Task> {
        self.revoking
            .iter()
            .filter_map(|partition| self.get(*partition))
    }

    pub(crate) fn for_each_revoking(&mut self, mut visit: impl FnMut(&mut Task)) {
        for partition in &self.revoking {
            if let Some(task) = self.by_partition.get_mut(partition) {
                visit(task);
            }
        }
    }
}
