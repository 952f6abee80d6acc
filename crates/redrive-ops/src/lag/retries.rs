//! Turns the offsets of a tier partition into records, with the count that its task has committed.
//!
//! The count has no due times. If some offsets are due and some wait, the records are divided like them.

use crate::lag::report::{Accuracy, LagNumbers};
use crate::lag::spans::Spans;
use crate::lag::tracker::PipelineSample;
use redrive_core::state::tier_counts::{TierCount, TierPosition};
use redrive_kafka::consumer::reader::LaneId;

/// The count of a tier partition, if it covers all of its unfinished records.
pub(super) fn exact_count(
    sample: &PipelineSample<'_>,
    id: LaneId,
    spans: Spans,
) -> Option<TierCount> {
    let policy = &sample.pipeline.policy;
    policy.delay_of(id.lane)?;
    let offsets = spans.numbers();
    let readable = offsets.due.saturating_add(offsets.waiting);
    if readable == 0 && offsets.uncommitted == 0 {
        return Some(TierCount::default());
    }
    let reading = sample.reading;
    let committed = reading.offsets.get(&id)?.committed?;
    let finished = reading
        .finished
        .get(&id)
        .map_or(0, |finished| finished.count);
    let position = TierPosition::new(policy.name_of(id.lane).as_bytes(), committed, finished);
    let count = reading.tier_counts.get(&id.partition)?.at(position)?;
    let is_complete = count.counted_from.is_none()
        && offsets.lost == 0
        && count.retries.saturating_add(count.polls) <= readable
        && !reading.is_from_other_cluster();
    is_complete.then_some(count)
}

/// Replaces the due and waiting offsets. Polls count only once they are due.
pub(super) fn apply(count: TierCount, spans: Spans, numbers: &mut LagNumbers) {
    let offsets = spans.numbers();
    let readable = offsets.due.saturating_add(offsets.waiting);
    let due_retries = share(count.retries, offsets.due, readable);
    numbers.due = due_retries.saturating_add(share(count.polls, offsets.due, readable));
    numbers.waiting = count.retries - due_retries;
    let is_divided = offsets.due > 0 && offsets.waiting > 0;
    let accuracy = |records: u64| match records {
        1.. if is_divided => Accuracy::Estimate,
        _ => Accuracy::Exact,
    };
    numbers.due_accuracy = accuracy(numbers.due);
    numbers.waiting_accuracy = accuracy(count.retries);
    // A record that another client has written is not counted, and may hold up the tier all the same.
    if numbers.due == 0 && numbers.due_lag_seconds > Some(0.0) {
        numbers.due = offsets.due;
        numbers.due_accuracy = Accuracy::AtMost;
    }
}

/// How many of `records` fall on `part` of their offsets. It rounds up, so that no due record is hidden.
pub(super) fn share(records: u64, part: u64, offsets: u64) -> u64 {
    let share = (u128::from(records) * u128::from(part)).div_ceil(offsets.max(1).into());
    u64::try_from(share).map_or(records, |share| share.min(records))
}
