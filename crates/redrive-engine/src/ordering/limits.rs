//! Keeps the blocked keys and held records of a worker within their limits.
//!
//! Each step counts only the task that has changed. The others are visited only when the worker
//! crosses a limit, or its number of tasks changes.
//!
//! At a limit, only sources pause. Retries, releases, replays and requests continue, and free the room.

use redrive_core::record::position::{Lane, Partition};
use redrive_core::time::Monotonic;
use redrive_core::worker::event::Report;

use crate::context::Context;
use crate::deferral::Deferral;
use crate::memory::{HoldLimits, KeyUse};
use crate::outbox::Timer;
use crate::state::ordering::store::KeyStore;
use crate::task::Task;
use crate::tasks::Tasks;

/// Tasks that have next to nothing blocked continue at a limit, so that one partition cannot stop all
/// others. Together they can exceed the limit by this part of it.
const SPARE_DIVISOR: usize = 16;

/// Counts the keys of a task that has changed, evicts held records beyond the memory budget, and pauses
/// or resumes sources. Returns the bytes of held records that one task may keep in memory.
pub(crate) fn enforce(tasks: &mut Tasks, changed: Partition, cx: &mut Context<'_>) -> usize {
    let bounds = cx.policy.order.held;
    let task_count = tasks.len().max(1);
    let cached_per_task = bounds.bytes.min(cx.memory.held_limit()) / task_count;
    if !cx.policy.order.holds() {
        return cached_per_task;
    }
    let Some(task) = tasks.get_mut(changed) else {
        return cached_per_task;
    };
    if let Some(store) = task.order.store.as_deref_mut() {
        count(store, &task.deferral, cx);
    }
    let limits = HoldLimits {
        task_count,
        cached_per_task,
        has_ample_memory: !cx.memory.are_keys_half_full(),
        is_out_of_memory: cx.memory.are_keys_full(),
        has_most_records: !cx.policy.order.is_strict()
            && cx.memory.keys().records >= bounds.per_worker,
        can_defer: cx.policy.defers_overflow() && cx.memory.has_room_for_deferred(),
    };
    if cx.memory.applied_limits.replace(limits) == Some(limits) {
        apply(task, limits, cx);
    } else {
        tasks.iter_mut().for_each(|task| apply(task, limits, cx));
    }
    cached_per_task
}

/// A task was removed, which may have made room for the keys of the others.
pub(crate) fn on_removed(removed: &Task, tasks: &Tasks, cx: &mut Context<'_>) {
    if let Some(store) = &removed.order.store {
        cx.memory.resize_keys(store.counted, KeyUse::default());
    }
    let is_limited = |task: &&Task| {
        let store = task.order.store.as_ref();
        store.is_some_and(|store| store.worker_is_full || store.is_at_limit)
    };
    for task in tasks.iter().filter(is_limited) {
        let timer = Timer::LaneDue(task.id(), Lane::Held);
        cx.outbox.set_timer(Monotonic::default(), timer);
    }
}

fn count(store: &mut KeyStore, deferral: &Deferral, cx: &mut Context<'_>) {
    let mut used = store.key_use();
    used.bytes += deferral.parked_bytes();
    let before = std::mem::replace(&mut store.counted, used);
    cx.memory.resize_keys(before, used);
}

fn apply(task: &mut Task, limits: HoldLimits, cx: &mut Context<'_>) {
    let partition = task.partition;
    let Some(store) = task.order.store.as_deref_mut() else {
        return;
    };
    store.held.cache.trim(limits.cached_per_task);
    store.held.set_slack(if limits.has_ample_memory {
        limits.cached_per_task
    } else {
        0
    });
    count(store, &task.deferral, cx);
    let spare = |limit: usize| limit / SPARE_DIVISOR / limits.task_count;
    let own = store.counted;
    // A contiguous guard keeps reading, because the missing versions may still arrive.
    let can_pause = store.mode.parks();
    // A backlog that was given up takes memory until its deferred records are read, which a pause prevents.
    let needs_source = store.held.has_only_given_up() && store.stops.is_empty();
    let lacks_memory = can_pause
        && !needs_source
        && limits.is_out_of_memory
        && own.bytes > spare(cx.memory.keys_limit());
    let holds_too_many = store.held.is_full()
        || limits.has_most_records && own.records > spare(cx.policy.order.held.per_worker);
    let is_at_limit = lacks_memory || can_pause && holds_too_many && !limits.can_defer;
    let worker_is_full = limits.is_out_of_memory || limits.has_most_records;

    let before = (store.worker_is_full, store.is_at_limit, store.lacks_memory);
    if before == (worker_is_full, is_at_limit, lacks_memory) {
        return;
    }
    cx.outbox.mark_dirty(partition);
    store.worker_is_full = worker_is_full;
    if std::mem::replace(&mut store.lacks_memory, lacks_memory) && !lacks_memory {
        task.deferral.mark_all_for_check();
    }
    if std::mem::replace(&mut store.is_at_limit, is_at_limit) != is_at_limit {
        cx.outbox.report(if is_at_limit {
            Report::HeldLimitReached { partition }
        } else {
            Report::HeldLimitCleared { partition }
        });
    }
}
