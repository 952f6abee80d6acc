//! Merges the partitions of a topic that has grown, so that a key that has moved keeps its order.
//!
//! Fetched records wait in one queue for each partition. The oldest is copied once every record that
//! may precede it is in a queue too:
//!
//! 1. The record is queued.
//! 2. After [`DELAY`], the ends of all partitions are read. The earlier records of its key lie below them.
//! 3. Each partition is fetched up to its end, or has a long queue.
//!
//! Only the copier's offsets are stored. After a restart, the merge begins again from there.

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::fit::{Counts, PartitionerFit};
use crate::record::position::{Offset, Partition};
use crate::record::{Header, Record};
use crate::time::{Monotonic, Timestamp};

/// How long producers may use the old count: twice the default of `metadata.max.age.ms`.
const SWITCH: Duration = Duration::from_secs(10 * 60);
/// Lets a record arrive that a producer has sent earlier, but to a slower broker.
const DELAY: Duration = Duration::from_millis(250);
/// How far send times may be out of order, through the producers' clocks and retries.
const SKEW: Duration = Duration::from_secs(5);
/// The memory for the queues of the first topic. The second gets half of it, the third a third.
const MEMORY: usize = 16 << 20;
/// The memory of a record besides its content.
const OVERHEAD: usize = 256;

#[derive(Debug)]
pub(super) struct Merge {
    from: NonZeroU32,
    queues: BTreeMap<Partition, Queue>,
    /// The bytes at which a queue is full.
    capacity: usize,
    /// The queued records of each record key, by its hash.
    keys: BTreeMap<u64, BTreeMap<Partition, VecDeque<Stamp>>>,
    fit: PartitionerFit,
    /// False once a timestamp is too old to be the time at which its record was sent.
    has_send_times: bool,
    ends_at: Option<Monotonic>,
    switched_at: Monotonic,
}

#[derive(Debug)]
struct Queue {
    records: VecDeque<(Stamp, Record)>,
    bytes: usize,
    /// The next offset to fetch.
    fetched: Offset,
    /// What `fetched` was when the next ends were requested.
    requested: Offset,
    /// The records below it were queued before `end` was read.
    released: Offset,
    end: Offset,
    /// Every `end` that was read.
    ends: Vec<Offset>,
    /// The next record was not sent before this.
    sent_after: Option<Timestamp>,
    /// The first end after all producers have switched.
    last_end: Option<Offset>,
}

/// What shows the order of a record.
#[derive(Clone, Copy, Debug)]
struct Stamp {
    timestamp: Timestamp,
    /// How often the ends were read before the record arrived.
    round: usize,
    partition: Partition,
    key: Option<u64>,
    counts: Counts,
}

impl Merge {
    /// `from` is the partition count before the growth, and `next` has the offset of each partition.
    /// `others` topics are merged already.
    pub(super) fn new(from: NonZeroU32, next: &[Offset], others: usize, now: Monotonic) -> Self {
        let to = u32::try_from(next.len()).ok().and_then(NonZeroU32::new);
        let queues = next.iter().copied().map(Queue::at);
        Self {
            from,
            queues: (0..).map(Partition).zip(queues).collect(),
            capacity: (MEMORY / (others + 1) / next.len().max(1)).max(OVERHEAD),
            keys: BTreeMap::new(),
            fit: PartitionerFit::new(from, to.unwrap_or(from)),
            has_send_times: true,
            ends_at: None,
            switched_at: now.plus(SWITCH),
        }
    }

    /// The offset at which a partition is to be fetched. `None` while its queue is long.
    pub(super) fn fetch_from(&self, partition: Partition, is_open: bool) -> Option<Offset> {
        let queue = self.queues.get(&partition)?;
        // Each new fetch discards what was prefetched.
        let reopens_below = self.capacity / 4 * 3;
        let has_room = queue.bytes < reopens_below || is_open && queue.bytes < self.capacity;
        has_room.then_some(queue.fetched)
    }

    /// The first offset of a partition that is not copied.
    pub(super) fn position(&self, partition: Partition) -> Option<Offset> {
        self.queues.get(&partition).map(Queue::position)
    }

    pub(super) fn push(&mut self, partition: Partition, record: Record) {
        let queue = self.queues.get_mut(&partition);
        let Some(queue) = queue.filter(|queue| record.offset >= queue.fetched) else {
            return;
        };
        let key = record.key.as_deref().filter(|key| !key.is_empty());
        let counts = key.map(|key| self.fit.add(partition, key));
        let stamp = Stamp {
            timestamp: record.timestamp,
            round: queue.ends.partition_point(|end| *end <= record.offset),
            partition,
            key: key.map(xxh3_64),
            counts: counts.unwrap_or_default(),
        };
        if let Some(key) = stamp.key {
            let of_key = self.keys.entry(key).or_default();
            of_key.entry(partition).or_default().push_back(stamp);
        }
        if record.timestamp.as_millis() > 0 {
            let is_recent = |sent_after: Timestamp| sent_after.since(record.timestamp) <= SKEW;
            self.has_send_times &= queue.sent_after.is_none_or(is_recent);
            queue.sent_after = queue.sent_after.max(Some(record.timestamp));
        }
        queue.fetched = record.offset.next();
        queue.bytes += memory_of(&record);
        queue.records.push_back((stamp, record));
    }

    /// The fetch of a partition has returned every record below `next`.
    pub(super) fn pass(&mut self, partition: Partition, next: Offset) {
        if let Some(queue) = self.queues.get_mut(&partition) {
            queue.fetched = queue.fetched.max(next);
        }
    }

    /// The record to copy next, if that is known.
    pub(super) fn peek(&mut self, now: Monotonic) -> Option<(Partition, Record)> {
        let is_ready =
            |queue: &Queue| queue.fetched >= queue.end || queue.bytes >= self.capacity / 2;
        if !self.queues.values().all(is_ready) {
            return None;
        }
        let partition = self.oldest()?.partition;
        let queue = self.queues.get(&partition)?;
        let (_, record) = queue.records.front()?;
        if record.offset < queue.released {
            return Some((partition, record.clone()));
        }
        if self.ends_at.is_none() {
            self.ends_at = Some(now.plus(DELAY));
            for queue in self.queues.values_mut() {
                queue.requested = queue.fetched;
            }
        }
        None
    }

    /// Removes the first record of a partition.
    pub(super) fn pop(&mut self, partition: Partition) {
        let Some(queue) = self.queues.get_mut(&partition) else {
            return;
        };
        let Some((stamp, record)) = queue.records.pop_front() else {
            return;
        };
        queue.bytes -= memory_of(&record);
        if let Some(key) = stamp.key
            && let Some(of_key) = self.keys.get_mut(&key)
        {
            of_key.entry(partition).or_default().pop_front();
            of_key.retain(|_, stamps| !stamps.is_empty());
            if of_key.is_empty() {
                self.keys.remove(&key);
            }
        }
    }

    pub(super) fn needs_ends(&self, now: Monotonic) -> bool {
        let lacks_last = || self.queues.values().any(|queue| queue.last_end.is_none());
        self.ends_at
            .map_or_else(|| now >= self.switched_at && lacks_last(), |at| now >= at)
    }

    /// `ends` were read at `now` or later.
    pub(super) fn on_ends(&mut self, ends: &[Offset], now: Monotonic) {
        self.ends_at = None;
        for (queue, end) in self.queues.values_mut().zip(ends) {
            queue.released = queue.requested;
            queue.end = *end;
            queue.ends.push(*end);
            if now >= self.switched_at {
                queue.last_end.get_or_insert(*end);
            }
        }
    }

    /// Whether every record that a producer may have placed by the old count is copied.
    pub(super) fn is_over(&self) -> bool {
        let is_past = |queue: &Queue| queue.last_end.is_some_and(|end| queue.position() >= end);
        self.queues.values().all(is_past)
    }

    /// The oldest first record of a queue. If its key has an earlier record in another queue, that queue
    /// goes first, which keeps the order of a key even if the timestamps of a partition do not rise.
    fn oldest(&self) -> Option<&Stamp> {
        let older = |best, other| {
            if self.precedes(other, best) {
                other
            } else {
                best
            }
        };
        let mut head = self.queues.values().filter_map(Queue::head).reduce(older)?;
        // Queues can wait for each other. These steps then end at one of them.
        for _ in 0..self.queues.len() {
            let Some(earlier) = self.earlier_of_key(head) else {
                break;
            };
            head = self.queues.get(&earlier.partition)?.head()?;
        }
        Some(head)
    }

    fn earlier_of_key(&self, head: &Stamp) -> Option<&Stamp> {
        let of_key = self.keys.get(&head.key?)?;
        let mut firsts = of_key.values().filter_map(VecDeque::front);
        firsts.find(|other| self.precedes(other, head))
    }

    /// The timestamps decide, unless they are no send times, or are absent, equal or impossible: no record is
    /// placed by a lower count long after one by a higher count. Then the record that has clearly arrived
    /// first precedes, and otherwise the one that was placed by the lower count.
    fn precedes(&self, one: &Stamp, other: &Stamp) -> bool {
        let one_count = self.count_of(one);
        let other_count = self.count_of(other);
        let is_possible = match one_count.cmp(&other_count) {
            Ordering::Less => one.timestamp.since(other.timestamp) <= SWITCH,
            Ordering::Greater => other.timestamp.since(one.timestamp) <= SWITCH,
            Ordering::Equal => true,
        };
        let are_present = one.timestamp.min(other.timestamp).as_millis() > 0;
        if self.has_send_times && are_present && is_possible && one.timestamp != other.timestamp {
            one.timestamp < other.timestamp
        } else if one.round.abs_diff(other.round) > 1 {
            one.round < other.round
        } else {
            (one_count, one.timestamp, one.partition)
                < (other_count, other.timestamp, other.partition)
        }
    }

    /// The lowest partition count by which the record can have been placed.
    fn count_of(&self, stamp: &Stamp) -> u32 {
        let least = self.from.get().max(stamp.partition.0.unsigned_abs() + 1);
        self.fit
            .count_in(stamp.counts)
            .map_or(least, NonZeroU32::get)
    }
}

impl Queue {
    const fn at(next: Offset) -> Self {
        Self {
            records: VecDeque::new(),
            bytes: 0,
            fetched: next,
            requested: next,
            released: next,
            end: next,
            ends: Vec::new(),
            sent_after: None,
            last_end: None,
        }
    }

    fn head(&self) -> Option<&Stamp> {
        self.records.front().map(|(stamp, _)| stamp)
    }

    fn position(&self) -> Offset {
        let first = self.records.front();
        first.map_or(self.fetched, |(_, record)| record.offset)
    }
}

fn memory_of(record: &Record) -> usize {
    let headers = record.headers.iter().map(|header| &header.value);
    let parts = [&record.key, &record.value].into_iter().chain(headers);
    let content: usize = parts.flatten().map(Bytes::len).sum();
    OVERHEAD + content + record.headers.len() * size_of::<Header>()
}

#[cfg(test)]
mod tests;
