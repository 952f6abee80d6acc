//! Reads manually assigned partitions. Each has its own queue and is opened, read and closed
//! independently.
//!
//! A partition is held back by not polling its queue, since pausing would discard prefetched
//! records.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::consumer::base_consumer::PartitionQueue;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::Message;
use rdkafka::{ClientConfig, Offset as ClientOffset, TopicPartitionList};

use crate::client::config;
use crate::client::context::{CallbackContext, acknowledge_polled};
use crate::client::convert::{Converter, size};
use crate::client::error::{ClientError, is_corrupt};
use crate::client::offsets;
use crate::client::raw;
use crate::client::rebootstrap::WatchedClient;
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::errors::ConsumerErrors;
use crate::consumer::prefetch::{Prefetch, PrefetchLimit};
use redrive_core::config::policy::Policy;
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset, Partition, TopicName};
use redrive_telemetry::event::ClientSampled;
use redrive_topology::model::Kafka;

/// Records to reserve per fetch: the amount requested with the default window.
const USUAL_FETCH: usize = 128;

/// A corrupt batch is fetched again after this: another replica may have become the leader, or an
/// operator may have deleted it.
const REFETCH_CORRUPT: Duration = Duration::from_secs(5);

/// One lane of one task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LaneId {
    pub partition: Partition,
    pub lane: Lane,
}

/// Wake-up callbacks from librdkafka's threads. They must not block or call the client.
pub trait Wake: Send + Sync + 'static {
    /// A lane that was empty has records.
    fn lane(&self, lane: LaneId);
    /// A consumer's main queue has an event.
    fn consumer(&self);
}

/// The start position of a lane.
#[derive(Clone, Debug)]
pub struct Begin {
    pub id: LaneId,
    pub topic: TopicName,
    /// The offset of the first record to read.
    pub offset: Offset,
}

/// The result of polling a lane.
#[derive(Debug)]
pub enum Fetch {
    /// Records in offset order.
    Records(Vec<Record>),
    /// No records yet. [`Wake::lane`] is called when some arrive.
    Empty,
    /// The log does not contain `next`. The lane returns nothing until it is reopened.
    OutOfRange {
        /// The requested offset.
        next: Offset,
    },
}

/// A record batch that the client cannot read.
#[derive(Debug)]
pub struct Corrupt {
    topic: TopicName,
    partition: Partition,
    /// The first offset that was not read.
    offset: Offset,
    error: KafkaError,
    fetched: MonotonicTimer,
}

impl fmt::Display for Corrupt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            topic,
            partition,
            offset,
            error,
            ..
        } = self;
        write!(
            f,
            "corrupt record batch in topic `{topic}`, partition {partition}, at offset {offset} ({error}); move the \
             partition's leader to an intact replica, or delete the records up to the end of the batch"
        )
    }
}

/// One consumer and its open lanes.
pub(crate) struct Reader {
    client: &'static str,
    /// Declared before the consumer, which the queues keep alive. Fields are dropped in order.
    open: BTreeMap<LaneId, OpenLane>,
    converter: Converter,
    prefetch: Prefetch,
    wake: Arc<dyn Wake>,
    /// Lanes to reopen, for example because a record arrived on the main queue.
    to_reopen: BTreeSet<(String, Partition)>,
    /// Each entry stays until its lane has passed that offset or has ended.
    corrupt: BTreeMap<LaneId, Corrupt>,
    errors: ConsumerErrors,
    consumer: WatchedClient<BaseConsumer<CallbackContext>>,
}

struct OpenLane {
    topic: TopicName,
    /// `None` once the task is abandoned. Prefetched records are never read.
    queue: Option<PartitionQueue<CallbackContext>>,
    /// The offset after the last returned record or skipped marker.
    next: Offset,
    range: Range,
    /// librdkafka's position in this partition when the lane was opened.
    before: Option<Offset>,
    /// Its position, if it had records to fetch and an empty queue at the last sample.
    crowded_out_at: Option<Offset>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Range {
    Inside,
    Outside,
    /// Stopped at a corrupt batch. Records queued after it are never read.
    Corrupt,
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader")
            .field("client", &self.client)
            .field("open", &self.open.keys())
            .finish()
    }
}

impl Reader {
    /// Creates a consumer without a subscription.
    pub(crate) fn new(
        client: &'static str,
        config: &ClientConfig,
        kafka: &Kafka,
        policy: &Policy,
        limit: PrefetchLimit,
        wake: Arc<dyn Wake>,
    ) -> Result<Self, ClientError> {
        let mut config = config::with_statistics(config.clone(), kafka);
        limit.apply(&mut config, kafka);

        let waker = Arc::clone(&wake);
        let wakes = |consumer: &mut BaseConsumer<_>| {
            consumer.set_nonempty_callback(move || waker.consumer())
        };
        let consumer = config::create_with(&config, CallbackContext::new(client), kafka, wakes)?;
        let converter = Converter::of_lanes(policy);
        Ok(Self {
            client,
            open: BTreeMap::new(),
            converter,
            prefetch: Prefetch::start(limit, &config, kafka, &consumer),
            wake,
            to_reopen: BTreeSet::new(),
            corrupt: BTreeMap::new(),
            errors: ConsumerErrors::default(),
            consumer,
        })
    }

    pub(crate) fn consumer(&self) -> &BaseConsumer<CallbackContext> {
        &self.consumer
    }

    /// Makes librdkafka look up a topic's leaders in advance, which can take a second.
    pub(crate) fn prefetch_metadata(&self, topic: &TopicName) {
        self.consumer.split_partition_queue(topic.as_str(), 0);
    }

    /// Opens lanes at their offsets. Outside a rebalance this is not part of the group protocol, so
    /// it can happen any time after the assignment.
    pub(crate) fn begin(&mut self, lanes: Vec<Begin>) -> Result<(), ClientError> {
        let mut list = TopicPartitionList::with_capacity(lanes.len());
        let positions =
            self.positions(lanes.iter().map(|begin| (&begin.topic, begin.id.partition)))?;
        for Begin { id, topic, offset } in lanes {
            // Split before it is assigned, or the first records go to the consumer's main queue.
            let mut queue = self
                .consumer
                .split_partition_queue(topic.as_str(), id.partition.0);
            let wake = Arc::clone(&self.wake);
            if let Some(queue) = queue.as_mut() {
                queue.set_nonempty_callback(move || wake.lane(id));
            }
            list.add_partition_offset(
                topic.as_str(),
                id.partition.0,
                ClientOffset::Offset(offset.0),
            )
            .map_err(|source| self.refused("assign a partition", source))?;
            let before = positions.get(&(topic.clone(), id.partition)).copied();
            self.open.insert(
                id,
                OpenLane {
                    topic,
                    queue,
                    next: offset,
                    range: Range::Inside,
                    before,
                    crowded_out_at: None,
                },
            );
        }
        self.consumer
            .incremental_assign(&list)
            .map_err(|source| self.refused("assign a partition", source))
    }

    /// Takes up to `most` records of a lane, without waiting, and fewer if they are large. A lane
    /// that is not open is empty.
    pub(crate) fn fetch(&mut self, id: LaneId, most: usize) -> Fetch {
        let most_bytes = self.prefetch.read_bytes(self.open.len());
        let Some(open) = self.open.get_mut(&id) else {
            return Fetch::Empty;
        };
        let Some(queue) = open.queue.as_ref() else {
            return Fetch::Empty;
        };
        self.prefetch.before_read(&self.consumer, id);
        let mut records = Vec::new();
        let mut bytes = 0;
        while open.range == Range::Inside && records.len() < most && bytes < most_bytes {
            match queue.poll(Duration::ZERO) {
                Some(Ok(found)) => {
                    let record = self.converter.record(&found);
                    if record.offset >= open.next {
                        open.next = record.offset.next();
                        if records.is_empty() {
                            records.reserve_exact(most.min(USUAL_FETCH));
                        }
                        bytes += size(&record);
                        records.push(record);
                    }
                }
                Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::AutoOffsetReset))) => {
                    open.range = Range::Outside;
                }
                Some(Err(error)) if is_corrupt(&error) => {
                    open.range = Range::Corrupt;
                    let topic = open.topic.clone();
                    let partition = id.partition;
                    let fetched = MonotonicTimer::start();
                    self.corrupt.insert(
                        id,
                        Corrupt {
                            topic,
                            partition,
                            offset: open.next,
                            error,
                            fetched,
                        },
                    );
                }
                // librdkafka retries. Fatal errors are detected in `listen`.
                Some(Err(error)) => self.errors.record(Some(&open.topic), &error),
                None => break,
            }
        }
        let position = (id, &open.topic, open.next);
        self.prefetch
            .after_read(&self.consumer, position, records.len(), bytes);
        match (records.is_empty(), open.range) {
            (false, _) => Fetch::Records(records),
            (true, Range::Inside | Range::Corrupt) => Fetch::Empty,
            (true, Range::Outside) => Fetch::OutOfRange { next: open.next },
        }
    }

    /// Returns the new positions of idle lanes that have advanced past their last returned record.
    ///
    /// librdkafka consumes transaction markers itself and advances its position. The log end offset
    /// is never used, because a record that arrived in between would be skipped.
    ///
    /// A position counts only once it differs from the position at opening, because of this race:
    ///
    /// 1. A lane is closed and reopened at a lower offset.
    /// 2. librdkafka still reports the old position, which one of its threads clears later.
    /// 3. The records between the two offsets have not been returned yet.
    pub(crate) fn passed(&mut self, idle: &[LaneId]) -> Result<Vec<(LaneId, Offset)>, ClientError> {
        let open = idle
            .iter()
            .filter_map(|id| self.open.get(id).map(|open| (id, open)));
        let open = open.filter(|(_, open)| open.queue.is_some() && open.range == Range::Inside);
        let positions = self.positions(open.map(|(id, open)| (&open.topic, id.partition)))?;
        let mut passed = Vec::new();
        for id in idle {
            let Some(open) = self.open.get_mut(id) else {
                continue;
            };
            let position = positions.get(&(open.topic.clone(), id.partition)).copied();
            if let Some(position) = position
                && open.before != Some(position)
                && position > open.next
            {
                open.next = position;
                passed.push((*id, position));
            }
        }
        Ok(passed)
    }

    /// Returns librdkafka's positions. Omits partitions that have none yet.
    fn positions<'a>(
        &self,
        partitions: impl Iterator<Item = (&'a TopicName, Partition)>,
    ) -> Result<BTreeMap<(TopicName, Partition), Offset>, ClientError> {
        let mut list = offsets::list(partitions);
        raw::position(&self.consumer, &mut list)
            .map_err(|source| self.refused("return its position", source))?;
        Ok(offsets::offsets_in(&list))
    }

    /// Returns the topic and next offset of an open lane.
    pub(crate) fn position(&self, id: LaneId) -> Option<(&TopicName, Offset)> {
        self.open
            .get(&id)
            .filter(|open| open.queue.is_some())
            .map(|open| (&open.topic, open.next))
    }

    /// Reopens a lane at another offset.
    pub(crate) fn reopen_at(&mut self, id: LaneId, offset: Offset) -> Result<(), ClientError> {
        let Some(OpenLane {
            topic,
            queue: Some(_),
            ..
        }) = self.open.get(&id)
        else {
            return Ok(());
        };
        let topic = topic.clone();
        self.end(|open| open == id)?;
        self.begin(vec![Begin { id, topic, offset }])?;
        // The queue may still hold stale messages. Its callback fires only when it becomes
        // non-empty, so it must be polled once to re-arm.
        self.wake.lane(id);
        Ok(())
    }

    /// Moves an open lane to another reader, which resumes after the last returned record.
    pub(crate) fn hand_over(&mut self, id: LaneId, to: &mut Self) -> Result<(), ClientError> {
        let Some(open) = self.open.get_mut(&id) else {
            return Ok(());
        };
        let queue = open.queue.take();
        let begin = Begin {
            id,
            topic: open.topic.clone(),
            offset: open.next,
        };
        // The other reader finds a corrupt batch by itself.
        let range = if open.range == Range::Corrupt {
            Range::Inside
        } else {
            open.range
        };
        self.end(|open| open == id)?;
        // librdkafka frees the stale prefetched records only when the queue is polled.
        while queue
            .as_ref()
            .is_some_and(|queue| queue.poll(Duration::ZERO).is_some())
        {}
        to.begin(vec![begin])?;
        // An out-of-range position stays invalid even if the log grows past it.
        to.open.entry(id).and_modify(|open| open.range = range);
        // See `reopen_at`.
        self.wake.lane(id);
        Ok(())
    }

    /// Stops reading a task immediately. [`Reader::end`] unassigns its partitions later.
    pub(crate) fn stop_task(&mut self, partition: Partition) {
        for (id, open) in &mut self.open {
            if id.partition == partition {
                open.queue = None;
            }
        }
    }

    /// Closes the open lanes that match `chosen`.
    pub(crate) fn end(&mut self, chosen: impl Fn(LaneId) -> bool) -> Result<(), ClientError> {
        let mut list = TopicPartitionList::new();
        self.open.retain(|id, open| {
            let ends = chosen(*id);
            if ends {
                list.add_partition(open.topic.as_str(), id.partition.0);
            }
            !ends
        });
        self.consumer
            .incremental_unassign(&list)
            .map_err(|source| self.refused("unassign a partition", source))
    }

    /// Stops reading, and acknowledges every pending and future rebalance. librdkafka neither
    /// leaves its group nor closes while it waits for an acknowledgement:
    ///
    /// 1. The worker acknowledges a revocation, and polls the assignment that follows it.
    /// 2. The worker shuts down before it acknowledges that assignment.
    /// 3. librdkafka postpones the unsubscribe, so the member stays until its session expires.
    pub(crate) fn begin_close(&mut self) {
        self.consumer.context().end();
        self.open.clear();
        if acknowledge_polled(&self.consumer) {
            // That may have acknowledged a queued event, which must not outlive the membership.
            let _ = self.listen();
        }
    }

    /// Polls the consumer's main queue. Must be called when the consumer wakes, and every second.
    pub(crate) fn serve(&mut self) -> Result<(), ClientError> {
        self.listen()?;
        self.reopen_pending().map(drop)
    }

    /// Like [`Self::serve`], but reopens no lanes, since reopening one would acknowledge a pending
    /// revocation.
    pub(crate) fn listen(&mut self) -> Result<(), ClientError> {
        loop {
            let served = self.consumer.context().served();
            match self.consumer.poll(Duration::ZERO) {
                Some(Ok(record)) => {
                    self.to_reopen
                        .insert((record.topic().to_owned(), Partition(record.partition())));
                }
                Some(Err(error)) => self.errors.record(None, &error),
                None if self.consumer.context().served() == served => break,
                None => {}
            }
        }
        match self.consumer.client().fatal_error() {
            Some((code, detail)) => Err(ClientError::Fatal {
                client: self.client,
                code,
                detail,
            }),
            None => Ok(()),
        }
    }

    /// Measures the prefetched records and returns their estimated memory. Must be called about
    /// once a second. The fetches slow down if the worker has been `without_records` for long.
    pub(crate) fn sample_prefetch(&mut self, without_records: Duration) -> usize {
        let topic_of = |id| self.open.get(&id).map(|open| &open.topic);
        self.prefetch
            .sample(&self.consumer, topic_of, without_records);
        self.reopen_crowded_out();
        self.prefetch.bytes()
    }

    /// Moves lanes that get nothing from the fetches to the end of librdkafka's rotation. Otherwise:
    ///
    /// 1. a response has room only for the first partitions of its request;
    /// 2. each of those fills its queue, leaves the rotation, and rejoins at its end;
    /// 3. the rotation never wraps around to a partition at its start.
    fn reopen_crowded_out(&mut self) {
        for (id, open) in &mut self.open {
            let lane = (*id, &open.topic, open.next);
            let is_crowded_out =
                open.range == Range::Inside && self.prefetch.is_crowded_out(&self.consumer, lane);
            if is_crowded_out && open.crowded_out_at == Some(open.next) {
                self.to_reopen
                    .insert((open.topic.to_string(), id.partition));
            }
            open.crowded_out_at = is_crowded_out.then_some(open.next);
        }
    }

    /// Takes the statistics received since the last call.
    pub(crate) fn take_sample(&self) -> Option<ClientSampled> {
        self.consumer.context().take_sample()
    }

    /// Takes the errors since the last call.
    pub(crate) fn take_errors(&mut self) -> ConsumerErrors {
        self.errors.take()
    }

    /// The lanes that have stopped at a corrupt batch.
    pub(crate) fn corrupt(&self) -> impl Iterator<Item = (LaneId, &Corrupt)> {
        self.corrupt.iter().map(|(id, batch)| (*id, batch))
    }

    /// Fetches lanes again from their position: those with a record on the main queue, and those at
    /// a corrupt batch. Returns whether there were any.
    pub(crate) fn reopen_pending(&mut self) -> Result<bool, ClientError> {
        self.corrupt.retain(|id, batch| {
            let open = self
                .open
                .get(id)
                .filter(|open| open.queue.is_some() && open.next == batch.offset);
            if open.is_some_and(|open| open.range == Range::Corrupt)
                && batch.fetched.elapsed() >= REFETCH_CORRUPT
            {
                self.to_reopen
                    .insert((batch.topic.to_string(), batch.partition));
            }
            open.is_some()
        });
        let mut reopened = false;
        while let Some((topic, partition)) = self.to_reopen.pop_first() {
            let found = self.open.iter().find(|(id, open)| {
                id.partition == partition && open.topic.as_str() == topic && open.queue.is_some()
            });
            if let Some((id, next)) = found.map(|(id, open)| (*id, open.next)) {
                self.reopen_at(id, next)?;
                reopened = true;
            }
        }
        Ok(reopened)
    }

    fn refused(&self, call: &'static str, source: KafkaError) -> ClientError {
        ClientError::Call {
            client: self.client,
            call,
            source,
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.begin_close();
    }
}
