//! Lets a record that has a job slot get its key from an owner that waits for a slot.
//!
//! A record keeps its slot while it waits in a tier after an unknown outcome, and across a crash.
//! Another record of its key may take the key meanwhile. Each would then wait for what the other has.

use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::Lane;
use redrive_core::state::guard::KeyHash;

use super::{complete, start_next_for_key};
use crate::context::Context;
use crate::dispatch::{Dispatcher, job_slots};
use crate::task::Task;

pub(crate) fn unblock(task: &mut Task, dispatcher: &mut Dispatcher, cx: &mut Context<'_>) {
    while let Some((owner, key, holder)) = find_blocked(task, cx) {
        job_slots::stop_waiting(task, owner);
        if is_redelivery(owner.lane) {
            // The holder may be later in the same lane, where it must not pass.
            if let Some(completion) = job_slots::leave(task, owner, cx) {
                complete(task, completion, dispatcher, cx);
            }
            continue;
        }
        let lane = task.lanes.get_mut(owner.lane.index());
        if let Some((queue, lane)) = task.order.active_keys.get_mut(&key).zip(lane) {
            // The redeliveries up to the holder go first, in their order.
            let (first, later): (Vec<_>, Vec<_>) =
                queue.drain(..=holder).partition(|it| is_redelivery(it.0));
            let moved = first.into_iter().chain([(owner.lane, owner.offset)]);
            moved.chain(later).rev().for_each(|it| queue.push_front(it));
            lane.window.enter_key_queue();
        }
        start_next_for_key(task, key, owner, dispatcher, cx);
    }
}

/// An owner that waits for a slot, its key, and the index of a slot's holder in the key's queue.
fn find_blocked(task: &Task, cx: &Context<'_>) -> Option<(DeliveryId, KeyHash, usize)> {
    task.dispatch.awaiting_job_slot().find_map(|owner| {
        // Stored state depends on the order of admission.
        let can_yield = match is_redelivery(owner.lane) {
            true => !cx.policy.schedule.delays.is_empty(),
            false => task.order.store.is_none(),
        };
        let key = task.waiting(owner)?.key.filter(|_| can_yield)?;
        let mut queue = task.order.active_keys.get(&key)?.iter();
        let holder = queue.position(|&(lane, offset)| {
            (is_redelivery(lane) || is_redelivery(owner.lane))
                && (task.waiting(task.delivery_id(lane, offset)))
                    .is_some_and(|it| task.dispatch.has_job_slot(&it.envelope))
        })?;
        Some((owner, key, holder))
    })
}

const fn is_redelivery(lane: Lane) -> bool {
    matches!(lane, Lane::Tier(_) | Lane::Replay)
}
