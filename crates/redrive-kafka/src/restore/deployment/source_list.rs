//! Refuses `sources` in which one topic replaces another that has unread records.
//!
//! A list that only loses a topic is accepted. It asks for that topic not to be read, and the copier's
//! group keeps its offsets.

use std::collections::BTreeSet;

use crate::restore::comparison::{LATEST_REFUSAL, refuse};
use crate::restore::entries::NotRead;
use crate::restore::other_group::OtherGroup;
use redrive_core::record::position::TopicName;
use redrive_core::worker::copier::{LIST_PARTITION, earlier_list};
use redrive_topology::model::{Kafka, Pipeline, Start};

pub(super) fn check(kafka: &Kafka, pipeline: &Pipeline) -> Result<(), NotRead> {
    let Some(sources) = &pipeline.policy.sources else {
        return Ok(());
    };
    let copier = OtherGroup::open(kafka, pipeline, &sources.group)?;
    let input = copier.offsets(|topic| *topic == pipeline.source)?;
    let stored = input.get(&(pipeline.source.clone(), LIST_PARTITION));
    let Some(was_listed) = stored.and_then(|stored| earlier_list(&stored.metadata, &sources.list))
    else {
        return Ok(());
    };
    let is_added = |topic: &TopicName| pipeline.has_source(topic) && !was_listed(topic.as_str());
    let names_another = sources.list.names().any(|name| !was_listed(name));
    if !names_another && copier.places(is_added).is_empty() {
        return Ok(());
    }
    let removed = copier.offsets(|topic| {
        was_listed(topic.as_str()) && !pipeline.has_source(topic) && *topic != pipeline.source
    })?;
    let removed = BTreeSet::from_iter(removed.keys().map(|(topic, _)| topic));
    let abandoned = &pipeline.topics.abandoned;
    let backlog = copier.backlog(|topic| removed.contains(topic) && !abandoned.contains(topic))?;
    if let Some(topic) = backlog.unread_topic(kafka, pipeline) {
        return refuse(&format!(
            "another source replaces `{topic}`, which has unread records; list both in `sources` until \
             `redrive lag` shows nothing due, or leave its records with `topics.abandoned = [\"{topic}\"]`"
        ));
    }
    match removed.first() {
        Some(topic) if pipeline.start == Start::Latest && !copier.has_offset(is_added)? => refuse(
            &format!("another source replaces `{topic}`, and {LATEST_REFUSAL}"),
        ),
        Some(_) | None => Ok(()),
    }
}
