//! Decides whether a task has room for another record or call, within its own limits and those of
//! the worker.

use redrive_core::config::options::CommitOrder;
use redrive_core::record::position::{Lane, TierIndex};
use redrive_core::state::deferred::Section;
use redrive_core::worker::event::Part;

use crate::context::Context;
use crate::lane::ReadAhead;
use crate::prefix;
use crate::task::Task;
use crate::window::Window;

impl Task {
    /// Whether an active lane has room for one more record.
    pub(crate) fn can_admit(&self, lane: Lane, cx: &mut Context<'_>) -> bool {
        let Some(state) = self.lane(lane) else {
            return false;
        };
        // Otherwise each aborted try of a transaction would make room for another window.
        let is_below_limit = self
            .dispatch
            .most_uncommitted(self.commit_order, cx.policy)
            .is_none_or(|most| state.window.len() < most);
        // A poison pill must be committed before the next one crashes the process, because the
        // commit mark names only one.
        let is_first =
            lane == Lane::Control || state.window.is_empty() || self.needs_next_for_job_slot(lane);
        // The next record may be of a tenant whose turn it is.
        let looks_ahead = self.dispatch.looks_ahead(lane) || cx.policy.has_turns();
        (state.queued_calls < cx.records_per_call || looks_ahead)
            && (lane != Lane::Source || self.has_room_for_slot_waiter(lane, cx))
            && is_below_limit
            && (is_first || !self.dispatch.is_isolated())
            && self.free_window_slots(lane, cx) > 0
            && (is_first || cx.memory.has_room(self.partition))
    }

    /// Whether a deferred retry may have the job slot that a record waits for. It returns through the
    /// held lane.
    pub(crate) fn awaits_stored_retry(&self) -> bool {
        if !self.dispatch.awaits_job_slot() {
            return false;
        }
        let first = self.deferral.stored().iter_all().next();
        first.is_some_and(|first| Section::of(first.offset) == Section::Front)
    }

    /// Whether all admitted records of a lane wait for a job slot, which only a later one can free.
    fn needs_next_for_job_slot(&self, lane: Lane) -> bool {
        self.dispatch.awaits_job_slot()
            && (matches!(lane, Lane::Tier(_) | Lane::Replay)
                || lane == Lane::Held && self.awaits_stored_retry()
                || self.dispatch.searches_job_slot(lane))
            && self.lane(lane).is_some_and(|state| {
                state.window.len() == state.slot_waiters + state.window.behind_key()
            })
    }

    /// Whether one more record of a lane may wait for a job slot in memory. Enough of them wait to
    /// share a commit.
    pub(crate) fn has_room_for_slot_waiter(&self, lane: Lane, cx: &Context<'_>) -> bool {
        let most = (cx.policy.flow.window / 4).max(1);
        self.lane(lane)
            .is_none_or(|state| state.slot_waiters < most)
            || self.dispatch.searches_job_slot(lane)
    }

    /// Whether ready records leave their window slots before their transaction begins.
    pub(crate) fn read_ahead(&self, cx: &Context<'_>) -> ReadAhead {
        if self.may_await_dependencies() {
            ReadAhead::Denied
        } else {
            cx.commit_queue.read_ahead(cx.policy, cx.now.mono)
        }
    }

    /// How many more records a lane may have in flight. The source and the tiers each leave a
    /// quarter of the window to the other, so that neither slow new records nor slow retries stop
    /// the rest.
    pub(crate) fn free_window_slots(&self, lane: Lane, cx: &mut Context<'_>) -> usize {
        let window = *cx.window;
        let ahead = self.read_ahead(cx);
        let queued = match self.commit_order {
            CommitOrder::Key => cx.policy.out_of_order.queued,
            CommitOrder::Partition => 0,
        };
        let per_call = cx.records_per_call;
        // If the memory budget for queues is used up, queued records count against this lane's
        // slots only.
        let mut own_queue = self
            .lane(lane)
            .map_or(0, |state| state.queued(per_call).min(queued));
        if own_queue > 0 && cx.memory.has_room_for_queues(self.partition) {
            own_queue = 0;
        }
        let in_flight = |lane: Lane| {
            let state = self.lane(lane);
            state.map_or(0, |state| state.in_flight(ahead, queued, per_call))
        };
        let tiers = self
            .lanes
            .get(Lane::Tier(TierIndex(0)).index()..)
            .unwrap_or_default();
        let max_window_slots = if tiers.is_empty() {
            window
        } else {
            window.saturating_sub(window / 4)
        };
        let retries: usize = tiers
            .iter()
            .map(|state| state.in_flight(ahead, queued, per_call))
            .sum();
        // Released records count as retries.
        let held = in_flight(Lane::Held);
        // Replays count as retries too, and take at most a quarter of the window.
        let replays = in_flight(Lane::Replay);
        let most = if lane == Lane::Replay {
            (window / 4).max(1).saturating_sub(replays)
        } else {
            window
        };
        let source = in_flight(Lane::Source);
        let retries = retries.saturating_add(held).saturating_add(replays);
        let own = match lane {
            Lane::Source => source,
            Lane::Tier(_) | Lane::Held | Lane::Replay => retries,
            // Requests are few and call no handler.
            Lane::Control => return window.saturating_sub(in_flight(Lane::Control)),
        };
        window
            .saturating_sub(source.saturating_add(retries))
            .min(
                max_window_slots
                    .saturating_sub(own)
                    .saturating_sub(own_queue),
            )
            .min(most)
            .max(usize::from(
                self.needs_next_for_job_slot(lane) && self.dispatch.in_flight() == 0,
            ))
    }

    /// Whether calls wait for a commit. Queued records take no slots, so nothing else
    /// would limit their results while transactions fail.
    pub(crate) fn awaits_commit(&self, cx: &Context<'_>) -> bool {
        let windows = || self.lanes.iter().map(|lane| &lane.window);
        self.commit_order == CommitOrder::Key
            && (self.backoff(Part::Records).is_some()
                || cx.commit_queue.read_ahead(cx.policy, cx.now.mono) == ReadAhead::Denied)
            && self.lanes.iter().any(|lane| lane.queued(cx.records_per_call) > 0)
            && windows().map(Window::ready).sum::<usize>() >= *cx.window
            // The commit may need the call of a record that is evaluated again.
            && !(self.order.has_cross_lane_dependencies() && prefix::awaits_open_record(&self.lanes))
    }
}
