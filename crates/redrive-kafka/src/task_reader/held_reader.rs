//! Reads the records of the held lane by their offsets: held records that were evicted from memory,
//! and deferred records. It also finds the source's log start offset.
//!
//! A dedicated thread does this, so that a release does not wait for a restore. The thread and its
//! consumer exist only while there is work.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError};
use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;
use rdkafka::message::Message;

use crate::client::background::OnDemandThread;
use crate::client::config;
use crate::client::convert::Converter;
use crate::client::error::{ClientError, is_corrupt};
use crate::client::lookup::LookupConsumer;
use crate::client::offsets;
use crate::client::round_trip::is_unanswered;
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::epochs::Epochs;
use crate::reader::cursor::{Cursor, Span, Step};
use crate::restore::restorer::{BackgroundResult, LONG, TRY};
use redrive_core::record::Record;
use redrive_core::record::position::{Epoch, Offset, Partition, TopicName};
use redrive_core::state::deferred::{DeferredLoad, LoadFrom};
use redrive_core::worker::read::{HeldLoad, LoadedHeld};
use redrive_topology::model::{Kafka, Pipeline};

/// An idle thread ends after this time.
const IDLE: Duration = Duration::from_secs(60);
/// After this long without a record, a load yields to the others.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);
/// For a larger offset gap between held records, seeking is cheaper than reading on. This equals a
/// few fetches of small entries.
const FAR: i64 = 20_000;
/// The same limit in skipped bytes, for large entries.
const FAR_BYTES: usize = 1 << 20;
/// The limit between deferred records, whose gaps consist of whole records.
const FAR_DEFERRED: i64 = 5_000;

/// The handle of the reader thread. A load runs while its epoch is current.
#[derive(Debug)]
pub struct HeldReader(OnDemandThread<Job>);

impl HeldReader {
    /// `answer` is called from the thread.
    pub fn new(
        kafka: &Kafka,
        pipeline: &Arc<Pipeline>,
        epochs: Arc<Epochs>,
        answer: impl Fn(BackgroundResult) + Clone + Send + 'static,
    ) -> Self {
        let kafka = kafka.clone();
        let pipeline = Arc::clone(pipeline);
        let name = format!("{}-held", pipeline.name);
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

    /// Queues a load whose result is [`BackgroundResult::Held`].
    pub fn load_held(&mut self, load: HeldLoad) -> Result<(), ClientError> {
        let loaded = LoadedHeld {
            partition: load.partition,
            epoch: load.epoch,
            entries: Vec::new(),
        };
        self.queue(load.offsets, Load::Held(loaded))
    }

    /// Queues a load whose result is [`BackgroundResult::Deferred`].
    pub fn load_deferred(&mut self, mut load: Box<DeferredLoad>) -> Result<(), ClientError> {
        self.queue(std::mem::take(&mut load.offsets), Load::Deferred(load))
    }

    fn queue(&mut self, offsets: Vec<Offset>, load: Load) -> Result<(), ClientError> {
        let job = Job {
            load,
            left: offsets.into(),
            bytes: 0,
            unreported: Some(MonotonicTimer::start()),
        };
        self.0.order(job).map_err(|source| ClientError::Thread {
            client: "held-consumer",
            source,
        })
    }
}

struct Reader<'a> {
    kafka: &'a Kafka,
    pipeline: &'a Pipeline,
    epochs: &'a Epochs,
    inbox: &'a Receiver<Job>,
    jobs: VecDeque<Job>,
}

impl Reader<'_> {
    fn run(&mut self, answer: &impl Fn(BackgroundResult)) -> Result<(), ClientError> {
        let config = config::held_consumer(self.kafka, self.pipeline);
        let mut kept = None;
        let mut pause = Duration::ZERO;
        while self.receive(if self.jobs.is_empty() {
            IDLE
        } else {
            std::mem::take(&mut pause)
        }) && let Some(mut job) = self.jobs.pop_front()
        {
            let (partition, epoch) = job.task();
            if !self.epochs.is_current(partition, epoch) {
                continue;
            }
            let (client, created) = match kept.take() {
                Some(kept) => kept,
                None => (
                    LookupConsumer::new(&config, self.kafka)?,
                    MonotonicTimer::start(),
                ),
            };
            let read = self.read(&client, &mut job);
            match read.and_then(|()| client.0.unassign()) {
                Ok(()) => kept = Some((client, created)),
                Err(error) => {
                    pause = TRY;
                    // A new client may still be connecting to distant brokers.
                    if is_unanswered(&error)
                        && created.elapsed() < LONG
                        && client.0.unassign().is_ok()
                    {
                        kept = Some((client, created));
                    }
                    if job
                        .unreported
                        .take_if(|age| age.elapsed() >= LONG)
                        .is_some()
                    {
                        let topic = job.topic(self.pipeline);
                        let kind = match job.load {
                            Load::Held(_) => "held",
                            Load::Deferred(_) => "deferred",
                        };
                        let detail = format!(
                            "{kind} records cannot be read from `{topic}/{partition}`: {error}"
                        );
                        answer(BackgroundResult::Waits { partition, detail });
                    }
                }
            }
            match job.next() {
                Some(_) => self.jobs.push_back(job),
                None => answer(job.into_result()),
            }
        }
        Ok(())
    }

    /// Waits up to `within` for a new job. Returns `false` if the worker has stopped.
    fn receive(&mut self, within: Duration) -> bool {
        let received = self.inbox.recv_timeout(within);
        received.map(|job| self.jobs.push_back(job)) != Err(RecvTimeoutError::Disconnected)
    }

    /// Reads a job's next run of nearby records, for one time slice.
    fn read(
        &mut self,
        LookupConsumer(client): &LookupConsumer,
        job: &mut Job,
    ) -> Result<(), KafkaError> {
        let topic = job.topic(self.pipeline);
        let (partition, _) = job.task();
        let log = || offsets::log(client, topic, partition, RECORD_TIMEOUT);
        let Some(from) = job.next() else {
            if let Load::Deferred(load) = &mut job.load {
                // After a failure, the engine asks again.
                load.log_start = Some(log()?.start);
            }
            return Ok(());
        };
        let (max_gap, max_skipped) = match job.load {
            Load::Held(_) => (FAR, FAR_BYTES),
            Load::Deferred(_) => (FAR_DEFERRED, usize::MAX),
        };
        let whole_log = Span::new((topic.clone(), partition), from..Offset(i64::MAX));
        let mut cursor = Cursor::open(client, vec![whole_log])?;
        let mut converter = Converter::default();
        let mut slice = None;
        let mut skipped = 0_usize;
        let mut at = from;
        while let Some(wanted) = job.next()
            && wanted.0.saturating_sub(at.0) < max_gap
        {
            let (error, may_be_missing) = match cursor.step(client, TRY) {
                Ok(Step::Record(record)) => {
                    at = Offset(record.offset());
                    job.on_position(at);
                    if job.next() == Some(at) {
                        job.add(converter.record(&record));
                        skipped = 0;
                    } else {
                        skipped = skipped.saturating_add(record.payload_len());
                    }
                    // It starts at the first record, or a distant broker would use it up.
                    let slice = slice.get_or_insert_with(MonotonicTimer::start);
                    if skipped > max_skipped || slice.elapsed() > TRY {
                        break;
                    }
                    continue;
                }
                Ok(Step::Idle(error)) => (error, false),
                Ok(Step::Short(_) | Step::Ended(_)) => (None, true),
                Err(error) if is_corrupt(&error) => return Err(error),
                Err(error) => (Some(error), true),
            };
            if may_be_missing {
                job.on_log(log()?);
                cursor
                    .unread()
                    .for_each(|unread| job.on_position(unread.start));
                if job.next() != Some(wanted) {
                    break;
                }
            }
            if cursor.silence() >= RECORD_TIMEOUT || !self.receive(Duration::ZERO) {
                return Err(error.unwrap_or(KafkaError::NoMessageReceived));
            }
        }
        Ok(())
    }
}

struct Job {
    load: Load,
    left: VecDeque<Offset>,
    /// The weight of the records that were read.
    bytes: usize,
    /// The job's age. `None` once its delay has been reported.
    unreported: Option<MonotonicTimer>,
}

enum Load {
    /// Ends at the first missing entry.
    Held(LoadedHeld),
    /// Continues after missing records, and ends at its size limit.
    Deferred(Box<DeferredLoad>),
}

impl Job {
    fn task(&self) -> (Partition, Epoch) {
        match &self.load {
            Load::Held(load) => (load.partition, load.epoch),
            Load::Deferred(load) => (load.partition, load.epoch),
        }
    }

    fn topic<'a>(&self, pipeline: &'a Pipeline) -> &'a TopicName {
        match &self.load {
            Load::Deferred(load) if load.from == LoadFrom::Source => &pipeline.source,
            Load::Deferred(_) | Load::Held(_) => &pipeline.state.name,
        }
    }

    /// The next offset to read. At least one record is read, whatever its size.
    fn next(&self) -> Option<Offset> {
        let is_full = matches!(&self.load, Load::Deferred(load) if self.bytes > load.max_bytes);
        if is_full {
            return None;
        }
        self.left.front().copied()
    }

    /// Adds the record at [`Self::next`].
    fn add(&mut self, record: Record) {
        self.left.pop_front();
        self.bytes += DeferredLoad::weight(&record);
        match &mut self.load {
            Load::Held(load) => load.entries.push(record),
            Load::Deferred(load) => load.add(record),
        }
    }

    /// The consumer has returned every record below `position`.
    fn on_position(&mut self, position: Offset) {
        let missing = self.left.partition_point(|offset| *offset < position);
        match &mut self.load {
            Load::Held(_) if missing == 0 => {}
            Load::Held(_) => self.left.clear(),
            // Reading from before the log start is an error, so these were compacted.
            Load::Deferred(load) => load.compacted.extend(self.left.drain(..missing)),
        }
    }

    /// Takes the offsets that the log has now.
    fn on_log(&mut self, log: Range<Offset>) {
        match &mut self.load {
            Load::Held(_) if self.left.front().is_some_and(|next| log.contains(next)) => {}
            Load::Held(_) => self.left.clear(),
            Load::Deferred(load) => {
                self.left.retain(|offset| *offset >= log.start);
                load.log_start = Some(log.start);
            }
        }
    }

    fn into_result(self) -> BackgroundResult {
        match self.load {
            Load::Held(load) => BackgroundResult::Held(load),
            Load::Deferred(mut load) => {
                load.offsets = self.left.into();
                BackgroundResult::Deferred(load)
            }
        }
    }
}

#[cfg(test)]
#[cfg(feature = "broker-tests")]
mod tests {
    use super::*;
    use crate::fixture;
    use redrive_testkit::kafka as broker;

    #[test]
    fn entries_are_read_across_gaps_until_one_is_missing() {
        let kafka = broker::Kafka::shared();
        let topology =
            fixture::topology(kafka.bootstrap(), fixture::pipeline(&kafka.name("recall")));
        let pipeline = Arc::new(topology.pipelines[0].clone());
        kafka.create(pipeline.state.name.as_str(), 1, &[]);
        let last = FAR + 100;
        kafka.produce(
            pipeline.state.name.as_str(),
            None,
            &(0..=last).map(|_| (None, None)).collect::<Vec<_>>(),
        );
        let epochs = Arc::new(Epochs::default());
        let (answers, inbox) = crossbeam_channel::unbounded();
        epochs.set(Partition(0), Epoch(1));
        let mut reader = HeldReader::new(&topology.kafka, &pipeline, epochs, move |found| {
            answers.send(found).unwrap()
        });
        for (offsets, there) in [
            ([3, 7, last], 3),
            ([1, last, last + 1], 2),
            ([0, 3 * FAR, 4 * FAR], 1),
            ([0, 1, 2], 3),
        ] {
            let offsets = offsets.map(Offset);
            let clock = MonotonicTimer::start();
            reader
                .load_held(HeldLoad {
                    partition: Partition(0),
                    epoch: Epoch(1),
                    offsets: offsets.to_vec(),
                })
                .unwrap();
            let Ok(BackgroundResult::Held(LoadedHeld { entries, .. })) =
                inbox.recv_timeout(broker::BROKER_TIMEOUT)
            else {
                panic!("{offsets:?}")
            };
            println!("{offsets:?} in {:?}", clock.elapsed());
            assert_eq!(
                entries.iter().map(|entry| entry.offset).collect::<Vec<_>>(),
                offsets[..there]
            );
        }
        // The same reader serves deferred loads. The second record exceeds the size limit.
        let wanted = (LoadFrom::State, [3, 7, last].map(Offset).to_vec());
        let load = DeferredLoad::new(
            Partition(0),
            Epoch(1),
            wanted,
            DeferredLoad::RECORD_OVERHEAD,
        );
        reader.load_deferred(Box::new(load)).unwrap();
        let Ok(BackgroundResult::Deferred(load)) = inbox.recv_timeout(broker::BROKER_TIMEOUT)
        else {
            panic!("no deferred result")
        };
        assert_eq!(load.offsets, [Offset(last)]);
    }

    fn job(load: Load) -> Job {
        Job {
            load,
            left: [1, 5, 9].map(Offset).into(),
            bytes: 0,
            unreported: None,
        }
    }

    #[test]
    fn a_compacted_entry_ends_a_held_load() {
        let mut job = job(Load::Held(LoadedHeld {
            partition: Partition(0),
            epoch: Epoch(1),
            entries: Vec::new(),
        }));
        job.on_position(Offset(1));
        assert_eq!(job.next(), Some(Offset(1)));
        job.on_position(Offset(5));
        assert_eq!(job.next(), None);
    }

    #[test]
    fn a_deferred_load_separates_deleted_from_compacted_records_and_continues() {
        let load = DeferredLoad::new(Partition(0), Epoch(1), (LoadFrom::Source, Vec::new()), 0);
        let mut job = job(Load::Deferred(Box::new(load)));
        job.on_log(Offset(3)..Offset(10));
        job.on_position(Offset(9));
        assert_eq!(job.next(), Some(Offset(9)));
        let BackgroundResult::Deferred(load) = job.into_result() else {
            panic!("no deferred result")
        };
        assert_eq!(load.log_start, Some(Offset(3)));
        assert_eq!(load.compacted, [Offset(5)]);
    }
}
