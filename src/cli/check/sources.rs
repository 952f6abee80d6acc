//! Describes the topics that a pipeline reads.

use serde_json::{Value, json};

use crate::cli::check::lines::Lines;
use crate::cli::check::own_topic;
use redrive_core::config::sources::{Placement, TopicPattern};
use redrive_core::text::count::counted;
use redrive_core::time::format_duration;
use redrive_topology::model::Pipeline;

pub(super) fn describe(pipeline: &Pipeline, lines: &mut Lines) {
    let (Some(sources), Some(input)) = (&pipeline.policy.sources, pipeline.input()) else {
        return lines.add("source", &pipeline.source);
    };
    let mut list = texts(&sources.list.include).join(", ");
    if !sources.list.exclude.is_empty() {
        list += &format!(", except {}", texts(&sources.list.exclude).join(", "));
    }
    let placement = match sources.placement {
        Placement::Key => "topic and key",
        Placement::SourcePartition => "topic and source partition",
        Placement::Failure => "return or key",
    };
    lines.add(
        "sources",
        list + " (`redrive topics plan` lists the matches)",
    );
    let topic = own_topic(&input);
    let partitions = counted(sources.partitions, "partition");
    let input = format!("{topic}, {partitions}, placed by {placement}");
    lines.add("input", input);
}

pub(super) fn to_json(pipeline: &Pipeline) -> Option<Value> {
    let sources = pipeline.policy.sources.as_ref()?;
    let placement = match sources.placement {
        Placement::Key => "key",
        Placement::SourcePartition => "source-partition",
        Placement::Failure => "return-or-key",
    };
    Some(json!({
        "include": texts(&sources.list.include),
        "exclude": texts(&sources.list.exclude),
        "group": sources.group,
        "input": {
            "topic": pipeline.source.as_str(),
            "partitions": sources.partitions.get(),
            "retention": format_duration(sources.retention),
            "placement": placement,
        },
    }))
}

fn texts(patterns: &[TopicPattern]) -> Vec<&str> {
    patterns.iter().map(TopicPattern::as_str).collect()
}
