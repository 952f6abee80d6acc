//! The retention settings of lane topics.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::consumer::Consumer;

use super::WITHIN;
use crate::client::connection::RequestClient;
use crate::client::raw::configs::{self, ConfigRequest, Resource};
use crate::concurrent;
use redrive_core::record::position::{Lane, TopicName};
use redrive_topology::model::Pipeline;

/// When retention deletes a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// At this age, unless `retention.bytes` applies first.
    Age(Duration),
    /// When the log is too large.
    Size,
    Never,
}

impl Retention {
    /// The time limit, if there is one.
    pub const fn seconds(self) -> Option<f64> {
        match self {
            Self::Age(kept) => Some(kept.as_secs_f64()),
            Self::Size | Self::Never => None,
        }
    }
}

/// Fetches the retention of each lane. Omits lanes whose configuration is unavailable.
pub(super) fn of(client: &RequestClient, pipeline: &Pipeline) -> Vec<(Lane, Retention)> {
    let lanes = Vec::from_iter(pipeline.policy.topic_lanes());
    let described = concurrent::map(&lanes, |&lane| {
        Some((lane, of_topic(client, pipeline.topic_of(lane))?))
    });
    described.into_iter().flatten().collect()
}

pub(super) fn of_topic(client: &RequestClient, topic: &TopicName) -> Option<Retention> {
    let topic = Resource::Topic(topic.as_str());
    let response = configs::request(client.client(), topic, ConfigRequest::Describe, WITHIN);
    read(&response.ok()?.ok()?)
}

fn read(topic: &BTreeMap<String, String>) -> Option<Retention> {
    let value = |name: &str| topic.get(name);
    let deletes = value("cleanup.policy")?.contains("delete");
    // -1 is no limit.
    Some(
        match (
            value("retention.ms")?.parse(),
            value("retention.bytes")?.parse::<u64>(),
        ) {
            (Ok(millis), _) if deletes => Retention::Age(Duration::from_millis(millis)),
            (_, Ok(_)) if deletes => Retention::Size,
            _ => Retention::Never,
        },
    )
}
