//! Runs the [check](crate::state::ordering::held::orphans) for retries that keys wait for and that
//! were deleted from their tier.

use std::time::Duration;

use redrive_core::record::position::Lane;
use redrive_core::state::deferred::Section;
use redrive_core::worker::event::Report;
use redrive_core::worker::read::EndLookup;

use crate::context::Context;
use crate::lane::{self, LaneState, LaneTopicState};
use crate::outbox::Timer;
use crate::output::Output;
use crate::task::Task;

/// The shortest time between two checks. Each goes over all blocked keys, and makes one request for
/// each tier.
const INTERVAL: Duration = Duration::from_secs(60);

/// Starts a check if any key waits for a retry.
pub(crate) fn start(task: &mut Task, cx: &mut Context<'_>) {
    let Some(store) = task.order.store.as_deref_mut() else {
        return;
    };
    store.orphan_timer_set = false;
    // The copy of a record that is being withdrawn may be written after the end offsets that are
    // read now.
    if !store.has_unread_tier
        && !task.control.has_uncommitted_withdrawal()
        && store
            .held
            .start_orphan_check(|key| task.deferral.has_key_in(key, Section::Front))
    {
        for (lane, _) in
            retry_lanes(&task.lanes).filter(|(_, state)| state.presence == LaneTopicState::Present)
        {
            cx.outbox.push(Output::FindEnd(EndLookup {
                partition: task.partition,
                epoch: task.epoch,
                lane,
            }));
        }
    }
    cx.outbox.mark_dirty(task.partition);
}

/// Finishes a check whose tiers are read, has its corrections committed, and schedules the next.
pub(super) fn advance(task: &mut Task, cx: &mut Context<'_>) {
    if !task.is_active(Lane::Held) {
        return;
    }
    let partition = task.partition;
    let check = task
        .order
        .store
        .as_deref()
        .and_then(|store| store.held.orphan_check.as_ref());
    let is_finished = check.is_some_and(|check| {
        retry_lanes(&task.lanes).all(|(lane, state)| match state.presence {
            LaneTopicState::Present => check
                .ends
                .get(&lane)
                .is_some_and(|end| state.committed >= *end),
            LaneTopicState::Absent => !cx.policy.requires(lane),
        })
    });
    let Some(store) = task.order.store.as_deref_mut() else {
        return;
    };
    if is_finished {
        let window = task.lanes.iter().flat_map(|lane| lane.window.iter());
        let origins = store
            .held
            .finish_orphan_check(window.filter_map(|entry| entry.stage.settled()), |key| {
                cx.policy.order.is_strict() && !store.stops.contains(key)
            });
        if !origins.is_empty() {
            cx.outbox
                .report(Report::RetriesMissing { partition, origins });
        }
    }
    if store.held.outdated().len() > 0 {
        cx.commit_queue.request_if_changed(partition);
    }
    if !store.orphan_timer_set && store.held.has_keys() {
        store.orphan_timer_set = true;
        cx.outbox
            .set_timer(cx.now.mono.plus(INTERVAL), Timer::OrphanCheck(task.id()));
    }
}

/// The lanes that can hold a retry. An expedited one is on the replay lane.
fn retry_lanes(lanes: &[LaneState]) -> impl Iterator<Item = (Lane, &LaneState)> {
    lane::enumerate(lanes).filter(|(lane, _)| matches!(lane, Lane::Replay | Lane::Tier(_)))
}
