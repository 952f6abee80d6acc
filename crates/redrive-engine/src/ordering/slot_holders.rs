//! Lets a record that has a job slot get its key from an owner that waits for a slot.
//!
//! A record keeps its slot while it waits in a tier after an unknown outcome, and across a crash.
//! Another record of its key may take the key meanwhile. Each would then wait for what the other has.

use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::position::Lane;
use redrive_core::state::guard::KeyHash;

use super::write_ahead::{self, is_redelivery};
use super::{complete, start_next_for_key};
use crate::context::Context;
use crate::dispatch::{Dispatcher, job_slots};
use crate::task::Task;

pub(crate) fn unblock(task: &mut Task, dispatcher: &mut Dispatcher, cx: &mut Context<'_>) {
    let parks = cx.policy.order.parks();
    while let Some((owner, key, holder, holder_lane)) = find_blocked(task, cx) {
        let owner_lane = task.acts_as(owner);
        job_slots::stop_waiting(task, owner);
        if !may_pass(holder_lane, owner_lane, parks) {
            if let Some(stage) = task.stage_mut(owner)
                && let Some(completion) = job_slots::leave(stage, owner, cx)
            {
                complete(task, completion, dispatcher, cx);
            }
            continue;
        }
        write_ahead::on_yielded(task, key, owner, &cx.policy.order);
        let lane = task.lanes.get_mut(owner.lane.index());
        if let Some((queue, lane)) = task.order.active_keys.get_mut(&key).zip(lane) {
            let (first, later): (Vec<_>, Vec<_>) = queue
                .drain(..=holder)
                .partition(|(lane, _)| may_pass(*lane, owner_lane, parks));
            let moved = first.into_iter().chain([(owner.lane, owner.offset)]);
            moved
                .chain(later)
                .rev()
                .for_each(|queued| queue.push_front(queued));
            lane.window.enter_key_queue();
        }
        start_next_for_key(task, key, owner, dispatcher, cx);
    }
}

/// Whether a deferred record has a slot for which a retry or a replay waits that owns its key. It
/// must then join the key's queue.
pub(crate) fn takes_key(task: &Task, envelope: &Envelope, key: KeyHash) -> bool {
    task.dispatch.awaits_job_slot()
        && task.dispatch.has_job_slot(envelope)
        && task.dispatch.awaiting_job_slot().any(|owner| {
            task.waiting(owner)
                .is_some_and(|pending| pending.key == Some(key))
                && is_redelivery(task.acts_as(owner))
        })
}

/// An owner that waits for a slot, its key, and the index in the key's queue and the lane of a
/// slot's holder.
fn find_blocked(task: &Task, cx: &Context<'_>) -> Option<(DeliveryId, KeyHash, usize, Lane)> {
    let parks = cx.policy.order.parks();
    task.dispatch.awaiting_job_slot().find_map(|owner| {
        let owner_lane = task.acts_as(owner);
        let can_leave = is_redelivery(owner_lane) && !cx.policy.schedule.delays.is_empty();
        let key = task.waiting(owner)?.key?;
        let mut queue = task.order.active_keys.get(&key)?.iter().enumerate();
        let (holder, (lane, _)) = queue.find(|&(_, &(lane, offset))| {
            (can_leave || may_pass(lane, owner_lane, parks))
                && task
                    .waiting(task.delivery_id(lane, offset))
                    .is_some_and(|pending| task.dispatch.has_job_slot(&pending.envelope))
        })?;
        Some((owner, key, holder, *lane))
    })
}

/// Whether a record may pass the owner while that stays in memory. A redelivery goes to the first
/// tier instead, unless it would park the holder from there.
fn may_pass(lane: Lane, owner: Lane, parks: bool) -> bool {
    if is_redelivery(owner) {
        parks && lane != owner
    } else {
        is_redelivery(lane)
    }
}
