//! The deferred records that wait for a failing destination. They are not picked until they are
//! recalled, and so neither are the later records of their keys.
//!
//! This is not stored. A new owner loads such records, and postpones them again without a write.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::record::position::Offset;

use crate::call::DestinationId;

/// A position in a B-tree whose nodes are half full.
const BYTES_PER_RECORD: usize = 20;

#[derive(Debug, Default)]
pub(crate) struct Postponed(BTreeMap<DestinationId, BTreeSet<Offset>>);

impl Postponed {
    pub(crate) fn insert(&mut self, position: Offset, to: DestinationId) {
        self.0.entry(to).or_default().insert(position);
    }

    pub(crate) fn has_any(&self, to: DestinationId) -> bool {
        self.0
            .get(&to)
            .is_some_and(|positions| !positions.is_empty())
    }

    pub(super) fn take_newest(&mut self, to: DestinationId) -> Option<Offset> {
        self.0.get_mut(&to)?.pop_last()
    }

    pub(super) fn contains(&self, position: Offset) -> bool {
        self.0
            .values()
            .any(|positions| positions.contains(&position))
    }

    pub(super) fn remove(&mut self, position: Offset) {
        for positions in self.0.values_mut() {
            positions.remove(&position);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.0.values().map(BTreeSet::len).sum()
    }

    pub(super) fn bytes(&self) -> usize {
        self.len() * BYTES_PER_RECORD
    }
}
