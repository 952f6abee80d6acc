//! The reasons why a failover cannot be planned or carried out, each with what the operator can change.

use super::FailoverRequest;
use super::liveness::is_mirrormakers;
use super::mirror::Mirror;
use crate::client::PipelineClient;
use crate::lag::task_list::named;
use redrive_core::config::options::DefaultId;
use redrive_core::record::position::{Offset, TopicName};
use redrive_kafka::client::error::OpsError;
use redrive_kafka::operator::group_info::GroupInfo;

pub(super) const SINCE_HINT: &str = "hint: pass --since, such as `1h`, with a time before which all records were finished and mirrored";

pub(super) const NO_MIRROR: &str = "the pipeline's positions belong to this cluster, so it is no mirror, or has failed over already\n\
    hint: check `bootstrap`; after a drill, delete the pipeline's topics and group here, and mirror them again";

pub(super) fn before_plan(mirror: &Mirror<'_>, request: &FailoverRequest) -> Vec<String> {
    let pipeline = &mirror.client.pipeline;
    if let Some(refusal) = other_names(mirror) {
        return vec![refusal];
    }
    let mut refusals = Vec::new();
    if pipeline.policy.default_id == DefaultId::Origin && !request.keep_origin_ids {
        refusals.push(
            "the default ids are offsets, so new records would take ids that the old cluster has used\n\
             hint: set `identity.default-id = \"content\"` for this cluster, and pass --since; if the mirror keeps \
             offsets, pass --offsets-preserved --keep-origin-ids, and set it only after the catch-up"
                .to_owned(),
        );
    }
    if pipeline.policy.sources.is_some() && mirror.source().is_empty() {
        refusals.push(format!(
            "the input topic `{}` is missing\nhint: run `redrive topics apply`",
            pipeline.source
        ));
    }
    if request.since.is_none() && !mirror.has_state() {
        refusals.push(format!(
            "the mirror has no state of the pipeline\n{SINCE_HINT}"
        ));
    }
    if request.since.is_none() && mirror.has_local_positions() {
        refusals.push(format!(
            "the mirror has continued after an earlier failover, such as a drill, so its state proves nothing\n{SINCE_HINT}"
        ));
    }
    if mirror.has_unreadable_state() {
        refusals.push(format!(
        "`{}` has entries that cannot be read\nhint: a newer redrive may have written them: run that version",
        pipeline.state.name
    ));
    }
    refusals
}

/// Repeating the whole source could outlast the handler's memory of idempotency keys.
pub(super) fn without_cut(mirror: &Mirror<'_>) -> Option<String> {
    let filled = mirror.source().iter().filter(|log| log.from < log.to);
    let tasks = filled.filter(|log| mirror.cut(log.partition).is_none());
    let tasks = Vec::from_iter(tasks.map(|log| log.partition.0));
    (!tasks.is_empty()).then(|| format!(
        "{}: the mirror does not show which records are finished: retries or held records have expired, or the group's offsets are missing, too old or limited by \
         `offset.metadata.max.bytes`, or are from the first hour after an offset reset or an upgrade from 0.3.0 or earlier\n{SINCE_HINT}",
        named(&tasks)
    ))
}

pub(super) fn still_written(mirror: &Mirror<'_>, topic: &TopicName) -> String {
    let other = if is_mirrormakers(topic.as_str(), &mirror.topic_names) {
        ", or pass --ignore-heartbeats if that is another mirror's topic"
    } else {
        ""
    };
    format!("`{topic}` or its group offsets are still being written\nhint: stop the mirror{other}")
}

pub(super) fn members(client: &PipelineClient) -> Result<Option<String>, OpsError> {
    let pipeline = &client.pipeline;
    let has_members = client.logs.partitions(&pipeline.state.name)?.is_some()
        && GroupInfo::open(&client.topology.kafka, pipeline)?.has_members()?;
    Ok(has_members.then(|| {
        format!(
            "group `{}` has members\n\
             hint: stop all workers; a killed or static one remains a member until its session times out",
            pipeline.group
        )
    }))
}

/// Whether the mirrored records are in other topics than those of the topology.
fn other_names(mirror: &Mirror<'_>) -> Option<String> {
    let pipeline = &mirror.client.pipeline;
    let has_sources = pipeline.policy.sources.is_some();
    let is_empty = |topic: &TopicName| mirror.log(topic).iter().all(|log| log.to == Offset(0));
    let has_no_records =
        is_empty(&pipeline.source) && mirror.copied_logs().all(|(topic, _)| is_empty(topic));
    let is_wanted = |name: &str| {
        let is_source = match &pipeline.policy.sources {
            Some(sources) => sources.matches(name),
            None => name == pipeline.source.as_str(),
        };
        name == pipeline.state.name.as_str() || is_source && has_no_records
    };
    let prefixed = || {
        mirror.topic_names.iter().find_map(|name| {
            let mut splits = name.match_indices('.').map(|(at, _)| name.split_at(at + 1));
            splits
                .find(|(_, rest)| is_wanted(rest))
                .map(|(prefix, _)| (name, prefix))
        })
    };
    if !mirror.has_state()
        && let Some((name, prefix)) = prefixed()
    {
        let source = (!has_sources).then(|| {
            let source = pipeline.source.as_str();
            format!(
                " and `source = \"{prefix}{}\"`",
                source.strip_prefix(prefix).unwrap_or(source)
            )
        });
        return Some(format!(
            "the mirror renames topics, as `{name}` shows\nhint: set `topics.prefix = \"{prefix}\"`{} for this cluster",
            source.unwrap_or_default()
        ));
    }
    let old = mirror
        .old_sources()
        .find(|old| !pipeline.source.as_str().ends_with(old.as_str()));
    let prefix = pipeline.topic_prefix();
    let unprefixed = mirror.old_sources().find(|old| {
        *old == pipeline.source
            && mirror.topic_names.contains(&format!("{prefix}{old}"))
            && !prefix.is_empty()
    });
    old.or(unprefixed).map(|old| format!(
        "the mirrored state is that of the source `{old}`\nhint: set `source` to the mirror's copy of that topic"
    ))
}
