//! Resumes a task whose cases have been loaded.

use redrive_core::operator::case::CaseIndex;

use crate::context::Context;
use crate::ordering::gap;
use crate::task::Task;

pub(crate) fn on_loaded(task: &mut Task, index: Box<CaseIndex>, cx: &mut Context<'_>) {
    cx.outbox.mark_dirty(task.partition);
    if task.control.on_cases_loaded(index) {
        cx.commit_queue.invalidate();
        gap::update_clock(task, cx);
    }
}
