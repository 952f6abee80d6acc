//! The offsets above a lane's committed offset whose records are committed too.
//!
//! With [`CommitOrder::Key`](crate::config::options::CommitOrder::Key), the group's offset stays at the
//! oldest unfinished record. The transaction that commits a later record also stores that it is
//! finished, so that the next owner skips it. It is stored in the offset metadata
//! ([`FinishedField`]) and in the state topic ([`FinishedEntries`]).

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use crate::record::position::Offset;

pub(crate) use entry::lane_in;
pub use entry::{FinishedEntries, RestoredFinished, finished_entry};
pub use metadata::{FinishedField, TaskFinished};

mod entry;
mod metadata;

/// The digits of a base-32 varint. Characters 0 to 31 are final digits. Characters 32 to 63 mean
/// that another digit follows.
const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const BASE: u64 = 32;

/// A set of finished offsets. It includes the offsets between its records that hold no record, such
/// as transaction markers.
///
/// The text form is run-length encoded: the start of the first range, and then the lengths of the
/// ranges and of the gaps between them. Each number is in base 32, least significant digit first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FinishedOffsets {
    /// Ascending, not empty and not adjacent.
    ranges: Vec<Range<Offset>>,
}

/// The finished offsets of a lane cannot be determined.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadFinishedOffsets {
    #[error("the list of finished offsets cannot be read")]
    Unreadable,
    /// The state topic has lost the entry that the offset metadata depends on.
    #[error(
        "the offset metadata counts {expected} finished offsets, but with the state topic only \
         {found} are listed"
    )]
    Incomplete { expected: u64, found: u64 },
}

impl FinishedOffsets {
    pub const fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    pub fn ranges(&self) -> &[Range<Offset>] {
        &self.ranges
    }

    /// The number of offsets.
    pub fn count(&self) -> u64 {
        self.count_in(Offset(0)..Offset(i64::MAX))
    }

    /// The number of finished offsets within `bounds`.
    pub fn count_in(&self, bounds: Range<Offset>) -> u64 {
        let overlap = |range: &Range<Offset>| {
            let end = range.end.min(bounds.end);
            end.since(range.start.max(bounds.start))
        };
        self.ranges.iter().map(overlap).sum()
    }

    /// The offset after the highest finished one.
    pub fn end(&self) -> Option<Offset> {
        self.ranges.last().map(|range| range.end)
    }

    pub fn contains(&self, offset: Offset) -> bool {
        self.next_unfinished(offset) > offset
    }

    /// The first offset from `offset` on that is not in the set.
    pub fn next_unfinished(&self, offset: Offset) -> Offset {
        let index = self.ranges.partition_point(|range| range.end <= offset);
        let around = self.ranges.get(index).filter(|range| range.start <= offset);
        around.map_or(offset, |range| range.end)
    }

    /// The ranges from `offset` on.
    pub fn ranges_from(&self, offset: Offset) -> impl Iterator<Item = Range<Offset>> + '_ {
        let ranges = self.ranges.iter();
        ranges
            .skip_while(move |range| range.end <= offset)
            .map(move |range| range.start.max(offset)..range.end)
    }

    /// Returns the ranges of `self` that `other` lacks in whole or in part. This is not a union.
    #[must_use]
    pub fn added_to(&self, other: &Self) -> Self {
        let is_new = |range: &&Range<Offset>| other.next_unfinished(range.start) < range.end;
        self.ranges.iter().filter(is_new).cloned().collect()
    }

    /// The length of the text form.
    pub fn encoded_len(&self) -> usize {
        self.numbers().flat_map(digits).count()
    }

    fn numbers(&self) -> impl Iterator<Item = u64> + '_ {
        let bounds = self
            .ranges
            .iter()
            .flat_map(|range| [range.start, range.end]);
        bounds.scan(Offset(0), |last, bound| {
            Some(bound.since(std::mem::replace(last, bound)))
        })
    }
}

/// Collects ranges in any order. They may be empty or overlap.
impl FromIterator<Range<Offset>> for FinishedOffsets {
    fn from_iter<I: IntoIterator<Item = Range<Offset>>>(ranges: I) -> Self {
        let mut ranges: Vec<_> = ranges
            .into_iter()
            .filter(|range| !range.is_empty())
            .collect();
        ranges.sort_by_key(|range| range.start);
        ranges.dedup_by(|next, last| {
            let touches = next.start <= last.end;
            if touches {
                last.end = last.end.max(next.end);
            }
            touches
        });
        Self { ranges }
    }
}

impl fmt::Display for FinishedOffsets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.numbers().flat_map(digits).collect::<String>())
    }
}

impl FromStr for FinishedOffsets {
    type Err = BadFinishedOffsets;

    fn from_str(text: &str) -> Result<Self, BadFinishedOffsets> {
        let mut rest = text.bytes();
        let mut ranges = Vec::new();
        let mut last = Offset(0);
        while rest.len() > 0 {
            let mut bound = || {
                last = Offset(last.0.checked_add_unsigned(read_number(&mut rest)?)?);
                Some(last)
            };
            let (start, end) = bound().zip(bound()).ok_or(BadFinishedOffsets::Unreadable)?;
            ranges.push(start..end);
        }
        Ok(ranges.into_iter().collect())
    }
}

fn digits(number: u64) -> impl Iterator<Item = char> {
    let parts = std::iter::successors(Some(number), |rest| (*rest >= BASE).then_some(rest / BASE));
    parts.filter_map(|rest| {
        let index = rest % BASE + if rest >= BASE { BASE } else { 0 };
        DIGITS
            .get(usize::try_from(index).ok()?)
            .copied()
            .map(char::from)
    })
}

fn read_number(text: &mut impl Iterator<Item = u8>) -> Option<u64> {
    let mut number = 0_u64;
    let mut weight = 1_u64;
    loop {
        let byte = text.next()?;
        let (digit, _) = (0..).zip(DIGITS).find(|(_, known)| **known == byte)?;
        number = number.checked_add(weight.checked_mul(digit % BASE)?)?;
        if digit < BASE {
            return Some(number);
        }
        weight = weight.checked_mul(BASE)?;
    }
}

#[cfg(test)]
mod tests;
