//! Where the state of keys goes when the source has more partitions.
//!
//! Owns what is written for each key. That depends only on the entries that are there, so a growth that was cut short between
//! two keys is finished by deciding again.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;

pub use barrier::{Barrier, PLACED, PLACED_KEY, STAGE_KEY, Stage};
pub use partitioner::Partitioner;

mod barrier;
mod partitioner;

use crate::policy::{Guard, OrderKey, OrderPolicy, Policy};
use crate::position::{Lane, Offset, Partition, TopicName};
use crate::record::Header;
use crate::state::{
    Applied, BadStateEntry, Blockers, Held, LanePosition, PAUSE_KEY, Pause, Standing, StateEntry,
    applied_key, blockers_key, held_key, position_key,
};

/// What keys are placed by.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// That of the producers.
    pub partitioner: Partitioner,
    /// Among so many partitions.
    pub partitions: NonZeroU32,
    /// Those of the source: more where it has grown again.
    pub source: NonZeroU32,
}

impl Layout {
    /// Every partition.
    pub fn all(self) -> impl Iterator<Item = Partition> {
        (0..self.partitions.get().cast_signed()).map(Partition)
    }

    /// Whether an unread record was placed before the growth, and its key's state would leave it behind.
    pub fn strands(self, key: &[u8], on: Partition) -> bool {
        !self.explains(key, on, self.partitions.get())
    }

    /// Whether the key belongs there with any number of partitions from `least` on.
    fn explains(self, key: &[u8], on: Partition, least: u32) -> bool {
        let mut counts = (least..=self.source.get())
            .rev()
            .filter_map(NonZeroU32::new);
        counts.any(|count| {
            self.partitioner
                .place(key, count)
                .is_none_or(|place| place == on)
        })
    }
}

/// One record for the state topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put {
    /// Where.
    pub partition: Partition,
    /// The key of the entry.
    pub key: Bytes,
    /// `None` deletes it.
    pub value: Option<Bytes>,
    /// Those of a held record.
    pub headers: Vec<Header>,
}

/// What becomes of one order key.
#[derive(Debug, Default)]
pub struct Move<'a> {
    /// The order key.
    pub key: &'a [u8],
    /// To be written in one transaction; none where the key stays.
    pub puts: Vec<Put>,
    /// So many held records move.
    pub held: usize,
    /// Several partitions know a version of it: the highest counts.
    pub is_merged: bool,
    /// Its place is not known, so every partition gets its version.
    pub is_copied: bool,
    /// The partitioner cannot have put it where it is.
    pub is_unexplained: bool,
    /// To merge it would lose a held record, or the order of some. It has no puts.
    pub is_in_conflict: bool,
}

/// The live entries of all partitions of a state topic.
#[derive(Debug, Default)]
pub struct StateSnapshot {
    /// The partitions in which a growth is under way.
    pub stages: BTreeMap<Partition, Stage>,
    /// Those to which one has given their keys.
    pub placed: BTreeSet<Partition>,
    /// Where lanes were noted last.
    pub positions: BTreeMap<(TopicName, Partition), LanePosition>,
    /// The keys of entries that cannot be read.
    pub unreadable: BTreeSet<(Partition, Vec<u8>)>,
    pauses: BTreeMap<Partition, Option<Pause>>,
    clocks: BTreeMap<Partition, Duration>,
    entries: BTreeMap<(Box<[u8]>, Kind, Partition), Stored>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Applied,
    Held(i64),
    Blockers,
}

#[derive(Debug)]
struct Stored {
    value: Box<[u8]>,
    headers: Box<[Header]>,
}

/// The entries of one key.
#[derive(Default)]
struct OfKey<'a> {
    applied: Vec<(Partition, Applied<'a>)>,
    /// By place.
    held: Vec<(Partition, i64, Held<'a>, &'a [Header])>,
    blockers: Vec<(Partition, &'a [u8])>,
}

impl StateSnapshot {
    /// Takes in a record of the state topic.
    pub fn take(
        &mut self,
        on: Partition,
        key: &[u8],
        value: Option<&[u8]>,
        headers: impl FnOnce() -> Vec<Header>,
    ) {
        if !self.unreadable.is_empty() {
            self.unreadable.remove(&(on, key.to_vec()));
        }
        if key == PLACED_KEY {
            if value.is_some() {
                self.placed.insert(on);
            } else {
                self.placed.remove(&on);
            }
        }
        if key == STAGE_KEY {
            return match value.map(Stage::read) {
                Some(Some(stage)) => drop(self.stages.insert(on, stage)),
                Some(None) => drop(self.unreadable.insert((on, key.to_vec()))),
                None => drop(self.stages.remove(&on)),
            };
        }
        let (of, kind, headers) = match StateEntry::read(Some(key), value) {
            Ok(StateEntry::Applied { key, .. }) => (key, Kind::Applied, Vec::new()),
            Ok(StateEntry::Held { key, place, .. }) => (key, Kind::Held(place), headers()),
            Ok(StateEntry::Blockers { key, .. }) => (key, Kind::Blockers, Vec::new()),
            Ok(StateEntry::Clock(clock)) => {
                self.clocks
                    .insert(on, clock.map_or(Duration::ZERO, |clock| clock.0));
                return;
            }
            Ok(StateEntry::Position { position, .. }) => {
                return self
                    .positions
                    .extend(position.map(|noted| ((noted.topic.clone(), on), noted)));
            }
            Ok(StateEntry::Pause(pause)) => return drop(self.pauses.insert(on, pause)),
            Ok(StateEntry::Unknown) | Err(BadStateEntry::Key) => return,
            Err(_) => {
                self.unreadable.insert((on, key.to_vec()));
                return;
            }
        };
        let id = (of.into(), kind, on);
        match value {
            Some(value) => self.entries.insert(
                id,
                Stored {
                    value: value.into(),
                    headers: headers.into(),
                },
            ),
            None => self.entries.remove(&id),
        };
    }

    /// What a growth that was cut short has begun to place keys by.
    pub fn unfinished(&self) -> Option<(Partitioner, NonZeroU32)> {
        self.stages.values().find_map(|stage| match *stage {
            Stage::Closed => None,
            Stage::Moving(by, to) => Some((by, to)),
        })
    }

    /// Notes for the partitions that have appeared since the pipeline first started: they are read from their beginning, also where
    /// the group's offsets are gone by then and `start` would count. Those of a paused pipeline are paused.
    pub fn beginnings(&self, policy: &Policy, layout: Layout) -> Vec<Put> {
        let Some(old) = self
            .positions
            .values()
            .find(|noted| noted.topic == policy.source)
        else {
            return Vec::new();
        };
        let value = LanePosition {
            offset: Offset(0),
            standing: Standing::Exact,
            ..old.clone()
        }
        .to_bytes();
        let key = position_key(&policy.word(Lane::Source));
        let is_new = |on: &Partition| {
            !old.founding.includes(*on) && !self.positions.contains_key(&(old.topic.clone(), *on))
        };
        let pause = self
            .pauses
            .values()
            .flatten()
            .next()
            .map(|pause| (Bytes::from_static(PAUSE_KEY), pause.to_bytes()));
        let entries = pause.into_iter().chain([(key, value)]);
        let puts = |partition| {
            entries.clone().map(move |(key, value)| Put {
                partition,
                key,
                value: Some(value),
                headers: Vec::new(),
            })
        };
        layout.all().filter(is_new).flat_map(puts).collect()
    }

    /// What becomes of each key.
    pub fn moves<'a>(
        &'a self,
        order: &'a OrderPolicy,
        layout: Layout,
    ) -> impl Iterator<Item = Move<'a>> {
        let mut entries = self.entries.iter().peekable();
        std::iter::from_fn(move || {
            let ((key, ..), _) = *entries.peek()?;
            let mut of = OfKey::default();
            while let Some(((_, kind, on), Stored { value, headers })) =
                entries.next_if(|(id, _)| id.0 == *key)
            {
                match kind {
                    Kind::Applied => of
                        .applied
                        .extend(Applied::read(value).map(|applied| (*on, applied))),
                    Kind::Held(place) => of
                        .held
                        .extend(Held::read(value).map(|held| (*on, *place, held, &**headers))),
                    Kind::Blockers => of.blockers.push((*on, value)),
                }
            }
            Some(self.decide(key, &of, order, layout))
        })
    }

    fn decide<'a>(
        &self,
        key: &'a [u8],
        of: &OfKey<'_>,
        order: &OrderPolicy,
        layout: Layout,
    ) -> Move<'a> {
        let mut made = Move {
            key,
            ..Move::default()
        };
        let newest = of
            .applied
            .iter()
            .max_by_key(|(_, applied)| (applied.version, applied.at));
        let applied = newest
            .into_iter()
            .chain(&of.applied)
            .map(|(on, applied)| (*on, applied.record_key));
        let mut seen = applied.chain(
            of.held
                .iter()
                .map(|(on, _, held, _)| (*on, held.record_key)),
        );
        let seen = match order.key {
            OrderKey::Partition => return made,
            OrderKey::Record => seen
                .next()
                .map(|seen| seen.0)
                .or(of.blockers.first().map(|seen| seen.0))
                .zip(Some(key)),
            OrderKey::Value(_) => seen.find_map(|(on, key)| Some((on, key?))),
        };
        made.is_unexplained = seen.is_some_and(|(on, key)| !layout.explains(key, on, 1));
        let put = |partition, key, value| Put {
            partition,
            key,
            value,
            headers: Vec::new(),
        };
        let version_for = |to| {
            let lacking = newest.filter(|(_, applied)| !of.applied.contains(&(to, *applied)));
            lacking.map(|(_, applied)| put(to, applied_key(key), Some(applied.to_bytes())))
        };
        let Some(to) = seen.and_then(|(_, key)| layout.partitioner.place(key, layout.partitions))
        else {
            made.puts.extend(layout.all().filter_map(version_for));
            made.is_copied = !made.puts.is_empty();
            return made;
        };
        let counts = matches!(order.guard, Guard::Contiguous(_));
        let mut neighbours = of.held.iter().zip(of.held.iter().skip(1));
        // The places of parked records are counted by each task for itself.
        let collides = neighbours
            .any(|((on, place, ..), (other, next, ..))| on != other && (!counts || place == next));
        // It would be stale, though it was never applied. One within the count is a duplicate.
        let is_passed = newest.is_some_and(|(at, applied)| {
            counts
                && of.held.iter().any(|(on, place, ..)| {
                    on != at && *place < applied.first.unwrap_or(applied.version).0
                })
        });
        let retrying = of.blockers.iter().find(|(on, value)| {
            *on == to && Blockers::read(value).is_some_and(|blockers| blockers.in_tiers())
        });
        let is_overtaken =
            !counts && retrying.is_some() && of.held.iter().any(|(on, ..)| *on != to);
        if collides || is_passed || is_overtaken {
            return Move {
                is_in_conflict: true,
                ..made
            };
        }
        made.is_merged = of.applied.len() > 1;
        made.puts.extend(version_for(to));
        made.puts.extend(
            of.applied
                .iter()
                .filter(|(on, _)| *on != to)
                .map(|(on, _)| put(*on, applied_key(key), None)),
        );
        let clock = |of| self.clocks.get(&of).copied().unwrap_or_default();
        for (on, place, held, headers) in of.held.iter().filter(|(on, ..)| *on != to) {
            // A parked record has no gap, and is known by that.
            let left = held
                .due
                .saturating_sub(clock(*on))
                .max(Duration::from_millis(1));
            let due = if held.due.is_zero() {
                held.due
            } else {
                clock(to).saturating_add(left)
            };
            let value = Some(Held { due, ..*held }.to_bytes());
            made.puts.push(Put {
                headers: headers.to_vec(),
                ..put(to, held_key(key, *place), value)
            });
            made.puts.push(put(*on, held_key(key, *place), None));
            made.held = made.held.saturating_add(1);
        }
        // Nothing waits in the tiers that the key leaves: there blockers matter only to the records that are held beside them.
        let beside = of.held.first().map(|(on, ..)| *on);
        let kept = of
            .blockers
            .iter()
            .find(|(on, _)| beside.is_none_or(|beside| beside == *on));
        let kept = retrying.or(kept);
        let moved = kept.filter(|(on, _)| *on != to);
        made.puts.extend(
            moved.map(|(_, value)| put(to, blockers_key(key), Some(Bytes::copy_from_slice(value)))),
        );
        let ended = of
            .blockers
            .iter()
            .filter(|(on, _)| *on != to || kept.is_none());
        made.puts
            .extend(ended.map(|(on, _)| put(*on, blockers_key(key), None)));
        made
    }
}

#[cfg(test)]
mod tests;
