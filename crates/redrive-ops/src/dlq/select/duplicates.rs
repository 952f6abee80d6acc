//! Recognises the dead letters that a mirror or a renewal has written more than once.
//!
//! A mirror that restarts copies its last records again, with their partitions, timestamps and
//! headers. The copies are near each other, so it is enough to remember the recent dead letters.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem;

use super::DlqSource;
use crate::dlq::dead_letter::DeadLetter;
use redrive_core::record::position::Offset;

/// At least this many dead letters are remembered, and at most twice as many (13 MB).
const REMEMBERED: usize = 200_000;

/// The highest offset of each recent case, by the time of its dead letter and a hash of its task and id.
#[derive(Debug, Default)]
pub(super) struct SeenCases {
    newer: HashMap<(i64, u64), Offset>,
    older: HashMap<(i64, u64), Offset>,
}

impl SeenCases {
    /// Remembers a dead letter, and returns the highest offset among its copies that were seen before.
    pub(super) fn insert(&mut self, dlq_source: &DlqSource, letter: &DeadLetter) -> Option<Offset> {
        // Another system's ids are not unique: two of its consumers can fail on the same record.
        if !matches!(dlq_source, DlqSource::Own) {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        (letter.place.partition, &letter.id).hash(&mut hasher);
        let key = (letter.record.timestamp.as_millis(), hasher.finish());
        let seen = self
            .newer
            .get(&key)
            .or_else(|| self.older.get(&key))
            .copied();
        if self.newer.len() >= REMEMBERED {
            self.older = mem::take(&mut self.newer);
        }
        let offset = letter.place.offset;
        self.newer
            .insert(key, seen.map_or(offset, |seen| seen.max(offset)));
        seen
    }
}
