//! Applies the result of the open transaction to its tasks.

use std::collections::BTreeSet;
use std::sync::Arc;

use redrive_core::record::position::Partition;
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::worker::event::{
    AbortCause, Report, StopReason, TransactionId, TransactionResult,
};
use redrive_core::worker::fate::Fate;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::duplicate_instance::Fence;
use super::{Committer, OpenTask, OpenTransaction, build, checkpoint, offset_check};
use crate::commit_queue::{CommitOutcome, CommitQueue};
use crate::context::Context;
use crate::control;
use crate::delivery::{DeliveryStage, Disposition, Settled};
use crate::dispatch::Dispatcher;
use crate::ordering::{expiry, gap, source_index, state_write, stop_write, write_ahead};
use crate::output::{Committed, Output};
use crate::state::commit::CommitState;
use crate::task::{Task, TaskPhase};
use crate::tasks::Tasks;

/// What the engine passes on after a transaction has ended.
#[derive(Default)]
pub(crate) struct Resolution {
    /// Tasks whose initial offsets are committed.
    pub(crate) started: Vec<Partition>,
    /// Tasks with lost offsets whose acceptance of repeats is committed.
    pub(crate) accepted: Vec<Partition>,
    pub(crate) fates: Committed,
}

impl Committer {
    pub(crate) fn on_result(
        &mut self,
        id: TransactionId,
        result: TransactionResult,
        tasks: &mut Tasks,
        dispatcher: &mut Dispatcher,
        cx: &mut Context<'_>,
    ) -> Option<Resolution> {
        if self.open.as_ref().is_none_or(|open| open.id != id) {
            let detail = format!("an answer for transaction {}, which is not open", id.0);
            cx.outbox.breach(Invariant::ONE_OPEN_TRANSACTION, detail);
            return None;
        }
        match result {
            TransactionResult::Committed => {
                self.max_bytes = self.max_bytes.saturating_mul(2).min(build::MAX_BYTES);
                self.duplicates.committed(cx.now.mono);
                return self.resolve(|_| true, tasks, dispatcher, cx);
            }
            TransactionResult::Aborted(cause) => self.on_aborted(&cause, tasks, dispatcher, cx),
            TransactionResult::Fenced {
                slot,
                after,
                generation,
            } => {
                let fence = Fence {
                    slot,
                    generation,
                    at: cx.now.mono,
                };
                let flow = &cx.policy.flow;
                // The broker also fences a transaction that has timed out.
                if after < flow.transaction_timeout
                    && let Some(times) = self.duplicates.fenced(fence, flow.twins)
                {
                    cx.outbox.stop(StopReason::DuplicateInstance { times });
                }
                let cause = AbortCause::Transient {
                    detail: "fenced".to_owned(),
                };
                self.on_aborted(&cause, tasks, dispatcher, cx);
            }
            TransactionResult::Unknown => cx.outbox.push(Output::ReadBack {
                transaction: id,
                partitions: self.open_tasks().map(|task| task.id.partition).collect(),
            }),
        }
        None
    }

    /// Resolves a transaction with an unknown result from the commit marks that the group has now.
    pub(crate) fn on_read_back(
        &mut self,
        id: TransactionId,
        marks: &[(Partition, Option<CommitMark>)],
        tasks: &mut Tasks,
        dispatcher: &mut Dispatcher,
        cx: &mut Context<'_>,
    ) -> Option<Resolution> {
        if self.open.as_ref().is_none_or(|open| open.id != id) {
            let detail = format!("marks for transaction {}, which is not open", id.0);
            cx.outbox.breach(Invariant::ONE_OPEN_TRANSACTION, detail);
            return None;
        }
        let is_committed = |task: &&OpenTask| {
            let mark = marks
                .iter()
                .find(|(partition, _)| *partition == task.id.partition)
                .and_then(|(_, mark)| *mark);
            mark.is_some_and(|mark| mark.writer == cx.writer && mark.sequence >= task.mark.sequence)
        };
        let committed: BTreeSet<Partition> = self
            .open_tasks()
            .filter(is_committed)
            .map(|task| task.id.partition)
            .collect();
        let aborts = cx.commit_queue.consecutive_aborts.saturating_add(1);
        if committed.is_empty() {
            self.halve_failed_size();
        }
        let resolution = self.resolve(
            |partition| committed.contains(&partition),
            tasks,
            dispatcher,
            cx,
        );
        if committed.is_empty() {
            self.back_off(aborts, cx);
        }
        resolution
    }

    /// Ends the open transaction: as committed for some of its tasks, and as aborted for the rest.
    pub(super) fn resolve(
        &mut self,
        is_committed: impl Fn(Partition) -> bool,
        tasks: &mut Tasks,
        dispatcher: &mut Dispatcher,
        cx: &mut Context<'_>,
    ) -> Option<Resolution> {
        let open = self.open.take()?;
        self.garbage.clear();
        let mut resolution = Resolution::default();
        let mut breaches = Vec::new();
        let mut writable = Vec::new();

        let mut any_committed = false;
        for plan in &open.tasks {
            let partition = plan.id.partition;
            let Some(task) = tasks.current(partition, plan.id.epoch) else {
                breaches.extend(check_ownership(plan));
                continue;
            };
            let ended = if is_committed(partition) {
                CommitOutcome::Committed
            } else {
                CommitOutcome::Aborted
            };
            expiry::on_transaction_end(task, ended, cx);
            plan.job_slots.on_ended(&mut task.dispatch, ended);
            if let Some(breach) = offset_check::after(&task.lanes, plan, ended) {
                self.breaches.insert(partition, breach);
            }
            cx.outbox.mark_dirty(partition);
            if ended == CommitOutcome::Aborted {
                roll_back(task, plan, cx.commit_queue);
                write_ahead::resume(task, dispatcher, cx);
                continue;
            }
            any_committed = true;
            breaches.extend(self.commit_task(task, plan, &open, &mut resolution.fates, cx));
            if task.phase == TaskPhase::Starting {
                resolution.started.push(partition);
            }
            if plan.accepts_repeats {
                resolution.accepted.push(partition);
            }
            let backoffs = &mut task.commit.backoffs;
            writable.extend(
                self.blocked
                    .unblock(partition, backoffs, plan.scope, cx.outbox),
            );
            gap::update_clock(task, cx);
            write_ahead::resume(task, dispatcher, cx);
        }
        if any_committed && !open.sources.tried.is_empty() {
            cx.commit_queue
                .bisection
                .on_batch_committed(&open.sources.tried);
        }

        for breach in breaches {
            cx.outbox.report(Report::InvariantViolated(breach));
        }
        // A target that one task could write to is worth trying for the others now.
        for task in tasks.iter_mut() {
            task.commit.backoffs.retry_now(&writable, cx.now.mono);
        }
        self.not_before = cx.now.mono;
        cx.commit_queue.consecutive_aborts = 0;
        cx.commit_queue.recount(tasks);
        Some(resolution)
    }

    fn commit_task(
        &mut self,
        task: &mut Task,
        plan: &OpenTask,
        open: &OpenTransaction,
        fates: &mut Committed,
        cx: &mut Context<'_>,
    ) -> Vec<Breach> {
        let partition = task.partition;
        task.dispatch
            .on_committed(plan.mark.recovery, open.began_at);
        if plan.writes_marker {
            task.dispatch.on_marker_committed();
        }
        checkpoint::on_committed(
            &mut task.commit,
            &mut task.lanes,
            &plan.counts,
            &plan.checkpoints,
        );
        plan.finished
            .on_committed(&mut task.commit, &mut task.lanes);
        task.commit.mark_outdated = false;
        task.tiers.on_committed(&plan.tiers, &plan.offsets);
        if let Some(offsets) = plan.lost_uncopied {
            task.control.on_uncopied_loss_marked(offsets);
        }
        task.control.set_stored_loss(plan.stored_loss);
        task.deferral.reported_topics = plan.backlogged.clone();
        let listed = task.deferral.bytes();
        task.deferral.on_committed(&plan.deferrals, &open.stored);
        cx.memory.resize_deferred(listed, task.deferral.bytes());

        let mut committed = Vec::with_capacity(plan.counts.iter().sum());
        for &(lane, offset) in &plan.offsets {
            let Some(state) = task.lane_mut(lane) else {
                continue;
            };
            let finished = plan.finished.of(lane).cloned().unwrap_or_default();
            for entry in state.commit(offset, finished, cx.now.mono) {
                cx.memory.release(entry.bytes);
                if let DeliveryStage::Settled(settled) = entry.stage {
                    committed.push(settled);
                }
            }
            state.shrink();
            cx.commit_queue
                .bisection
                .on_committed(partition, lane, state);
        }
        for settled in &committed {
            self.report_fate(&mut task.commit, settled, fates, cx);
        }
        task.returns
            .on_committed(committed.iter().map(|settled| settled.id));
        if task.returns.has_expired() {
            cx.commit_queue.require(partition);
        }
        control::on_committed(task, &plan.mark, open.cases.get(&partition), cx);
        if let Some(staged) = open.cases.get(&partition) {
            stop_write::on_committed(&mut task.order, staged);
        }
        let breaches = state_write::on_committed(
            &mut task.order,
            plan.key_writes,
            &committed,
            &open.stored,
            &cx.policy.order,
        );
        let candidates = task.order.take_keys_with_room(cx.policy);
        task.deferral.unpark(candidates, |key| {
            task.order.has_no_room_to_park(key, cx.policy)
        });
        source_index::drop_if_idle(&mut task.order, cx.now.mono);
        self.garbage.append(&mut committed);

        // A lane may have passed further offsets while the transaction was open.
        if task.has_uncommitted_empty_offsets() {
            cx.commit_queue.request_if_changed(partition);
        }
        checkpoint::schedule(task, cx);
        breaches
    }

    /// Reports and counts the fate of a committed record.
    fn report_fate(
        &mut self,
        commit: &mut CommitState,
        settled: &Settled,
        fates: &mut Committed,
        cx: &mut Context<'_>,
    ) {
        let partition = settled.id.partition;
        if let Disposition::Answered(reply) = &settled.fate {
            if reply.closes_task {
                self.closed.push(partition);
            }
            cx.outbox.report(Report::Answered {
                partition,
                reply: reply.clone(),
            });
        }
        let mut fate = Fate::from(&settled.fate);
        if cx.policy.consumer.is_some() && fate == Fate::Emit {
            fate = Fate::Returned;
        }
        commit.count_committed(&settled.fate);
        let key = (partition, settled.id.lane, fate);
        if settled.read_from.is_stored() {
            *fates.stored.entry(key.clone()).or_default() += 1;
        }
        *fates.counts.entry(key).or_default() += 1;
        if self.reports_records {
            let envelope = Arc::clone(&settled.envelope);
            fates
                .records
                .push((settled.id, envelope, settled.fate.clone()));
        }
    }
}

/// Returns the records of an aborted transaction to the queue.
fn roll_back(task: &mut Task, plan: &OpenTask, queue: &mut CommitQueue) {
    for lane in &mut task.lanes {
        lane.window.roll_back();
    }
    task.order.on_commit_aborted();
    if task.phase == TaskPhase::Starting
        || plan.accepts_repeats
        || plan.lost_uncopied.is_some()
        || task.commit.mark_outdated
    {
        queue.require(task.partition);
    } else if task.commit.checkpoint_due
        || plan.key_writes.saves_clock()
        || task.deferral.needs_commit()
        || plan.backlogged != task.deferral.reported_topics
        || task.has_uncommitted_empty_offsets()
    {
        queue.request_if_changed(task.partition);
    }
}

/// R2: a task is not released while its transaction is open.
fn check_ownership(plan: &OpenTask) -> Option<Breach> {
    let partition = plan.id.partition;
    (!plan.lost).then(|| Breach {
        id: Invariant::COMMIT_ONLY_IN_CURRENT_EPOCH,
        detail: format!("task {partition} was given back while its transaction was open"),
    })
}
