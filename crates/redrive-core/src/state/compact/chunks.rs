//! Sorted byte strings with their values, in chunks like the leaves of a B*-tree.
//!
//! A chunk that gets too full or too empty shares its entries with its neighbours. Chunks of small
//! entries have one size, so the allocator can reuse each that is freed. Growth never copies the whole map.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use super::form::{put_number, take_number};

/// A lookup scans half a chunk. With smaller ones, the index would take more than a twentieth.
const CHUNK_BYTES: usize = 2_048;
/// Leaves room for an entry or two, so that chunks that have shared their entries do not do so again
/// at once.
const MOST_AFTER_SHARING: usize = CHUNK_BYTES / 16 * 15;
/// Three chunks with this much fit into two.
const LEAST: usize = CHUNK_BYTES / 5 * 3;

/// Larger entries cannot fill a chunk evenly.
const LARGE_ENTRY_BYTES: usize = CHUNK_BYTES / 8;

#[derive(Clone, Default)]
pub(super) struct Chunks {
    /// Each chunk by the lowest key that belongs into it. That of the first is empty. An entry is the
    /// two lengths, the key and the value.
    by_start: BTreeMap<Box<[u8]>, Vec<u8>>,
    len: usize,
    /// The size of all entries.
    content: usize,
}

struct Entry<'a> {
    /// Where it is in its chunk.
    place: Range<usize>,
    key: &'a [u8],
    value: &'a [u8],
}

impl Entry<'_> {
    /// Most keys differ in their first bytes, so this loop is faster than a call of `memcmp`.
    fn is_from(&self, key: &[u8]) -> bool {
        self.key.iter().ge(key)
    }
}

impl Chunks {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// Chunks are about three quarters full.
    pub(super) const fn bytes(&self) -> usize {
        self.content.saturating_mul(11) / 8
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let (_, chunk) = self.by_start.range::<[u8], _>(up_to(key)).next_back()?;
        let entry = entries(chunk).find(|entry| entry.is_from(key))?;
        (entry.key == key).then_some(entry.value)
    }

    pub(super) fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        if self.by_start.is_empty() {
            self.by_start.insert(Box::default(), Vec::new());
        }
        let is_alone = self.by_start.len() == 1;
        let mut before = self.by_start.range_mut::<[u8], _>(up_to(key));
        let Some((start, chunk)) = before.next_back() else {
            return;
        };
        let place = match entries(chunk).find(|entry| entry.is_from(key)) {
            Some(entry) if entry.key == key => entry.place,
            Some(entry) => entry.place.start..entry.place.start,
            None => chunk.len()..chunk.len(),
        };
        let entry = value.map_or_else(Vec::new, |value| entry_of(key, value));
        self.len = self.len + usize::from(value.is_some()) - usize::from(!place.is_empty());
        self.content = self.content + entry.len() - place.len();
        let size = chunk.len() + entry.len() - place.len();
        let is_too_empty = size == 0 || !is_alone && size < LEAST && size < chunk.len();
        let must_share = is_too_empty || size > chunk.capacity() || chunk.len() > CHUNK_BYTES;
        chunk.splice(place, entry);
        if must_share {
            let start = start.clone();
            self.share(&start);
        }
    }

    pub(super) fn retain(&mut self, mut keeps: impl FnMut(&[u8], &[u8]) -> bool) {
        let mut next = Some(Vec::new());
        while let Some(first) = next {
            // A few chunks at a time, so that the keys to remove take little memory.
            let mut rest = self.iter_from(first);
            let some = rest.by_ref().take(CHUNK_BYTES);
            let removed: Vec<_> = some
                .filter(|(key, value)| !keeps(key, value))
                .map(|(key, _)| key.to_vec())
                .collect();
            next = rest.next().map(|(key, _)| key.to_vec());
            drop(rest);
            removed.iter().for_each(|key| self.set(key, None));
        }
    }

    pub(super) fn iter_from(&self, first: Vec<u8>) -> impl Iterator<Item = (&[u8], &[u8])> {
        let start = self.by_start.range::<[u8], _>(up_to(&first)).next_back();
        let start = start.map_or(Bound::Unbounded, |(start, _)| Bound::Included(&**start));
        self.by_start
            .range::<[u8], _>((start, Bound::Unbounded))
            .flat_map(|(_, chunk)| entries(chunk))
            .skip_while(move |entry| !entry.is_from(&first))
            .map(|entry| (entry.key, entry.value))
    }

    /// Frees each chunk once its entries are converted.
    pub(super) fn into_mapped<T>(
        self,
        convert: impl Fn(&[u8], &[u8]) -> T,
    ) -> impl Iterator<Item = T> {
        self.by_start.into_values().flat_map(move |chunk| {
            Vec::from_iter(entries(&chunk).map(|entry| convert(entry.key, entry.value)))
        })
    }

    /// Spreads the entries of a chunk and its two nearest neighbours over as few chunks as they need.
    fn share(&mut self, start: &[u8]) {
        let onwards = (Bound::Excluded(start), Bound::Unbounded);
        let later = || self.by_start.range::<[u8], _>(onwards);
        let earlier = self.by_start.range::<[u8], _>(up_to(start)).rev();
        let earlier = earlier.take(if later().next().is_some() { 2 } else { 3 });
        let mut starts: Vec<_> = earlier
            .chain(later())
            .take(3)
            .map(|(start, _)| start.clone())
            .collect();
        starts.sort_unstable();
        let mut all = Vec::with_capacity(4 * CHUNK_BYTES);
        for start in &starts {
            all.extend(self.by_start.remove(start).unwrap_or_default());
        }
        let count = all.len().div_ceil(MOST_AFTER_SHARING);
        let even = all.len().div_ceil(count.max(1));
        // Thousands of tasks can each have a few entries.
        let capacity = if self.by_start.is_empty() && count == 1 {
            all.len().next_power_of_two()
        } else {
            CHUNK_BYTES
        };
        let mut first_start = starts.into_iter().next();
        let mut rest = all.as_slice();
        let mut target = 0;
        while let Some(first) = entries(rest).next() {
            target += even;
            let wanted = target.saturating_sub(all.len() - rest.len());
            let fits =
                |entry: &Entry<'_>| entry.place.start < wanted && entry.place.end <= CHUNK_BYTES;
            let last = entries(rest).take_while(fits).last();
            let (taken, left) = rest.split_at(last.map_or(first.place.end, |last| last.place.end));
            // The rest of such a chunk would stay empty.
            let is_large = |entry: Entry<'_>| entry.place.len() > LARGE_ENTRY_BYTES;
            let is_exact = entries(taken).chain(entries(left).take(1)).any(is_large);
            let mut chunk = Vec::with_capacity(if is_exact { taken.len() } else { capacity });
            chunk.extend_from_slice(taken);
            let start = first_start.take().unwrap_or_else(|| first.key.into());
            self.by_start.insert(start, chunk);
            rest = left;
        }
    }
}

const fn up_to(key: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Unbounded, Bound::Included(key))
}

fn entry_of(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut entry = Vec::with_capacity(2 + key.len() + value.len());
    for part in [key, value] {
        put_number(&mut entry, u64::try_from(part.len()).unwrap_or(u64::MAX));
    }
    entry.extend_from_slice(key);
    entry.extend_from_slice(value);
    entry
}

fn entries(chunk: &[u8]) -> impl Iterator<Item = Entry<'_>> {
    let mut rest = chunk;
    std::iter::from_fn(move || {
        let start = chunk.len() - rest.len();
        let key_length = usize::try_from(take_number(&mut rest)?).ok()?;
        let value_length = usize::try_from(take_number(&mut rest)?).ok()?;
        let key = rest.split_off(..key_length)?;
        let value = rest.split_off(..value_length)?;
        Some(Entry {
            place: start..chunk.len() - rest.len(),
            key,
            value,
        })
    })
}
