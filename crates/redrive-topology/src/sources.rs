//! Parses `source`, `sources` and `exclude-sources`, and derives the settings of the copy.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use crate::code::Code;
use crate::key::{Key, Setting, key};
use crate::kind::Parsed;
use crate::model::{OwnTopic, Pipeline};
use crate::name::{TOPIC, TopicRef};
use crate::parser::{ByteRange, ParseResult};
use crate::section::{Field, Section};
use crate::shape::Shape;
use redrive_core::config::policy::{OrderKey, Policy};
use redrive_core::config::sources::{KAFKA_PREFIX, Placement, Sources, TopicList, TopicPattern};
use redrive_core::record::position::TopicName;
use redrive_core::text::topic_name::topic_name_error;

/// The topics that a pipeline reads.
pub(crate) struct SourceDraft {
    /// `source`, or the entries of `sources` that are not globs.
    pub(crate) named: Vec<TopicRef>,
    pub(crate) kind: ParseResult<SourceKind>,
}

#[derive(Clone)]
pub(crate) enum SourceKind {
    One(TopicName),
    Many(TopicList),
}

/// The input topic of a pipeline with `sources`.
pub(crate) struct InputTopic {
    pub(crate) name: TopicName,
    pub(crate) partitions: NonZeroU32,
    pub(crate) retention: Duration,
}

impl SourceDraft {
    pub(crate) fn read(pipeline: &Section<'_>) -> Self {
        let excluded = EXCLUDE_SOURCES.read(pipeline).into_iter();
        let exclude: Vec<_> = excluded.map(|(pattern, _)| pattern).collect();
        let Some(field) = SOURCES.field(pipeline) else {
            report_unused(EXCLUDE_SOURCES.field(pipeline));
            let source = SOURCE.read_required(pipeline, "\"…\"");
            return Self {
                kind: source
                    .as_ref()
                    .map_err(|reported| *reported)
                    .map(|topic| SourceKind::One(topic.name.clone())),
                named: source.into_iter().collect(),
            };
        };
        if let Some(source) = SOURCE.field(pipeline) {
            let message = format!("`{}` has both `source` and `sources`", pipeline.path);
            let hint = "add the topic to `sources`, and remove `source`";
            source.report_key(Code::NoEffect, message, hint);
        }
        if field.value.as_array().is_some_and(|items| items.is_empty()) {
            let message = format!("`{}` is empty", field.path);
            let hint = "list topics or globs, like `[\"orders\", \"db.public.*\"]`";
            field.report(Code::OutOfRange, message, hint);
        }
        let mut include = Vec::new();
        let mut named = Vec::new();
        for (pattern, at) in patterns(&field) {
            // The `*` of a glob is matched as a character, which only another `*` matches.
            if let Some(other) = exclude
                .iter()
                .find(|excluded| excluded.matches(pattern.as_str()))
            {
                let message =
                    format!("`exclude-sources` has `{other}`, so `{pattern}` is never read");
                pipeline.parser.report_with_hint(
                    Code::NoEffect,
                    &at,
                    message,
                    "remove one of them",
                );
            }
            if pattern.as_str().starts_with(KAFKA_PREFIX) {
                let message = format!("source `{pattern}` is reserved for Kafka's internal topics");
                pipeline
                    .parser
                    .report_with_hint(Code::OwnTopic, &at, message, "use another topic");
            }
            let name = pattern.name().map(TopicName::new);
            named.extend(name.map(|name| TopicRef { name, at }));
            include.push(pattern);
        }
        Self {
            named,
            kind: Ok(SourceKind::Many(TopicList { include, exclude })),
        }
    }

    /// Treats `source` as `sources` with that one name.
    pub(crate) fn make_list(&mut self) {
        if let Ok(SourceKind::One(topic)) = &self.kind {
            let include = vec![TopicPattern::new(topic.as_str())];
            let exclude = Vec::new();
            self.kind = Ok(SourceKind::Many(TopicList { include, exclude }));
        }
    }

    /// Returns `None` without `sources`.
    pub(crate) const fn list(&self) -> Option<&TopicList> {
        match &self.kind {
            Ok(SourceKind::Many(list)) => Some(list),
            Ok(SourceKind::One(_)) | Err(_) => None,
        }
    }
}

/// Reports a key that needs `sources` in a pipeline without it.
pub(crate) fn report_unused(field: Option<Field<'_>>) {
    if let Some(field) = field {
        let message = format!("`{}` has no effect without `sources`", field.path);
        field.report_key(Code::NoEffect, message, "remove it");
    }
}

/// The group that stores how far the sources of the pipeline with this `group` are copied.
pub(crate) fn group_of(group: &str) -> String {
    format!("{group}.sources")
}

/// Returns the settings without the reserved topics, which [`reserve`] adds.
pub(crate) fn settings(
    list: TopicList,
    input: &InputTopic,
    group: &str,
    policy: &Policy,
) -> Sources {
    let tenants = policy.tenants.as_ref();
    let by_key = policy.order.key == OrderKey::Record
        && !tenants.is_some_and(|limits| limits.is_partitioned);
    Sources {
        list,
        reserved: BTreeSet::new(),
        group: group_of(group),
        partitions: input.partitions,
        retention: input.retention,
        placement: if policy.consumer.is_some() {
            Placement::Failure
        } else if by_key {
            Placement::Key
        } else {
            Placement::SourcePartition
        },
    }
}

/// Keeps each pipeline's globs from matching its outputs and the internal topics of the app.
pub(crate) fn reserve(pipelines: &mut [Pipeline], shared: [&OwnTopic; 3]) {
    let mut internal = BTreeSet::from(shared.map(|topic| topic.name.clone()));
    for pipeline in pipelines.iter() {
        let tiers = [&pipeline.tiers, &pipeline.retired, &pipeline.drained];
        let tiers = tiers.into_iter().flatten().map(|tier| &tier.topic);
        let Pipeline {
            dead_letter,
            state,
            control,
            replay,
            cases,
            ..
        } = pipeline;
        let own = tiers.chain([dead_letter, state, control, replay, cases]);
        internal.extend(own.map(|topic| topic.name.clone()));
        internal.extend(pipeline.input().map(|topic| topic.name));
    }
    for pipeline in pipelines {
        let outputs = BTreeSet::from_iter(pipeline.policy.output_topics().cloned());
        if let Some(sources) = &mut pipeline.policy.sources {
            Arc::make_mut(sources).reserved = &internal | &outputs;
        }
    }
}

/// The valid entries of a list, each with its position.
fn patterns(field: &Field<'_>) -> Vec<(TopicPattern, ByteRange)> {
    let pattern = |item: &Field<'_>| {
        let resolved = item.resolved().ok()?;
        let text = &resolved.text;
        let Some(wrong) = topic_name_error(&text.replace('*', "x")) else {
            return Some((TopicPattern::new(text), resolved.at));
        };
        let hint = if text.contains(['^', '$', '\\', '(', '[', '{', '|', '+', '?']) {
            "regular expressions are not supported: `*` stands for any characters, and a dot is a dot, as in `db.public.*`"
        } else {
            "write each topic or glob as its own item, like `[\"orders\", \"db.public.*\"]`"
        };
        let message = format!("{resolved} is neither a topic name nor a glob: {wrong}");
        resolved.report(Code::BadTopicName, message, hint);
        None
    };
    let items = field.one_or_more();
    items.iter().filter_map(pattern).collect()
}

pub(crate) const SOURCE: Key<TopicRef> = key(
    "source",
    &TOPIC,
    "The topic to consume. Required without `sources`.",
);

pub(crate) const SOURCES: Key = key(
    "sources",
    &Shape::OneOrMore(&Shape::Text),
    "[Several topics](#several-sources) to consume instead of `source`: names, or globs in which `*` stands for any characters.",
);

pub(crate) const EXCLUDE_SOURCES: Setting<Vec<(TopicPattern, ByteRange)>> = key(
    "exclude-sources",
    &Parsed(Shape::OneOrMore(&Shape::Text), |field| Ok(patterns(field))),
    "Names or globs of topics that `sources` does not match. Default: {default}.",
)
.with_default("[]");
