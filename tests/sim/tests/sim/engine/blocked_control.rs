//! A planted bug: the control lane of a blocked task is read only when the task resumes.

use std::collections::BTreeSet;

use redrive_core::event::{Action, Event, Part, Report};
use redrive_core::position::{Lane, Partition};

/// The blocked tasks and the events withheld from them.
#[derive(Debug, Default)]
pub(super) struct WithheldControl {
    blocked: BTreeSet<Partition>,
    unheard: Vec<Event>,
}

impl WithheldControl {
    /// Tracks which tasks the engine reports as blocked.
    pub(super) fn watch(&mut self, action: &Action) {
        match action {
            Action::Report(Report::Blocked {
                part: Part::Records,
                partitions,
                ..
            }) => self.blocked.extend(partitions),
            Action::Report(Report::Unblocked {
                part: Part::Records,
                partitions,
                ..
            }) => {
                self.blocked
                    .retain(|partition| !partitions.contains(partition));
            }
            Action::GiveBack { partition, .. } | Action::Restore { partition, .. } => {
                self.blocked.remove(partition);
            }
            _ => {}
        }
    }

    /// The events that the engine receives instead of `event`.
    pub(super) fn take(&mut self, event: Event) -> Vec<Event> {
        self.unheard.push(event);
        let blocked = &self.blocked;
        let is_withheld = |event: &Event| matches!(event, Event::Fetched { partition, lane: Lane::Control, .. } if blocked.contains(partition));
        let (withheld, heard): (Vec<_>, Vec<_>) = std::mem::take(&mut self.unheard)
            .into_iter()
            .partition(is_withheld);
        self.unheard = withheld;
        heard
    }
}
