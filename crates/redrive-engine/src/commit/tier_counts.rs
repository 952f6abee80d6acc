//! Counts the records that a transaction adds to a task's tiers, and those that it takes out.

use redrive_core::operator::control::Trace;
use redrive_core::record::headers::job;
use redrive_core::record::position::Lane;
use redrive_core::state::tier_counts::{TierCounts, TierPosition};
use redrive_core::state::withdrawn_key;
use redrive_core::worker::event::Dropped;

use crate::context::Context;
use crate::delivery::{Disposition, LaneOffset, Settled};
use crate::lane::{self, LaneState, LaneTopicState};
use crate::state::tier_tally::{Counts, TierRecord, TierTally};

/// The counts after a transaction that takes `taken` records of the lanes.
pub(super) fn after(
    tiers: &TierTally,
    lanes: &[LaneState],
    taken: &[usize],
    cx: &Context<'_>,
) -> Counts {
    let mut counts = tiers.counts().clone();
    for settled in lane::all_taken(lanes, taken) {
        if let Some((at, kind)) = leaving(tiers, settled, cx) {
            subtract(&mut counts, at, kind);
        }
        if let Some((lane, kind)) = entering(settled)
            && let Some(part) = counts
                .get_mut(&lane)
                .and_then(|counts| kind.part_of(counts))
        {
            *part = part.saturating_add(1);
        }
    }
    for ((lane, state), taken) in lane::enumerate(lanes).zip(taken) {
        if let Some(count) = counts.get_mut(&lane) {
            let passed = |from: &mut _| *from <= state.offset_after(*taken);
            count.counted_from.take_if(passed);
        }
    }
    counts
}

/// The form for the offset metadata, in which each count has the position of its tier.
pub(super) fn positioned(
    lanes: &[LaneState],
    taken: &[usize],
    counts: &Counts,
    max_bytes: usize,
    cx: &Context<'_>,
) -> TierCounts {
    let lanes = lane::enumerate(lanes).zip(taken);
    let positioned = lanes.filter_map(|((lane, state), taken)| {
        let count = counts.get(&lane)?;
        // The offset of a missing topic is not committed.
        let (offset, finished) = if state.presence == LaneTopicState::Present {
            let finished = state.finished_after(*taken);
            (state.offset_after(*taken), finished.count())
        } else {
            (state.committed, state.finished.count())
        };
        let position = TierPosition::new(&cx.lane_names.get(lane), offset, finished);
        Some((position, *count))
    });
    TierCounts::new(positioned.collect(), max_bytes)
}

/// The tier that a fate writes its record to.
fn entering(settled: &Settled) -> Option<(Lane, TierRecord)> {
    let (Disposition::Retry { tier, .. }
    | Disposition::Hop { tier, .. }
    | Disposition::Wait { tier, .. }) = &settled.fate
    else {
        return None;
    };
    let kind = if job::is_open(&settled.envelope) {
        TierRecord::Poll
    } else {
        TierRecord::Retry
    };
    Some((Lane::Tier(*tier), kind))
}

/// The tier record that a fate ends. A withdrawn one ends with the request, and not when it is skipped.
fn leaving(
    tiers: &TierTally,
    settled: &Settled,
    cx: &Context<'_>,
) -> Option<(LaneOffset, TierRecord)> {
    if let Some(Trace::Withdrawn(withdrawal)) = settled.fate.trace() {
        let offset = withdrawal.copy.offset;
        let is_named =
            |lane: &Lane| withdrawn_key(&cx.policy.name_of(*lane), offset) == withdrawal.note;
        let lane = tiers.counts().keys().copied().find(is_named)?;
        return Some(((lane, offset), TierRecord::with(&withdrawal.copy.headers)));
    }
    let at = (settled.id.lane, settled.id.offset);
    let ends = matches!(settled.id.lane, Lane::Tier(_))
        && settled.fate != Disposition::Drop(Dropped::Withdrawn);
    ends.then(|| (at, tiers.kind_of(at)))
}

fn subtract(counts: &mut Counts, (lane, offset): LaneOffset, kind: TierRecord) {
    let count = counts.get_mut(&lane);
    let count = count.filter(|count| count.counted_from <= Some(offset));
    let Some(part) = count.and_then(|count| kind.part_of(count)) else {
        return;
    };
    match part.checked_sub(1) {
        Some(left) => *part = left,
        // Another client has written copies of retries, so the count is wrong.
        None => drop(counts.remove(&lane)),
    }
}
