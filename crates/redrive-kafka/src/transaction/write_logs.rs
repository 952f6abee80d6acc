//! Keeps the [`WriteLog`] of each task.

use std::collections::BTreeMap;

use crate::transaction::TransactorSettings;
use redrive_core::record::position::{Epoch, Partition};
use redrive_core::state::write_log::WriteLog;
use redrive_core::worker::event::Transaction;
use redrive_core::worker::last_writes::last_writes;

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
        let mut last = last_writes(&transaction.writes, placed, |it| settings.topic(it));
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
