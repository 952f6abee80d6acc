//! Resolves the start offset of a lane that has no committed offset.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::{Offset as ClientOffset, TopicPartitionList};

use crate::client::config;
use crate::client::config::Isolation;
use crate::client::context::CallbackContext;
use crate::client::error::{ClientError, OpsError};
use crate::client::offsets::{self, fetch_committed};
use crate::reader::range_reader::RangeReader;
use crate::restore::lazy_consumer::LazyConsumer;
use redrive_core::config::sources::TopicList;
use redrive_core::record::position::{InitialPartitionCount, Offset, Partition, TopicName};
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::time::Timestamp;
use redrive_core::worker::copier::{LIST_PARTITION, StartProgress};
use redrive_topology::model::{Kafka, Pipeline, Start};

/// A client for the copier's group has to connect first.
const COPIER_TIMEOUT: Duration = Duration::from_secs(5);

/// A partition's offset range under `read_committed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogRange {
    /// The log start offset.
    pub(crate) start: Offset,
    /// The last stable offset.
    pub(crate) end: Offset,
}

impl LogRange {
    pub(crate) fn fetch(
        client: &BaseConsumer<CallbackContext>,
        topic: &TopicName,
        partition: Partition,
        timeout: Duration,
    ) -> KafkaResult<Self> {
        let (start, end) = client.fetch_watermarks(topic.as_str(), partition.0, timeout)?;
        Ok(Self {
            start: Offset(start),
            end: Offset(end),
        })
    }
}

/// Resolves `start` for one source partition.
pub(crate) struct StartResolver<'a> {
    pub(crate) consumer: &'a BaseConsumer<CallbackContext>,
    /// The client for the offsets of the group that `start` names.
    pub(crate) other_group: &'a LazyConsumer,
    pub(crate) kafka: &'a Kafka,
    pub(crate) pipeline: &'a Pipeline,
    pub(crate) initial_partitions: InitialPartitionCount,
    pub(crate) timeout: Duration,
}

impl StartResolver<'_> {
    /// Returns the start offset. One taken from another group may lie outside `log`.
    pub(crate) fn resolve(
        &self,
        partition: Partition,
        log: LogRange,
    ) -> Result<Offset, ClientError> {
        // `start` applies to the real sources, and every copy must be handled.
        if self.pipeline.policy.sources.is_some() {
            return Ok(log.start);
        }
        // The partition was added after the pipeline first started, so all its records are new.
        if self.initial_partitions != InitialPartitionCount::default()
            && !self.initial_partitions.includes(partition)
        {
            return Ok(log.start);
        }
        match &self.pipeline.start {
            Start::Earliest => Ok(log.start),
            Start::Latest if self.initial_partitions.includes(partition) => Ok(log.end),
            // A tool set the group's offsets, but none for this partition.
            Start::Latest => Ok(log.start),
            Start::At(time) => self.at(partition, *time, log),
            Start::Group(groups) => match groups.first() {
                Some(group) => self.of_group(group, partition, log),
                None => Ok(log.start),
            },
        }
    }

    fn at(
        &self,
        partition: Partition,
        time: Timestamp,
        log: LogRange,
    ) -> Result<Offset, ClientError> {
        let topic = &self.pipeline.source;
        let found = first_since(self.consumer, topic, partition, time, self.timeout);
        // If all records are older, start at the end.
        found
            .map(|offset| offset.unwrap_or(log.end))
            .map_err(|source| refused("find an offset by time", source))
    }

    fn of_group(
        &self,
        group: &str,
        partition: Partition,
        log: LogRange,
    ) -> Result<Offset, ClientError> {
        let config = || {
            let mut config = config::lane_consumer(self.kafka, self.pipeline);
            config.set("group.id", group);
            config
        };
        let mut list = TopicPartitionList::with_capacity(1);
        list.add_partition(self.pipeline.source.as_str(), partition.0);
        let other = self.other_group.get(self.kafka, config)?;
        let offsets = fetch_committed(&other.0, &list, self.timeout);
        let found = offsets.and_then(|offsets| {
            let elements = offsets.elements();
            let mark = elements
                .first()
                .and_then(|element| element.metadata().parse::<CommitMark>().ok());
            Ok((first(&offsets)?, mark))
        });
        let (offset, mark) =
            found.map_err(|source| refused("fetch another group's offset", source))?;
        match offset {
            // That group has not handled its deferred records, so the later ones are repeated.
            ClientOffset::Offset(offset) => {
                let deferred = match mark {
                    Some(mark) => mark.deferred.map(|summary| summary.first),
                    None => self.first_deferred(group, partition).map_err(|error| {
                        let source = KafkaError::ClientCreation(error.to_string());
                        refused("read another group's deferred records", source)
                    })?,
                };
                Ok(Offset(deferred.map_or(offset, |first| first.0.min(offset))))
            }
            // That group has no offset for this partition, so all its records are new.
            ClientOffset::Beginning
            | ClientOffset::End
            | ClientOffset::Stored
            | ClientOffset::Invalid
            | ClientOffset::OffsetTail(_) => Ok(log.start),
        }
    }

    /// For an offset without a commit mark. The group may still be a pipeline's, whose mark another
    /// client has overwritten. It is taken for one if its own topics are visible under their default names.
    fn first_deferred(
        &self,
        group: &str,
        partition: Partition,
    ) -> Result<Option<Offset>, OpsError> {
        let is_part = |part: &str| {
            part.chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        };
        let parts = group.split_once('.');
        if !parts.is_some_and(|(app, pipeline)| is_part(app) && is_part(pipeline)) {
            return Ok(None);
        }
        let topic = |role: &str| TopicName::new(&format!("{group}.{role}"));
        let reader = RangeReader::open(self.kafka, self.pipeline, Isolation::Committed)?;
        for role in ["state", "cases", "control"] {
            match reader.partitions(&topic(role)) {
                // The group of another application needs no ACL for such a topic.
                Ok(None) | Err(OpsError::Topic { .. }) => return Ok(None),
                found => drop(found?),
            }
        }
        let deferred = reader.deferred(&topic("state"), &[partition])?;
        Ok(deferred
            .get(&partition)
            .and_then(|records| Some(records.iter().next()?.offset)))
    }
}

/// Returns the source's partition count at the group's first start. It comes from the commit marks,
/// or is the current count if nothing is committed. Offsets without a mark, as tools write them,
/// give the default: every partition without an offset is new.
pub(crate) fn initial_partitions(
    consumer: &LazyConsumer,
    kafka: &Kafka,
    pipeline: &Pipeline,
    timeout: Duration,
) -> Result<InitialPartitionCount, ClientError> {
    let config = || config::uncommitted_consumer(kafka, pipeline);
    group_offsets(&consumer.get(kafka, config)?.0, pipeline, timeout)
        .map(|found| found.initial_partitions)
        .map_err(|source| refused("fetch the group's offsets", source))
}

/// Returns whether the group has an offset for every initial partition. Until then, a crash
/// resolves `start` again and skips the records produced in between. The consumer must use
/// `read_uncommitted`.
pub(crate) fn is_committed(
    consumer: &BaseConsumer<CallbackContext>,
    pipeline: &Pipeline,
    timeout: Duration,
) -> KafkaResult<bool> {
    let GroupOffsets {
        initial_partitions,
        missing,
    } = group_offsets(consumer, pipeline, timeout)?;
    Ok(!missing
        .into_iter()
        .any(|partition| initial_partitions.includes(partition)))
}

/// What any copier has stored of the start. `client` is of the copier's group.
pub(super) fn stored_progress(
    client: &BaseConsumer<CallbackContext>,
    input: &TopicName,
    list: &TopicList,
) -> KafkaResult<StartProgress> {
    let stored = offsets::committed(client, &[(input.clone(), LIST_PARTITION)], COPIER_TIMEOUT)?;
    let mark = stored
        .values()
        .next()
        .map(|stored| stored.metadata.as_str());
    Ok(StartProgress::of(mark, list))
}

struct GroupOffsets {
    initial_partitions: InitialPartitionCount,
    /// The source partitions without a committed offset.
    missing: Vec<Partition>,
}

fn group_offsets(
    consumer: &BaseConsumer<CallbackContext>,
    pipeline: &Pipeline,
    timeout: Duration,
) -> KafkaResult<GroupOffsets> {
    let topic = pipeline.source.as_str();
    let metadata = consumer.fetch_metadata(Some(topic), timeout)?;
    let partitions: usize = metadata
        .topics()
        .iter()
        .map(|topic| topic.partitions().len())
        .sum();
    let mut list = TopicPartitionList::with_capacity(partitions);
    for partition in (0..).take(partitions) {
        list.add_partition(topic, partition);
    }
    let committed = fetch_committed(consumer, &list, timeout)?;
    let mut missing = Vec::new();
    let mut founded = None;
    for element in committed.elements() {
        if let ClientOffset::Offset(_) = element.offset() {
            let mark = element.metadata().parse::<CommitMark>().ok();
            founded = founded
                .into_iter()
                .chain(mark.map(|mark| mark.initial_partitions))
                .min();
        } else {
            missing.push(Partition(element.partition()));
        }
    }
    let initial_partitions = if missing.len() == partitions {
        InitialPartitionCount(u32::try_from(partitions).unwrap_or(u32::MAX))
    } else {
        founded.unwrap_or_default()
    };
    Ok(GroupOffsets {
        initial_partitions,
        missing,
    })
}

/// Returns the first offset with a timestamp of `time` or later, if any.
pub(crate) fn first_since<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    topic: &TopicName,
    partition: Partition,
    time: Timestamp,
    timeout: Duration,
) -> KafkaResult<Option<Offset>> {
    let mut list = TopicPartitionList::with_capacity(1);
    list.add_partition_offset(
        topic.as_str(),
        partition.0,
        ClientOffset::Offset(time.as_millis()),
    )?;
    let found = consumer.offsets_for_times(list, timeout)?;
    Ok(match first(&found)? {
        ClientOffset::Offset(offset) => Some(Offset(offset)),
        ClientOffset::Beginning
        | ClientOffset::End
        | ClientOffset::Stored
        | ClientOffset::Invalid
        | ClientOffset::OffsetTail(_) => None,
    })
}

fn first(list: &TopicPartitionList) -> KafkaResult<ClientOffset> {
    let elements = list.elements();
    let Some(element) = elements.first() else {
        return Ok(ClientOffset::Invalid);
    };
    element.error()?;
    Ok(element.offset())
}

fn refused(call: &'static str, source: KafkaError) -> ClientError {
    ClientError::Call {
        client: "lookup",
        call,
        source,
    }
}
