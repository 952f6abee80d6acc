//! Describes `handler.consumer`, and what the consumer must do.

use serde_json::{Value, json};

use redrive_topology::model::{Pipeline, Start};

pub(super) fn describe_handler(pipeline: &Pipeline) -> Option<String> {
    let consumer = pipeline.policy.consumer.as_ref()?;
    Some(format!("your own consumer, in group {}", consumer.group))
}

pub(super) fn describe(pipeline: &Pipeline) -> Vec<(&'static str, String)> {
    let Some(topic) = pipeline.policy.return_to() else {
        return Vec::new();
    };
    let duties = [
        format!(
            "the consumer must subscribe to {topic} with `isolation.level=read_committed`, or it gets aborted returns too"
        ),
        format!("`sources` must also match the topic that gets its failures of {topic}"),
    ];
    let mut lines = vec![("return-to", topic.to_string())];
    lines.extend(duties.map(|duty| ("note", duty)));
    if pipeline.start == Start::Earliest && !pipeline.tiers.is_empty() {
        let warning = "`start = \"earliest\"` returns every old failure to the consumer";
        lines.push(("warning", warning.to_owned()));
    }
    lines
}

pub(super) fn to_json(pipeline: &Pipeline) -> Option<Value> {
    let (consumer, topic) = pipeline
        .policy
        .consumer
        .as_ref()
        .zip(pipeline.policy.return_to())?;
    Some(
        json!({ "group": consumer.group, "return_to": topic.as_str(), "isolation_level": "read_committed" }),
    )
}
