//! The required settings of redrive's own topics, new or existing.

use std::collections::BTreeMap;

use crate::admin::plan::{
    MAX_MESSAGE_BYTES, NewTopicSpec, Problem, Raise, TopicAction, TopicDescription, hidden,
};
use crate::admin::topic_spec::{DEFAULT_MAX_MESSAGE_BYTES, ROOM_FOR_HEADERS, SMALL_RECORD, Shape};
use redrive_core::position::TopicName;
use redrive_topology::model::{Cleanup, TopicSettings};

/// Plans the change for one of redrive's own topics, given the source that it follows.
pub(super) fn own(
    shape: &Shape,
    source: Option<(&TopicName, &TopicDescription)>,
    cleanup: Cleanup,
    settings: TopicSettings,
    here: &TopicDescription,
) -> TopicAction {
    let fleeting = *shape == Shape::Fleeting;
    let needed = match source {
        None => Needed {
            partitions: 1,
            cleanup,
            fleeting,
        },
        Some((
            _,
            TopicDescription::Present { partitions, .. }
            | TopicDescription::ConfigHidden { partitions, .. },
        )) => Needed {
            partitions: *partitions,
            cleanup,
            fleeting,
        },
        Some((source, TopicDescription::Missing | TopicDescription::Hidden { .. })) => {
            return TopicAction::Refuse(vec![Problem {
                text: format!(
                    "needs the partition count of its source `{source}`, which is missing or not accessible"
                ),
                hint: None,
            }]);
        }
    };
    match here {
        TopicDescription::Missing => match required_bytes(shape, source) {
            Ok(bytes) => TopicAction::Create(needed.new_topic(bytes, settings)),
            Err(problem) => TopicAction::Refuse(vec![problem]),
        },
        TopicDescription::ConfigHidden { detail, .. } => TopicAction::Refuse(vec![Problem {
            text: format!("cannot read its settings without the ACL DESCRIBE_CONFIGS: {detail}"),
            hint: Some("grant DESCRIBE_CONFIGS on the topic".to_owned()),
        }]),
        TopicDescription::Hidden { detail } => TopicAction::Refuse(vec![hidden(detail)]),
        TopicDescription::Present {
            partitions, config, ..
        } => {
            let mut problems = needed.problems(config);
            if let Some((source, _)) = source.filter(|_| *partitions > needed.partitions) {
                problems.push(Problem {
                    text: format!(
                        "has `{partitions}` partitions, its source `{source}` has `{}`",
                        needed.partitions
                    ),
                    hint: Some(format!(
                        "records in the extra partitions would never be read; grow `{source}` to `{partitions}`"
                    )),
                });
            }
            match (problems.is_empty(), *partitions < needed.partitions) {
                (false, _) => TopicAction::Refuse(problems),
                (true, true) => TopicAction::Grow {
                    from: *partitions,
                    to: needed.partitions,
                },
                (true, false) => TopicAction::Keep {
                    partitions: *partitions,
                },
            }
        }
    }
}

/// The change of `max.message.bytes` that an existing topic needs, if any.
pub(super) fn raise(
    topic: &TopicName,
    shape: &Shape,
    source: Option<(&TopicName, &TopicDescription)>,
    here: &TopicDescription,
) -> Option<Raise> {
    let (from, to) = (
        here.max_message_bytes()?,
        required_bytes(shape, source).ok()?,
    );
    (from < to).then(|| Raise {
        topic: topic.to_string(),
        from,
        to,
    })
}

/// The lowest `max.message.bytes` with which every record fits.
fn required_bytes(
    shape: &Shape,
    source: Option<(&TopicName, &TopicDescription)>,
) -> Result<usize, Problem> {
    match source.filter(|_| matches!(shape, Shape::AsSource(_))) {
        None => Ok(SMALL_RECORD),
        Some((source, TopicDescription::ConfigHidden { detail, .. })) => Err(Problem {
            text: format!(
                "its size limit follows the source `{source}`, whose settings cannot be read without the ACL \
                 DESCRIBE_CONFIGS: {detail}"
            ),
            hint: Some(format!("grant DESCRIBE_CONFIGS on `{source}`")),
        }),
        Some((_, source)) => {
            let bytes = source
                .max_message_bytes()
                .unwrap_or(DEFAULT_MAX_MESSAGE_BYTES);
            Ok(bytes
                .saturating_add(ROOM_FOR_HEADERS)
                .min(HIGHEST_MAX_MESSAGE_BYTES))
        }
    }
}

/// The setting is a 32-bit integer.
const HIGHEST_MAX_MESSAGE_BYTES: usize = (1 << 31) - 1;

/// A segment of the state topic is closed, and so can be compacted, at this size or after an hour.
const SEGMENT_BYTES: i128 = 64 << 20;
const HOUR_MS: i128 = 60 * 60 * 1000;

/// Returns a warning for each setting that delays compaction of an externally created state topic.
pub(super) fn slow_compaction(config: &BTreeMap<String, String>) -> impl Iterator<Item = String> {
    let bounds = [
        ("segment.bytes", SEGMENT_BYTES),
        ("segment.ms", HOUR_MS),
        ("min.compaction.lag.ms", HOUR_MS),
    ];
    bounds.into_iter().filter_map(|(name, most)| {
        let found = number(config, name).filter(|found| *found > most)?;
        Some(format!("`{name}` is `{found}`: every restore reads all uncompacted records; set it to `{most}` or less"))
    })
}

struct Needed {
    partitions: usize,
    cleanup: Cleanup,
    fleeting: bool,
}

impl Needed {
    /// Returns the required `message.timestamp.type` and the reason for it.
    const fn stamps(&self) -> (&'static str, &'static str) {
        if self.fleeting {
            ("LogAppendTime", "workers use it to measure clock skew")
        } else {
            (
                "CreateTime",
                "a tier's delay counts from the producer's timestamp",
            )
        }
    }

    fn new_topic(&self, bytes: usize, settings: TopicSettings) -> NewTopicSpec {
        let mut config = BTreeMap::from([
            (MAX_MESSAGE_BYTES, bytes.to_string()),
            ("message.timestamp.type", self.stamps().0.to_owned()),
        ]);
        config.extend(self.fleeting.then(|| ("segment.ms", HOUR_MS.to_string())));
        match self.cleanup {
            Cleanup::Delete(retention) => {
                config.insert("cleanup.policy", "delete".to_owned());
                config.insert("retention.ms", retention.as_millis().to_string());
                config.insert("retention.bytes", "-1".to_owned());
            }
            Cleanup::Compact => {
                config.insert("cleanup.policy", "compact".to_owned());
                // Every restore reads the whole topic, and only closed segments are compacted.
                // Small segments keep a restore proportional to the number of keys. Kafka's
                // defaults are 1 GiB and one week.
                config.insert("segment.bytes", SEGMENT_BYTES.to_string());
                config.insert("segment.ms", HOUR_MS.to_string());
                config.insert("min.cleanable.dirty.ratio", "0.2".to_owned());
            }
            Cleanup::CompactDelete(retention) => {
                config.insert("cleanup.policy", "compact,delete".to_owned());
                config.insert("retention.ms", retention.as_millis().to_string());
                config.insert("retention.bytes", "-1".to_owned());
            }
        }
        if let Some(min_isr) = settings.min_isr {
            config.insert("min.insync.replicas", min_isr.to_string());
        }
        let config = config
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect();
        NewTopicSpec {
            partitions: self.partitions,
            replication: settings.replication,
            config,
        }
    }

    fn problems(&self, config: &BTreeMap<String, String>) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut must = |name: &str, needed: &str, why: &str| {
            let found = config.get(name).map_or("unknown", String::as_str);
            problems.push(Problem {
                text: format!("`{name}` is `{found}` and must be {needed}: {why}"),
                hint: Some(format!("change `{name}` of the topic")),
            });
        };
        let is = |name: &str, wanted: &str| config.get(name).is_some_and(|found| found == wanted);
        match self.cleanup {
            Cleanup::Delete(_) if !is("cleanup.policy", "delete") => {
                must(
                    "cleanup.policy",
                    "`delete`",
                    "compaction would remove records that are not due yet",
                );
            }
            Cleanup::Compact if !is("cleanup.policy", "compact") => {
                must(
                    "cleanup.policy",
                    "`compact`",
                    "deletion would remove valid state",
                );
            }
            Cleanup::CompactDelete(_)
                if !is("cleanup.policy", "compact,delete")
                    && !is("cleanup.policy", "delete,compact") =>
            {
                must(
                    "cleanup.policy",
                    "`compact,delete`",
                    "old records must expire, and the latest record per key must be kept",
                );
            }
            Cleanup::Delete(_) | Cleanup::Compact | Cleanup::CompactDelete(_) => {}
        }
        match self.cleanup {
            Cleanup::Delete(retention) | Cleanup::CompactDelete(retention) => {
                let needed = i128::try_from(retention.as_millis()).unwrap_or(i128::MAX);
                if number(config, "retention.ms").is_none_or(|found| found >= 0 && found < needed) {
                    must(
                        "retention.ms",
                        &format!("at least `{needed}`"),
                        "records would be deleted too early",
                    );
                }
                if number(config, "retention.bytes").is_none_or(|found| found >= 0) {
                    must(
                        "retention.bytes",
                        "`-1`",
                        "records would be deleted by size, whatever their age",
                    );
                }
            }
            Cleanup::Compact => {}
        }
        let (stamps, why) = self.stamps();
        if !is("message.timestamp.type", stamps) {
            must("message.timestamp.type", &format!("`{stamps}`"), why);
        }
        problems
    }
}

fn number(config: &BTreeMap<String, String>, name: &str) -> Option<i128> {
    config.get(name)?.parse().ok()
}
