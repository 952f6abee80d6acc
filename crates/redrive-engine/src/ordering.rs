//! Keeps the records of one key in order, and settles records.
//!
//! One record of a key at a time *owns* the key; the others queue behind it. The owner passes the
//! guard, goes to the handler, and passes the key on when it is settled.

use std::collections::VecDeque;

use hashbrown::hash_map::Entry as KeyEntry;
use redrive_core::config::options::CommitOrder;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::held_fate::HeldFate;
use redrive_core::record::headers::{input, job};
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::deferred::Section;
use redrive_core::state::guard::KeyHash;
use redrive_core::time::Timestamp;

use self::guard::Evaluation;
use crate::context::Context;
use crate::deferral::digest;
use crate::delivery::{ActiveDelivery, CopyForm, DeliveryStage, Disposition, Settled};
use crate::dispatch::overflow::Waiter;
use crate::dispatch::{Completion, Dispatcher};
use crate::invariant;
use crate::lane::LaneTopicState;
use crate::task::Task;
use crate::window::WindowEntry;

pub(crate) use guard::{Skip, check_skip, skip_for_cancel};

pub(crate) mod backlog;
pub(crate) mod earlier_retries;
pub(crate) mod expiry;
pub(crate) mod gap;
mod guard;
pub(crate) mod limits;
pub(crate) mod offsets;
pub(crate) mod orphan_check;
pub(crate) mod reevaluate;
pub(crate) mod release;
pub(crate) mod slot_holders;
pub(crate) mod source_index;
pub(crate) mod state_write;
pub(crate) mod stop_write;
pub(crate) mod strict;
pub(crate) mod tail;
mod tombstone;
pub(crate) mod write_ahead;

/// Adds a record to the window. It is dispatched once it owns its key.
pub(crate) fn admit(
    task: &mut Task,
    id: DeliveryId,
    timestamp: Timestamp,
    pending: Box<ActiveDelivery>,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    let key = pending.key;
    let bytes = pending.envelope.weight();
    push(
        task,
        id,
        timestamp,
        DeliveryStage::Queued(pending),
        bytes,
        cx,
    );
    let Some(key) = key else {
        return dispatcher.dispatch(task, id, cx);
    };
    match task.order.active_keys.entry(key) {
        KeyEntry::Occupied(_) => enqueue(task, key, id, cx),
        KeyEntry::Vacant(free) => {
            free.insert(VecDeque::new());
            run_active_record(task, key, id, dispatcher, cx);
        }
    }
}

/// Adds a record to the window whose fate needs no call. It waits for the earlier records of its key,
/// which may still be deferred, or be committed after it.
pub(crate) fn admit_decided(
    task: &mut Task,
    timestamp: Timestamp,
    key: Option<KeyHash>,
    completion: Completion,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    let must_wait = |key: &KeyHash| task.order.active_keys.contains_key(key);
    let Some(key) = key.filter(must_wait) else {
        return admit_settled(task, timestamp, completion, dispatcher, cx);
    };
    let Completion { id, pending, fate } = completion;
    let bytes = pending.envelope.weight();
    let stage = DeliveryStage::Queued(Box::new(ActiveDelivery {
        decided: Some(Box::new(fate)),
        ..*pending
    }));
    push(task, id, timestamp, stage, bytes, cx);
    enqueue(task, key, id, cx);
}

/// Adds a record to the window whose fate is already decided. It does not wait for its key.
pub(crate) fn admit_settled(
    task: &mut Task,
    timestamp: Timestamp,
    completion: Completion,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    push(task, completion.id, timestamp, DeliveryStage::Moving, 0, cx);
    settle(task, completion, dispatcher, cx);
}

/// Settles a record whose delivery has ended, and passes its key on.
pub(crate) fn complete(
    task: &mut Task,
    completion: Completion,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    let id = completion.id;
    let Some(key) = completion.pending.key else {
        return settle(task, completion, dispatcher, cx);
    };
    if cx.policy.order.is_strict() && strict::has_lost_its_turn(&task.order, key, &completion) {
        strict::take_back(task, key, completion, dispatcher, cx);
        return start_next_for_key(task, key, id, dispatcher, cx);
    }
    if completion.fate.is_success()
        && guard::is_out_of_sequence(&task.order, key, id, &completion.pending, cx.policy)
    {
        // The record that let it pass the guard has had its fate changed since.
        if let Some(stage) = task.stage_mut(id) {
            *stage = DeliveryStage::Queued(Box::new(ActiveDelivery {
                started_at: None,
                executions: 0,
                verification: None,
                in_sequence: false,
                ..*completion.pending
            }));
        }
        return run_active_record(task, key, id, dispatcher, cx);
    }
    settle(task, completion, dispatcher, cx);
    start_next_for_key(task, key, id, dispatcher, cx);
}

/// The end offset of a lane, which a gap or an orphan check has requested.
pub(crate) fn on_end_offset(task: &mut Task, lane: Lane, end: Offset, cx: &mut Context<'_>) {
    let Some(store) = task.order.store.as_deref_mut() else {
        return;
    };
    if lane == Lane::Source {
        store.held.gaps.set_end_offset(end);
    } else if let Some(check) = &mut store.held.orphan_check {
        check.ends.insert(lane, end);
    }
    cx.outbox.mark_dirty(task.partition);
}

fn push(
    task: &mut Task,
    id: DeliveryId,
    timestamp: Timestamp,
    stage: DeliveryStage,
    bytes: usize,
    cx: &mut Context<'_>,
) {
    if let Some(lane) = task.lane_mut(id.lane) {
        cx.memory.reserve(bytes);
        lane.admit(WindowEntry {
            offset: id.offset,
            timestamp,
            stage,
            bytes,
        });
    }
}

/// Queues a record behind the owner of its key. A retry is older than the source records there, and
/// goes before them unless state or commits depend on the order of admission.
fn enqueue(task: &mut Task, key: KeyHash, id: DeliveryId, cx: &Context<'_>) {
    let lane = task.lanes.get_mut(id.lane.index());
    if let Some((queue, lane)) = task.order.active_keys.get_mut(&key).zip(lane) {
        let is_retry = |lane| matches!(lane, Lane::Tier(_));
        if is_retry(id.lane) && task.commit_order == CommitOrder::Key && task.order.store.is_none()
        {
            let retries = queue.partition_point(|(lane, _)| is_retry(*lane));
            queue.insert(retries, (id.lane, id.offset));
        } else {
            queue.push_back((id.lane, id.offset));
        }
        lane.window.enter_key_queue();
        if queue.len() >= cx.policy.deferral.long_queue {
            lane.extend_queue_wait(cx.now.mono);
        }
    }
}

/// Ends the wait of a record for its key. Returns the record if its fate is already decided, or if it
/// is deferred: behind an earlier one of its key, or for lack of room to park it.
fn dequeue(
    task: &mut Task,
    id: DeliveryId,
    dispatcher: &Dispatcher,
    cx: &Context<'_>,
) -> Option<Completion> {
    let is_excess =
        id.lane == Lane::Source && dispatcher.decide(task, Waiter::Key(id), cx).defers();
    let order = &cx.policy.order;
    let is_last = id.lane == Lane::Replay
        && task.waiting(id).is_some_and(|pending| {
            // From a tier, a delayed replay would return to the front of its key's line.
            matches!(
                pending.decided.as_deref(),
                None | Some(Disposition::Hop { .. })
            ) && write_ahead::follows_deferred(task, &pending.envelope, cx.policy)
        });
    let window = &mut task.lanes.get_mut(id.lane.index())?.window;
    window.leave_key_queue();
    let stage = &mut window.entry(id.offset)?.stage;
    let waiting = stage.waiting()?;
    let deferral = &mut task.deferral;
    let key = order.key_of(&waiting.envelope);
    let before = |position| deferral.last_deferred_before(key?, position);
    let due = if let Some(Disposition::Hop { due, .. }) = waiting.decided.as_deref() {
        *due
    } else {
        waiting.due.unwrap_or(cx.now.wall)
    };
    let store_at = |position| Disposition::Store {
        position,
        due,
        blocks_key: false,
    };
    let deferred = match (waiting.read_from.deferred_at(), id.lane) {
        (Some(position), _) => before(position)
            .filter(|earlier| !deferral.is_admitted(*earlier))
            .map(|_| Disposition::Defer),
        (None, Lane::Source) if is_excess => Some(Disposition::Defer),
        (None, Lane::Source) => before(id.offset).map(|_| Disposition::Defer),
        (None, Lane::Replay) if is_last => Some(store_at(deferral.new_position(Section::Back))),
        (None, Lane::Tier(_) | Lane::Replay)
            if waiting.decided.is_none()
                && HeldFate::of(&waiting.envelope).is_none()
                && !job::is_open(&waiting.envelope)
                && !task.order.is_set_aside(&waiting.envelope, order) =>
        {
            before(Section::Source.start()).map(|_| store_at(deferral.new_position(Section::Front)))
        }
        (None, Lane::Control | Lane::Held | Lane::Tier(_) | Lane::Replay) => None,
    };
    let decided = stage.waiting_mut()?.decided.take();
    let fate = deferred.or(decided.map(|fate| *fate))?;
    let pending = stage.take_waiting()?;
    Some(Completion { id, pending, fate })
}

/// Dispatches the record that has just got its key, unless the guard stops it.
fn run_active_record(
    task: &mut Task,
    key: KeyHash,
    id: DeliveryId,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    match guard::evaluate(task, key, id, dispatcher, cx) {
        Evaluation::Dispatch => write_ahead::dispatch(task, key, id, dispatcher, cx),
        Evaluation::PassKeyOn => start_next_for_key(task, key, id, dispatcher, cx),
    }
}

/// Gives a key to the next record that queues for it, or frees it. `id` is the previous owner.
fn start_next_for_key(
    task: &mut Task,
    key: KeyHash,
    id: DeliveryId,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    loop {
        let Some(queue) = task.order.active_keys.get_mut(&key) else {
            return invariant::report_unowned_key(id, cx);
        };
        let Some((lane, offset)) = queue.pop_front() else {
            break;
        };
        let next = task.delivery_id(lane, offset);
        if let Some(completion) = dequeue(task, next, dispatcher, cx) {
            settle(task, completion, dispatcher, cx);
        } else if guard::evaluate(task, key, next, dispatcher, cx) == Evaluation::Dispatch {
            return write_ahead::dispatch(task, key, next, dispatcher, cx);
        }
    }
    task.order.active_keys.remove(&key);
    if task.deferral.wake_key(key) {
        cx.outbox.mark_dirty(task.partition);
    }
    if let Some(store) = task.order.store.as_deref_mut()
        && store.mode.holds()
    {
        store.held.wake(key);
        cx.outbox.mark_dirty(task.partition);
    }
}

fn await_cases(task: &mut Task, cx: &mut Context<'_>) {
    if task.control.require_cases() {
        cx.commit_queue.invalidate();
        gap::update_clock(task, cx);
    }
}

/// Stores the fate of a record in the window, where it waits for a transaction.
fn settle(
    task: &mut Task,
    Completion {
        id,
        mut pending,
        fate,
    }: Completion,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    dispatcher.turns.tenants.end_turn(&mut pending, cx.now.mono);
    let fate = task
        .returns
        .on_settled(id, &pending.envelope, fate, cx.policy, cx.now.wall);
    if let Some(position) = fate.deferred_at(pending.read_from, &pending.envelope) {
        let key = digest(&pending.envelope, &cx.policy.order);
        task.deferral.on_deferred(position, pending.read_from, key);
        // The headers of any other record say that it is in doubt.
        let is_source_record = Section::of(position) == Section::Source;
        if is_source_record && cx.policy.verifies() && pending.envelope.life.in_doubt {
            task.dispatch
                .mark_held_in_doubt(input::offset(&pending.envelope));
        }
    }
    if id.lane == Lane::Source
        && task.deferral.has_keys()
        && let Some(key) = digest(&pending.envelope, &cx.policy.order)
    {
        task.deferral.on_source_settled(key, id.offset);
    }
    invariant::check_attempts(id, &pending.envelope, &fate, cx);
    // Stopping the calls would not prevent the guard's dead letters.
    if pending.life_before_guard.is_none() {
        dispatcher.record_fate(&pending.envelope, &fate, cx.now.mono);
    }
    if fate.changes_case(&pending.envelope) {
        await_cases(task, cx);
    }
    let mut is_unlisted = false;
    if let Some(store) = &mut task.order.store {
        is_unlisted = earlier_retries::is_unlisted(store, id.lane, &pending);
        tail::on_settled(store, id, &mut pending, &fate, cx);
    }
    let ActiveDelivery {
        envelope,
        tenant,
        key,
        follows,
        due,
        life_before_guard,
        read_from,
        in_sequence,
        is_filtered,
        effect_status,
        ..
    } = *pending;
    // A failure depends on no other record, unless the guard caused it.
    let follows = if life_before_guard.is_some() || fate.is_success() {
        follows
    } else {
        None
    };
    let mut settled = Box::new(Settled {
        id,
        envelope,
        fate,
        form: CopyForm::Whole,
        tenant,
        key,
        follows,
        due,
        life_before_guard,
        read_from,
        in_sequence,
        is_filtered,
        is_unlisted,
        effect: None,
        arrival: None,
        dead_predecessor: None,
        settle_seq: 0,
        write_bytes: 0,
        at: cx.now.mono,
    });
    cx.commit_queue.register(&mut settled);
    if let Some(store) = &mut task.order.store {
        store.stage(&mut settled, &cx.policy.order);
        settled.arrival = tombstone::on_settled(store, &settled, &cx.policy.order);
        write_ahead::on_settled(
            &mut task.order,
            &task.lanes,
            &settled,
            effect_status,
            cx.policy,
        );
    }

    let Some(lane) = task.lane_mut(id.lane) else {
        return;
    };
    if let Some(entry) = lane.window.entry(id.offset) {
        cx.memory.release(entry.bytes);
        entry.bytes = settled.weight();
        cx.memory.reserve(entry.bytes);
        entry.stage = DeliveryStage::Settled(settled);
    }
    let grown = lane.window.on_settled(id.offset);
    if grown > 0
        && lane.presence == LaneTopicState::Present
        && task.backoff(id.lane.part()).is_none()
    {
        cx.commit_queue.add_ready(task, grown, cx.now.mono);
    }
}
