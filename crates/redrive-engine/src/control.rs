//! What operators control in a task: its pause, its cases, withdrawn retries, and what they must
//! acknowledge.

use redrive_core::record::position::Lane;
use redrive_core::state::commit_mark::CommitMark;

use crate::context::Context;
use crate::state::control::cases::StagedCases;
use crate::task::Task;

pub(crate) mod cases;
mod deferred_source;
pub(crate) mod loss;
pub(crate) mod lost_offsets;
pub(crate) mod pause;
pub(crate) mod request;
pub(crate) mod withdrawal;

/// A transaction of the task has committed this mark and these case changes. Its lanes are already
/// advanced.
pub(crate) fn on_committed(
    task: &mut Task,
    mark: &CommitMark,
    staged: Option<&StagedCases>,
    cx: &mut Context<'_>,
) {
    task.control
        .on_committed(&task.lanes, mark, staged, cx.outbox);
    if task
        .lane(Lane::Control)
        .is_some_and(|lane| lane.window.is_empty() && lane.buffered().is_empty())
    {
        task.deferral.clear_found();
    }
}
