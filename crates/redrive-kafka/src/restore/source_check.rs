//! Detects group members that consume another source topic.
//!
//! The group assigns each source separately, but all workers share the tiers and the state topic:
//!
//! 1. a worker owns partition 0 of the old source, and so task 0;
//! 2. a worker with a new source joins. It gets partition 0 of that topic, and so task 0 too;
//! 3. both deliver the retries of task 0, and the broker accepts the commits of both.
//!
//! So a worker describes its group after every assignment, and restores no task before that. Of two
//! such workers, the later one always sees the assignment of the earlier one.

use std::time::Duration;

use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use crate::client::error::ClientError;
use crate::client::lookup::LookupConsumer;
use crate::client::offsets::is_coordinator_moving;
use crate::client::random;
use crate::client::raw::group::{AssignedTopics, GroupDescriber};
use crate::client::stopwatch::MonotonicTimer;
use crate::client::{config, retried};
use redrive_telemetry::event;
use redrive_topology::model::{Kafka, Pipeline, Protocol};

/// The longest wait for a response in one call, and the least pause while the group rebalances.
const STEP: Duration = Duration::from_millis(50);
/// The least interval of repeated checks. Up to as much again is added at random, so that workers
/// that left because of each other do not rejoin together.
const INTERVAL_MILLIS: u64 = 1_000;
/// The client is closed after this long without a response, whether it is idle or stuck.
const CLOSE_AFTER: Duration = Duration::from_secs(15);
/// Tasks start unchecked after this long without a description, since a proxy or a compatible broker
/// may never give one. The checks continue. It exceeds a coordinator failover of about 15 s.
const UNCHECKED_AFTER: Duration = Duration::from_secs(30);

/// Checks that all members of a pipeline's group consume its source.
pub struct SourceCheck {
    kafka: Kafka,
    pipeline: Pipeline,
    /// The client, and the time since it was created or got a response.
    client: Option<(GroupDescriber, MonotonicTimer)>,
    /// The start and the length of the pause before the next check, if one is needed.
    next: Option<(MonotonicTimer, Duration)>,
    sources: Sources,
    /// The time since the sources became unknown or the group was last described.
    undescribed: MonotonicTimer,
    /// The time since the first response that reported the current rebalance.
    rebalancing: Option<MonotonicTimer>,
}

/// The topics that the group's members consume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sources {
    Unknown,
    Same,
    /// The worker must stay outside the group. Holds the cause and the remedy.
    Different(String),
}

impl SourceCheck {
    pub fn new(kafka: &Kafka, pipeline: &Pipeline) -> Self {
        Self {
            kafka: kafka.clone(),
            pipeline: pipeline.clone(),
            client: None,
            next: Some((MonotonicTimer::start(), Duration::ZERO)),
            sources: Sources::Unknown,
            undescribed: MonotonicTimer::start(),
            rebalancing: None,
        }
    }

    pub const fn sources(&self) -> &Sources {
        &self.sources
    }

    /// Returns how long the group is known to have been rebalancing.
    pub fn rebalancing_for(&self) -> Duration {
        self.rebalancing
            .map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns the time until [`Self::poll`] has work.
    pub fn due_in(&self) -> Duration {
        self.next.map_or(CLOSE_AFTER, |(since, pause)| {
            pause.saturating_sub(since.elapsed())
        })
    }

    /// Starts a new check, because the group has changed.
    pub(crate) fn restart(&mut self) {
        if let Some((client, _)) = &mut self.client {
            client.cancel();
        }
        if self.sources == Sources::Same {
            self.sources = Sources::Unknown;
            self.undescribed = MonotonicTimer::start();
        }
        self.next = Some((MonotonicTimer::start(), Duration::ZERO));
    }

    /// Continues a check that is due. Returns whether [`Self::sources`] has changed.
    pub fn poll(&mut self) -> Result<bool, ClientError> {
        self.client
            .take_if(|(client, used)| client.is_expired() || used.elapsed() >= CLOSE_AFTER);
        if self.sources == Sources::Unknown && self.undescribed.elapsed() >= UNCHECKED_AFTER {
            let pipeline = self.pipeline.name.as_str();
            let detail = "the requests keep failing";
            event::resume::sources_unchecked(pipeline, detail);
            self.sources = Sources::Same;
            return Ok(true);
        }
        if !self.due_in().is_zero() {
            return Ok(false);
        }
        let group = &self.pipeline.group;
        let (client, used) = match &mut self.client {
            Some(open) => open,
            closed => {
                let client = LookupConsumer::new(&config::admin(&self.kafka, group), &self.kafka)?;
                closed.insert((GroupDescriber::new(client, group), MonotonicTimer::start()))
            }
        };
        let Some(response) = client.poll(STEP) else {
            return Ok(false);
        };
        *used = MonotonicTimer::start();
        if let Ok(topics) = &response {
            self.undescribed = MonotonicTimer::start();
            let since = self.rebalancing.unwrap_or(self.undescribed);
            self.rebalancing = (*topics == AssignedTopics::Rebalancing).then_some(since);
        }
        let found = self.interpret(&response);
        let interval = Duration::from_millis(INTERVAL_MILLIS + random() % INTERVAL_MILLIS);
        let pause = match (&found, &self.sources, self.kafka.protocol) {
            (Sources::Unknown, Sources::Unknown, _) if response.is_ok() => {
                Some((self.rebalancing_for() / 4).clamp(STEP, interval))
            }
            // A worker that cannot describe the group starts unchecked, so the others must notice it.
            // Only under the classic protocol does its join give every member a new assignment.
            (Sources::Same, _, Protocol::Classic) => None,
            _ => Some(interval),
        };
        self.next = pause.map(|pause| (MonotonicTimer::start(), pause));
        if found == Sources::Unknown {
            // The client would keep asking a coordinator that has moved.
            if response.is_err() {
                self.client = None;
            }
            return Ok(false);
        }
        Ok(std::mem::replace(&mut self.sources, found) != self.sources)
    }

    fn interpret(&self, response: &Result<AssignedTopics, RDKafkaErrorCode>) -> Sources {
        use RDKafkaErrorCode as Code;
        let Pipeline { group, source, .. } = &self.pipeline;
        let different = |other: &str| {
            Sources::Different(format!(
                "other members of group `{group}` consume {other}, but `source` is `{source}`; a rolling \
                 restart cannot change `source`, so this worker waits until they have stopped; stop all \
                 processes with the other topology (on Kubernetes, scale to 0 and back), or revert the change"
            ))
        };
        match response {
            Ok(AssignedTopics::Known(topics)) => topics
                .iter()
                .find(|topic| *topic != source.as_str())
                .map_or(Sources::Same, |topic| different(&format!("`{topic}`"))),
            Ok(AssignedTopics::Rebalancing) => Sources::Unknown,
            Ok(AssignedTopics::NoMembers) | Err(Code::GroupIdNotFound) => Sources::Same,
            // KIP-848 groups are described only to a principal that may describe all their topics.
            Err(Code::TopicAuthorizationFailed) => {
                different("a topic that this principal may not describe")
            }
            // Retrying would stop the pipeline forever on a service that lacks the request.
            Err(
                code @ (Code::GroupAuthorizationFailed
                | Code::UnsupportedFeature
                | Code::UnsupportedVersion
                | Code::InvalidRequest
                | Code::InvalidArgument
                | Code::BadMessage),
            ) => {
                if self.sources != Sources::Same {
                    let pipeline = &self.pipeline.name;
                    let detail = &code.to_string();
                    event::resume::sources_unchecked(pipeline, detail);
                }
                Sources::Same
            }
            Err(code) if is_coordinator_moving(*code) => Sources::Unknown,
            Err(code) => {
                retried::log("describe the group", &KafkaError::AdminOp(*code));
                Sources::Unknown
            }
        }
    }
}
