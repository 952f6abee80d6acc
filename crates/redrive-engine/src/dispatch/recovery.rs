//! Keeps the recovery data in the commit mark ahead of the handler calls.
//!
//! The data tells the next owner how often the task was started without progress, and which records
//! may have been executed. A [`InFlightMarker`] is the in-flight marker that says this owner calls the
//! handler.

use std::time::Duration;

use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::Policy;
use redrive_core::record::position::Lane;
use redrive_core::state::recovery::{CrashSuspicion, InFlightMarker, RecoveryInfo};
use redrive_core::time::Monotonic;
use redrive_core::worker::event::{LaneStart, Report, Restored};

use crate::context::Context;
use crate::lane::LaneState;
use crate::state::dispatch::{CRASH_LOOP, DispatchState};
use crate::task::Task;
use crate::window::WindowEntry;

/// How long a process must outlive a task's first progress to reset the count of starts. The poison
/// pill can be anywhere in what the previous owner left uncommitted, which is a few transactions.
const RESET_AFTER: Duration = Duration::from_secs(10);

/// Whether the commit mark must be committed even if nothing else is.
pub(crate) fn needs_commit(task: &Task, cx: &Context<'_>) -> bool {
    let writes_marker = task.dispatch.needs_in_flight_marker()
        && task.is_running()
        && requires_marker(&task.dispatch, cx.policy);
    task.commit.has_started()
        && (writes_marker || info_after(task, &[], cx) != task.dispatch.recovery.committed)
}

/// The recovery data for a transaction that takes `counts` records of the lanes.
pub(crate) fn info_after(task: &Task, counts: &[usize], cx: &Context<'_>) -> RecoveryInfo {
    let state = &task.dispatch.recovery;
    let has_marker = state.in_flight_marker != InFlightMarker::None;
    let is_ending = task.is_revoking() || task.control.is_closing();
    let ends_cleanly = is_ending && task.dispatch.in_flight() == 0;
    let mut info = RecoveryInfo {
        suspect: state.suspect,
        outage: state.outage,
        ..state.inherited
    };
    // A rebalance proves nothing: processes that crash in turn cause many of them.
    if state.crash_suspicion == CrashSuspicion::Clear
        || task.is_worker_shutting_down && ends_cleanly
    {
        info.starts = 0;
        info.crash_evidence = None;
    } else if has_marker && !ends_cleanly {
        // An owner that crashes after it has reset the count leaves no trace.
        let earlier = info.starts.max(state.follows_owner.into());
        info.starts = earlier.saturating_add(1);
        // Isolation is slow, so only a start without progress leads to it.
        if let (Some(_), Some(limit)) = (state.progressed_at, cx.policy.failure.crash_limit) {
            info.starts = info.starts.min(limit.saturating_sub(1));
        }
    }

    let Some(most) = cx.policy.most_in_doubt() else {
        return info;
    };
    let lanes = || {
        let lanes = task.lanes().filter(|(lane, _)| *lane != Lane::Control);
        lanes.map(|(lane, state)| (state, counts.get(lane.index()).copied().unwrap_or(0)))
    };
    let has_inherited_left = |(lane, count): (&LaneState, usize)| {
        let next = lane.offset_after(count);
        next < lane.maybe_executed_end || lane.is_inherited(count, next, info.in_doubt_count)
    };
    if info.in_doubt_count > 0 && !lanes().any(has_inherited_left) {
        info.in_doubt_count = 0;
    }
    let was_called = |entry: &WindowEntry| {
        entry
            .stage
            .waiting()
            .is_none_or(|pending| pending.envelope.life.in_doubt)
    };
    let has_called_left =
        || lanes().any(|(lane, count)| lane.window.iter().skip(count).any(was_called));
    if has_marker && (!task.is_revoking() || has_called_left()) {
        // Records behind a hot key extend the range. It changes in steps, since each change is
        // committed.
        let window = (*cx.window).max(1);
        let reach = |(lane, count): (&LaneState, usize)| {
            let queued = lane.window.behind_key() / window * window;
            (window * 2 + queued).max(lane.window.len().saturating_sub(count))
        };
        let reach = if task.commit_order == CommitOrder::Key {
            lanes().map(reach).max()
        } else {
            None
        };
        info.in_doubt_count = info.in_doubt_count.max(reach.unwrap_or(most));
    }
    info
}

pub(super) fn restore(task: &mut Task, found: &Restored, cx: &mut Context<'_>) {
    let state = &mut task.dispatch.recovery;
    let previous = found.mark.map(|mark| mark.recovery).unwrap_or_default();
    let mut inherited = RecoveryInfo::default();
    if cx.policy.most_in_doubt().is_some() {
        let has_lost_offsets = found
            .lanes
            .iter()
            .any(|lane| matches!(lane, LaneStart::Stale { .. }));
        // Another client may have set the offsets back by any distance, even before the first checkpoint.
        let is_given =
            found.mark.is_none() && matches!(found.lanes.first(), Some(LaneStart::Committed(_)));
        let is_position_unknown = has_lost_offsets || found.is_mark_missing || is_given;
        inherited.in_doubt_count = if is_position_unknown {
            usize::MAX
        } else {
            previous.in_doubt_count
        };
        // Any record that is held or deferred now may have been released.
        let deferred = task.deferral.stored().iter().next_back();
        let finished = task.lanes.first().and_then(|source| source.finished.end());
        let source_end = if is_position_unknown {
            found.ends.first().copied()
        } else {
            None
        };
        let all = source_end.or(found.lanes.first().map(|source| source.offset()));
        let held = if inherited.in_doubt_count > 0 {
            all.max(finished)
                .max(deferred.map(|last| last.offset.next()))
                .max(previous.in_doubt_held_end)
        } else {
            previous.in_doubt_held_end
        };
        if cx.policy.order.holds() || !task.deferral.stored().is_empty() {
            inherited.in_doubt_held_end = held;
        }
    }
    if let Some(limit) = cx.policy.failure.crash_limit {
        inherited.starts = previous.starts;
        // That owner may have shut down gracefully, and one crash must not reach a limit of 2.
        state.follows_owner = found.mark.is_some() && limit > CRASH_LOOP;
        state.crash_suspicion = CrashSuspicion::Unknown;
        if previous.starts >= limit {
            inherited.crash_evidence = previous.evidence_after();
            state.crash_suspicion = CrashSuspicion::Isolating;
            state.verify_crashes_process =
                previous.suspect.is_some() && previous.crash_evidence == inherited.crash_evidence;
            cx.outbox.report(Report::CrashIsolationStarted {
                partition: task.partition,
                starts: inherited.starts,
                evidence: inherited.crash_evidence,
            });
        }
    }
    state.inherited = inherited;
    state.committed = previous;
}

/// Whether records of a task may go to the handler alongside others.
pub(super) fn may_call(task: &Task, cx: &Context<'_>) -> bool {
    task.can_call()
        && !task.dispatch.is_isolated()
        && !awaits_marker(&task.dispatch, cx)
        && !task.awaits_commit(cx)
}

/// Checks whether a task has made progress, and requests a commit if its mark must change.
pub(super) fn update(task: &mut Task, cx: &mut Context<'_>) {
    if !task.commit.has_started() {
        return;
    }
    let partition = task.partition;
    let now = cx.now.mono;
    if task.dispatch.recovery.crash_suspicion == CrashSuspicion::Unknown
        && task.dispatch.recovery.progressed_at.is_none()
        && has_committed_past_inherited(task, 1, now)
    {
        task.dispatch.recovery.progressed_at = Some(now);
    }
    let state = &task.dispatch.recovery;
    let is_cleared = match state.crash_suspicion {
        CrashSuspicion::Clear => false,
        // Below a limit of 1 there is no count to keep.
        CrashSuspicion::Unknown => state.progressed_at.is_some_and(|at| {
            cx.policy.failure.crash_limit == Some(1)
                || now.since(at) >= RESET_AFTER
                || has_committed_past_inherited(task, usize::MAX, now)
        }),
        CrashSuspicion::Isolating => {
            state.suspect.is_none()
                && has_committed_past_inherited(task, cx.policy.flow.window, now)
        }
    };
    if is_cleared
        && std::mem::take(&mut task.dispatch.recovery.crash_suspicion) == CrashSuspicion::Isolating
    {
        cx.outbox.report(Report::CrashIsolationEnded { partition });
        cx.outbox.mark_dirty(partition);
    }
    // A call that a revocation cuts off is no evidence of a crash.
    if !task.is_running() || !task.can_call() && task.dispatch.in_flight() == 0 {
        task.dispatch.recovery.suspect = None;
    }
    let has_waiting = !task.dispatch.queued.is_empty() || !task.dispatch.suspended.is_empty();
    if has_waiting && task.can_call() && awaits_marker(&task.dispatch, cx) {
        task.dispatch.recovery.in_flight_marker = InFlightMarker::Needed;
    }
    if needs_commit(task, cx) {
        cx.commit_queue.request_if_changed(partition);
    }
}

/// With `verify`, a marker lasts for only a part of the session timeout. Otherwise a worker that was
/// frozen or has lost its brokers would execute what the next owner has applied meanwhile.
fn awaits_marker(dispatch: &DispatchState, cx: &Context<'_>) -> bool {
    let state = &dispatch.recovery;
    match state.in_flight_marker {
        InFlightMarker::None | InFlightMarker::Needed => requires_marker(dispatch, cx.policy),
        InFlightMarker::Committed => {
            cx.policy.verifies()
                && cx.now.mono.since(state.last_commit_began_at) > cx.policy.flow.revoke
        }
    }
}

/// Whether the next owner would have to know that this one has called the handler.
fn requires_marker(dispatch: &DispatchState, policy: &Policy) -> bool {
    policy.verifies() || dispatch.recovery.crash_suspicion != CrashSuspicion::Clear
}

/// Whether each lane has committed this many records under this owner, or all that could have
/// crashed an earlier one. Progress in one lane alone would hide a poison pill at the head of
/// another forever.
fn has_committed_past_inherited(task: &Task, records: usize, now: Monotonic) -> bool {
    let has_no_more = |lane: Lane, state: &LaneState| {
        let is_empty = state.window.is_empty();
        match lane {
            Lane::Control => true,
            Lane::Held => {
                is_empty
                    && task.order.has_nothing_to_release()
                    && task.deferral.has_nothing_to_admit()
            }
            Lane::Source => state.has_caught_up(0) || is_empty && task.is_at_held_limit(),
            // A replay that waits for the source can still be the poison pill.
            Lane::Replay => state.has_caught_up(0),
            Lane::Tier(_) => {
                state.has_caught_up(0) || is_empty && state.delayed_until(now).is_some()
            }
        }
    };
    task.lanes().all(|(lane, state)| {
        state.has_committed_past_inherited(records) || has_no_more(lane, state)
    })
}
