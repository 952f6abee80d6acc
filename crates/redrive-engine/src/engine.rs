//! The state machine of one worker.
//!
//! [`Engine`] only routes inputs, timers and the results of its components. It checks the epoch of
//! an input here, so a component never sees one for an earlier assignment of a task.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use redrive_core::record::position::{Lane, Offset, Partition, WriterId};
use redrive_core::time::Now;
use redrive_core::worker::read::{
    ExpiredKeys, FoundEnd, FoundRecord, LoadedCases, LoadedHeld, RestoredTask,
};

use crate::assignment::Assignment;
use crate::commit::resolve::Resolution;
use crate::commit::{Committer, checkpoint};
use crate::commit_queue::CommitQueue;
use crate::context::{Context, EngineConfig, LaneNames, WorkerState};
use crate::control::{cases, loss, lost_offsets, withdrawal};
use crate::delivery::TaskId;
use crate::dispatch::destination::Router;
use crate::dispatch::{Dispatcher, job_slots};
use crate::input::Input;
use crate::lane::LaneTopicState;
use crate::memory::MemoryBudget;
use crate::ordering::{expiry, gap, limits, orphan_check, release};
use crate::outbox::{Outbox, Timer};
use crate::output::Output;
use crate::restore::order_change;
use crate::tasks::Tasks;
use crate::{commit, intake, ordering, restore};

mod stats;

/// The state machine of one worker. It has no clock and no IO: time and results come in through
/// [`Self::handle`], and work goes out through [`Self::poll`].
#[derive(Debug)]
pub struct Engine {
    pub(crate) config: EngineConfig,
    pub(crate) assignment: Assignment,
    pub(crate) shared: WorkerState,
}

impl Engine {
    /// Creates an engine without tasks. `writer` must differ from that of every other worker, past
    /// or present. `seed` feeds jitter and the hashing of keys.
    ///
    /// `routing` is for routes to several servers, each with its own circuit breaker and concurrency
    /// limit: their number, and a function from a record to its server. Batches ignore it.
    pub fn new(
        config: EngineConfig,
        routing: Option<(usize, Router)>,
        writer: WriterId,
        seed: u64,
    ) -> Self {
        let routing = if config.policy.batch.is_some() {
            None
        } else {
            routing
        };
        let dispatcher = Dispatcher::new(&config.policy, routing, seed);
        let committer = Committer::new(config.reports_records);
        Self {
            assignment: Assignment::new(dispatcher, committer, seed),
            shared: WorkerState {
                writer,
                is_blocked_by_breaker: false,
                window: config.policy.flow.window,
                lane_names: LaneNames::new(&config.policy),
                outbox: Outbox::default(),
                commit_queue: CommitQueue::default(),
                memory: MemoryBudget::new(config.policy.memory_bytes),
            },
            config,
        }
    }

    pub const fn config(&self) -> &EngineConfig {
        &self.config
    }

    /// Masks the names of tenants in all later responses and audit records.
    pub fn mask_tenant_names(&mut self) {
        if let Some(tenants) = &mut Arc::make_mut(&mut self.config.policy).tenants {
            Arc::make_mut(tenants).are_names_masked = true;
        }
    }

    /// Handles one input. The monotonic part of `now` must never decrease.
    pub fn handle(&mut self, input: Input, now: Now) {
        let Input::Shutdown(last_reads) = input else {
            return self.step(input, now);
        };
        let (records, mut positions): (Vec<_>, Vec<_>) = last_reads
            .into_iter()
            .partition(|input| matches!(input, Input::Fetched { .. }));
        positions.push(Input::Shutdown(Vec::new()));
        for input in positions.into_iter().chain(records) {
            self.step(input, now);
        }
    }

    /// Returns the next output. The runtime executes all of them before it passes the next input.
    pub fn poll(&mut self) -> Option<Output> {
        self.shared.outbox.pop().or_else(|| {
            self.assignment.committer.free_committed();
            self.assignment.dispatcher.pop_batch().map(Output::Batch)
        })
    }

    /// Returns how long the runtime may wait before it sends [`Input::Tick`]. `None` means that no
    /// timer is set.
    pub fn poll_timeout(&self, now: Now) -> Option<Duration> {
        let assignment = &self.assignment;
        let policy = &self.config.policy;
        let deadlines = [
            self.shared.outbox.next_timer_at(),
            // A released task has left its memory to others.
            self.shared.memory.can_wake().then_some(now.mono),
            assignment.committer.next_deadline(
                &assignment.tasks,
                assignment.dispatcher.workload(),
                &self.shared.commit_queue,
                policy,
            ),
            assignment.dispatcher.next_deadline(),
            assignment.drain_deadline(),
        ];
        Some(deadlines.into_iter().flatten().min()?.since(now.mono))
    }

    /// Returns how many of these offsets of a lane are not committed, in or out of order.
    pub fn unfinished_in(&self, partition: Partition, lane: Lane, offsets: Range<Offset>) -> u64 {
        let task = self.assignment.tasks.get(partition);
        task.and_then(|task| task.lane(lane))
            .map_or(0, |lane| lane.unfinished_in(offsets))
    }

    fn step(&mut self, input: Input, now: Now) {
        if self.shared.outbox.is_stopped() {
            return;
        }
        let changes_limits = matches!(
            input,
            Input::Assigned(_)
                | Input::Revoked(_)
                | Input::Lost(_)
                | Input::Limits(..)
                | Input::TenantLimits(_)
                | Input::PartitionCounts(_)
                | Input::Shutdown(_)
        );
        let assignment = &mut self.assignment;
        let cx = &mut Context::new(&self.config, &mut self.shared, now);
        handle_input(assignment, input, cx);
        if cx.outbox.is_stopped() {
            return;
        }
        if changes_limits {
            assignment
                .dispatcher
                .rescale_limits(&assignment.tasks, now.mono);
        }
        while let Some(timer) = cx.outbox.pop_due_timer(now.mono) {
            handle_timer(assignment, timer, cx);
        }
        advance(assignment, cx);
    }
}

/// Ends early with `None` if the input needs nothing more, such as one for a removed task.
#[expect(clippy::too_many_lines, reason = "one arm for each input")]
fn handle_input(assignment: &mut Assignment, input: Input, cx: &mut Context<'_>) -> Option<()> {
    let Assignment {
        tasks,
        dispatcher,
        committer,
        ..
    } = assignment;
    match input {
        Input::Assigned(partitions) => assignment.assign(&partitions, cx),
        Input::Revoked(partitions) => assignment.revoke(&partitions, cx),
        Input::Lost(partitions) => assignment.lose(&partitions, cx),
        Input::Shutdown(_) => assignment.drain(cx),
        Input::Restored(RestoredTask {
            partition,
            epoch,
            found,
        }) => restore::start(tasks, partition, epoch, *found, dispatcher, cx)?,

        Input::Fetched {
            partition,
            epoch,
            lane,
            records,
            filtered,
        } => intake::on_fetched(
            tasks.current(partition, epoch)?,
            lane,
            records,
            filtered,
            cx,
        ),
        Input::Passed {
            partition,
            epoch,
            lane,
            next,
        } => intake::on_passed(tasks.current(partition, epoch)?, lane, next, cx),
        Input::Deleted {
            partition,
            epoch,
            lane,
            offsets,
        } => intake::on_deleted(tasks.current(partition, epoch)?, lane, offsets, cx),
        Input::LostUncopied { partition, records } => {
            loss::on_uncopied(tasks.get_mut(partition)?, records, cx);
        }
        Input::DeferredLoaded(load) => {
            let task = tasks.current(load.partition, load.epoch)?;
            if task.order_change.is_some() {
                order_change::on_stored_loaded(task, *load, cx)?;
            } else {
                intake::deferred::on_loaded(task, *load, dispatcher, cx);
            }
        }
        Input::SourcePartitions { count, asked_by } => {
            intake::source_limit::on_count(tasks, count, asked_by, cx);
        }
        Input::TopicRecreated => intake::restart_all(tasks, cx.outbox),
        Input::TopicDeleted { lane } => {
            intake::set_presence(tasks, lane, LaneTopicState::Absent, cx);
        }
        Input::TopicAvailable { lane } => {
            intake::set_presence(tasks, lane, LaneTopicState::Present, cx);
        }

        Input::EndOffset(FoundEnd {
            partition,
            epoch,
            lane,
            end,
        }) => ordering::on_end_offset(tasks.current(partition, epoch)?, lane, end, cx),
        Input::HeldLoaded(held) if !cx.policy.order.holds() => {
            let task = tasks.current(held.partition, held.epoch)?;
            order_change::on_held_loaded(task, held.entries, dispatcher, cx)?;
        }
        Input::HeldLoaded(LoadedHeld {
            partition,
            epoch,
            mut entries,
        }) => {
            for entry in &mut entries {
                intake::held::decode_again(entry, cx);
            }
            release::on_reloaded(tasks.current(partition, epoch)?, entries, cx);
        }
        Input::ExpiryScanned(ExpiredKeys {
            partition,
            epoch,
            found,
        }) => expiry::on_scanned(tasks.current(partition, epoch)?, found, cx),
        Input::RetriesScanned(scan) => {
            order_change::on_scanned(tasks.current(scan.partition, scan.epoch)?, *scan, cx)?;
        }
        Input::SourceScanned(scan) => {
            let task = tasks.current(scan.partition, scan.epoch)?;
            ordering::source_index::on_scanned(task, *scan, cx)?;
        }

        Input::CasesLoaded(LoadedCases {
            partition,
            epoch,
            cases,
        }) => cases::on_loaded(tasks.current(partition, epoch)?, cases, cx),
        Input::RecordRead(FoundRecord { at, record }) => {
            let task = tasks.current(at.partition, at.epoch)?;
            withdrawal::on_lookup(task, (at.lane, at.offset), record.map(|record| *record), cx);
        }

        Input::Handled(outcomes) => {
            for (id, outcome) in outcomes {
                if let Some(task) = tasks.current(id.partition, id.epoch)
                    && let Some(completion) = dispatcher.on_handled(task, id, outcome, cx)
                {
                    ordering::complete(task, completion, dispatcher, cx);
                }
            }
        }
        Input::BatchEnded(mut result) => {
            let outcomes = dispatcher.on_batch_ended(tasks, &mut result, cx);
            for id in result.excluded {
                handle_input(assignment, Input::ExecutionExcluded(id), cx);
            }
            handle_input(assignment, Input::Handled(outcomes), cx);
        }
        Input::Verified { delivery, finding } => {
            let task = tasks.current(delivery.partition, delivery.epoch)?;
            let completion = dispatcher.on_verified(task, delivery, finding, cx)?;
            ordering::complete(task, completion, dispatcher, cx);
        }
        Input::JobAnswered { delivery, status } => {
            let task = tasks.current(delivery.partition, delivery.epoch)?;
            let completion = dispatcher.on_job_status(task, delivery, status, cx)?;
            ordering::complete(task, completion, dispatcher, cx);
        }
        Input::ExecutionExcluded(id) => {
            let task = tasks.current(id.partition, id.epoch)?;
            let completion = dispatcher.on_execution_excluded(task, id, cx)?;
            ordering::complete(task, completion, dispatcher, cx);
        }
        Input::VerificationExcluded(id) => {
            let task = tasks.current(id.partition, id.epoch)?;
            let completion = dispatcher.on_verification_excluded(task, id, cx)?;
            ordering::complete(task, completion, dispatcher, cx);
        }
        Input::Limits(limits) => dispatcher.set_limits(*limits),
        Input::TenantLimits(limits) => dispatcher.turns.tenants.set_limits(limits),
        Input::PartitionCounts(counts) => dispatcher.set_partition_counts(counts),
        Input::Isolation(grant) => dispatcher.set_isolation_grant(grant),

        Input::Stored {
            transaction,
            offsets,
        } => committer.on_stored(transaction, offsets),
        Input::Transacted {
            transaction,
            result,
        } => {
            let resolution = committer.on_result(transaction, result, tasks, dispatcher, cx)?;
            handle_resolution(resolution, tasks, dispatcher, cx);
        }
        Input::ReadBack { transaction, marks } => {
            let resolution = committer.on_read_back(transaction, &marks, tasks, dispatcher, cx)?;
            handle_resolution(resolution, tasks, dispatcher, cx);
        }

        Input::Tick => {}
    }
    Some(())
}

fn handle_timer(assignment: &mut Assignment, timer: Timer, cx: &mut Context<'_>) {
    let TaskId { partition, epoch } = timer.task();
    let Some(task) = assignment.tasks.current(partition, epoch) else {
        return;
    };
    match timer {
        Timer::LaneDue(_, lane) => intake::on_lane_due(task, lane, cx),
        Timer::Execution(id) => assignment.dispatcher.dispatch(task, id, cx),
        Timer::Revoke(_) => assignment.wind_down(partition, cx),
        Timer::Recommit(_) => {
            task.control.expire_cases(cx.policy, cx.now.wall);
            let open_since = task.control.replayable_since(cx.policy);
            if let Some(tails) = task.order.tails_mut() {
                let age = cx.policy.dead_letters.cases_retention();
                tails.expire(age, open_since, cx.now.wall);
            }
            commit::on_recommit_timer(task.id(), cx);
        }
        Timer::Checkpoint(_) => checkpoint::on_timer(task, cx),
        Timer::Gap(_) => gap::on_timer(task, cx),
        Timer::SaveClock(_) => gap::on_save_timer(task, cx),
        Timer::OrphanCheck(_) => orphan_check::start(task, cx),
        Timer::ExpiryScan(_) => expiry::on_timer(task, cx),
        Timer::JobSlots(_) => job_slots::on_expiry_timer(task, cx),
    }
}

/// Admits, dispatches and commits until no task can make progress.
fn advance(assignment: &mut Assignment, cx: &mut Context<'_>) {
    assignment
        .committer
        .checkpoint_revoking(&mut assignment.tasks, cx);
    loop {
        while let Some((partition, breach)) = assignment.committer.pop_breach() {
            assignment.block(partition, breach, cx);
        }
        while let Some(partition) = assignment.committer.pop_closed() {
            assignment.discard(partition, Output::Restart(partition), cx);
        }
        cx.memory.wake(cx.outbox);
        while let Some(partition) = cx.outbox.pop_dirty() {
            advance_task(assignment, partition, cx);
        }

        let Assignment {
            tasks,
            dispatcher,
            committer,
            ..
        } = assignment;
        dispatcher.refresh_outage(tasks, cx);
        dispatcher.refresh_window(tasks, cx);
        if dispatcher.refresh_breaker(cx) {
            gap::update_all_clocks(tasks, cx);
        }
        if let Some(completion) =
            dispatcher.dispatch_next(tasks, |task| committer.open_mark(task), cx)
            && let Some(task) = tasks.get_mut(completion.id.partition)
        {
            ordering::complete(task, completion, dispatcher, cx);
        }

        if !cx.outbox.has_dirty() {
            // A new transaction frees room in the windows of its tasks, and marks them dirty.
            committer.begin_if_due(tasks, dispatcher.workload(), cx);
        }
        if !cx.outbox.has_dirty() {
            break;
        }
    }
    assignment.finish_revocations(cx);
}

/// Admits the records that a changed task has room for, and updates its place in the scheduler.
fn advance_task(assignment: &mut Assignment, partition: Partition, cx: &mut Context<'_>) {
    let held_bytes = limits::enforce(&mut assignment.tasks, partition, cx);
    if let Some(task) = assignment.tasks.get_mut(partition) {
        let staged = assignment.committer.staged_cases(partition);
        intake::admit(task, staged, held_bytes, &mut assignment.dispatcher, cx);
        if task.dispatch.awaits_job_slot() && task.is_running() {
            ordering::slot_holders::unblock(task, &mut assignment.dispatcher, cx);
        }
    }
    assignment.wind_down(partition, cx);
    if let Some(task) = assignment.tasks.get_mut(partition) {
        assignment.dispatcher.refresh_task(task, cx);
    }
}

fn handle_resolution(
    resolution: Resolution,
    tasks: &mut Tasks,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    for partition in resolution.started {
        restore::open(tasks, partition, dispatcher, cx);
    }
    for partition in resolution.accepted {
        if let Some(task) = tasks.get_mut(partition) {
            lost_offsets::resume(task, cx);
        }
    }
    if !resolution.fates.counts.is_empty() {
        cx.outbox.push(Output::Committed(resolution.fates));
    }
}

#[cfg(test)]
mod tests;
