//! The calls that wait for a commit, and the records that they wait for.

use std::collections::BTreeMap;

use redrive_core::record::envelope::DeliveryId;
use redrive_core::state::guard::KeyHash;

use crate::delivery::LaneOffset;

#[derive(Debug, Default)]
pub(crate) struct WaitingCalls {
    /// Records that own their key and have passed the guard.
    records: Vec<(KeyHash, DeliveryId)>,
    /// The settled record that must be committed before the next call of its key.
    predecessors: BTreeMap<KeyHash, LaneOffset>,
    /// The uncommitted records that were evaluated again. In partition order, the commit of a
    /// predecessor can then depend on the record that waits for it.
    pub(crate) reordered: Vec<LaneOffset>,
}

impl WaitingCalls {
    pub(crate) const fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Removes the waiting record of a key.
    pub(crate) fn take(&mut self, key: KeyHash) -> Option<DeliveryId> {
        let index = self.records.iter().position(|(of, _)| *of == key)?;
        Some(self.records.remove(index).1)
    }

    /// The record at this offset is committed, or is no longer settled.
    pub(crate) fn remove_predecessor(&mut self, key: KeyHash, at: LaneOffset) {
        if self.predecessors.get(&key) == Some(&at) {
            self.predecessors.remove(&key);
        }
    }

    pub(crate) fn on_unsettled(&mut self, key: KeyHash, at: LaneOffset) {
        self.remove_predecessor(key, at);
        self.reordered.push(at);
    }

    pub(crate) fn push(&mut self, key: KeyHash, id: DeliveryId) {
        self.records.push((key, id));
    }

    pub(crate) fn take_all(&mut self) -> Vec<(KeyHash, DeliveryId)> {
        std::mem::take(&mut self.records)
    }

    pub(crate) fn predecessor(&self, key: KeyHash) -> Option<&LaneOffset> {
        self.predecessors.get(&key)
    }

    pub(crate) fn set_predecessor(&mut self, key: KeyHash, at: LaneOffset) {
        self.predecessors.insert(key, at);
    }
}
