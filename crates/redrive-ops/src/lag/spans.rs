//! Computes the lag counts of a partition from its offsets, and sums partitions.

use crate::lag::report::{Accuracy, LagNumbers};
use redrive_core::record::position::Offset;
use redrive_core::state::finished::FinishedField;
use redrive_kafka::admin::offsets::Offsets;

/// The offsets of a partition, clamped to ascending order. They come from separate requests, so the
/// raw values may be out of order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Spans {
    pub(super) start: Offset,
    /// The first retained offset that has no fate.
    pub(super) next: Offset,
    /// The end of the due records, exclusive.
    pub(super) due_end: Offset,
    pub(super) stable: Offset,
    pub(super) high: Offset,
    /// The only offset that may be below `start`.
    committed: Offset,
    /// The number of finished offsets between `committed` and `next`.
    finished_before: u64,
    /// The number of finished offsets between `next` and `due_end`.
    finished_after: u64,
}

impl Spans {
    /// `unread` is the position of a lane that has no committed offset.
    pub(super) fn of(offsets: &Offsets, finished: &FinishedField, unread: Offset) -> Self {
        let start = offsets.start;
        let stable = offsets.stable.max(offsets.start);
        let committed = offsets.committed.unwrap_or(unread).min(stable);
        let FinishedField { count, listed } = finished;
        let next = listed.next_unfinished(committed.max(start)).min(stable);
        // The list may be incomplete. Finished offsets that do not fit after `next` are before it.
        let least_before = count
            .saturating_sub(stable.since(next))
            .min(next.since(committed));
        let finished_before = listed.count_in(committed..next).max(least_before);
        let finished_after = count
            .saturating_sub(finished_before)
            .min(stable.since(next));
        // A tier is read in order, so every record before a finished one is due, whatever the clock
        // of this process says. The list may be incomplete, but the count also bounds its end.
        let least_end = (finished_after > 0).then(|| advanced(next, finished_after).next());
        let due_end = offsets
            .first_waiting
            .unwrap_or(stable)
            .max(least_end.max(listed.end()).unwrap_or(next))
            .clamp(next, stable);
        Self {
            start,
            next,
            due_end,
            stable,
            high: offsets.high.max(stable),
            committed,
            finished_before,
            finished_after,
        }
    }

    /// Whether records after `next` are committed.
    pub(super) const fn has_finished(&self) -> bool {
        self.finished_after > 0
    }

    /// Where `next` would be if the same number of offsets had been committed in order. It advances
    /// with every commit, and does not jump when a slow record finishes.
    pub(super) const fn progress(&self) -> Offset {
        advanced(self.next, self.finished_after)
    }

    /// The counts. Offsets give no times, so those keep their defaults.
    pub(super) fn numbers(&self) -> LagNumbers {
        let due = self.due_end.since(self.progress());
        let waiting = self.stable.since(self.due_end);
        LagNumbers {
            due,
            due_accuracy: Accuracy::of_offsets(due),
            waiting,
            waiting_accuracy: Accuracy::of_offsets(waiting),
            uncommitted: self.high.since(self.stable),
            lost: self
                .next
                .since(self.committed)
                .saturating_sub(self.finished_before),
            finished: self.finished_before.saturating_add(self.finished_after),
            classic: self.high.since(self.committed),
            retention_margin: self.committed.0.saturating_sub(self.start.0),
            ..LagNumbers::default()
        }
    }
}

impl Accuracy {
    const fn of_offsets(offsets: u64) -> Self {
        match offsets {
            0 => Self::Exact,
            1.. => Self::AtMost,
        }
    }
}

impl LagNumbers {
    /// Aggregates two partitions or lanes.
    pub(super) fn and(self, other: Self) -> Self {
        let least = |one: Option<f64>, other| one.into_iter().chain(other).reduce(f64::min);
        Self {
            due: self.due.saturating_add(other.due),
            due_accuracy: self.due_accuracy.max(other.due_accuracy),
            waiting_accuracy: self.waiting_accuracy.max(other.waiting_accuracy),
            deferred: self.deferred.saturating_add(other.deferred),
            waiting: self.waiting.saturating_add(other.waiting),
            uncommitted: self.uncommitted.saturating_add(other.uncommitted),
            lost: self.lost.saturating_add(other.lost),
            finished: self.finished.saturating_add(other.finished),
            withdrawn: self.withdrawn.saturating_add(other.withdrawn),
            classic: self.classic.saturating_add(other.classic),
            due_lag_seconds: match (self.due_lag_seconds, other.due_lag_seconds) {
                (Some(one), Some(other)) => Some(one.max(other)),
                // With one side unknown, 0 would wrongly claim that nothing is late.
                (one, other) => one.or(other).filter(|lag| *lag > 0.0),
            },
            next_due_seconds: least(self.next_due_seconds, other.next_due_seconds),
            retention_margin: self.retention_margin.min(other.retention_margin),
            expires_in_seconds: least(self.expires_in_seconds, other.expires_in_seconds),
            stalled_seconds: self.stalled_seconds.max(other.stalled_seconds),
            pinned_seconds: self.pinned_seconds.max(other.pinned_seconds),
        }
    }
}

const fn advanced(offset: Offset, by: u64) -> Offset {
    Offset(offset.0.saturating_add_unsigned(by))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn numbers(offsets: [i64; 5]) -> (Spans, LagNumbers) {
        with_finished(offsets, &FinishedField::default())
    }

    fn field(count: u64, from: i64, to: i64) -> FinishedField {
        let listed = std::iter::once(Offset(from)..Offset(to)).collect();
        FinishedField { count, listed }
    }

    fn with_finished(
        [start, committed, first_waiting, stable, high]: [i64; 5],
        finished: &FinishedField,
    ) -> (Spans, LagNumbers) {
        let [start, stable, high] = [start, stable, high].map(Offset);
        let [committed, first_waiting] =
            [committed, first_waiting].map(|offset| Some(Offset(offset)));
        let spans = Spans::of(
            &Offsets {
                start,
                committed,
                first_waiting,
                stable,
                high,
            },
            finished,
            start,
        );
        (spans, spans.numbers())
    }

    #[test]
    fn deleted_finished_records_that_only_the_state_topic_lists_are_not_lost() {
        let numbers = with_finished([50, 0, 50, 50, 50], &field(49, 48, 50)).1;
        assert_eq!((numbers.lost, numbers.finished), (1, 49));
    }

    #[test]
    fn finished_records_that_retention_has_deleted_are_not_lost() {
        let (spans, numbers) = with_finished([10, 2, 20, 20, 20], &field(8, 4, 12));
        assert_eq!(
            (numbers.lost, numbers.finished, numbers.due, spans.next),
            (2, 8, 8, Offset(12))
        );
    }

    #[test]
    fn an_incomplete_list_counts_in_full() {
        let numbers = with_finished([0, 2, 20, 20, 20], &field(10, 15, 17)).1;
        assert_eq!((numbers.finished, numbers.due), (10, 8));
    }

    #[test]
    fn a_record_before_a_finished_one_is_due_whatever_its_timestamp() {
        let numbers = with_finished([0, 2, 2, 20, 20], &field(5, 4, 9)).1;
        assert_eq!((numbers.due, numbers.finished, numbers.waiting), (2, 5, 11));
    }

    proptest! {
        #[test]
        fn every_offset_is_counted_once(offsets in [0..20_i64, 0..20, 0..20, 0..20, 0..20], from in 0..25_i64, length in 0..10_i64, unlisted in 0..10_u64) {
            let finished = field(length.unsigned_abs() + unlisted, from, from + length);
            let counts = with_finished(offsets, &finished).1;
            prop_assert_eq!(counts.classic, counts.lost + counts.finished + counts.due + counts.waiting + counts.uncommitted);
        }

        #[test]
        fn the_spans_cover_the_log_even_if_the_offsets_are_out_of_order(offsets in [0..20_i64, 0..20, 0..20, 0..20, 0..20]) {
            let (spans, counts) = numbers(offsets);
            prop_assert_eq!(spans.next.since(spans.start) + counts.due + counts.waiting + counts.uncommitted, spans.high.since(spans.start));
            prop_assert_eq!(counts.classic, counts.lost + counts.due + counts.waiting + counts.uncommitted);
        }

        #[test]
        fn the_counts_match_the_formulas(s in 0..10_i64, c in 0..20_i64, d in 0..30_i64, l in 20..25_i64, h in 25..30_i64) {
            let counts = numbers([s, c, d, l, h]).1;
            let next = c.max(s);
            let expected = [s - c, d.min(l) - next, l - d.max(next), h - l, h - c].map(|span| span.max(0).unsigned_abs());
            prop_assert_eq!([counts.lost, counts.due, counts.waiting, counts.uncommitted, counts.classic], expected);
        }
    }
}
