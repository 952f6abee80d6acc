//! Detects topic collisions and cycles between pipelines.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::code::Code;
use crate::limits;
use crate::name::TopicRef;
use crate::parser::Parser;
use crate::pipeline::PipelineDraft;
use crate::topics::AppTopics;
use redrive_core::config::sources::{CANARY, app_of_internal};
use redrive_core::record::position::TopicName;

/// Reports conflicts between pipelines, and between the topics of one pipeline.
pub(crate) fn check(
    parser: &Parser<'_>,
    drafts: &[PipelineDraft],
    app: Option<(&AppTopics, &str)>,
) {
    if let Some((shared, app)) = app {
        check_undeclared(parser, drafts, app);
        check_shared(parser, drafts, &shared.audit.name, "the audit log");
        check_shared(parser, drafts, &shared.bulletins.name, "worker heartbeats");
        check_shared(parser, drafts, &shared.jobs.name, "replay progress");
    }
    let owners = check_own(parser, drafts);
    for draft in drafts {
        check_use(parser, draft, &owners);
    }
    check_cycles(parser, drafts);
    check_return_topics(parser, drafts);
    let members: Vec<_> = drafts
        .iter()
        .filter_map(|draft| draft.member.as_ref())
        .collect();
    limits::check_groups(parser, &members);
}

/// Kafka refuses a topic whose name differs from another only by `.` and `_`
/// (`org.apache.kafka.common.internals.Topic`): their metrics would collide.
fn metric_name(topic: &TopicName) -> String {
    topic.as_str().replace('.', "_")
}

/// Reports pipelines that use the app-level topic `shared`. `what` describes its contents.
fn check_shared(parser: &Parser<'_>, drafts: &[PipelineDraft], shared: &TopicName, what: &str) {
    for draft in drafts {
        let written = draft.written().map(|(_, topic)| topic);
        let used = draft.own.iter().chain(&draft.source.named).chain(written);
        for topic in used.filter(|topic| metric_name(&topic.name) == metric_name(shared)) {
            let message = format!(
                "topic `{}` of pipeline `{}` is where redrive writes {what}",
                topic.name, draft.name
            );
            let hint = "only redrive writes it: use another topic";
            parser.report_with_hint(Code::OwnTopic, &topic.at, message, hint);
        }
    }
}

/// Reports entries of `sources` that are topics of the canary, or of a tier that was removed.
fn check_undeclared(parser: &Parser<'_>, drafts: &[PipelineDraft], app: &str) {
    let with_sources = drafts.iter().filter(|draft| draft.source.list().is_some());
    for TopicRef { name, at } in with_sources.flat_map(|draft| &draft.source.named) {
        let owner = name.as_str().split('.').nth(1).unwrap_or_default();
        let is_declared = |draft: &PipelineDraft| draft.own.iter().any(|own| own.name == *name);
        if app_of_internal(name.as_str()) == Some(app)
            && (owner == CANARY || drafts.iter().any(|draft| draft.stored_name == owner))
            && !drafts.iter().any(is_declared)
        {
            let message = format!("source `{name}` is reserved for pipeline `{owner}`");
            let hint = "internal topics cannot be shared: use another topic";
            parser.report_with_hint(Code::OwnTopic, at, message, hint);
        }
    }
}

/// Reports collisions between internal topics, and returns the owner of each.
fn check_own<'a>(
    parser: &Parser<'_>,
    drafts: &'a [PipelineDraft],
) -> BTreeMap<String, &'a PipelineDraft> {
    let mut owners: BTreeMap<String, (&PipelineDraft, &TopicRef)> = BTreeMap::new();
    for draft in drafts {
        for topic in &draft.own {
            let Some((owner, first)) = owners.insert(metric_name(&topic.name), (draft, topic))
            else {
                continue;
            };
            let other = if owner.name == draft.name {
                "another topic of the same pipeline".to_owned()
            } else {
                format!("a topic of pipeline `{}`", owner.name)
            };
            let same = if first.name == topic.name {
                format!("is {other} too")
            } else {
                format!(
                    "collides with `{}`, {other}: Kafka treats `.` and `_` as equal",
                    first.name
                )
            };
            let message = format!("topic `{}` of pipeline `{}` {same}", topic.name, draft.name);
            let hint = "internal topics cannot be shared: change `topics.names`";
            parser.report_with_hint(Code::TopicCollision, &topic.at, message, hint);
        }
    }
    owners
        .into_iter()
        .map(|(name, (owner, _))| (name, owner))
        .collect()
}

/// Checks that no source or output is an internal topic, and that they differ from each other.
fn check_use(
    parser: &Parser<'_>,
    draft: &PipelineDraft,
    owners: &BTreeMap<String, &PipelineDraft>,
) {
    let sources = &draft.source.named;
    let used = sources.iter().map(|topic| ("source", topic));
    let used = used.chain(draft.written());
    for (role, topic) in used {
        if let Some(owner) = owners.get(&metric_name(&topic.name)) {
            let message = format!(
                "{role} `{}` is an internal topic of pipeline `{}`",
                topic.name, owner.name
            );
            let hint = "internal topics cannot be shared: use another topic";
            parser.report_with_hint(Code::OwnTopic, &topic.at, message, hint);
        }
    }
    let back = |topic: &TopicRef| sources.iter().any(|source| source.name == topic.name);
    for (role, topic) in draft.written().filter(|(_, topic)| back(topic)) {
        let message = format!("{role} `{}` is the source of the same pipeline", topic.name);
        let hint = "records would loop forever: write to another topic";
        parser.report_with_hint(Code::OutputIsSource, &topic.at, message, hint);
    }
    for stale in draft
        .stale_output
        .iter()
        .filter(|stale| draft.outputs.iter().any(|output| output.name == stale.name))
    {
        let message = format!(
            "stale output `{}` is an output of the same pipeline",
            stale.name
        );
        let hint = "stale values would overwrite newer ones there: write them to another topic";
        parser.report_with_hint(Code::StaleIsOutput, &stale.at, message, hint);
    }
}

/// Reports a `return-to` of two pipelines. Each would take the other's returns for its own.
fn check_return_topics(parser: &Parser<'_>, drafts: &[PipelineDraft]) {
    let mut owners = BTreeMap::new();
    for draft in drafts.iter().filter(|draft| draft.has_consumer) {
        for TopicRef { name, at } in &draft.outputs {
            if let Some(other) = owners.insert(name, &draft.name) {
                let message = format!(
                    "pipelines `{other}` and `{}` both return records to `{name}`",
                    draft.name
                );
                let hint =
                    "give each its own `return-to`, or list both failure topics in one pipeline";
                parser.report_with_hint(Code::TopicCollision, at, message, hint);
            }
        }
    }
}

/// Reports each cycle once, at its first pipeline.
fn check_cycles(parser: &Parser<'_>, drafts: &[PipelineDraft]) {
    for (index, first) in drafts.iter().enumerate() {
        let rest = drafts.get(index..).unwrap_or_default();
        let Some((path, output)) = find_cycle(first, rest) else {
            continue;
        };
        let message = format!("pipelines form a cycle: {path}");
        let hint = "write to a topic that none of these pipelines reads";
        parser.report_with_hint(Code::TopicCycle, &output.at, message, hint);
    }
}

/// Finds the shortest path from a pipeline back to its own source through at least one other
/// pipeline of `rest`. Returns the path and its first output.
fn find_cycle<'a>(
    first: &'a PipelineDraft,
    rest: &'a [PipelineDraft],
) -> Option<(String, &'a TopicRef)> {
    let mut seen = BTreeSet::new();
    let mut open = VecDeque::new();
    for (_, output) in first.written() {
        open.push_back((
            format!("`{}` → `{}`", first.name, output.name),
            output,
            &output.name,
        ));
    }
    while let Some((path, output, topic)) = open.pop_front() {
        if first.reads(topic) {
            return Some((format!("{path} → `{}`", first.name), output));
        }
        if !seen.insert(topic.as_str()) {
            continue;
        }
        for draft in rest.iter().filter(|draft| draft.reads(topic)) {
            for (_, next) in draft.written() {
                open.push_back((
                    format!("{path} → `{}` → `{}`", draft.name, next.name),
                    output,
                    &next.name,
                ));
            }
        }
    }
    None
}
