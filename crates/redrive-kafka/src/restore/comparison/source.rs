//! Refuses another `source`, or another input topic, while that would leave records behind or let new
//! records overtake waiting ones.

use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use super::{Comparison, refuse};
use crate::client::offsets;
use crate::client::raw::{self, DescribedTopic};
use crate::restore::backlog::Backlog;
use crate::restore::committed::{self, Committed};
use crate::restore::entries::{NotRead, RestoredState};
use redrive_core::config::policy::OrderKey;
use redrive_core::record::position::{Lane, Offset, Partition, TopicName};
use redrive_core::state::LanePosition;
use redrive_core::state::commit_mark::{CommitMark, ResumeState};
use redrive_topology::model::Start;

pub(in crate::restore) const LATEST_REFUSAL: &str = "`start = \"latest\"` would skip the records that reach \
    the new topic before the pipeline does; write `start = \"earliest\"`, or the time of the first record \
    to handle";

pub(super) fn check(
    comparison: &Comparison<'_>,
    partition: Partition,
    committed: &Committed,
    state: &RestoredState,
) -> Result<(), NotRead> {
    let pipeline = comparison.pipeline;
    let has_input = pipeline.policy.sources.is_some();
    let key = if has_input {
        "topics.names.input"
    } else {
        "source"
    };
    if state.deferrals.has_other_source(&pipeline.source) {
        return refuse(&format!(
            "`{key}` has changed, but the old topic has deferred records; revert the change until \
             `redrive lag` shows none"
        ));
    }
    let noted = state.positions.get(&pipeline.policy.name_of(Lane::Source));
    let Some(old) = noted.filter(|noted| !pipeline.may_mirror(&pipeline.source, &noted.topic))
    else {
        return Ok(());
    };
    let topic = &old.topic;
    if !pipeline.topics.abandoned.contains(topic)
        && let Some(finding) = unread(comparison, partition, committed, old)?
    {
        return refuse(&format!(
            "`{key}` has changed, but `{topic}` {finding}; keep `{key} = \"{topic}\"` until `redrive lag` \
             shows nothing due, or leave its records with `topics.abandoned = [\"{topic}\"]`"
        ));
    }
    if !has_input && pipeline.start == Start::Latest && !committed.has_offset(Lane::Source) {
        return refuse(&format!("`source` has changed, and {LATEST_REFUSAL}"));
    }
    let order = &pipeline.policy.order;
    let follows_producers = !has_input && order.keeps_state() && order.key != OrderKey::Partition;
    if follows_producers && has_waiting_keys(comparison, partition, state, topic)? {
        return refuse(&format!(
            "`source` has changed, but keys still wait, and the new topic may have their later records in \
             other partitions; keep `source = \"{topic}\"` until `redrive lag` shows nothing waiting and \
             `redrive versions ls --held` lists nothing"
        ));
    }
    Ok(())
}

/// Whether a task that has not changed its source yet has keys that another task could overtake.
fn has_waiting_keys(
    comparison: &Comparison<'_>,
    task: Partition,
    state: &RestoredState,
    old: &TopicName,
) -> Result<bool, KafkaError> {
    let Comparison {
        kafka,
        pipeline,
        client,
        timeout,
        ..
    } = *comparison;
    let described = raw::topics(client, &[&pipeline.source], timeout)?;
    let Some(&DescribedTopic::There {
        partitions: partitions @ 2..,
        ..
    }) = described.first()
    else {
        return Ok(false);
    };
    let mut keys = state.keys.iter();
    if keys.any(|keys| !keys.stops.is_empty() || !keys.held.is_empty()) {
        return Ok(true);
    }
    let changed = committed::marks(client, &pipeline.source, partitions, timeout)?;
    let is_unchanged = |other: &Partition| *other == task || !changed.contains_key(other);
    let mut places = offsets::all_places(client, timeout)?;
    places.retain(|(topic, at)| {
        let mut tiers = pipeline.tiers.iter().chain(&pipeline.retired);
        let is_tier = tiers.any(|tier| tier.topic.name == *topic)
            || pipeline.delay_of_tier_topic(topic.as_str()).is_some();
        is_unchanged(at) && (is_tier || topic == old)
    });
    let (sources, tiers): (Vec<_>, Vec<_>) =
        places.into_iter().partition(|(topic, _)| topic == old);
    let marks = offsets::committed(client, &sources, timeout)?;
    let holds = marks.values().any(|stored| {
        let mark = stored.metadata.parse::<CommitMark>();
        mark.is_ok_and(|mark| matches!(mark.resume, ResumeState::Holding(1..)))
    });
    let retries = Backlog::of(client, &tiers, timeout)?;
    Ok(holds || retries.unread_topic(kafka, pipeline).is_some())
}

/// Why the old topic may still have work. Every task looks at all partitions, so that none changes
/// its source while another one has to return to the old topic.
fn unread(
    comparison: &Comparison<'_>,
    task: Partition,
    committed: &Committed,
    old: &LanePosition,
) -> Result<Option<&'static str>, KafkaError> {
    let Comparison {
        client, timeout, ..
    } = *comparison;
    let described = match raw::topics(client, &[&old.topic], timeout) {
        Err(KafkaError::MetadataFetch(RDKafkaErrorCode::TopicAuthorizationFailed)) => {
            return Ok(Some("cannot be checked without the ACL Describe"));
        }
        described => described?,
    };
    let partitions = match described.first() {
        Some(&DescribedTopic::There { id, partitions })
            if id.zip(old.id).is_none_or(|(now, then)| now == then) =>
        {
            partitions
        }
        // It was deleted, and its records with it.
        Some(_) | None => return Ok(None),
    };
    // If the group has lost its offsets, only its own task knows the position in a partition.
    let fallback = |partition: Partition| {
        if partition == task {
            Some(old.offset)
        } else {
            committed.has_offset(Lane::Control).then_some(Offset(0))
        }
    };
    let places = Vec::from_iter(offsets::places(&old.topic, partitions));
    let backlog = Backlog::with_fallback(client, &places, timeout, fallback)?;
    let unread = backlog.unread_topic(comparison.kafka, comparison.pipeline);
    Ok(unread.and(Some("has unread records")))
}
