//! Lists the topics that `topics apply` would create on an empty cluster, without a broker.

use serde::Serialize;

use crate::admin::footprint::Footprint;
use crate::admin::plan::{NewTopicSpec, SettingWarning, TopicAction, TopicDescription, TopicPlan};
use crate::admin::topic_spec::DEFAULT_MAX_MESSAGE_BYTES;
use crate::drained::Drained;
use redrive_topology::model::{Pipeline, Topology};

/// The properties of a source topic that redrive's topics follow. With `sources`, only the size
/// limit counts, which is that of the largest source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceSize {
    pub partitions: usize,
    /// `None` assumes Kafka's default.
    pub max_message_bytes: Option<usize>,
}

/// All of redrive's own topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OwnTopics {
    pub topics: Vec<NewTopic>,
    pub footprint: Footprint,
    /// Unsafe overrides.
    pub warnings: Vec<SettingWarning>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NewTopic {
    /// Empty for a topic that all pipelines share.
    pub pipeline: String,
    pub role: String,
    pub topic: String,
    #[serde(flatten)]
    pub spec: NewTopicSpec,
}

impl OwnTopics {
    pub fn of(topology: &Topology, source_of: impl Fn(&Pipeline) -> SourceSize) -> Self {
        let single = topology
            .pipelines
            .iter()
            .filter(|pipeline| pipeline.policy.sources.is_none());
        let sources = single.map(|pipeline| {
            let size = source_of(pipeline);
            let limit = size.max_message_bytes.unwrap_or(DEFAULT_MAX_MESSAGE_BYTES);
            (
                pipeline.source.clone(),
                TopicDescription::sized(size.partitions, limit),
            )
        });
        let largest = |pipeline: &Pipeline| source_of(pipeline).max_message_bytes;
        let plan = TopicPlan::assuming(topology, &Drained::default(), &sources.collect(), largest);
        let topics = plan.steps().iter().cloned().filter_map(|step| {
            let TopicAction::Create(spec) = step.change else {
                return None;
            };
            Some(NewTopic {
                pipeline: step.pipeline,
                role: step.role,
                topic: step.topic,
                spec,
            })
        });
        Self {
            topics: topics.collect(),
            footprint: plan.footprint().unwrap_or_default(),
            warnings: plan.risks().to_vec(),
        }
    }
}
