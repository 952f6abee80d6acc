//! The records that a job has not sent yet, which a process that resumes it plans again.

use std::collections::BTreeMap;

use crate::dlq::replay::job::Job;
use crate::dlq::replay::overtaking::ReadAt;
use redrive_core::record::position::{Offset, OffsetRange};

/// Consecutive records of a plan that were sent before their turn: the last offset, by the first.
pub(super) type SentRuns = BTreeMap<ReadAt, Offset>;

pub(super) struct Remainder {
    pub(super) ranges: Vec<OffsetRange>,
    /// The parts of those ranges that are sent already.
    pub(super) sent: SentRuns,
    /// The number of planned records among them.
    pub(super) count: u64,
}

impl Remainder {
    pub(super) fn of(job: &Job) -> Self {
        Self {
            ranges: job.ranges(),
            sent: job.sent_runs(),
            count: job.planned.saturating_sub(job.sent + job.lost),
        }
    }

    pub(super) fn contains(&self, (partition, offset): ReadAt) -> bool {
        let mut ranges = self.ranges.iter();
        let mut runs = self
            .sent
            .range((partition, Offset(i64::MIN))..=(partition, offset));
        ranges.any(|range| range.partition == partition && (range.from..range.to).contains(&offset))
            && runs.next_back().is_none_or(|(_, last)| *last < offset)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use redrive_core::record::position::Partition;

    #[test]
    fn the_records_that_were_sent_ahead_do_not_remain() {
        let job = json!({"left": ["dlq/0/2-9"], "sent_ahead": [[0, 3]], "sent_runs": [[0, 5, 7]]});
        let remainder = Remainder::of(&serde_json::from_value(job).unwrap());
        let remains = |offset: &i64| remainder.contains((Partition(0), Offset(*offset)));
        assert_eq!(Vec::from_iter((0..12).filter(remains)), [2, 4, 8]);
    }
}
