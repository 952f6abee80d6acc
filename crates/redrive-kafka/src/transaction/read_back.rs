//! Resolves a worker's commit with an unknown result, and completes it if Kafka has torn it.

use std::collections::BTreeSet;
use std::thread;

use crate::client::stopwatch::MonotonicTimer;
use crate::transaction::doubt::{Doubt, Markers, NotYet};
use crate::transaction::markers::MarkerReader;
use crate::transaction::marks::{Marks, OffsetReadError, OffsetReader};
use crate::transaction::producer::CALL;
use crate::transaction::producer_pair::ReinitError;
use crate::transaction::{Fatal, PAUSE, TransactorEvent, TransactorLoop};
use redrive_core::record::position::{Offset, Partition};
use redrive_core::worker::event::{Slot, Transaction, TransactionId};
use redrive_core::worker::histories::TaskOffsets;
use redrive_core::worker::tear::{Marker, Repair};
use redrive_telemetry::event;
use redrive_telemetry::event::transaction::{RecreateCause, TearResult};

/// What a worker keeps of a transaction until its result is known.
#[derive(Debug)]
pub(super) struct InDoubt {
    slot: Slot,
    records: Doubt,
    /// The task of each record, by index.
    writers: Vec<Partition>,
    /// The indexes of the records whose offsets the engine has been told.
    stored: BTreeSet<usize>,
    tasks: Vec<TaskOffsets>,
    /// The time since a repair began to wait for the assignment of a lost task.
    awaits_task: Option<MonotonicTimer>,
    /// What the partitions showed before the first attempt to complete the transaction.
    tear: Option<String>,
}

enum Setback {
    NotYet(String),
    Fatal(String),
}

impl From<NotYet> for Setback {
    fn from(NotYet(detail): NotYet) -> Self {
        Self::NotYet(detail)
    }
}

impl From<ReinitError> for Setback {
    fn from(error: ReinitError) -> Self {
        match error {
            ReinitError::Again(detail) => Self::NotYet(detail),
            ReinitError::Never(detail) => Self::Fatal(detail),
        }
    }
}

impl From<OffsetReadError> for Setback {
    fn from(error: OffsetReadError) -> Self {
        match error {
            OffsetReadError::Again(detail) => Self::NotYet(detail),
            OffsetReadError::Foreign(detail) => Self::Fatal(detail),
        }
    }
}

impl InDoubt {
    pub(super) fn new(
        slot: Slot,
        transaction: &Transaction,
        records: Doubt,
        stored: BTreeSet<usize>,
        tasks: Vec<TaskOffsets>,
    ) -> Self {
        let writers = transaction.writes.iter().map(|write| write.partition);
        Self {
            slot,
            records,
            writers: writers.collect(),
            stored,
            tasks,
            awaits_task: None,
            tear: None,
        }
    }

    /// Where the held records are now. Like a delivery report, it has none unless all are known.
    fn stored_offsets(&self) -> Vec<(usize, Offset)> {
        let mut offsets: Vec<_> = self.records.offsets().collect();
        if offsets.iter().any(|(_, offset)| offset.0 < 0) {
            return Vec::new();
        }
        offsets.retain(|(index, _)| self.stored.contains(index));
        offsets.sort_unstable();
        offsets
    }

    fn retain(&mut self, tasks: &BTreeSet<Partition>) {
        self.tasks.retain(|task| tasks.contains(&task.partition));
        let writers = &self.writers;
        self.records
            .retain(|index| writers.get(index).is_some_and(|task| tasks.contains(task)));
    }
}

impl TransactorLoop {
    /// Repeats until the marks tell the whole result. Returns `None` if shutdown began before that.
    pub(super) fn read_back(
        &mut self,
        transaction: TransactionId,
        partitions: &[Partition],
        answer: &dyn Fn(TransactorEvent),
    ) -> Result<Option<Marks>, Fatal> {
        // Created on demand, since they are rarely needed and an idle client wakes four threads.
        let settings = &self.settings;
        let offsets = OffsetReader::new(settings).map_err(|error| Fatal(error.to_string()))?;
        let logs = MarkerReader::open(&settings.kafka, &settings.pipeline, self.ending.clone())
            .map_err(|error| Fatal(error.to_string()))?;
        let mut doubt = self.in_doubt.take();
        let marks = loop {
            match self.attempt(doubt.as_mut(), partitions, (&offsets, &logs)) {
                Ok(marks) => break marks,
                Err(Setback::Fatal(detail)) => return Err(Fatal(detail)),
                Err(Setback::NotYet(detail)) => {
                    tracing::warn!(detail, "the outcome of a transaction is not known yet");
                }
            }
            if self.ending.is_cancelled() {
                return Ok(None);
            }
            answer(TransactorEvent::NotYet { transaction });
            thread::sleep(PAUSE);
        };
        if let Some(mut doubt) = doubt {
            if let Some(detail) = &doubt.tear
                && !doubt.tasks.is_empty()
            {
                self.report(TearResult::Repaired, detail);
                let offsets = doubt.stored_offsets();
                answer(TransactorEvent::Stored {
                    transaction,
                    offsets,
                });
            }
            doubt.tasks.retain(|task| task.is_committed(&marks));
            self.histories.on_committed(doubt.tasks);
        }
        self.epochs.end_commit();
        Ok(Some(marks))
    }

    fn attempt(
        &mut self,
        doubt: Option<&mut InDoubt>,
        partitions: &[Partition],
        (offsets, logs): (&OffsetReader, &MarkerReader),
    ) -> Result<Marks, Setback> {
        // The order matters. Recreating the producer commits or aborts the transaction in doubt, and
        // only then do the committed offsets show which.
        self.slots.reinit(&self.ending)?;
        let assigned = self.epochs.assigned();
        let mut marks = offsets.committed(partitions)?;
        let Some(doubt) = doubt else {
            return Ok(marks);
        };
        let markers = doubt.records.markers(logs)?;
        if let Some(repair) = Repair::plan(&doubt.tasks, &marks, &assigned, &markers.all()) {
            if repair.awaits_assignment {
                self.await_assignment(doubt)?;
            }
            if repair.tasks.len() < doubt.tasks.len() {
                self.report_unrepaired(doubt, &repair.tasks, &markers);
                doubt.retain(&repair.tasks);
            }
            if !repair.tasks.is_empty() {
                doubt.tear.get_or_insert_with(|| markers.describe());
                self.complete(doubt, repair.offsets, &markers, logs)?;
                marks = offsets.committed(partitions)?;
            }
        }
        for detail in &markers.unchecked {
            self.report(TearResult::Unchecked, detail);
        }
        Ok(marks)
    }

    /// A coordinator failover can cost a worker its membership. Unless another worker takes its tasks,
    /// it gets them back once its old session has ended.
    fn await_assignment(&self, doubt: &mut InDoubt) -> Result<(), NotYet> {
        let since = doubt.awaits_task.get_or_insert_with(MonotonicTimer::start);
        match since.remaining_of(self.settings.pipeline.workers.session_timeout * 2) {
            Some(_) => Err(NotYet(
                "it is torn, and one of its tasks is not assigned to this worker".to_owned(),
            )),
            None => Ok(()),
        }
    }

    fn complete(
        &mut self,
        doubt: &mut InDoubt,
        offsets: Marker,
        markers: &Markers,
        logs: &MarkerReader,
    ) -> Result<(), NotYet> {
        let producer = self.slots.producer(doubt.slot);
        let producer = producer.ok_or_else(|| NotYet("the producer was discarded".to_owned()))?;
        let tasks = &doubt.tasks;
        let add_offsets = || {
            if offsets == Marker::Committed {
                return Ok(());
            }
            let list = self.offset_list(tasks).map_err(NotYet)?;
            let group = self.group.replace(None);
            let group = group.ok_or_else(|| NotYet("the worker is not in its group".to_owned()))?;
            producer.send_offsets(&list, &group, CALL)?;
            // From here on, the restore of another owner waits for the pending offsets.
            let assigned = self.epochs.assigned();
            if tasks.iter().all(|task| assigned.contains(&task.partition)) {
                Ok(())
            } else {
                Err(NotYet("one of its tasks was lost".to_owned()))
            }
        };
        let result = doubt
            .records
            .complete(markers, (producer, logs), &self.ending, add_offsets);
        match &result {
            Ok(()) => self.slots.discard_if_spent(doubt.slot),
            Err(NotYet(detail)) => {
                self.slots
                    .discard(doubt.slot, RecreateCause::Error, detail.clone());
            }
        }
        result
    }

    fn report_unrepaired(
        &self,
        doubt: &InDoubt,
        repairable: &BTreeSet<Partition>,
        markers: &Markers,
    ) {
        let tasks = doubt.tasks.iter().map(|task| task.partition);
        let tasks: Vec<String> = tasks
            .filter(|task| !repairable.contains(task))
            .map(|task| task.to_string())
            .collect();
        let detail = format!("tasks {}: {}", tasks.join(", "), markers.describe());
        self.report(TearResult::Unrepaired, &detail);
    }

    fn report(&self, result: TearResult, detail: &str) {
        event::transaction::torn(&self.telemetry, result, detail);
    }
}
