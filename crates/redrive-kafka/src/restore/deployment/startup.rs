//! The comparisons that a process makes before it joins any group.
//!
//! They concern a pipeline as a whole, so no task could make them. A refusal ends the process, which
//! also stops a rolling update at its first pod.

use std::collections::BTreeSet;

use super::predecessor::{self, Predecessor};
use super::{ChangeVerdict, Deployment, Leftover, leftovers, source_list};
use crate::admin::VerifyError;
use crate::client::config::Isolation;
use crate::client::error::AdminError;
use crate::concurrent;
use crate::reader::range_reader::RangeReader;
use crate::restore::entries::NotRead;
use crate::restore::other_group::OtherGroup;
use redrive_core::record::position::{Partition, TopicName};
use redrive_topology::model::{Kafka, Pipeline, Topology};

/// For a topology whose topics are complete. `topics` has the names of all that the process may describe.
///
/// Can be retried after [`AdminError::Unreachable`].
pub fn check(topology: &Topology, topics: &BTreeSet<String>) -> Result<(), VerifyError> {
    let kafka = &topology.kafka;
    let leftovers = leftovers::among(topology, topics);
    let refusals = concurrent::try_map(&topology.pipelines, |pipeline| {
        let name = &pipeline.name;
        let mut list = String::new();
        match check_predecessors(kafka, pipeline, &leftovers) {
            Ok(()) => {}
            Err(NotRead::Unusable(text)) => list += &line(name, &text),
            Err(NotRead::Yet(cause)) => return Err(undecided(name, &cause)),
            Err(NotRead::Growing(wait)) => return Err(undecided(name, &wait.to_string())),
            Err(NotRead::Never(error)) => return Err(undecided(name, &error.to_string())),
        }
        // If its group cannot be read, the copier cannot start either, and reports the cause.
        if let Err(NotRead::Unusable(text)) = source_list::check(kafka, pipeline) {
            list += &line(name, &text);
        }
        Ok(list)
    })?;
    let list = refusals.concat();
    if list.is_empty() {
        return Ok(());
    }
    Err(VerifyError::Changed { list })
}

/// Like [`check`], for a caller that has not listed the topics.
pub fn list_and_check(topology: &Topology) -> Result<(), VerifyError> {
    let Some(any) = topology.pipelines.first() else {
        return Ok(());
    };
    let reader = RangeReader::open(&topology.kafka, any, Isolation::Uncommitted);
    match reader.and_then(|reader| reader.topic_names()) {
        Ok(topics) => check(topology, &topics),
        Err(error) => Err(undecided(&any.name, &error.to_string())),
    }
}

/// Topics may be missing because `topics apply` has refused a change. The error then becomes that refusal.
pub fn explain(topology: &Topology, error: VerifyError) -> VerifyError {
    if !matches!(error, VerifyError::Topics { .. }) {
        return error;
    }
    let changes = Deployment::compare(topology).changes.into_iter();
    let refused = changes.filter(|change| change.verdict == ChangeVerdict::Refused);
    let list = String::from_iter(refused.map(|change| line(&change.pipeline, &change.text)));
    if list.is_empty() {
        return error;
    }
    VerifyError::Changed { list }
}

fn check_predecessors(
    kafka: &Kafka,
    pipeline: &Pipeline,
    leftovers: &[Leftover],
) -> Result<(), NotRead> {
    let mut candidates = predecessor::candidates(pipeline, leftovers);
    if !candidates.is_empty() && has_position(kafka, pipeline)? {
        candidates.retain(|old| old.pipeline == pipeline.name);
    }
    for old in candidates {
        if let Some(found) = Predecessor::find(kafka, pipeline, old)? {
            found.check()?;
        }
    }
    Ok(())
}

fn has_position(kafka: &Kafka, pipeline: &Pipeline) -> Result<bool, NotRead> {
    // Every task writes its state as it starts, so this usually spares listing all topics.
    let state = RangeReader::open(kafka, pipeline, Isolation::Uncommitted)
        .and_then(|reader| reader.ranges_of(&pipeline.state.name, &[Partition(0)]));
    if state.iter().flatten().any(|log| log.from < log.to) {
        return Ok(true);
    }
    let is_lane = |topic: &TopicName| [&pipeline.source, &pipeline.control.name].contains(&topic);
    Ok(OtherGroup::open(kafka, pipeline, &pipeline.group)?.has_offset(is_lane)?)
}

fn line(pipeline: &str, text: &str) -> String {
    format!("\n  pipeline `{pipeline}`: {text}")
}

fn undecided(pipeline: &str, cause: &str) -> VerifyError {
    let detail = format!(
        "cannot tell whether pipeline `{pipeline}` continues one that has left the file, which \
         `renamed-from` or `separate-from` would say: {cause}"
    );
    AdminError::Unreachable { detail }.into()
}
