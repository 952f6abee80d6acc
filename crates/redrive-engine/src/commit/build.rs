//! Builds a transaction: its tasks, its records, its offsets and its writes.

use std::collections::BTreeSet;

use redrive_core::config::options::FINISHED_BYTES;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::input;
use redrive_core::record::position::{Lane, Offset, Partition};
use redrive_core::state::commit_mark::{CommitMark, Parking, ResumeState};
use redrive_core::state::deferred::SourceId;
use redrive_core::state::loss::Lost;
use redrive_core::state::write_log::CommitSummary;
use redrive_core::worker::event::{Part, Target, TaskCommit, Transaction, TransactionId};

use super::finished::FinishedPlan;
use super::write_backoff::Scope;
use super::{Committer, OpenTask, OpenTransaction, Purpose, checkpoint, offset_check, tier_counts};
use crate::case_writer;
use crate::commit_queue::CommitQueue;
use crate::commit_queue::bisect::Bisection;
use crate::context::Context;
use crate::control::{loss, lost_offsets, pause, withdrawal};
use crate::deferral::{Deferral, DeferralChanges};
use crate::delivery::Settled;
use crate::dispatch::job_slots::SlotChanges;
use crate::dispatch::recovery;
use crate::lane::{self, LaneState, LaneTopicState};
use crate::ordering::state_write::{KeyWrites, NewestEffects};
use crate::ordering::stop_write;
use crate::ordering::{expiry, state_write};
use crate::output::Output;
use crate::prefix;
use crate::task::{Task, TaskPhase};
use crate::tasks::Tasks;
use crate::write;
use crate::write::{KeyValue, MAX_RECORDS};

/// What a broker accepts within a fraction of the shortest transaction timeout.
pub(super) const MAX_BYTES: usize = 32 << 20;

/// How much more a transaction may take. It starts above zero, so that one record always fits.
struct TransactionBudget {
    records: usize,
    bytes: usize,
}

impl TransactionBudget {
    fn take(&mut self, settled: &Settled) -> bool {
        let fits = self.records > 0 && self.bytes > 0;
        if fits {
            self.records = self.records.saturating_sub(1);
            self.bytes = self.bytes.saturating_sub(settled.write_bytes);
        }
        fits
    }
}

impl Committer {
    /// Begins a transaction, unless no task has anything to commit.
    pub(super) fn begin(&mut self, purpose: Purpose, tasks: &mut Tasks, cx: &mut Context<'_>) {
        let mut open = OpenTransaction {
            id: self.next_id,
            began_at: cx.now.mono,
            ..OpenTransaction::default()
        };
        let (partitions, probe) = match purpose {
            Purpose::Regular => (self.choose_tasks(tasks, cx.commit_queue), None),
            Purpose::Probe(partition, part, target) => {
                open.sources
                    .tried
                    .extend(cx.commit_queue.bisection.first_of(partition, part));
                (vec![partition], Some(target))
            }
            Purpose::Bisect => {
                open.sources.tried = cx.commit_queue.bisection.next_batch(tasks);
                let mut partitions: Vec<_> =
                    open.sources.tried.iter().map(|id| id.partition).collect();
                partitions.dedup();
                (partitions, None)
            }
        };

        let mut budget = TransactionBudget {
            records: MAX_RECORDS,
            bytes: self.max_bytes.min(cx.memory.transaction_limit()),
        };
        let mut last_with_records = None;
        let returns_limit = cx.memory.returns_limit() / tasks.len().max(1);
        let tails_limit = cx.memory.tails_limit() / tasks.len().max(1);
        for partition in partitions {
            let Some(task) = tasks.get_mut(partition) else {
                continue;
            };
            task.commit.sequence = task.commit.sequence.next();
            if let Some(tails) = task.order.tails_mut() {
                tails.set_limit(tails_limit);
            }
            if matches!(purpose, Purpose::Regular) {
                expiry::choose_tombstones(task, cx);
                task.returns
                    .choose_tombstones(returns_limit, cx.policy, cx.now.wall);
            }
            let scope = Scope::of(task, purpose);
            let bisection = &cx.commit_queue.bisection;
            let tried = &mut open.sources.tried;
            let mut counts = choose_records(task, purpose, scope, tried, bisection, &mut budget);
            if task.order.has_cross_lane_dependencies() {
                let was_fitted = fit_to_dependencies(task, &mut counts, tried, bisection);
                // Records that depend on each other are committed together, even beyond the budget.
                if !was_fitted
                    && last_with_records.is_none()
                    && counts.iter().all(|count| *count == 0)
                {
                    counts = smallest_group(task, scope, bisection);
                }
            }
            if counts.iter().any(|count| *count > 0) {
                last_with_records = Some(partition);
            }
            if let Some(plan) = plan_task(task, counts, scope, probe, cx) {
                if let Some(breach) = offset_check::before(&task.lanes, &plan) {
                    self.breaches.insert(partition, breach);
                    cx.outbox.mark_dirty(partition);
                    continue;
                }
                state_write::on_commit_planned(
                    &mut task.order,
                    &task.lanes,
                    plan.key_writes,
                    &plan.counts,
                    &cx.policy.order,
                    cx.now.wall,
                );
                open.tasks.push(plan);
            }
        }
        if open.tasks.is_empty() {
            // After a breach, the tasks that were not chosen still need their transaction.
            if self.breaches.is_empty() {
                cx.commit_queue.on_nothing_to_commit(tasks);
            }
            return;
        }
        // A task that found no room goes first in the next transaction.
        self.last_served = last_with_records.or(self.last_served);

        let transaction = self.encode(&mut open, probe, tasks, cx);
        self.on_begun(open, purpose, tasks, cx);
        cx.outbox.push(Output::Transact(Box::new(transaction)));
    }

    /// Makes `open` the open transaction, and notes that in its tasks and in the queue.
    fn on_begun(
        &mut self,
        open: OpenTransaction,
        purpose: Purpose,
        tasks: &mut Tasks,
        cx: &mut Context<'_>,
    ) {
        for plan in &open.tasks {
            if let Some(task) = tasks.get_mut(plan.id.partition) {
                task.dispatch.on_commit_begun(plan.mark.recovery);
                plan.job_slots.on_begun(&mut task.dispatch);
                for (lane, count) in task.lanes.iter_mut().zip(&plan.counts) {
                    lane.window.begin(*count);
                }
            }
            cx.outbox.mark_dirty(plan.id.partition);
        }
        match purpose {
            Purpose::Regular => cx.commit_queue.bisection.advance(),
            Purpose::Bisect => cx.commit_queue.bisection.yield_turn(),
            Purpose::Probe(partition, part, _) => {
                if let Some(task) = tasks.get_mut(partition) {
                    task.commit.backoffs.postpone(part, cx.now.mono);
                }
            }
        }
        cx.commit_queue
            .on_begun(open.tasks.iter().map(|task| task.id.partition), tasks);
        self.next_id = TransactionId(open.id.0.saturating_add(1));
        self.open = Some(open);
    }

    /// The tasks of a regular transaction, in round-robin order.
    fn choose_tasks(&mut self, tasks: &Tasks, queue: &CommitQueue) -> Vec<Partition> {
        let last = self.last_served.unwrap_or(Partition(i32::MIN));
        let (served, next): (Vec<_>, Vec<_>) =
            tasks.iter().partition(|task| task.partition <= last);
        let mut records = 0usize;
        let mut chosen = Vec::new();
        for task in next.into_iter().chain(served) {
            let ready = queue.ready_in(task);
            if task.phase != TaskPhase::Restoring
                && (ready > 0 || queue.is_requested(task.partition))
            {
                if records > 0 && records.saturating_add(ready) > MAX_RECORDS {
                    break;
                }
                records = records.saturating_add(ready);
                chosen.push(task.partition);
            }
        }
        self.last_served = chosen.last().copied();
        chosen
    }

    /// Produces the offsets and writes of a planned transaction, and notes in `open` where each
    /// write came from.
    fn encode(
        &mut self,
        open: &mut OpenTransaction,
        probe: Option<Target>,
        tasks: &Tasks,
        cx: &Context<'_>,
    ) -> Transaction {
        let planned = || {
            open.tasks
                .iter()
                .filter_map(|plan| Some((tasks.get(plan.id.partition)?, plan)))
        };
        let taken = planned().flat_map(|(task, plan)| lane::all_taken(&task.lanes, &plan.counts));
        let taken = write::in_settled_order(taken.collect());
        let newest = NewestEffects::of(&taken, &cx.policy.order);
        let mut writes = Vec::with_capacity(taken.len() + newest.count());
        let mut case_writes = Vec::new();
        let mut last_target = None;
        for settled in taken.iter().copied() {
            let partition = settled.id.partition;
            let part = settled.id.lane.part();
            let first = writes.len();
            let mut case = 0;
            open.bytes = open.bytes.saturating_add(settled.write_bytes);
            if settled.fate.changes_case(&settled.envelope)
                && let Some(task) = tasks.get(partition)
                && let Some(index) = task.control.cases()
            {
                let staged = open.cases.entry(partition).or_default();
                case =
                    case_writer::write(staged, index, &task.order, settled, cx, &mut case_writes);
                case_writes.extend(stop_write::write(&task.order, staged, settled, case, cx));
            }
            write::write_fate(
                settled,
                case,
                cx.policy,
                cx.now.wall,
                &mut self.packer,
                &mut writes,
            );
            writes.append(&mut case_writes);
            if cx.policy.consumer.is_some()
                && let Some(task) = tasks.get(partition)
            {
                writes.extend(task.returns.write_of(settled.id, cx.now.wall));
            }
            newest.write_record(settled, &cx.policy.order, cx.now.wall, &mut writes);
            open.sources.records.add(settled.id, writes.len());
            let targets = writes
                .iter()
                .skip(first)
                .map(|write| (write.target, partition, part));
            open.sources
                .targets
                .extend(targets.filter(|target| last_target.replace(*target) != Some(*target)));
        }

        let first = writes.len();
        let key_writes = open
            .tasks
            .iter()
            .map(|plan| (plan.id.partition, plan.key_writes));
        state_write::write_blockers(tasks, key_writes, &taken, cx, &mut writes);
        for (task, plan) in planned() {
            for (key, value) in state_entries(task, plan, cx) {
                writes.push(write::state_entry(
                    plan.id.partition,
                    key,
                    value,
                    cx.now.wall,
                ));
            }
        }
        let targets = writes
            .iter()
            .skip(first)
            .map(|write| (write.target, write.partition, Part::Records));
        open.sources.targets.extend(targets);

        let commits = planned().map(|(task, plan)| {
            // The offsets of the held lane belong to no topic.
            let offsets = plan
                .offsets
                .iter()
                .copied()
                .filter(|(lane, _)| *lane != Lane::Held);
            TaskCommit {
                partition: plan.id.partition,
                epoch: plan.id.epoch,
                offsets: offsets.collect(),
                mark: plan.mark,
                topics: task.commit.topic_ids.clone(),
                finished: plan.finished.fields().clone(),
                backlogged: plan.backlogged.clone(),
                tier_counts: plan.stored_tiers.clone(),
                summary: Some(summary(&task.lanes, &plan.counts, cx)),
            }
        });
        Transaction {
            id: open.id,
            tasks: commits.collect(),
            writes,
            records: taken.len(),
            probe,
        }
    }
}

/// The state entries of a task that belong to no single record.
fn state_entries(task: &Task, plan: &OpenTask, cx: &Context<'_>) -> Vec<KeyValue> {
    let mut entries = state_write::task_entries(&task.order, plan.key_writes, cx.now);
    if task.can_write_state() {
        withdrawal::add_tombstones(&task.control, &task.lanes, &plan.counts, cx, &mut entries);
    }
    let checkpoints = plan.checkpoints.iter();
    entries.extend(checkpoints.map(|checkpoint| checkpoint.entry(&task.commit, cx)));
    entries.extend(plan.finished.entries(cx.policy));
    if task.can_write_state() {
        entries.extend(task.returns.tombstones());
        entries.extend(
            task.order_change
                .iter()
                .flat_map(|change| change.tombstones()),
        );
    }
    entries.extend(loss::entry(&task.control, plan.stored_loss));
    entries.extend(plan.job_slots.entries());
    if !plan.deferrals.is_empty() {
        let source = SourceId::new(&cx.policy.source, task.commit.topic_id(Lane::Source));
        entries.extend(task.deferral.entries(&plan.deferrals, source));
    }
    entries
}

/// How many ready records of each lane fit into the budget and stay clear of untried suspects. The
/// lane that has waited longest goes first, or one with a backlog could fill every transaction.
fn choose_records(
    task: &Task,
    purpose: Purpose,
    scope: Scope,
    tried: &BTreeSet<DeliveryId>,
    bisection: &Bisection,
    budget: &mut TransactionBudget,
) -> Vec<usize> {
    let mut count = |lane: Lane, state: &LaneState| {
        if state.presence != LaneTopicState::Present || !scope.includes(lane.part()) {
            return 0;
        }
        let last_tried = tried
            .iter()
            .rev()
            .find(|id| **id == task.delivery_id(lane, id.offset));
        let end = match (last_tried, purpose) {
            (Some(id), _) => Some(id.offset.next()),
            (None, Purpose::Bisect) => return 0,
            (None, Purpose::Regular | Purpose::Probe(..)) => bisection.first_suspect(task, lane),
        };
        let fits = |settled: &&Settled| {
            end.is_none_or(|end| settled.id.offset < end) && budget.take(settled)
        };
        state.window.ready_records().take_while(fits).count()
    };
    let mut counts = vec![0; task.lanes.len()];
    let mut lanes: Vec<_> = task.lanes().zip(&mut counts).collect();
    lanes.sort_by_key(|((_, state), _)| {
        state
            .window
            .ready_records()
            .next()
            .map(|first| first.settle_seq)
    });
    for ((lane, state), taken) in lanes {
        *taken = count(lane, state);
    }
    counts
}

/// Makes `counts` closed under dependencies. A transaction that tries suspects adds what they
/// depend on, if it can; any other leaves the dependents out. Returns whether it tries suspects.
fn fit_to_dependencies(
    task: &Task,
    counts: &mut Vec<usize>,
    tried: &mut BTreeSet<DeliveryId>,
    bisection: &Bisection,
) -> bool {
    if tried.is_empty() {
        task.shrink_to_dependencies(counts);
        return false;
    }
    let Some(grown) = prefix::grow(&task.lanes, counts.clone()) else {
        task.shrink_to_dependencies(counts);
        return true;
    };
    *counts = grown;
    // Suspects that are taken along are tried too.
    for ((lane, state), count) in task.lanes().zip(counts.iter()) {
        if let Some(last) = state.window.last_of(*count) {
            tried.extend(bisection.suspects_through(task.delivery_id(lane, last)));
        }
    }
    true
}

/// The fewest records of a task that can be committed together.
fn smallest_group(task: &Task, scope: Scope, bisection: &Bisection) -> Vec<usize> {
    let limit = |(lane, state): (Lane, &LaneState)| {
        if state.presence == LaneTopicState::Present && scope.includes(lane.part()) {
            bisection.ready_before_suspects(task, lane, state)
        } else {
            0
        }
    };
    prefix::smallest(&task.lanes, &task.lanes().map(limit).collect::<Vec<_>>())
}

/// Plans a task's part of a transaction. Returns `None` if the task was only hinted and has nothing
/// to commit.
fn plan_task(
    task: &Task,
    counts: Vec<usize>,
    scope: Scope,
    probe: Option<Target>,
    cx: &mut Context<'_>,
) -> Option<OpenTask> {
    let checkpoints = checkpoint::plan(task, &counts, probe, cx);
    let key_writes = KeyWrites::plan(task, &counts);
    let deferrals = plan_deferrals(&task.deferral, &task.lanes, &counts, cx);
    let taken = scope
        .includes(Part::Records)
        .then(|| lane::all_taken(&task.lanes, &counts));
    let job_slots = SlotChanges::plan(task, taken, cx);
    let backlogged = task.deferral.backlogged_topics(cx.policy, cx.memory);
    let has_writes = !deferrals.is_empty()
        || backlogged != task.deferral.reported_topics
        || !job_slots.is_empty()
        || task.control.lost_uncopied().is_some()
        || counts.iter().any(|count| *count > 0)
        || key_writes.are_needed()
        || task.order.has_tombstones()
        || !checkpoints.is_empty();
    if cx.commit_queue.take_optional_request(task.partition)
        && !has_writes
        && probe.is_none()
        && !task.has_uncommitted_empty_offsets()
        && !recovery::needs_commit(task, cx)
    {
        return None;
    }
    let room = FINISHED_BYTES.saturating_sub(backlogged.to_string().len());
    let tiers = tier_counts::after(&task.tiers, &task.lanes, &counts, cx);
    let stored_tiers = tier_counts::positioned(&task.lanes, &counts, &tiers, room, cx);
    let room = room.saturating_sub(stored_tiers.encoded_len());
    let finished = FinishedPlan::new(task, &counts, &checkpoints, room, cx);
    let mut mark = mark_after(task, &counts, &finished, &deferrals, &job_slots, cx);
    let uncopied = task.control.lost_uncopied();
    if deferrals.lost() > 0 || uncopied.is_some() {
        let lost = deferrals.lost().saturating_add(uncopied.unwrap_or(0));
        mark.lost = Some(Lost::after(mark.lost, lost, cx.now.wall));
    }
    let stored_loss = loss::stored_after(task, mark.lost);
    // The next owner must find the copy of an acknowledged loss, to delete it.
    mark.has_entries |= stored_loss.is_some() && mark.lost.is_none();
    Some(OpenTask {
        id: task.id(),
        mark,
        deferrals,
        job_slots,
        offsets: offsets_after(&task.lanes, &counts, mark.resume, cx),
        finished,
        backlogged,
        tiers,
        stored_tiers,
        scope,
        checkpoints,
        key_writes,
        writes_marker: task.dispatch.needs_in_flight_marker(),
        accepts_repeats: lost_offsets::commits_acceptance(task, &counts),
        lost_uncopied: task.control.lost_uncopied(),
        stored_loss,
        lost: false,
        counts,
    })
}

fn plan_deferrals(
    deferral: &Deferral,
    lanes: &[LaneState],
    counts: &[usize],
    cx: &Context<'_>,
) -> DeferralChanges {
    let source = lanes.iter().zip(counts).next();
    let committed = source.map_or(Offset(0), |(lane, count)| lane.offset_after(*count));
    let taken = lane::all_taken(lanes, counts);
    deferral.plan(taken, committed, &cx.policy.order)
}

/// The offsets to commit: those that have moved, those that could expire, and always the source's.
fn offsets_after(
    lanes: &[LaneState],
    counts: &[usize],
    resume: ResumeState,
    cx: &Context<'_>,
) -> Vec<(Lane, Offset)> {
    let max_age = cx.policy.flow.recommit / 2;
    // Only the mark says that offsets are stale, and a tool that sets the source's offset erases it.
    let takes_new = resume != ResumeState::Stale;
    let offset = |((lane, state), count): ((Lane, &LaneState), &usize)| {
        let is_old = lane != Lane::Held
            && state
                .committed_at
                .map_or(takes_new, |at| cx.now.mono.since(at) >= max_age);
        let after = state.offset_after(*count);
        let is_needed = *count > 0 || after > state.committed || lane == Lane::Source || is_old;
        (state.presence == LaneTopicState::Present && is_needed).then_some((lane, after))
    };
    lane::enumerate(lanes)
        .zip(counts)
        .filter_map(offset)
        .collect()
}

fn mark_after(
    task: &Task,
    counts: &[usize],
    finished: &FinishedPlan,
    deferrals: &DeferralChanges,
    job_slots: &SlotChanges,
    cx: &Context<'_>,
) -> CommitMark {
    let resume = if lost_offsets::has_lost_offsets_after(task, counts) {
        ResumeState::Stale
    } else if cx.policy.order.holds() {
        ResumeState::Holding(task.order.held_after(lane::all_taken(&task.lanes, counts)))
    } else if let Some(change) = &task.order_change
        && let left @ 1.. = change.held_after(&task.lanes, counts)
    {
        ResumeState::Holding(left)
    } else {
        ResumeState::On
    };
    let change = task.order_change.as_ref();
    let has_unordered_retries = change.is_some_and(|change| change.has_unordered_retries);
    CommitMark {
        sequence: task.commit.sequence,
        writer: cx.writer,
        initial_partitions: task.commit.initial_partitions,
        topic: task.commit.topic_id(Lane::Source),
        paused: pause::is_paused_after(&task.control, &task.lanes, counts),
        has_withdrawals: task.control.has_withdrawals(),
        has_unordered_retries,
        // A tier that this worker does not read may have retries that no blocker lists.
        parking: if has_unordered_retries || task.order.has_unread_tier() {
            None
        } else {
            Parking::of(&cx.policy.order)
        },
        growth: task.growth(),
        order_epoch: task.order.tails().map(|tails| tails.epoch),
        lost: loss::lost_after(&task.control, &task.lanes, counts),
        recovery: recovery::info_after(task, counts, cx),
        resume,
        has_entries: finished.has_entries()
            || deferrals.has_entries()
            || job_slots.summary.is_some()
            || task.control.case_floor().is_some(),
        deferred: deferrals.summary(),
        jobs: job_slots.summary,
    }
}

fn summary(lanes: &[LaneState], counts: &[usize], cx: &Context<'_>) -> CommitSummary {
    let mut summary = CommitSummary::empty(cx.now.wall);
    let lanes = lanes.iter().zip(counts);
    let taken = lanes.flat_map(|(lane, count)| lane.window.ready_with_timestamps().take(*count));
    for (settled, in_lane) in taken {
        // A failover searches the input topic, where a copy has the time of the copy.
        let timestamp = match cx.policy.sources {
            Some(_) => in_lane,
            None => settled.envelope.origin_timestamp,
        };
        // A failover finds the records of the other lanes without a time.
        let due = match settled.id.lane {
            Lane::Source => Some(timestamp),
            Lane::Tier(_) => settled.due.or(Some(timestamp)),
            Lane::Control | Lane::Held | Lane::Replay => None,
        };
        summary.oldest_due = summary.oldest_due.into_iter().chain(due).min();
        summary.add_record(match settled.id.lane {
            Lane::Source => Some(settled.id.offset),
            Lane::Held | Lane::Replay | Lane::Tier(_) => {
                Some(input::offset(&settled.envelope)).filter(|offset| offset.0 >= 0)
            }
            Lane::Control => None,
        });
    }
    summary
}
