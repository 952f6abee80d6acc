//! Detects lane topics that were deleted or recreated. The consumer does not report this:
//!
//! 1. A topic is recreated while its lane is at an offset of the old topic.
//! 2. The new log grows past that offset, and the consumer continues there.
//! 3. The earlier records are silently skipped.
//!
//! Topic ids are therefore stored with the offsets and compared every few seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::error::KafkaError;

use crate::client::offsets::committed_in;
use crate::client::raw;
use crate::client::raw::DescribedTopic;
use crate::client::retried;
use crate::client::round_trip::{self, MEASURE_TIMEOUT};
use crate::client::stopwatch::MonotonicTimer;
use crate::restore::entries::Positions;
use crate::restore::restorer::{AttemptOutcome, BackgroundResult, RestoreLoop, TRY, not_yet};
use redrive_core::record::position::{Lane, Partition, TopicName};
use redrive_core::worker::read::TaskRestore;

/// The check interval. A recreated topic passes the old position within it only under a high write
/// rate.
pub(super) const WATCH_EVERY: Duration = Duration::from_secs(3);

/// The brokers are unreachable once all checks have failed for this long. librdkafka itself needs a
/// minute to give up on a connection whose packets are dropped.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(12);

/// The last known state of the lane topics.
pub(super) struct TopicWatcher {
    seen: BTreeMap<Lane, Seen>,
    looked: MonotonicTimer,
    /// The first of the checks that have failed since the brokers last responded.
    failing_since: Option<MonotonicTimer>,
}

#[derive(Clone, Copy)]
struct Seen {
    /// The topic as of the last time it existed.
    topic: DescribedTopic,
    presence: TopicPresence,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TopicPresence {
    There,
    TopicDeleted,
}

impl TopicWatcher {
    pub(super) fn new() -> Self {
        Self {
            seen: BTreeMap::new(),
            looked: MonotonicTimer::start(),
            failing_since: None,
        }
    }

    /// Returns the time until the next check.
    pub(super) fn left(&self) -> Duration {
        self.looked.remaining_of(WATCH_EVERY).unwrap_or_default()
    }

    /// Records the topics that a task starts with, so that later changes are reported.
    pub(super) fn begin(&mut self, topics: BTreeMap<Lane, DescribedTopic>) {
        for (lane, topic) in topics {
            let seen = self.seen.entry(lane).or_insert(Seen {
                topic,
                presence: TopicPresence::There,
            });
            if topic == DescribedTopic::Missing && seen.presence == TopicPresence::There {
                // The deletion is not reported yet. A task that starts without the topic must
                // restart when it appears, even with the same id.
                seen.topic = topic;
            }
        }
    }

    /// Returns the changes since the last check.
    fn changes(&mut self, topics: BTreeMap<Lane, DescribedTopic>) -> Vec<BackgroundResult> {
        let mut changes = Vec::new();
        for (lane, topic) in topics {
            let known = self.seen.get(&lane).copied();
            let (seen, change) = match (known, topic) {
                (None, DescribedTopic::Missing) => (
                    Seen {
                        topic,
                        presence: TopicPresence::TopicDeleted,
                    },
                    Some(BackgroundResult::TopicDeleted { lane }),
                ),
                (None, DescribedTopic::There { .. }) => (
                    Seen {
                        topic,
                        presence: TopicPresence::There,
                    },
                    None,
                ),
                (
                    Some(Seen {
                        topic: old,
                        presence: TopicPresence::There,
                    }),
                    DescribedTopic::Missing,
                ) => {
                    let seen = Seen {
                        topic: old,
                        presence: TopicPresence::TopicDeleted,
                    };
                    (seen, Some(BackgroundResult::TopicDeleted { lane }))
                }
                (Some(seen), DescribedTopic::Missing) => (seen, None),
                (
                    Some(Seen {
                        topic: old,
                        presence,
                    }),
                    DescribedTopic::There { .. },
                ) => {
                    if presence == TopicPresence::TopicDeleted {
                        changes.push(BackgroundResult::TopicAvailable { lane });
                    }
                    let begun_without =
                        old == DescribedTopic::Missing && presence == TopicPresence::There;
                    let recreated =
                        old != DescribedTopic::Missing && old.id() != topic.id() || begun_without;
                    let change = recreated.then_some(BackgroundResult::Recreated { lane });
                    (
                        Seen {
                            topic,
                            presence: TopicPresence::There,
                        },
                        change,
                    )
                }
            };
            self.seen.insert(lane, seen);
            changes.extend(change);
        }
        changes
    }
}

impl RestoreLoop {
    /// Checks the topics of all lanes if a check is due.
    pub(super) fn watch(&self, answer: &impl Fn(BackgroundResult)) {
        if !self.watched.borrow().left().is_zero() {
            return;
        }
        let clock = MonotonicTimer::start();
        self.watched.borrow_mut().looked = clock;
        let lanes: Vec<Lane> = self.pipeline.policy.topic_lanes().collect();
        let described = self.topics_of(&lanes);
        let response = self.adapt_timeout(described.is_ok().then(|| clock.elapsed()));
        match described {
            Ok(topics) => {
                self.watched.borrow_mut().failing_since = None;
                if let Some(&DescribedTopic::There { partitions, .. }) = topics.get(&Lane::Source) {
                    answer(BackgroundResult::Source {
                        partitions,
                        asked_by: None,
                    });
                }
                match self.check_growth(&topics) {
                    Ok(report) => report.into_iter().for_each(answer),
                    Err(error) => retried::log("check for a growth", &error),
                }
                self.watched
                    .borrow_mut()
                    .changes(topics)
                    .into_iter()
                    .for_each(answer);
            }
            Err(error) => {
                retried::log("describe the topics", &error);
                self.check_brokers(response, answer);
            }
        }
    }

    pub(super) fn count_partitions(&self, task: TaskRestore) -> AttemptOutcome {
        match self
            .topics_of(&[Lane::Source])
            .map(|mut topics| topics.pop_first())
        {
            Ok(Some((_, DescribedTopic::There { partitions, .. }))) => {
                AttemptOutcome::Answered(BackgroundResult::Source {
                    partitions,
                    asked_by: Some(task),
                })
            }
            Ok(_) => AttemptOutcome::NotYet("the source does not exist".to_owned()),
            Err(error) => not_yet(&error),
        }
    }

    /// Reports an outage if no broker has responded for some time. Topics are described by one
    /// broker, so a failure to describe them does not prove that.
    fn check_brokers(&self, response: Result<(), KafkaError>, answer: &impl Fn(BackgroundResult)) {
        let failing_since = &mut self.watched.borrow_mut().failing_since;
        let Err(error) = response else {
            *failing_since = None;
            return;
        };
        let silent = failing_since
            .get_or_insert_with(MonotonicTimer::start)
            .elapsed();
        if silent >= UNREACHABLE_AFTER {
            *failing_since = None;
            if !self.group_coordinator_responds() {
                let detail = format!("no response for {} s: {error}", silent.as_secs());
                answer(BackgroundResult::NoBroker { detail });
            }
        }
    }

    /// librdkafka sends metadata requests to the broker that it used last, even if that one is
    /// silent. The group coordinator has its own connection.
    fn group_coordinator_responds(&self) -> bool {
        // The group has no offsets for this topic, so no open transaction delays the response.
        let topic = &self.pipeline.state.name;
        // The error of a partition is a response too.
        matches!(
            committed_in(&self.session, topic, [Partition(0)], MEASURE_TIMEOUT),
            Ok(_) | Err(KafkaError::OffsetFetch(_))
        )
    }

    /// Adapts the request timeout to the duration of a check, which is `None` if the check failed.
    /// Fails if no broker responds.
    fn adapt_timeout(&self, took: Option<Duration>) -> Result<(), KafkaError> {
        let timeout = |round_trip| round_trip::request_timeout(round_trip, TRY);
        // A check that is much slower than the previous one may have waited for a connection.
        let round_trip = match took.filter(|took| timeout(*took) <= self.timeout.get() * 2) {
            Some(took) => took,
            None => {
                round_trip::measure(&self.session, Some(&self.pipeline.source), MEASURE_TIMEOUT)?
            }
        };
        self.timeout.set(timeout(round_trip));
        Ok(())
    }

    /// Describes the lane topics, and lists those of redrive's own topics that lack `partition`.
    pub(super) fn topics_for(
        &self,
        partition: Partition,
        lanes: &[Lane],
    ) -> Result<(BTreeMap<Lane, DescribedTopic>, Option<String>), KafkaError> {
        let pipeline = &self.pipeline;
        let written =
            [&pipeline.dead_letter, &pipeline.state, &pipeline.cases].map(|topic| &topic.name);
        let names: Vec<&TopicName> = lanes
            .iter()
            .map(|lane| pipeline.topic_of(*lane))
            .chain(written)
            .collect();
        let topics = raw::topics(&self.stable()?.0, &names, self.timeout.get())?;
        let own = names
            .iter()
            .zip(&topics)
            .filter(|(name, _)| **name != &pipeline.source);
        let short: Vec<String> = own
            .filter_map(|(name, topic)| {
                Some(format!("`{name}` has {}", topic.too_few_for(partition)?))
            })
            .collect();
        let topics = lanes.iter().copied().zip(topics).collect();
        Ok((topics, (!short.is_empty()).then(|| short.join(", "))))
    }

    /// Returns whether a topic exists that a previous owner of the task read and this worker does
    /// not.
    pub(super) fn has_unread_tier(&self, notes: &Positions) -> Result<bool, KafkaError> {
        let policy = &self.pipeline.policy;
        let is_unread = |topic: &&TopicName| {
            policy
                .topic_lanes()
                .all(|lane| policy.topic_of(lane) != *topic)
        };
        let unread: Vec<&TopicName> = notes
            .values()
            .map(|note| &note.topic)
            .filter(is_unread)
            .collect();
        Ok(!unread.is_empty()
            && raw::topics(&self.stable()?.0, &unread, self.timeout.get())?
                .iter()
                .any(|topic| *topic != DescribedTopic::Missing))
    }

    /// Returns whether a task has ever written a retry or a dead letter. The end offsets show that
    /// even after retention, and after the group and the state topic were deleted.
    pub(super) fn has_had_failures(&self, partition: Partition) -> Result<bool, KafkaError> {
        let pipeline = &self.pipeline;
        let tiers = pipeline.tiers.iter().map(|tier| &tier.topic.name);
        let names = Vec::from_iter(tiers.chain([&pipeline.dead_letter.name]));
        let topics = raw::topics(&self.stable()?.0, &names, self.timeout.get())?;
        for (name, topic) in names.into_iter().zip(topics) {
            if topic != DescribedTopic::Missing && self.log(name, partition)?.end.0 > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Describes the topics of these lanes.
    fn topics_of(&self, lanes: &[Lane]) -> Result<BTreeMap<Lane, DescribedTopic>, KafkaError> {
        let names: Vec<&TopicName> = lanes
            .iter()
            .map(|lane| self.pipeline.topic_of(*lane))
            .collect();
        let topics = self.session.topics(&names, self.timeout.get())?;
        Ok(lanes.iter().copied().zip(topics).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::record::position::TopicId;

    fn look(watched: &mut TopicWatcher, topic: DescribedTopic) -> Vec<&'static str> {
        let changes = watched.changes(BTreeMap::from([(Lane::Source, topic)]));
        let word = |found: &BackgroundResult| {
            let known = [
                (
                    matches!(found, BackgroundResult::TopicDeleted { lane: Lane::Source }),
                    "vanished",
                ),
                (
                    matches!(
                        found,
                        BackgroundResult::TopicAvailable { lane: Lane::Source }
                    ),
                    "back",
                ),
                (
                    matches!(found, BackgroundResult::Recreated { lane: Lane::Source }),
                    "remade",
                ),
            ];
            known
                .iter()
                .find(|(is, _)| *is)
                .map_or("other", |(_, word)| *word)
        };
        changes.iter().map(word).collect()
    }

    const OLD: DescribedTopic = DescribedTopic::There {
        id: Some(TopicId([1; 16])),
        partitions: 1,
    };
    const NEW: DescribedTopic = DescribedTopic::There {
        id: Some(TopicId([2; 16])),
        partitions: 1,
    };

    #[test]
    fn each_topic_change_is_reported_once() {
        let mut watched = TopicWatcher::new();
        assert_eq!(look(&mut watched, OLD), [""; 0]);
        assert_eq!(look(&mut watched, DescribedTopic::Missing), ["vanished"]);
        assert_eq!(look(&mut watched, DescribedTopic::Missing), [""; 0]);
        assert_eq!(look(&mut watched, OLD), ["back"]);
        assert_eq!(look(&mut watched, NEW), ["remade"]);
        assert_eq!(look(&mut watched, NEW), [""; 0]);
        assert_eq!(look(&mut watched, DescribedTopic::Missing), ["vanished"]);
        assert_eq!(look(&mut watched, OLD), ["back", "remade"]);
    }

    #[test]
    fn a_briefly_missing_topic_counts_as_recreated_for_a_task_that_started_without_it() {
        let mut watched = TopicWatcher::new();
        assert_eq!(look(&mut watched, OLD), [""; 0]);
        watched.begin(BTreeMap::from([(Lane::Source, DescribedTopic::Missing)]));
        assert_eq!(look(&mut watched, OLD), ["remade"]);
        watched.begin(BTreeMap::from([(Lane::Source, DescribedTopic::Missing)]));
        assert_eq!(look(&mut watched, DescribedTopic::Missing), ["vanished"]);
        watched.begin(BTreeMap::from([(Lane::Source, DescribedTopic::Missing)]));
        assert_eq!(look(&mut watched, OLD), ["back"]);
    }

    #[test]
    fn a_new_topic_is_not_reported_as_recreated() {
        let mut watched = TopicWatcher::new();
        assert_eq!(look(&mut watched, DescribedTopic::Missing), ["vanished"]);
        assert_eq!(look(&mut watched, NEW), ["back"]);
        assert_eq!(look(&mut watched, NEW), [""; 0]);
    }
}
