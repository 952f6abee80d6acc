//! Which tasks this worker owns at this moment, as the worker's thread says and the transactor's thread reads.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redrive_core::position::{Epoch, Partition};

/// The valid epoch of each owned task. A transaction is committed only if the epochs of all its tasks are valid when its
/// offsets are sent:
///
/// 1. a transaction is formed for a task and handed to the transactor,
/// 2. the group takes the task without asking, and another worker goes on with it,
/// 3. the transactor comes to send the offsets, and must not.
#[derive(Debug, Default)]
pub struct Epochs {
    valid: Mutex<BTreeMap<Partition, Epoch>>,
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

    /// Every step under the lock is whole, so a thread that panicked while it held it left nothing half done.
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Partition, Epoch>> {
        self.valid.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The worker's side of its [`Epochs`]. Only it changes them, so it reads a copy of its own and records cost no lock.
#[derive(Debug)]
pub struct Owned {
    valid: BTreeMap<Partition, Epoch>,
    shared: Arc<Epochs>,
}

impl Owned {
    /// Of a worker without tasks.
    pub const fn new(shared: Arc<Epochs>) -> Self {
        Self {
            valid: BTreeMap::new(),
            shared,
        }
    }

    /// See [`Epochs::set`].
    pub fn set(&mut self, partition: Partition, epoch: Epoch) {
        self.valid.insert(partition, epoch);
        self.shared.set(partition, epoch);
    }

    /// See [`Epochs::invalidate`].
    pub fn invalidate(&mut self, partition: Partition) {
        self.valid.remove(&partition);
        self.shared.invalidate(partition);
    }

    /// See [`Epochs::is_current`].
    pub fn is_current(&self, partition: Partition, epoch: Epoch) -> bool {
        self.valid.get(&partition) == Some(&epoch)
    }

    /// Whether a task has a valid epoch: it was taken over, and since then neither given back nor lost.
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
