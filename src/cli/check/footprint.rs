//! The number of internal topics and partitions, and warnings about their settings.

use serde_json::{Value, json};

use crate::cli::BadInput;
use crate::cli::per_pipeline::{Numbers, PerPipeline};
use redrive_ops::topics::{OwnTopics, own_topics};
use redrive_topology::model::{Pipeline, Topology};

pub(super) struct TopicSummary {
    /// For the given partition counts, or else for sources with one partition.
    own: OwnTopics,
    /// For sources with two partitions, if no counts are given.
    doubled: Option<OwnTopics>,
}

impl TopicSummary {
    pub(super) fn of(topology: &Topology, partitions: &[PerPipeline]) -> Result<Self, BadInput> {
        let with =
            |count: &dyn Fn(&Pipeline) -> Option<usize>| own_topics(topology, count, |_| None);
        let has_source = topology
            .pipelines
            .iter()
            .any(|pipeline| pipeline.policy.sources.is_none());
        if partitions.is_empty() && has_source {
            return Ok(Self {
                own: with(&|_| Some(1)),
                doubled: Some(with(&|_| Some(2))),
            });
        }
        let given = Numbers::partitions(partitions, topology)?;
        Ok(Self {
            own: with(&|pipeline| given.of(pipeline)),
            doubled: None,
        })
    }

    pub(super) fn to_text(&self) -> String {
        let one = self.own.footprint;
        let mut text = match &self.doubled {
            None => format!("\n{one}\n"),
            Some(OwnTopics { footprint: two, .. }) => {
                let formula =
                    |one: usize, two: usize| format!("{}P + {}", two - one, 2 * one - two);
                format!(
                    "\n{} internal topics with {} partitions, {} of them compacted, for P partitions per source\n",
                    one.topics,
                    formula(one.partitions, two.partitions),
                    formula(one.compacted_partitions, two.compacted_partitions),
                )
            }
        };
        for warning in &self.own.warnings {
            text.push_str(&format!("warning: {}: {}\n", warning.topic, warning.text));
        }
        text
    }

    pub(super) fn to_json(&self) -> Value {
        let footprint = self.own.footprint;
        if self.doubled.is_none() {
            json!(footprint)
        } else {
            json!({ "topics": footprint.topics, "partitions": null, "compacted_partitions": null })
        }
    }
}
