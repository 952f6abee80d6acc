//! Resolves the start offset of a lane that has no committed offset.

use std::time::Duration;

use rdkafka::Offset as ClientOffset;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult};

use crate::client::config;
use crate::client::config::Isolation;
use crate::client::context::CallbackContext;
use crate::client::error::{ClientError, OpsError};
use crate::client::offsets;
use crate::reader::range_reader::RangeReader;
use crate::restore::committed;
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
        let place = (self.pipeline.source.clone(), partition);
        let time = ClientOffset::Offset(time.as_millis());
        let found = offsets::in_logs(self.consumer, &[place], time, self.timeout)
            .map_err(|source| refused("find an offset by time", source))?;
        // If all records are older, start at the end.
        Ok(found.into_values().next().unwrap_or(log.end))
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
        let other = self.other_group.get(self.kafka, config)?;
        let stored =
            offsets::committed_in(&other.0, &self.pipeline.source, [partition], self.timeout)
                .map_err(|source| refused("fetch another group's offset", source))?;
        // That group has no offset for this partition, so all its records are new.
        let Some((offset, metadata)) = stored.get(&partition) else {
            return Ok(log.start);
        };
        let deferred = match metadata.parse::<CommitMark>() {
            Ok(mark) => mark.deferred.map(|summary| summary.first),
            Err(_) => self.first_deferred(group, partition).map_err(|error| {
                let source = KafkaError::ClientCreation(error.to_string());
                refused("read another group's deferred records", source)
            })?,
        };
        // That group has not handled its deferred records, so the later ones are repeated.
        Ok(deferred.map_or(*offset, |first| first.min(*offset)))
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
    let marks = committed::marks(consumer, &pipeline.source, partitions, timeout)?;
    let missing = offsets::partitions(partitions)
        .filter(|task| !marks.contains_key(task))
        .collect();
    let initial_partitions = if marks.is_empty() {
        InitialPartitionCount(u32::try_from(partitions).unwrap_or(u32::MAX))
    } else {
        let counts = marks.values().flatten().map(|mark| mark.initial_partitions);
        counts.min().unwrap_or_default()
    };
    Ok(GroupOffsets {
        initial_partitions,
        missing,
    })
}

fn refused(call: &'static str, source: KafkaError) -> ClientError {
    ClientError::Call {
        client: "lookup",
        call,
        source,
    }
}
