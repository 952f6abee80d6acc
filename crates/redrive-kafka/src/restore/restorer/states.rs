//! Reads all state partitions of a worker concurrently.
//!
//! The clients exist only while a partition is being read. All partitions share their prefetch
//! limit.
//!
//! A partition's high watermark is fetched after the group's offsets, so all commits of previous
//! owners are below it. Reading starts once the transactions before it have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rdkafka::error::KafkaError;
use rdkafka::message::Message;

use crate::client::config;
use crate::client::convert::Converter;
use crate::client::error::is_corrupt;
use crate::client::lookup::LookupConsumer;
use crate::client::offsets;
use crate::client::retried;
use crate::client::stopwatch::MonotonicTimer;
use crate::reader::cursor::{Cursor, Span, Step};
use crate::restore::entries::{Entries, GrowthWait, NotRead, RestoredState};
use crate::restore::restorer::TRY;
use redrive_core::config::policy::OrderPolicy;
use redrive_core::record::position::{Epoch, Offset, Partition, TopicName};
use redrive_core::state::guard::KeyHasher;
use redrive_topology::model::{Kafka, Pipeline};

/// Exceeds the time that a pending transaction stays open.
const LONGEST_END: Duration = Duration::from_secs(60);
/// The interval between progress reports.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The partitions of the state topic that are being read.
#[derive(Default)]
pub(super) struct StateReader {
    clients: Option<Clients>,
    readings: BTreeMap<Partition, PartitionRestore>,
    /// Whether the client has reported a corrupt batch. It does not name the partition, so they are
    /// then read one at a time.
    saw_corruption: bool,
}

/// The read progress of a state partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreProgress {
    pub partition: Partition,
    /// The offset that is read next.
    pub next: Offset,
    /// The offset up to which it is read.
    pub end: Offset,
}

struct Clients {
    /// Fetches high watermarks.
    uncommitted: LookupConsumer,
    reader: LookupConsumer,
    cursor: Cursor,
    /// The partitions that `reader` has been assigned. A client never reads a partition twice,
    /// since it may still hold a stale EOF event.
    begun: BTreeSet<Partition>,
}

/// The restore of one partition.
struct PartitionRestore {
    epoch: Epoch,
    begun: MonotonicTimer,
    end: Offset,
    stage: ReadState,
    entries: Entries,
    /// The key hasher and the ordering policy.
    order: (KeyHasher, OrderPolicy),
    next: Offset,
    told: MonotonicTimer,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadState {
    /// Transactions before the end may be open.
    Waits,
    Reads,
    Ended,
    /// The entries so far close the task. The read continues when the log has grown.
    Closed,
    /// The batch at `next` cannot be read.
    Corrupt,
}

impl StateReader {
    /// Returns a partition's state once it is fully read, and otherwise schedules the read. Does
    /// not poll.
    pub(super) fn ask(
        &mut self,
        (kafka, pipeline): (&Kafka, &Pipeline),
        hasher: KeyHasher,
        (partition, epoch): (Partition, Epoch),
        timeout: Duration,
    ) -> Result<RestoredState, NotRead> {
        let order = (hasher, pipeline.policy.order.clone());
        let topic = pipeline.state.name.as_str();
        if self
            .readings
            .get(&partition)
            .is_none_or(|reading| reading.epoch != epoch)
        {
            // The clients stay open, so that a retry finds them connected.
            self.cancel(partition, topic);
            let clients = self.clients(kafka, pipeline)?;
            let end = offsets::log(
                &clients.uncommitted.0,
                &pipeline.state.name,
                partition,
                timeout,
            )?
            .end;
            self.readings
                .insert(partition, PartitionRestore::new(epoch, end, order));
        }
        let Some(reading) = self.readings.get(&partition) else {
            return Err(NotRead::Yet(String::new()));
        };
        match reading.stage {
            ReadState::Waits => self.begin((kafka, pipeline), partition, timeout),
            ReadState::Reads => Err(NotRead::Yet(reading.progress_message(topic, partition))),
            ReadState::Ended => self.take(pipeline, partition),
            ReadState::Closed => self.resume((kafka, pipeline), partition, timeout),
            ReadState::Corrupt => {
                let offset = reading.next;
                self.forget(partition, topic);
                Err(NotRead::Unusable(format!(
                    "corrupt record batch in topic `{topic}`, partition {partition}, at or after offset {offset}; move the \
                     partition's leader to an intact replica"
                )))
            }
        }
    }

    /// Returns a progress message if the task is only waiting for its state to be read.
    pub(super) fn progress_message(
        &self,
        topic: &str,
        (partition, epoch): (Partition, Epoch),
    ) -> Option<String> {
        let reading = self
            .readings
            .get(&partition)
            .filter(|reading| reading.epoch == epoch)?;
        (reading.stage == ReadState::Reads).then(|| reading.progress_message(topic, partition))
    }

    /// Whether anything is being read now.
    pub(super) fn is_reading(&self) -> bool {
        self.readings
            .values()
            .any(|reading| reading.stage == ReadState::Reads)
    }

    /// Polls for at most one time slice. Returns early once a partition has ended and no record is
    /// ready.
    pub(super) fn poll_states(&mut self, topic: &str) {
        let clock = MonotonicTimer::start();
        let mut has_ended = false;
        while let Some(Clients { reader, cursor, .. }) = &mut self.clients
            && !cursor.is_done()
            && let Some(left) = clock.remaining_of(TRY)
        {
            let wait = if has_ended { Duration::ZERO } else { left };
            let error = match cursor.step(&reader.0, wait) {
                Ok(Step::Record(found)) => {
                    if let Some(reading) = self.readings.get_mut(&Partition(found.partition())) {
                        let offset = Offset(found.offset());
                        let headers = || Converter::default().record(&found).headers;
                        reading.next = offset.next();
                        reading
                            .entries
                            .take(offset, found.key(), found.payload(), headers);
                    }
                    continue;
                }
                Ok(Step::Ended(places)) => {
                    for (_, partition) in places {
                        let reading = self.readings.entry(partition);
                        reading.and_modify(|reading| reading.stage = ReadState::Ended);
                    }
                    has_ended = true;
                    continue;
                }
                Ok(Step::Idle(Some(error))) => {
                    retried::log(&format!("read topic `{topic}`"), &error);
                    continue;
                }
                Ok(Step::Idle(None)) if has_ended => return,
                Ok(Step::Idle(None)) => continue,
                // The log has shrunk since the read began.
                Ok(Step::Short((_, partition))) => KafkaError::PartitionEOF(partition.0),
                Err(error) => error,
            };
            // librdkafka does not name the partition of an error, so it ends every read.
            *cursor = Cursor::default();
            if is_corrupt(&error) {
                return self.locate_corruption();
            }
            retried::log(&format!("read topic `{topic}`"), &error);
            return self.restart_reads();
        }
    }

    /// Returns the progress of partitions that have not been reported for `every`.
    pub(super) fn progress(&mut self, every: Duration) -> Vec<RestoreProgress> {
        let due = |(partition, reading): (&Partition, &mut PartitionRestore)| {
            let due =
                reading.stage == ReadState::Reads && reading.told.remaining_of(every).is_none();
            due.then(|| {
                reading.told = MonotonicTimer::start();
                RestoreProgress {
                    partition: *partition,
                    next: reading.next,
                    end: reading.end,
                }
            })
        };
        self.readings.iter_mut().filter_map(due).collect()
    }

    /// Cancels the read of a partition, and closes the clients if it was the last one.
    pub(super) fn forget(&mut self, partition: Partition, topic: &str) {
        self.cancel(partition, topic);
        self.rest();
    }

    fn cancel(&mut self, partition: Partition, topic: &str) {
        self.readings.remove(&partition);
        if let Some(Clients { reader, cursor, .. }) = &mut self.clients {
            cursor.close(&reader.0, &(TopicName::new(topic), partition));
        }
    }

    /// Closes the clients if no read remains.
    fn rest(&mut self) {
        if self.readings.is_empty() {
            self.clients = None;
        }
    }

    fn clients(&mut self, kafka: &Kafka, pipeline: &Pipeline) -> Result<&mut Clients, NotRead> {
        let clients = match self.clients.take() {
            Some(clients) => clients,
            None => {
                let uncommitted =
                    LookupConsumer::new(&config::uncommitted_consumer(kafka, pipeline), kafka)?;
                let reader = LookupConsumer::new(&config::state_consumer(kafka, pipeline), kafka)?;
                Clients {
                    uncommitted,
                    reader,
                    cursor: Cursor::default(),
                    begun: BTreeSet::new(),
                }
            }
        };
        Ok(self.clients.insert(clients))
    }

    /// Begins to read a partition whose transactions have ended.
    fn begin(
        &mut self,
        (kafka, pipeline): (&Kafka, &Pipeline),
        partition: Partition,
        timeout: Duration,
    ) -> Result<RestoredState, NotRead> {
        let topic = pipeline.state.name.as_str();
        let is_reading = self.is_reading();
        let is_serial = self.saw_corruption;
        let clients = self.clients(kafka, pipeline)?;
        let stable = offsets::log(&clients.reader.0, &pipeline.state.name, partition, timeout)?.end;
        let Some(reading) = self.readings.get_mut(&partition) else {
            return Err(NotRead::Yet(String::new()));
        };
        if stable < reading.end {
            if reading.begun.remaining_of(LONGEST_END).is_none() {
                // The topic may have been recreated, so fetch its end offset again.
                self.readings.remove(&partition);
            }
            return Err(NotRead::Yet(format!(
                "a transaction that writes `{topic}/{partition}` is open"
            )));
        }
        let Some(clients) = &mut self.clients else {
            return Err(NotRead::Yet(String::new()));
        };
        if is_serial || clients.begun.contains(&partition) {
            if is_reading {
                let detail =
                    format!("`{topic}/{partition}` will be read again after the other partitions");
                return Err(NotRead::Yet(detail));
            }
            clients.reader = LookupConsumer::new(&config::state_consumer(kafka, pipeline), kafka)?;
            clients.begun.clear();
        }
        clients.begun.insert(partition);
        // The end may lie within a transaction, and compaction may replace an entry with a later one.
        let place = (pipeline.state.name.clone(), partition);
        let span = match reading.next {
            Offset(0) => Span::new(place, Offset(0)..reading.end).at_log_start(),
            next => Span::new(place, next..reading.end),
        };
        clients
            .cursor
            .add(&clients.reader.0, vec![span.until_log_end()])?;
        reading.stage = ReadState::Reads;
        Err(NotRead::Yet(reading.progress_message(topic, partition)))
    }

    /// Reads what was written to the partition of a closed task since the last read.
    fn resume(
        &mut self,
        (kafka, pipeline): (&Kafka, &Pipeline),
        partition: Partition,
        timeout: Duration,
    ) -> Result<RestoredState, NotRead> {
        let topic = &pipeline.state.name;
        let clients = self.clients(kafka, pipeline)?;
        let log = offsets::log(&clients.uncommitted.0, topic, partition, timeout);
        let Some(reading) = self.readings.get_mut(&partition) else {
            return Err(NotRead::Yet(String::new()));
        };
        // A read continues to the end of the log, which may be past the end that it began with.
        let known = reading.end.max(reading.next);
        match log {
            Ok(log) if log.end == known => Err(NotRead::Growing(GrowthWait::Closed)),
            Ok(log) if log.end > known => {
                reading.end = log.end;
                reading.begun = MonotonicTimer::start();
                reading.stage = ReadState::Waits;
                self.begin((kafka, pipeline), partition, timeout)
            }
            // The topic may have been recreated.
            Ok(_) | Err(_) => {
                self.forget(partition, topic.as_str());
                Err(NotRead::Growing(GrowthWait::Closed))
            }
        }
    }

    /// Removes a finished read and returns its state, unless the task is closed.
    fn take(
        &mut self,
        pipeline: &Pipeline,
        partition: Partition,
    ) -> Result<RestoredState, NotRead> {
        if let Some(reading) = self.readings.get_mut(&partition)
            && reading.entries.is_closed()
        {
            reading.stage = ReadState::Closed;
            return Err(NotRead::Growing(GrowthWait::Closed));
        }
        let Some(PartitionRestore { entries, .. }) = self.readings.remove(&partition) else {
            return Err(NotRead::Yet(String::new()));
        };
        self.rest();
        match entries.unusable(&pipeline.policy.dead_letters.mask) {
            Some(why) => Err(NotRead::Unusable(format!(
                "`{}/{partition}`: {why}",
                pipeline.state.name
            ))),
            None => Ok(entries.into_state()),
        }
    }

    /// Marks the partition being read as corrupt. The first error restarts the reads one at a time
    /// instead.
    fn locate_corruption(&mut self) {
        if !std::mem::replace(&mut self.saw_corruption, true) {
            return self.restart_reads();
        }
        for reading in self
            .readings
            .values_mut()
            .filter(|reading| reading.stage == ReadState::Reads)
        {
            reading.stage = ReadState::Corrupt;
        }
    }

    /// Restarts all unfinished reads.
    fn restart_reads(&mut self) {
        for reading in self
            .readings
            .values_mut()
            .filter(|reading| reading.stage == ReadState::Reads)
        {
            reading.stage = ReadState::Waits;
            reading.next = Offset(0);
            reading.entries = Entries::new(&reading.order);
        }
    }
}

impl PartitionRestore {
    fn new(epoch: Epoch, end: Offset, order: (KeyHasher, OrderPolicy)) -> Self {
        Self {
            epoch,
            begun: MonotonicTimer::start(),
            end,
            stage: ReadState::Waits,
            entries: Entries::new(&order),
            order,
            next: Offset(0),
            told: MonotonicTimer::start(),
        }
    }

    fn progress_message(&self, topic: &str, partition: Partition) -> String {
        let Self { next, end, .. } = self;
        format!("`{topic}/{partition}` is being read, up to `{next}` of `{end}`")
    }
}

#[cfg(test)]
mod tests;
