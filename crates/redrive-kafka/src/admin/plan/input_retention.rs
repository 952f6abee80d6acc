//! Plans the retention of an input topic.
//!
//! A deferred record is a reference to its copy. So it is lost when the input topic deletes that,
//! even if its source topic still has it.

use std::collections::BTreeMap;
use std::fmt;

use crate::admin::TopicDescriptions;
use crate::admin::own_topic::{OwnSpec, RETENTION_MS};
use crate::admin::plan::{TopicAction, TopicDescription, input};
use redrive_topology::model::Pipeline;

const DISK_COST: &str = "the input topic needs disk for a second copy of all records that the sources receive in that time, on each replica";

/// Gives a new input topic the longest retention of its sources, and returns the warnings. A shorter
/// one is never refused, because earlier releases created such topics.
pub(super) fn follow_sources(
    pipeline: &Pipeline,
    spec: &OwnSpec,
    found: &TopicDescriptions,
    change: &mut TopicAction,
) -> Vec<String> {
    let sources = || {
        input::sources_of(pipeline, found)
            .filter_map(|(topic, source)| Some((Retention::of_topic(source)?, topic)))
    };
    let mut warnings = Vec::new();
    let planned = if let TopicAction::Create(new) = change {
        // Compaction bounds such a source, but nothing would bound its copies.
        let followed = sources().filter(|(retention, _)| *retention != Retention::Compacted);
        if let Some((longest, source)) = followed.max()
            && !spec.overrides.contains_key(RETENTION_MS)
            && Retention::of(&new.config) < Some(longest)
        {
            new.config
                .insert(RETENTION_MS.to_owned(), longest.setting());
            warnings.push(format!(
                "`{RETENTION_MS}` follows the source `{source}`, which keeps {longest}: {DISK_COST}; `topics.config.input` overrides it"
            ));
        }
        Retention::of(&new.config)
    } else {
        found.get(&pipeline.source).and_then(Retention::of_topic)
    };
    if let Some((planned, (longest, source))) = planned.zip(sources().max())
        && planned < longest
    {
        warnings.push(format!(
            "keeps {planned}, but the source `{source}` keeps {longest}: records that are paused or deferred \
             for longer are lost; to prevent that, set `{RETENTION_MS}` to {}; {DISK_COST}",
            longest.setting()
        ));
    }
    warnings
}

/// How long a topic keeps records, from the shortest to the longest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Retention {
    Millis(i64),
    Compacted,
    Unlimited,
}

impl Retention {
    fn of_topic(topic: &TopicDescription) -> Option<Self> {
        let TopicDescription::Present { config, .. } = topic else {
            return None;
        };
        Self::of(config)
    }

    fn of(config: &BTreeMap<String, String>) -> Option<Self> {
        if config
            .get("cleanup.policy")
            .is_some_and(|policy| policy == "compact")
        {
            return Some(Self::Compacted);
        }
        Some(match config.get(RETENTION_MS)?.parse::<i64>().ok()? {
            ..0 => Self::Unlimited,
            millis => Self::Millis(millis),
        })
    }

    /// The `retention.ms` that keeps records at least as long.
    fn setting(self) -> String {
        match self {
            Self::Millis(millis) => millis.to_string(),
            Self::Compacted | Self::Unlimited => "-1".to_owned(),
        }
    }
}

impl fmt::Display for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Millis(millis) => write!(f, "records for {millis} ms"),
            Self::Compacted => f.write_str("the last record of each key forever"),
            Self::Unlimited => f.write_str("records forever"),
        }
    }
}
