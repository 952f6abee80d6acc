//! The clients of a growth: what they ask about the group and its lanes, and their transactions on the state topic.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::{KafkaResult, RDKafkaErrorCode};
use rdkafka::{Offset as ClientOffset, TopicPartitionList};

use crate::core::event::Target;
use crate::core::event::Write;
use crate::core::growth::Put;
use crate::core::position::{Offset, Partition, TopicName};
use crate::fail_point::fail_point;
use crate::kafka::admin::{AdminError, Refusals, unreachable};
use crate::kafka::producer::{InitError, Producer, SendError, Trouble};
use crate::kafka::settings;
use crate::kafka::stopwatch::Stopwatch;
use crate::topology::model::{Kafka, Pipeline};

/// Longer than a transaction of a killed worker stays open by default.
const WITHIN: Duration = Duration::from_secs(60);
/// For one transaction: a key moves whole, with all that is held behind it. A third of what brokers allow by default.
const MOVES_WITHIN: Duration = Duration::from_secs(300);
/// Between two tries.
const PAUSE: Duration = Duration::from_millis(100);
/// Every state topic takes batches of this size: it is its room for headers.
const BATCH_BYTES: usize = 64 * 1024;

/// The group of a pipeline, seen from outside.
pub(crate) struct Group<'a> {
    pipeline: &'a Pipeline,
    consumer: BaseConsumer<Refusals>,
}

impl<'a> Group<'a> {
    /// Makes the client.
    pub(crate) fn open(kafka: &Kafka, pipeline: &'a Pipeline) -> Result<Self, AdminError> {
        let config = settings::lane_consumer(kafka, pipeline);
        Ok(Self { pipeline, consumer: settings::create(&config, Refusals::default(), kafka)? })
    }

    /// Whether it has members. The client's list of groups describes only the classic protocol, but under both a broker
    /// refuses an outsider's offset while there are members. Otherwise it refuses this one for its metadata, which is beyond
    /// `offset.metadata.max.bytes` (4096); and no offset of the state topic is ever used.
    pub(crate) fn has_members(&self) -> Result<bool, AdminError> {
        self.patiently(|| {
            let mut list = TopicPartitionList::new();
            let mut probe = list.add_partition(self.pipeline.state.name.as_str(), 0);
            probe.set_offset(ClientOffset::Offset(0))?;
            probe.set_metadata("-".repeat(32_000));
            let Err(error) = self.consumer.commit(&list, CommitMode::Sync) else { return Ok(false) };
            match error.rdkafka_error_code() {
                Some(RDKafkaErrorCode::OffsetMetadataTooLarge) => Ok(false),
                Some(RDKafkaErrorCode::UnknownMemberId) => Ok(true),
                _ => Err(error),
            }
        })
    }

    /// Its stable offsets in the first partitions of a topic.
    pub(crate) fn offsets(
        &self,
        topic: &TopicName,
        partitions: usize,
    ) -> Result<BTreeMap<Partition, Offset>, AdminError> {
        self.patiently(|| {
            let mut list = TopicPartitionList::new();
            for partition in (0..).take(partitions) {
                list.add_partition(topic.as_str(), partition);
            }
            let mut offsets = BTreeMap::new();
            for found in self.consumer.committed_offsets(list, WITHIN)?.elements() {
                found.error()?;
                if let ClientOffset::Offset(offset) = found.offset() {
                    offsets.insert(Partition(found.partition()), Offset(offset));
                }
            }
            Ok(offsets)
        })
    }

    /// The coordinator may just be moving, or coming to be.
    fn patiently<T>(&self, ask: impl Fn() -> KafkaResult<T>) -> Result<T, AdminError> {
        until_answered(ask).map_err(|error| unreachable(&self.consumer, &error))
    }
}

/// Asks again and again, for a minute at most.
pub(crate) fn until_answered<T, E>(ask: impl Fn() -> Result<T, E>) -> Result<T, E> {
    let clock = Stopwatch::start();
    loop {
        match ask() {
            Err(_) if clock.left_of(WITHIN).is_some() => thread::sleep(PAUSE),
            answer => return answer,
        }
    }
}

/// Writes the state topic while no task has an owner.
pub(crate) struct Mover<'a> {
    topic: &'a str,
    producer: Producer,
}

impl<'a> Mover<'a> {
    /// Fences every other growth of the pipeline, and ends the transaction that one has left open.
    pub(crate) fn open(kafka: &Kafka, pipeline: &'a Pipeline) -> Result<Self, AdminError> {
        let id = format!("{}.grow", pipeline.group);
        let mut patient = pipeline.clone();
        patient.policy.flow.transaction_timeout = MOVES_WITHIN.max(pipeline.policy.flow.transaction_timeout);
        let config = settings::transactional_producer(kafka, &patient, &id, BATCH_BYTES);
        let mover = Self { topic: pipeline.state.name.as_str(), producer: Producer::make(&config, kafka)? };
        mover.producer.initialise(WITHIN).map_err(|error| match error {
            InitError::Authentication(detail) => AdminError::Authentication { detail },
            InitError::Unanswered(detail) | InitError::Again(detail) => AdminError::Unreachable { detail },
            InitError::Never(detail) => mover.refused(format!("transactional id `{id}`: {detail}")),
        })?;
        Ok(mover)
    }

    /// Writes all or none. After an error the mover is of no more use.
    pub(crate) fn write(&self, puts: impl IntoIterator<Item = Put>) -> Result<(), AdminError> {
        let trouble = |trouble: Trouble| self.refused(trouble.into_detail());
        self.producer.begin().map_err(trouble)?;
        fail_point!(AfterBegin);
        for (index, Put { partition, key, value, headers }) in puts.into_iter().enumerate() {
            let write =
                Write { target: Target::State, partition, timestamp: None, key: Some(key), value, headers };
            while let Err(error) = self.producer.send(self.topic, Some(partition), index, &write) {
                match error {
                    SendError::QueueFull => thread::sleep(PAUSE),
                    SendError::Failed(code) => return Err(self.refused(code.to_string())),
                }
            }
        }
        // The commit tells what was not delivered.
        let _ = self.producer.wait_for_deliveries(MOVES_WITHIN);
        fail_point!(BeforeCommit);
        self.producer.commit(WITHIN).map_err(trouble)
    }

    fn refused(&self, detail: String) -> AdminError {
        AdminError::Refused { topic: self.topic.to_owned(), detail }
    }
}
