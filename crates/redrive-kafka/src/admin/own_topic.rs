//! The settings of one of redrive's own topics: its defaults, and the overrides of `topics.config`.

use std::collections::BTreeMap;

use crate::admin::plan::{MAX_MESSAGE_BYTES, NewTopicSpec};
use crate::admin::topic_spec::{ROOM_FOR_HEADERS, SMALL_RECORD, Shape};
use redrive_topology::model::{Cleanup, Override, OwnTopic, TopicOverrides, TopicSettings};

pub(super) const RETENTION_MS: &str = "retention.ms";
pub(super) const RETENTION_BYTES: &str = "retention.bytes";
pub(super) const MIN_ISR: &str = "min.insync.replicas";
pub(super) const TIMESTAMP_TYPE: &str = "message.timestamp.type";

/// A segment of the state topic is closed, and so can be compacted, at this size or after an hour.
pub(super) const SEGMENT_BYTES: i128 = 64 << 20;
pub(super) const HOUR_MS: i128 = 60 * 60 * 1000;

/// Kafka's default. Redpanda has none and keeps tombstones forever, so every restore would read them.
const TOMBSTONE_RETENTION_MS: i128 = 24 * HOUR_MS;

/// The setting is a 32-bit integer.
const HIGHEST_MAX_MESSAGE_BYTES: usize = (1 << 31) - 1;

/// What the topology requires of a topic that redrive creates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OwnSpec {
    pub(super) shape: Shape,
    pub(super) cleanup: Cleanup,
    pub(super) replication: Option<u16>,
    pub(super) min_isr: Option<u16>,
    pub(super) overrides: TopicOverrides,
}

impl OwnSpec {
    pub(super) fn new(
        topic: &OwnTopic,
        role: &str,
        shape: Shape,
        settings: &TopicSettings,
    ) -> Self {
        Self {
            shape,
            cleanup: topic.cleanup,
            replication: settings.replication,
            min_isr: settings.min_isr,
            overrides: settings.config.of(role),
        }
    }

    /// Returns the topic to create. `source_limit` is the source's `max.message.bytes`.
    pub(super) fn new_topic(&self, partitions: usize, source_limit: usize) -> NewTopicSpec {
        let mut config = BTreeMap::from([(TIMESTAMP_TYPE, self.timestamp_type().to_owned())]);
        let limit = self.size_limit(source_limit);
        config.extend(limit.map(|bytes| (MAX_MESSAGE_BYTES, bytes.to_string())));
        if self.shape == Shape::Fleeting {
            config.insert("segment.ms", HOUR_MS.to_string());
        }
        let policy = match self.cleanup {
            Cleanup::Delete(_) => "delete",
            Cleanup::Compact => "compact",
            Cleanup::CompactDelete(_) => "compact,delete",
        };
        config.insert("cleanup.policy", policy.to_owned());
        if let Some(retention) = self.default_retention_ms() {
            config.insert(RETENTION_MS, retention.to_string());
            config.insert(RETENTION_BYTES, "-1".to_owned());
        } else {
            // Every restore reads the whole topic, and only closed segments are compacted. Small
            // segments keep a restore proportional to the number of keys. Kafka's defaults are
            // 1 GiB and one week.
            config.insert("segment.bytes", SEGMENT_BYTES.to_string());
            config.insert("segment.ms", HOUR_MS.to_string());
            config.insert("min.cleanable.dirty.ratio", "0.2".to_owned());
            config.insert("delete.retention.ms", TOMBSTONE_RETENTION_MS.to_string());
        }
        if let Some(min_isr) = self.min_isr {
            config.insert(MIN_ISR, min_isr.to_string());
        }
        for (name, value) in &self.overrides {
            match value {
                Override::Value(value) => config.insert(name, value.clone()),
                Override::Broker => config.remove(name.as_str()),
            };
        }
        let config = config.into_iter();
        NewTopicSpec {
            partitions,
            replication: self.replication,
            config: config
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
        }
    }

    /// Returns the `max.message.bytes` to ask for, or `None` if the broker's default applies.
    pub(super) fn size_limit(&self, source_limit: usize) -> Option<usize> {
        match (self.overrides.get(MAX_MESSAGE_BYTES), &self.shape) {
            (Some(Override::Value(bytes)), _) => bytes.parse().ok(),
            (Some(Override::Broker), _) => None,
            (None, Shape::AsSource(_)) => {
                let bytes = source_limit.saturating_add(ROOM_FOR_HEADERS);
                Some(bytes.min(HIGHEST_MAX_MESSAGE_BYTES))
            }
            (None, Shape::Small(_) | Shape::Single | Shape::Fleeting) => Some(SMALL_RECORD),
        }
    }

    /// Returns the required `message.timestamp.type`.
    pub(super) fn timestamp_type(&self) -> &str {
        match self.overridden(TIMESTAMP_TYPE) {
            Some(value) => value,
            None if self.shape == Shape::Fleeting => "LogAppendTime",
            None => "CreateTime",
        }
    }

    /// Returns the retention without overrides, or `None` if the topic deletes nothing.
    pub(super) fn default_retention_ms(&self) -> Option<i128> {
        match self.cleanup {
            Cleanup::Delete(retention) | Cleanup::CompactDelete(retention) => {
                Some(i128::try_from(retention.as_millis()).unwrap_or(i128::MAX))
            }
            Cleanup::Compact => None,
        }
    }

    /// Returns the limit that `topics.config` sets, unless it is -1, which means no limit.
    pub(super) fn overridden_limit(&self, name: &str) -> Option<i128> {
        let limit = self.overridden(name)?.parse().ok();
        limit.filter(|limit| *limit >= 0)
    }

    /// Returns a warning for each override that is less safe than the default.
    pub(super) fn risks(&self) -> Vec<String> {
        let mut risks = Vec::new();
        let mut warn = |name: &str, effect: &str| {
            let value = self.overridden(name).unwrap_or_default();
            risks.push(format!(
                "`topics.config` sets `{name}` to {value}: {effect}"
            ));
        };
        if let Some(default) = self.default_retention_ms() {
            let retention = self.overridden_limit(RETENTION_MS);
            if retention.is_some_and(|millis| millis < default) {
                warn(RETENTION_MS, "records can be deleted before they are read");
            }
            if self.overridden_limit(RETENTION_BYTES).is_some() {
                warn(
                    RETENTION_BYTES,
                    "a full partition deletes records that are still needed",
                );
            }
        }
        if self.shape == Shape::Fleeting && self.timestamp_type() != "LogAppendTime" {
            warn(TIMESTAMP_TYPE, "workers cannot measure clock skew");
        }
        risks
    }

    fn overridden(&self, name: &str) -> Option<&str> {
        match self.overrides.get(name)? {
            Override::Value(value) => Some(value),
            Override::Broker => None,
        }
    }
}
