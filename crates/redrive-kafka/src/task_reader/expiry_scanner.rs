//! Scans the state topic for expired keys.
//!
//! A dedicated thread does this, so that it delays neither restores nor releases. Its consumers
//! exist for one pass. [`ExpiryScan::filter`] decides which keys have expired.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Message};

use crate::admin::offsets::SourcesSnapshot;
use crate::client::background::BackgroundThread;
use crate::client::config::{self, Isolation};
use crate::client::convert::Converter;
use crate::client::error::ClientError;
use crate::client::lookup::LookupConsumer;
use crate::client::offsets;
use crate::client::round_trip::is_unanswered;
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::epochs::Epochs;
use crate::reader::cursor::{Cursor, Span};
use crate::reader::range_reader::RangeReader;
use crate::restore::committed;
use crate::restore::restorer::{BackgroundResult, LONG, TRY};
use crate::task_reader::case_loader::read_cases;
use redrive_core::operator::case::{OpenKeys, case_of};
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_core::state::expiry::{self, ExpiryScan, ExpiryScanResult};
use redrive_core::time::Timestamp;
use redrive_core::worker::read::ExpiredKeys;
use redrive_topology::model::{Kafka, Pipeline};

/// Memory limit for the expired keys of one pass: about 150,000 UUID-sized keys.
const MAX_KEY_BYTES: usize = 16 << 20;
/// Timeout of one request. It can delay the worker's shutdown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A pass fails after this long without a record. Transactions usually end sooner.
const RECORD_TIMEOUT: Duration = Duration::from_secs(90);

/// The handle of the scanner thread.
#[derive(Debug)]
pub struct ExpiryScanner(BackgroundThread<ExpiryScan>);

impl ExpiryScanner {
    /// Starts the thread; `answer` is called from it.
    pub fn start(
        kafka: &Kafka,
        pipeline: &Arc<Pipeline>,
        epochs: Arc<Epochs>,
        answer: impl Fn(BackgroundResult) + Send + 'static,
    ) -> Result<Self, ClientError> {
        let kafka = kafka.clone();
        let pipeline = Arc::clone(pipeline);
        let started =
            BackgroundThread::start(format!("{}-expiry", pipeline.name), move |inbox, ending| {
                for scan in inbox {
                    let ExpiryScan {
                        partition, epoch, ..
                    } = scan;
                    let wanted = || !ending.is_cancelled() && epochs.is_current(partition, epoch);
                    let found = wanted().then(|| Pass::run(&kafka, &pipeline, &scan, &wanted));
                    if let Some(found) = found
                        && wanted()
                    {
                        let found = found.unwrap_or_else(|detail| {
                            answer(BackgroundResult::ExpiryScanFailed { partition, detail });
                            ExpiryScanResult::default()
                        });
                        answer(BackgroundResult::Expiry(ExpiredKeys {
                            partition,
                            epoch,
                            found,
                        }));
                    }
                }
            });
        started.map(Self).map_err(|source| ClientError::Thread {
            client: "sweep",
            source,
        })
    }

    /// Queues one pass, which runs while its epoch is current. The result is
    /// [`BackgroundResult::Expiry`].
    pub fn scan(&self, scan: ExpiryScan) {
        self.0.order(scan);
    }
}

struct Pass<'a> {
    reader: LookupConsumer,
    /// Fetches high watermarks. The last stable offset can lag behind an acknowledged commit.
    uncommitted: LookupConsumer,
    partition: Partition,
    wanted: &'a dyn Fn() -> bool,
}

impl<'a> Pass<'a> {
    fn run(
        kafka: &Kafka,
        pipeline: &Pipeline,
        scan: &ExpiryScan,
        wanted: &'a dyn Fn() -> bool,
    ) -> Result<ExpiryScanResult, String> {
        let client =
            |config| LookupConsumer::new(&config, kafka).map_err(|error| error.to_string());
        let reader = client(config::state_consumer(kafka, pipeline))?;
        let partition = scan.partition;
        let pass = Self {
            reader,
            uncommitted: client(config::uncommitted_consumer(kafka, pipeline))?,
            partition,
            wanted,
        };
        let failed =
            |topic: &TopicName, error| format!("`{topic}/{partition}` cannot be read: {error}");
        // Before the lanes, so that a record that is copied meanwhile is seen in one of both.
        let mut backlog = if expiry::counts_uncopied(&pipeline.policy) {
            pass.first_uncopied(kafka, pipeline)?
        } else if pipeline.policy.order.uses_offsets() {
            Vec::new()
        } else {
            pass.first_unplaced(&pipeline.source)
                .map_err(|error| format!("the added source partitions cannot be read: {error}"))?
        };
        for (lane, from) in &scan.lanes {
            let topic = pipeline.policy.topic_of(*lane);
            let read = pass.read(topic, *from, |first| {
                let first = Converter::default().record(first);
                backlog.push(expiry::arrival(&pipeline.policy, *lane, &first));
                ControlFlow::Break(())
            });
            read.map_err(|error| failed(topic, error))?;
        }
        backlog.retain(|arrival| arrival.as_millis() >= 0);
        // After the lanes, so that a record that becomes a dead letter meanwhile is seen in one of both.
        let open = pass
            .open_keys(kafka, pipeline)
            .map_err(|error| format!("the open cases cannot be read: {error}"))?;
        backlog.extend(open.unknown_since);
        let mut expiry_filter = scan.filter(&backlog, MAX_KEY_BYTES).keeping(open.keys);
        let topic = &pipeline.state.name;
        let read = pass.read(topic, scan.from, |entry| {
            expiry_filter.take(Offset(entry.offset()), entry.key(), entry.payload());
            ControlFlow::Continue(())
        });
        read.map(|()| expiry_filter.end())
            .map_err(|error| failed(topic, error))
    }

    /// The keys of the unfinished cases. If those expire, they do so before their keys.
    fn open_keys(&self, kafka: &Kafka, pipeline: &Pipeline) -> Result<OpenKeys, String> {
        if pipeline.policy.dead_letters.open_cases_expire {
            return Ok(OpenKeys::default());
        }
        let task = self.partition;
        let cases = RangeReader::open(kafka, pipeline, Isolation::Committed)
            .and_then(|logs| read_cases(&logs, &pipeline.cases.name, &[task]));
        let cases = cases.map_err(|error| error.to_string())?.remove(&task);
        let Some(cases) = cases.filter(|cases| cases.oldest_unfinished().is_some()) else {
            return Ok(OpenKeys::default());
        };
        let mut open = OpenKeys::new(&cases);
        let topic = &pipeline.dead_letter.name;
        let mut converter = Converter::default();
        let read = self.read(topic, Offset(0), |letter| {
            let letter = converter.record(letter);
            open.take(
                &pipeline.policy,
                &cases,
                &case_of(topic, task, &letter),
                &letter,
            );
            ControlFlow::Continue(())
        });
        read.map(|()| open).map_err(|error| error.to_string())
    }

    /// The timestamp of the first uncopied record of each source partition that has one.
    fn first_uncopied(&self, kafka: &Kafka, pipeline: &Pipeline) -> Result<Vec<Timestamp>, String> {
        let snapshot = SourcesSnapshot::take(kafka, pipeline)
            .map_err(|error| format!("the copier's offsets cannot be read: {error}"))?;
        if !snapshot.is_complete() {
            return Err(
                "a source topic lacks a leader that responds, or the ACL Describe".to_owned(),
            );
        }
        let mut timestamps = Vec::new();
        for ((topic, partition), log) in &snapshot.offsets {
            // An offset beyond the end is that of a topic that was recreated.
            let committed = log.committed.filter(|next| *next <= log.high);
            let next = committed.map_or(log.start, |next| next.max(log.start));
            let read = self.read_range(topic, *partition, next..log.high, |first| {
                timestamps.push(Converter::default().record(first).timestamp);
                ControlFlow::Break(())
            });
            read.map_err(|error| format!("`{topic}/{partition}` cannot be read: {error}"))?;
        }
        Ok(timestamps)
    }

    /// The timestamp of the first record of each [unplaced](expiry::unplaced) partition that has one.
    fn first_unplaced(&self, source: &TopicName) -> KafkaResult<Vec<Timestamp>> {
        let LookupConsumer(client) = &self.uncommitted;
        let metadata =
            self.request(|| client.fetch_metadata(Some(source.as_str()), REQUEST_TIMEOUT))?;
        let topics = metadata.topics().iter();
        let count: usize = topics.map(|topic| topic.partitions().len()).sum();
        if count == 0 {
            return Err(KafkaError::MetadataFetch(
                RDKafkaErrorCode::UnknownTopicOrPartition,
            ));
        }
        let marks = self.request(|| committed::marks(client, source, count, REQUEST_TIMEOUT))?;
        let mut timestamps = Vec::new();
        for partition in expiry::unplaced(count, &marks) {
            let log = self.watermarks(source, partition)?;
            self.read_range(source, partition, log, |first| {
                timestamps.push(Converter::default().record(first).timestamp);
                ControlFlow::Break(())
            })?;
        }
        Ok(timestamps)
    }

    fn watermarks(&self, topic: &TopicName, partition: Partition) -> KafkaResult<Range<Offset>> {
        let LookupConsumer(client) = &self.uncommitted;
        self.request(|| offsets::log(client, topic, partition, REQUEST_TIMEOUT))
    }

    /// Retries a request without a response, since the client may still be connecting.
    fn request<T>(&self, send: impl Fn() -> KafkaResult<T>) -> KafkaResult<T> {
        let clock = MonotonicTimer::start();
        loop {
            match send() {
                Err(error)
                    if is_unanswered(&error) && clock.elapsed() < LONG && (self.wanted)() =>
                {
                    thread::sleep(TRY);
                }
                result => return result,
            }
        }
    }

    /// Passes committed records to `each`, from `from` to the current end of the partition.
    fn read(
        &self,
        topic: &TopicName,
        from: Offset,
        each: impl FnMut(&BorrowedMessage<'_>) -> ControlFlow<()>,
    ) -> KafkaResult<()> {
        let log = self.watermarks(topic, self.partition)?;
        self.read_range(topic, self.partition, from.max(log.start)..log.end, each)
    }

    fn read_range(
        &self,
        topic: &TopicName,
        partition: Partition,
        offsets: Range<Offset>,
        each: impl FnMut(&BorrowedMessage<'_>) -> ControlFlow<()>,
    ) -> KafkaResult<()> {
        if offsets.is_empty() {
            return Ok(());
        }
        let LookupConsumer(client) = &self.reader;
        let cursor = Cursor::open(client, vec![Span::new((topic.clone(), partition), offsets)])?;
        // Otherwise librdkafka may take a second to look up the leader. The read reports any failure.
        drop(client.fetch_metadata(Some(topic.as_str()), REQUEST_TIMEOUT));
        cursor.read(client, RECORD_TIMEOUT, self.wanted, each)
    }
}
