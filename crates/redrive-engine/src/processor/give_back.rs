//! The end of a task on this worker: given back in order, or lost.

use std::time::Duration;

use super::positions::owes_a_note;
use super::{Mode, Processor, Timer};
use crate::lane::LaneState;
use crate::task::{Phase, Task, WindDown};
use redrive_core::event::{Action, StopReason};
use redrive_core::policy::Flow;
use redrive_core::position::{Epoch, Lane, Partition};
use redrive_core::time::{Monotonic, Now};

impl Processor {
    /// Kafka takes tasks back: what runs may end and what is settled is committed first, within a bound.
    pub(super) fn revoked(&mut self, partitions: Vec<Partition>, now: Now) {
        let Flow { revoke, drain, .. } = self.policy.flow;
        for partition in partitions {
            if self.tasks.contains_key(&partition) {
                // A call that is abandoned would still run when the next owner calls for the same key.
                self.begin_to_give_back(partition, revoke / 2, drain.max(revoke), now);
            } else {
                // Given back before, while draining, or never taken: the group waits for this answer all the same.
                self.actions.push_back(Action::GiveBack {
                    partition,
                    epoch: self.last_epoch,
                });
            }
        }
    }

    pub(super) fn drain(&mut self, now: Now) {
        if self.mode != Mode::Working {
            return;
        }
        self.mode = Mode::Draining;
        self.pace.twin.leaves();
        let drain = self.policy.flow.drain;
        self.cut_off_at = Some(
            now.mono
                .plus(drain.saturating_add(self.policy.flow.transaction_timeout)),
        );
        for partition in self.tasks.keys().copied().collect::<Vec<_>>() {
            self.begin_to_give_back(partition, drain / 2, drain, now);
        }
    }

    /// The task may start calls for up to `calls_for`, and is given back `within` this time.
    fn begin_to_give_back(
        &mut self,
        partition: Partition,
        calls_for: Duration,
        within: Duration,
        now: Now,
    ) {
        let Some(task) = self.tasks.get_mut(&partition) else {
            return;
        };
        let until = now.mono.plus(within);
        if let Phase::GivingBack { until: earlier } = task.phase {
            return self.give_back_by(partition, until.min(earlier), now);
        }
        // The last call to start should have time to end.
        let calls_until = now.mono.plus(
            within
                .saturating_sub(self.policy.handler_timeout)
                .clamp(calls_for / 4, calls_for),
        );
        let end = task
            .winds_down
            .get_or_insert(WindDown { calls_until, until });
        *end = WindDown {
            calls_until: end.calls_until.min(calls_until),
            until: end.until.min(until),
        };
        self.timers
            .insert((calls_until, Timer::GiveBack(partition, task.epoch)));
        self.wind_down(partition, now);
    }

    /// Lets a task that is to go back call on while a record waits before one that was called. Otherwise:
    ///
    /// 1. two records of one key stand before one of another key, which is handled beside the first;
    /// 2. the task goes back before the second is handled, and nothing behind that can be committed;
    /// 3. the next owner handles the third again, though nobody has crashed.
    pub(super) fn wind_down(&mut self, partition: Partition, now: Now) {
        let Some(task) = self.tasks.get_mut(&partition) else {
            return;
        };
        let Some(WindDown { calls_until, until }) = task.winds_down else {
            return;
        };
        let can = now.mono < calls_until
            && task.calls()
            && task.block.is_none()
            && !self.gate.breaker.state().is_open();
        if !(can && task.lanes.iter().any(|lane| lane.has_hole(&self.policy))) {
            task.winds_down = None;
            self.give_back_by(partition, until, now);
            self.apportion(now);
            self.note_before_giving_back();
        }
    }

    fn give_back_by(&mut self, partition: Partition, until: Monotonic, now: Now) {
        let Some(task) = self.tasks.get_mut(&partition) else {
            return;
        };
        task.phase = Phase::GivingBack { until };
        self.leaving.insert(partition);
        self.touched.insert(partition);
        task.lanes.iter_mut().for_each(LaneState::drop_unread);
        self.pace.wanted.remove(&partition);
        self.pace.hinted.remove(&partition);
        self.timers
            .insert((until, Timer::GiveBack(partition, task.epoch)));
        self.set_clock(partition, now);
    }

    /// Kafka has given tasks to somebody else already: nothing of them is ours any more.
    pub(super) fn lost(&mut self, partitions: &[Partition]) {
        for partition in partitions {
            if let (Some(open), Some(task)) = (self.open.as_mut(), self.tasks.get(partition)) {
                open.lose(*partition, task.epoch);
            }
            self.forget(*partition);
        }
    }

    /// Whether a task is being given back that nothing but its commit keeps.
    pub(super) fn giving_back(&self) -> bool {
        let waits = |task: &super::Task| task.running == 0 && task.ready() > 0;
        self.leaving
            .iter()
            .filter_map(|partition| self.tasks.get(partition))
            .any(waits)
    }

    pub(super) fn give_back_what_is_done(&mut self, now: Now) {
        if self.mode == Mode::Stopped {
            return;
        }
        let done: Vec<(Partition, Epoch)> = self
            .leaving
            .iter()
            .filter_map(|partition| self.tasks.get(partition).map(|task| (partition, task)))
            .filter(|(partition, task)| {
                let Phase::GivingBack { until } = task.phase else {
                    return false;
                };
                let in_transaction = self
                    .open
                    .as_ref()
                    .is_some_and(|open| open.holds(**partition, task.epoch));
                // What is blocked cannot be committed: the next owner settles it again.
                let finished = task.running == 0
                    && task.ready() == 0
                    && task.casework.awaited.is_none()
                    && !owes_a_note(task)
                    && !self.owes_a_mark(task);
                !in_transaction && (finished || until <= now.mono)
            })
            .map(|(partition, task)| (*partition, task.epoch))
            .collect();
        for (partition, epoch) in done {
            if self.mode == Mode::Draining {
                let left = self.tasks.get(&partition).map_or(0, Task::settled);
                self.cut_off = self.cut_off.saturating_add(left);
            }
            self.forget(partition);
            self.actions
                .push_back(Action::GiveBack { partition, epoch });
        }
        if self.mode == Mode::Draining && self.tasks.is_empty() && self.open.is_none() {
            self.stop(match self.cut_off {
                0 => StopReason::Drained,
                records => StopReason::CutOff { records },
            });
        } else if self.cut_off_at.is_some_and(|at| at <= now.mono) {
            // Nobody knows yet how the open transaction ends; who comes next ends it before it reads where to go on.
            let settled = |lane: &LaneState| lane.settled;
            let open: usize = self
                .tasks
                .values()
                .flat_map(|task| task.lanes.iter().map(settled))
                .sum();
            self.stop(StopReason::CutOff {
                records: self.cut_off.saturating_add(open),
            });
        }
    }

    pub(super) fn forget(&mut self, partition: Partition) {
        if let Some(task) = self.tasks.remove(&partition) {
            self.running = self.running.saturating_sub(task.running);
            self.pace.wanted.remove(&partition);
            self.search.forget(partition);
            self.gate.forget(partition);
            // Its calls, or its suspect, may be what others wait for.
            if self.gate.has_line() || !self.trials.tasks.is_empty() {
                self.gate.opens_at = Some(Monotonic::default());
            }
            self.pace.hinted.remove(&partition);
            self.touched.remove(&partition);
            self.leaving.remove(&partition);
            self.blocked.remove(&partition);
            self.timers
                .retain(|(_, timer)| timer.task() != (partition, task.epoch));
            // What it held may be what others had no room for.
            let full = self
                .tasks
                .iter()
                .filter(|(_, task)| task.guarded.as_ref().is_some_and(|guarded| guarded.is_full));
            let wakes =
                full.map(|(partition, task)| Timer::Release(*partition, task.epoch, Lane::Held));
            self.timers
                .extend(wakes.map(|timer| (Monotonic::default(), timer)));
            self.recount();
        }
    }
}
