//! Decides how long redrive's own topics keep records.
//!
//! A topic's `retention.ms` is meant for the records that still wait, and for open cases. Workers trim the
//! others sooner. So a retention is raised only where trimming works.

use std::time::Duration;

use crate::admin::TopicDescriptions;
use crate::admin::own_topic::RETENTION_MS;
use crate::admin::plan::{Raise, TopicDescription, input};
use crate::drained::Drained;
use redrive_core::record::position::TopicName;
use redrive_topology::model::{Cleanup, OwnTopic, Pipeline};

/// How long a topic keeps records, from the shortest to the longest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lifetime {
    Limited(Duration),
    Unlimited,
}

/// A topic whose retention the topology does not set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TrimmedTopic {
    pub(crate) name: TopicName,
    /// The age at which workers delete finished records.
    pub(crate) finished: Duration,
    /// What the other records need.
    pub(crate) wanted: Lifetime,
    /// `None` if the topic is missing or hidden.
    pub(crate) actual: Option<Lifetime>,
}

impl Lifetime {
    pub(crate) fn of(topic: &TopicDescription) -> Option<Self> {
        let TopicDescription::Present { config, .. } = topic else {
            return None;
        };
        let policy = config.get("cleanup.policy");
        if policy.is_some_and(|policy| policy == "compact") {
            return Some(Self::Unlimited);
        }
        let millis = config.get(RETENTION_MS)?.parse::<i64>().ok()?;
        let limited = u64::try_from(millis).map(Duration::from_millis);
        Some(limited.map_or(Self::Unlimited, Self::Limited))
    }

    pub(crate) const fn limit(self) -> Option<Duration> {
        match self {
            Self::Limited(limit) => Some(limit),
            Self::Unlimited => None,
        }
    }

    /// The value of `retention.ms`.
    pub(super) fn setting(self) -> i64 {
        self.limit()
            .map_or(-1, |limit| limit.as_millis().try_into().unwrap_or(i64::MAX))
    }
}

impl TrimmedTopic {
    /// The change that an existing topic needs to keep records for `lifetime`.
    pub(crate) fn raise_to(&self, lifetime: Lifetime) -> Option<Raise> {
        let actual = self.actual.filter(|actual| *actual < lifetime)?;
        Some(Raise {
            topic: self.name.to_string(),
            setting: RETENTION_MS,
            from: actual.setting(),
            to: lifetime.setting(),
            is_required: false,
        })
    }
}

/// The topics of a pipeline that workers trim.
pub(crate) fn trimmed_topics(
    pipeline: &Pipeline,
    drained: &Drained,
    found: &TopicDescriptions,
) -> Vec<TrimmedTopic> {
    let is_set = |role: &str| pipeline.topics.config.of(role).contains_key(RETENTION_MS);
    let mut topics = Vec::new();
    let mut add = |topic: &OwnTopic, role: &str, least_finished: Duration, wanted: Lifetime| {
        let (Cleanup::Delete(retention) | Cleanup::CompactDelete(retention)) = topic.cleanup else {
            return;
        };
        if !is_set(role) {
            let finished = retention.max(least_finished);
            topics.push(TrimmedTopic {
                name: topic.name.clone(),
                finished,
                wanted: wanted.max(Lifetime::Limited(finished)),
                actual: found.get(&topic.name).and_then(Lifetime::of),
            });
        }
    };
    let none = Lifetime::Limited(Duration::ZERO);
    let longest = source_lifetimes(pipeline, found).max().unwrap_or(none);
    if pipeline.topics.inherited.retention {
        for tier in &pipeline.tiers {
            add(&tier.topic, &tier.label, Duration::ZERO, longest);
        }
        if let Cleanup::Delete(week) = pipeline.replay.cleanup {
            // A removed tier gets no records, so its retention stays as it is.
            for tier in drained.of(&pipeline.name) {
                add(
                    &tier.topic,
                    &tier.label,
                    tier.delay.saturating_add(week),
                    none,
                );
            }
        }
        add(&pipeline.replay, "replay", Duration::ZERO, longest);
    }
    if let Some(input) = pipeline.input() {
        // Resends and `trace` read finished copies, so those stay while their source records do.
        let finished = longest_limit(pipeline, found).unwrap_or_default();
        add(&input, "input", finished, longest);
    }
    // Dead letters and their cases must not outlive each other.
    if !(pipeline.policy.dead_letters.open_cases_expire || is_set("dlq") || is_set("cases")) {
        add(
            &pipeline.dead_letter,
            "dlq",
            Duration::ZERO,
            Lifetime::Unlimited,
        );
        add(
            &pipeline.cases,
            "cases",
            Duration::ZERO,
            Lifetime::Unlimited,
        );
    }
    topics
}

/// The longest retention of the sources that delete records by age.
pub(super) fn longest_limit(pipeline: &Pipeline, found: &TopicDescriptions) -> Option<Duration> {
    source_lifetimes(pipeline, found)
        .filter_map(Lifetime::limit)
        .max()
}

fn source_lifetimes<'a>(
    pipeline: &'a Pipeline,
    found: &'a TopicDescriptions,
) -> impl Iterator<Item = Lifetime> {
    input::sources_of(pipeline, found).filter_map(|(_, source)| Lifetime::of(source))
}
