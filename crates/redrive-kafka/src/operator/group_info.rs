//! Inspects a pipeline's consumer group without contacting a worker.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::error::{KafkaResult, RDKafkaErrorCode};
use rdkafka::{Offset as ClientOffset, TopicPartitionList};

use crate::client::config;
use crate::client::connection::{self, RequestClient, unreachable};
use crate::client::error::AdminError;
use crate::client::offsets;
use crate::client::stopwatch::MonotonicTimer;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_topology::model::{Kafka, Pipeline};

/// Exceeds the default time that a killed worker's transaction stays open.
pub(crate) const WITHIN: Duration = Duration::from_secs(60);
pub(crate) const PAUSE: Duration = Duration::from_millis(100);
/// A client that inspects a pipeline's consumer group without joining it.
pub struct GroupInfo<'a> {
    pipeline: &'a Pipeline,
    consumer: RequestClient,
}

impl<'a> GroupInfo<'a> {
    pub fn open(kafka: &Kafka, pipeline: &'a Pipeline) -> Result<Self, AdminError> {
        let config = config::lane_consumer(kafka, pipeline);
        Ok(Self {
            pipeline,
            consumer: connection::open(&config, kafka)?,
        })
    }

    /// Returns whether the group has members.
    ///
    /// librdkafka's group list only covers the classic protocol, so this probes with an offset
    /// commit. Under both protocols, a broker rejects a non-member's commit while the group has
    /// members. Otherwise it rejects the probe because the metadata exceeds
    /// `offset.metadata.max.bytes` (4096). Offsets of the state topic are never used, so an
    /// accepted probe is harmless.
    pub fn has_members(&self) -> Result<bool, AdminError> {
        self.with_retries(|| {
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

    /// Fetches the group's stable offsets for the first `partitions` partitions of a topic.
    pub fn offsets(
        &self,
        topic: &TopicName,
        partitions: usize,
    ) -> Result<BTreeMap<Partition, Offset>, AdminError> {
        let all = || offsets::partitions(partitions);
        let stored =
            self.with_retries(|| offsets::committed_in(&self.consumer, topic, all(), WITHIN))?;
        Ok(stored
            .into_iter()
            .map(|(partition, (offset, _))| (partition, offset))
            .collect())
    }

    /// Retries, since the coordinator may be moving or loading.
    fn with_retries<T>(&self, ask: impl Fn() -> KafkaResult<T>) -> Result<T, AdminError> {
        retry_request(ask).map_err(|error| unreachable(&self.consumer, &error))
    }
}

/// Retries `ask` for up to a minute.
pub fn retry_request<T, E>(ask: impl Fn() -> Result<T, E>) -> Result<T, E> {
    let clock = MonotonicTimer::start();
    loop {
        match ask() {
            Err(_) if clock.remaining_of(WITHIN).is_some() => thread::sleep(PAUSE),
            answer => return answer,
        }
    }
}
