//! Tasks that an operator has paused.
//!
//! A pause holds from when it is read. Should that never be committed, the next owner reads it again before any record.

use super::Processor;
use crate::lane::{Disposition, Settled};
use crate::task::Task;
use redrive_core::control::Trace;
use redrive_core::event::{Action, Report};
use redrive_core::position::{Lane, Partition};
use redrive_core::state::Pause;
use redrive_core::time::Now;

impl Processor {
    pub(super) fn set_pause(&mut self, partition: Partition, pause: Option<Pause>, now: Now) {
        let Some(task) = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.pause != pause)
        else {
            return;
        };
        task.pause.clone_from(&pause);
        self.actions
            .push_back(Action::Report(Report::Pause { partition, pause }));
        self.set_clock(partition, now);
    }

    /// Lets a task take on records once it has read what was asked of it while nobody owned it.
    pub(super) fn catch_up(&mut self, partition: Partition, now: Now) {
        let Some(task) = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.catches_up)
        else {
            return;
        };
        let Some(control) = task.lanes.get(Lane::Control.index()) else {
            return;
        };
        if control.has_caught_up(control.settled) {
            task.catches_up = false;
            self.set_clock(partition, now);
        }
    }
}

/// Whether the state topic has a pause of a task, after a transaction that takes `counts` records of its lanes.
pub(super) fn is_paused_after(task: &Task, counts: &[usize]) -> bool {
    let pauses = |settled: &Settled| {
        let Disposition::Obeyed(reply) = &settled.fate else {
            return None;
        };
        let Trace::Pause(pause) = &reply.trace else {
            return None;
        };
        Some(pause.is_some())
    };
    let control = task.lanes.iter().zip(counts).nth(Lane::Control.index());
    let last = control
        .and_then(|(lane, count)| lane.ready_records().take(*count).filter_map(pauses).last());
    last.unwrap_or(task.pause_is_noted)
}
