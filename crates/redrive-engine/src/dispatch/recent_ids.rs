//! Finds source records that share a content id, among those that a worker has read most recently.

use std::collections::{BTreeSet, VecDeque};

use redrive_core::record::content_id::is_content_id;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::{Offset, Origin, Partition};
use redrive_core::state::guard::fingerprint;

/// Equal records have the same timestamp, so they are usually close together. This many take less
/// than 1 MiB.
const CAPACITY: usize = 8_192;

/// The fingerprint of an id, and the position of its record.
type Entry = (u64, Partition, Offset);

#[derive(Debug, Default)]
pub(super) struct RecentIds {
    by_id: BTreeSet<Entry>,
    by_age: VecDeque<Entry>,
}

impl RecentIds {
    /// Adds a source record whose idempotency key is a content id, and returns another one with that
    /// id. Returns `None` for a record that is only read again.
    pub(super) fn add(&mut self, record: &Envelope) -> Option<Origin> {
        let identity = &record.identity;
        let origin = &record.origin;
        let id = identity.event_id.as_deref();
        let id = id.filter(|id| identity.operation_id.is_none() && is_content_id(id))?;
        let hash = fingerprint(Some(id));
        let first = (hash, Partition(i32::MIN), Offset(i64::MIN));
        let other = self.by_id.range(first..).next().copied();
        let entry = (hash, origin.partition, origin.offset);
        if !self.by_id.insert(entry) {
            return None;
        }
        if self.by_age.len() == CAPACITY
            && let Some(oldest) = self.by_age.pop_front()
        {
            self.by_id.remove(&oldest);
        }
        self.by_age.push_back(entry);
        let (_, partition, offset) = other.filter(|(other, ..)| *other == hash)?;
        Some(Origin {
            topic: origin.topic.clone(),
            partition,
            offset,
        })
    }
}
