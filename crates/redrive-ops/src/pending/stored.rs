//! Reads the retries, replays and tombstones that are deferred in the state topic.

use std::collections::{BTreeMap, BTreeSet};

use super::{PendingKind, PendingRetry};
use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::error::DlqError;
use redrive_core::record::Record;
use redrive_core::record::headers::name;
use redrive_core::record::position::{Offset, Origin, Partition, TopicName};
use redrive_core::state::deferred::{
    DEFERRED_LANE, SOURCE_LANE, Section, body_position, read_body,
};
use redrive_core::time::Timestamp;

/// Reads only the tasks whose offset metadata may count any. It reads them twice, so that no body
/// stays in memory until it is known to be the last entry of its key. `is_wanted` gets a position.
pub(super) fn scan(
    client: &PipelineClient,
    is_wanted: impl Fn(Partition, Offset) -> bool,
    mut each: impl FnMut(PendingRetry),
) -> Result<(), DlqError> {
    let topic = &client.pipeline.state.name;
    let mut ranges = super::state_ranges(client, |mark| mark.deferred.is_some())?;
    let position_of = |task, entry: &Record| {
        body_position(entry.key.as_deref()?).filter(|position| is_wanted(task, *position))
    };
    let [source, deferred] = [SOURCE_LANE, DEFERRED_LANE].map(TopicName::new);
    let mut last = BTreeMap::new();
    client.logs.read_all(&ranges, |task, entry| {
        match (position_of(task, &entry), &entry.value) {
            (Some(position), Some(_)) => last.insert((task, position), entry.offset),
            (Some(position), None) => last.remove(&(task, position)),
            (None, _) => None,
        };
    })?;
    let tasks: BTreeSet<_> = last.keys().map(|(task, _)| *task).collect();
    ranges.retain(|range| tasks.contains(&range.partition));
    client.logs.read_all(&ranges, |task, entry| {
        let offset = entry.offset;
        let stored_at = entry.timestamp;
        if let Some(position) = position_of(task, &entry)
            && last.get(&(task, position)) == Some(&offset)
            && let Some(record) = read_body(entry)
        {
            let letter = DeadLetter::new(topic, task, Record { offset, ..record });
            let lane = match Section::of(position) {
                Section::Source => &source,
                Section::Front | Section::Back => &deferred,
            };
            each(PendingRetry {
                name: Origin {
                    topic: lane.clone(),
                    partition: task,
                    offset: Section::number(position),
                },
                kind: PendingKind::Deferred,
                due: letter
                    .parsed(&name::DUE)
                    .map_or(stored_at, Timestamp::from_millis),
                letter,
            });
        }
    })?;
    Ok(())
}
