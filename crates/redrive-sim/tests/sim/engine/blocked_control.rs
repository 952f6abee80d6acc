//! A planted bug: the control lane of a blocked task is read only when the task resumes.

use std::collections::BTreeSet;

use redrive_core::record::position::{Lane, Partition};
use redrive_core::worker::event::{Part, Report};
use redrive_core::worker::read::TaskRestore;
use redrive_engine::{Input, Output};

/// The blocked tasks and the events withheld from them.
#[derive(Debug, Default)]
pub(super) struct WithheldControl {
    blocked: BTreeSet<Partition>,
    unheard: Vec<Input>,
}

impl WithheldControl {
    /// Tracks which tasks the engine reports as blocked.
    pub(super) fn watch(&mut self, action: &Output) {
        match action {
            Output::Report(Report::Blocked {
                part: Part::Records,
                partitions,
                ..
            }) => self.blocked.extend(partitions),
            Output::Report(Report::Unblocked {
                part: Part::Records,
                partitions,
                ..
            }) => {
                self.blocked
                    .retain(|partition| !partitions.contains(partition));
            }
            Output::Release { partition, .. } | Output::Restore(TaskRestore { partition, .. }) => {
                self.blocked.remove(partition);
            }
            _ => {}
        }
    }

    /// The events that the engine receives instead of `event`.
    pub(super) fn take(&mut self, event: Input) -> Vec<Input> {
        self.unheard.push(event);
        let blocked = &self.blocked;
        let is_withheld = |event: &Input| matches!(event, Input::Fetched { partition, lane: Lane::Control, .. } if blocked.contains(partition));
        let (withheld, heard): (Vec<_>, Vec<_>) = std::mem::take(&mut self.unheard)
            .into_iter()
            .partition(is_withheld);
        self.unheard = withheld;
        heard
    }
}
