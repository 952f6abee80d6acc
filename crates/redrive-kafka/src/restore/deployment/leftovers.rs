//! Finds the topics of an app's pipelines that the topology does not have.

use std::fmt;

use serde::Serialize;

use crate::client::config::Isolation;
use crate::client::error::OpsError;
use crate::reader::range_reader::RangeReader;
use redrive_core::config::sources::CANARY;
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

/// A pipeline is recognised by the default name of its control topic.
pub(super) fn find(topology: &Topology) -> Result<Vec<Leftover>, OpsError> {
    let Some(any) = topology.pipelines.first() else {
        return Ok(Vec::new());
    };
    let reader =
        |pipeline: &Pipeline| RangeReader::open(&topology.kafka, pipeline, Isolation::Uncommitted);
    let names = reader(any)?.topic_names()?;
    let prefix = format!("{}.", topology.app);
    let is_declared = |topic: &str, group: &str| {
        let mut pipelines = topology.pipelines.iter();
        pipelines.any(|pipeline| pipeline.group == group || pipeline.control.name.as_str() == topic)
    };
    let mut leftovers = Vec::new();
    for control in &names {
        let group = control.strip_suffix(".control").unwrap_or_default();
        let pipeline = group.strip_prefix(&prefix);
        let pipeline = pipeline.filter(|name| !name.contains('.') && *name != CANARY);
        let Some(pipeline) = pipeline else {
            continue;
        };
        if is_declared(control, group) {
            continue;
        }
        let mut removed = any.clone();
        group.clone_into(&mut removed.group);
        let reader = reader(&removed)?;
        let mut topics = Vec::new();
        for topic in &names {
            let Some(role) = topic
                .strip_prefix(group)
                .and_then(|rest| rest.strip_prefix('.'))
            else {
                continue;
            };
            let has_work = role.starts_with("retry.") || ["replay", "input", "dlq"].contains(&role);
            if has_work || ["control", "state", "cases"].contains(&role) {
                let records = has_work.then(|| unread(&reader, &TopicName::new(topic)));
                topics.push(LeftoverTopic {
                    topic: topic.clone(),
                    records: records.transpose()?,
                });
            }
        }
        leftovers.push(Leftover {
            pipeline: pipeline.to_owned(),
            group: group.to_owned(),
            topics,
        });
    }
    Ok(leftovers)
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
