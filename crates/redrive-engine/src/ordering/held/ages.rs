//! How old the held records of a task are, so that the oldest is known without a search.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use redrive_core::time::Timestamp;

/// Records of so many milliseconds are counted together: a burst takes next to no memory.
const STEP: i64 = 50;

/// How many records there are of each time.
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

    pub(crate) fn oldest(&self) -> Option<Timestamp> {
        self.0
            .first_key_value()
            .map(|(step, _)| Timestamp::from_millis(step * STEP))
    }
}
