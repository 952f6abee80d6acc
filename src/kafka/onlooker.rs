//! What a command can see of a pipeline without asking a worker: its group, and the log of its source.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::{KafkaResult, RDKafkaErrorCode};
use rdkafka::{Offset as ClientOffset, TopicPartitionList};

use crate::core::position::{CommitMark, Offset, Partition, TopicName};
use crate::core::time::Timestamp;
use crate::kafka::admin::{AdminError, Refusals, unreachable};
use crate::kafka::settings;
use crate::kafka::stopwatch::Stopwatch;
use crate::topology::model::{Kafka, Pipeline};

/// Longer than a transaction of a killed worker stays open by default.
pub(super) const WITHIN: Duration = Duration::from_secs(60);
/// Between two tries.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// For a question that a command can do without.
const GLANCE: Duration = Duration::from_secs(5);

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
            found(&self.consumer.committed_offsets(listed(topic, partitions), WITHIN)?, |offset, _| {
                Some(offset)
            })
        })
    }

    /// What the first tasks have said of themselves when they last committed.
    pub(crate) fn marks(&self, tasks: usize) -> Result<BTreeMap<Partition, CommitMark>, AdminError> {
        let list = listed(&self.pipeline.source, tasks);
        self.patiently(|| {
            found(&self.consumer.committed_offsets(list.clone(), WITHIN)?, |_, mark| mark.parse().ok())
        })
    }

    /// Where the source of the first tasks ends for a reader of committed records.
    pub(crate) fn ends(&self, tasks: usize) -> Result<BTreeMap<Partition, Offset>, AdminError> {
        self.look_up(tasks, ClientOffset::End)
    }

    /// Its first records of this time or a later one, where it has any.
    pub(crate) fn first_since(
        &self,
        tasks: usize,
        time: Timestamp,
    ) -> Result<BTreeMap<Partition, Offset>, AdminError> {
        self.look_up(tasks, ClientOffset::Offset(time.as_millis()))
    }

    /// One request to each leader.
    fn look_up(&self, tasks: usize, time: ClientOffset) -> Result<BTreeMap<Partition, Offset>, AdminError> {
        let mut list = listed(&self.pipeline.source, tasks);
        list.set_all_offsets(time)
            .and_then(|()| found(&self.consumer.offsets_for_times(list, GLANCE)?, |offset, _| Some(offset)))
            .map_err(|error| unreachable(&self.consumer, &error))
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

/// The first partitions of a topic.
fn listed(topic: &TopicName, partitions: usize) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    for partition in (0..).take(partitions) {
        list.add_partition(topic.as_str(), partition);
    }
    list
}

/// The partitions of an answer that have an offset, each with what `read` makes of that and its metadata.
fn found<T>(
    list: &TopicPartitionList,
    read: impl Fn(Offset, &str) -> Option<T>,
) -> KafkaResult<BTreeMap<Partition, T>> {
    let mut all = BTreeMap::new();
    for found in list.elements() {
        found.error()?;
        if let ClientOffset::Offset(offset) = found.offset() {
            all.extend(
                read(Offset(offset), found.metadata()).map(|read| (Partition(found.partition()), read)),
            );
        }
    }
    Ok(all)
}
