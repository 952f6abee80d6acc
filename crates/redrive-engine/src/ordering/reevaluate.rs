//! Repairs a key when one of its settled records becomes a dead letter. Records whose fate depended
//! on it are evaluated again.

use std::collections::VecDeque;
use std::sync::Arc;

use redrive_core::config::policy::{First, OrderMode};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::state::guard::{Entry, KeyHash};

use super::{guard, strict, tail, write_ahead};
use crate::context::Context;
use crate::deferral::digest;
use crate::delivery::{ActiveDelivery, DeliveryStage, Disposition, Effect, LaneOffset, Settled};
use crate::dispatch::{Completion, Dispatcher};
use crate::lane::LaneState;
use crate::state::ordering::store::{KeyStore, Staged, dead_predecessor};
use crate::task::Task;

/// The settled record `id` could not be written, and its fate was changed to a dead letter. It had
/// the fate `before`, and `effect` on its key.
pub(crate) fn on_dead_lettered(
    task: &mut Task,
    id: DeliveryId,
    effect: Option<Effect>,
    before: &Disposition,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    if let Some(settled) = task.settled_mut(id) {
        dispatcher.record_fate(&settled.envelope, &settled.fate, cx.now.mono);
    }
    super::await_cases(task, cx);
    let policy = &cx.policy.order;
    let Some(store) = task.order.store.as_deref_mut() else {
        return;
    };
    let Some(settled) = settled_mut(&mut task.lanes, id) else {
        return;
    };
    let (Some(key), settle_seq) = (settled.key, settled.settle_seq) else {
        return;
    };
    if policy.is_strict() {
        // A replay that was stored before it reached the guard has not joined the line of its key.
        let is_unordered =
            matches!(
                before,
                Disposition::Store {
                    blocks_key: false,
                    ..
                }
            ) && !strict::is_head(store, key, id.lane, &ActiveDelivery::from_settled(settled));
        if !is_unordered {
            hold_followers(task, key, id, settle_seq, dispatcher, cx);
        }
        return;
    }
    if let Some(position) = before.hold_position() {
        store.held.cancel_hold(key, position);
    }
    settled.dead_predecessor = dead_predecessor(settled);
    let last = store.staged.get(&key).map(|staged| staged.at);
    let is_followed =
        task.order.active_keys.contains_key(&key) || last != Some((id.lane, id.offset));
    tail::on_refused(store, settled, before, is_followed, cx);
    let envelope = Arc::clone(&settled.envelope);
    let lane = settled.read_from.acts_as(id.lane);
    write_ahead::on_refused(store, &task.lanes, key, lane, &envelope, effect, policy);
    if effect.is_none() && !policy.holds() {
        return;
    }

    // A record without an effect played no part in any decision of the guard.
    let mut unsettled = match effect {
        Some(_) => unsettle_dependents(&mut task.lanes, store, key, settle_seq),
        None => VecDeque::new(),
    };
    if let OrderMode::Contiguous(rules) = &policy.mode
        && store.applied.get(key).is_none()
    {
        start_sequence(&mut task.lanes, id, key, rules.first);
    }
    restage(&task.lanes, store, key);
    cx.outbox.mark_dirty(id.partition);

    let version_was_reverted = effect.is_some() && store.mode.is_contiguous();
    let waiting = version_was_reverted
        .then(|| store.waiting.take(key))
        .flatten();
    if unsettled.is_empty() && waiting.is_none() {
        return;
    }
    if let Some(queue) = task.order.active_keys.get_mut(&key) {
        // Another record owns the key. These go before the rest of its queue.
        unsettled.append(queue);
        *queue = unsettled;
    } else {
        task.order.active_keys.insert(key, unsettled);
        super::start_next_for_key(task, key, id, dispatcher, cx);
    }
    if let Some(active_record) = waiting {
        recheck_active_record(task, key, active_record, dispatcher, cx);
    }
    write_ahead::resume(task, dispatcher, cx);
}

/// Under `guard = "strict"`, the dead letter `id` stops its key, and the records that were settled
/// after it are held. A call in progress is [taken back](strict::take_back) when it ends.
fn hold_followers(
    task: &mut Task,
    key: KeyHash,
    id: DeliveryId,
    settle_seq: u64,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    let Some(store) = task.order.store.as_deref_mut() else {
        return;
    };
    store.stops.on_dead_letter(key, (id.lane, id.offset));
    let later = unsettle(&mut task.lanes, store, key, |settled| {
        settled.settle_seq > settle_seq
    });
    restage(&task.lanes, store, key);
    let waiting = store.waiting.take(key);
    for Settled { id, fate, .. } in later {
        let Some(pending) = task.stage_mut(id).and_then(DeliveryStage::take_waiting) else {
            continue;
        };

        if let Some(position) = fate.deferred_at(pending.read_from, &pending.envelope) {
            let digest = digest(&pending.envelope, &cx.policy.order);
            task.deferral
                .cancel_deferral(position, pending.read_from, digest);
        }
        let completion = Completion { id, pending, fate };
        if strict::needs_turn(&completion.fate) {
            strict::take_back(task, key, completion, dispatcher, cx);
        } else {
            // It is settled again only to keep its place among the commits of its key.
            super::settle(task, completion, dispatcher, cx);
        }
    }
    cx.outbox.mark_dirty(id.partition);
    if let Some(waiting) = waiting {
        super::run_active_record(task, key, waiting, dispatcher, cx);
    }
}

/// Recomputes what the uncommitted records of a key have done to it.
fn restage(lanes: &[LaneState], store: &mut KeyStore, key: KeyHash) {
    if store.mode.holds() {
        let mut left: Vec<&Settled> = settled_of(lanes, key).collect();
        left.sort_unstable_by_key(|settled| settled.settle_seq);
        store.held.rebuild_blockers(key, left.into_iter());
    }
    match last_settled(lanes, key, &store.mode) {
        Some(staged) => store.staged.insert(key, staged),
        None => store.staged.remove(&key),
    };
}

/// The active record of a key has passed a contiguous guard and waits for a commit. It must not be
/// called if the version before it is no longer applied, because that version may be handled again.
fn recheck_active_record(
    task: &mut Task,
    key: KeyHash,
    id: DeliveryId,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    let is_out_of_sequence = task
        .waiting(id)
        .is_some_and(|pending| guard::is_out_of_sequence(&task.order, key, id, pending, cx.policy));
    match task.stage_mut(id).and_then(DeliveryStage::waiting_mut) {
        Some(pending) if is_out_of_sequence => {
            pending.in_sequence = false;
            super::run_active_record(task, key, id, dispatcher, cx);
        }
        Some(_) | None => write_ahead::dispatch(task, key, id, dispatcher, cx),
    }
}

/// Queues again the records of a key that the guard decided on after `settle_seq`. Returns them in the
/// order in which they were settled.
fn unsettle_dependents(
    lanes: &mut [LaneState],
    store: &mut KeyStore,
    key: KeyHash,
    settle_seq: u64,
) -> VecDeque<LaneOffset> {
    let is_contiguous = store.mode.is_contiguous();
    let unsettled = unsettle(lanes, store, key, |settled| {
        // With a contiguous guard, the records that passed depend on it too.
        let depends =
            settled.life_before_guard.is_some() || is_contiguous && settled.effect.is_some();
        // An operator's request is never evaluated again.
        depends
            && !matches!(settled.fate, Disposition::Answered(_))
            && settled.settle_seq > settle_seq
    });
    for settled in &unsettled {
        if let Some(lane) = lanes.get_mut(settled.id.lane.index()) {
            lane.window.enter_key_queue();
        }
    }
    let at = |settled: &Settled| (settled.id.lane, settled.id.offset);
    unsettled.iter().map(at).collect()
}

/// Reverts the chosen records of a key to queued ones. Returns them as they were, in the order in
/// which they were settled.
fn unsettle(
    lanes: &mut [LaneState],
    store: &mut KeyStore,
    key: KeyHash,
    is_chosen: impl Fn(&Settled) -> bool,
) -> Vec<Settled> {
    let mut unsettled = Vec::new();
    for lane in lanes {
        lane.window.unsettle(|settled| {
            if settled.key != Some(key) || !is_chosen(settled) {
                return false;
            }
            let at = (settled.id.lane, settled.id.offset);
            store.waiting.on_unsettled(key, at);
            store.drop_dependency(settled);
            if let Some(position) = settled.fate.hold_position() {
                store.held.cancel_hold(key, position);
            }
            unsettled.push(settled.clone());
            true
        });
    }
    unsettled.sort_unstable_by_key(|settled| settled.settle_seq);
    unsettled
}

/// If the dead letter would have been the first applied version of its key, the sequence still
/// starts with it.
fn start_sequence(lanes: &mut [LaneState], id: DeliveryId, key: KeyHash, first: First) {
    if settled_of(lanes, key).any(|settled| settled.id != id && settled.effect.is_some()) {
        return;
    }
    if let Some(settled) = settled_mut(lanes, id)
        && let Some(version) = settled.envelope.version
        && settled.in_sequence
    {
        settled.effect = Entry::begun_with(first.or(version)).map(|newest| Effect { key, newest });
    }
}

fn settled_mut(lanes: &mut [LaneState], id: DeliveryId) -> Option<&mut Settled> {
    lanes
        .get_mut(id.lane.index())?
        .window
        .entry(id.offset)?
        .stage
        .settled_mut()
}

/// The settled, uncommitted records of a key.
fn settled_of(lanes: &[LaneState], key: KeyHash) -> impl Iterator<Item = &Settled> {
    let entries = lanes.iter().flat_map(|lane| lane.window.iter());
    entries
        .filter_map(|entry| entry.stage.settled())
        .filter(move |settled| settled.key == Some(key))
}

fn last_settled(lanes: &[LaneState], key: KeyHash, mode: &OrderMode) -> Option<Staged> {
    let with_effect = settled_of(lanes, key).filter(|settled| settled.effect.is_some());
    let newest = with_effect.max_by_key(|settled| settled.settle_seq);
    let last = if mode.holds() {
        settled_of(lanes, key).max_by_key(|settled| settled.settle_seq)?
    } else {
        newest?
    };
    Some(Staged {
        at: (last.id.lane, last.id.offset),
        newest: newest
            .and_then(|settled| settled.effect)
            .map(|effect| effect.newest),
    })
}
