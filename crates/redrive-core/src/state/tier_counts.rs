//! The number of unfinished records in each tier of a task, as a word of its source offset's metadata.
//!
//! Only a task writes its tier partitions, so it can count them. Every commit rewrites the source's
//! metadata, so a worker that does not count removes the word. A count is stored under a hash of its
//! tier's name and position, and is not found after another client has moved that position.

use std::fmt;

use crate::record::position::Offset;
use crate::state::field;
use crate::state::guard::fingerprint;

const FIELD: &str = "tiers=";

/// A count that is found under the wrong position once in 16 million resets does no harm.
const HASH_BITS: u32 = 24;

/// An upper bound for the word, with fewer than 10¹² offsets in a partition.
pub const fn most_bytes(tiers: usize) -> usize {
    " tiers=".len() + tiers * "ffffff:999999999999:999999999999:999999999999,".len()
}

/// The records of a tier partition that have no fate and are not withdrawn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TierCount {
    /// All but the polls.
    pub retries: u64,
    /// The polls of open jobs.
    pub polls: u64,
    /// The records before this offset are not counted. `None` once they are all finished.
    pub counted_from: Option<Offset>,
}

impl TierCount {
    /// Starts to count at the end of a partition.
    pub fn from_end(committed: Offset, end: Offset) -> Self {
        Self {
            counted_from: (committed < end).then_some(end),
            ..Self::default()
        }
    }

    fn read(text: &str) -> Option<Self> {
        let mut numbers = text.split(':');
        let retries = numbers.next()?.parse().ok()?;
        let polls = numbers.next().map_or(Ok(0), str::parse).ok()?;
        let counted_from = numbers.next().map(str::parse).transpose().ok()?;
        Some(Self {
            retries,
            polls,
            counted_from: counted_from.map(Offset),
        })
    }
}

/// What a count is valid for: a tier, its committed offset, and the number of finished offsets above.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierPosition(u64);

impl TierPosition {
    /// `tier` is the lane's name.
    pub fn new(tier: &[u8], committed: Offset, finished: u64) -> Self {
        let parts = [
            fingerprint(Some(tier)).to_be_bytes(),
            committed.0.to_be_bytes(),
            finished.to_be_bytes(),
        ];
        Self(fingerprint(Some(parts.as_flattened())) >> (u64::BITS - HASH_BITS))
    }
}

/// Text form: `tiers=9f03aa:30,1c2d3e:5:2:1200`. Each position has its retries, then its polls and
/// `counted_from`, if needed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TierCounts(Vec<(TierPosition, TierCount)>);

impl TierCounts {
    /// Leaves out the last counts if the word would be longer than `max_bytes`.
    pub fn new(counts: Vec<(TierPosition, TierCount)>, max_bytes: usize) -> Self {
        let mut counts = Self(counts);
        while counts.encoded_len() > max_bytes {
            counts.0.pop();
        }
        counts
    }

    /// Reads the word in a source offset's metadata. An unreadable count is left out.
    pub fn read(metadata: &str) -> Self {
        let entry = |text: &str| {
            let (position, count) = text.split_once(':')?;
            let position = u64::from_str_radix(position, 16).ok()?;
            Some((TierPosition(position), TierCount::read(count)?))
        };
        let entries = field(metadata, FIELD).unwrap_or_default().split(',');
        Self(entries.filter_map(entry).collect())
    }

    /// `None` also if the positions of two tiers have the same hash.
    pub fn at(&self, position: TierPosition) -> Option<TierCount> {
        let mut found = self.0.iter().filter(|(of, _)| *of == position);
        let (_, count) = found.next()?;
        found.next().is_none().then_some(*count)
    }

    /// The length of the word with its leading space.
    pub fn encoded_len(&self) -> usize {
        self.to_string().len()
    }
}

/// Writes the word after a space, or nothing if there is no count.
impl fmt::Display for TierCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (TierPosition(position), count)) in self.0.iter().enumerate() {
            if index == 0 {
                write!(f, " {FIELD}")?;
            } else {
                f.write_str(",")?;
            }
            write!(f, "{position:x}:{}", count.retries)?;
            match count.counted_from {
                Some(from) => write!(f, ":{}:{from}", count.polls)?,
                None if count.polls > 0 => write!(f, ":{}", count.polls)?,
                None => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::options::FINISHED_BYTES;

    fn position(tier: usize) -> TierPosition {
        TierPosition::new(format!("retry.{tier}s").as_bytes(), Offset(7), 0)
    }

    fn counts(each: TierCount, max_bytes: usize) -> TierCounts {
        let counts = (0..32).map(|tier| (position(tier), each));
        TierCounts::new(counts.collect(), max_bytes)
    }

    #[test]
    fn the_stored_form_is_read() {
        let metadata = "1 seq=1 tiers=9f03aa:30,1c:5:2,a:0:0:1200,b:x by=0";
        let counts = TierCounts::read(metadata);
        assert_eq!(counts.to_string(), " tiers=9f03aa:30,1c:5:2,a:0:0:1200");
        let started = TierCount::from_end(Offset(0), Offset(1200));
        assert_eq!(counts.at(TierPosition(0xa)), Some(started));
    }

    #[test]
    fn a_count_is_found_only_at_its_position() {
        let counts = counts(TierCount::default(), FINISHED_BYTES);
        let at = |offset, finished| TierPosition::new(b"retry.1s", Offset(offset), finished);
        assert!(counts.at(at(7, 0)).is_some());
        assert_eq!(
            [at(6, 0), at(7, 1)].map(|position| counts.at(position)),
            [None; 2]
        );
    }

    #[test]
    fn two_tiers_with_one_hash_have_no_count() {
        let counts = TierCounts::read("1 tiers=a:30,b:1,a:5");
        assert_eq!(counts.at(TierPosition(0xa)), None);
        assert!(counts.at(TierPosition(0xb)).is_some());
    }

    #[test]
    fn thirty_two_tiers_with_millions_of_records_fit() {
        let each = TierCount {
            retries: 9_999_999,
            polls: 999,
            counted_from: None,
        };
        let read = TierCounts::read(&counts(each, FINISHED_BYTES).to_string());
        assert!((0..32).all(|tier| read.at(position(tier)) == Some(each)));
    }

    #[test]
    fn counts_that_do_not_fit_are_left_out() {
        let counts = counts(TierCount::default(), 30);
        assert!(counts.encoded_len() <= 30);
        assert!(counts.at(position(0)).is_some());
        assert_eq!(counts.at(position(31)), None);
    }
}
