//! A histogram of the timestamps of held records, which gives the oldest without a search.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use redrive_core::time::Timestamp;

/// The bucket width in milliseconds. A burst then takes almost no memory.
const STEP: i64 = 50;

#[derive(Debug, Default)]
pub(crate) struct Ages(BTreeMap<i64, u32>);

impl Ages {
    pub(super) fn add(&mut self, timestamp: Timestamp) {
        *self.0.entry(timestamp.as_millis() / STEP).or_default() += 1;
    }

    pub(super) fn remove(&mut self, timestamp: Timestamp) {
        match self.0.entry(timestamp.as_millis() / STEP) {
            Entry::Occupied(count) if *count.get() > 1 => *count.into_mut() -= 1,
            Entry::Occupied(last) => drop(last.remove()),
            Entry::Vacant(_) => {}
        }
    }

    /// A bucket has 12 bytes, in a node that is half empty.
    pub(super) fn bytes(&self) -> usize {
        self.0.len() * 28
    }

    pub(crate) fn oldest(&self) -> Option<Timestamp> {
        self.0
            .first_key_value()
            .map(|(step, _)| Timestamp::from_millis(step * STEP))
    }
}
