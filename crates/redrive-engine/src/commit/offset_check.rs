//! Checks a task's offsets against its lanes, before a transaction is sent and after it has ended.
//!
//! A wrong offset loses or repeats records for good, so a task that fails a check is blocked. The
//! checks read only the ends of each lane, so their cost does not depend on the number of records.

use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::finished::FinishedOffsets;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::OpenTask;
use crate::commit_queue::CommitOutcome;
use crate::lane::{self, LaneState};

/// R1: the planned offsets cover the records of the transaction, and none without a fate.
pub(super) fn before(lanes: &[LaneState], plan: &OpenTask) -> Option<Breach> {
    lane::enumerate(lanes)
        .zip(&plan.counts)
        .find_map(|((lane, state), count)| {
            let defect = check_lane(lane, state, *count, plan).err()?;
            Some(Breach {
                id: Invariant::ONE_FATE_PER_RECORD,
                detail: format!(
                    "{lane:?} of task {} was not committed: {defect}",
                    plan.id.partition
                ),
            })
        })
}

/// R1 after a commit, R6 after an abort: the records of the transaction are still settled in their
/// window, and its offsets cover them and no other record.
pub(super) fn after(lanes: &[LaneState], plan: &OpenTask, ended: CommitOutcome) -> Option<Breach> {
    let partition = plan.id.partition;
    let id = match ended {
        CommitOutcome::Committed => Invariant::ONE_FATE_PER_RECORD,
        CommitOutcome::Aborted => Invariant::ABORT_KEEPS_RESULTS,
    };
    let without_offset = plan.counts.iter().enumerate().find(|(index, count)| {
        **count > 0 && plan.offsets.iter().all(|(lane, _)| lane.index() != *index)
    });
    if let Some((index, count)) = without_offset {
        let lane = Lane::at(index);
        let detail = format!(
            "{ended:?} {count} records of {lane:?} of task {partition} without their offset"
        );
        return Some(Breach { id, detail });
    }
    plan.offsets.iter().find_map(|(lane, offset)| {
        let state = lanes.get(lane.index())?;
        let count = plan.counts.get(lane.index()).copied().unwrap_or(0);
        let end = state.end_of(count);
        let settled = state.window.all_ready();
        let finished = plan.finished.of(*lane);
        let reached = finished.and_then(FinishedOffsets::end).unwrap_or(*offset);
        // The lane may have passed further offsets since.
        let is_valid = (state.committed..=state.offset_after(count)).contains(offset);
        if is_valid && end <= reached && settled >= count {
            return None;
        }
        let detail = format!(
            "{ended:?} up to {offset} of {lane:?} of task {partition} with {count} records, of \
             which {settled} have an outcome up to {end}"
        );
        Some(Breach { id, detail })
    })
}

/// Does not use [`LaneState::offset_after`], whose result it checks.
fn check_lane(lane: Lane, state: &LaneState, count: usize, plan: &OpenTask) -> Result<(), String> {
    let window = &state.window;
    if window.len() != window.expected_len() {
        return Err(format!(
            "its window has {} of {} uncommitted records",
            window.len(),
            window.expected_len()
        ));
    }
    let Some(&(_, offset)) = plan.offsets.iter().find(|(planned, _)| *planned == lane) else {
        return match count {
            0 => Ok(()),
            _ => Err("the transaction has its records without their offset".to_owned()),
        };
    };
    // The offsets of the held lane belong to no topic.
    if lane == Lane::Held {
        return Ok(());
    }
    let committed = state.committed;
    if offset < committed {
        return Err(format!(
            "offset {offset} is below the committed offset {committed}"
        ));
    }
    // An earlier owner may have finished offsets that this one has not read.
    let unread = state
        .finished
        .next_unfinished(state.next_read.max(committed));
    let finished = plan.finished.of(lane);
    let covers = |at: Offset| at < offset || finished.is_some_and(|ranges| ranges.contains(at));
    let left_out = [
        window.first_after(count).map(|entry| entry.offset),
        state.buffered().front().map(|first| first.record.offset),
        Some(unread),
    ];
    if let Some(skipped) = left_out.into_iter().flatten().find(|at| covers(*at)) {
        return Err(format!(
            "offset {skipped} would be finished without an outcome"
        ));
    }
    let taken = [window.last_of(count.min(1)), window.last_of(count)];
    let repeats = |at: &Offset| state.is_committed(*at) || !covers(*at);
    match taken.into_iter().flatten().find(repeats) {
        Some(repeated) => Err(format!("offset {repeated} would get two outcomes")),
        None => Ok(()),
    }
}
