//! The records that the state topic holds, such as those behind a retry of their key.

use std::collections::HashMap;

use super::lives::Origin;
use super::{Rules, Seen, control, print};

/// The state topic's entries that have the control headers of a record.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    /// By the partition and the fingerprint of the entry's key.
    entries: HashMap<(i32, u64), Origin>,
    /// The number of entries of each record that has ever had one.
    counts: HashMap<Origin, usize>,
}

impl Holds {
    /// Applies an entry as compaction does. Returns the record whose entry it deletes or replaces.
    pub(crate) fn take(&mut self, rules: &Rules, seen: &Seen) -> Option<Origin> {
        let key = (seen.partition, print::of(&seen.key));
        let replaced = self.entries.remove(&key);
        if let Some(count) = replaced.and_then(|origin| self.counts.get_mut(&origin)) {
            *count -= 1;
        }
        if seen.value.is_some()
            && let Ok(control) = control::read(rules, seen)
        {
            self.entries.insert(key, control.origin);
            *self.counts.entry(control.origin).or_default() += 1;
        }
        replaced
    }

    pub(crate) fn is_held(&self, origin: Origin) -> bool {
        self.counts.get(&origin).is_some_and(|count| *count > 0)
    }

    pub(crate) fn was_released(&self, origin: Origin) -> bool {
        self.counts.get(&origin) == Some(&0)
    }
}
