//! Reads the records of a plan ahead and yields them round-robin by partition, so that all tasks
//! have work.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::record_reader::RecordReader;
use crate::dlq::replay::mirror_place::Places;
use crate::dlq::replay::resend::Positions;
use crate::dlq::replay::{BATCH_BYTES, ReplayMode, key_order, weight};
use crate::error::DlqError;
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Partition, TopicName};

/// The number of records to read ahead, over all partitions.
const READ_AHEAD: usize = 8_000;

/// The unsent part of a plan.
#[derive(Debug)]
pub(super) struct PlanReader {
    topic: TopicName,
    kind: ReplayMode,
    unread: BTreeMap<Partition, VecDeque<Offset>>,
    ready: BTreeMap<Partition, VecDeque<DeadLetter>>,
    served: Option<Partition>,
    /// The records that are sent out of offset order, by this process or an earlier one.
    reordered: BTreeSet<(Partition, Offset)>,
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
    ) -> Self {
        Self {
            topic,
            kind,
            unread: chosen,
            ready: BTreeMap::new(),
            served: None,
            reordered: BTreeSet::new(),
            lost: 0,
            places,
            positions: Positions::default(),
        }
    }

    /// Leaves out what an earlier process has reported as [sent ahead](Self::sent_ahead).
    pub(super) fn without(mut self, sent: &[(i32, i64)]) -> Self {
        let sent = sent.iter().map(|at| (Partition(at.0), Offset(at.1)));
        self.reordered.extend(sent);
        self.unread.retain(|task, offsets| {
            offsets.retain(|offset| !self.reordered.contains(&(*task, *offset)));
            !offsets.is_empty()
        });
        self
    }

    /// The records in [`Self::ranges`] that are sent already.
    pub(super) fn sent_ahead(&mut self, ranges: &[OffsetRange]) -> Vec<(i32, i64)> {
        let starts: BTreeMap<_, _> = ranges
            .iter()
            .map(|range| (range.partition, range.from))
            .collect();
        self.reordered
            .retain(|(task, offset)| starts.get(task).is_some_and(|start| start <= offset));
        if self.reordered.is_empty() {
            return Vec::new();
        }
        let ready = self.ready.values().flatten().map(|letter| &letter.place);
        let ready: BTreeSet<_> = ready.map(|at| (at.partition, at.offset)).collect();
        let sent = self.reordered.difference(&ready);
        sent.map(|(task, offset)| (task.0, offset.0)).collect()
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
            .unread
            .iter()
            .filter_map(|(task, offsets)| Some((*task, *offsets.front()?, *offsets.back()?)));
        let mut ranges: BTreeMap<Partition, OffsetRange> = BTreeMap::new();
        for (partition, from, last) in ready.chain(unread) {
            ranges
                .entry(partition)
                .or_insert(OffsetRange {
                    topic: self.topic.clone(),
                    partition,
                    from,
                    to: from,
                })
                .to = last.next();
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
        let mut letters = Vec::new();
        let mut bytes = 0;
        for _ in 0..most {
            let Some(letter) = (bytes < BATCH_BYTES).then(|| self.next()).flatten() else {
                break;
            };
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
            if let Some(letter) = whole {
                bytes += weight(&letter.record);
                letters.push(letter);
            } else {
                self.lost += 1;
            }
        }
        Ok(letters)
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

    fn next(&mut self) -> Option<DeadLetter> {
        let behind = (
            self.served.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        );
        let task = *self
            .ready
            .range(behind)
            .next()
            .or(self.ready.first_key_value())?
            .0;
        let letters = self.ready.get_mut(&task)?;
        let letter = letters.pop_front();
        if letters.is_empty() {
            self.ready.remove(&task);
        }
        self.served = Some(task);
        letter
    }

    fn read_ahead(&mut self, client: &PipelineClient) -> Result<(), DlqError> {
        let each = (READ_AHEAD / self.unread.len().max(1)).max(1);
        let range = |(partition, offsets): (&Partition, &VecDeque<Offset>)| {
            let last = offsets.get(each - 1).or(offsets.back())?;
            Some(OffsetRange {
                topic: self.topic.clone(),
                partition: *partition,
                from: *offsets.front()?,
                to: last.next(),
            })
        };
        let ranges: Vec<_> = self.unread.iter().filter_map(range).collect();
        let mut bytes = 0;
        client.logs.read(&ranges, |task, record| {
            let Some(offsets) = self.unread.get_mut(&task) else {
                return ControlFlow::Continue(());
            };
            if offsets
                .drain(..offsets.partition_point(|offset| *offset <= record.offset))
                .next_back()
                == Some(record.offset)
            {
                bytes += weight(&record);
                let policy = &client.pipeline.policy;
                let record = detach(record);
                let letter = if self.kind == ReplayMode::Resend {
                    self.positions.letter(policy, (&self.topic, task), record)
                } else {
                    DeadLetter::new(&self.topic, task, record)
                };
                self.ready.entry(task).or_default().push_back(letter);
            }
            if bytes < BATCH_BYTES * 4 {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        if bytes < BATCH_BYTES * 4 {
            for range in &ranges {
                self.unread.entry(range.partition).and_modify(|offsets| {
                    drop(offsets.drain(..offsets.partition_point(|offset| *offset < range.to)))
                });
            }
        }
        self.unread.retain(|_, offsets| !offsets.is_empty());
        for letters in self.ready.values_mut() {
            key_order::sort(letters, &client.pipeline.policy);
            if !letters
                .iter()
                .is_sorted_by_key(|letter| letter.place.offset)
            {
                let places = letters.iter().map(|letter| &letter.place);
                self.reordered
                    .extend(places.map(|at| (at.partition, at.offset)));
            }
        }
        Ok(())
    }
}

/// Copies the bytes. Otherwise the record keeps the buffer of its whole fetch alive.
fn detach(mut record: Record) -> Record {
    let parts = [&mut record.key, &mut record.value].into_iter();
    for part in parts
        .chain(record.headers.iter_mut().map(|header| &mut header.value))
        .flatten()
    {
        *part = Bytes::copy_from_slice(part);
    }
    record
}
