//! The Kafka requests of a failover or a repair: the stored positions with their topic ids, and the one
//! transaction that replaces them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rdkafka::consumer::{Consumer, ConsumerGroupMetadata};
use rdkafka::error::KafkaResult;
use rdkafka::{ClientConfig, Offset as ClientOffset, TopicPartitionList};

use crate::client::config::Isolation;
use crate::client::connection::{self, RequestClient, unreachable};
use crate::client::error::{AdminError, OpsError};
use crate::client::offsets::{self, topic_names};
use crate::client::{config, raw};
use crate::operator::group_info::{WITHIN, retry_request};
use crate::operator::producer::{OpsProducer, OutgoingRecord, WriteError};
use crate::transaction::stored_topology::{Hashes, StoredTopology};
use redrive_core::record::position::{Offset, Partition, TopicId, TopicName};
use redrive_core::state::last_commit::LaneCommits;
use redrive_core::state::write_log::WriteLog;
use redrive_topology::model::{Kafka, Pipeline};

/// The transaction has a write for every key of a guard. This is a third of the brokers' default
/// maximum.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(300);

/// A group's offsets in one topic, with their metadata.
pub type TopicOffsets = BTreeMap<Partition, (Offset, String)>;

/// A client with a pipeline's group id that never joins the group.
pub struct FailoverClient<'a> {
    kafka: &'a Kafka,
    pipeline: &'a Pipeline,
    consumer: RequestClient,
}

impl<'a> FailoverClient<'a> {
    pub fn open(kafka: &'a Kafka, pipeline: &'a Pipeline) -> Result<Self, OpsError> {
        // It must not wait for the open transaction of a failover that was killed.
        let config = config::range_consumer(kafka, pipeline, Isolation::Uncommitted);
        Ok(Self {
            kafka,
            pipeline,
            consumer: connection::open(&config, kafka)?,
        })
    }

    /// A client for another group of the pipeline.
    pub fn of_group(&self, group: &str) -> Result<Self, OpsError> {
        let mut config = config::range_consumer(self.kafka, self.pipeline, Isolation::Uncommitted);
        config.set("group.id", group);
        self.with_config(&config)
    }

    /// A client that waits for pending offsets.
    pub fn stable(&self) -> Result<Self, OpsError> {
        self.with_config(&config::lane_consumer(self.kafka, self.pipeline))
    }

    fn with_config(&self, config: &ClientConfig) -> Result<Self, OpsError> {
        let consumer = connection::open(config, self.kafka)?;
        Ok(Self { consumer, ..*self })
    }

    /// The offsets of all lanes of a task, with their whole metadata.
    pub fn task_offsets(&self, partition: Partition) -> Result<LaneCommits, OpsError> {
        let place = |lane| (self.pipeline.topic_of(lane).clone(), partition);
        let lanes = || self.pipeline.policy.topic_lanes();
        let places: Vec<_> = lanes().map(place).collect();
        let mut stored = self.ask(|| offsets::committed(&self.consumer, &places, WITHIN))?;
        let of_lane = |lane| {
            let stored = stored.remove(&place(lane))?;
            Some((lane, (stored.next, stored.metadata)))
        };
        Ok(lanes().filter_map(of_lane).collect())
    }

    /// Returns `None` if the topic is missing or the brokers have no topic ids.
    pub fn topic_id(&self, topic: &TopicName) -> Result<Option<TopicId>, OpsError> {
        let described = self.ask(|| raw::topics(&self.consumer, &[topic], WITHIN))?;
        Ok(described.first().and_then(|topic| topic.id()))
    }

    /// The names of all visible topics.
    pub fn topic_names(&self) -> Result<BTreeSet<String>, OpsError> {
        self.ask(|| topic_names(&self.consumer, WITHIN))
    }

    pub fn offsets(&self, topic: &TopicName, partitions: usize) -> Result<TopicOffsets, OpsError> {
        self.ask(|| {
            offsets::committed_in(
                &self.consumer,
                topic,
                offsets::partitions(partitions),
                WITHIN,
            )
        })
    }

    /// Whether an offset was committed under a topology with other idempotency keys.
    pub fn has_other_ids(&self, metadata: &str) -> bool {
        let now = StoredTopology::of(self.pipeline).hashes;
        Hashes::read(metadata).is_some_and(|then| then.ids != now.ids)
    }

    /// Fences any other failover of the pipeline, and aborts its open transaction.
    pub fn producer(&self) -> Result<OpsProducer, OpsError> {
        let mut patient = self.pipeline.clone();
        let timeout = &mut patient.policy.flow.transaction_timeout;
        *timeout = TRANSACTION_TIMEOUT.max(*timeout);
        OpsProducer::transactional(self.kafka, &patient, format!("{}.failover", patient.group))
    }

    /// Commits the records and the offsets of each client's group in one transaction. A record that
    /// is too large is sent again, as long as `shrink` can make it smaller. Offsets whose metadata
    /// is too large are sent again without their write logs.
    pub fn commit(
        producer: &OpsProducer,
        records: &mut [OutgoingRecord<'_>],
        groups: &[(&Self, BTreeMap<TopicName, TopicOffsets>)],
        shrink: impl Fn(&mut OutgoingRecord<'_>) -> bool,
    ) -> Result<(), OpsError> {
        let lists = |kept: fn(&str) -> &str| {
            let lists = groups
                .iter()
                .map(|(group, offsets)| group.list(offsets, kept));
            lists.collect::<Result<Vec<_>, _>>()
        };
        let mut offsets = lists(|metadata| metadata)?;
        let mut without_logs = Some(lists(WriteLog::removed_from)?);
        loop {
            let result = producer.transact(records, &offsets);
            if matches!(result, Err(WriteError::MetadataTooLarge(_)))
                && let Some(shorter) = without_logs.take()
            {
                offsets = shorter;
                continue;
            }
            let refused = match &result {
                Err(WriteError::Refused { too_large, .. }) => *too_large,
                Ok(()) | Err(WriteError::MetadataTooLarge(_) | WriteError::Failed(_)) => None,
            };
            if !refused
                .and_then(|index| records.get_mut(index))
                .is_some_and(&shrink)
            {
                return Ok(result?);
            }
        }
    }

    fn list(
        &self,
        offsets: &BTreeMap<TopicName, TopicOffsets>,
        kept: fn(&str) -> &str,
    ) -> Result<(TopicPartitionList, ConsumerGroupMetadata), OpsError> {
        let mut list = TopicPartitionList::new();
        for (topic, of_topic) in offsets {
            for (partition, (offset, metadata)) in of_topic {
                let mut element = list.add_partition(topic.as_str(), partition.0);
                element.set_metadata(kept(metadata));
                let set = element.set_offset(ClientOffset::Offset(offset.0));
                set.map_err(|error| unreachable(&self.consumer, &error))?;
            }
        }
        let group = self.consumer.group_metadata();
        let group = group.ok_or_else(|| AdminError::Unreachable {
            detail: "the client has no group metadata".to_owned(),
        })?;
        Ok((list, group))
    }

    fn ask<T>(&self, request: impl Fn() -> KafkaResult<T>) -> Result<T, OpsError> {
        Ok(retry_request(request).map_err(|error| unreachable(&self.consumer, &error))?)
    }
}
