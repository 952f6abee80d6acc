//! Describes `handler.consumer`, and what the consumer must do.

use serde_json::{Value, json};

use crate::cli::check::lines::Lines;
use redrive_topology::model::{Pipeline, Start};

pub(super) fn describe_handler(pipeline: &Pipeline) -> Option<String> {
    let consumer = pipeline.policy.consumer.as_ref()?;
    Some(format!("your own consumer, in group {}", consumer.group))
}

pub(super) fn describe(pipeline: &Pipeline, lines: &mut Lines) {
    let Some(topic) = pipeline.policy.return_to() else {
        return;
    };
    let duties = [
        format!(
            "the consumer must subscribe to {topic} with `isolation.level=read_committed`, or it gets aborted returns too"
        ),
        format!("`sources` must also match the topic that gets its failures of {topic}"),
    ];
    lines.add("return-to", topic);
    lines.add_each("note", duties);
    if pipeline.start == Start::Earliest && !pipeline.tiers.is_empty() {
        let warning = "`start = \"earliest\"` returns every old failure to the consumer";
        lines.add("warning", warning);
    }
}

pub(super) fn to_json(pipeline: &Pipeline) -> Option<Value> {
    let consumer = pipeline.policy.consumer.as_ref()?;
    let topic = pipeline.policy.return_to()?;
    Some(
        json!({ "group": consumer.group, "return_to": topic.as_str(), "isolation_level": "read_committed" }),
    )
}
