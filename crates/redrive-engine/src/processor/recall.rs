//! Held records beyond `held-bytes`: where their entries stand, and reading them again when they are released.

use bytes::Bytes;

use super::Processor;
use redrive_core::event::{Action, TransactionId};
use redrive_core::policy::OrderKey;
use redrive_core::position::{Epoch, Offset, Partition};
use redrive_core::record::Record;
use redrive_core::state::StateEntry;

impl Processor {
    /// Notes where the open transaction has written held records. It counts only if that is committed.
    pub(super) fn stored(&mut self, transaction: TransactionId, offsets: Vec<(usize, Offset)>) {
        let Some(open) = self.open.as_mut().filter(|open| open.id == transaction) else {
            return;
        };
        let of_record = |(place, offset)| Some((open.writers.of(place)?, offset));
        open.stored = offsets.into_iter().filter_map(of_record).collect();
    }

    /// The bytes of held records that one task may keep in memory.
    pub(super) fn held_share(&self) -> usize {
        self.policy.order.held.bytes / self.tasks.len().max(1)
    }

    /// Asks for the records of a task that would be released, were they in memory.
    pub(super) fn recall(&mut self, partition: Partition) {
        // What is under way comes on top of what is kept.
        let bytes = self.held_share() / 4;
        let Some(task) = self.tasks.get_mut(&partition) else {
            return;
        };
        let Some(guarded) = task.guarded.as_deref_mut() else {
            return;
        };
        let offsets = guarded.held.recall(bytes);
        if !offsets.is_empty() {
            self.actions.push_back(Action::Recall {
                partition,
                epoch: task.epoch,
                offsets,
            });
        }
    }

    pub(super) fn recalled(&mut self, partition: Partition, epoch: Epoch, entries: Vec<Record>) {
        let task = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.epoch == epoch);
        let Some(guarded) = task.and_then(|task| task.guarded.as_deref_mut()) else {
            return;
        };
        let keys_in_values = matches!(self.policy.order.key, OrderKey::Value(_));
        let read = |Record {
                        offset,
                        key,
                        value,
                        mut headers,
                        ..
                    }| {
            let entry = StateEntry::read(key.as_deref(), value.as_deref()).ok()?;
            let StateEntry::Held { key, place, held } = entry else {
                return None;
            };
            // They share their bytes with the whole entry, which would stay in memory beside the record.
            for value in headers
                .iter_mut()
                .filter_map(|header| header.value.as_mut())
            {
                *value = Bytes::copy_from_slice(value);
            }
            let mut envelope = held?.envelope(headers).ok()?;
            envelope.order_key = keys_in_values.then(|| Bytes::copy_from_slice(key));
            Some((offset, ((guarded.applied.hash(key), place), envelope)))
        };
        let found = entries.into_iter().filter_map(read).collect();
        if let Err(missing) = guarded.held.recalled(found) {
            self.actions.push_back(Action::BeginAnew {
                partition,
                epoch,
                missing,
            });
        }
        self.touched.insert(partition);
    }
}
