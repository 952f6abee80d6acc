//! The topics that a topology requires, and their settings.

use crate::admin::own_topic::OwnSpec;
use crate::drained::Drained;
use redrive_core::record::position::TopicName;
use redrive_topology::model::{OwnTopic, Pipeline, Topology};

/// Allowance for redrive's headers (at most 4 KiB) and Kafka's overhead on top of a source record.
pub(super) const ROOM_FOR_HEADERS: usize = 64 * 1024;
/// The maximum record size in bytes for the topics of requests, responses and audit records.
pub(super) const SMALL_RECORD: usize = 1 << 20;
/// The broker's default `message.max.bytes`.
pub(super) const DEFAULT_MAX_MESSAGE_BYTES: usize = 1_048_588;

/// One topic of one pipeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TopicSpec {
    pub(super) topic: TopicName,
    pub(super) pipeline: String,
    /// The topic's role: `source`, `input`, `output`, `stale-output`, `retry.5s`, `dlq`, `state`, `control`,
    /// `cases`, `replay`, `audit`, `bulletins` or `jobs`.
    pub(super) role: String,
    pub(super) kind: TopicKind,
}

/// Who creates a topic, and with which settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TopicKind {
    /// The user creates it. It must exist.
    Foreign,
    /// A tier that was removed from the retry schedule. Only its partition count follows this
    /// source.
    Drained(TopicName),
    /// redrive creates it.
    Own(OwnSpec),
}

/// The partition count and maximum record size of one of redrive's own topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// The source's partition count, and its record size plus redrive's headers.
    AsSource(TopicName),
    /// The source's partition count, and records up to [`SMALL_RECORD`].
    Small(TopicName),
    /// One partition, and records up to [`SMALL_RECORD`].
    Single,
    /// Like [`Self::Single`], with `LogAppendTime` and short-lived segments.
    Fleeting,
}

impl Shape {
    /// Returns the source topic that determines the partition count.
    pub(super) fn source(&self) -> Option<&TopicName> {
        match self {
            Self::AsSource(source) | Self::Small(source) => Some(source),
            Self::Single | Self::Fleeting => None,
        }
    }
}

/// Lists all topics of a topology by pipeline, including drained tiers. A topic may occur more than
/// once.
pub(super) fn topics(topology: &Topology, drained: &Drained) -> Vec<TopicSpec> {
    let shared = [
        (&topology.audit, "audit", Shape::Single),
        (&topology.bulletins, "bulletins", Shape::Fleeting),
        (&topology.jobs, "jobs", Shape::Single),
    ];
    let shared = shared.into_iter().filter_map(|(topic, role, shape)| {
        let first = topology.pipelines.first()?;
        Some(TopicSpec {
            topic: topic.name.clone(),
            pipeline: String::new(),
            role: role.to_owned(),
            kind: TopicKind::Own(OwnSpec::new(topic, role, shape, &first.topics)),
        })
    });
    topology
        .pipelines
        .iter()
        .flat_map(|pipeline| of_pipeline(pipeline, drained))
        .chain(shared)
        .collect()
}

/// The topics that a pipeline writes.
pub(super) fn written(pipeline: &Pipeline) -> impl Iterator<Item = &TopicName> {
    let others = [&pipeline.dead_letter, &pipeline.state, &pipeline.cases];
    let own = pipeline.tiers.iter().map(|tier| &tier.topic).chain(others);
    own.map(|topic| &topic.name)
        .chain(pipeline.policy.output_topics())
}

fn of_pipeline(pipeline: &Pipeline, drained: &Drained) -> Vec<TopicSpec> {
    let wanted = |topic: &TopicName, role: &str, kind| TopicSpec {
        topic: topic.clone(),
        pipeline: pipeline.name.clone(),
        role: role.to_owned(),
        kind,
    };
    let own = |topic: &OwnTopic, role: &str, shape: fn(TopicName) -> Shape| {
        let spec = OwnSpec::new(
            topic,
            role,
            shape(pipeline.source.clone()),
            &pipeline.topics,
        );
        wanted(&topic.name, role, TopicKind::Own(spec))
    };
    let role = pipeline
        .policy
        .return_to()
        .map_or("output", |_| "return-to");
    let mut all = vec![match pipeline.input() {
        Some(input) => own(&input, "input", Shape::AsSource),
        None => wanted(&pipeline.source, "source", TopicKind::Foreign),
    }];
    all.extend(
        pipeline
            .output()
            .map(|topic| wanted(topic, role, TopicKind::Foreign)),
    );
    all.extend(
        pipeline
            .policy
            .outputs
            .named
            .iter()
            .map(|(name, topic)| wanted(topic, &format!("output {name}"), TopicKind::Foreign)),
    );
    let stale = pipeline.policy.order.stale_output();
    all.extend(stale.map(|topic| wanted(topic, "stale-output", TopicKind::Foreign)));
    all.extend(
        pipeline
            .tiers
            .iter()
            .map(|tier| own(&tier.topic, &tier.label, Shape::AsSource)),
    );
    all.extend(drained.of(&pipeline.name).iter().map(|tier| {
        wanted(
            &tier.topic.name,
            &tier.label,
            TopicKind::Drained(pipeline.source.clone()),
        )
    }));
    all.push(own(&pipeline.dead_letter, "dlq", Shape::AsSource));
    all.push(own(&pipeline.state, "state", Shape::AsSource));
    all.push(own(&pipeline.control, "control", Shape::Small));
    all.push(own(&pipeline.cases, "cases", Shape::Small));
    all.push(own(&pipeline.replay, "replay", Shape::AsSource));
    all
}
