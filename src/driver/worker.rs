//! Executes the outputs of one engine on the in-memory topics, and advances the clock.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::calls::{Calls, Request};
use super::topics::Topics;
use super::{DriverError, Event, EventKind, Responder};
use crate::runtime::worker::decoder::Decoder;
use crate::runtime::worker::destinations::routing;
use redrive_codec::Codec;
use redrive_core::config::limits::PartitionCounts;
use redrive_core::config::policy::Policy;
use redrive_core::operator::control::Decision;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::{Epoch, Lane, Offset, Origin, Partition, WriterId};
use redrive_core::state::guard::KeyHasher;
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_core::worker::event::{Report, Restored, Target, TransactionResult};
use redrive_core::worker::isolation::{IsolationGrant, IsolationLock};
use redrive_core::worker::read::{
    ExpiredKeys, FoundEnd, FoundRecord, LoadedCases, LoadedHeld, RestoredTask,
};
use redrive_engine::{Committed, Disposition, Engine, EngineConfig, Input, Output, Router};
use redrive_kafka::consumer::reader::LaneId;
use redrive_kafka::restore::in_memory;
use redrive_topology::model::Pipeline;

/// A fixed seed gives the same backoff jitter, and so the same result, on every run.
pub(super) const SEED: u64 = 1;

/// What outlives a worker.
pub(super) struct World {
    pub(super) partition: Partition,
    pub(super) start: Timestamp,
    pub(super) elapsed: Duration,
    pub(super) topics: Topics,
    pub(super) events: Vec<Event>,
    /// The number of workers so far.
    workers: u64,
}

pub(super) enum Step {
    Worked,
    Committed(Committed),
    /// The worker must be dropped.
    Crashed,
    /// Nothing happens until the given time.
    Idle,
}

/// What decodes the records of a worker.
pub(super) enum Decoding {
    Codec(Box<Decoder>),
    /// The records are decoded already, and the responder prepares its calls.
    Done {
        filtered: Vec<Offset>,
    },
}

pub(super) struct Worker {
    engine: Engine,
    policy: Arc<Policy>,
    writer: WriterId,
    decoding: Decoding,
    /// Replaces what the task would restore from the topics.
    pub(super) restored: Option<Restored>,
    inputs: VecDeque<Input>,
    calls: Calls,
    positions: BTreeMap<Lane, Offset>,
    /// The pending fetches, with their sizes.
    fetches: BTreeMap<Lane, (Epoch, usize)>,
    isolation: IsolationLock,
    grant: IsolationGrant,
}

impl World {
    pub(super) fn new(partition: Partition, start: Timestamp) -> Self {
        Self {
            partition,
            start,
            elapsed: Duration::ZERO,
            topics: Topics::default(),
            events: Vec::new(),
            workers: 0,
        }
    }

    pub(super) fn now(&self) -> Now {
        Now {
            wall: self.start.plus(self.elapsed),
            mono: Monotonic::from_start(self.elapsed),
        }
    }

    pub(super) fn note(&mut self, origin: Origin, key: Option<Bytes>, kind: EventKind) {
        self.events.push(Event {
            at: self.elapsed,
            origin,
            key,
            kind,
        });
    }

    pub(super) fn note_of(&mut self, record: &Envelope, kind: EventKind) {
        self.note(record.origin.clone(), record.key.clone(), kind);
    }

    /// Fails if the task has refused a request.
    fn note_fates(&mut self, committed: &Committed) -> Result<(), DriverError> {
        for (_, record, fate) in &committed.records {
            let Disposition::Answered(reply) = fate else {
                self.note_of(record, EventKind::Committed(fate.clone()));
                continue;
            };
            if reply.answer.decision == Decision::Refused {
                return Err(DriverError::Refused(reply.answer.message.clone()));
            }
        }
        Ok(())
    }
}

impl Worker {
    pub(super) fn of_pipeline(pipeline: &Pipeline, codec: &Codec, world: &mut World) -> Self {
        let decoder = Box::new(Decoder::new(codec.clone(), &pipeline.policy));
        let routing = routing(pipeline, codec.clone());
        Self::new(
            pipeline.policy.clone(),
            Decoding::Codec(decoder),
            routing,
            world,
        )
    }

    pub(super) fn new(
        policy: Policy,
        decoding: Decoding,
        routing: Option<(usize, Router)>,
        world: &mut World,
    ) -> Self {
        let policy = Arc::new(policy);
        let mut config = EngineConfig::new(Arc::clone(&policy));
        config.reports_records = true;
        let writer = WriterId(world.workers);
        world.workers += 1;
        let counts = PartitionCounts {
            pipeline: 1,
            group: 1,
        };
        Self {
            engine: Engine::new(config, routing, writer, SEED),
            calls: Calls::new(policy.dead_letters.mask.clone()),
            policy,
            writer,
            decoding,
            restored: None,
            inputs: [
                Input::PartitionCounts(counts),
                Input::Assigned(vec![world.partition]),
            ]
            .into(),
            positions: BTreeMap::new(),
            fetches: BTreeMap::new(),
            isolation: IsolationLock::default(),
            grant: IsolationGrant::default(),
        }
    }

    /// Executes one output, or else passes one input to the engine. The clock advances only to the
    /// next response or timer, and not past `until`.
    pub(super) fn step(
        &mut self,
        world: &mut World,
        until: Duration,
        responder: &mut dyn Responder,
    ) -> Result<Step, DriverError> {
        if let Some(output) = self.engine.poll() {
            return self.execute(output, world, responder);
        }
        let grant = self
            .isolation
            .update(self.writer, self.engine.isolation_request());
        let input = if grant != self.grant {
            self.grant = grant;
            Input::Isolation(grant)
        } else if let Some(input) = self.inputs.pop_front() {
            input
        } else if let Some(fetched) = self.fetch(world)? {
            fetched
        } else {
            let timeout = self.engine.poll_timeout(world.now());
            let timer = timeout.map(|timeout| world.elapsed.saturating_add(timeout));
            match timer.into_iter().chain(self.calls.next_end()).min() {
                Some(next) if next <= until => world.elapsed = next,
                Some(_) | None => return Ok(Step::Idle),
            }
            self.calls.pop_ended(world)?.unwrap_or(Input::Tick)
        };
        self.engine.handle(input, world.now());
        Ok(Step::Worked)
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each output")]
    fn execute(
        &mut self,
        output: Output,
        world: &mut World,
        responder: &mut dyn Responder,
    ) -> Result<Step, DriverError> {
        let calls = &mut self.calls;
        let decoding = &mut self.decoding;
        let topics = &world.topics;
        let response = match output {
            Output::Handle(call) => {
                return Ok(calls.begin(Request::Handle, call, decoding, world, responder));
            }
            Output::Verify(call) => {
                return Ok(calls.begin(Request::Verify, call, decoding, world, responder));
            }
            Output::Job { call, poll } => {
                return Ok(calls.begin(Request::Job(poll), call, decoding, world, responder));
            }
            Output::Batch(batch) => return Ok(calls.begin_batch(batch, decoding, world, responder)),
            Output::Open { lanes, .. } => {
                self.positions = lanes.into_iter().collect();
                return Ok(Step::Worked);
            }
            Output::Fetch {
                epoch, lane, most, ..
            } => {
                self.fetches.insert(lane, (epoch, most));
                return Ok(Step::Worked);
            }
            Output::Transact(open) => {
                let transaction = open.id;
                let now = world.now().wall;
                let offsets = world.topics.commit(*open, &self.policy, now);
                self.inputs.push_back(Input::Stored {
                    transaction,
                    offsets,
                });
                let result = TransactionResult::Committed;
                Input::Transacted {
                    transaction,
                    result,
                }
            }
            Output::Committed(committed) => {
                world.note_fates(&committed)?;
                return Ok(Step::Committed(committed));
            }
            Output::Restore(task) => Input::Restored(RestoredTask {
                partition: task.partition,
                epoch: task.epoch,
                found: Box::new(self.restore(topics)?),
            }),
            Output::FindEnd(lookup) => Input::EndOffset(FoundEnd {
                partition: lookup.partition,
                epoch: lookup.epoch,
                lane: lookup.lane,
                end: topics.end(lookup.lane),
            }),
            Output::CountPartitions(task) => Input::SourcePartitions {
                count: NonZeroU32::MIN,
                asked_by: Some(task),
            },
            Output::LoadCases(load) => Input::CasesLoaded(LoadedCases {
                partition: load.partition,
                epoch: load.epoch,
                cases: Box::new(topics.cases.clone()),
            }),
            Output::ReadRecord(at) => Input::RecordRead(FoundRecord {
                at,
                record: topics.record_at(at.lane, at.offset).map(Box::new),
            }),
            Output::ScanExpiry(scan) => Input::ExpiryScanned(ExpiredKeys {
                partition: scan.partition,
                epoch: scan.epoch,
                found: topics.scan_expiry(&scan, &self.policy),
            }),
            Output::ScanSource(mut scan) => {
                for record in topics.records_in(Lane::Source, &scan.offsets) {
                    scan.take(&self.policy, record);
                }
                Input::SourceScanned(scan)
            }
            Output::LoadHeld(load) => {
                let offsets = load.offsets.into_iter();
                let held = LoadedHeld {
                    partition: load.partition,
                    epoch: load.epoch,
                    entries: offsets
                        .map_while(|offset| topics.record_at(Lane::Held, offset))
                        .collect(),
                };
                self.decoding
                    .decode(held, Decoder::add_held, Input::HeldLoaded)?
            }
            Output::LoadDeferred(mut load) => {
                topics.load_deferred(&mut load);
                self.decoding
                    .decode(load, Decoder::add_load, Input::DeferredLoaded)?
            }
            Output::ScanRetries(mut scan) => {
                scan.records = topics.records_in(scan.lane, &scan.offsets).to_vec();
                scan.offsets.start = scan.offsets.end;
                self.decoding
                    .decode(scan, Decoder::add_scan, Input::RetriesScanned)?
            }
            Output::Report(
                Report::InvariantViolated(_)
                | Report::Stale { .. }
                | Report::HeldLost { .. }
                | Report::RetriesMissing { .. },
            )
            | Output::SourceWaits { wait: Some(_), .. }
            | Output::CopyUntil(_)
            | Output::DeferredLost { .. }
            | Output::HeldMissing { .. }
            | Output::ReadBack { .. }
            | Output::Release { .. }
            | Output::Restart(_)
            | Output::Block { .. }
            | Output::Stop(_) => return Err(unexpected(&output)),
            Output::Report(_) | Output::SourceWaits { wait: None, .. } => return Ok(Step::Worked),
        };
        self.inputs.push_back(response);
        Ok(Step::Worked)
    }

    fn restore(&mut self, topics: &Topics) -> Result<Restored, DriverError> {
        if let Some(restored) = self.restored.take() {
            return Ok(restored);
        }
        let state = topics.records(Target::State);
        let end = |lane: Lane| topics.end(lane);
        in_memory::restore(
            &self.policy,
            KeyHasher::new(SEED),
            state,
            &topics.committed,
            end,
        )
        .map_err(DriverError::Stuck)
    }

    /// Responds to one pending fetch whose lane has records.
    fn fetch(&mut self, world: &World) -> Result<Option<Input>, DriverError> {
        let ready = self.fetches.iter().find_map(|(&lane, &(epoch, most))| {
            let unread = world.topics.records_from(lane, *self.positions.get(&lane)?);
            let records = Vec::from_iter(unread.iter().take(most).cloned());
            Some((lane, epoch, records.last()?.offset.next(), records))
        });
        let Some((lane, epoch, next, records)) = ready else {
            return Ok(None);
        };
        self.fetches.remove(&lane);
        self.positions.insert(lane, next);
        let partition = world.partition;
        let (records, filtered) = match &mut self.decoding {
            Decoding::Done { filtered } => (records, std::mem::take(filtered)),
            Decoding::Codec(decoder) => {
                let id = LaneId { partition, lane };
                let records = decoder.admit(id, records);
                if decoder.withholds(id) {
                    return Err(withheld());
                }
                (records, decoder.take_filtered())
            }
        };
        Ok(Some(Input::Fetched {
            partition,
            epoch,
            lane,
            records,
            filtered,
        }))
    }
}

impl Decoding {
    /// Decodes the records of a background read.
    fn decode<T>(
        &mut self,
        read: T,
        add: fn(&mut Decoder, T),
        input: fn(T) -> Input,
    ) -> Result<Input, DriverError> {
        let Self::Codec(decoder) = self else {
            return Ok(input(read));
        };
        add(decoder, read);
        decoder.decode_reads().pop().ok_or_else(withheld)
    }
}

pub(super) fn keeps_waiting(why: &str) -> DriverError {
    DriverError::Stuck(format!("a worker would keep this record waiting: {why}"))
}

fn withheld() -> DriverError {
    keeps_waiting("its schema is unavailable")
}

/// For the outputs that follow a loss, a rebalance, a growth or a bug.
fn unexpected(output: &Output) -> DriverError {
    DriverError::Stuck(format!(
        "the engine cannot continue on in-memory topics: {output:?}\nhint: this is a bug in redrive; please report it"
    ))
}
