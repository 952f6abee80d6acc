//! The admitted, uncommitted records of one lane.
//!
//! A record is first *open*, and becomes *ready* once a transaction may take it. A transaction
//! takes a prefix of the ready records, so the rest of the engine names them by a count. The commit
//! order only decides when a settled record becomes ready: at once, or after all earlier records.

use std::collections::VecDeque;
use std::ops::Range;

use redrive_core::config::options::CommitOrder;
use redrive_core::record::position::Offset;
use redrive_core::time::Timestamp;

use self::open::OpenRecords;
use crate::delivery::{ActiveDelivery, DeliveryStage, Settled};

mod open;

#[derive(Clone, Debug)]
pub(crate) struct Window {
    order: CommitOrder,
    open: OpenRecords,
    /// The records of the open transaction, then the others. Each part is in offset order.
    ready: VecDeque<WindowEntry>,
    in_transaction: usize,
    /// How many open records queue behind another record of their key.
    behind_key: usize,
    /// Counts the records that enter and leave, to detect one that vanishes.
    expected_len: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct WindowEntry {
    pub(crate) offset: Offset,
    /// Its timestamp in the topic of its lane.
    pub(crate) timestamp: Timestamp,
    pub(crate) stage: DeliveryStage,
    /// The bytes that it reserves in the worker's memory budget.
    pub(crate) bytes: usize,
}

impl Window {
    pub(crate) fn new(order: CommitOrder) -> Self {
        Self {
            order,
            open: OpenRecords::default(),
            ready: VecDeque::new(),
            in_transaction: 0,
            behind_key: 0,
            expected_len: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.open.len() + self.ready.len()
    }

    pub(crate) const fn expected_len(&self) -> usize {
        self.expected_len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of ready records, including those in the open transaction.
    pub(crate) fn all_ready(&self) -> usize {
        self.ready.len()
    }

    pub(crate) const fn in_transaction(&self) -> usize {
        self.in_transaction
    }

    /// The number of records that the next transaction can take.
    pub(crate) fn ready(&self) -> usize {
        self.ready.len().saturating_sub(self.in_transaction)
    }

    pub(crate) const fn behind_key(&self) -> usize {
        self.behind_key
    }

    /// The ready records, then the open ones.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &WindowEntry> {
        self.ready.iter().chain(self.open.iter())
    }

    pub(crate) fn open_mut(&mut self) -> impl Iterator<Item = &mut WindowEntry> {
        self.open.iter_mut()
    }

    pub(crate) fn open(&self) -> impl Iterator<Item = &WindowEntry> {
        self.open.iter()
    }

    /// The records that the next transaction can take.
    pub(crate) fn ready_records(&self) -> impl Iterator<Item = &Settled> {
        self.ready_with_timestamps().map(|(settled, _)| settled)
    }

    /// Like [`Self::ready_records`], with their timestamps in the topic of the lane.
    pub(crate) fn ready_with_timestamps(&self) -> impl Iterator<Item = (&Settled, Timestamp)> {
        let ready = self.ready.iter().skip(self.in_transaction);
        ready.filter_map(|entry| Some((entry.stage.settled()?, entry.timestamp)))
    }

    /// The ready records below this offset, including those of the open transaction.
    pub(crate) fn ready_before(&self, end: Offset) -> impl Iterator<Item = &Settled> {
        let parts = [
            0..self.in_transaction,
            self.in_transaction..self.ready.len(),
        ];
        let before = move |part| {
            self.ready
                .range(part)
                .take_while(move |entry| entry.offset < end)
        };
        let entries = parts.into_iter().flat_map(before);
        entries.filter_map(|entry| entry.stage.settled())
    }

    pub(crate) fn open_entry(&self, offset: Offset) -> Option<&WindowEntry> {
        self.open.get(offset)
    }

    pub(crate) fn entry(&mut self, offset: Offset) -> Option<&mut WindowEntry> {
        if self.open.get(offset).is_some() {
            return self.open.get_mut(offset);
        }
        self.ready.get_mut(self.ready_index(offset)?)
    }

    /// How many records a transaction must take to commit the one at `offset`: 0 if it has left the
    /// window, and `None` if it is not ready.
    pub(crate) fn count_through(&self, offset: Offset) -> Option<usize> {
        match self.ready_index(offset) {
            Some(index) => Some(index + 1),
            None => self.open.get(offset).is_none().then_some(0),
        }
    }

    /// The highest offset among the first `count` ready records.
    pub(crate) fn last_of(&self, count: usize) -> Option<Offset> {
        let last = |count: usize| Some(self.ready.get(count.checked_sub(1)?)?.offset);
        last(count).max(last(count.min(self.in_transaction)))
    }

    /// The record with the lowest offset, apart from the first `count` ready ones.
    pub(crate) fn first_after(&self, count: usize) -> Option<&WindowEntry> {
        let ready = [count, count.max(self.in_transaction)].map(|index| self.ready.get(index));
        let firsts = ready.into_iter().chain([self.open.first()]).flatten();
        firsts.min_by_key(|entry| entry.offset)
    }

    /// The offsets below `end`, apart from the first `count` ready records, in ascending order.
    pub(crate) fn offsets_after(&self, count: usize, end: Offset) -> Vec<Offset> {
        let offset = |entry: &WindowEntry| entry.offset;
        let open = self.open.iter().map(offset).take_while(|at| *at < end);
        let ready = self.ready.iter().skip(count).map(offset);
        let mut offsets: Vec<_> = open.chain(ready.filter(|at| *at < end)).collect();
        offsets.sort();
        offsets
    }

    /// Adds a record whose offset is higher than all others.
    pub(crate) fn push(&mut self, entry: WindowEntry) {
        self.expected_len += 1;
        self.open.push(entry);
    }

    /// An open record now queues behind another record of its key.
    pub(crate) const fn enter_key_queue(&mut self) {
        self.behind_key += 1;
    }

    pub(crate) const fn leave_key_queue(&mut self) {
        self.behind_key = self.behind_key.saturating_sub(1);
    }

    /// The record at `offset` was settled. Returns how many records have become ready.
    pub(crate) fn on_settled(&mut self, offset: Offset) -> usize {
        match self.order {
            CommitOrder::Partition => self.advance_prefix(),
            CommitOrder::Key => self.open.remove(offset).map_or(0, |entry| {
                self.insert_ready(entry);
                1
            }),
        }
    }

    /// Takes an open record out without a commit.
    pub(crate) fn remove(&mut self, offset: Offset) -> Option<WindowEntry> {
        let entry = self.open.remove(offset);
        self.expected_len = self.expected_len.saturating_sub(entry.is_some().into());
        self.advance_prefix();
        entry
    }

    /// Queues the chosen settled records again. No transaction may be open.
    pub(crate) fn unsettle(&mut self, mut is_chosen: impl FnMut(&Settled) -> bool) {
        let mut all: Vec<_> = self.ready.drain(..).chain(self.open.take_all()).collect();
        all.sort_by_key(|entry| entry.offset);
        for mut entry in all {
            if let Some(settled) = entry.stage.settled().filter(|settled| is_chosen(settled)) {
                entry.stage = DeliveryStage::Queued(ActiveDelivery::from_settled(settled).into());
            }
            let offset = entry.offset;
            let is_settled = entry.stage.settled().is_some();
            self.open.push(entry);
            if is_settled {
                self.on_settled(offset);
            }
        }
    }

    /// A transaction takes the first `count` ready records.
    pub(crate) const fn begin(&mut self, count: usize) {
        self.in_transaction = count;
    }

    pub(crate) fn roll_back(&mut self) {
        if std::mem::take(&mut self.in_transaction) > 0 {
            let ready = self.ready.make_contiguous();
            ready.sort_by_key(|entry| entry.offset);
        }
    }

    /// Removes the records of the open transaction.
    pub(crate) fn commit(&mut self) -> impl Iterator<Item = WindowEntry> + '_ {
        let count = std::mem::take(&mut self.in_transaction).min(self.ready.len());
        self.expected_len = self.expected_len.saturating_sub(count);
        self.ready.drain(..count)
    }

    /// Frees the memory of a burst, down to room for `kept` records.
    pub(crate) fn shrink_to(&mut self, kept: usize) {
        self.open.shrink_to(kept);
        self.ready.shrink_to(kept);
    }

    /// Drops the first ready record, as a bug would.
    #[cfg(test)]
    pub(crate) fn forget_first(&mut self) {
        self.ready.pop_front();
    }

    fn advance_prefix(&mut self) -> usize {
        let before = self.ready.len();
        while let Some(first) = self
            .open
            .first()
            .filter(|first| first.stage.settled().is_some())
        {
            self.ready.extend(self.open.remove(first.offset));
        }
        self.ready.len() - before
    }

    fn insert_ready(&mut self, entry: WindowEntry) {
        let is_last = |last: &WindowEntry| last.offset < entry.offset;
        if self.ready.back().is_none_or(is_last) {
            return self.ready.push_back(entry);
        }
        let index = self.search_ready(self.in_transaction..self.ready.len(), entry.offset);
        self.ready.insert(index, entry);
    }

    fn ready_index(&self, offset: Offset) -> Option<usize> {
        let is_at = |index: &usize| {
            let entry = self.ready.get(*index);
            entry.is_some_and(|entry| entry.offset == offset)
        };
        [
            0..self.in_transaction,
            self.in_transaction..self.ready.len(),
        ]
        .into_iter()
        .map(|part| self.search_ready(part, offset))
        .find(is_at)
    }

    /// The first index in a sorted part of `ready` whose record is not before `offset`.
    fn search_ready(&self, mut part: Range<usize>, offset: Offset) -> usize {
        while !part.is_empty() {
            let middle = part.start.midpoint(part.end);
            if self.ready.get(middle).is_some_and(|at| at.offset < offset) {
                part.start = middle + 1;
            } else {
                part.end = middle;
            }
        }
        part.start
    }
}
