//! The line of each key: the positions of its deferred records, in 12 bytes per record.

use std::collections::BTreeSet;
use std::ops::Bound;

use redrive_core::record::position::Offset;
use redrive_core::state::deferred::{Deferred, KeyDigest, Section};

/// A position counts from the first, in 48 bits. Half of them are for source offsets, which last one
/// partition for 4 years at a million records/s.
type Entry = (KeyDigest, [u8; 6]);

#[derive(Debug, Default)]
pub(super) struct KeyIndex(BTreeSet<Entry>);

impl KeyIndex {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, key: KeyDigest, offset: Offset) {
        self.0.insert(entry(key, offset));
    }

    pub(super) fn remove(&mut self, key: KeyDigest, offset: Offset) {
        self.0.remove(&entry(key, offset));
    }

    pub(super) fn before(&self, key: KeyDigest, offset: Offset) -> Option<Offset> {
        offset_in(self.0.range(..entry(key, offset)).next_back()?, key)
    }

    pub(super) fn count_from(&self, key: KeyDigest, offset: Offset) -> u64 {
        let line = self.0.range(entry(key, offset)..=entry(key, super::END));
        line.count().try_into().unwrap_or(u64::MAX)
    }

    pub(super) fn after(&self, key: KeyDigest, offset: Offset) -> Option<Offset> {
        let later = (Bound::Excluded(entry(key, offset)), Bound::Unbounded);
        offset_in(self.0.range(later).next()?, key)
    }
}

impl<'a> FromIterator<Deferred<'a>> for KeyIndex {
    fn from_iter<I: IntoIterator<Item = Deferred<'a>>>(records: I) -> Self {
        let entry = |record: Deferred<'_>| Some(entry(record.key?, record.offset));
        Self(records.into_iter().filter_map(entry).collect())
    }
}

const fn entry(key: KeyDigest, offset: Offset) -> Entry {
    let [_, _, low @ ..] = offset.0.saturating_add(Section::NUMBERS).to_be_bytes();
    (key, low)
}

fn offset_in(&(of, [a, b, c, d, e, f]): &Entry, key: KeyDigest) -> Option<Offset> {
    (of == key).then_some(Offset(
        i64::from_be_bytes([0, 0, a, b, c, d, e, f]) - Section::NUMBERS,
    ))
}
