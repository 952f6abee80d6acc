//! Compares one of redrive's own topics with its required settings.

use std::collections::BTreeMap;

use crate::admin::own_topic::{
    HOUR_MS, OwnSpec, RETENTION_BYTES, RETENTION_MS, SEGMENT_BYTES, TIMESTAMP_TYPE,
};
use crate::admin::plan::{
    MAX_MESSAGE_BYTES, Problem, Raise, TopicAction, TopicDescription, grant, hidden,
};
use crate::admin::topic_spec::{DEFAULT_MAX_MESSAGE_BYTES, Shape};
use redrive_core::record::position::TopicName;
use redrive_topology::model::{Cleanup, Override};

/// The source that a topic follows, if it has one.
pub(super) type Source<'a> = Option<(&'a TopicName, &'a TopicDescription)>;

/// Plans the change for one of redrive's own topics.
pub(super) fn own(spec: &OwnSpec, source: Source<'_>, here: &TopicDescription) -> TopicAction {
    let needed = match source {
        None => 1,
        Some((
            _,
            TopicDescription::Present { partitions, .. }
            | TopicDescription::ConfigHidden { partitions, .. },
        )) => *partitions,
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
        TopicDescription::Missing => match source_limit(spec, source) {
            Ok(limit) => TopicAction::Create(spec.new_topic(needed, limit)),
            Err(problem) => TopicAction::Refuse(vec![problem]),
        },
        TopicDescription::ConfigHidden { detail, .. } => TopicAction::Refuse(vec![Problem {
            text: format!("cannot read its settings without the ACL DESCRIBE_CONFIGS: {detail}"),
            hint: Some(grant("DESCRIBE_CONFIGS on the topic")),
        }]),
        TopicDescription::Hidden { detail } => TopicAction::Refuse(vec![hidden(detail)]),
        TopicDescription::Present {
            partitions, config, ..
        } => {
            let mut problems = problems(spec, config);
            if let Some((source, _)) = source
                && *partitions > needed
            {
                problems.push(Problem {
                    text: format!(
                        "has `{partitions}` partitions, its source `{source}` has `{needed}`"
                    ),
                    hint: Some(format!(
                        "records in the extra partitions would never be read; grow `{source}` to `{partitions}`"
                    )),
                });
            }
            match (problems.is_empty(), *partitions < needed) {
                (false, _) => TopicAction::Refuse(problems),
                (true, true) => TopicAction::Grow {
                    from: *partitions,
                    to: needed,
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
    spec: &OwnSpec,
    source: Source<'_>,
    here: &TopicDescription,
) -> Option<Raise> {
    let from = here.max_message_bytes()?;
    let to = spec.size_limit(source_limit(spec, source).ok()?)?;
    let raise = Raise {
        topic: topic.to_string(),
        setting: MAX_MESSAGE_BYTES,
        from: from.try_into().ok()?,
        to: to.try_into().ok()?,
        is_required: false,
    };
    (from < to).then_some(raise)
}

/// The change of a topic whose only problem is that its retention is too short.
pub(super) fn least_retention(
    topic: &TopicName,
    spec: &OwnSpec,
    config: &BTreeMap<String, String>,
) -> Option<Raise> {
    let needed = needed_retention(spec)?;
    let found = number(config, RETENTION_MS).filter(|millis| (0..needed).contains(millis))?;
    let raise = Raise {
        topic: topic.to_string(),
        setting: RETENTION_MS,
        from: found.try_into().ok()?,
        to: needed.try_into().ok()?,
        is_required: true,
    };
    (problems(spec, config).len() == 1).then_some(raise)
}

/// Returns a warning if `topics.config` leaves a topic with a lower size limit than its source.
pub(super) fn below_source(
    spec: &OwnSpec,
    source: Source<'_>,
    here: &TopicDescription,
) -> Option<String> {
    let is_overridden = spec.overrides.contains_key(MAX_MESSAGE_BYTES);
    if !is_overridden || !matches!(spec.shape, Shape::AsSource(_)) {
        return None;
    }
    let (_, source) = source?;
    let source = source.max_message_bytes()?;
    let limit = here.max_message_bytes().max(spec.size_limit(source))?;
    (limit < source).then(|| {
        format!(
            "with `topics.config`, `{MAX_MESSAGE_BYTES}` is {limit}, below the source's {source}: larger records do not fit"
        )
    })
}

/// Returns a warning for each setting of an existing topic that differs from `topics.config`, or
/// that delays compaction.
pub(super) fn advice(spec: &OwnSpec, config: &BTreeMap<String, String>) -> Vec<String> {
    let differing = spec.overrides.iter().filter_map(|(name, wanted)| {
        let (Override::Value(wanted), Some(found)) = (wanted, config.get(name)) else {
            return None;
        };
        let is_same_number = wanted.parse::<f64>().is_ok_and(|wanted| found.parse() == Ok(wanted));
        // The plan raises or refuses the other two.
        let is_planned = [MAX_MESSAGE_BYTES, "cleanup.policy"].contains(&name.as_str());
        (found != wanted && !is_same_number && !is_planned).then(|| format!(
            "`{name}` is `{found}`, not `{wanted}` as in `topics.config`; `topics apply` sets it only on new topics"
        ))
    });
    let bounds = [
        ("segment.bytes", SEGMENT_BYTES),
        ("segment.ms", HOUR_MS),
        ("min.compaction.lag.ms", HOUR_MS),
    ];
    let bounds = bounds.into_iter().filter(|(name, _)| {
        spec.cleanup == Cleanup::Compact && !spec.overrides.contains_key(*name)
    });
    let slow = bounds.filter_map(|(name, most)| {
        let found = number(config, name).filter(|found| *found > most)?;
        Some(format!(
            "`{name}` is `{found}`: every restore reads all uncompacted records; set it to `{most}` or less, or to `\"broker\"` under `topics.config`"
        ))
    });
    differing.chain(slow).collect()
}

/// The source's `max.message.bytes`. It is an error only if it is hidden and the topic needs it.
fn source_limit(spec: &OwnSpec, source: Source<'_>) -> Result<usize, Problem> {
    let follows =
        matches!(spec.shape, Shape::AsSource(_)) && !spec.overrides.contains_key(MAX_MESSAGE_BYTES);
    match source {
        Some((source, TopicDescription::ConfigHidden { detail, .. })) if follows => Err(Problem {
            text: format!(
                "its size limit follows the source `{source}`, whose settings cannot be read without the ACL \
                 DESCRIBE_CONFIGS: {detail}"
            ),
            hint: Some(grant(&format!("DESCRIBE_CONFIGS on `{source}`"))),
        }),
        Some(_) | None => Ok(source
            .and_then(|(_, source)| source.max_message_bytes())
            .unwrap_or(DEFAULT_MAX_MESSAGE_BYTES)),
    }
}

fn problems(spec: &OwnSpec, config: &BTreeMap<String, String>) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut must = |name: &str, needed: &str, why: &str| {
        let found = config.get(name).map_or("unknown", String::as_str);
        problems.push(Problem {
            text: format!("`{name}` is `{found}` and must be {needed}: {why}"),
            hint: Some(format!("change `{name}` of the topic")),
        });
    };
    let is = |name: &str, wanted: &str| config.get(name).is_some_and(|found| found == wanted);
    match spec.cleanup {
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
    if let Some(needed) = needed_retention(spec) {
        // -1 means no limit.
        let is_below =
            |name, least| number(config, name).is_none_or(|millis| (0..least).contains(&millis));
        if is_below(RETENTION_MS, needed) {
            must(
                RETENTION_MS,
                &format!("at least `{needed}`"),
                "records would be deleted too early",
            );
        }
        let accepted = spec.overridden_limit(RETENTION_BYTES);
        if is_below(RETENTION_BYTES, accepted.unwrap_or(i128::MAX)) {
            must(
                RETENTION_BYTES,
                &accepted.map_or("`-1`".to_owned(), |least| format!("at least `{least}`")),
                "records would be deleted by size, whatever their age",
            );
        }
    }
    let stamps = spec.timestamp_type();
    if !is(TIMESTAMP_TYPE, stamps) {
        let why = if spec.shape == Shape::Fleeting {
            "workers use it to measure clock skew"
        } else {
            "a tier's delay counts from the producer's timestamp"
        };
        must(TIMESTAMP_TYPE, &format!("`{stamps}`"), why);
    }
    problems
}

fn needed_retention(spec: &OwnSpec) -> Option<i128> {
    let default = spec.default_retention_ms()?;
    Some(
        spec.overridden_limit(RETENTION_MS)
            .unwrap_or(default)
            .min(default),
    )
}

fn number(config: &BTreeMap<String, String>, name: &str) -> Option<i128> {
    config.get(name)?.parse().ok()
}
