//! The copies of records that may still have been waiting: in a tier, in the replay topic, held or
//! deferred. None is resumed. The source record is read again, or the copy becomes a dead letter.

use std::collections::BTreeSet;

use super::mirror::{Mirror, entry_of};
use super::results::{Results, hash};
use crate::record::{parsed, text};
use redrive_core::config::policy::Policy;
use redrive_core::operator::case::CaseId;
use redrive_core::record::Record;
use redrive_core::record::headers::held_fate::HeldFate;
use redrive_core::record::headers::{self, Payload, input, name};
use redrive_core::record::position::{Offset, Partition};
use redrive_core::record::replay::ReplayKind;
use redrive_core::state::StateEntry;
use redrive_core::state::deferred::read_body;
use redrive_core::time::Timestamp;
use redrive_kafka::client::error::OpsError;

/// Passes each copy to `take`, unless it was consumed and was due before the cut.
pub(super) fn each(
    mirror: &Mirror<'_>,
    mut take: impl FnMut(Partition, Record),
) -> Result<(), OpsError> {
    let lanes = mirror.lanes.iter();
    for lane in lanes.filter(|lane| !["source", "control"].contains(&lane.name.as_str())) {
        // The write log has no times for the replay lane, nor for the commits of an older version.
        let has_cut =
            |task: &Partition| lane.name != "replay" && mirror.write_log_of(lane, *task).is_some();
        let with_cut = BTreeSet::from_iter(lane.offsets.keys().copied().filter(has_cut));
        mirror.each(&lane.topic, None, |task, record| {
            let cut = if mirror.since.is_some() || with_cut.contains(&task) {
                mirror.cut(task)
            } else {
                None
            };
            let due = parsed(&record, &name::DUE).map_or(record.timestamp, Timestamp::from_millis);
            let is_unread = lane
                .offsets
                .get(&task)
                .is_some_and(|(next, _)| record.offset >= *next);
            if is_unread || !cut.is_some_and(|cut| cut.covers_retry(due, record.timestamp)) {
                take(task, record);
            }
        })?;
    }
    for task in mirror.source().iter().map(|log| log.partition) {
        let entries = mirror.entries(task).chain(mirror.released(task));
        for copy in entries.filter_map(|(_, record)| in_entry(record)) {
            take(task, copy);
        }
    }
    Ok(())
}

/// The held or deferred record that a state entry stores.
pub(super) fn in_entry(record: &Record) -> Option<Record> {
    let entry = entry_of(record)?;
    if let StateEntry::Held {
        held: Some(held), ..
    } = entry
    {
        let copy = held.record(record.offset, record.timestamp, record.headers.clone());
        Some(with_payload_ref(copy))
    } else if matches!(entry, StateEntry::Deferred(_)) {
        read_body(record.clone())
    } else {
        None
    }
}

/// Marks a record that is held without its value, so that it is not taken for a tombstone.
fn with_payload_ref(mut held: Record) -> Record {
    if held.value.is_none()
        && let Ok(envelope) = headers::read_held(&held)
        && let Some(HeldFate::DeadLetter {
            payload: Payload::AtOrigin,
            ..
        }) = HeldFate::of(&envelope)
    {
        held.headers = headers::with_payload_ref(held.headers, &envelope.origin);
    }
    held
}

/// The timestamp of a copy's source record.
pub(super) fn origin_timestamp(copy: &Record) -> Option<Timestamp> {
    parsed(copy, &name::ORIGIN_TIMESTAMP).map(Timestamp::from_millis)
}

/// The offset of a copy's source record on the old cluster.
pub(super) fn origin_offset(copy: &Record) -> Option<Offset> {
    parsed(copy, &name::ORIGIN_OFFSET).map(Offset)
}

/// Matches a copy with its source record, whatever their ids are. It is one of that record's
/// [`contents`].
pub(super) fn content(policy: &Policy, copy: &Record, written: Timestamp) -> u128 {
    let [whole, reference] = contents(policy, copy, written);
    text(copy, &name::PAYLOAD_REF).map_or(whole, |_| reference)
}

/// The [`content`] of a copy that shows the timestamp of its record.
pub(super) fn content_of(policy: &Policy, copy: &Record) -> Option<u128> {
    Some(content(policy, copy, origin_timestamp(copy)?))
}

/// What a copy of a source record has: with the value, and by reference.
pub(super) fn contents(policy: &Policy, record: &Record, written: Timestamp) -> [u128; 2] {
    let time = written.as_millis().to_be_bytes();
    let topic = policy
        .sources
        .as_ref()
        .and_then(|_| input::topic_in(&record.headers));
    let key = record.key.as_deref();
    let value = record.value.as_deref();
    let topic = topic.map(str::as_bytes);
    [
        hash(&[topic, Some(&time), key, value]),
        hash(&[topic, Some(&time), key]),
    ]
}

/// Whether an operator has submitted the copy.
pub(super) fn is_replay(copy: &Record) -> bool {
    text(copy, &name::REPLAY_ID).is_some()
}

/// Whether a replay without a result would be lost. It is not if an operator can send it again from
/// its case or from the source, or if its case was closed without a call.
pub(super) fn is_lost_replay(copy: &Record, results: &Results) -> bool {
    let has_id = text(copy, &name::EVENT_ID).is_some();
    has_id
        && match parsed::<CaseId>(copy, &name::CASE) {
            Some(id) => !results.cases.contains_key(&id) || results.recently_ended.contains(&id),
            None => parsed(copy, &name::ERRAND) == Some(ReplayKind::Import),
        }
}
