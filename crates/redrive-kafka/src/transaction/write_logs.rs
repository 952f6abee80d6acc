//! Keeps the [`WriteLog`] of each task, and works out what a transaction adds to it.

use std::collections::{BTreeMap, BTreeSet};

use crate::transaction::TransactorSettings;
use redrive_core::record::headers::name;
use redrive_core::record::position::{Epoch, Partition};
use redrive_core::state::StateEntry;
use redrive_core::state::write_log::{Destination, Digest, LastWrite, WriteLog};
use redrive_core::worker::event::{Target, Transaction, Write};

#[derive(Debug, Default)]
pub(super) struct WriteLogs(BTreeMap<Partition, (Epoch, WriteLog)>);

impl WriteLogs {
    pub(super) fn restore(&mut self, task: Partition, epoch: Epoch, log: WriteLog) {
        // The answer to an earlier restore can arrive late.
        if self.0.get(&task).is_none_or(|(known, _)| *known < epoch) {
            self.0.insert(task, (epoch, log));
        }
    }

    /// The logs of the transaction's tasks if it commits. `placed` has the partitions of the writes
    /// that are delivered.
    pub(super) fn after(
        &self,
        transaction: &Transaction,
        placed: &[Option<Partition>],
        settings: &TransactorSettings,
    ) -> Self {
        let mut last: BTreeMap<Partition, Vec<LastWrite>> = BTreeMap::new();
        let mut seen = BTreeSet::new();
        let mut targets = BTreeSet::new();
        for (index, write) in transaction.writes.iter().enumerate().rev() {
            let (partition, kind): (_, fn(Destination, Digest) -> LastWrite) = match write.target {
                Target::Output | Target::Named(_) | Target::StaleOutput => {
                    (placed.get(index).copied().flatten(), LastWrite::Output)
                }
                Target::Tier(_) | Target::Replay | Target::DeadLetter | Target::State => {
                    (Some(write.partition), LastWrite::Own)
                }
                // No record is lost with these.
                Target::Cases | Target::Audit => continue,
            };
            let key = (write.partition, partition, write.target);
            if targets.contains(&key) || is_checkpoint(write) {
                continue;
            }
            targets.insert(key);
            // Two targets can have one topic.
            let topic = settings.topic(write.target);
            if seen.insert((write.partition, partition, topic)) {
                let to = topic
                    .zip(partition)
                    .map(|(topic, at)| Destination::new(topic, at));
                let found = to.map_or(LastWrite::Unplaced, |to| kind(to, digest(write)));
                last.entry(write.partition).or_default().push(found);
            }
        }
        let logs = transaction.tasks.iter().filter_map(|task| {
            let known = self.0.get(&task.partition);
            let (epoch, mut log) = known.filter(|(epoch, _)| *epoch == task.epoch)?.clone();
            log.add(
                task.summary?,
                &last.remove(&task.partition).unwrap_or_default(),
            );
            Some((task.partition, (epoch, log)))
        });
        Self(logs.collect())
    }

    pub(super) fn update(&mut self, newer: Self) {
        self.0.extend(newer.0);
    }

    pub(super) fn word(&self, task: Partition) -> Option<String> {
        self.0.get(&task)?.1.to_word()
    }
}

/// Whether a failover does without the write, so that a state topic that lags costs no repeats.
fn is_checkpoint(write: &Write) -> bool {
    write.target == Target::State
        && matches!(
            StateEntry::read(write.key.as_deref(), None),
            Ok(StateEntry::Position { .. }
                | StateEntry::Finished(_)
                | StateEntry::JobSlot(_)
                | StateEntry::Setting(_)
                | StateEntry::VersionPrecision
                | StateEntry::Clock(_))
        )
}

fn digest(write: &Write) -> Digest {
    let event_id = write
        .headers
        .iter()
        .find(|(it, _)| *it == name::EVENT_ID.as_str());
    let event_id = event_id.and_then(|(_, value)| value);
    Digest::of(write.key.as_deref(), write.value.as_deref(), event_id)
}
