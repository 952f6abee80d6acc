//! Reads the records of a plan ahead and yields them round-robin by partition, so that all tasks
//! have work.
//!
//! It reads each partition in offset order. A record that must precede one with a lower offset is
//! read in an earlier pass. If keys have moved, several partitions have records of one key, so the oldest
//! record goes first.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Bound, ControlFlow};

use bytes::BytesMut;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::record_reader::RecordReader;
use crate::dlq::replay::mirror_place::Places;
use crate::dlq::replay::overtaking::{ReadAt, Schedule};
use crate::dlq::replay::remainder::SentRuns;
use crate::dlq::replay::resend::Positions;
use crate::dlq::replay::{BATCH_BYTES, ReplayMode, key_order, weight};
use crate::error::DlqError;
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Partition, TopicName};

/// The number of records to read ahead, over all partitions.
const READ_AHEAD: usize = 8_000;
const READ_AHEAD_BYTES: usize = BATCH_BYTES * 4;

/// The unsent part of a plan.
#[derive(Debug)]
pub(super) struct PlanReader {
    topic: TopicName,
    kind: ReplayMode,
    /// The offsets of each partition's current pass, ascending.
    unread: BTreeMap<Partition, VecDeque<Offset>>,
    /// The passes that follow it, the next one last.
    later: BTreeMap<Partition, Vec<VecDeque<Offset>>>,
    sent_through: BTreeMap<ReadAt, Offset>,
    /// The tasks of the records that [have moved](DeadLetter::move_to).
    moved: BTreeMap<ReadAt, Partition>,
    ready: BTreeMap<Partition, VecDeque<DeadLetter>>,
    served: Option<Partition>,
    /// The records that this process sends out of offset order.
    reordered: BTreeSet<ReadAt>,
    /// What an earlier process has [sent ahead](Self::sent_ahead).
    pub(super) sent_before: SentRuns,
    /// The number of records skipped because their referenced payload is deleted.
    pub(super) lost: u64,
    pub(super) places: Places,
    pub(super) positions: Positions,
}

impl PlanReader {
    /// `chosen` are the offsets to send, ascending.
    pub(super) fn new(
        topic: TopicName,
        kind: ReplayMode,
        chosen: BTreeMap<Partition, VecDeque<Offset>>,
        places: Places,
        schedule: Schedule,
    ) -> Self {
        let mut later = BTreeMap::new();
        for (partition, offsets) in chosen {
            let mut passes = BTreeMap::<u32, VecDeque<Offset>>::new();
            for offset in offsets {
                let ahead = schedule.passes_ahead.get(&(partition, offset));
                let pass = passes.entry(ahead.copied().unwrap_or(0)).or_default();
                pass.push_back(offset);
            }
            later.insert(partition, passes.into_values().collect());
        }
        let mut reader = Self {
            topic,
            kind,
            unread: BTreeMap::new(),
            later,
            sent_through: schedule.sent_through,
            sent_before: SentRuns::new(),
            moved: BTreeMap::new(),
            ready: BTreeMap::new(),
            served: None,
            reordered: BTreeSet::new(),
            lost: 0,
            places,
            positions: Positions::default(),
        };
        reader.start_passes();
        reader
    }

    pub(super) fn with_moved(self, moved: BTreeMap<ReadAt, Partition>) -> Self {
        Self { moved, ..self }
    }

    /// The records in [`Self::ranges`] that are sent already. A whole pass can be, so they are merged
    /// into runs, or the job's record could exceed the size limit.
    pub(super) fn sent_ahead(&mut self, ranges: &[OffsetRange]) -> SentRuns {
        let starts: BTreeMap<_, _> = ranges
            .iter()
            .map(|range| (range.partition, range.from))
            .collect();
        let is_left = |task: &Partition, offset: &Offset| {
            starts.get(task).is_some_and(|start| start <= offset)
        };
        self.reordered
            .retain(|(task, offset)| is_left(task, offset));
        self.sent_before
            .retain(|(task, _), last| is_left(task, last));
        if self.reordered.is_empty() {
            return self.sent_before.clone();
        }
        let ready = self.ready.values().flatten().map(|letter| &letter.place);
        let ready: BTreeSet<_> = ready.map(|at| (at.partition, at.offset)).collect();
        let has_unsent = |task: Partition, from: Offset, to: Offset| {
            let is_between = |pass: &VecDeque<Offset>| {
                let next = pass.get(pass.partition_point(|offset| *offset < from));
                next.is_some_and(|next| *next < to)
            };
            let mut passes = self.passes();
            ready.range((task, from)..(task, to)).next().is_some()
                || passes.any(|(of, pass)| of == task && is_between(pass))
        };
        let mut sent = self.sent_before.clone();
        sent.extend(self.reordered.difference(&ready).map(|at| (*at, at.1)));
        let mut runs = SentRuns::new();
        for ((task, first), last) in sent {
            match runs.iter_mut().next_back() {
                Some(((of, _), end))
                    if *of == task && !has_unsent(task, first.min(*end), first) =>
                {
                    *end = last.max(*end);
                }
                Some(_) | None => {
                    runs.insert((task, first), last);
                }
            }
        }
        runs
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unread.is_empty() && self.ready.is_empty()
    }

    /// The offset range of the remaining records in each partition.
    pub(super) fn ranges(&self) -> Vec<OffsetRange> {
        let ready = self.ready.iter().filter_map(|(task, letters)| {
            let offsets = || letters.iter().map(|letter| letter.place.offset);
            Some((*task, offsets().min()?, offsets().max()?))
        });
        let unread = self
            .passes()
            .filter_map(|(task, offsets)| Some((task, *offsets.front()?, *offsets.back()?)));
        let mut ranges: BTreeMap<Partition, OffsetRange> = BTreeMap::new();
        for (partition, from, last) in ready.chain(unread) {
            let range = ranges.entry(partition).or_insert(OffsetRange {
                topic: self.topic.clone(),
                partition,
                from,
                to: from,
            });
            range.from = range.from.min(from);
            range.to = range.to.max(last.next());
        }
        ranges.into_values().collect()
    }

    /// Up to `most` records with their payloads. Skips records deleted since planning.
    pub(super) fn take(
        &mut self,
        client: &PipelineClient,
        most: u64,
    ) -> Result<Vec<DeadLetter>, DlqError> {
        if self.ready.is_empty() {
            self.read_ahead(client)?;
        }
        while self.may_lack_oldest() {
            self.read_ahead(client)?;
        }
        let mut letters = Vec::new();
        let mut bytes = 0;
        for _ in 0..most {
            let Some(letter) = (bytes < BATCH_BYTES).then(|| self.next()).flatten() else {
                break;
            };
            if let Some(letter) = self.complete(client, letter)? {
                bytes += weight(&letter.record);
                letters.push(letter);
            }
        }
        Ok(letters)
    }

    /// Passes all records to `each`. Those of one partition have the order of [`Self::take`].
    ///
    /// The end of a read discards what the client has prefetched, which is many times the read-ahead of
    /// a partition. So this reads each pass in one go, unless the order across partitions matters.
    pub(super) fn drain(
        &mut self,
        client: &PipelineClient,
        mut each: impl FnMut(DeadLetter, &Places),
    ) -> Result<(), DlqError> {
        while !self.is_empty() {
            if self.moved.is_empty() && self.ready.is_empty() {
                self.read_pass(client, &mut each)?;
            }
            for letter in self.take(client, u64::MAX)? {
                each(letter, &self.places);
            }
        }
        Ok(())
    }

    /// Returns records that were taken and not sent, so that they are taken again first.
    pub(super) fn put_back(&mut self, letters: Vec<DeadLetter>) {
        for letter in letters.into_iter().rev() {
            self.ready
                .entry(letter.place.partition)
                .or_default()
                .push_front(letter);
        }
    }

    /// Adds the payload that a record refers to. `None` if that is deleted.
    fn complete(
        &mut self,
        client: &PipelineClient,
        letter: DeadLetter,
    ) -> Result<Option<DeadLetter>, DlqError> {
        let whole = match self.kind {
            ReplayMode::Replay | ReplayMode::Resend => {
                RecordReader::new(client).with_payload(letter)?
            }
            // Only its source record has the ids of its earlier attempts.
            ReplayMode::Edit if letter.is_lost_retry() => {
                let whole = RecordReader::new(client).with_payload(letter.clone())?;
                whole.or(Some(letter))
            }
            ReplayMode::Edit => Some(letter),
        };
        self.lost += u64::from(whole.is_none());
        Ok(whole)
    }

    /// Whether the record that must go next may not be read yet.
    fn may_lack_oldest(&self) -> bool {
        let mut unread = self.unread.keys();
        !self.moved.is_empty() && unread.any(|partition| !self.ready.contains_key(partition))
    }

    fn next_partition(&self) -> Option<Partition> {
        if self.may_lack_oldest() {
            return None;
        }
        let behind = (
            self.served.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        );
        let next = if self.moved.is_empty() {
            let after_served = self.ready.range(behind).next();
            after_served.or(self.ready.first_key_value())
        } else {
            self.ready.iter().min_by_key(|(_, letters)| {
                let first = letters.front();
                first.map(|letter| (letter.record.timestamp, !letter.has_moved))
            })
        };
        next.map(|(partition, _)| *partition)
    }

    fn next(&mut self) -> Option<DeadLetter> {
        let task = self.next_partition()?;
        let letters = self.ready.get_mut(&task)?;
        let letter = letters.pop_front();
        if letters.is_empty() {
            self.ready.remove(&task);
        }
        self.served = Some(task);
        letter
    }

    /// Reads the current pass of every partition. The last window of each stays in `ready`.
    fn read_pass(
        &mut self,
        client: &PipelineClient,
        each: &mut impl FnMut(DeadLetter, &Places),
    ) -> Result<(), DlqError> {
        let starts = self.window_starts();
        let ranges = self.next_ranges(usize::MAX);
        let mut bytes = 0;
        let mut take = |task: Partition, record: Record| {
            let full = if bytes >= READ_AHEAD_BYTES {
                Vec::from_iter(self.ready.keys().copied())
            } else if starts.contains(&(task, record.offset)) {
                vec![task]
            } else {
                Vec::new()
            };
            for partition in full {
                let mut letters = self.ready.remove(&partition).unwrap_or_default();
                key_order::sort(&mut letters, &client.pipeline.policy);
                for letter in letters {
                    bytes -= weight(&letter.record);
                    if let Some(letter) = self.complete(client, letter)? {
                        each(letter, &self.places);
                    }
                }
            }
            bytes += self.accept(client, task, record);
            Ok::<_, DlqError>(())
        };
        let mut result = Ok(());
        client.logs.read(&ranges, |task, record| {
            result = take(task, record);
            if result.is_ok() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        result?;
        for letters in self.ready.values_mut() {
            key_order::sort(letters, &client.pipeline.policy);
        }
        self.unread.clear();
        self.start_passes();
        Ok(())
    }

    /// Where each [`Self::read_ahead`] after the first one would start. Keys are sorted only within such
    /// a window.
    fn window_starts(&self) -> BTreeSet<ReadAt> {
        let mut starts = BTreeSet::new();
        let mut partitions = self.unread.len();
        let mut read = 0;
        while partitions > 0 {
            read += window(partitions);
            let unread = self.unread.iter();
            let next = unread.filter_map(|(task, offsets)| Some((*task, *offsets.get(read)?)));
            let next = Vec::from_iter(next);
            partitions = next.len();
            starts.extend(next);
        }
        starts
    }

    /// The ranges of the next `count` records, in the partitions that have none ready.
    fn next_ranges(&self, count: usize) -> Vec<OffsetRange> {
        let range = |(partition, offsets): (&Partition, &VecDeque<Offset>)| {
            let last = offsets.get(count - 1).or(offsets.back())?;
            Some(OffsetRange {
                topic: self.topic.clone(),
                partition: *partition,
                from: *offsets.front()?,
                to: last.next(),
            })
        };
        let unread = self.unread.iter();
        let drained = unread.filter(|(partition, _)| !self.ready.contains_key(*partition));
        drained.filter_map(range).collect()
    }

    /// Adds a record to `ready` if the plan has it, and returns the weight that it has added.
    fn accept(&mut self, client: &PipelineClient, task: Partition, record: Record) -> usize {
        let Some(offsets) = self.unread.get_mut(&task) else {
            return 0;
        };
        let mut passed = None;
        while offsets.front().is_some_and(|next| *next <= record.offset) {
            passed = offsets.pop_front();
        }
        if passed != Some(record.offset) {
            return 0;
        }
        let policy = &client.pipeline.policy;
        let record = detach(record);
        let sent_through = self.sent_through.remove(&(task, record.offset));
        let mut letter = if self.kind == ReplayMode::Resend {
            self.positions.letter(policy, (&self.topic, task), record)
        } else {
            DeadLetter::new(&self.topic, task, record)
        };
        letter.sent_through = sent_through;
        if let Some(home) = self.moved.get(&(task, letter.place.offset)) {
            letter.move_to(*home);
        }
        let added = weight(&letter.record);
        self.ready.entry(task).or_default().push_back(letter);
        added
    }

    fn read_ahead(&mut self, client: &PipelineClient) -> Result<(), DlqError> {
        let ranges = self.next_ranges(window(self.unread.len()));
        let mut bytes = 0;
        client.logs.read(&ranges, |task, record| {
            bytes += self.accept(client, task, record);
            if bytes < READ_AHEAD_BYTES {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        if bytes < READ_AHEAD_BYTES {
            for range in &ranges {
                self.unread.entry(range.partition).and_modify(|offsets| {
                    drop(offsets.drain(..offsets.partition_point(|offset| *offset < range.to)))
                });
            }
        }
        for (task, letters) in &mut self.ready {
            key_order::sort(letters, &client.pipeline.policy);
            if self.later.contains_key(task)
                || !letters
                    .iter()
                    .is_sorted_by_key(|letter| letter.place.offset)
            {
                let places = letters.iter().map(|letter| &letter.place);
                self.reordered
                    .extend(places.map(|at| (at.partition, at.offset)));
            }
        }
        self.start_passes();
        Ok(())
    }

    /// Starts the next pass of each partition whose current one is read.
    fn start_passes(&mut self) {
        self.unread.retain(|_, offsets| !offsets.is_empty());
        self.later.retain(|task, passes| {
            if !self.unread.contains_key(task) {
                self.unread.extend(passes.pop().map(|next| (*task, next)));
            }
            !passes.is_empty()
        });
    }

    /// The offsets that are not read yet, by partition and pass.
    fn passes(&self) -> impl Iterator<Item = (Partition, &VecDeque<Offset>)> {
        let current = self.unread.iter().map(|(task, pass)| (*task, pass));
        let later = self.later.iter();
        current.chain(later.flat_map(|(task, passes)| passes.iter().map(move |pass| (*task, pass))))
    }
}

/// The records to read ahead in each partition.
fn window(partitions: usize) -> usize {
    (READ_AHEAD / partitions.max(1)).max(1)
}

/// Copies the bytes. Otherwise the record keeps the buffer of its whole fetch alive.
fn detach(mut record: Record) -> Record {
    let headers = record.headers.iter_mut().map(|header| &mut header.value);
    let parts = [&mut record.key, &mut record.value].into_iter();
    let parts = Vec::from_iter(parts.chain(headers).flatten());
    let mut room = BytesMut::with_capacity(parts.iter().map(|part| part.len()).sum());
    for part in parts {
        room.extend_from_slice(part);
        *part = room.split().freeze();
    }
    record
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::record;
    use redrive_core::time::Timestamp;

    const TASK: Partition = Partition(0);

    /// A plan of the offsets 0 to 9, where 5, 6 and 8 go a pass ahead.
    fn reader() -> PlanReader {
        let schedule = Schedule {
            passes_ahead: [5, 6, 8].map(|offset| ((TASK, Offset(offset)), 1)).into(),
            ..Schedule::default()
        };
        let chosen = [(TASK, (0..10).map(Offset).collect())].into();
        let topic = TopicName::new("dlq");
        PlanReader::new(topic, ReplayMode::Replay, chosen, Places::new(), schedule)
    }

    #[test]
    fn a_job_that_has_sent_a_pass_ahead_remembers_it_and_all_that_is_left() {
        let mut reader = reader();
        let ahead = reader.unread.remove(&TASK).unwrap();
        assert_eq!(ahead, [5, 6, 8].map(Offset));
        reader.reordered = ahead.iter().map(|offset| (TASK, *offset)).collect();
        reader.start_passes();
        assert_eq!(reader.unread[&TASK], [0, 1, 2, 3, 4, 7, 9].map(Offset));
        let left = reader.ranges();
        let runs = [(5, 6), (8, 8)].map(|(first, last)| ((TASK, Offset(first)), Offset(last)));
        assert_eq!(reader.sent_ahead(&left), SentRuns::from(runs));
    }

    #[test]
    fn the_record_of_a_moved_key_precedes_a_later_one_in_its_new_partition() {
        let old = Partition(2);
        let chosen = [TASK, old].map(|partition| (partition, [Offset(0)].into()));
        let topic = TopicName::new("dlq");
        let (kind, schedule) = (ReplayMode::Replay, Schedule::default());
        let mut reader =
            PlanReader::new(topic.clone(), kind, chosen.into(), Places::new(), schedule)
                .with_moved([((old, Offset(0)), TASK)].into());
        for (partition, at) in [(TASK, 9), (old, 5)] {
            assert!(reader.next().is_none());
            let stored = record(Timestamp::from_millis(at), None, None, Vec::new());
            let letter = DeadLetter::new(&topic, partition, stored);
            reader.unread.remove(&partition);
            reader.put_back(vec![letter]);
        }
        let sent = [(); 2].map(|()| reader.next().unwrap().place.partition);
        assert_eq!(sent, [old, TASK]);
    }

    #[test]
    fn a_dry_run_sorts_keys_in_the_windows_of_a_job() {
        let other = Partition(1);
        let offsets = |count| (0..count).map(Offset).collect();
        let chosen = [(TASK, offsets(20_000)), (other, offsets(5_000))].into();
        let topic = TopicName::new("dlq");
        let (kind, schedule) = (ReplayMode::Replay, Schedule::default());
        let reader = PlanReader::new(topic, kind, chosen, Places::new(), schedule);
        let starts = [(TASK, 4_000), (TASK, 8_000), (TASK, 16_000), (other, 4_000)];
        let starts = starts.map(|(partition, offset)| (partition, Offset(offset)));
        assert_eq!(reader.window_starts(), BTreeSet::from(starts));
    }

    #[test]
    fn the_remaining_range_covers_all_passes() {
        assert_eq!(reader().ranges()[0].to_string(), "dlq/0/0-10");
    }
}
