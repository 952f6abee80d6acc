//! Adds and removes the tasks of a worker: assignment, revocation, loss and graceful shutdown.

use std::time::Duration;

use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::Flow;
use redrive_core::record::position::{Epoch, Partition};
use redrive_core::time::Monotonic;
use redrive_core::worker::event::{Part, Report, StopReason};
use redrive_core::worker::invariant::Breach;
use redrive_core::worker::read::TaskRestore;

use crate::commit::{Committer, checkpoint};
use crate::context::Context;
use crate::dispatch::{Dispatcher, recovery};
use crate::lane::LaneState;
use crate::ordering::{gap, limits};
use crate::outbox::Timer;
use crate::output::Output;
use crate::task::{Task, TaskPhase, WindDown};
use crate::tasks::Tasks;

/// The tasks of a worker, with the components that serve all of them.
#[derive(Debug)]
pub(crate) struct Assignment {
    pub(crate) tasks: Tasks,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) committer: Committer,
    last_epoch: Epoch,
    seed: u64,
    drain: Option<Drain>,
}

/// A graceful shutdown in progress.
#[derive(Debug)]
struct Drain {
    /// The worker stops at this time, whatever is in flight.
    deadline: Monotonic,
    /// Settled records of tasks that were released without committing them.
    uncommitted: usize,
}

impl Assignment {
    pub(crate) fn new(dispatcher: Dispatcher, committer: Committer, seed: u64) -> Self {
        Self {
            tasks: Tasks::default(),
            dispatcher,
            committer,
            last_epoch: Epoch(0),
            seed,
            drain: None,
        }
    }

    #[cfg(test)]
    pub(crate) const fn last_epoch(&self) -> Epoch {
        self.last_epoch
    }

    pub(crate) fn drain_deadline(&self) -> Option<Monotonic> {
        self.drain.as_ref().map(|drain| drain.deadline)
    }

    pub(crate) fn assign(&mut self, partitions: &[Partition], cx: &mut Context<'_>) {
        if self.drain.is_some() {
            return;
        }
        // A task that is assigned again without a revocation was lost in between.
        self.lose(partitions, cx);
        for &partition in partitions {
            self.last_epoch = self.last_epoch.next();
            let epoch = self.last_epoch;
            self.tasks.insert(Task::new(
                partition,
                epoch,
                self.seed,
                cx.policy.commit_order,
            ));
            cx.outbox
                .push(Output::Restore(TaskRestore { partition, epoch }));
        }
    }

    /// Starts to revoke tasks. Within a deadline, their calls complete and their settled records
    /// are committed.
    pub(crate) fn revoke(&mut self, partitions: &[Partition], cx: &mut Context<'_>) {
        let Flow { revoke, drain, .. } = cx.policy.flow;
        for &partition in partitions {
            if self.tasks.get(partition).is_some() {
                // An abandoned call would still be running when the next owner calls for the same
                // key.
                let within = drain.max(revoke);
                self.start_revoking(partition, revoke / 2, within, cx);
            } else {
                // It was released while draining, or never accepted. The rebalance still waits for
                // this action.
                cx.outbox.push(Output::Release {
                    partition,
                    epoch: self.last_epoch,
                });
            }
        }
    }

    /// Removes tasks that the group has already assigned to another member.
    pub(crate) fn lose(&mut self, partitions: &[Partition], cx: &mut Context<'_>) {
        for &partition in partitions {
            if let Some(task) = self.tasks.get(partition) {
                self.committer.mark_lost(task.id());
            }
            self.remove(partition, cx);
        }
    }

    /// Discards the state of a task that has failed a check. The task then waits like one that cannot
    /// be restored. Restoring it at once could repeat the bug, and its calls, without end.
    pub(crate) fn block(&mut self, partition: Partition, breach: Breach, cx: &mut Context<'_>) {
        let detail = format!("{breach}; this is a bug: save the log and restart the process");
        cx.outbox.report(Report::InvariantViolated(breach));
        let then = Output::Block { partition, detail };
        self.discard(partition, then, cx);
    }

    /// Drops the state of a task, which commits nothing more. Emits `then`, unless the task is leaving.
    pub(crate) fn discard(&mut self, partition: Partition, then: Output, cx: &mut Context<'_>) {
        let Some(task) = self.tasks.get(partition) else {
            return;
        };
        let epoch = task.epoch;
        if task.is_revoking() || task.wind_down.is_some() {
            self.release(partition, epoch, cx);
        } else {
            self.remove(partition, cx);
            self.tasks.insert(Task {
                is_discarded: true,
                ..Task::new(partition, epoch, self.seed, cx.policy.commit_order)
            });
            cx.outbox.push(then);
        }
        self.dispatcher.rescale_limits(&self.tasks, cx.now.mono);
    }

    /// Starts a graceful shutdown.
    pub(crate) fn drain(&mut self, cx: &mut Context<'_>) {
        if self.drain.is_some() {
            return;
        }
        let Flow {
            drain,
            transaction_timeout,
            ..
        } = cx.policy.flow;
        self.drain = Some(Drain {
            deadline: cx.now.mono.plus(drain.saturating_add(transaction_timeout)),
            uncommitted: 0,
        });
        self.committer.start_draining();
        self.tasks
            .iter_mut()
            .for_each(|task| task.is_worker_shutting_down = true);
        let partitions: Vec<Partition> = self.tasks.iter().map(|task| task.partition).collect();
        for partition in partitions {
            self.start_revoking(partition, drain / 2, drain, cx);
        }
    }

    /// Lets a revoked task keep calling the handler while an uncalled record precedes a called one.
    /// Otherwise:
    ///
    /// 1. two records of one key precede a record of another key, which is handled alongside the
    ///    first;
    /// 2. the task is released before the second is handled, so nothing after that can be
    ///    committed;
    /// 3. the next owner handles the third again, although nothing has crashed.
    ///
    /// With [`CommitOrder::Key`] the third is committed anyway. Only a shutdown continues then, so
    /// that it usually leaves plain offsets, which tools understand.
    pub(crate) fn wind_down(&mut self, partition: Partition, cx: &mut Context<'_>) {
        let Some(task) = self.tasks.get_mut(partition) else {
            return;
        };
        let Some(WindDown { calls_until, until }) = task.wind_down else {
            return;
        };
        let can_call = cx.now.mono < calls_until
            && (task.commit_order == CommitOrder::Partition || task.is_worker_shutting_down)
            && task.can_call()
            && task.commit.backoff(Part::Records).is_none()
            && !task.dispatch.awaits_job_slot()
            && !self.dispatcher.is_breaker_open();
        if can_call && task.lanes.iter().any(|lane| lane.has_hole(cx.policy)) {
            return;
        }
        task.wind_down = None;
        self.stop_calls(partition, until, cx);
        self.dispatcher.rescale_limits(&self.tasks, cx.now.mono);
        self.committer.checkpoint_revoking(&mut self.tasks, cx);
    }

    /// Releases the revoked tasks that are finished or out of time, and ends a drain after the
    /// last.
    pub(crate) fn finish_revocations(&mut self, cx: &mut Context<'_>) {
        let releasable = self
            .tasks
            .revoking()
            .filter(|task| !self.committer.includes(task.id()) && can_release(task, cx));
        let releasable: Vec<_> = releasable
            .map(|task| (task.partition, task.epoch))
            .collect();
        for (partition, epoch) in releasable {
            self.release(partition, epoch, cx);
        }

        let Some(drain) = &self.drain else { return };
        if self.tasks.len() == 0 && self.committer.is_idle() {
            cx.outbox.stop(match drain.uncommitted {
                0 => StopReason::Drained,
                records => StopReason::CutOff { records },
            });
        } else if drain.deadline <= cx.now.mono {
            // The result of the open transaction is unknown. The next owner ends it before it reads
            // the committed offsets.
            let lanes = self.tasks.iter().flat_map(|task| &task.lanes);
            let settled: usize = lanes.map(|lane| lane.window.all_ready()).sum();
            cx.outbox.stop(StopReason::CutOff {
                records: drain.uncommitted.saturating_add(settled),
            });
        }
    }

    fn release(&mut self, partition: Partition, epoch: Epoch, cx: &mut Context<'_>) {
        if let Some(drain) = &mut self.drain {
            let left = self
                .tasks
                .get(partition)
                .map_or(0, Task::ready_count_ignoring_backoff);
            drain.uncommitted = drain.uncommitted.saturating_add(left);
        }
        self.remove(partition, cx);
        cx.outbox.push(Output::Release { partition, epoch });
    }

    /// The task may start calls for up to `calls_for`, and is released `within` this time.
    fn start_revoking(
        &mut self,
        partition: Partition,
        calls_for: Duration,
        within: Duration,
        cx: &mut Context<'_>,
    ) {
        let Some(task) = self.tasks.get_mut(partition) else {
            return;
        };
        let until = cx.now.mono.plus(within);
        if let TaskPhase::Revoking { until: earlier } = task.phase {
            return self.stop_calls(partition, until.min(earlier), cx);
        }
        // The last call to start should have time to complete.
        let calls_for = within
            .saturating_sub(cx.policy.handler_timeout)
            .clamp(calls_for / 4, calls_for);
        let calls_until = cx.now.mono.plus(calls_for);
        let deadlines = task
            .wind_down
            .get_or_insert(WindDown { calls_until, until });
        deadlines.calls_until = deadlines.calls_until.min(calls_until);
        deadlines.until = deadlines.until.min(until);
        cx.outbox.set_timer(calls_until, Timer::Revoke(task.id()));
        self.wind_down(partition, cx);
    }

    fn stop_calls(&mut self, partition: Partition, until: Monotonic, cx: &mut Context<'_>) {
        let Some(task) = self.tasks.revoke(partition, until) else {
            return;
        };
        task.lanes.iter_mut().for_each(LaneState::clear_buffer);
        cx.commit_queue.cancel_requests(partition);
        cx.outbox.mark_dirty(partition);
        cx.outbox.set_timer(until, Timer::Revoke(task.id()));
        gap::update_clock(task, cx);
    }

    /// Drops a task and everything that the components keep for it.
    pub(crate) fn remove(&mut self, partition: Partition, cx: &mut Context<'_>) {
        let Some(mut task) = self.tasks.remove(partition) else {
            return;
        };
        let admitted = task.lanes.iter().flat_map(|lane| lane.window.iter());
        cx.memory.release(admitted.map(|entry| entry.bytes).sum());
        cx.memory.resize_deferred(task.deferral.bytes(), 0);
        self.dispatcher.remove_task(&mut task, cx.now);
        self.committer.remove_task(partition);
        cx.outbox.remove_task(task.id());
        limits::on_removed(&task, &self.tasks, cx);
        cx.commit_queue.remove_task(partition);
        cx.commit_queue.recount(&self.tasks);
    }
}

fn can_release(task: &Task, cx: &Context<'_>) -> bool {
    let TaskPhase::Revoking { until } = task.phase else {
        return false;
    };
    // Blocked records do not count as ready, so that a rebalance does not wait for them. A shutdown
    // does, because one timeout during a leader election is enough to block them.
    let mut backoffs = Part::ALL.into_iter().filter_map(|part| task.backoff(part));
    let awaits_probe = task.is_worker_shutting_down
        && backoffs.any(|backoff| backoff.retry_at < until)
        && task.ready_count_ignoring_backoff() > 0;
    let finished = task.dispatch.in_flight() == 0
        && !awaits_probe
        && task.ready_count() == 0
        && !task.control.awaits_cases()
        && !checkpoint::is_needed(task)
        && !recovery::needs_commit(task, cx);
    finished || until <= cx.now.mono
}
