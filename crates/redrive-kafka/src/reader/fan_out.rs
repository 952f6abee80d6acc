//! Decides how many partitions a read fetches at once.
//!
//! librdkafka limits a fetch in compressed bytes for each partition, and queues all its records at
//! once. Small entries compress so well that a fetch of a dozen partitions takes over 100 MB. Large
//! records and distant brokers need many partitions in each fetch. So the number follows from the
//! records that a fetch of one partition has returned.

use std::cmp::Reverse;
use std::collections::VecDeque;

use crate::reader::cursor::Span;
use redrive_core::record::position::Partition;

/// The records that one fetch should return. Each takes about 700 bytes besides its data.
const RECORDS_PER_FETCH: u64 = 10_000;

/// The ranges of a read that are not open yet.
#[derive(Debug)]
pub(super) struct FanOut {
    /// The longest first, so that the first fetches are full.
    waiting: VecDeque<Span>,
    /// The offsets in `waiting`.
    unread: u64,
    /// The records that have arrived from one partition without a pause.
    run: Option<(Partition, u64)>,
    longest_run: u64,
    runs: u64,
}

impl FanOut {
    pub(super) fn new(mut spans: Vec<Span>) -> Self {
        spans.sort_by_key(|span| Reverse(span.offsets()));
        Self {
            unread: spans.iter().map(Span::offsets).sum(),
            waiting: spans.into(),
            run: None,
            longest_run: 0,
            runs: 0,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) const fn unread(&self) -> u64 {
        self.unread
    }

    pub(super) fn on_record(&mut self, partition: Partition) {
        if self.run.is_some_and(|(of, _)| of != partition) {
            self.on_pause();
        }
        let (_, records) = self.run.get_or_insert((partition, 0));
        *records += 1;
        self.longest_run = self.longest_run.max(*records);
    }

    /// No record is queued.
    pub(super) fn on_pause(&mut self) {
        self.runs += u64::from(self.run.take().is_some());
    }

    /// A range has ended, possibly without any record.
    pub(super) const fn on_end(&mut self) {
        self.runs += 1;
    }

    /// Returns the ranges to open while `open` others are being fetched.
    pub(super) fn admit(&mut self, open: usize) -> Vec<Span> {
        let mut open = u64::try_from(open).unwrap_or(u64::MAX);
        // One short run proves little, so each adds only one partition.
        let measured = (RECORDS_PER_FETCH / self.longest_run.max(1)).clamp(1, self.runs + 1);
        let mut admitted = Vec::new();
        while let Some(next) = self.waiting.front()
            && open < measured.max(RECORDS_PER_FETCH / next.offsets().max(1))
        {
            open += 1;
            self.unread -= next.offsets();
            admitted.extend(self.waiting.pop_front());
        }
        admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::record::position::{Offset, TopicName};

    fn fan_out(partitions: i32, offsets: i64) -> FanOut {
        let span = |number| {
            let place = (TopicName::new("state"), Partition(number));
            Span::new(place, Offset(0)..Offset(offsets))
        };
        FanOut::new((0..partitions).map(span).collect())
    }

    /// The open partitions before each of 8 fetches, if each partition returns this many records.
    fn widths(records: u64) -> [usize; 8] {
        let mut fan_out = fan_out(100, 1_000_000);
        let mut open = 0;
        [(); 8].map(|()| {
            open += fan_out.admit(open).len();
            for partition in (0..).take(open) {
                (0..records).for_each(|_| fan_out.on_record(Partition(partition)));
            }
            fan_out.on_pause();
            open
        })
    }

    #[test]
    fn a_small_topic_is_read_at_once() {
        let mut fan_out = fan_out(100, 100);
        assert_eq!(fan_out.unread(), 10_000);
        assert_eq!(fan_out.admit(0).len(), 100);
        assert!(fan_out.is_done() && fan_out.unread() == 0);
    }

    #[test]
    fn the_partitions_double_until_a_fetch_has_enough_records() {
        assert_eq!(widths(15_000), [1; 8]);
        assert_eq!(widths(2_000), [1, 2, 4, 5, 5, 5, 5, 5]);
        assert_eq!(widths(10), [1, 2, 4, 8, 16, 32, 64, 100]);
    }

    #[test]
    fn partitions_that_compaction_has_emptied_are_not_read_one_by_one() {
        let mut fan_out = fan_out(100, 1_000_000);
        let rounds = [(); 4].map(|()| {
            let opened = fan_out.admit(0).len();
            (0..opened).for_each(|_| fan_out.on_end());
            opened
        });
        assert_eq!(rounds, [1, 2, 4, 8]);
    }
}
