//! Finds the unfinished source records of the keys that may be in the wrong task.
//!
//! A record is *stranded* if it is not in the partition that its key has now. With a custom partitioner,
//! any record may be. A scan keeps only the keys with such records, and ends early in a long backlog.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use super::key_work::{KeyWork, Precedence, Unfinished};
use super::{KeyId, Layout, Partitioner, Reads, StateSnapshot};
use crate::config::policy::{OrderPolicy, Policy};
use crate::record::position::{Offset, Partition, TopicName};
use crate::state::deferred::Section;
use crate::time::Timestamp;

/// The unread stranded records of one round. Each takes about 200 bytes.
const MOST_STRANDED: usize = 100_000;
/// Timestamps that fall by more than this within a partition are the times of events, not of sending.
const MOST_SKEW: Duration = Duration::from_secs(60);

/// The topics of a pipeline. Each list has one element for each partition of the source.
pub trait Logs {
    type Error;

    fn source(&self) -> &[SourcePartition];

    /// Passes the records of each range to `each`, in order, until that breaks for its partition.
    fn read_source(
        &self,
        ranges: &[Range<Offset>],
        each: &mut dyn FnMut(SourceRecord<'_>) -> ControlFlow<()>,
    ) -> Result<(), Self::Error>;

    /// The offset of the first record with this timestamp or a later one, or else the end.
    fn offsets_since(&self, time: Timestamp) -> Result<Vec<Offset>, Self::Error>;

    /// Passes the task and the record key of each unfinished record in the tiers to `each`, and of each
    /// expedited or cancelled one in the replay topic.
    fn read_retries(&self, each: &mut dyn FnMut(Partition, &[u8])) -> Result<(), Self::Error>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourcePartition {
    /// The log start offset.
    pub start: Offset,
    /// All earlier records are finished.
    pub first: Offset,
    /// The committed offset. Earlier records are finished or deferred.
    pub next: Offset,
    /// An end offset that was read before any `end`. The predecessors of the records before it are
    /// therefore all within reach of a scan.
    pub limit: Offset,
    pub end: Offset,
    /// Whether the task has committed [`Growth::Unplaced`](super::Growth::Unplaced).
    pub is_unplaced: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct SourceRecord<'a> {
    pub on: Partition,
    pub offset: Offset,
    pub key: Option<&'a [u8]>,
    pub at: Timestamp,
    pub progress: Progress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Unread,
    Deferred,
    /// It has a fate, which may be a retry.
    Finished,
}

/// What a scan has found in one partition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Found {
    pub(super) first_unread: Option<Offset>,
    pub(super) last_stranded: Option<Offset>,
    /// The offset before which the order of all records is known, if the scan has ended early.
    pub(super) cut: Option<Offset>,
    unread_stranded: usize,
    newest: Option<Timestamp>,
}

pub(super) struct Scan<'a, L> {
    logs: &'a L,
    snapshot: &'a StateSnapshot,
    order: &'a OrderPolicy,
    layout: Layout,
    /// What the last round lets each task read, if that still holds.
    stored: Option<&'a BTreeMap<Partition, Reads>>,
    pub(super) keys: BTreeMap<KeyId, KeyWork>,
    pub(super) found: BTreeMap<Partition, Found>,
    pub(super) precedence: Precedence,
    /// The earliest timestamp of a record that another task may have overtaken.
    oldest: Option<Timestamp>,
}

impl SourcePartition {
    /// Whether the offsets that the last round has stored for its task are void, after a reset or a
    /// failover. A task that was closed at a failover has not committed that yet.
    pub(super) fn has_other_offsets(
        &self,
        task: Partition,
        snapshot: &StateSnapshot,
        source: &TopicName,
    ) -> bool {
        let position = snapshot.positions.get(&(source.clone(), task));
        let id = position.and_then(|position| position.id);
        let placed = snapshot.placement_of(task);
        self.is_unplaced && !snapshot.unstarted.contains(&task)
            || placed.is_some_and(|placed| placed.is_of_other_source(id))
    }
}

impl<'a, L: Logs> Scan<'a, L> {
    pub(super) fn new(
        logs: &'a L,
        snapshot: &'a StateSnapshot,
        policy: &'a Policy,
        layout: Layout,
        stored: Option<&'a BTreeMap<Partition, Reads>>,
    ) -> Self {
        let order = &policy.order;
        let has_same_offsets = |task: Partition| {
            let partition = usize::try_from(task.0)
                .ok()
                .and_then(|on| logs.source().get(on));
            partition.is_some_and(|partition| {
                !partition.has_other_offsets(task, snapshot, &policy.source)
            })
        };
        let mut keys: BTreeMap<KeyId, KeyWork> = BTreeMap::new();
        for (task, key, turn) in snapshot.turns() {
            if turn.overtaken_before > Offset(0) && has_same_offsets(task) {
                let work = keys.entry(key).or_default();
                work.overtaken.insert(task, turn.overtaken_before);
            }
        }
        let precedence = if order.versions().is_empty() {
            Precedence::Timestamps
        } else {
            Precedence::Versions
        };
        Self {
            logs,
            snapshot,
            order,
            layout,
            stored,
            keys,
            found: BTreeMap::new(),
            precedence,
            oldest: None,
        }
    }

    /// Reads the stranded records in these ranges. The tasks have their keys by the count `before`.
    pub(super) fn add_stranded(
        &mut self,
        ranges: &[Range<Offset>],
        before: NonZeroU32,
    ) -> Result<(), L::Error> {
        let most = MOST_STRANDED.div_ceil(ranges.len().max(1));
        let layout = self.layout;
        self.read(ranges, |scan, record| {
            let found = scan.found.entry(record.on).or_default();
            let is_unread = record.progress == Progress::Unread;
            if is_unread {
                found.first_unread.get_or_insert(record.offset);
                if found.unread_stranded >= most {
                    found.cut = Some(record.offset);
                    return ControlFlow::Break(());
                }
                let has_fallen = Some(record.at.plus(MOST_SKEW)) < found.newest;
                if has_fallen && scan.precedence == Precedence::Timestamps {
                    scan.precedence = Precedence::OldPartitions;
                }
                found.newest = found.newest.max(Some(record.at));
            }
            let Some(key) = record.key else {
                return ControlFlow::Continue(());
            };
            if record.progress == Progress::Finished {
                return ControlFlow::Continue(());
            }
            let is_stranded = may_be_stranded(layout, key, record.on);
            if is_stranded {
                found.last_stranded = found.last_stranded.max(Some(record.offset));
                found.unread_stranded += usize::from(is_unread);
                scan.add_record(key, record);
            }
            if !scan.was_seen(record)
                && (is_stranded || !layout.partitioner.explains(key, record.on, before))
            {
                scan.oldest = Some(scan.oldest.map_or(record.at, |at| at.min(record.at)));
            }
            ControlFlow::Continue(())
        })?;
        self.align_cuts()
    }

    /// Reads the finished records that may have overtaken an unfinished one.
    pub(super) fn add_finished(&mut self) -> Result<(), L::Error> {
        let Some(oldest) = self.oldest else {
            return Ok(());
        };
        if self.precedence == Precedence::Versions {
            return Ok(());
        }
        let ranges = self.ranges_from(self.logs.offsets_since(oldest)?);
        let layout = self.layout;
        self.read(&ranges, |scan, record| {
            if let Some(key) = record.key
                && record.progress == Progress::Finished
                && (!layout
                    .partitioner
                    .explains(key, record.on, layout.partitions)
                    || scan.keys.contains_key(&KeyId::of(key)))
            {
                scan.work_of(key).add_finished(record.on, record.at);
            }
            ControlFlow::Continue(())
        })
    }

    /// Reads the records that the keys found so far have in their new partitions.
    pub(super) fn add_placed(&mut self) -> Result<(), L::Error> {
        let layout = self.layout;
        if self.keys.is_empty() || layout.partitioner == Partitioner::Custom {
            return Ok(());
        }
        let firsts = self.logs.source().iter().map(|partition| partition.first);
        self.read(&self.ranges_from(firsts.collect()), |scan, record| {
            if let Some(key) = record.key
                && record.progress != Progress::Finished
                && layout.place(key) == Some(record.on)
                && scan.keys.contains_key(&KeyId::of(key))
            {
                scan.add_record(key, record);
            }
            ControlFlow::Continue(())
        })
    }

    /// Adds the retries and the stored replays, which keep their keys in their tasks.
    pub(super) fn add_retries(&mut self) -> Result<(), L::Error> {
        let logs = self.logs;
        logs.read_retries(&mut |on, key| self.add_retry(on, key))?;
        let snapshot = self.snapshot;
        for ((on, position), (key, _)) in &snapshot.bodies {
            let follows_records = || {
                let work = self.keys.get(&KeyId::of(key));
                work.is_some_and(|work| work.has_record_in(*on))
            };
            let has_begun = match Section::of(*position) {
                Section::Front => true,
                Section::Source => false,
                Section::Back => !follows_records(),
            };
            if has_begun {
                self.add_retry(*on, key);
            }
        }
        Ok(())
    }

    fn add_record(&mut self, key: &[u8], record: SourceRecord<'_>) {
        let unfinished = Unfinished {
            on: record.on,
            offset: record.offset,
            at: record.at,
            was_seen: self.was_seen(record),
        };
        self.work_of(key).add_record(unfinished);
    }

    fn was_seen(&self, record: SourceRecord<'_>) -> bool {
        let reads = self.stored.and_then(|stored| stored.get(&record.on));
        reads.is_some_and(|reads| record.offset < reads.seen_before())
    }

    fn add_retry(&mut self, on: Partition, key: &[u8]) {
        if let Some(key) = self.order.key.placed_by(Some(key))
            && (may_be_stranded(self.layout, key, on) || self.keys.contains_key(&KeyId::of(key)))
        {
            self.work_of(key).add_retry(on);
        }
    }

    /// If one partition was cut, cuts all at the same time.
    fn align_cuts(&mut self) -> Result<(), L::Error> {
        let cut = self.found.iter().filter(|(_, found)| found.cut.is_some());
        let Some((time, first)) = cut
            .filter_map(|(on, found)| Some((found.newest?, *on)))
            .min()
        else {
            return Ok(());
        };
        let later = self
            .logs
            .offsets_since(time.plus(Duration::from_millis(1)))?;
        for (on, later) in self.layout.all().zip(later) {
            let found = self.found.entry(on).or_default();
            if on != first {
                found.cut = Some(found.cut.map_or(later, |cut| cut.min(later)));
            }
        }
        Ok(())
    }

    /// The ranges from these offsets up to the records that no task reads before the next round.
    fn ranges_from(&self, starts: Vec<Offset>) -> Vec<Range<Offset>> {
        let partitions = self.layout.all().zip(self.logs.source()).zip(starts);
        let range = |((on, partition), start): ((Partition, &SourcePartition), Offset)| {
            let cut = self.found.get(&on).and_then(|found| found.cut);
            start..cut.map_or(partition.end, |cut| cut.max(partition.next))
        };
        partitions.map(range).collect()
    }

    /// Passes on each record with the key that places it. A deferred tombstone may come twice: the state
    /// topic has it too, because compaction can remove it from the source.
    fn read(
        &mut self,
        ranges: &[Range<Offset>],
        mut each: impl FnMut(&mut Self, SourceRecord<'_>) -> ControlFlow<()>,
    ) -> Result<(), L::Error> {
        let logs = self.logs;
        let snapshot = self.snapshot;
        let by = &self.order.key;
        let mut take = |record: SourceRecord<'_>| {
            let key = by.placed_by(record.key);
            each(self, SourceRecord { key, ..record })
        };
        logs.read_source(ranges, &mut take)?;
        for ((on, offset), (key, at)) in &snapshot.bodies {
            let range = usize::try_from(on.0).ok().and_then(|on| ranges.get(on));
            if range.is_some_and(|range| range.contains(offset)) {
                let _ = take(SourceRecord {
                    on: *on,
                    offset: *offset,
                    key: Some(key),
                    at: *at,
                    progress: Progress::Deferred,
                });
            }
        }
        Ok(())
    }

    fn work_of(&mut self, key: &[u8]) -> &mut KeyWork {
        let work = self.keys.entry(KeyId::of(key)).or_default();
        work.destination = self.layout.place(key);
        work
    }
}

fn may_be_stranded(layout: Layout, key: &[u8], on: Partition) -> bool {
    layout.partitioner == Partitioner::Custom
        || !layout.partitioner.explains(key, on, layout.partitions)
}
