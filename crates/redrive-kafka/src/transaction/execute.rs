//! Executes one transaction and handles its errors: begin, produce, flush, check epochs, send
//! offsets, commit. With distant brokers, the flush comes after the offsets.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::thread;
use std::time::Duration;

use rdkafka::TopicPartitionList;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::topic_partition_list::Offset as ClientOffset;

use crate::client::config;
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::group::GroupMetadata;
use crate::consumer::lease::MembershipEnd;
use crate::fail_point;
use crate::transaction::doubt::Doubt;
use crate::transaction::fault::{self, ErrorScope, Fault, ProducerHealth};
use crate::transaction::producer::{CALL, Producer, SendError, TransactionCallError};
use crate::transaction::producer_pair::ReinitError;
use crate::transaction::read_back::InDoubt;
use crate::transaction::send_order::first_of_each_group_first;
use crate::transaction::{Fatal, TransactorEvent, TransactorLoop, overlap};
use redrive_core::record::position::{Partition, TopicName};
use redrive_core::worker::event::{
    AbortCause, Generation, RecordDefect, Slot, Suspects, Target, Transaction, TransactionResult,
    Write,
};
use redrive_core::worker::histories::TaskOffsets;
use redrive_telemetry::event::transaction::RecreateCause;

/// Timeout of one metadata request.
const LOOK: Duration = Duration::from_secs(5);
/// Extra time to wait for the delivery reports of timed-out records.
const REPORT: Duration = Duration::from_secs(5);
/// The precision of a record's timestamp.
const TIMESTAMP_RESOLUTION: Duration = Duration::from_millis(1);

impl TransactorLoop {
    /// Executes one transaction. Blocks until it is committed, aborted or known to be in doubt.
    pub(super) fn execute(
        &mut self,
        transaction: &Transaction,
        group: &GroupMetadata,
        answer: &dyn Fn(TransactorEvent),
    ) -> Result<TransactionResult, Fatal> {
        self.slots.poll();
        match self.slots.reinit(&self.ending) {
            Ok(()) => {}
            Err(ReinitError::Again(detail)) => return Ok(passing(detail)),
            Err(ReinitError::Never(detail)) => return Err(Fatal(detail)),
        }
        let slot = self.slots.next_slot();
        let clock = MonotonicTimer::start();
        let Some(producer) = self.slots.producer(slot) else {
            return Ok(passing("the producer was discarded".to_owned()));
        };
        if let Some(cause) = transaction
            .probe
            .and_then(|target| self.probe(producer, target, transaction))
        {
            return Ok(TransactionResult::Aborted(cause));
        }
        self.slots.coordinator().on_request();
        fail_point!(BeforeBegin);
        let result = match self.prepare(producer, transaction, group, clock) {
            Ok(tasks) => {
                let offsets = producer.take_stored();
                let stored = offsets.iter().map(|(index, _)| *index).collect();
                if !offsets.is_empty() {
                    answer(TransactorEvent::Stored {
                        transaction: transaction.id,
                        offsets,
                    });
                }
                if let Err(records) = self.commit(slot, transaction) {
                    self.in_doubt = Some(InDoubt::new(slot, transaction, records, stored, tasks));
                    return Ok(TransactionResult::Unknown);
                }
                self.histories.on_committed(tasks);
                // `redrive repair` tells the records of two commits apart by their timestamps.
                thread::sleep(TIMESTAMP_RESOLUTION.saturating_sub(clock.elapsed()));
                TransactionResult::Committed
            }
            Err(fault) => {
                let fault = self.retry_if_compression_may_help(transaction, fault);
                self.abandon(slot, fault, clock, group.generation)
            }
        };
        self.epochs.end_commit();
        Ok(result)
    }

    /// A record is too large only if it does not fit with full compression.
    fn retry_if_compression_may_help(&mut self, transaction: &Transaction, fault: Fault) -> Fault {
        let Fault::Abort(cause, _) = &fault else {
            return fault;
        };
        // A broker may close the connection instead of rejecting a very large request.
        let mut targets: Vec<Target> = transaction
            .writes
            .iter()
            .filter(|write| bytes_of(write) > self.settings.batch_bytes)
            .map(|write| write.target)
            .collect();
        if let AbortCause::Refused {
            target,
            defect: RecordDefect::TooLarge,
            ..
        } = cause
        {
            targets.push(*target);
        }
        for target in targets {
            if let Some(topic) = self.settings.topic(target)
                && self.slots.require_compression(topic)
            {
                let detail = format!("a large record for `{topic}` needs compression");
                return Fault::Abort(AbortCause::Transient { detail }, ProducerHealth::Worn);
            }
        }
        fault
    }

    /// Everything before the commit. Returns the offsets that it has sent.
    fn prepare(
        &self,
        producer: &Producer,
        transaction: &Transaction,
        group: &GroupMetadata,
        clock: MonotonicTimer,
    ) -> Result<Vec<TaskOffsets>, Fault> {
        let offsets = |placed: &[_]| {
            let topic_of = |target| self.settings.topic(target);
            let complete = |metadata: &str| self.settings.topology.add_hashes(metadata);
            self.histories
                .offsets(transaction, placed, topic_of, complete)
        };
        let expected = self.overlap.is_enabled().then(|| {
            let count = |topic: &TopicName| {
                producer
                    .topic_state(topic.as_str(), LOOK)
                    .ok()?
                    .partitions()
            };
            self.overlap
                .places(&transaction.writes, &self.settings, count)
        });
        producer.begin()?;
        fail_point!(AfterBegin);
        self.produce(producer, transaction)?;
        fail_point!(BeforeDeliveries);
        let Some(expected) = expected else {
            self.flush(producer, transaction)?;
            let tasks = offsets(&producer.placed());
            self.send_offsets(producer, (transaction, &tasks), group, clock)?;
            return Ok(tasks);
        };
        // The offsets may now be pending for as long as the records take. That is safe:
        //
        // 1. The group coordinator accepts the offsets, so this member's generation was current.
        // 2. The partition is lost and assigned to another worker.
        // 3. That worker's fetch of committed offsets waits until this transaction ends (KIP-447).
        // 4. It starts after this transaction if it committed, and before it otherwise.
        let sent = self.send_offsets(producer, (transaction, &offsets(&expected)), group, clock);
        match (self.flush(producer, transaction), sent) {
            (Ok(()), Ok(())) => {
                // A task that was lost meanwhile aborts the transaction, as it does in sequence.
                self.check_epochs(transaction)?;
                let placed = producer.placed();
                if !overlap::were_right(&expected, &placed) {
                    let detail = "the partition count of an output has changed".to_owned();
                    let cause = AbortCause::Transient { detail };
                    return Err(Fault::Abort(cause, ProducerHealth::Worn));
                }
                Ok(offsets(&placed))
            }
            // A purged record may already be in the log, and librdkafka would reuse its sequence
            // number (`rd_kafka_toppar_purge_queues`).
            (Err(Fault::Abort(..)), Err(Fault::Abort(cause, _)))
                if producer.is_purged_by_offsets() =>
            {
                Err(Fault::Abort(cause, ProducerHealth::Worn))
            }
            // A failed delivery also fails the offsets, so it is the cause.
            (Err(fault), _) | (Ok(()), Err(fault)) => Err(fault),
        }
    }

    /// Fails if a partition was lost since the transaction was built.
    fn check_epochs(&self, transaction: &Transaction) -> Result<(), Fault> {
        for task in &transaction.tasks {
            if !self.epochs.is_current(task.partition, task.epoch) {
                let detail = format!(
                    "task `{}` is no longer assigned to this worker",
                    task.partition
                );
                return Err(Fault::Abort(
                    AbortCause::Transient { detail },
                    ProducerHealth::Sound,
                ));
            }
        }
        Ok(())
    }

    /// Checks the epochs, then adds the offsets to the transaction.
    fn send_offsets(
        &self,
        producer: &Producer,
        (transaction, tasks): (&Transaction, &[TaskOffsets]),
        group: &GroupMetadata,
        clock: MonotonicTimer,
    ) -> Result<(), Fault> {
        self.epochs
            .begin_commit(tasks.iter().map(|task| task.partition));
        self.check_epochs(transaction)?;
        let offsets = self.offset_list(tasks).map_err(Fault::Broken)?;
        fail_point!(BeforeOffsets);
        let bound = self.settings.pipeline.policy.flow.transaction_timeout;
        loop {
            match producer.send_offsets(&offsets, group, CALL) {
                Ok(()) => break,
                Err(TransactionCallError::Again(_)) if self.may_wait(clock, bound) => {}
                Err(trouble) => {
                    // The consumer does not learn of its removal while its heartbeats get no response.
                    if let TransactionCallError::Abort {
                        code: RDKafkaErrorCode::UnknownMemberId,
                        ..
                    } = trouble
                    {
                        group.lease.end(MembershipEnd::Removed);
                    }
                    if let TransactionCallError::Abort {
                        code: RDKafkaErrorCode::OffsetMetadataTooLarge,
                        ..
                    } = trouble
                        && !self.omits_histories.replace(true)
                    {
                        tracing::warn!(
                            pipeline = %self.settings.pipeline.name,
                            "the broker's `offset.metadata.max.bytes` is too low for commits to record their writes, \
                             so a failover will need `--since`, and a torn transaction is not found after a crash; \
                             raise it to 4096 and restart the workers"
                        );
                    }
                    return Err(trouble.into());
                }
            }
        }
        // The broker accepts the offsets of a task that has restarted within the same generation. Its
        // restore waits only for offsets that were already pending, and would repeat these records.
        self.check_epochs(transaction)?;
        fail_point!(AfterOffsets);
        Ok(())
    }

    /// Queues all records.
    fn produce(&self, producer: &Producer, transaction: &Transaction) -> Result<(), Fault> {
        // Only the records of one task in one topic have an order.
        let writes = first_of_each_group_first(&transaction.writes, |write| {
            (write.partition, self.settings.topic(write.target))
        });
        for (index, write) in writes {
            let topic = self.topic(write.target)?;
            let partition = explicit_partition(write);
            loop {
                match producer.send(topic.as_str(), partition, index, write.into()) {
                    Ok(()) => break,
                    Err(SendError::QueueFull) => self.settle(producer, transaction)?,
                    // The client would commit without this record.
                    Err(SendError::Failed(code)) => {
                        // If the transaction has already failed, the reports of earlier records show
                        // the cause. Otherwise the abort must not purge them: one may be in the log,
                        // and librdkafka would reuse its sequence number.
                        self.settle(producer, transaction)?;
                        let cause = self.cause(producer, transaction, (index, write), code);
                        return Err(Fault::Abort(cause, ProducerHealth::Sound));
                    }
                }
            }
            fail_point!(AfterProduce);
        }
        Ok(())
    }

    /// Waits until the broker has all records of the transaction.
    fn flush(&self, producer: &Producer, transaction: &Transaction) -> Result<(), Fault> {
        self.settle(producer, transaction)?;
        fail_point!(AfterDeliveries);
        Ok(())
    }

    /// Waits for all in-flight records and checks their delivery reports.
    fn settle(&self, producer: &Producer, transaction: &Transaction) -> Result<(), Fault> {
        let bound = config::message_timeout(&self.settings.pipeline).saturating_add(REPORT);
        if let Err(left) = producer.wait_within_transaction(bound) {
            return Err(Fault::Broken(format!(
                "`{}` records without a delivery report",
                left.0
            )));
        }
        let Some(failure) = producer.delivery_failure() else {
            return Ok(());
        };
        let abort_code = match producer.transaction_error() {
            Some(dead @ (TransactionCallError::Fenced(_) | TransactionCallError::Broken(_))) => {
                return Err(dead.into());
            }
            Some(TransactionCallError::Abort { code, .. }) => Some(code),
            Some(TransactionCallError::Again(_)) | None => None,
        };
        let cause = match (transaction.writes.get(failure.index), abort_code) {
            // The coordinator rejected one partition and therefore the whole request. The other
            // records only timed out.
            (Some(write), Some(abort_code))
                if refuses_a_topic(abort_code) && ran_out_of_time(failure.code) =>
            {
                let (target, obstacle) = self
                    .not_added(producer, transaction)
                    .map(|target| (target, String::new()))
                    .or_else(|| {
                        let (target, obstacle) = self.obstacle(producer, transaction)?;
                        Some((target, format!(": {obstacle}")))
                    })
                    .unwrap_or((write.target, String::new()));
                AbortCause::Unwritable {
                    target,
                    detail: format!("{abort_code}{obstacle}"),
                }
            }
            (Some(write), Some(_) | None) => {
                self.cause(producer, transaction, (failure.index, write), failure.code)
            }
            (None, Some(_) | None) => AbortCause::Transient {
                detail: failure.code.to_string(),
            },
        };
        Err(Fault::Abort(cause, ProducerHealth::Worn))
    }

    /// Determines the abort cause from a record's error.
    fn cause(
        &self,
        producer: &Producer,
        transaction: &Transaction,
        (place, write): (usize, &Write),
        code: RDKafkaErrorCode,
    ) -> AbortCause {
        let target = write.target;
        let detail = code.to_string();
        match fault::classify_delivery_error(code) {
            ErrorScope::Record(defect) => {
                let mut places = producer.refused(code);
                // Handle one topic at a time. Other topics will reject their records again.
                places.retain(|place| {
                    transaction
                        .writes
                        .get(*place)
                        .is_some_and(|write| write.target == target)
                });
                if !places.contains(&place) {
                    // librdkafka rejected the record locally, so it has no delivery report.
                    places = vec![place];
                }
                let suspects = suspects(places, defect, transaction, self.settings.batch_bytes);
                AbortCause::Refused {
                    target,
                    partition: write.partition,
                    defect,
                    suspects,
                    detail,
                }
            }
            ErrorScope::Topic => AbortCause::Unwritable { target, detail },
            ErrorScope::Unanswered => {
                let state = self
                    .topic(target)
                    .ok()
                    .and_then(|topic| producer.topic_state(topic.as_str(), LOOK).ok());
                let found = state.and_then(|state| {
                    let own = state.obstacle_after_timeout(explicit_partition(write));
                    own.map(|own| (target, own))
                        .or_else(|| self.obstacle(producer, transaction))
                });
                match found {
                    Some((target, obstacle)) => AbortCause::Unwritable {
                        target,
                        detail: format!("{detail}: {obstacle}"),
                    },
                    None => AbortCause::Transient { detail },
                }
            }
            ErrorScope::Nobody => AbortCause::Transient { detail },
        }
    }

    /// Returns the target that the coordinator refused to add to the transaction, if librdkafka
    /// logged it.
    fn not_added(&self, producer: &Producer, transaction: &Transaction) -> Option<Target> {
        let refused = producer.not_added();
        let mut targets = transaction.writes.iter().map(|write| write.target);
        targets.find(|target| {
            self.topic(*target)
                .is_ok_and(|topic| refused.iter().any(|told| told == topic.as_str()))
        })
    }

    /// Returns the first target that the metadata shows to be unwritable, and why. `None` if the
    /// brokers do not respond.
    fn obstacle(&self, producer: &Producer, transaction: &Transaction) -> Option<(Target, String)> {
        let mut states = BTreeMap::new();
        for write in &transaction.writes {
            let state = match states.entry(write.target) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => {
                    let topic = self.topic(write.target).ok()?;
                    unknown.insert(producer.topic_state(topic.as_str(), LOOK).ok()?)
                }
            };
            if let Some(obstacle) = state.obstacle(explicit_partition(write)) {
                return Some((write.target, obstacle));
            }
        }
        None
    }

    /// Checks whether a target is still unwritable. If the brokers do not respond, the write is
    /// attempted.
    fn probe(
        &self,
        producer: &Producer,
        target: Target,
        transaction: &Transaction,
    ) -> Option<AbortCause> {
        let topic = self.topic(target).ok()?;
        let state = producer.topic_state(topic.as_str(), LOOK).ok()?;
        transaction
            .writes
            .iter()
            .filter(|write| write.target == target)
            .find_map(|write| state.obstacle(explicit_partition(write)))
            .map(|detail| AbortCause::Unwritable { target, detail })
    }

    pub(super) fn offset_list(&self, tasks: &[TaskOffsets]) -> Result<TopicPartitionList, String> {
        let mut list = TopicPartitionList::with_capacity(tasks.len());
        for task in tasks {
            for lane in &task.lanes {
                let topic = self.settings.pipeline.topic_of(lane.lane);
                let mut element = list.add_partition(topic.as_str(), task.partition.0);
                element
                    .set_offset(ClientOffset::Offset(lane.offset.0))
                    .map_err(|error| format!("offset `{}` of `{topic}`: {error}", lane.offset))?;
                if self.omits_histories.get() {
                    element.set_metadata(&lane.metadata);
                } else {
                    element.set_metadata([lane.metadata.as_str(), &lane.history].concat());
                }
            }
        }
        Ok(list)
    }

    /// If the result is unknown, the error has the place of each record.
    fn commit(&mut self, slot: Slot, transaction: &Transaction) -> Result<(), Doubt> {
        let topic_of = |index: usize| self.settings.topic(transaction.writes.get(index)?.target);
        let Some(producer) = self.slots.producer(slot) else {
            return Err(Doubt::new(&Vec::new(), topic_of));
        };
        let clock = MonotonicTimer::start();
        fail_point!(BeforeCommit);
        if let Err(error) = producer.commit(&self.ending) {
            let records = Doubt::new(&producer.deliveries(), topic_of);
            self.slots
                .discard(slot, RecreateCause::Unknown, error.into_detail());
            self.overlap.on_failure();
            fail_point!(InDoubt);
            return Err(records);
        }
        self.slots.coordinator().on_response();
        self.overlap.on_commit(clock.elapsed());
        fail_point!(AfterCommit);
        self.slots.discard_if_spent(slot);
        self.slots.on_commit(&transaction.writes);
        Ok(())
    }

    /// Ends a transaction whose commit was never sent.
    fn abandon(
        &mut self,
        slot: Slot,
        fault: Fault,
        clock: MonotonicTimer,
        generation: Generation,
    ) -> TransactionResult {
        self.overlap.on_failure();
        let fenced = |detail| {
            let worn = (RecreateCause::Fenced, detail);
            (
                TransactionResult::Fenced {
                    slot,
                    after: clock.elapsed(),
                    generation,
                },
                Some(worn),
            )
        };
        let (result, worn) = match fault {
            Fault::Abort(cause, wear) => match (self.abort(slot), wear) {
                (Ok(()), ProducerHealth::Sound) => (TransactionResult::Aborted(cause), None),
                (Ok(()), ProducerHealth::Worn) => {
                    let worn = (RecreateCause::Error, cause.detail().to_owned());
                    (TransactionResult::Aborted(cause), Some(worn))
                }
                (Err(TransactionCallError::Fenced(detail)), _) => fenced(detail),
                (
                    Err(
                        TransactionCallError::Again(detail)
                        | TransactionCallError::Abort { detail, .. }
                        | TransactionCallError::Broken(detail),
                    ),
                    _,
                ) => (
                    TransactionResult::Aborted(cause),
                    Some((RecreateCause::Error, detail)),
                ),
            },
            Fault::Fenced(detail) => fenced(detail),
            Fault::Broken(detail) => (
                passing(detail.clone()),
                Some((RecreateCause::Error, detail)),
            ),
        };
        if let Some((cause, detail)) = worn {
            self.slots.discard(slot, cause, detail);
            if cause == RecreateCause::Fenced {
                // The other producer or the broker has ended the open transaction. The id is
                // reclaimed only if work continues.
                self.slots.coordinator().on_response();
                return result;
            }
            // Recreate the producer now, because its open transaction blocks all readers. A failure
            // is retried before the next transaction.
            if let Err(error) = self.slots.reinit(&self.ending) {
                tracing::debug!(?error, "cannot recreate a producer yet");
            }
        }
        self.slots.discard_if_spent(slot);
        result
    }

    fn abort(&self, slot: Slot) -> Result<(), TransactionCallError> {
        fail_point!(BeforeAbort);
        let Some(producer) = self.slots.producer(slot) else {
            return Ok(());
        };
        producer.abort(producer.transaction_timeout(), &self.ending)?;
        self.slots.coordinator().on_response();
        fail_point!(AfterAbort);
        // Purged records also get delivery reports, which must not count towards the next
        // transaction.
        producer.wait_for_deliveries(REPORT).map_err(|left| {
            TransactionCallError::Broken(format!("`{}` records without a delivery report", left.0))
        })
    }

    /// Returns whether a call may be retried. After shutdown it may not, and the successor ends the
    /// open transaction.
    fn may_wait(&self, clock: MonotonicTimer, bound: Duration) -> bool {
        clock.remaining_of(bound).is_some() && !self.ending.is_cancelled()
    }

    fn topic(&self, target: Target) -> Result<&TopicName, Fault> {
        let topic = self.settings.topic(target);
        topic.ok_or_else(|| Fault::Broken(format!("the pipeline has no topic for `{target:?}`")))
    }
}

/// Retry copies and dead letters keep their partition. Output is partitioned by key.
pub(super) fn explicit_partition(write: &Write) -> Option<Partition> {
    match write.target {
        Target::Output | Target::Named(_) | Target::StaleOutput => None,
        Target::Tier(_) | Target::Replay | Target::DeadLetter | Target::State | Target::Cases => {
            Some(write.partition)
        }
        // The audit topic has one partition.
        Target::Audit => Some(Partition(0)),
    }
}

/// Narrows the failed records down to those that may have caused the error.
fn suspects(
    places: Vec<usize>,
    defect: RecordDefect,
    transaction: &Transaction,
    batch_bytes: usize,
) -> Suspects {
    // The client puts a record that is larger than a batch into one of its own
    // (`rd_kafka_msgset_writer_write_msgq`).
    let is_alone = |place: &usize| {
        transaction
            .writes
            .get(*place)
            .is_some_and(|write| bytes_of(write) > batch_bytes)
    };
    let alone: Vec<usize> = match defect {
        RecordDefect::TooLarge => places.iter().copied().filter(is_alone).collect(),
        RecordDefect::Invalid => Vec::new(),
    };
    if alone.is_empty() {
        Suspects::OneOf(places)
    } else {
        Suspects::Each(alone)
    }
}

/// Returns a lower bound of a record's encoded size.
fn bytes_of(write: &Write) -> usize {
    let size = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    let headers = write
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.map_or(0, <[u8]>::len));
    size(&write.key) + size(&write.value) + headers.sum::<usize>()
}

fn refuses_a_topic(abort_code: RDKafkaErrorCode) -> bool {
    fault::classify_delivery_error(abort_code) == ErrorScope::Topic
}

fn ran_out_of_time(code: RDKafkaErrorCode) -> bool {
    fault::classify_delivery_error(code) == ErrorScope::Unanswered
}

fn passing(detail: String) -> TransactionResult {
    TransactionResult::Aborted(AbortCause::Transient { detail })
}
