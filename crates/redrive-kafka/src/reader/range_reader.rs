//! Reads offset ranges of any topic.
//!
//! The consumer joins no group, commits nothing and reads one set of ranges at a time. A read that
//! starts during another one gets its own consumer.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::time::Duration;
use std::{fmt, thread};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::{ClientConfig, Offset as ClientOffset};

use crate::client::background::CancelFlag;
use crate::client::config;
use crate::client::config::Isolation;
use crate::client::connection::{self, ErrorContext, RequestClient, unreachable};
use crate::client::convert::{self, Converter};
use crate::client::error::{OpsError, ends_reading, is_refusal, read_failure};
use crate::client::offsets::{self, topic_names};
use crate::client::raw;
use crate::client::round_trip::{self, MEASURE_TIMEOUT};
use crate::client::stopwatch::MonotonicTimer;
use crate::drained::Drained;
use crate::reader::cursor::{Cursor, Span, Step};
use crate::reader::fan_out::FanOut;
use crate::reader::progress::GroupOffsets;
use crate::reader::scan::Scan;
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Partition, TopicId, TopicName};
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::time::Timestamp;
use redrive_telemetry::meter::Meter;
use redrive_topology::model::{Kafka, Pipeline, Tier};

/// Timeout of one request. The first request also has to connect.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout for the next record or the end of the partition.
const RECORD_TIMEOUT: Duration = Duration::from_secs(30);

/// Exceeds the default time that a killed producer's transaction stays open.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);

/// Longer than a transaction of a running worker stays open. One that outlasts this is reported.
const COMMITTED_WITHIN: Duration = Duration::from_secs(1);

/// The polling interval.
const PAUSE: Duration = Duration::from_millis(20);

/// A read reports its progress, and can be stopped, after this many records.
const REPORT_EVERY: u64 = 64;

/// A reader for the topics of a pipeline, and any other of its cluster.
pub struct RangeReader {
    consumer: RequestClient,
    isolation: Isolation,
    /// Whether a read or a tail is using `consumer`.
    is_assigned: Cell<bool>,
    /// Serves reads while `consumer` is in use. Created on demand.
    nested: OnceCell<Box<Self>>,
    /// A `read_uncommitted` client for high watermarks, created on demand.
    uncommitted: OnceCell<RequestClient>,
    /// The offsets that open transactions have kept from being read.
    hidden: RefCell<BTreeMap<(TopicName, Partition), OffsetRange>>,
    kafka: Kafka,
    pipeline: Pipeline,
    /// Timeout of one request. The first request also has to connect.
    timeout: Duration,
    ending: CancelFlag,
    scan: RefCell<Scan>,
}

impl RangeReader {
    /// Creates the client without sending a request.
    pub fn open(
        kafka: &Kafka,
        pipeline: &Pipeline,
        isolation: Isolation,
    ) -> Result<Self, OpsError> {
        let config = config::range_consumer(kafka, pipeline, isolation);
        Self::with_config(kafka, pipeline, isolation, &config)
    }

    /// `config` must have this isolation level.
    pub(crate) fn with_config(
        kafka: &Kafka,
        pipeline: &Pipeline,
        isolation: Isolation,
        config: &ClientConfig,
    ) -> Result<Self, OpsError> {
        Ok(Self {
            consumer: connection::open(config, kafka)?,
            isolation,
            is_assigned: Cell::new(false),
            nested: OnceCell::new(),
            uncommitted: OnceCell::new(),
            hidden: RefCell::default(),
            kafka: kafka.clone(),
            pipeline: pipeline.clone(),
            timeout: REQUEST_TIMEOUT,
            ending: CancelFlag::default(),
            scan: RefCell::default(),
        })
    }

    /// Makes `scan` control all further reads.
    pub fn set_scan(&self, scan: Scan) {
        self.scan.replace(scan);
    }

    pub fn scan(&self) -> Scan {
        self.scan.borrow().clone()
    }

    /// Limits every call to `patience` once `ending` is set.
    pub(crate) fn until(self, ending: CancelFlag, timeout: Duration) -> Self {
        Self {
            ending,
            timeout,
            ..self
        }
    }

    /// A reader with its own consumer, and this one's timeout and cancellation.
    pub(crate) fn sibling(&self, isolation: Isolation) -> Result<Self, OpsError> {
        let reader = Self::open(&self.kafka, &self.pipeline, isolation)?;
        Ok(reader.until(self.ending.clone(), self.timeout))
    }

    /// Adapts the request timeout to the round trip, if the brokers respond.
    pub(crate) fn adapt_timeout(&mut self, least: Duration) {
        let topic = Some(&self.pipeline.cases.name);
        if !self.ending.is_cancelled()
            && let Ok(measured) = round_trip::measure(&self.consumer, topic, MEASURE_TIMEOUT)
        {
            self.timeout = round_trip::request_timeout(measured, least);
        }
    }

    /// Returns a topic's partition count, or `None` if the topic does not exist.
    pub fn partitions(&self, topic: &TopicName) -> Result<Option<usize>, OpsError> {
        raw::partition_count(self.consumer.client(), topic, self.timeout)
            .map_err(|error| self.failed(topic, &error))
    }

    /// Returns a topic's id, or `None` if the topic does not exist or the brokers report no ids.
    pub fn topic_id(&self, topic: &TopicName) -> Result<Option<TopicId>, OpsError> {
        let found = raw::topics_of(self.consumer.client(), &[topic], self.timeout)
            .map_err(|error| self.failed(topic, &error))?;
        Ok(found.first().and_then(|topic| topic.id()))
    }

    /// Returns the tiers that are not in the retry schedule, but whose topics exist.
    pub fn removed_tiers(&self) -> Result<Vec<Tier>, OpsError> {
        Ok(Drained::tiers_among(&self.pipeline, &self.topic_names()?))
    }

    /// Returns the names of all topics that the client may describe.
    pub fn topic_names(&self) -> Result<BTreeSet<String>, OpsError> {
        self.with_retries(&self.pipeline.source, || {
            topic_names(&self.consumer, self.timeout)
        })
    }

    /// Returns the readable range of each partition, in order. Waits briefly for open transactions,
    /// and adds the offsets that remain blocked to [`Self::hidden`].
    pub fn ranges(&self, topic: &TopicName) -> Result<Vec<OffsetRange>, OpsError> {
        self.committed_ranges(topic, &self.all_partitions(topic)?)
    }

    /// The log start offset and last stable offset of each partition, without waiting and without
    /// adding to [`Self::hidden`].
    pub fn bounds(&self, topic: &TopicName) -> Result<Vec<OffsetRange>, OpsError> {
        self.ranges_of(topic, &self.all_partitions(topic)?)
    }

    /// The offsets that were left out of results because of open transactions, since the last
    /// [`Self::clear_hidden`].
    pub fn hidden(&self) -> Vec<OffsetRange> {
        self.hidden.borrow().values().cloned().collect()
    }

    pub fn is_hidden(&self, topic: &TopicName, partition: Partition) -> bool {
        self.hidden
            .borrow()
            .contains_key(&(topic.clone(), partition))
    }

    pub fn clear_hidden(&self) {
        self.hidden.take();
    }

    /// Returns the readable ranges after all currently open transactions have ended.
    pub fn settled(
        &self,
        topic: &TopicName,
        partitions: &[Partition],
    ) -> Result<Vec<OffsetRange>, OpsError> {
        let (ranges, hidden) = self.await_transactions(topic, partitions, SETTLED_WITHIN)?;
        hidden
            .first()
            .map_or(Ok(ranges), |open| Err(stays_open(open)))
    }

    /// The offsets that open transactions hide now.
    pub(crate) fn behind_transactions(
        &self,
        topic: &TopicName,
        partitions: &[Partition],
    ) -> Result<Vec<OffsetRange>, OpsError> {
        Ok(self
            .await_transactions(topic, partitions, Duration::ZERO)?
            .1)
    }

    /// Narrows ranges of one topic to start at the first record with a timestamp of `time` or
    /// later.
    pub fn since(
        &self,
        mut ranges: Vec<OffsetRange>,
        time: impl Fn(Partition) -> Timestamp,
    ) -> Result<Vec<OffsetRange>, OpsError> {
        let Some(topic) = ranges.first().map(|range| range.topic.clone()) else {
            return Ok(ranges);
        };
        let filled = ranges.iter().filter(|range| range.from < range.to);
        let times = filled.map(|range| {
            (
                range.partition,
                ClientOffset::Offset(time(range.partition).as_millis().max(0)),
            )
        });
        let found = self.offsets(&self.consumer, &topic, times)?;
        for range in &mut ranges {
            range.from = found
                .get(&range.partition)
                .map_or(range.to, |first| (*first).max(range.from).min(range.to));
        }
        Ok(ranges)
    }

    /// Fetches the group's committed offsets and commit marks for these partitions. Records above
    /// an offset may be committed too; see [`Self::progress`].
    pub fn committed(
        &self,
        topic: &TopicName,
        partitions: impl Iterator<Item = Partition>,
    ) -> Result<BTreeMap<Partition, (Offset, Option<CommitMark>)>, OpsError> {
        let offsets = self.group_offsets(topic, partitions)?.into_iter();
        Ok(offsets
            .map(|(partition, (offset, metadata))| (partition, (offset, metadata.parse().ok())))
            .collect())
    }

    pub(super) const fn source_topic(&self) -> &TopicName {
        &self.pipeline.source
    }

    pub(super) const fn state_topic(&self) -> &TopicName {
        &self.pipeline.state.name
    }

    /// Fetches the group's offsets with their metadata.
    pub fn group_offsets(
        &self,
        topic: &TopicName,
        partitions: impl Iterator<Item = Partition>,
    ) -> Result<GroupOffsets, OpsError> {
        let client = self.uncommitted()?;
        let partitions = Vec::from_iter(partitions);
        self.with_retries(topic, || {
            offsets::committed_in(client, topic, partitions.iter().copied(), self.timeout)
        })
    }

    /// Passes the records in these ranges of one topic to `each`, in order per partition, until it
    /// breaks.
    pub fn read(
        &self,
        ranges: &[OffsetRange],
        mut each: impl FnMut(Partition, Record) -> ControlFlow<()>,
    ) -> Result<(), OpsError> {
        self.read_until(ranges, |partition, record| {
            each(partition, record).map_break(|()| Stop::All)
        })
    }

    /// Like [`Self::read`], for a caller that takes every record.
    pub fn read_all(
        &self,
        ranges: &[OffsetRange],
        mut each: impl FnMut(Partition, Record),
    ) -> Result<(), OpsError> {
        self.read_until(ranges, |partition, record| {
            each(partition, record);
            ControlFlow::Continue(())
        })
    }

    /// Like [`Self::read`], but `each` can also end the read of only its partition.
    pub fn read_until(
        &self,
        ranges: &[OffsetRange],
        mut each: impl FnMut(Partition, Record) -> ControlFlow<Stop>,
    ) -> Result<(), OpsError> {
        let filled = || ranges.iter().filter(|range| range.from < range.to);
        let Some(topic) = filled().next().map(|range| &range.topic) else {
            return Ok(());
        };
        // On one consumer, each read would take the other's records and EOF events.
        if self.is_assigned.get() {
            return self.nested()?.read_until(ranges, each);
        }
        let unread: BTreeMap<_, _> = filled()
            .map(|range| (range.partition, range.from..range.to))
            .collect();
        let span = |(partition, unread)| Span::new((topic.clone(), partition), unread);
        let spans = unread.into_iter().map(span).collect();
        let mut converter = Converter::passing();
        self.is_assigned.set(true);
        let control = (&self.scan(), &self.ending);
        let result = read_spans(&self.consumer, topic, spans, control, &mut |found| {
            each(Partition(found.partition()), converter.record(found))
        });
        self.leave();
        result
    }

    /// Reads the record at an offset, if it exists.
    pub fn record(
        &self,
        topic: &TopicName,
        partition: Partition,
        offset: Offset,
    ) -> Result<Option<Record>, OpsError> {
        let wanted = BTreeMap::from([(partition, offset..offset.next())]);
        Ok(self
            .records(topic, &wanted, usize::MAX)?
            .into_values()
            .flatten()
            .next())
    }

    /// Reads the records at the `wanted` offsets. A partition ends early with the record that
    /// reaches `max_bytes`.
    pub(crate) fn records(
        &self,
        topic: &TopicName,
        wanted: &BTreeMap<Partition, Range<Offset>>,
        max_bytes: usize,
    ) -> Result<BTreeMap<Partition, Vec<Record>>, OpsError> {
        let partitions: Vec<_> = wanted.keys().copied().collect();
        let mut ranges = self.ranges_of(topic, &partitions)?;
        if ranges
            .iter()
            .zip(wanted.values())
            .any(|(range, wanted)| range.to <= wanted.start)
        {
            ranges = self.committed_ranges(topic, &partitions)?;
        }
        for (range, wanted) in ranges.iter_mut().zip(wanted.values()) {
            range.from = range.from.max(wanted.start);
            range.to = range.to.min(wanted.end);
        }
        let mut found = BTreeMap::<_, Vec<_>>::new();
        let mut sizes = BTreeMap::<_, usize>::new();
        self.read_until(&ranges, |partition, record| {
            let size = sizes.entry(partition).or_default();
            *size += convert::size(&record);
            found.entry(partition).or_default().push(record);
            if *size < max_bytes {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(Stop::Partition)
            }
        })?;
        Ok(found)
    }

    /// Starts tailing partitions from these offsets. See [`Self::hear`].
    pub fn follow(
        &self,
        topic: &TopicName,
        from: impl Iterator<Item = (Partition, Offset)>,
    ) -> Result<(), OpsError> {
        let starts =
            from.map(|(partition, offset)| (topic, partition, ClientOffset::Offset(offset.0)));
        offsets::list_at(starts)
            .and_then(|list| self.consumer.incremental_assign(&list))
            .map_err(|error| self.failed(topic, &error))?;
        self.is_assigned.set(true);
        Ok(())
    }

    /// Passes the available records of the tailed topic to `each`. Waits up to `wait` for the first
    /// one.
    pub fn hear(
        &self,
        topic: &TopicName,
        mut wait: Duration,
        mut each: impl FnMut(Record),
    ) -> Result<(), OpsError> {
        let mut converter = Converter::default();
        let clock = MonotonicTimer::start();
        // Return to the caller even if records keep arriving.
        while clock.remaining_of(wait + PAUSE * 5).is_some() {
            match self.consumer.poll(std::mem::take(&mut wait)) {
                Some(Ok(found)) if found.topic() == topic.as_str() => {
                    each(converter.record(&found))
                }
                Some(Err(KafkaError::PartitionEOF(_))) => {}
                other => return check(&self.consumer, topic, other.and_then(Result::err)),
            }
        }
        Ok(())
    }

    /// Unassigns all partitions and discards prefetched records and EOF events.
    pub fn leave(&self) {
        self.is_assigned.set(false);
        let _ = self.consumer.unassign();
        while self.consumer.poll(Duration::ZERO).is_some() {}
    }

    fn all_partitions(&self, topic: &TopicName) -> Result<Vec<Partition>, OpsError> {
        let missing = || OpsError::Topic {
            topic: topic.clone(),
            detail: "the topic does not exist".to_owned(),
        };
        Ok(offsets::partitions(self.partitions(topic)?.ok_or_else(missing)?).collect())
    }

    pub(crate) fn committed_ranges(
        &self,
        topic: &TopicName,
        partitions: &[Partition],
    ) -> Result<Vec<OffsetRange>, OpsError> {
        let is_known = partitions
            .iter()
            .any(|partition| self.is_hidden(topic, *partition));
        let wait = if is_known {
            Duration::ZERO
        } else {
            COMMITTED_WITHIN
        };
        let (ranges, hidden) = self.await_transactions(topic, partitions, wait)?;
        let keyed = hidden
            .into_iter()
            .map(|range| ((range.topic.clone(), range.partition), range));
        self.hidden.borrow_mut().extend(keyed);
        Ok(ranges)
    }

    /// Waits for the transactions that are open now. Returns the readable ranges, and those that
    /// are still hidden after `wait`.
    fn await_transactions(
        &self,
        topic: &TopicName,
        partitions: &[Partition],
        wait: Duration,
    ) -> Result<(Vec<OffsetRange>, Vec<OffsetRange>), OpsError> {
        let ends = partitions
            .iter()
            .map(|partition| (*partition, ClientOffset::End));
        let ends = self.offsets(self.uncommitted()?, topic, ends)?;
        let clock = MonotonicTimer::start();
        let behind = |range: &OffsetRange| {
            let end = ends.get(&range.partition).filter(|end| **end > range.to)?;
            Some(OffsetRange {
                from: range.to,
                to: *end,
                ..range.clone()
            })
        };
        loop {
            let ranges = self.ranges_of(topic, partitions)?;
            let hidden: Vec<OffsetRange> = ranges.iter().filter_map(behind).collect();
            if hidden.is_empty() || self.is_over(clock, wait) {
                return Ok((ranges, hidden));
            }
            thread::sleep(clock.elapsed().clamp(PAUSE, PAUSE * 10));
        }
    }

    pub(crate) fn ranges_of(
        &self,
        topic: &TopicName,
        partitions: &[Partition],
    ) -> Result<Vec<OffsetRange>, OpsError> {
        let all = |at| {
            self.offsets(
                &self.consumer,
                topic,
                partitions.iter().map(move |partition| (*partition, at)),
            )
        };
        let starts = all(ClientOffset::Beginning)?;
        let ends = all(ClientOffset::End)?;
        let range = |partition: &Partition| {
            let (from, to) = starts
                .get(partition)
                .zip(ends.get(partition))
                .ok_or_else(|| OpsError::Topic {
                    topic: topic.clone(),
                    detail: format!("partition `{partition}` returned no offsets"),
                })?;
            Ok(OffsetRange {
                topic: topic.clone(),
                partition: *partition,
                from: *from,
                to: *to,
            })
        };
        partitions.iter().map(range).collect()
    }

    /// Sends one `ListOffsets` request to each leader.
    fn offsets(
        &self,
        client: &RequestClient,
        topic: &TopicName,
        at: impl Iterator<Item = (Partition, ClientOffset)>,
    ) -> Result<BTreeMap<Partition, Offset>, OpsError> {
        let at = Vec::from_iter(at.map(|(partition, offset)| (topic, partition, offset)));
        if at.is_empty() {
            return Ok(BTreeMap::new());
        }
        self.with_retries(topic, || {
            let list = offsets::list_at(at.iter().copied())?;
            let response = client.offsets_for_times(list, self.timeout)?;
            let Some(error) = offsets::errors_in(&response).next() else {
                let found = offsets::offsets_in(&response).into_iter();
                return Ok(found
                    .map(|((_, partition), offset)| (partition, offset))
                    .collect());
            };
            if error == KafkaError::OffsetFetch(RDKafkaErrorCode::UnknownPartition) {
                // librdkafka keeps the partition count of a topic for 15 minutes.
                client.fetch_metadata(Some(topic.as_str()), self.timeout)?;
            }
            Err(error)
        })
    }

    /// Retries a request while a leader or a coordinator is moving or loading.
    fn with_retries<T>(
        &self,
        topic: &TopicName,
        ask: impl Fn() -> KafkaResult<T>,
    ) -> Result<T, OpsError> {
        let clock = MonotonicTimer::start();
        loop {
            match ask() {
                Ok(response) => return Ok(response),
                Err(error) if is_refusal(&error) || self.is_over(clock, self.timeout) => {
                    return Err(self.failed(topic, &error));
                }
                Err(_) => thread::sleep(PAUSE * 5),
            }
        }
    }

    fn uncommitted(&self) -> Result<&RequestClient, OpsError> {
        if let Some(client) = self.uncommitted.get() {
            // Serves log events.
            let _ = client.poll(Duration::ZERO);
            return Ok(client);
        }
        let config = config::range_consumer(&self.kafka, &self.pipeline, Isolation::Uncommitted);
        let made = connection::open(&config, &self.kafka)?;
        Ok(self.uncommitted.get_or_init(|| made))
    }

    /// It has no [`Scan`], so that the progress remains that of the outer read.
    fn nested(&self) -> Result<&Self, OpsError> {
        if let Some(reader) = self.nested.get() {
            return Ok(reader);
        }
        let made = self.sibling(self.isolation)?;
        Ok(self.nested.get_or_init(|| Box::new(made)))
    }

    fn is_over(&self, since: MonotonicTimer, bound: Duration) -> bool {
        self.ending.is_cancelled() || since.remaining_of(bound).is_none()
    }

    fn failed(&self, topic: &TopicName, error: &KafkaError) -> OpsError {
        if is_refusal(error) {
            return OpsError::Topic {
                topic: topic.clone(),
                detail: error.to_string(),
            };
        }
        self.unreachable(error)
    }

    /// Explains a failed request with this client's connection errors.
    pub(crate) fn unreachable(&self, error: &KafkaError) -> OpsError {
        unreachable(&self.consumer, error).into()
    }
}

impl fmt::Debug for RangeReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RangeReader")
            .field("pipeline", &self.pipeline.name)
            .finish_non_exhaustive()
    }
}

/// What a reader has read enough of.
#[derive(Debug)]
pub enum Stop {
    Partition,
    All,
}

/// Reads ranges of one topic until `each` breaks, the scan stops or the flag is set. A range that
/// exceeds the readable log ends with it.
pub(crate) fn read_spans(
    consumer: &BaseConsumer<ErrorContext>,
    topic: &TopicName,
    spans: Vec<Span>,
    (scan, ending): (&Scan, &CancelFlag),
    each: &mut dyn FnMut(&BorrowedMessage<'_>) -> ControlFlow<Stop>,
) -> Result<(), OpsError> {
    let unread = |cursor: &Cursor, fan_out: &FanOut| {
        let open = cursor.unread().map(|range| range.end.since(range.start));
        open.sum::<u64>() + fan_out.unread()
    };
    let failed = |error: KafkaError| unreachable(consumer, &error);
    let mut fan_out = FanOut::new(spans);
    let total = fan_out.unread();
    let mut cursor = Cursor::open(consumer, fan_out.admit(0)).map_err(failed)?;
    let meter = Meter::start(total, format!("offsets of {topic}"));
    let report = |cursor: &Cursor, fan_out: &FanOut| {
        let read = total.saturating_sub(unread(cursor, fan_out));
        meter.set(read);
        scan.advance(read)
    };
    scan.begin(topic, total);
    report(&cursor, &fan_out)?;
    let mut records = 0_u64;
    let mut is_flowing = false;
    while !cursor.is_done() {
        // A poll that does not wait shows where the records of a fetch end.
        let wait = if is_flowing {
            Duration::ZERO
        } else {
            PAUSE * 5
        };
        let step = cursor.step(consumer, wait);
        is_flowing = matches!(step, Ok(Step::Record(_))) && !fan_out.is_done();
        match step {
            Ok(Step::Record(found)) => {
                let partition = Partition(found.partition());
                fan_out.on_record(partition);
                match each(&found) {
                    ControlFlow::Continue(()) => {}
                    ControlFlow::Break(Stop::All) => return Ok(()),
                    ControlFlow::Break(Stop::Partition) => {
                        cursor.close(consumer, &(topic.clone(), partition));
                    }
                }
                records += 1;
                if records.is_multiple_of(REPORT_EVERY) {
                    report(&cursor, &fan_out)?;
                }
            }
            Ok(Step::Ended(places)) => places.iter().for_each(|_| fan_out.on_end()),
            Ok(Step::Short(place)) => drop(cursor.close(consumer, &place)),
            Ok(Step::Idle(error)) => {
                fan_out.on_pause();
                check(consumer, topic, error)?;
                report(&cursor, &fan_out)?;
            }
            Err(error) => {
                check(consumer, topic, Some(error.clone()))?;
                return Err(failed(error).into());
            }
        }
        if !fan_out.is_done() && (!is_flowing || cursor.is_done()) {
            // The last offset of a range is usually a transaction marker.
            let open = cursor
                .unread()
                .filter(|range| range.start.next() < range.end);
            let admitted = fan_out.admit(open.count());
            if !admitted.is_empty() {
                cursor.add(consumer, admitted).map_err(failed)?;
            }
        }
        // After the poll, so that a short read can succeed during a shutdown.
        let gives_up = ending.is_cancelled() || cursor.silence() >= RECORD_TIMEOUT;
        if gives_up && !cursor.is_done() {
            let timed_out = KafkaError::MessageConsumption(RDKafkaErrorCode::OperationTimedOut);
            return Err(failed(timed_out).into());
        }
    }
    report(&cursor, &fan_out)
}

/// After a poll without a record, fails if waiting longer would not help.
fn check(
    consumer: &BaseConsumer<ErrorContext>,
    topic: &TopicName,
    error: Option<KafkaError>,
) -> Result<(), OpsError> {
    if let Some(error) = error {
        if ends_reading(&error) || is_refusal(&error) {
            return Err(OpsError::Topic {
                topic: topic.clone(),
                detail: read_failure(consumer, &error),
            });
        }
        tracing::debug!(%topic, %error, "consumer error, continuing");
    }
    match consumer.client().fatal_error() {
        Some((code, detail)) => Err(OpsError::Fatal { code, detail }),
        None => Ok(()),
    }
}

/// The error for offsets that cannot be read yet.
pub(crate) fn stays_open(hidden: &OffsetRange) -> OpsError {
    OpsError::Topic {
        topic: hidden.topic.clone(),
        detail: format!(
            "a transaction that writes partition `{}` stays open",
            hidden.partition
        ),
    }
}
