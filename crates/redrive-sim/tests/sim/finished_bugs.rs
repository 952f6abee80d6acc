//! Planted bugs in how finished offsets are stored and restored.

use redrive_core::record::position::Offset;
use redrive_core::state::finished::{FinishedEntries, RestoredFinished};
use redrive_core::state::{PositionAccuracy, StateEntry};
use redrive_core::worker::event::{Target, Transaction, Write};

use super::cluster::log::Isolation;
use super::cluster::{Topic, TopicPartition};
use super::planted_bugs::Bug;
use super::world::World;

impl World {
    pub(crate) fn corrupt_finished_commit(&self, bug: Bug, transaction: &mut Transaction) {
        let is_entry = |write: &Write| {
            let entry = StateEntry::read(write.key.as_deref(), None);
            write.target == Target::State && matches!(entry, Ok(StateEntry::Finished(_)))
        };
        let has_entry = |write: &Write| self.stored_entries(write.partition.0).lanes().len() == 1;
        let replaces = |write: &Write| is_entry(write) && write.value.is_some() && has_entry(write);
        let Transaction { tasks, writes, .. } = transaction;
        let mut fields = tasks.iter().flat_map(|task| task.finished.values());
        match bug {
            Bug::FinishedDropped => tasks.iter_mut().for_each(|task| task.finished.clear()),
            Bug::FinishedCoversHole => {
                let fields = tasks.iter_mut().flat_map(|task| task.finished.values_mut());
                for field in fields.filter(|field| field.is_complete()) {
                    let all = field.listed.ranges()[0].start..field.listed.end().unwrap();
                    field.listed = std::iter::once(all).collect();
                    field.count = field.listed.count();
                }
            }
            Bug::EntryNotWritten => writes.retain(|write| !is_entry(write)),
            Bug::EntryNotReplaced => writes.retain(|write| !replaces(write)),
            Bug::CheckpointWithoutEntry
                if writes.iter().any(is_exact) && fields.all(|field| field.is_complete()) =>
            {
                writes.retain(|write| !replaces(write));
            }
            Bug::EntryKept => {
                writes.retain(|write| !is_entry(write) || write.value.is_some());
                for task in tasks {
                    if !self.stored_entries(task.partition.0).lanes().is_empty() {
                        task.mark.has_entries = true;
                    }
                }
            }
            _ => {}
        }
    }

    pub(crate) fn corrupt_finished_restore(
        &self,
        bug: Bug,
        partition: i32,
        finished: &mut RestoredFinished,
    ) {
        match bug {
            Bug::FinishedIgnored => finished.lanes.clear(),
            Bug::StaleEntryRestored => {
                let entries = self.stored_entries(partition);
                for (lane, offsets) in &mut finished.lanes {
                    let name = self.plan.policy.name_of(*lane);
                    *offsets = entries.at_checkpoint(&name, Offset(0)).unwrap();
                }
            }
            _ => {}
        }
    }

    fn stored_entries(&self, partition: i32) -> FinishedEntries {
        let topic = Topic::State;
        let mut entries = FinishedEntries::default();
        let place = TopicPartition { topic, partition };
        for record in self
            .cluster
            .read(place, 0, usize::MAX, Isolation::Committed)
        {
            entries.take(record.key.as_deref(), record.value.as_deref());
        }
        entries
    }
}

fn is_exact(write: &Write) -> bool {
    let read = StateEntry::read(write.key.as_deref(), write.value.as_deref());
    matches!(read, Ok(StateEntry::Position { position: Some(at), .. }) if at.standing == PositionAccuracy::Exact)
}
