//! Describes how a pipeline polls its jobs.

use serde_json::{Value, json};

use super::redact_query;
use redrive_core::failure::rule::Condition;
use redrive_core::time::format_duration;
use redrive_topology::config::PipelineConfig;

pub(super) fn describe(config: &PipelineConfig) -> Vec<(&'static str, String)> {
    let policy = &config.pipeline.policy;
    let (Some(accepted), Some(limits), Some(interval)) = (
        &config.accepted,
        policy.jobs,
        policy.schedule.delays.first(),
    ) else {
        return Vec::new();
    };
    let place = accepted
        .poll
        .as_deref()
        .map_or_else(|| "its Location".to_owned(), redact_query);
    let [interval, deadline] = [*interval, policy.deadline].map(format_duration);
    let with = |built_in: &str, rules: &[Condition]| {
        let all = [built_in.to_owned()]
            .into_iter()
            .chain(rules.iter().map(describe_rule));
        all.collect::<Vec<_>>().join("; ")
    };
    let most = limits.max_open;
    let mut lines = vec![
        (
            "jobs",
            format!("a 202 opens one; at most {most} open, divided among the partitions"),
        ),
        (
            "polls",
            format!("GET {place} every {interval} or after Retry-After, for up to {deadline}"),
        ),
        ("running", with("202", &accepted.running)),
        ("failed", with("400, 422", &accepted.failed)),
    ];
    if accepted.reads_code() && accepted.running.is_empty() {
        let warning = "`accepted` has no `running` rule, so a 200 for a job that still runs is its success; list those states in `running`";
        lines.push(("warning", warning.to_owned()));
    }
    lines
}

pub(super) fn to_json(config: &PipelineConfig) -> Option<Value> {
    let accepted = config.accepted.as_ref()?;
    let rules = |rules: &[Condition]| rules.iter().map(describe_rule).collect::<Vec<_>>();
    Some(json!({
        "poll": redact_query(accepted.poll.as_deref().unwrap_or("location")),
        "max_open": config.pipeline.policy.jobs?.max_open,
        "code": accepted.code.as_ref().map(|pointer| pointer.as_str()),
        "running": rules(&accepted.running),
        "failed": rules(&accepted.failed),
    }))
}

fn describe_rule(when: &Condition) -> String {
    let statuses = when.status.iter().map(|range| match range.start() {
        only if only == range.end() => only.to_string(),
        first => format!("{}xx", first / 100),
    });
    let mut text = statuses.collect::<Vec<_>>().join(", ");
    if text.is_empty() {
        text.push_str("2xx");
    }
    if !when.code.is_empty() {
        text = format!("{text} with code {}", when.code.join(", "));
    }
    text
}
