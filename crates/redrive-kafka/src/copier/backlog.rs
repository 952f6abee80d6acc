//! Remembers what is left to copy of the topics that were held back, so that the deletion of one
//! is reported as a loss.

use std::collections::BTreeMap;
use std::ops::Range;

use rdkafka::consumer::Consumer;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::metadata::MetadataTopic;

use super::lookup::{self, LogLookup};
use super::{Context, Failure, TIMEOUT};
use crate::client::offsets;
use crate::restore::restorer::BackgroundResult;
use redrive_core::record::position::{Offset, Partition, TopicId, TopicName};
use redrive_core::worker::copier::{Copier, Listed};

#[derive(Default)]
pub(super) struct Backlog {
    id: Option<TopicId>,
    /// From the copier's position to the last known end.
    left: BTreeMap<Partition, Range<Offset>>,
}

/// Follows the copier's positions, which must be committed. Reads the ends of the topics that are
/// newly held, or with `refresh` of all that have a backlog.
pub(super) fn track(context: &mut Context, copier: &Copier, logs: &mut LogLookup, refresh: bool) {
    let backlogs = &mut context.backlogs;
    let mut places = Vec::new();
    let is_new = |name: &&TopicName| {
        !backlogs.contains_key(*name) && copier.positions(name).next().is_some()
    };
    let new = Vec::from_iter(copier.held().filter(is_new).cloned());
    for name in &new {
        backlogs.entry(name.clone()).or_default().id = copier.id_of(name);
    }
    for name in backlogs.keys().filter(|name| refresh || new.contains(name)) {
        places.extend(offsets::places(name, copier.positions(name).count()));
    }
    // If the request fails, the earlier ends remain.
    let found = (!places.is_empty()).then(|| logs.logs(&context.settings, &places).ok());
    for ((name, partition), log) in found.flatten().unwrap_or_default() {
        if let Some(backlog) = backlogs.get_mut(&name) {
            let left = backlog.left.entry(partition).or_insert_with(|| log.clone());
            left.end = left.end.max(log.end);
        }
    }
    backlogs.retain(|name, backlog| {
        for (partition, next) in copier.positions(name) {
            backlog
                .left
                .entry(partition)
                .and_modify(|left| left.start = next);
        }
        // A held topic has an uncopied record. In another, one last offset may be a transaction
        // marker.
        copier.held().any(|held| held == name)
            || backlog
                .left
                .values()
                .any(|range| range.end.since(range.start) > 1)
    });
}

/// Reports the backlogs of the topics that were deleted or recreated.
pub(super) fn report_deleted(
    context: &mut Context,
    consumer: &lookup::Client,
    listed: &BTreeMap<TopicName, Listed>,
) -> Result<(), Failure> {
    let mut deleted = Vec::new();
    for (name, backlog) in &context.backlogs {
        let is_deleted = match listed.get(name) {
            Some(topic) => topic
                .id
                .zip(backlog.id)
                .is_some_and(|(new, old)| new != old),
            None => is_unknown(consumer, name)?,
        };
        if is_deleted {
            deleted.push(name.clone());
        }
    }
    for name in deleted {
        let left = context.backlogs.remove(&name).unwrap_or_default().left;
        let lost = Vec::from_iter(left.into_iter().filter(|(_, range)| !range.is_empty()));
        report_lost(context, &name, &lost);
    }
    Ok(())
}

pub(super) fn report_lost(
    context: &mut Context,
    topic: &TopicName,
    lost: &[(Partition, Range<Offset>)],
) {
    let records = lost
        .iter()
        .map(|(_, range)| range.end.since(range.start))
        .sum();
    if records > 0 {
        (context.answer)(BackgroundResult::LostUncopied { records });
    }
    context.log.lost(topic, lost);
}

/// A topic without the ACL Describe is not listed either, but has another error.
fn is_unknown(consumer: &lookup::Client, name: &TopicName) -> Result<bool, Failure> {
    let metadata = consumer.fetch_metadata(Some(name.as_str()), TIMEOUT)?;
    let error = metadata.topics().first().and_then(MetadataTopic::error);
    Ok(error.map(RDKafkaErrorCode::from) == Some(RDKafkaErrorCode::UnknownTopicOrPartition))
}
