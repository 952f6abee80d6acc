//! Starts a task from the offsets and the state that were read from Kafka.

use redrive_core::config::options::CommitOrder;
use redrive_core::record::position::{Epoch, Lane, Offset, Partition};
use redrive_core::state::deferred::RestoredDeferrals;
use redrive_core::time::Monotonic;
use redrive_core::worker::event::{LaneStart, Report, Restored};
use redrive_core::worker::invariant::Invariant;
use redrive_core::worker::read::CaseLoad;

use crate::commit;
use crate::commit::{checkpoint, finished};
use crate::context::Context;
use crate::control::{loss, lost_offsets, pause, withdrawal};
use crate::deferral::Deferral;
use crate::dispatch::Dispatcher;
use crate::lane::{CrashSuspects, LaneState};
use crate::ordering::{backlog, expiry, gap, orphan_check};
use crate::output::Output;
use crate::state::tier_tally::TierTally;
use crate::task::TaskPhase;
use crate::tasks::Tasks;

mod held_move;
pub(crate) mod order_change;
mod retry_scan;

/// Passes the restored state to the components. Returns `None` if the task cannot start from it.
pub(crate) fn start(
    tasks: &mut Tasks,
    partition: Partition,
    epoch: Epoch,
    mut found: Restored,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) -> Option<()> {
    let task = tasks.current(partition, epoch)?;
    if task.phase != TaskPhase::Restoring {
        return None;
    }
    if cx.policy.order.keeps_state() && found.keys.is_none() {
        let detail = format!("task {partition} was restored without what is known of its keys");
        cx.outbox.breach(Invariant::VERSION_NEVER_DECREASES, detail);
        return None;
    }
    task.commit.restore(&found);
    task.control.set_case_floor(found.case_floor);
    task.returns.restore(std::mem::take(&mut found.returns));
    let deferrals = std::mem::take(&mut *found.finished.deferrals);
    loss::restore(task, &found, deferrals.lost, cx);
    if !deferrals.records.is_empty() && found.mark.is_none() {
        // Another client has overwritten the offset metadata, where readers look for their count.
        task.commit.invalidate_mark();
        cx.commit_queue.require(partition);
    }
    task.deferral = restore_deferrals(partition, deferrals, cx);
    for tenant in std::mem::take(&mut found.inherited_tenant_pauses) {
        task.deferral.pause(tenant);
    }
    task.source_limit.placement = found.take_placement();
    let has_moved_keys = found.keys.as_ref().is_some_and(|keys| keys.has_grown);
    let leftovers = held_move::take_leftovers(&mut found, &cx.policy.order);
    if let Some(mut keys) = found.keys.take() {
        let failing = std::mem::take(&mut keys.failing);
        let backlogs = backlog::unfinished(&keys);
        let first_deferred = task
            .deferral
            .stored()
            .iter()
            .next()
            .map(|record| record.offset);
        task.order
            .restore(*keys, &found, first_deferred, cx.policy, cx.now.wall);
        backlog::restore(task, &backlogs);
        dispatcher.restore_failing_keys(task, failing);
    }
    if task.order.has_obsolete_entries() {
        cx.commit_queue.request_if_changed(partition);
    }
    if task.order.has_new_base() {
        // With the old checkpoint, the next owner would raise the base again.
        task.commit.request_checkpoint();
    }
    if cx.policy.most_in_doubt().is_some() {
        // The in-flight marker expires with the offsets. Without a checkpoint from before the first
        // call, the task could then look new, and nothing would be verified.
        task.commit.request_checkpoint();
    }
    task.lanes = lanes_of(&found, cx.policy.commit_order, cx.now.mono);
    task.tiers = TierTally::restore(std::mem::take(&mut found.tier_counts));
    finished::restore(task, std::mem::take(&mut found.finished), cx);
    let has_changed = found.mark.is_some_and(|mark| mark.growth != task.growth());
    if task.source_limit.placement.is_some() && (has_moved_keys || has_changed) {
        // The leader of the rounds waits for both.
        task.commit.request_checkpoint();
        task.commit.invalidate_mark();
        cx.commit_queue.require(partition);
    }
    commit::schedule_recommit(task.id(), cx);
    pause::restore(task, &mut found, cx);
    dispatcher.restore_task(task, &mut found, cx);
    withdrawal::restore(&mut task.control, std::mem::take(&mut found.withdrawn), cx);
    cx.outbox
        .push(Output::LoadCases(CaseLoad { partition, epoch }));

    order_change::begin(task, leftovers, &found, cx);
    let ranges = lost_offsets::restore(&mut task.control, partition, &found.lanes, cx.policy);
    let is_committed =
        |lane: &LaneStart| matches!(lane, LaneStart::Committed(_) | LaneStart::Absent);
    if !ranges.is_empty() {
        // Only the control lane is read until an operator accepts that these may be handled again.
        open(tasks, partition, dispatcher, cx);
        cx.outbox.report(Report::Stale { partition, ranges });
    } else if found.lanes.iter().all(is_committed) {
        open(tasks, partition, dispatcher, cx);
    } else {
        // A lane has no committed offset. Its start offset is committed before anything is fetched.
        task.phase = TaskPhase::Starting;
        task.commit.request_checkpoint();
        cx.commit_queue.require(partition);
    }
    Some(())
}

/// Opens the lanes of a task, which changes the worker's share of the limits. During a change of its
/// order, it takes the next step of that instead, and is called again after each commit.
pub(crate) fn open(
    tasks: &mut Tasks,
    partition: Partition,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    let Some(task) = tasks.get_mut(partition) else {
        return;
    };
    if !order_change::advance(task, cx) {
        task.phase = TaskPhase::Starting;
        return;
    }
    task.phase = TaskPhase::Running;
    if !task.control.has_lost_offsets() {
        task.commit.mark_started();
    }
    let topics = task.lanes().filter(|(lane, _)| *lane != Lane::Held);
    let lanes = topics
        .map(|(lane, state)| (lane, state.committed))
        .collect();
    cx.outbox.push(Output::Open {
        partition,
        epoch: task.epoch,
        lanes,
    });
    cx.outbox.mark_dirty(partition);
    expiry::schedule_first_scan(task.id(), cx);
    gap::update_clock(task, cx);
    orphan_check::start(task, cx);
    checkpoint::schedule(task, cx);
    dispatcher.rescale_limits(tasks, cx.now.mono);
}

fn restore_deferrals(
    partition: Partition,
    found: RestoredDeferrals,
    cx: &mut Context<'_>,
) -> Deferral {
    cx.memory.resize_deferred(0, found.records.bytes());
    // Without `tenants`, the deferred records are handled and nothing stays paused.
    let resumed = cx.policy.tenants.is_none().then(|| found.paused.clone());
    let mut deferral = Deferral::restore(found, cx.now.wall);
    for tenant in resumed.iter().flatten() {
        deferral.resume(tenant);
    }
    if deferral.needs_commit() || !deferral.reported_topics.is_empty() {
        cx.commit_queue.request_if_changed(partition);
    }
    deferral
}

fn lanes_of(found: &Restored, order: CommitOrder, now: Monotonic) -> Vec<LaneState> {
    let state = |start: &LaneStart| match *start {
        LaneStart::Committed(offset) => LaneState::new(offset, Some(now), order),
        LaneStart::Fresh(offset) | LaneStart::Stale { from: offset, .. } => {
            LaneState::new(offset, None, order)
        }
        LaneStart::Absent => LaneState::absent(order),
    };
    let mut lanes: Vec<LaneState> = found.lanes.iter().map(state).collect();
    let is_fresh = matches!(found.lanes.first(), Some(LaneStart::Fresh(_)));
    let had_owner = !is_fresh || found.mark.is_some() || found.is_mark_missing;
    for (lane, end) in lanes.iter_mut().zip(&found.ends) {
        lane.initial_end = *end;
        lane.had_owner = had_owner;
    }
    // The held lane has no topic.
    let mut held = LaneState::new(Offset(0), Some(now), order);
    if had_owner {
        for lane in &mut lanes {
            lane.crash_suspects = CrashSuspects::Before(lane.initial_end);
        }
        held.crash_suspects = CrashSuspects::All;
    }
    lanes.insert(Lane::Held.index().min(lanes.len()), held);
    lanes
}
