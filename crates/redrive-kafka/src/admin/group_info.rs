//! What a command can see of a pipeline without asking a worker: its group.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::{KafkaResult, RDKafkaErrorCode};
use rdkafka::{Offset as ClientOffset, TopicPartitionList};

use crate::admin::{AdminError, Refusals, unreachable};
use crate::client::config;
use crate::client::rebootstrap::Moored;
use crate::client::stopwatch::Stopwatch;
use redrive_core::position::{Offset, Partition, TopicName};
use redrive_topology::model::{Kafka, Pipeline};

/// Longer than a transaction of a killed worker stays open by default.
pub(crate) const WITHIN: Duration = Duration::from_secs(60);
/// Between two tries.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);
/// The group of a pipeline, seen from outside.
pub struct Group<'a> {
    pipeline: &'a Pipeline,
    consumer: Moored<BaseConsumer<Refusals>>,
}

impl<'a> Group<'a> {
    /// Makes the client.
    pub fn open(kafka: &Kafka, pipeline: &'a Pipeline) -> Result<Self, AdminError> {
        let config = config::lane_consumer(kafka, pipeline);
        Ok(Self {
            pipeline,
            consumer: config::create(&config, Refusals::default(), kafka)?,
        })
    }

    /// Whether it has members. The client's list of groups describes only the classic protocol, but under both a broker
    /// refuses an outsider's offset while there are members. Otherwise it refuses this one for its metadata, which is beyond
    /// `offset.metadata.max.bytes` (4096); and no offset of the state topic is ever used.
    pub fn has_members(&self) -> Result<bool, AdminError> {
        self.patiently(|| {
            let mut list = TopicPartitionList::new();
            let mut probe = list.add_partition(self.pipeline.state.name.as_str(), 0);
            probe.set_offset(ClientOffset::Offset(0))?;
            probe.set_metadata("-".repeat(32_000));
            let Err(error) = self.consumer.commit(&list, CommitMode::Sync) else {
                return Ok(false);
            };
            match error.rdkafka_error_code() {
                Some(RDKafkaErrorCode::OffsetMetadataTooLarge) => Ok(false),
                Some(RDKafkaErrorCode::UnknownMemberId) => Ok(true),
                _ => Err(error),
            }
        })
    }

    /// Its stable offsets in the first partitions of a topic.
    pub fn offsets(
        &self,
        topic: &TopicName,
        partitions: usize,
    ) -> Result<BTreeMap<Partition, Offset>, AdminError> {
        self.patiently(|| {
            found(
                &self
                    .consumer
                    .committed_offsets(listed(topic, partitions), WITHIN)?,
            )
        })
    }

    /// The coordinator may just be moving, or coming to be.
    fn patiently<T>(&self, ask: impl Fn() -> KafkaResult<T>) -> Result<T, AdminError> {
        until_answered(ask).map_err(|error| unreachable(&self.consumer, &error))
    }
}

/// Asks again and again, for a minute at most.
pub fn until_answered<T, E>(ask: impl Fn() -> Result<T, E>) -> Result<T, E> {
    let clock = Stopwatch::start();
    loop {
        match ask() {
            Err(_) if clock.left_of(WITHIN).is_some() => thread::sleep(PAUSE),
            answer => return answer,
        }
    }
}

/// The first partitions of a topic.
fn listed(topic: &TopicName, partitions: usize) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    for partition in (0..).take(partitions) {
        list.add_partition(topic.as_str(), partition);
    }
    list
}

/// The partitions of an answer that have an offset.
pub(crate) fn found(list: &TopicPartitionList) -> KafkaResult<BTreeMap<Partition, Offset>> {
    let mut all = BTreeMap::new();
    for found in list.elements() {
        found.error()?;
        if let ClientOffset::Offset(offset) = found.offset() {
            all.insert(Partition(found.partition()), Offset(offset));
        }
    }
    Ok(all)
}
