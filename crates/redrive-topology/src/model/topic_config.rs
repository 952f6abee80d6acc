//! The Kafka topic settings that `topics.config` overrides.

use std::collections::BTreeMap;

/// The overrides for the internal topics of one pipeline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicConfig {
    /// For every topic.
    pub(crate) all: TopicOverrides,
    /// By the name of a subtable of `topics.config`.
    pub(crate) by_role: BTreeMap<&'static str, TopicOverrides>,
}

/// The overrides for one topic, by the name of the Kafka setting.
pub type TopicOverrides = BTreeMap<String, Override>;

/// What replaces redrive's own value of a topic setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Override {
    /// This value, in Kafka's syntax.
    Value(String),
    /// The setting is not sent, so the broker's default applies.
    Broker,
}

impl TopicConfig {
    /// Returns the overrides for the topic with this role, such as `dlq` or `retry.5s`.
    pub fn of(&self, role: &str) -> TopicOverrides {
        let role = if role.starts_with("retry.") {
            "tiers"
        } else {
            role
        };
        let mut overrides = self.all.clone();
        overrides.extend(self.by_role.get(role).cloned().unwrap_or_default());
        overrides
    }
}
