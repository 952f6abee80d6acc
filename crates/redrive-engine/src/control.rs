//! What operators control in a task: its pause, its cases, withdrawn retries, and what they must
//! acknowledge.

use redrive_core::position::{CommitMark, Lane};

use crate::case_writer::StagedCases;
use crate::context::Context;
use crate::prefix::LaneOffset;
use crate::task::Task;

pub(crate) mod cases;
pub(crate) mod loss;
pub(crate) mod pause;
pub(crate) mod request;
pub(crate) mod stale;
pub(crate) mod withdrawal;

/// A transaction of the task has committed this mark and these case changes. Its lanes are already
/// advanced.
pub(crate) fn on_committed(
    task: &mut Task,
    mark: &CommitMark,
    staged: Option<&StagedCases>,
    cx: &mut Context<'_>,
) {
    let control = &mut task.control;
    (control.pause_is_committed, control.lost) = (mark.paused, mark.lost);
    let state = |lane: Lane| task.lanes.get(lane.index());
    control.withdrawals.on_committed(&task.lanes);
    let is_uncommitted =
        |(lane, at): LaneOffset| state(lane).is_some_and(|lane| !lane.is_committed(at));
    control
        .cases
        .on_committed(is_uncommitted, staged, cx.outbox);
}
