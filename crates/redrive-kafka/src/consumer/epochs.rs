//! The tasks that a worker currently owns. The worker thread writes them, and the transactor thread
//! reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redrive_core::record::position::{Epoch, Partition};

/// The valid epoch of each owned task. A transaction commits only if the epochs of all its tasks
/// are valid when its offsets are sent. This covers the following race:
///
/// 1. A transaction is built for a task and passed to the transactor.
/// 2. The partition is lost, and another worker resumes the task.
/// 3. The transactor is about to send the offsets, and must not.
#[derive(Debug, Default)]
pub struct Epochs {
    valid: Mutex<BTreeMap<Partition, Epoch>>,
    /// The tasks of the transaction that is being committed, until its result is known.
    committing: Mutex<BTreeSet<Partition>>,
}

impl Epochs {
    /// Makes `epoch` the only valid one of a task.
    pub(crate) fn set(&self, partition: Partition, epoch: Epoch) {
        self.lock().insert(partition, epoch);
    }

    /// Makes every epoch of a task invalid.
    pub(crate) fn invalidate(&self, partition: Partition) {
        self.lock().remove(&partition);
    }

    /// Whether `epoch` is the valid one of a task.
    pub(crate) fn is_current(&self, partition: Partition, epoch: Epoch) -> bool {
        self.lock().get(&partition) == Some(&epoch)
    }

    /// The tasks that have a valid epoch.
    pub(crate) fn assigned(&self) -> BTreeSet<Partition> {
        self.lock().keys().copied().collect()
    }

    /// A task that is lost and assigned again is not restored before [`Self::end_commit`]. Its commit
    /// may be torn, and the repair changes its offsets and its state.
    pub(crate) fn begin_commit(&self, tasks: impl Iterator<Item = Partition>) {
        *self.committing() = tasks.collect();
    }

    pub(crate) fn end_commit(&self) {
        self.committing().clear();
    }

    pub(crate) fn is_committing(&self, partition: Partition) -> bool {
        self.committing().contains(&partition)
    }

    fn committing(&self) -> MutexGuard<'_, BTreeSet<Partition>> {
        self.committing
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Ignores poisoning, since no update under the lock can be left half done.
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Partition, Epoch>> {
        self.valid.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The worker's handle to its [`Epochs`]. The worker is the only writer, so it reads a local copy
/// and takes no lock per record.
#[derive(Debug)]
pub struct OwnedEpochs {
    valid: BTreeMap<Partition, Epoch>,
    shared: Arc<Epochs>,
}

impl OwnedEpochs {
    pub const fn new(shared: Arc<Epochs>) -> Self {
        Self {
            valid: BTreeMap::new(),
            shared,
        }
    }

    /// Makes `epoch` the only valid epoch of a task.
    pub fn set(&mut self, partition: Partition, epoch: Epoch) {
        self.valid.insert(partition, epoch);
        self.shared.set(partition, epoch);
    }

    /// Invalidates every epoch of a task.
    pub fn invalidate(&mut self, partition: Partition) {
        self.valid.remove(&partition);
        self.shared.invalidate(partition);
    }

    /// Returns whether `epoch` is the valid epoch of a task.
    pub fn is_current(&self, partition: Partition, epoch: Epoch) -> bool {
        self.valid.get(&partition) == Some(&epoch)
    }

    /// Returns whether a task was assigned and has not been revoked or lost since.
    pub fn owns(&self, partition: Partition) -> bool {
        self.valid.contains_key(&partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_epoch_that_was_set_last_is_current() {
        let epochs = Epochs::default();
        let task = Partition(3);
        assert!(!epochs.is_current(task, Epoch(1)));

        epochs.set(task, Epoch(1));
        assert!(epochs.is_current(task, Epoch(1)));
        assert!(!epochs.is_current(Partition(4), Epoch(1)));

        epochs.set(task, Epoch(2));
        assert!(!epochs.is_current(task, Epoch(1)));
        assert!(epochs.is_current(task, Epoch(2)));
    }

    #[test]
    fn an_invalidated_task_has_no_current_epoch() {
        let epochs = Epochs::default();
        epochs.set(Partition(3), Epoch(1));
        epochs.invalidate(Partition(3));
        assert!(!epochs.is_current(Partition(3), Epoch(1)));
    }
}
