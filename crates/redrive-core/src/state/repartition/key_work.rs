//! Orders the unfinished work of one key, and chooses the task that continues with it.

use std::collections::BTreeMap;

use super::{Access, Turn};
use crate::record::position::{Offset, Partition};
use crate::time::Timestamp;

#[derive(Debug, Default)]
pub(super) struct KeyWork {
    /// The task that gets its new records, if that is known.
    pub(super) destination: Option<Partition>,
    /// A task with a retry of it, which cannot move.
    retry_in: Option<Partition>,
    /// A task with held records or a stop, which can.
    pub(super) waits_in: Option<Partition>,
    records: Vec<Unfinished>,
    /// The newest record that each task has finished, as far as it may matter.
    finished: BTreeMap<Partition, Timestamp>,
    /// What earlier rounds have found for [`Turn::overtaken_before`].
    pub(super) overtaken: BTreeMap<Partition, Offset>,
}

/// A source record that is unread or deferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Unfinished {
    pub(super) on: Partition,
    pub(super) offset: Offset,
    pub(super) at: Timestamp,
    /// Whether an earlier round has decided its turn. What has finished since then has not overtaken it.
    pub(super) was_seen: bool,
}

/// What decides between the records of a key in different partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Precedence {
    /// Their timestamps are the times at which they were sent, so producers may alternate.
    Timestamps,
    /// Those in its old partitions come first.
    OldPartitions,
    /// As before, but their own versions decide, so none is overtaken.
    Versions,
}

impl KeyWork {
    pub(super) fn add_record(&mut self, record: Unfinished) {
        self.records.push(record);
    }

    pub(super) fn add_finished(&mut self, on: Partition, at: Timestamp) {
        let newest = self.finished.entry(on).or_insert(at);
        *newest = at.max(*newest);
    }

    /// Of several tasks with retries, one that the key leaves has the older ones.
    pub(super) fn add_retry(&mut self, on: Partition) {
        if self.retry_in.is_none() || self.retry_in == self.destination {
            self.retry_in = Some(on);
        }
    }

    /// Leaves out the records that follow all others, whatever their timestamps are.
    pub(super) fn forget_records_from(&mut self, end_of: impl Fn(Partition) -> Offset) {
        self.records
            .retain(|record| record.offset < end_of(record.on));
    }

    pub(super) fn has_record_in(&self, task: Partition) -> bool {
        self.records.iter().any(|record| record.on == task)
    }

    pub(super) fn is_unfinished(&self) -> bool {
        self.retry_in.is_some() || !self.records.is_empty()
    }

    /// Returns the task that has the key next, and the turn of each task with a record of it. `end_of`
    /// returns the offset from which a task's records are unknown.
    pub(super) fn take_turns(
        mut self,
        precedence: Precedence,
        end_of: impl Fn(Partition) -> Offset,
    ) -> Option<(Partition, BTreeMap<Partition, Turn>)> {
        self.sort(precedence);
        let first = self.records.first().map(|record| record.on);
        let holder = self.retry_in.or(first).or(self.waits_in)?;
        let mut later = self.records.iter().skip_while(|record| record.on == holder);
        let access = if later.next().is_some() {
            let own = later.find(|record| record.on == holder);
            Access::Until(own.map_or_else(|| end_of(holder), |record| record.offset))
        } else {
            Access::Kept
        };
        let own = Turn {
            access,
            ..Turn::AWAITED
        };
        let mut turns = BTreeMap::from([(holder, own)]);
        for record in &self.records {
            let turn = turns.entry(record.on).or_insert(Turn::AWAITED);
            if self.is_overtaken(record, precedence) {
                turn.overtaken_before = record.offset.next();
            }
        }
        Some((holder, turns))
    }

    /// Puts the records into the order in which they are handled. Each partition keeps its own.
    fn sort(&mut self, precedence: Precedence) {
        self.records.sort_unstable();
        self.records
            .dedup_by_key(|record| (record.on, record.offset));
        let destination = self.destination;
        let is_new = |record: &Unfinished| Some(record.on) == destination;
        if precedence == Precedence::Timestamps && self.has_rising_timestamps() {
            self.records
                .sort_by_key(|record| (record.at, is_new(record)));
            return;
        }
        let mut first_times = BTreeMap::new();
        for record in &self.records {
            first_times.entry(record.on).or_insert(record.at);
        }
        self.records
            .sort_by_key(|record| (is_new(record), first_times.get(&record.on).copied()));
    }

    fn has_rising_timestamps(&self) -> bool {
        let mut neighbours = self.records.iter().zip(self.records.iter().skip(1));
        neighbours.all(|(record, next)| record.on != next.on || record.at <= next.at)
    }

    fn is_overtaken(&self, record: &Unfinished, precedence: Precedence) -> bool {
        let may_be = match precedence {
            Precedence::Timestamps => true,
            Precedence::OldPartitions => Some(record.on) != self.destination,
            Precedence::Versions => false,
        };
        let mut others = self.finished.iter().filter(|(on, _)| **on != record.on);
        Some(&record.offset) < self.overtaken.get(&record.on)
            || may_be && !record.was_seen && others.any(|(_, at)| *at > record.at)
    }
}
