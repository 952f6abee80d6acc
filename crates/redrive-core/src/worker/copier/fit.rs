//! Finds the partitioner that has placed the keys of a topic.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use crate::config::policy::OrderKey;
use crate::record::position::{Offset, Partition};
use crate::state::repartition::Partitioner;

/// A wrong partitioner explains this many keys in about one of 3,000 growths from 2 to 3 partitions,
/// and more rarely with more partitions.
const ENOUGH_KEYS: usize = 20;
/// The offsets that are read in each partition.
const SAMPLE: i64 = 1_000;

/// For each of [`Partitioner::KNOWN`], the lowest partition count that explains a record.
pub(super) type Counts = [Option<NonZeroU32>; Partitioner::KNOWN.len()];

/// What the records of a topic that has grown show about its partitioner.
#[derive(Debug)]
pub struct PartitionerFit {
    from: NonZeroU32,
    to: NonZeroU32,
    /// Whether each known partitioner explains all keys.
    fits: [bool; Partitioner::KNOWN.len()],
    /// At most [`ENOUGH_KEYS`] hashes.
    keys: BTreeSet<u64>,
    has_unplaced: bool,
}

impl PartitionerFit {
    /// The records were placed by a partition count from `from` to `to`.
    pub const fn new(from: NonZeroU32, to: NonZeroU32) -> Self {
        Self {
            from,
            to,
            fits: [true; Partitioner::KNOWN.len()],
            keys: BTreeSet::new(),
            has_unplaced: false,
        }
    }

    /// The offsets of a partition that are to be [inspected](Self::inspect).
    pub fn sample(log: &Range<Offset>) -> Range<Offset> {
        log.start.max(Offset(log.end.0.saturating_sub(SAMPLE)))..log.end
    }

    pub fn inspect(&mut self, order: &OrderKey, on: Partition, key: Option<&[u8]>) {
        match order.placed_by(key) {
            Some(key) => {
                self.add(on, key);
            }
            None => self.has_unplaced |= *order != OrderKey::Record,
        }
    }

    /// The only partitioner that explains the records, if they are enough to rely on it.
    pub fn partitioner(&self) -> Option<Partitioner> {
        Partitioner::KNOWN.get(self.index()?).copied()
    }

    /// Whether a record with an order key has no record key to place it by.
    pub const fn has_unplaced(&self) -> bool {
        self.has_unplaced
    }

    /// Whether a key is where this partitioner does not put it.
    pub fn contradicts(&self, partitioner: Partitioner) -> bool {
        let mut all = Partitioner::KNOWN.into_iter().zip(self.fits);
        all.any(|(known, fits)| known == partitioner && !fits)
    }

    pub(super) fn add(&mut self, on: Partition, key: &[u8]) -> Counts {
        if self.keys.len() < ENOUGH_KEYS {
            self.keys.insert(xxh3_64(key));
        }
        let mut counts = Counts::default();
        let all = Partitioner::KNOWN.into_iter().zip(&mut self.fits);
        for ((partitioner, fits), count) in all.zip(&mut counts) {
            if *fits {
                *count = (self.from.get()..=self.to.get())
                    .filter_map(NonZeroU32::new)
                    .find(|count| partitioner.explains(key, on, *count));
                *fits = count.is_some();
            }
        }
        counts
    }

    /// The count that belongs to [`Self::partitioner`].
    pub(super) fn count_in(&self, counts: Counts) -> Option<NonZeroU32> {
        *counts.get(self.index()?)?
    }

    fn index(&self) -> Option<usize> {
        let first = self.fits.iter().position(|fits| *fits)?;
        let is_only = self.fits.iter().rposition(|fits| *fits) == Some(first);
        (is_only && self.keys.len() >= ENOUGH_KEYS && !self.has_unplaced).then_some(first)
    }
}
