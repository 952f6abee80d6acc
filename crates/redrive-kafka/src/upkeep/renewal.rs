//! Copies the old dead letters and steps of unfinished cases to the ends of their partitions.
//!
//! The copies need no transaction. Readers take a repeated one for the same dead letter or step.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::ControlFlow;
use std::slice;

use super::OldRecords;
use crate::client::convert;
use crate::client::error::OpsError;
use crate::operator::producer::{OpsProducer, OutgoingRecord};
use crate::reader::range_reader::RangeReader;
use crate::task_reader::case_loader::read_cases;
use redrive_core::operator::case::{Case, CaseId, CaseIndex, EntryRenewal, LetterRenewal, case_of};
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Partition};
use redrive_core::time::Timestamp;
use redrive_topology::model::{Kafka, Pipeline};

/// The size of the copies that are in memory together.
const BATCH_BYTES: usize = 1 << 20;

pub(super) struct Renewer<'a> {
    kafka: &'a Kafka,
    pipeline: &'a Pipeline,
    logs: &'a RangeReader,
    now: Timestamp,
    /// Created for the first copy.
    producer: Option<OpsProducer>,
}

/// The cases of one task, and of those to which some of them have moved.
struct Cases {
    own: CaseIndex,
    others: BTreeMap<Partition, CaseIndex>,
}

impl<'a> Renewer<'a> {
    pub(super) const fn new(
        kafka: &'a Kafka,
        pipeline: &'a Pipeline,
        logs: &'a RangeReader,
        now: Timestamp,
    ) -> Self {
        Self {
            kafka,
            pipeline,
            logs,
            now,
            producer: None,
        }
    }

    /// Renews the cases of one task. After a success, none of them needs an old record.
    pub(super) fn renew(
        &mut self,
        letters: &OldRecords,
        entries: &OldRecords,
    ) -> Result<(), OpsError> {
        let has_old = |old: &OldRecords| old.log.from < old.due_to;
        if !has_old(letters) && !has_old(entries) {
            return Ok(());
        }
        let cases = self.cases(letters.log.partition)?;
        let now = self.now;
        if has_old(entries) {
            let mut renewal = EntryRenewal::new(entries.due_to);
            let is_unfinished =
                |id: &CaseId| cases.of(id).is_some_and(|case| !case.state.is_finished());
            self.logs
                .read_all(slice::from_ref(&entries.log), |_, entry| {
                    renewal.take(&entry, is_unfinished);
                })?;
            self.copy(&entries.log, renewal.into_offsets(), |entry| Record {
                timestamp: now,
                ..entry
            })?;
        }
        let log = &letters.log;
        let mut renewal = LetterRenewal::new(
            letters.due_to,
            letters.deleted_before.min(entries.deleted_before),
        );
        self.logs.read(slice::from_ref(log), |partition, letter| {
            if !renewal.needs(letter.offset) {
                return ControlFlow::Break(());
            }
            let id = case_of(&log.topic, partition, &letter);
            let case = cases.of(&id);
            renewal.take(id, &letter, case.as_ref());
            ControlFlow::Continue(())
        })?;
        self.copy(log, renewal.into_offsets(), |letter| {
            LetterRenewal::copy(&log.topic, log.partition, letter, now)
        })
    }

    fn cases(&self, task: Partition) -> Result<Cases, OpsError> {
        let topic = &self.pipeline.cases.name;
        let own = read_cases(self.logs, topic, &[task])?.remove(&task);
        let own = own.unwrap_or_default();
        let others = read_cases(self.logs, topic, &Vec::from_iter(own.destinations()))?;
        Ok(Cases { own, others })
    }

    /// Writes `renewed` of each record at these offsets, in order.
    fn copy(
        &mut self,
        log: &OffsetRange,
        mut offsets: BTreeSet<Offset>,
        renewed: impl Fn(Record) -> Record,
    ) -> Result<(), OpsError> {
        let (Some(first), Some(last)) = (offsets.first(), offsets.last()) else {
            return Ok(());
        };
        let range = OffsetRange {
            from: *first,
            to: last.next(),
            ..log.clone()
        };
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut written = Ok(());
        let logs = self.logs;
        logs.read(&[range], |partition, record| {
            if offsets.remove(&record.offset) {
                bytes += convert::size(&record);
                batch.push((&log.topic, partition, renewed(record)));
            }
            if bytes >= BATCH_BYTES {
                bytes = 0;
                written = self.write(&mem::take(&mut batch));
            }
            match written {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        })?;
        written?;
        self.write(&batch)?;
        offsets.first().map_or(Ok(()), |offset| {
            Err(OpsError::Topic {
                topic: log.topic.clone(),
                detail: format!("offset {offset} was deleted while it was renewed"),
            })
        })
    }

    fn write(&mut self, batch: &[OutgoingRecord<'_>]) -> Result<(), OpsError> {
        let producer = match self.producer.take() {
            Some(producer) => producer,
            None => OpsProducer::for_renewal(self.kafka, self.pipeline)?,
        };
        // A producer is unusable after an error.
        producer.try_write(batch)?;
        self.producer = Some(producer);
        Ok(())
    }
}

impl Cases {
    fn of(&self, id: &CaseId) -> Option<Case> {
        match self.own.moved_to(id) {
            Some(task) => self.others.get(&task)?.case(id),
            None => self.own.case(id),
        }
    }
}
