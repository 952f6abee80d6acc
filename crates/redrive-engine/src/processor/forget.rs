//! `forget-after`: when old keys are looked for, which of them go, and what the commit of their tombstones means.
//!
//! While tombstones are in the open transaction their task takes on no further record. Otherwise:
//!
//! 1. the tombstone of a key at version 10 is sent;
//! 2. version 12 arrives, and is held until 11 comes;
//! 3. the tombstone is committed, and 12 waits in a count that nobody knows.

use std::time::Duration;

use bytes::Bytes;

use super::check::Ended;
use super::write::state_entry;
use super::{Processor, Timer};
use crate::forgetting::Forgetting;
use crate::lane::Presence;
use crate::task::Task;
use redrive_core::event::{Action, Report, Write};
use redrive_core::expiry::{ExpiryScan, ExpiryScanResult};
use redrive_core::position::{Epoch, Lane, Offset, Partition};
use redrive_core::state::applied_key;
use redrive_core::time::Now;

/// From a take-over to the first sweep: short, so that a pipeline that is often restarted forgets too.
const FIRST_AFTER: Duration = Duration::from_secs(5);
/// A sweep reads as much as a take-over does: so many in the time that a key is remembered.
const SWEEPS: u32 = 10;
/// But four a day at least, so that each has little to do.
const LONGEST_PAUSE: Duration = Duration::from_secs(6 * 60 * 60);
/// The tombstones of a task in one transaction, for which its records wait: some 25 ms.
const MOST_TOMBSTONES: usize = 1_000;

impl Processor {
    /// Sets the timer of the first sweep of a task, where keys are forgotten.
    pub(super) fn time_first_sweep(&mut self, partition: Partition, epoch: Epoch, now: Now) {
        if self.policy.order.forget_after.is_some() {
            self.timers
                .insert((now.mono.plus(FIRST_AFTER), Timer::Sweep(partition, epoch)));
        }
    }

    /// Begins a sweep, unless the last one is still under way.
    pub(super) fn sweep_by_time(&mut self, partition: Partition, epoch: Epoch, now: Now) {
        let Some(age) = self.policy.order.forget_after else {
            return;
        };
        let pause = (age / SWEEPS).clamp(FIRST_AFTER, LONGEST_PAUSE);
        self.timers
            .insert((now.mono.plus(pause), Timer::Sweep(partition, epoch)));
        if self.tasks.get(&partition).and_then(pass).is_some() {
            self.sweep_on(partition, now);
        } else {
            self.ask_for_pass(partition, Offset(0), now);
        }
    }

    pub(super) fn swept(
        &mut self,
        partition: Partition,
        epoch: Epoch,
        found: ExpiryScanResult,
        now: Now,
    ) {
        let task = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.epoch == epoch);
        if let Some(pass) = task.and_then(|task| task.guarded.as_mut()?.forgetting.as_mut()) {
            pass.found = Some(found);
            self.sweep_on(partition, now);
        }
    }

    /// Chooses the keys that the transaction which is being formed forgets: unchanged since they were found, and at rest.
    pub(super) fn choose_tombstones(&mut self, partition: Partition, now: Now) {
        let Some(task) = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.processes(Lane::Held))
        else {
            return;
        };
        let Some(guarded) = task.guarded.as_deref_mut() else {
            return;
        };
        let Some(pass) = &mut guarded.forgetting else {
            return;
        };
        while pass.leaving.len() < MOST_TOMBSTONES
            && let Some((name, version)) =
                pass.found.as_mut().and_then(|found| found.old.pop_first())
        {
            let key = guarded.applied.hash(&name);
            let stays = guarded
                .applied
                .get(key)
                .is_none_or(|entry| entry.version != version)
                || pass.may_be_renewed(key)
                || task.keys.contains_key(&key)
                || guarded.staged.contains_key(&key)
                || guarded.held.get(key).is_some();
            if !stays {
                pass.leaving.push(name);
            }
        }
        self.sweep_on(partition, now);
    }

    /// Adds the tombstones of the chosen keys of a task.
    pub(super) fn write_tombstones(&self, partition: Partition, now: Now, writes: &mut Vec<Write>) {
        writes.extend(
            self.tasks
                .get(&partition)
                .into_iter()
                .flat_map(leaving)
                .map(|name| state_entry(partition, applied_key(name), None, now.wall)),
        );
    }

    /// A transaction of a task has ended. Keys whose tombstones were aborted are left to the next sweep.
    pub(super) fn end_tombstones(
        &mut self,
        partition: Partition,
        epoch: Epoch,
        ended: Ended,
        now: Now,
    ) {
        let task = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.epoch == epoch);
        let Some(guarded) = task.and_then(|task| task.guarded.as_deref_mut()) else {
            return;
        };
        let Some(pass) = &mut guarded.forgetting else {
            return;
        };
        let names = std::mem::take(&mut pass.leaving);
        if ended == Ended::Committed && !names.is_empty() {
            for name in &names {
                guarded.applied.remove(guarded.applied.hash(name));
            }
            self.actions.push_back(Action::Report(Report::Forgotten {
                partition,
                keys: names.len(),
            }));
        }
        self.sweep_on(partition, now);
    }

    /// Asks for what comes next in a sweep that waits for no answer: a transaction, a further pass, or nothing.
    fn sweep_on(&mut self, partition: Partition, now: Now) {
        let Some(guarded) = self
            .tasks
            .get_mut(&partition)
            .and_then(|task| task.guarded.as_deref_mut())
        else {
            return;
        };
        let pass = guarded
            .forgetting
            .as_ref()
            .filter(|pass| pass.leaving.is_empty());
        let Some(found) = pass.and_then(|pass| pass.found.as_ref()) else {
            return;
        };
        if !found.old.is_empty() {
            self.pace.hinted.insert(partition);
            return;
        }
        let more = found.more;
        guarded.forgetting = None;
        if let Some(from) = more {
            self.ask_for_pass(partition, from, now);
        }
    }

    fn ask_for_pass(&mut self, partition: Partition, from: Offset, now: Now) {
        let task = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.processes(Lane::Held));
        let (Some(task), Some(age)) = (task, self.policy.order.forget_after) else {
            return;
        };
        let lanes = task.lanes().filter(|(lane, state)| {
            matches!(lane, Lane::Source | Lane::Tier(_)) && state.presence == Presence::There
        });
        let lanes = lanes.map(|(lane, state)| (lane, state.committed)).collect();
        let Some(guarded) = task.guarded.as_deref_mut() else {
            return;
        };
        guarded.forgetting = Some(Forgetting::default());
        let sweep = ExpiryScan {
            partition,
            epoch: task.epoch,
            from,
            at: now.wall,
            age,
            lanes,
        };
        self.actions.push_back(Action::Sweep(Box::new(sweep)));
    }
}

/// Whether tombstones of a task are in the open transaction.
pub(super) fn forgets(task: &Task) -> bool {
    !leaving(task).is_empty()
}

fn leaving(task: &Task) -> &[Bytes] {
    pass(task).map_or(&[], |pass| &pass.leaving)
}

fn pass(task: &Task) -> Option<&Forgetting> {
    task.guarded.as_ref()?.forgetting.as_ref()
}
