//! Times out the version gaps before held records, and runs the clock that measures them.

use redrive_core::config::policy::OrderMode;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::guard::Version;
use redrive_core::worker::read::EndLookup;

use crate::context::Context;
use crate::delivery::TaskId;
use crate::lane::CHECKPOINT_INTERVAL;
use crate::outbox::Timer;
use crate::output::Output;
use crate::state::ordering::store::KeyStore;
use crate::task::Task;
use crate::tasks::Tasks;

/// Starts or stops the gap clock. It runs only while the task can process records.
pub(crate) fn update_clock(task: &mut Task, cx: &mut Context<'_>) {
    let awaits_keys = task.source_limit.hides_records();
    let runs = task.is_active(Lane::Held) && !*cx.is_blocked_by_breaker && !awaits_keys;
    let can_save = task.can_write_state();
    let id = task.id();
    if let Some(store) = task.order.store.as_deref_mut()
        && store.clock.set_running(runs, cx.now.mono)
    {
        store.gap_timer_at = None;
        store.needs_clock_save = !runs && can_save && store.held.gaps.first_due().is_some();
        if store.needs_clock_save {
            cx.commit_queue.request_if_changed(task.partition);
        }
        set_timers(store, id, cx);
    }
}

/// Starts or stops every task's gap clock after the circuit breaker blocks or unblocks calls.
pub(crate) fn update_all_clocks(tasks: &mut Tasks, cx: &mut Context<'_>) {
    for task in tasks.iter_mut() {
        update_clock(task, cx);
        cx.outbox.mark_dirty(task.partition);
    }
}

pub(crate) fn on_timer(task: &mut Task, cx: &mut Context<'_>) {
    if let Some(store) = task.order.store.as_deref_mut() {
        store.gap_timer_at = None;
    }
    cx.outbox.mark_dirty(task.partition);
}

/// Requests a commit of the gap clock if a version gap is open.
pub(crate) fn on_save_timer(task: &mut Task, cx: &mut Context<'_>) {
    let id = task.id();
    let Some(store) = task.order.store.as_deref_mut() else {
        return;
    };
    store.clock_timer_set = false;
    if store.clock.is_running() && store.held.gaps.first_due().is_some() {
        store.needs_clock_save = true;
        cx.commit_queue.request_if_changed(task.partition);
    }
    set_timers(store, id, cx);
}

/// Expires the gaps that have timed out. A gap expires only once no tier holds a record that could
/// fill it, and the source is read up to its end offset at the timeout.
pub(super) fn expire(task: &mut Task, cx: &mut Context<'_>) {
    let OrderMode::Contiguous(rules) = &cx.policy.order.mode else {
        return;
    };
    let id = task.id();
    let source = task.lane(Lane::Source);
    let read_to = source.map_or(Offset(0), |source| {
        source.offset_after(source.window.all_ready())
    });
    let Some(store) = task
        .order
        .store
        .as_deref_mut()
        .filter(|store| store.clock.is_running())
    else {
        return;
    };
    let elapsed = store.clock.elapsed(cx.now.mono);
    for (key, position) in store.held.gaps.expire_up_to(read_to) {
        let state = store.held.get(key);
        let newest = store.newest_version(key);
        if state.is_some_and(|state| state.gap_may_close(newest, Version(position))) {
            let timeout_at = elapsed.saturating_add(rules.gap_timeout);
            store.held.gaps.open((key, position), timeout_at);
        } else {
            store.held.wake(key);
        }
    }
    if store.held.gaps.request_end_offset(elapsed) {
        cx.outbox.push(Output::FindEnd(EndLookup {
            partition: task.partition,
            epoch: task.epoch,
            lane: Lane::Source,
        }));
    }
    set_timers(store, id, cx);
}

/// Sets the timers for the first gap timeout and for saving the clock.
fn set_timers(store: &mut KeyStore, task: TaskId, cx: &mut Context<'_>) {
    if !store.mode.is_contiguous() {
        return;
    }
    let Some(at) = store
        .held
        .gaps
        .first_due()
        .and_then(|timeout_at| store.clock.instant_of(timeout_at))
    else {
        return;
    };
    if !store.clock_timer_set {
        store.clock_timer_set = true;
        let save_at = cx.now.mono.plus(CHECKPOINT_INTERVAL);
        cx.outbox.set_timer(save_at, Timer::SaveClock(task));
    }
    if store.gap_timer_at.is_none_or(|earlier| at < earlier) {
        store.gap_timer_at = Some(at);
        cx.outbox.set_timer(at, Timer::Gap(task));
    }
}
