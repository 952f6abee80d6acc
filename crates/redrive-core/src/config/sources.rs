//! The topics of a pipeline with `sources`, and how their records are spread over its input topic.

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU32;
use std::time::Duration;

use crate::record::position::TopicName;

/// A topic name in which `*` stands for any characters, including dots and none.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicPattern(String);

impl TopicPattern {
    pub fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The topic that it names, unless it is a glob.
    pub fn name(&self) -> Option<&str> {
        (!self.0.contains('*')).then_some(&self.0)
    }

    /// The text before the first `*`, with which every match starts.
    pub fn prefix(&self) -> &str {
        self.0.split_once('*').map_or(&self.0, |(prefix, _)| prefix)
    }

    /// Whether the whole name matches.
    pub fn matches(&self, topic: &str) -> bool {
        let mut parts = self.0.split('*');
        let Some(rest) = parts.next().and_then(|first| topic.strip_prefix(first)) else {
            return false;
        };
        let Some(last) = parts.next_back() else {
            return rest.is_empty();
        };
        let between = rest.strip_suffix(last);
        between
            .and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)))
            .is_some()
    }
}

impl fmt::Display for TopicPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// `sources` without `exclude-sources`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicList {
    pub include: Vec<TopicPattern>,
    pub exclude: Vec<TopicPattern>,
}

impl TopicList {
    pub fn contains(&self, topic: &str) -> bool {
        let matches = |pattern: &TopicPattern| pattern.matches(topic);
        self.include.iter().any(matches) && !self.exclude.iter().any(matches)
    }

    /// The topics that are listed by name, and so are expected to exist.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let names = self.include.iter().filter_map(TopicPattern::name);
        names.filter(|name| self.contains(name))
    }
}

/// What decides the input partition of a record, besides its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// Its key. A record without one is placed by its source partition.
    Key,
    /// Its source partition, for an order key or a tenant that the producer keeps together.
    SourcePartition,
    /// For the failures of a consumer: the task that returned the record, or else its key. The topic
    /// plays no part, because a later failure may arrive in another.
    Failure,
}

/// The settings of a pipeline that copies many topics into its input topic. That topic is the
/// [`Policy::source`](crate::config::policy::Policy::source).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sources {
    pub list: TopicList,
    /// The topics that the topology owns or that must not feed this pipeline. No glob matches them.
    pub reserved: BTreeSet<TopicName>,
    /// The consumer group that stores how far the sources are copied. It has no members.
    pub group: String,
    /// The partition count with which the input topic is created.
    pub partitions: NonZeroU32,
    /// How long the input topic keeps a copy.
    pub retention: Duration,
    pub placement: Placement,
}

impl Sources {
    /// The simplest settings, for tests.
    pub fn new(list: TopicList, group: &str) -> Self {
        Self {
            list,
            reserved: BTreeSet::new(),
            group: group.to_owned(),
            partitions: NonZeroU32::MIN,
            retention: Duration::from_secs(7 * 24 * 60 * 60),
            placement: Placement::Key,
        }
    }

    /// Whether the pipeline reads this topic.
    pub fn matches(&self, topic: &str) -> bool {
        self.is_listed(topic) && !self.is_presumed_internal(topic)
    }

    /// Whether the pipeline reads this topic although `sources` does not have its name.
    pub fn matches_by_glob(&self, topic: &str) -> bool {
        self.matches(topic) && self.list.names().all(|name| name != topic)
    }

    /// Whether a glob would match this topic if it were not named like one of redrive's.
    pub fn skips(&self, topic: &str) -> bool {
        self.is_listed(topic) && self.is_presumed_internal(topic)
    }

    /// Whether a topic belongs to Kafka or to this app, or is written by the pipeline.
    pub fn is_internal(&self, topic: &TopicName) -> bool {
        topic.as_str().starts_with(KAFKA_PREFIX)
            || self.reserved.contains(topic)
            || app_of_internal(topic.as_str()) == self.group.split('.').next()
    }

    fn is_listed(&self, topic: &str) -> bool {
        self.list.contains(topic)
            && !topic.starts_with(KAFKA_PREFIX)
            && !self.reserved.contains(&TopicName::new(topic))
    }

    /// Only its name shows that a topic belongs to a removed tier or pipeline, or to another app.
    /// Two apps that copied each other's topics would never stop. But `db.public.cases` may be a
    /// table, so a glob that spells out a first part other than this app's name matches it.
    fn is_presumed_internal(&self, topic: &str) -> bool {
        let Some(app) = app_of_internal(topic) else {
            return false;
        };
        let is_other_app = self.group.split('.').next() != Some(app);
        let is_meant = |pattern: &TopicPattern| {
            let is_specific = is_other_app && pattern.prefix().contains('.');
            pattern.matches(topic) && (is_specific || pattern.name().is_some())
        };
        !self.list.include.iter().any(is_meant)
    }
}

/// Starts the names of the brokers' own topics, such as `__consumer_offsets`.
pub const KAFKA_PREFIX: &str = "__";

/// The name of the pipeline that `redrive canary` runs.
pub const CANARY: &str = "redrive-canary";

/// Returns the app, if `topic` has the form of the default name of an internal topic.
pub fn app_of_internal(topic: &str) -> Option<&str> {
    let mut parts = topic.split('.');
    let app = parts.next()?;
    let is_internal = match Vec::from_iter(parts).as_slice() {
        ["audit" | "bulletins" | "jobs"]
        | [CANARY, "source" | "output"]
        | [
            _,
            "input" | "dlq" | "state" | "control" | "cases" | "replay",
        ] => true,
        [_, "retry", delay] => delay.starts_with(|c: char| c.is_ascii_digit()),
        _ => false,
    };
    is_internal.then_some(app)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        for (pattern, topic, expected) in [
            ("orders", "orders", true),
            ("orders", "orders2", false),
            ("db.*", "db.public.orders", true),
            ("db.*", "db.", true),
            ("db.*", "dbx", false),
            ("*.orders", "eu.orders.dlq", false),
            ("a*a", "a", false),
            ("a*b*b", "abb", true),
            ("a*b*b", "ab", false),
            ("*", "orders", true),
        ] {
            let matches = TopicPattern::new(pattern).matches(topic);
            assert_eq!(matches, expected, "{pattern} {topic}");
        }
    }
}
