//! Reads deferred records again from the source or the state topic, by their offsets, and finds the
//! source's log start offset.
//!
//! Its thread and its consumer exist only while there is work.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError};
use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;
use rdkafka::message::Message;

use crate::client::background::OnDemandThread;
use crate::client::config;
use crate::client::convert::Converter;
use crate::client::error::ClientError;
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::epochs::Epochs;
use crate::restore::restorer::{BackgroundResult, LONG, RestoreConsumer, TRY};
use crate::task_reader::partition_reader::{Found, PartitionReader};
use redrive_core::record::position::{Offset, TopicName};
use redrive_core::state::deferred::{DeferredLoad, LoadFrom};
use redrive_topology::model::{Kafka, Pipeline};

/// An idle thread ends after this time.
const IDLE: Duration = Duration::from_secs(30);
/// After this long without a record, a load yields to the others.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);
/// For a larger gap before the next record, a new fetch is cheaper than reading on.
const FAR: i64 = 5_000;

/// The handle of the reader thread.
#[derive(Debug)]
pub struct DeferredReader(OnDemandThread<DeferredLoad>);

impl DeferredReader {
    /// `answer` is called from the thread.
    pub fn new(
        kafka: &Kafka,
        pipeline: &Arc<Pipeline>,
        epochs: Arc<Epochs>,
        answer: impl Fn(BackgroundResult) + Clone + Send + 'static,
    ) -> Self {
        let (kafka, pipeline) = (kafka.clone(), Arc::clone(pipeline));
        let name = format!("{}-deferred", pipeline.name);
        Self(OnDemandThread::new(name, move |inbox, _| {
            let mut reader = Reader {
                kafka: &kafka,
                pipeline: &pipeline,
                epochs: &epochs,
                inbox,
                jobs: VecDeque::new(),
            };
            if let Err(error) = reader.run(&answer) {
                answer(BackgroundResult::Failed(error));
            }
        }))
    }

    /// Queues a load, which runs while its epoch is current. The result is
    /// [`BackgroundResult::Deferred`].
    pub fn load(&mut self, load: DeferredLoad) -> Result<(), ClientError> {
        self.0.order(load).map_err(|source| ClientError::Thread {
            client: "deferred-consumer",
            source,
        })
    }
}

struct Reader<'a> {
    kafka: &'a Kafka,
    pipeline: &'a Pipeline,
    epochs: &'a Epochs,
    inbox: &'a Receiver<DeferredLoad>,
    jobs: VecDeque<Job>,
}

struct Job {
    load: DeferredLoad,
    left: VecDeque<Offset>,
    bytes: usize,
    /// The job's age. `None` once its delay has been reported.
    unreported: Option<MonotonicTimer>,
}

impl Reader<'_> {
    fn run(&mut self, answer: &impl Fn(BackgroundResult)) -> Result<(), ClientError> {
        let client = config::deferred_consumer(self.kafka, self.pipeline);
        let (client, mut pause) = (RestoreConsumer::new(&client, self.kafka)?, Duration::ZERO);
        while self.receive(if self.jobs.is_empty() {
            IDLE
        } else {
            std::mem::take(&mut pause)
        }) && let Some(mut job) = self.jobs.pop_front()
        {
            let partition = job.load.partition;
            if !self.epochs.is_current(partition, job.load.epoch) {
                continue;
            }
            let read = self.read(&client, &mut job);
            if let Err(error) = read.and(client.0.unassign()) {
                pause = TRY;
                if job
                    .unreported
                    .take_if(|since| since.elapsed() >= LONG)
                    .is_some()
                {
                    let topic = topic_of(self.pipeline, &job.load);
                    let detail = format!(
                        "deferred records cannot be read from `{topic}/{partition}`: {error}"
                    );
                    answer(BackgroundResult::Waits { partition, detail });
                }
            }
            if job.next().is_some() {
                self.jobs.push_back(job);
            } else {
                job.load.offsets = job.left.into();
                answer(BackgroundResult::Deferred(Box::new(job.load)));
            }
        }
        Ok(())
    }

    /// Waits up to `within` for a new load. Returns `false` if the worker has stopped.
    fn receive(&mut self, within: Duration) -> bool {
        let received = self.inbox.recv_timeout(within).map(|mut load| {
            self.jobs.push_back(Job {
                left: std::mem::take(&mut load.offsets).into(),
                load,
                bytes: 0,
                unreported: Some(MonotonicTimer::start()),
            });
        });
        received != Err(RecvTimeoutError::Disconnected)
    }

    /// Reads a job's next run of nearby records.
    fn read(&mut self, client: &RestoreConsumer, job: &mut Job) -> Result<(), KafkaError> {
        let (topic, partition) = (topic_of(self.pipeline, &job.load), job.load.partition);
        let Some(from) = job.next() else {
            // After a failure, the engine asks again.
            let (start, _) =
                client
                    .0
                    .fetch_watermarks(topic.as_str(), partition.0, RECORD_TIMEOUT)?;
            job.load.log_start = Some(Offset(start));
            return Ok(());
        };
        let reader = PartitionReader::assign(client, topic, partition, from, RECORD_TIMEOUT)?;
        let mut converter = Converter::default();
        let may_wait = || self.receive(Duration::ZERO);
        reader.read_selected(FAR, may_wait, |found| {
            match found {
                Found::Record(record) => {
                    let at = Offset(record.offset());
                    // Reading from before the log start is an error, so these were compacted.
                    job.load.compacted.extend(take_before(&mut job.left, at));
                    if job.left.front() == Some(&at) {
                        job.left.pop_front();
                        let record = converter.record(record);
                        job.bytes += DeferredLoad::weight(&record);
                        job.load.add(record);
                    }
                }
                Found::NoRecord { log, position } => {
                    let position = position.unwrap_or(Offset(0));
                    job.left.retain(|offset| *offset >= log.start);
                    job.load.log_start = Some(log.start);
                    job.load
                        .compacted
                        .extend(take_before(&mut job.left, position));
                }
            }
            job.next()
        })
    }
}

impl Job {
    /// The next offset to read. At least one record is read, whatever its size.
    fn next(&self) -> Option<Offset> {
        self.left
            .front()
            .copied()
            .filter(|_| self.bytes <= self.load.max_bytes)
    }
}

const fn topic_of<'a>(pipeline: &'a Pipeline, load: &DeferredLoad) -> &'a TopicName {
    match load.from {
        LoadFrom::Source => &pipeline.source,
        LoadFrom::State => &pipeline.state.name,
    }
}

fn take_before(offsets: &mut VecDeque<Offset>, end: Offset) -> impl Iterator<Item = Offset> {
    offsets.drain(..offsets.partition_point(|offset| *offset < end))
}
