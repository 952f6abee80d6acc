//! Describes how a pipeline polls its jobs.

use serde_json::{Value, json};

use super::failure::describe_status;
use crate::cli::check::lines::Lines;
use redrive_core::time::format_duration;
use redrive_topology::model::{JobName, JobRule, Pipeline, Poll, PollUrl};

pub(super) fn describe(pipeline: &Pipeline, lines: &mut Lines) {
    let policy = &pipeline.policy;
    let (Some(accepted), Some(limits), Some(interval)) = (
        pipeline
            .handler
            .http()
            .and_then(|http| http.accepted.as_ref()),
        policy.jobs,
        policy.schedule.delays.first(),
    ) else {
        return;
    };
    let place = if accepted.poll == Poll::default() {
        "its Location".to_owned()
    } else {
        describe_poll(&accepted.poll)
    };
    let [interval, deadline] = [*interval, policy.deadline].map(format_duration);
    let with = |built_in: &str, rules: &[JobRule]| {
        let all = [built_in.to_owned()]
            .into_iter()
            .chain(describe_rules(rules));
        all.collect::<Vec<_>>().join("; ")
    };
    let most = limits.max_open;
    let jobs = format!("a 202 opens one; at most {most} open, divided among the partitions");
    lines.add("jobs", jobs);
    let polls = format!("GET {place} every {interval} or after Retry-After, for up to {deadline}");
    lines.add("polls", polls);
    lines.add("running", with("202", &accepted.running));
    lines.add("failed", with("400, 422", &accepted.failed));
    lines.add("succeeded", describe_rules(&accepted.succeeded).join("; "));
    if !accepted.origins.is_empty() {
        let origins = accepted.origins.join(", ");
        lines.add("origins", format!("{origins}, without credentials"));
    }
}

pub(super) fn to_json(pipeline: &Pipeline) -> Option<Value> {
    let accepted = pipeline.handler.http()?.accepted.as_ref()?;
    Some(json!({
        "poll": describe_poll(&accepted.poll),
        "origins": accepted.origins,
        "max_open": pipeline.policy.jobs?.max_open,
        "code": accepted.code.as_ref().map(|pointer| pointer.as_str()),
        "running": describe_rules(&accepted.running),
        "failed": describe_rules(&accepted.failed),
        "succeeded": describe_rules(&accepted.succeeded),
    }))
}

fn describe_poll(poll: &Poll) -> String {
    let (name, url) = match poll {
        Poll::ByOperation(path) => return path.to_string(),
        Poll::Named(..) if *poll == Poll::default() => return "location".to_owned(),
        Poll::Named(JobName::Header(name), url) => (format!("the header {name}"), url),
        Poll::Named(JobName::Json(place), url) => (format!("the field {place}"), url),
    };
    match url {
        PollUrl::Same => format!("the URL in {name}"),
        PollUrl::OwnServer => format!("the path in {name}"),
        PollUrl::WithId(path) => format!("{path} with {name}"),
    }
}

fn describe_rules(rules: &[JobRule]) -> Vec<String> {
    rules.iter().map(describe_rule).collect()
}

fn describe_rule(JobRule { when, json, exists }: &JobRule) -> String {
    let statuses = when.status.iter().map(describe_status);
    let mut text = statuses.collect::<Vec<_>>().join(", ");
    if text.is_empty() {
        text.push_str("2xx");
    }
    let field = json.as_ref().map_or("code", |pointer| pointer.as_str());
    if !when.code.is_empty() {
        return format!("{text} with {field} {}", when.code.join(", "));
    }
    match exists {
        Some(true) => format!("{text} with {field}"),
        Some(false) => format!("{text} without {field}"),
        None => text,
    }
}
