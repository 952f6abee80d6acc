//! Reads the offsets of any consumer group, in topics that the caller selects by name.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::error::KafkaResult;

use crate::client::config;
use crate::client::connection::polls;
use crate::client::lookup::LookupConsumer;
use crate::client::offsets::{self, Place};
use crate::restore::backlog::Backlog;
use crate::restore::entries::NotRead;
use redrive_core::record::position::TopicName;
use redrive_core::worker::copier::StoredOffset;
use redrive_topology::model::{Kafka, Pipeline};

/// A client for another group has to connect first.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct OtherGroup {
    client: LookupConsumer,
    /// The partitions of all topics that the client may describe.
    places: Vec<Place>,
}

impl OtherGroup {
    pub(super) fn open(kafka: &Kafka, pipeline: &Pipeline, group: &str) -> Result<Self, NotRead> {
        let mut config = config::uncommitted_consumer(kafka, pipeline);
        let client = LookupConsumer::new(config.set("group.id", group), kafka)?;
        let places = offsets::all_places(&client.0, TIMEOUT)?;
        Ok(Self { client, places })
    }

    /// The partitions of the wanted topics that exist.
    pub(super) fn places(&self, is_wanted: impl Fn(&TopicName) -> bool) -> Vec<Place> {
        let wanted = self.places.iter().filter(|(topic, _)| is_wanted(topic));
        wanted.cloned().collect()
    }

    pub(super) fn offsets(
        &self,
        is_wanted: impl Fn(&TopicName) -> bool,
    ) -> KafkaResult<BTreeMap<Place, StoredOffset>> {
        // The request only times out if access to the group is denied. The client has the cause.
        offsets::committed(&self.client.0, &self.places(is_wanted), TIMEOUT)
            .inspect_err(|_| polls().for_each(|()| self.client.serve()))
    }

    pub(super) fn has_offset(&self, is_wanted: impl Fn(&TopicName) -> bool) -> KafkaResult<bool> {
        Ok(!self.offsets(is_wanted)?.is_empty())
    }

    pub(super) fn backlog(&self, is_wanted: impl Fn(&TopicName) -> bool) -> KafkaResult<Backlog> {
        Backlog::of(&self.client.0, &self.places(is_wanted), TIMEOUT)
    }
}
