//! When a task calls the roll of what its keys wait for, and when that is over.

use std::time::Duration;

use super::{Processor, Timer};
use crate::lane::{LaneState, Presence};
use crate::task::Task;
use redrive_core::event::{Action, Report};
use redrive_core::position::{Lane, Partition};
use redrive_core::time::Now;

/// Between two roll calls at least: each goes over all keys that wait, and asks the broker once for each tier.
const EVERY: Duration = Duration::from_secs(60);

impl Processor {
    /// Begins a roll call where there is something to call.
    pub(super) fn call_the_roll(&mut self, partition: Partition) {
        let Some(task) = self.tasks.get_mut(&partition) else {
            return;
        };
        let Some(guarded) = task.guarded.as_deref_mut() else {
            return;
        };
        guarded.roll_call_timed = false;
        // The copy of a record that is being withdrawn may be written behind the ends that are found now.
        let withdraws = task
            .casework
            .withdrawn
            .values()
            .any(|(_, request)| request.is_some());
        if !guarded.has_unread_tier && !withdraws && guarded.held.call_the_roll() {
            let there = tiers(task).filter(|(_, state)| state.presence == Presence::There);
            self.actions.extend(there.map(|(lane, _)| Action::FindEnd {
                partition,
                epoch: task.epoch,
                lane,
            }));
        }
        self.touched.insert(partition);
    }

    /// Ends a roll call whose tiers are read, has what it found written, and times the next.
    pub(super) fn see_to_roll_call(&mut self, partition: Partition, now: Now) {
        let Some(task) = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.processes(Lane::Held))
        else {
            return;
        };
        let call = task
            .guarded
            .as_deref()
            .and_then(|guarded| guarded.held.roll_call.as_ref());
        let is_over = call.is_some_and(|call| {
            tiers(task).all(|(lane, state)| match state.presence {
                Presence::There => call
                    .ends
                    .get(&lane)
                    .is_some_and(|end| state.committed >= *end),
                Presence::Absent => !self.policy.needs(lane),
            })
        });
        let Some(guarded) = task.guarded.as_deref_mut() else {
            return;
        };
        if is_over {
            let window = task.lanes.iter().flat_map(|lane| &lane.window);
            let origins = guarded
                .held
                .end_roll_call(window.filter_map(|entry| entry.stage.settled()));
            self.actions.extend(
                (!origins.is_empty())
                    .then_some(Action::Report(Report::CopiesGone { partition, origins })),
            );
        }
        if guarded.held.outdated().len() > 0 {
            self.pace.hinted.insert(partition);
        }
        if !guarded.roll_call_timed && guarded.held.has_keys() {
            guarded.roll_call_timed = true;
            self.timers
                .insert((now.mono.plus(EVERY), Timer::RollCall(partition, task.epoch)));
        }
    }
}

/// How many entries of what holds keys up the next transaction of a task corrects.
pub(super) fn corrections(task: &Task) -> usize {
    let guarded = task.guarded.as_deref().filter(|_| task.block.is_none());
    guarded.map_or(0, |guarded| guarded.held.outdated().len())
}

/// The lanes in which a retry may be: one that was expedited is on the replay lane.
fn tiers(task: &Task) -> impl Iterator<Item = (Lane, &LaneState)> {
    task.lanes()
        .filter(|(lane, _)| matches!(lane, Lane::Replay | Lane::Tier(_)))
}
