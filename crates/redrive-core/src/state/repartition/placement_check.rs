//! Stops a task at the first source record whose key may belong to another task.
//!
//! The partition count is polled, so a producer can use a new one before the worker knows it:
//!
//! 1. version 1 of a key waits in a tier of task 0;
//! 2. the source grows, and version 2 goes to partition 1;
//! 3. task 1 handles it, and the retry overwrites it.
//!
//! Such a record is not where its partitioner puts it by the old count. So each of the usual
//! partitioners is assumed until a record contradicts it, and that record waits for a fresh count. If
//! none is left, or too few keys have confirmed one, each new key waits for a count that is newer than its
//! fetch.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::ops::Range;

use super::{Growth, KeyId, Partitioner, Placed, Reads};
use crate::record::position::{Offset, Partition};

/// A wrong partitioner explains this many keys of one partition in at most one case of 65,536.
const TRUSTED_AFTER: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementCheck {
    /// The partition count by which the tasks have their keys.
    tasks: NonZeroU32,
    /// The source's partition count, as far as it is known.
    source: NonZeroU32,
    rule: Rule,
    /// Whether the last round has left something undone that keeps no record waiting.
    is_outdated: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Rule {
    Unplaced,
    Until(Offset),
    /// The last round has named the partitioner of the records from this offset on.
    Known(Partitioner, Offset),
    Assumed {
        candidates: Vec<Partitioner>,
        /// The first keys that the partition has had by the old count.
        own_keys: BTreeSet<KeyId>,
        /// The records before this offset may be placed by a count from before the last growth.
        placed_from: Offset,
        /// The records before this offset were written while the source had no more partitions.
        verified: Offset,
        /// What the pending lookup of the partition count can verify.
        asked: Option<Offset>,
    },
}

/// What a task does with its next source record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum PlacementVerdict {
    Read,
    /// Look up the partition count, and pass it to [`PlacementCheck::on_lookup`].
    LookUp,
    AwaitLookup,
    /// The source has gained partitions, and not all keys have moved.
    Grown,
    /// The record is not where the partitioner puts it, although the keys have moved.
    Misplaced,
}

impl PlacementCheck {
    /// `started` is the number of tasks that have started, or belong to the first start.
    pub fn new(started: u32, source: NonZeroU32, placed: Option<Placed>) -> Self {
        let assumed = || Rule::Assumed {
            candidates: Partitioner::KNOWN.to_vec(),
            own_keys: BTreeSet::new(),
            placed_from: placed.map_or(Offset(0), |placed| placed.reads.seen_before()),
            verified: Offset(0),
            asked: None,
        };
        let rule = placed.map_or_else(assumed, |placed| match placed.reads {
            Reads::Until(offset) => Rule::Until(offset),
            Reads::PlacedFrom(offset) if placed.partitioner != Partitioner::Custom => {
                Rule::Known(placed.partitioner, offset)
            }
            Reads::PlacedFrom(_) | Reads::All => assumed(),
        });
        let tasks = NonZeroU32::new(started).max(placed.map(|placed| placed.partitions));
        Self {
            tasks: tasks.unwrap_or(source).min(source),
            source,
            rule,
            is_outdated: placed
                .is_some_and(|placed| !placed.has_cases || placed.partitions < source),
        }
    }

    /// Lets the task read no source record, because its offsets have changed since the last round.
    #[must_use]
    pub fn unplaced(self) -> Self {
        Self {
            rule: Rule::Unplaced,
            ..self
        }
    }

    pub fn growth(&self) -> Growth {
        if self.rule == Rule::Unplaced {
            Growth::Unplaced
        } else if self.is_growing() || self.is_outdated {
            Growth::Moving
        } else {
            Growth::Settled
        }
    }

    /// Whether some keys may be in tasks that do not get their records any more.
    pub fn is_growing(&self) -> bool {
        self.source > self.tasks || matches!(self.rule, Rule::Unplaced | Rule::Until(_))
    }

    /// Takes a count that may be older than the next record.
    pub fn on_count(&mut self, source: NonZeroU32) {
        self.source = self.source.max(source);
    }

    /// Takes the response to [`PlacementVerdict::LookUp`].
    pub fn on_lookup(&mut self, source: NonZeroU32) {
        self.on_count(source);
        if let Rule::Assumed {
            verified, asked, ..
        } = &mut self.rule
            && let Some(fetched) = asked.take()
            && self.source <= self.tasks
        {
            *verified = fetched;
        }
    }

    /// Judges the first of the `fetched` records, which has this key.
    pub fn check(
        &mut self,
        on: Partition,
        fetched: Range<Offset>,
        key: Option<&[u8]>,
    ) -> PlacementVerdict {
        let offset = fetched.start;
        let has_grown = self.source > self.tasks;
        let explains = |partitioner: Partitioner, count| {
            key.is_none_or(|key| partitioner.explains(key, on, count))
        };
        match &mut self.rule {
            Rule::Until(until) if offset < *until => PlacementVerdict::Read,
            Rule::Unplaced | Rule::Until(_) => PlacementVerdict::Grown,
            Rule::Known(partitioner, from) => {
                if offset < *from || explains(*partitioner, self.tasks) {
                    PlacementVerdict::Read
                } else if has_grown {
                    PlacementVerdict::Grown
                } else {
                    PlacementVerdict::Misplaced
                }
            }
            Rule::Assumed {
                candidates,
                own_keys,
                placed_from,
                verified,
                asked,
            } => {
                let Some(id) = key.map(KeyId::of) else {
                    return PlacementVerdict::Read;
                };
                let holds = |partitioner: &Partitioner| explains(*partitioner, self.tasks);
                let is_trusted = own_keys.len() >= TRUSTED_AFTER;
                if offset < *verified {
                    candidates.retain(holds);
                    if !is_trusted && offset >= *placed_from {
                        own_keys.insert(id);
                    }
                    return PlacementVerdict::Read;
                }
                let fits = is_trusted && !candidates.is_empty() && candidates.iter().all(holds);
                if fits || self.tasks == NonZeroU32::MIN || own_keys.contains(&id) {
                    return PlacementVerdict::Read;
                }
                if has_grown {
                    return PlacementVerdict::Grown;
                }
                if asked.is_some() {
                    return PlacementVerdict::AwaitLookup;
                }
                *asked = Some(fetched.end);
                PlacementVerdict::LookUp
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::PlacementVerdict::{AwaitLookup, Grown, LookUp, Misplaced, Read};
    use super::*;

    const TASK: Partition = Partition(1);

    fn count(partitions: u32) -> NonZeroU32 {
        NonZeroU32::new(partitions).unwrap()
    }

    /// A key that each partitioner puts into the task, or does not, by each count.
    fn key(wanted: &[(Partitioner, u32, bool)]) -> Vec<u8> {
        let fits = |key: &Vec<u8>| {
            let mut wanted = wanted.iter();
            wanted.all(|(by, of, is_here)| by.explains(key, TASK, count(*of)) == *is_here)
        };
        let mut keys = (0..).map(|number| format!("key-{number}").into_bytes());
        keys.find(fits).unwrap()
    }

    fn verdict(check: &mut PlacementCheck, key: &[u8]) -> PlacementVerdict {
        verdict_at(check, 10, key)
    }

    /// For a record that was fetched with one more.
    fn verdict_at(check: &mut PlacementCheck, offset: i64, key: &[u8]) -> PlacementVerdict {
        check.check(TASK, Offset(offset)..Offset(offset + 2), Some(key))
    }

    /// A task of two that has learnt that its producers use Java's partitioner.
    fn with_java() -> PlacementCheck {
        let mut check = PlacementCheck::new(2, count(2), None);
        let keys = (0..).map(|number| format!("first-{number}").into_bytes());
        let own = keys.filter(|key| Partitioner::Java.explains(key, TASK, count(2)));
        let own = Vec::from_iter(own.take(TRUSTED_AFTER));
        assert_eq!(verdict_at(&mut check, 0, &own[0]), LookUp);
        check.on_count(count(2));
        assert_eq!(verdict_at(&mut check, 0, &own[0]), AwaitLookup);
        check.on_lookup(count(2));
        for key in &own {
            assert_eq!(verdict_at(&mut check, 0, key), Read);
        }
        assert_eq!(
            verdict(&mut check, &key(&[(Partitioner::Java, 2, true)])),
            Read
        );
        check
    }

    #[test]
    fn a_task_that_starts_after_a_growth_trusts_no_partitioner_that_fits_by_chance() {
        let fitting = key(&Partitioner::KNOWN.map(|by| (by, 2, true)));
        // Even with a multiple, a custom partitioner can move a key between the old partitions.
        for partitions in [3, 4] {
            let mut check = PlacementCheck::new(2, count(partitions), None);
            assert_eq!(verdict(&mut check, &fitting), Grown);
        }
    }

    #[test]
    fn a_key_that_has_moved_here_is_not_read_before_the_growth_is_seen() {
        let mut check = with_java();
        let moved = key(&[(Partitioner::Java, 2, false), (Partitioner::Java, 3, true)]);
        assert_eq!(verdict(&mut check, &moved), LookUp);
        check.on_lookup(count(3));
        assert_eq!(verdict(&mut check, &moved), Grown);
    }

    #[test]
    fn records_that_are_placed_by_the_old_count_are_read_after_a_growth() {
        let mut check = with_java();
        check.on_count(count(3));
        let leaving = key(&[(Partitioner::Java, 2, true), (Partitioner::Java, 3, false)]);
        assert_eq!(verdict(&mut check, &leaving), Read);
    }

    #[test]
    fn with_an_unknown_partitioner_each_fetch_waits_for_the_partition_count() {
        let mut check = PlacementCheck::new(2, count(2), None);
        let unexplained = key(&Partitioner::KNOWN.map(|by| (by, 2, false)));
        assert_eq!(verdict_at(&mut check, 0, &unexplained), LookUp);
        check.on_lookup(count(2));
        assert_eq!(verdict_at(&mut check, 0, &unexplained), Read);
        assert_eq!(verdict_at(&mut check, 1, &unexplained), Read);
        assert_eq!(check.check(TASK, Offset(2)..Offset(4), None), Read);
        assert_eq!(verdict_at(&mut check, 3, &unexplained), Read);
        assert_eq!(verdict_at(&mut check, 3, b"another"), LookUp);
        check.on_lookup(count(3));
        assert_eq!(verdict_at(&mut check, 3, b"another"), Grown);
    }

    #[test]
    fn a_key_that_has_left_with_one_growth_waits_when_the_next_brings_it_back() {
        let placed = Placed {
            partitioner: Partitioner::Custom,
            partitions: count(3),
            reads: Reads::PlacedFrom(Offset(10)),
            source: None,
            has_cases: true,
        };
        let mut check = PlacementCheck::new(2, count(3), Some(placed));
        assert_eq!(verdict_at(&mut check, 8, b"left"), LookUp);
        check.on_lookup(count(3));
        assert_eq!(verdict_at(&mut check, 8, b"left"), Read);
        check.on_count(count(5));
        assert_eq!(verdict_at(&mut check, 10, b"left"), Grown);
    }

    #[test]
    fn a_late_producer_stops_the_task_but_a_record_that_a_round_has_seen_does_not() {
        let placed = Placed {
            partitioner: Partitioner::Java,
            partitions: count(3),
            reads: Reads::PlacedFrom(Offset(10)),
            source: None,
            has_cases: true,
        };
        let mut check = PlacementCheck::new(2, count(3), Some(placed));
        let left = key(&[(Partitioner::Java, 2, true), (Partitioner::Java, 3, false)]);
        assert_eq!(verdict(&mut check, &left), Misplaced);
        assert_eq!(verdict_at(&mut check, 9, &left), Read);
    }
}
