//! Re-reads held records that were evicted from memory, by their offsets in the state topic.
//!
//! A dedicated thread does this, so that a release does not wait for a restore. Its consumer exists
//! only while there is work.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError};
use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;
use rdkafka::message::Message;

use crate::client::background::BackgroundThread;
use crate::client::config;
use crate::client::convert::Converter;
use crate::client::error::ClientError;
use crate::client::round_trip::is_unanswered;
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::epochs::Epochs;
use crate::restore::restorer::{BackgroundResult, LONG, RestoreConsumer, TRY};
use crate::task_reader::partition_reader::{Found, PartitionReader};
use redrive_core::record::position::Offset;
use redrive_core::worker::read::{HeldLoad, LoadedHeld};
use redrive_topology::model::{Kafka, Pipeline};

/// An idle consumer is closed after this time.
const IDLE: Duration = Duration::from_secs(60);
/// After this long without a record, a partition yields to the others.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);
/// For a larger offset gap, seeking is cheaper than reading on. This equals a few fetches of small
/// entries.
const FAR: i64 = 20_000;
/// The same limit in skipped bytes, for large entries.
const FAR_BYTES: usize = 1 << 20;

/// The handle of the reader thread.
#[derive(Debug)]
pub struct HeldReader(BackgroundThread<HeldReadJob>);

#[derive(Debug)]
struct HeldReadJob {
    left: VecDeque<Offset>,
    loaded: LoadedHeld,
    /// The job's age. `None` once its delay has been reported.
    unreported: Option<MonotonicTimer>,
}

impl HeldReader {
    /// Starts the thread; `answer` is called from it.
    pub fn start(
        kafka: &Kafka,
        pipeline: &Arc<Pipeline>,
        epochs: Arc<Epochs>,
        answer: impl Fn(BackgroundResult) + Send + 'static,
    ) -> Result<Self, ClientError> {
        let (kafka, pipeline) = (kafka.clone(), Arc::clone(pipeline));
        let started =
            BackgroundThread::start(format!("{}-held", pipeline.name), move |inbox, _| {
                let mut work = HeldReaderLoop {
                    kafka,
                    pipeline,
                    epochs,
                    inbox,
                    jobs: VecDeque::new(),
                };
                work.run(&answer)
                    .unwrap_or_else(|error| answer(BackgroundResult::Failed(error)));
            });
        started.map(Self).map_err(|source| ClientError::Thread {
            client: "recall",
            source,
        })
    }

    /// Queues a load, which runs while its epoch is current. The result is
    /// [`BackgroundResult::Held`].
    pub fn load(&self, load: HeldLoad) {
        let job = HeldReadJob {
            left: load.offsets.into(),
            loaded: LoadedHeld {
                partition: load.partition,
                epoch: load.epoch,
                entries: Vec::new(),
            },
            unreported: Some(MonotonicTimer::start()),
        };
        self.0.order(job);
    }
}

struct HeldReaderLoop {
    kafka: Kafka,
    pipeline: Arc<Pipeline>,
    epochs: Arc<Epochs>,
    inbox: Receiver<HeldReadJob>,
    jobs: VecDeque<HeldReadJob>,
}

impl HeldReaderLoop {
    fn run(&mut self, answer: &impl Fn(BackgroundResult)) -> Result<(), ClientError> {
        let mut kept = None;
        let mut pause = Duration::ZERO;
        while self.receive_job(if self.jobs.is_empty() {
            IDLE
        } else {
            std::mem::take(&mut pause)
        }) {
            self.jobs.retain(|job| {
                self.epochs
                    .is_current(job.loaded.partition, job.loaded.epoch)
            });
            let (Some(mut job), client) = (self.jobs.pop_front(), kept.take()) else {
                continue;
            };
            let make = || {
                RestoreConsumer::new(
                    &config::held_consumer(&self.kafka, &self.pipeline),
                    &self.kafka,
                )
            };
            let (client, created) = match client {
                Some(kept) => kept,
                None => (make()?, MonotonicTimer::start()),
            };
            let partition = job.loaded.partition;
            match self
                .read(&client, &mut job)
                .and_then(|()| client.0.unassign())
            {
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
                        .take_if(|since| since.elapsed() >= LONG)
                        .is_some()
                    {
                        let topic = &self.pipeline.state.name;
                        let detail = format!(
                            "held records cannot be read from `{topic}/{partition}`: {error}"
                        );
                        answer(BackgroundResult::Waits { partition, detail });
                    }
                }
            }
            if job.left.is_empty() {
                answer(BackgroundResult::Held(job.loaded));
            } else {
                self.jobs.push_back(job);
            }
        }
        Ok(())
    }

    /// Waits up to `within` for a new job. Returns `false` if the worker has stopped.
    fn receive_job(&mut self, within: Duration) -> bool {
        let heard = self
            .inbox
            .recv_timeout(within)
            .map(|job| self.jobs.push_back(job));
        heard != Err(RecvTimeoutError::Disconnected)
    }

    /// Reads a job's next run of nearby entries, for one time slice. A missing entry ends the job.
    fn read(&mut self, client: &RestoreConsumer, job: &mut HeldReadJob) -> Result<(), KafkaError> {
        let Some(&from) = job.left.front() else {
            return Ok(());
        };
        let (pipeline, partition) = (Arc::clone(&self.pipeline), job.loaded.partition);
        let reader = PartitionReader::assign(
            client,
            &pipeline.state.name,
            partition,
            from,
            RECORD_TIMEOUT,
        )?;
        let (mut converter, turn, mut passed) =
            (Converter::default(), MonotonicTimer::start(), 0_usize);
        let may_wait = || self.receive_job(Duration::ZERO);
        reader.read_selected(FAR, may_wait, |found| {
            let next = *job.left.front()?;
            match found {
                Found::Record(record) => {
                    match Offset(record.offset()).cmp(&next) {
                        Ordering::Equal => {
                            job.left.pop_front();
                            job.loaded.entries.push(converter.record(record));
                            passed = 0;
                        }
                        Ordering::Greater => job.left.clear(),
                        Ordering::Less => passed = passed.saturating_add(record.payload_len()),
                    }
                    if passed > FAR_BYTES || turn.elapsed() > TRY {
                        return None;
                    }
                }
                Found::NoRecord { log, position } => {
                    if !log.contains(&next) || position > Some(next) {
                        job.left.clear();
                    }
                }
            }
            job.left.front().copied()
        })
    }
}

#[cfg(test)]
#[cfg(feature = "broker-tests")]
mod tests {
    use super::*;
    use crate::fixture;
    use redrive_core::record::position::{Epoch, Partition};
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
        let (epochs, (answers, inbox)) =
            (Arc::new(Epochs::default()), crossbeam_channel::unbounded());
        epochs.set(Partition(0), Epoch(1));
        let reader = HeldReader::start(&topology.kafka, &pipeline, epochs, move |found| {
            answers.send(found).unwrap()
        })
        .unwrap();
        for (offsets, there) in [
            ([3, 7, last], 3),
            ([1, last, last + 1], 2),
            ([0, 3 * FAR, 4 * FAR], 1),
            ([0, 1, 2], 3),
        ] {
            let (offsets, clock) = (offsets.map(Offset), MonotonicTimer::start());
            reader.load(HeldLoad {
                partition: Partition(0),
                epoch: Epoch(1),
                offsets: offsets.to_vec(),
            });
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
    }
}
