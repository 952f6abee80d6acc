//! Finds out whether a team's own consumer reads the topic to which records are returned.

use crate::admin::offsets::WITHIN;
use crate::client::config;
use crate::client::offsets::{self, CHUNK};
use crate::client::raw::group::{self, AssignedTopics};
use crate::client::stopwatch::MonotonicTimer;
use crate::restore::restorer::RestoreConsumer;
use redrive_core::record::position::TopicName;
use redrive_topology::model::{Kafka, Pipeline};

/// Whether the group reads `return-to`, with a sentence for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subscription {
    Found(String),
    Missing(String),
    Unknown(String),
}

impl Subscription {
    /// Needs DESCRIBE on the group and the topic. `None` for other handlers.
    pub fn check(kafka: &Kafka, pipeline: &Pipeline) -> Option<Self> {
        let policy = &pipeline.policy;
        let group = &policy.consumer.as_ref()?.group;
        let topic = policy.return_to()?;
        Some(
            match request(kafka, pipeline, group, topic).and_then(|topics| topics.contain(topic)) {
                Ok(true) => Self::Found(format!("group `{group}` reads `{topic}`")),
                Ok(false) => Self::Missing(format!(
                    "group `{group}` does not read `{topic}`, so returned records are not handled; subscribe the consumer to that topic"
                )),
                Err(why) => Self::Unknown(format!(
                    "cannot check that group `{group}` reads `{topic}`: {why}"
                )),
            },
        )
    }
}

/// The topics that a group reads.
enum GroupTopics {
    /// Those of its members. Old offsets prove nothing while it has members.
    Assigned(Vec<String>),
    /// It has no members, because it is stopped or assigns partitions itself.
    Committed(Vec<String>),
}

impl GroupTopics {
    fn contain(&self, topic: &TopicName) -> Result<bool, String> {
        match self {
            Self::Assigned(topics) if topics.is_empty() => Err("its members have no partitions yet".to_owned()),
            // To librdkafka, a share group looks like a group that does not exist.
            Self::Committed(topics) if topics.is_empty() => Err(
                "it has no members and no offsets; unless it is a share group, check its name and start the consumer".to_owned(),
            ),
            Self::Assigned(topics) | Self::Committed(topics) => Ok(topics.iter().any(|it| it == topic.as_str())),
        }
    }
}

fn request(
    kafka: &Kafka,
    pipeline: &Pipeline,
    group: &str,
    topic: &TopicName,
) -> Result<GroupTopics, String> {
    match group::describe(kafka, pipeline, group, WITHIN)? {
        AssignedTopics::Known(topics) => Ok(GroupTopics::Assigned(Vec::from_iter(topics))),
        AssignedTopics::Rebalancing => Err("it is rebalancing".to_owned()),
        AssignedTopics::NoMembers => {
            committed_topics(kafka, pipeline, group, topic).map(GroupTopics::Committed)
        }
    }
}

/// Some of the topics in which the group has offsets, including `expected` if it is one. The search
/// has a time limit, because a lag report waits for it.
fn committed_topics(
    kafka: &Kafka,
    pipeline: &Pipeline,
    group: &str,
    expected: &TopicName,
) -> Result<Vec<String>, String> {
    let mut config = config::uncommitted_consumer(kafka, pipeline);
    config.set("group.id", group);
    let client = RestoreConsumer::new(&config, kafka).map_err(|error| error.to_string())?;
    let mut places = offsets::all_places(&client.0, WITHIN).map_err(|error| error.to_string())?;
    places.sort_by_key(|(topic, _)| topic != expected);
    let clock = MonotonicTimer::start();
    for chunk in places.chunks(CHUNK) {
        let left = WITHIN.saturating_sub(clock.elapsed());
        let found =
            offsets::committed(&client.0, chunk, left).map_err(|error| error.to_string())?;
        if !found.is_empty() {
            return Ok(found.keys().map(|(topic, _)| topic.to_string()).collect());
        }
    }
    Ok(Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::offsets::tests::Coordinators;

    #[test]
    fn the_topics_of_a_stopped_group_are_found_although_its_coordinator_fails() {
        let test = Coordinators::start();
        let pipeline = &test.pipeline;
        test.assert_reads(vec![pipeline.source.to_string()], || {
            committed_topics(
                &test.kafka,
                pipeline,
                &pipeline.group,
                &pipeline.replay.name,
            )
        });
    }

    #[test]
    fn only_a_group_that_reads_other_topics_is_known_to_ignore_the_returns() {
        for kind in [GroupTopics::Assigned, GroupTopics::Committed] {
            let reads = |topics: &[&str]| {
                let topics = kind(topics.iter().map(ToString::to_string).collect());
                topics.contain(&TopicName::new("retry")).ok()
            };
            assert_eq!(reads(&["orders", "retry"]), Some(true));
            assert_eq!(reads(&["orders"]), Some(false));
            assert_eq!(reads(&[]), None);
        }
    }
}
