//! Decides in which order the unfinished records of a grown source can be handled.
//!
//! A record is *stranded* if it is not in the partition that its key has by the new count. The
//! stranded records and the retries of a key must end before its other records start. A *round* leaves
//! each key's state in the task that has its oldest unfinished record, and lets each task read up to the
//! first record that is not its key's turn. Producers that switch at different times need a round each.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use bytes::Bytes;

use super::Layout;
use crate::record::position::{Offset, Partition};
use crate::time::Timestamp;

/// The unfinished records, by record key.
#[derive(Debug)]
pub struct Backlog {
    layout: Layout,
    /// The partition count before the growth.
    before: NonZeroU32,
    keys: BTreeMap<Bytes, KeyRecords>,
    /// The first unread record of each partition.
    firsts: BTreeMap<Partition, Offset>,
    ends: BTreeMap<Partition, Offset>,
    /// Whether a key may move between two old partitions, or has returned to one.
    stops_tasks: bool,
}

#[derive(Debug, Default)]
struct KeyRecords {
    /// By partition.
    unread: Vec<Span>,
    /// The task in whose tiers or replay topic a record of the key waits.
    waits_in: Option<Partition>,
    /// Whether a record was handled before an older one in another partition.
    is_overtaken: bool,
}

/// The unread records of one key in one partition.
#[derive(Clone, Copy, Debug)]
struct Span {
    on: Partition,
    first: Offset,
    count: u64,
    earliest: Timestamp,
    latest: Timestamp,
    is_stranded: bool,
}

/// What to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum NextStep {
    /// Move all keys, and lift the limits.
    Finish,
    /// Move the keys to their [homes](Backlog::homes), and set the [limits](Backlog::limits).
    Round,
    /// The tasks have work that needs no change.
    Wait,
}

impl KeyRecords {
    /// The stranded records that come first.
    fn oldest_stranded(&self) -> Option<&Span> {
        let stranded = self.unread.iter().filter(|span| span.is_stranded);
        stranded.min_by_key(|span| span.earliest)
    }

    /// The task that must have the key's state, unless it is free to move.
    fn kept_in(&self) -> Option<Partition> {
        self.waits_in.or_else(|| Some(self.oldest_stranded()?.on))
    }

    fn has_returned(&self) -> bool {
        let mut stranded = self.unread.iter().filter(|span| span.is_stranded);
        let overlaps = |old: &Span| {
            let mut others = self.unread.iter().filter(|other| other.on != old.on);
            others.any(|other| {
                other.earliest < old.latest && (!other.is_stranded || old.earliest < other.latest)
            })
        };
        self.is_overtaken || stranded.any(overlaps)
    }
}

impl Backlog {
    /// `ends` has the offset up to which each partition is scanned.
    pub fn new(layout: Layout, before: NonZeroU32, ends: BTreeMap<Partition, Offset>) -> Self {
        Self {
            layout,
            before,
            keys: BTreeMap::new(),
            firsts: BTreeMap::new(),
            ends,
            stops_tasks: layout.source.get() % before != 0,
        }
    }

    /// Takes the source records that are not finished, in the order of each partition.
    pub fn add_unread(&mut self, on: Partition, offset: Offset, key: Option<&[u8]>, at: Timestamp) {
        self.firsts.entry(on).or_insert(offset);
        let Some(key) = key else {
            return;
        };
        let is_stranded = self.layout.strands(key, on);
        self.stops_tasks |= is_stranded && !self.layout.partitioner.explains(key, on, self.before);
        let unread = &mut self.of(key).unread;
        match unread.iter_mut().find(|span| span.on == on) {
            Some(span) => {
                span.count += 1;
                span.earliest = span.earliest.min(at);
                span.latest = span.latest.max(at);
            }
            None => unread.push(Span {
                on,
                first: offset,
                count: 1,
                earliest: at,
                latest: at,
                is_stranded,
            }),
        }
    }

    /// Takes a record that waits in a tier or the replay topic of a task.
    pub fn add_waiting(&mut self, on: Partition, key: &[u8]) {
        let is_stranded = self.layout.strands(key, on);
        let waits_in = &mut self.of(key).waits_in;
        if is_stranded || waits_in.is_none() {
            *waits_in = Some(on);
        }
    }

    /// Takes a finished source record, after all unread ones. Only those since
    /// [`Self::oldest_of_moving_keys`] matter.
    pub fn add_finished(&mut self, on: Partition, key: &[u8], at: Timestamp) {
        if let Some(records) = self.keys.get_mut(key) {
            let is_older = |span: &Span| span.on != on && span.earliest < at;
            records.is_overtaken |= records.unread.iter().any(is_older);
        }
    }

    /// The earliest time of an unread record whose key has another partition by one of the counts.
    pub fn oldest_of_moving_keys(&self) -> Option<Timestamp> {
        let spans = self.keys.iter().flat_map(|(key, records)| {
            let has_moved = |on| !self.layout.partitioner.explains(key, on, self.before);
            let spans = records.unread.iter();
            spans.filter(move |span| span.is_stranded || has_moved(span.on))
        });
        spans.map(|span| span.earliest).min()
    }

    /// The number of stranded records in each partition that has any.
    pub fn stranded(&self) -> impl Iterator<Item = (Partition, u64)> {
        let mut counts: BTreeMap<Partition, u64> = BTreeMap::new();
        let spans = self.keys.values().flat_map(|records| &records.unread);
        for span in spans.filter(|span| span.is_stranded) {
            *counts.entry(span.on).or_default() += span.count;
        }
        counts.into_iter()
    }

    /// The keys that had a record in their new partition, and then one in their old partition, so that
    /// no order of their records is known. The timestamps show that, or partitions that wait for each other.
    pub fn returned(&self) -> impl Iterator<Item = &[u8]> {
        let deadlocked = self.deadlocked();
        let returned = self
            .keys
            .iter()
            .filter(move |(key, records)| records.has_returned() || deadlocked.contains(key));
        returned.map(|(key, _)| &key[..])
    }

    /// Lets the tasks read the records of the [returned](Self::returned) keys in any order.
    pub fn accept_returned(&mut self) {
        loop {
            let returned = Vec::from_iter(self.returned().map(Bytes::copy_from_slice));
            if returned.is_empty() {
                return;
            }
            for key in returned {
                let records = self.of(&key);
                records.unread.clear();
                records.is_overtaken = false;
            }
        }
    }

    /// The keys of the first records, if every partition with stranded records begins with one that
    /// must follow a stranded record elsewhere.
    fn deadlocked(&self) -> Vec<&Bytes> {
        let stranded = BTreeSet::from_iter(self.stranded().map(|(on, _)| on));
        let blocks = |records: &KeyRecords, span: &Span| {
            stranded.contains(&span.on)
                && self.firsts.get(&span.on) == Some(&span.first)
                && records
                    .oldest_stranded()
                    .is_some_and(|oldest| oldest.on != span.on)
        };
        let blocking = self.keys.iter().flat_map(|(key, records)| {
            let spans = records.unread.iter().filter(|span| blocks(records, span));
            spans.map(move |_| key)
        });
        let blocking = Vec::from_iter(blocking);
        if blocking.len() == stranded.len() {
            blocking
        } else {
            Vec::new()
        }
    }

    /// The keys that cannot move to their new partition yet, each with the task that keeps it.
    pub fn homes(&self) -> BTreeMap<Bytes, Partition> {
        let kept = self.keys.iter().filter_map(|(key, records)| {
            let on = records.kept_in()?;
            self.layout.strands(key, on).then(|| (key.clone(), on))
        });
        kept.collect()
    }

    /// The offset before which each task may read once the keys are at their [homes](Self::homes).
    pub fn limits(&self) -> BTreeMap<Partition, Offset> {
        let mut limits = self.ends.clone();
        for (key, records) in &self.keys {
            let placed = || self.layout.partitioner.place(key, self.layout.partitions);
            let Some(home) = records.kept_in().or_else(placed) else {
                continue;
            };
            let turn = records.oldest_stranded().map_or(home, |span| span.on);
            for span in &records.unread {
                if (span.on != home || span.on != turn)
                    && let Some(limit) = limits.get_mut(&span.on)
                {
                    *limit = span.first.min(*limit);
                }
            }
        }
        limits
    }

    /// `limit_of` returns the limit that the last round has set for a task.
    pub fn next_step(&self, limit_of: impl Fn(Partition) -> Option<Offset>) -> NextStep {
        let stranded = BTreeSet::from_iter(self.stranded().map(|(on, _)| on));
        if stranded.is_empty() && self.homes().is_empty() {
            return NextStep::Finish;
        }
        let is_freed = |(on, limit): (Partition, Offset)| {
            if !stranded.contains(&on) {
                return false;
            }
            let Some(&first) = self.firsts.get(&on) else {
                return false;
            };
            // Before the first round, a task stops by its own check, at an unknown offset.
            let is_stopped = limit_of(on).map_or(self.stops_tasks, |until| until <= first);
            is_stopped && first < limit
        };
        if self.limits().into_iter().any(is_freed) {
            NextStep::Round
        } else {
            NextStep::Wait
        }
    }

    fn of(&mut self, key: &[u8]) -> &mut KeyRecords {
        self.keys.entry(Bytes::copy_from_slice(key)).or_default()
    }
}

#[cfg(test)]
mod tests;
