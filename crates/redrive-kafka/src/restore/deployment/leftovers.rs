//! Finds the topics of an app's pipelines that the topology does not have.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use crate::client::config::Isolation;
use crate::client::error::OpsError;
use crate::concurrent;
use crate::reader::range_reader::RangeReader;
use crate::transaction::stored_topology::stores;
use redrive_core::config::sources::{CANARY, app_of_internal};
use redrive_core::record::position::TopicName;
use redrive_core::text::count::counted;
use redrive_topology::model::{Pipeline, Topology};

/// A pipeline that was removed or renamed, or that another file declares.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Leftover {
    pub pipeline: String,
    pub group: String,
    pub topics: Vec<LeftoverTopic>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LeftoverTopic {
    pub topic: String,
    /// An upper bound of the retries, replays, copies or dead letters in it. It includes transaction
    /// markers. `None` for the other topics.
    pub records: Option<u64>,
}

impl fmt::Display for Leftover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "pipeline `{}` is not in this file, but has topics",
            self.pipeline
        )?;
        let mut separator = ": ";
        for LeftoverTopic { topic, records } in &self.topics {
            if let Some(records @ 1..) = records {
                write!(
                    f,
                    "{separator}up to {} in `{topic}`",
                    counted(records, "record")
                )?;
                separator = ", ";
            }
        }
        Ok(())
    }
}

impl Leftover {
    /// Its topic with this role, such as `state`, if that has a default name.
    pub(super) fn topic(&self, role: &str) -> Option<TopicName> {
        let mut names = self.topics.iter().map(|topic| topic.topic.as_str());
        let name = names.find(|name| self.role_of(name) == Some(role));
        name.map(TopicName::new)
    }

    fn role_of<'a>(&self, topic: &'a str) -> Option<&'a str> {
        let (_, role) = topic.rsplit_once(&format!("{}.", self.group))?;
        Some(role)
    }
}

/// Also counts the records in their topics.
pub(super) fn find(topology: &Topology) -> Result<Vec<Leftover>, OpsError> {
    let Some(any) = topology.pipelines.first() else {
        return Ok(Vec::new());
    };
    let reader =
        |pipeline: &Pipeline| RangeReader::open(&topology.kafka, pipeline, Isolation::Uncommitted);
    let leftovers = among(topology, &reader(any)?.topic_names()?);
    concurrent::try_map(&leftovers, |leftover| {
        let mut removed = any.clone();
        removed.group.clone_from(&leftover.group);
        let reader = reader(&removed)?;
        let mut counted = leftover.clone();
        for LeftoverTopic { topic, records } in &mut counted.topics {
            if !matches!(leftover.role_of(topic), Some("control" | "state" | "cases")) {
                *records = Some(unread(&reader, &TopicName::new(topic))?);
            }
        }
        Ok(counted)
    })
}

/// A pipeline is recognised by the default name of its control topic, or those of two other topics. The
/// names may have a `topics.prefix` that the file still uses.
pub(super) fn among(topology: &Topology, names: &BTreeSet<String>) -> Vec<Leftover> {
    let pipelines = || topology.pipelines.iter();
    let prefixes = BTreeSet::from_iter(pipelines().map(Pipeline::topic_prefix).chain([""]));
    let mut found = BTreeMap::<&str, Vec<LeftoverTopic>>::new();
    let is_declared = |topic: &str| {
        pipelines().any(|pipeline| {
            let lanes = pipeline.policy.topic_lanes();
            let lanes = lanes.map(|lane| pipeline.topic_of(lane));
            lanes
                .chain(stores(pipeline))
                .any(|own| own.as_str() == topic)
        })
    };
    for topic in names {
        let defaults = prefixes
            .iter()
            .filter_map(|prefix| topic.strip_prefix(*prefix));
        for default in defaults {
            let parts = Vec::from_iter(default.splitn(3, '.'));
            if let [_, name, _] = *parts.as_slice()
                && app_of_internal(default) == Some(topology.app.as_str())
                && name != CANARY
                && pipelines().all(|pipeline| pipeline.stored_name() != name)
                && !is_declared(topic)
            {
                found.entry(name).or_default().push(LeftoverTopic {
                    topic: topic.clone(),
                    records: None,
                });
            }
        }
    }
    let leftovers = found.into_iter().map(|(name, topics)| Leftover {
        pipeline: name.to_owned(),
        group: format!("{}.{name}", topology.app),
        topics,
    });
    let is_pipeline =
        |leftover: &Leftover| leftover.topics.len() > 1 || leftover.topic("control").is_some();
    leftovers.filter(is_pipeline).collect()
}

fn unread(reader: &RangeReader, topic: &TopicName) -> Result<u64, OpsError> {
    let logs = reader.bounds(topic)?;
    let offsets = reader.committed(topic, logs.iter().map(|log| log.partition))?;
    let unread = logs.iter().map(|log| {
        let next = offsets.get(&log.partition).map(|(next, _)| *next);
        log.to
            .since(next.map_or(log.from, |next| next.max(log.from)))
    });
    Ok(unread.sum())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    fn found(pipeline: Pipeline, topics: &str) -> Vec<String> {
        let names: BTreeSet<String> = topics.split(' ').map(str::to_owned).collect();
        let leftovers = among(&fixture::topology("unused", pipeline), &names);
        Vec::from_iter(leftovers.into_iter().map(|leftover| leftover.pipeline))
    }

    #[test]
    fn only_the_internal_topics_of_the_same_app_show_a_pipeline() {
        let topics = "t.a.control t.b.state t.b.retry.5s t.c.cases t.p.control t.audit t.jobs \
                      t.redrive-canary.control u.d.control at.e.control t.f.orders t.f.refunds";
        assert_eq!(found(fixture::pipeline("p"), topics), ["a", "b"]);
    }

    #[test]
    fn a_renamed_pipeline_declares_its_first_name_and_not_its_own() {
        let mut pipeline = fixture::pipeline("old");
        pipeline.name = "new".to_owned();
        pipeline.policy.renamed_from = Some("old".to_owned());
        assert_eq!(found(pipeline, "t.old.control t.new.control"), ["new"]);
    }

    #[test]
    fn a_pipeline_is_found_behind_the_prefix_of_another() {
        let mut pipeline = fixture::pipeline("p");
        pipeline.state.name = TopicName::new("main.t.p.state");
        assert_eq!(found(pipeline, "main.t.a.control x.t.b.control"), ["a"]);
    }
}
