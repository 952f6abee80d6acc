//! Implements `forget-after`: scans for old keys, and deletes them with tombstones.
//!
//! A task admits no record while its tombstones are in the open transaction. Otherwise:
//!
//! 1. the tombstone of a key at version 10 is sent;
//! 2. version 12 arrives, and is held until 11 comes;
//! 3. the tombstone is committed, and 12 waits in a sequence that no longer exists.

use std::time::Duration;

use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::Attempts;
use redrive_core::state::expiry::{ExpiryScan, ExpiryScanResult};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Report;

use crate::commit_queue::CommitOutcome;
use crate::context::Context;
use crate::delivery::TaskId;
use crate::lane::LaneTopicState;
use crate::outbox::Timer;
use crate::output::Output;
use crate::state::ordering::expiry::ExpiryPass;
use crate::task::Task;

/// The delay of the first scan. It is short, so that keys also expire in a pipeline that restarts
/// often.
const FIRST_SCAN_DELAY: Duration = Duration::from_secs(5);

/// Scans per `forget-after`. Each reads as much as a restore does.
const SCANS_PER_AGE: u32 = 10;

/// At least four scans a day, so that each has little to do.
const MAX_SCAN_INTERVAL: Duration = Duration::from_secs(6 * 60 * 60);

/// Tombstones per task and transaction. The task's records wait for them, about 25 ms.
const MAX_TOMBSTONES: usize = 1_000;

pub(crate) fn schedule_first_scan(task: TaskId, cx: &mut Context<'_>) {
    if cx.policy.order.forget_after.is_some() {
        schedule(task, FIRST_SCAN_DELAY, cx);
    }
}

/// Starts a scan, unless the last one is still in progress.
pub(crate) fn on_timer(task: &mut Task, cx: &mut Context<'_>) {
    let Some(age) = cx.policy.order.forget_after else {
        return;
    };
    schedule(
        task.id(),
        (age / SCANS_PER_AGE).clamp(FIRST_SCAN_DELAY, MAX_SCAN_INTERVAL),
        cx,
    );
    if task
        .order
        .store
        .as_ref()
        .is_some_and(|store| store.expiry.is_some())
    {
        advance(task, cx);
    } else {
        start_pass(task, Offset(0), cx);
    }
}

pub(crate) fn on_scanned(task: &mut Task, result: ExpiryScanResult, cx: &mut Context<'_>) {
    if let Some(pass) = task
        .order
        .store
        .as_mut()
        .and_then(|store| store.expiry.as_mut())
    {
        pass.result = Some(result);
        advance(task, cx);
    }
}

/// Chooses the keys that the next transaction deletes: those that are idle, and unchanged since the
/// scan.
pub(crate) fn choose_tombstones(task: &mut Task, cx: &mut Context<'_>) {
    if !task.is_active(Lane::Held) {
        return;
    }
    let Some(store) = task.order.store.as_deref_mut() else {
        return;
    };
    let Some(pass) = &mut store.expiry else {
        return;
    };
    while pass.tombstones.len() < MAX_TOMBSTONES
        && let Some((name, version)) = pass
            .result
            .as_mut()
            .and_then(|result| result.old.pop_first())
    {
        let key = store.applied.hash(&name);
        let applied = store.applied.get(key).map(|entry| entry.version);
        let attempted = store.attempts.get(key).and_then(Attempts::highest);
        let stays = ![applied, attempted].contains(&Some(version))
            || store.attempts.has_changed(key)
            || pass.may_be_renewed(key)
            || task.order.active_keys.contains_key(&key)
            || store.staged.contains_key(&key)
            || store.held.get(key).is_some()
            || task.deferral.has_key(&name);
        if !stays {
            pass.tombstones.push(name);
        }
    }
    if let Some((offsets, age)) = store.offsets.as_mut().zip(cx.policy.order.forget_after)
        && !pass.tombstones.is_empty()
    {
        let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        let until = cx.now.wall.as_millis().saturating_sub(age);
        offsets.forgotten.extend_to(Timestamp::from_millis(until));
    }
    advance(task, cx);
}

/// Keys whose tombstones were aborted are left to the next scan.
pub(crate) fn on_transaction_end(task: &mut Task, ended: CommitOutcome, cx: &mut Context<'_>) {
    let Some(store) = task.order.store.as_deref_mut() else {
        return;
    };
    let Some(pass) = &mut store.expiry else {
        return;
    };
    let names = std::mem::take(&mut pass.tombstones);
    if ended == CommitOutcome::Committed && !names.is_empty() {
        for name in &names {
            store.forget(name);
        }
        cx.outbox.report(Report::KeysExpired {
            partition: task.partition,
            keys: names.len(),
        });
    }
    advance(task, cx);
}

fn schedule(task: TaskId, delay: Duration, cx: &mut Context<'_>) {
    let timer = Timer::ExpiryScan(task);
    cx.outbox.set_timer(cx.now.mono.plus(delay), timer);
}

/// Requests the next step of a scan that is not waiting: a transaction, another pass, or nothing.
fn advance(task: &mut Task, cx: &mut Context<'_>) {
    let Some(store) = task.order.store.as_deref_mut() else {
        return;
    };
    let pass = store
        .expiry
        .as_ref()
        .filter(|pass| pass.tombstones.is_empty());
    let Some(result) = pass.and_then(|pass| pass.result.as_ref()) else {
        return;
    };
    if !result.old.is_empty() {
        return cx.commit_queue.request_if_changed(task.partition);
    }
    let more = result.more;
    store.expiry = None;
    if let Some(from) = more {
        start_pass(task, from, cx);
    }
}

fn start_pass(task: &mut Task, from: Offset, cx: &mut Context<'_>) {
    let Some(age) = cx.policy.order.forget_after else {
        return;
    };
    if !task.is_active(Lane::Held) {
        return;
    }
    let lanes = task.lanes().filter(|(lane, state)| {
        matches!(lane, Lane::Source | Lane::Replay | Lane::Tier(_))
            && state.presence == LaneTopicState::Present
    });
    let deferred = task
        .deferral
        .stored()
        .iter()
        .next()
        .map(|first| first.offset);
    let lanes = lanes.map(|(lane, state)| {
        let deferred = if lane == Lane::Source { deferred } else { None };
        (
            lane,
            deferred.map_or(state.committed, |first| first.min(state.committed)),
        )
    });
    let lanes = lanes.collect();
    let Some(store) = task.order.store.as_deref_mut() else {
        return;
    };
    store.expiry = Some(ExpiryPass::default());
    let scan = ExpiryScan {
        partition: task.partition,
        epoch: task.epoch,
        from,
        at: cx.now.wall,
        age,
        lanes,
    };
    cx.outbox.push(Output::ScanExpiry(Box::new(scan)));
}
