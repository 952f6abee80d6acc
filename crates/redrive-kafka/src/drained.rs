//! Tiers that were removed from the retry schedule but whose topics still exist. They are read
//! until empty and never written.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::record::position::TopicName;
use redrive_core::time::format_duration;
use redrive_topology::model::{Cleanup, OwnTopic, Pipeline, Tier, Topology};

/// The tiers to be drained, by pipeline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drained {
    tiers: BTreeMap<String, Vec<Tier>>,
    /// Pairs of an unread topic that has a tier's default name, and the topic that the tier really
    /// uses.
    shadowed: Vec<(TopicName, TopicName)>,
}

impl Drained {
    /// Finds the tier topics among `topics` that are not in their pipeline's retry schedule.
    pub(crate) fn among(topology: &Topology, topics: &BTreeSet<String>) -> Self {
        let mut found = Self::default();
        for pipeline in &topology.pipelines {
            let tiers = found.of_pipeline(pipeline, topics);
            if !tiers.is_empty() {
                found.tiers.insert(pipeline.name.clone(), tiers);
            }
        }
        found
    }

    /// Finds the tiers to drain for one pipeline.
    pub(crate) fn tiers_among(pipeline: &Pipeline, topics: &BTreeSet<String>) -> Vec<Tier> {
        Self::default().of_pipeline(pipeline, topics)
    }

    /// Returns a pipeline's tiers to drain, sorted by delay.
    pub fn of(&self, pipeline: &str) -> &[Tier] {
        self.tiers.get(pipeline).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn shadowed(&self) -> &[(TopicName, TopicName)] {
        &self.shadowed
    }

    fn of_pipeline(&mut self, pipeline: &Pipeline, topics: &BTreeSet<String>) -> Vec<Tier> {
        let named = pipeline
            .retired
            .iter()
            .filter(|tier| topics.contains(tier.topic.name.as_str()));
        let mut tiers: Vec<Tier> = named.cloned().collect();
        for topic in topics {
            let Some(delay) = pipeline.delay_of_tier_topic(topic) else {
                continue;
            };
            let name = TopicName::new(topic);
            match pipeline
                .tiers
                .iter()
                .chain(&pipeline.retired)
                .find(|tier| tier.delay == delay)
            {
                Some(tier) if tier.topic.name == name => {}
                Some(tier) => self.shadowed.push((name, tier.topic.name.clone())),
                None => {
                    let topic = OwnTopic {
                        name,
                        cleanup: Cleanup::Delete(delay),
                    };
                    tiers.push(Tier {
                        label: format!("retry.{}", format_duration(delay)),
                        delay,
                        topic,
                    });
                }
            }
        }
        tiers.sort_by_key(|tier| tier.delay);
        tiers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    fn drained(topics: &[&str]) -> Drained {
        let topology = fixture::topology("unused", fixture::pipeline("p"));
        Drained::among(
            &topology,
            &topics.iter().map(|topic| (*topic).to_owned()).collect(),
        )
    }

    #[test]
    fn a_tier_topic_missing_from_the_schedule_is_drained() {
        let found = drained(&[
            "t.p.retry.5s",
            "t.p.retry.2h",
            "t.p.retry.10m",
            "p.in",
            "t.p.dlq",
        ]);
        let labels: Vec<&str> = found
            .of("p")
            .iter()
            .map(|tier| tier.label.as_str())
            .collect();
        assert_eq!(labels, ["retry.10m", "retry.2h"]);
    }

    #[test]
    fn other_spellings_and_other_pipelines_are_not_drained() {
        assert_eq!(
            drained(&[
                "t.p.retry.60s",
                "t.p.retry.0s",
                "t.p.retry.x",
                "t.q.retry.10m"
            ]),
            Drained::default()
        );
    }

    #[test]
    fn a_tier_that_has_another_topic_shadows_the_one_with_its_name() {
        let mut topology = fixture::topology("unused", fixture::pipeline("p"));
        topology.pipelines[0].tiers[0].topic.name = TopicName::new("governed");
        let found = Drained::among(&topology, &BTreeSet::from(["t.p.retry.5s".to_owned()]));
        assert!(found.of("p").is_empty());
        assert_eq!(
            found.shadowed(),
            [(TopicName::new("t.p.retry.5s"), TopicName::new("governed"))]
        );
    }
}
