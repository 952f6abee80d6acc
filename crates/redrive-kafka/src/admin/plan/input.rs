//! The part of a plan that is about `sources`: the matches, and the size of the input topic.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::admin::TopicDescriptions;
use crate::admin::plan::{
    ACL_HINT, MAX_MESSAGE_BYTES, SettingWarning, TopicDescription, unknown_limit,
};
use crate::admin::topic_spec::{DEFAULT_MAX_MESSAGE_BYTES, TopicKind, TopicSpec};
use redrive_core::config::sources::Sources;
use redrive_core::record::position::TopicName;
use redrive_core::text::count::counted;
use redrive_topology::model::Pipeline;

/// An existing topic that a pipeline's `sources` matches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MatchedSource {
    pub pipeline: String,
    pub topic: String,
    pub partitions: usize,
}

/// The sizes that the topics of a pipeline with `sources` follow.
pub(super) struct InputSize {
    /// The highest `max.message.bytes` of the sources, if any is known.
    pub(super) largest_source: Option<usize>,
    /// The sources as one topic, which the input topic follows.
    pub(super) sources: TopicDescription,
    /// The input topic once the plan is applied, which the other topics follow.
    pub(super) planned: TopicDescription,
}

impl InputSize {
    /// Returns `None` for a pipeline without `sources`.
    pub(super) fn of(
        pipeline: &Pipeline,
        specs: &[TopicSpec],
        found: &TopicDescriptions,
        largest_source: Option<usize>,
    ) -> Option<Self> {
        let configured = configured_partitions(pipeline.policy.sources.as_ref()?);
        let input = specs.iter().find(|spec| spec.topic == pipeline.source)?;
        let TopicKind::Own(spec) = &input.kind else {
            return None;
        };
        let here = found.get(&pipeline.source);
        let partitions = configured.max(here.map_or(0, TopicDescription::partitions));
        let source_limit = largest_source.unwrap_or(DEFAULT_MAX_MESSAGE_BYTES);
        let limit = here.and_then(TopicDescription::max_message_bytes);
        let limit = limit.max(spec.size_limit(source_limit));
        Some(Self {
            largest_source,
            sources: TopicDescription::sized(partitions, source_limit),
            planned: TopicDescription::sized(
                partitions,
                limit.unwrap_or(DEFAULT_MAX_MESSAGE_BYTES),
            ),
        })
    }
}

impl TopicDescription {
    /// Describes a topic of which only the sizes matter.
    pub(crate) fn sized(partitions: usize, max_message_bytes: usize) -> Self {
        Self::Present {
            partitions,
            replicas: 1,
            config: BTreeMap::from([(MAX_MESSAGE_BYTES.to_owned(), max_message_bytes.to_string())]),
        }
    }
}

/// The topics among `found` that a pipeline's `source` or `sources` names.
pub(super) fn sources_of<'a>(
    pipeline: &'a Pipeline,
    found: &'a TopicDescriptions,
) -> impl Iterator<Item = (&'a TopicName, &'a TopicDescription)> {
    found
        .iter()
        .filter(|(topic, _)| match &pipeline.policy.sources {
            Some(sources) => sources.matches(topic.as_str()),
            None => **topic == pipeline.source,
        })
}

/// Returns the existing matches of `sources`, and the warnings about it. One topic's trouble must
/// not stop the others, so none is a refusal.
pub(super) fn inspect(
    pipeline: &Pipeline,
    found: &TopicDescriptions,
) -> (Vec<MatchedSource>, Vec<SettingWarning>) {
    let mut matched = Vec::new();
    let mut warnings = Vec::new();
    let Some(sources) = &pipeline.policy.sources else {
        return (matched, warnings);
    };
    let mut warn = |topic: &str, text: String| {
        let topic = topic.to_owned();
        warnings.push(SettingWarning { topic, text });
    };
    for (topic, description) in sources_of(pipeline, found) {
        let topic = topic.as_str();
        match description {
            TopicDescription::Present { .. } => {}
            TopicDescription::ConfigHidden { detail, .. } => warn(topic, unknown_limit(detail)),
            TopicDescription::Missing => {
                warn(
                    topic,
                    "the source topic does not exist; it is read once it does".to_owned(),
                );
            }
            TopicDescription::Hidden { detail } => warn(
                topic,
                format!(
                    "the source topic cannot be described, so it is not read: {detail}; {ACL_HINT}"
                ),
            ),
        }
        if description.partitions() > 0 {
            matched.push(MatchedSource {
                pipeline: pipeline.name.clone(),
                topic: topic.to_owned(),
                partitions: description.partitions(),
            });
        }
    }
    for glob in sources
        .list
        .include
        .iter()
        .filter(|pattern| pattern.name().is_none())
    {
        if !matched.iter().any(|source| glob.matches(&source.topic)) {
            let text = "matches no topic that this principal may describe";
            warn(glob.as_str(), text.to_owned());
        }
    }
    if let Some(text) = partition_warning(pipeline, configured_partitions(sources), found) {
        warn(pipeline.source.as_str(), text);
    }
    (matched, warnings)
}

fn partition_warning(
    pipeline: &Pipeline,
    configured: usize,
    found: &TopicDescriptions,
) -> Option<String> {
    let count = |topic: &TopicName| found.get(topic).map_or(0, TopicDescription::partitions);
    let input = count(&pipeline.source);
    let state = count(&pipeline.state.name);
    if input == 0 {
        (state != 0 && state != configured).then(|| format!(
            "`topics.partitions` is {configured}, but the pipeline's existing topics have {}; set it to {state}", counted(state, "partition")
        ))
    } else {
        (input > configured).then(|| format!(
            "keeps its {input} partitions, although `topics.partitions` is {configured}: a topic cannot shrink"
        ))
    }
}

fn configured_partitions(sources: &Sources) -> usize {
    usize::try_from(sources.partitions.get()).unwrap_or(usize::MAX)
}
