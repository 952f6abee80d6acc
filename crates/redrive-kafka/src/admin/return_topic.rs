//! Finds out which topics a team's own consumer reads, above all the one to which records are returned.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode::GroupAuthorizationFailed;

use crate::admin::offsets::WITHIN;
use crate::client::config;
use crate::client::lookup::LookupConsumer;
use crate::client::offsets::{self, CHUNK};
use crate::client::raw::group::{self, AssignedTopics};
use crate::client::stopwatch::MonotonicTimer;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_topology::model::{Kafka, Pipeline};

/// How long an origin's topic stays accepted or rejected. A rejection ends sooner, because the consumer
/// may subscribe to the topic.
const ACCEPTED_FOR: Duration = Duration::from_secs(60);
const REJECTED_FOR: Duration = Duration::from_secs(5);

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

/// What the consumer's group reads of some topics.
#[derive(Debug)]
pub struct ConsumerGroup {
    members: AssignedTopics,
    offsets: BTreeMap<(TopicName, Partition), Offset>,
}

impl ConsumerGroup {
    /// Needs DESCRIBE on the group. `None` for other handlers, and without that ACL.
    pub fn read(
        kafka: &Kafka,
        pipeline: &Pipeline,
        is_wanted: impl Fn(&TopicName) -> bool,
    ) -> Result<Option<Self>, String> {
        let Some(consumer) = &pipeline.policy.consumer else {
            return Ok(None);
        };
        let client = group_client(kafka, pipeline, &consumer.group)?;
        let fetched = offsets::all_places(&client.0, WITHIN).and_then(|mut places| {
            places.retain(|(topic, _)| is_wanted(topic));
            offsets::committed(&client.0, &places, WITHIN)
        });
        let stored = match fetched {
            Ok(stored) => stored,
            Err(error) if error.rdkafka_error_code() == Some(GroupAuthorizationFailed) => {
                return Ok(None);
            }
            Err(error) => return Err(error.to_string()),
        };
        Ok(Some(Self {
            members: group::describe(kafka, pipeline, &consumer.group, WITHIN)?,
            offsets: stored
                .into_iter()
                .map(|(at, stored)| (at, stored.next))
                .collect(),
        }))
    }

    pub fn has_members(&self) -> bool {
        self.members != AssignedTopics::NoMembers
    }

    /// The topics that are assigned to a member, and the wanted ones in which it has offsets.
    pub fn topics(&self) -> BTreeSet<TopicName> {
        let mut topics = BTreeSet::from_iter(self.offsets.keys().map(|(topic, _)| topic.clone()));
        if let AssignedTopics::Known(assigned) = &self.members {
            topics.extend(assigned.iter().map(|name| TopicName::new(name)));
        }
        topics
    }

    pub fn offset(&self, topic: &TopicName, partition: Partition) -> Option<Offset> {
        self.offsets.get(&(topic.clone(), partition)).copied()
    }

    /// Whether it reads other topics, but not this wanted one. A share group shows no topics at all.
    fn excludes(&self, topic: &TopicName) -> Result<bool, String> {
        let topics = self.topics();
        if topics.contains(topic) {
            Ok(false)
        } else if self.members == AssignedTopics::Rebalancing {
            Err("it is rebalancing".to_owned())
        } else {
            Ok(!topics.is_empty())
        }
    }
}

/// Checks the origins that failures name. Any producer of a failure topic can name any topic, and
/// would get its records sent to `return-to` with redrive's ACLs.
#[derive(Debug, Default)]
pub struct OriginCheck {
    /// Whether each recently named topic was rejected.
    checked: BTreeMap<TopicName, (bool, MonotonicTimer)>,
}

impl OriginCheck {
    /// Whether the consumer's group is known not to read `topic`. Without DESCRIBE on the group, it
    /// never is.
    pub fn rejects(
        &mut self,
        kafka: &Kafka,
        pipeline: &Pipeline,
        topic: &TopicName,
    ) -> Result<bool, String> {
        let return_to = pipeline.policy.return_to();
        if return_to == Some(topic) {
            return Ok(false);
        }
        self.checked.retain(|_, (is_rejected, age)| {
            age.elapsed()
                < if *is_rejected {
                    REJECTED_FOR
                } else {
                    ACCEPTED_FOR
                }
        });
        if let Some((is_rejected, _)) = self.checked.get(topic) {
            return Ok(*is_rejected);
        }
        let is_wanted = |name: &TopicName| name == topic || Some(name) == return_to;
        let is_rejected = ConsumerGroup::read(kafka, pipeline, is_wanted)
            .and_then(|group| group.map_or(Ok(false), |group| group.excludes(topic)))
            .map_err(|why| {
                format!("cannot check that the consumer's group reads `{topic}`: {why}")
            })?;
        self.checked
            .insert(topic.clone(), (is_rejected, MonotonicTimer::start()));
        Ok(is_rejected)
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
            Self::Assigned(topics) | Self::Committed(topics) => Ok(topics.iter().any(|name| name == topic.as_str())),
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
    let client = group_client(kafka, pipeline, group)?;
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

fn group_client(kafka: &Kafka, pipeline: &Pipeline, group: &str) -> Result<LookupConsumer, String> {
    let mut config = config::uncommitted_consumer(kafka, pipeline);
    config.set("group.id", group);
    LookupConsumer::new(&config, kafka).map_err(|error| error.to_string())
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
    fn an_origin_is_rejected_only_if_the_group_is_seen_to_read_other_topics() {
        let excludes = |members: AssignedTopics, committed: &[&str]| {
            let at_start = |name: &&str| ((TopicName::new(name), Partition(0)), Offset(0));
            let offsets = committed.iter().map(at_start).collect();
            let group = ConsumerGroup { members, offsets };
            group.excludes(&TopicName::new("orders")).ok()
        };
        let assigned = |name: &str| AssignedTopics::Known(BTreeSet::from([name.to_owned()]));
        assert_eq!(excludes(assigned("orders"), &[]), Some(false));
        assert_eq!(excludes(assigned("retry"), &["orders"]), Some(false));
        assert_eq!(excludes(assigned("retry"), &[]), Some(true));
        assert_eq!(excludes(AssignedTopics::NoMembers, &["retry"]), Some(true));
        assert_eq!(excludes(AssignedTopics::NoMembers, &[]), Some(false));
        assert_eq!(excludes(AssignedTopics::Rebalancing, &["retry"]), None);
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
