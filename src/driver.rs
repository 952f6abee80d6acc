//! Runs the engine and the codec of one pipeline on in-memory topics, in virtual time.
//!
//! The driver stands in for Kafka and the clock, and has no rules of its own about ids, classes,
//! retries or order. Every topic has one partition, every transaction commits, and only finished retries
//! are deleted. A [`Responder`] stands in for the handler.
//!
//! [`Driver`] runs the records of a scenario. [`attempt`] runs one attempt of a single record.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::source_topic;
use redrive_codec::Codec;
use redrive_core::record::position::{Lane, Offset, Origin, Partition, TopicName};
use redrive_core::record::{Header, Record};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Target;
use redrive_ops::dlq::replay::in_memory::TaskTopics;
use redrive_ops::error::DlqError;
use redrive_topology::model::Pipeline;

use self::settling::Settling;
use self::timeline::Place;
use self::worker::{Step, Worker, World};

pub(crate) use self::responder::{Responder, Response};
pub(crate) use self::timeline::{CallKind, CallResult, Event, EventKind};
pub(crate) use self::topics::OutputRecord;
pub(crate) use redrive_ops::dlq::replay::in_memory::{Force, ListedLetter as DeadLetter};

pub(crate) mod attempt;
mod calls;
mod responder;
mod settling;
pub(crate) mod source;
mod timeline;
mod topics;
mod worker;

const TASK: Partition = Partition(0);

/// Ends a run that commits no record. The periodic checks of a waiting worker take this many steps in
/// about a month of virtual time.
const MAX_IDLE_STEPS: u32 = 3_000_000;

/// Why a run cannot continue. The driver must not be used afterwards.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DriverError {
    /// The pipeline or the step needs a broker or a registry, or names what does not exist.
    #[error("{0}")]
    Unsupported(String),
    /// A replay or a close selects no case, or is refused as the command would be.
    #[error("{0}")]
    Refused(String),
    /// A worker would make no progress.
    #[error("{0}")]
    Stuck(String),
}

/// A record to produce to a source topic.
#[derive(Clone, Debug, Default)]
pub(crate) struct SourceRecord {
    /// Needed only if `sources` is not exactly one name.
    pub(crate) topic: Option<String>,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<Header>,
}

/// One worker, its topics and its clock. Only [`Self::settle`] and [`Self::wait`] run the worker.
pub(crate) struct Driver {
    pipeline: Pipeline,
    codec: Codec,
    world: World,
    worker: Worker,
    settling: Settling,
    /// The end offset of each source topic.
    sources: BTreeMap<TopicName, Offset>,
}

/// Refuses a pipeline that the driver cannot run. Call it before building the codec, which would
/// contact the registry.
pub(crate) fn check_supported(pipeline: &Pipeline) -> Result<(), DriverError> {
    let needs = if pipeline.payload.registry.is_some() {
        "reads its schemas from `schema-registry`"
    } else if pipeline.policy.consumer.is_some() {
        "returns records to a Kafka consumer with `handler.consumer`"
    } else {
        return Ok(());
    };
    Err(DriverError::Unsupported(format!(
        "pipeline `{}` {needs}, which a scenario cannot provide\n\
         hint: test it on a real broker, or send one record with `redrive try`",
        pipeline.name
    )))
}

impl Driver {
    /// `codec` comes from `redrive_codec::build_all`. `start` is the wall time at which virtual time
    /// begins.
    pub(crate) fn new(
        pipeline: &Pipeline,
        codec: Codec,
        start: Timestamp,
    ) -> Result<Self, DriverError> {
        check_supported(pipeline)?;
        let mut world = World::new(TASK, start);
        Ok(Self {
            worker: Worker::of_pipeline(pipeline, &codec, &mut world),
            settling: Settling::new(&pipeline.policy, start),
            pipeline: pipeline.clone(),
            codec,
            world,
            sources: BTreeMap::new(),
        })
    }

    pub(crate) const fn start(&self) -> Timestamp {
        self.world.start
    }

    /// Virtual time since the start.
    #[cfg(test)]
    pub(crate) const fn elapsed(&self) -> Duration {
        self.world.elapsed
    }

    pub(crate) fn send(&mut self, record: SourceRecord) -> Result<(), DriverError> {
        let topic = source_topic::select(&self.pipeline, record.topic.as_deref(), "set `topic` to")
            .map_err(DriverError::Unsupported)?;
        let end = self.sources.entry(topic.clone()).or_insert(Offset(0));
        let origin = Origin {
            topic,
            partition: TASK,
            offset: *end,
        };
        *end = end.next();
        let record = Record {
            offset: origin.offset,
            timestamp: self.world.now().wall,
            key: record.key,
            value: record.value,
            headers: record.headers,
            unnamed_headers: 0,
            decoded: None,
        };
        let record = source::as_fetched(&self.pipeline, record, &origin, |_| {
            Err("a scenario has no consumer".to_owned())
        });
        self.world.note(origin, record.key.clone(), EventKind::Sent);
        self.world.topics.append(Lane::Source, record);
        Ok(())
    }

    /// Writes what `redrive dlq replay` writes for the open cases of `key`, or for all of them.
    pub(crate) fn replay(&mut self, key: Option<&[u8]>, force: Force) -> Result<(), DriverError> {
        let id = format!("replay-{}", self.world.topics.end(Lane::Replay).next());
        for copy in self.task_topics().replay(id, key, force)? {
            let origin = copy.case.origin.clone();
            self.world
                .note(origin, copy.key, EventKind::Replayed(copy.case));
            self.world.topics.append(Lane::Replay, copy.record);
        }
        Ok(())
    }

    /// Writes what `redrive dlq close --as wont-fix --keep-blocked` writes for the open cases of `key`,
    /// or for all of them.
    pub(crate) fn close(&mut self, key: Option<&[u8]>) -> Result<(), DriverError> {
        for request in self.task_topics().close(key)? {
            let origin = request.case.origin.clone();
            self.world
                .note(origin, request.key, EventKind::Closed(request.case));
            self.world.topics.append(Lane::Control, request.record);
        }
        Ok(())
    }

    /// Runs until the calls that are due, their in-place retries and their commits are done.
    pub(crate) fn settle(&mut self, responder: &mut dyn Responder) -> Result<(), DriverError> {
        self.wait(Duration::ZERO, responder)
    }

    /// Lets `time` pass, and then settles.
    pub(crate) fn wait(
        &mut self,
        time: Duration,
        responder: &mut dyn Responder,
    ) -> Result<(), DriverError> {
        let end = self.world.elapsed.saturating_add(time);
        self.settling.begin(end);
        let mut idle_steps = 0;
        while idle_steps < MAX_IDLE_STEPS {
            idle_steps += 1;
            let until = self.settling.horizon(&self.world.events);
            match self.worker.step(&mut self.world, until, responder)? {
                Step::Worked => {}
                Step::Committed(_) => idle_steps = 0,
                Step::Crashed => {
                    self.worker = Worker::of_pipeline(&self.pipeline, &self.codec, &mut self.world);
                }
                Step::Idle => {
                    self.world.elapsed = self.world.elapsed.max(end);
                    return Ok(());
                }
            }
        }
        Err(DriverError::Stuck(format!(
            "the worker has committed no record in {MAX_IDLE_STEPS} steps\n\
             hint: shorten the wait, or let the handler succeed"
        )))
    }

    /// The timeline of all records, oldest first.
    pub(crate) fn events(&self) -> &[Event] {
        &self.world.events
    }

    /// In the order of their commits.
    pub(crate) fn outputs(&self) -> &[OutputRecord] {
        &self.world.topics.outputs
    }

    /// In the order of their commits. A replay that fails again adds one.
    pub(crate) fn dead_letters(&self) -> Vec<DeadLetter> {
        self.task_topics().list()
    }

    /// How many records of `key`, or of all keys, have no final outcome yet and are not held: those in
    /// a retry tier, deferred, or not yet called.
    pub(crate) fn waiting(&self, key: Option<&[u8]>) -> usize {
        timeline::count(self.events(), Place::Waiting, key)
    }

    /// How many records of `key`, or of all keys, are held in the state topic.
    pub(crate) fn held(&self, key: Option<&[u8]>) -> usize {
        timeline::count(self.events(), Place::Held, key)
    }

    fn task_topics(&self) -> TaskTopics<'_> {
        let topics = &self.world.topics;
        TaskTopics {
            pipeline: &self.pipeline,
            codec: &self.codec,
            task: TASK,
            mark: topics.mark(),
            source: topics.records(Lane::Source),
            state: topics.records(Target::State),
            dead_letters: topics.records(Target::DeadLetter),
            cases: &topics.cases,
            now: self.world.now().wall,
        }
    }
}

impl From<DlqError> for DriverError {
    fn from(error: DlqError) -> Self {
        if let DlqError::Refused(why) = error {
            Self::Refused(format!(
                "{why}\nhint: in a scenario, `force = true` replays it anyway"
            ))
        } else {
            Self::Refused(error.to_string())
        }
    }
}

#[cfg(test)]
mod tests;
