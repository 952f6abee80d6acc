//! Defers the due records that follow a deferred one of their key or
//! [overflow](crate::dispatch::overflow), and loads and admits them when their tenants can take calls.

use std::sync::Arc;

use redrive_core::config::tenant::Tenant;
use redrive_core::record::Record;
use redrive_core::record::class::Reason;
use redrive_core::record::decoded::DecodeError;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::{self, input, job};
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::deferred::{DeferredLoad, LoadFrom, Section};
use redrive_core::time::Timestamp;

use super::decode::{self, Admission};
use super::{Arrival, source_limit};
use crate::context::Context;
use crate::deferral::{Deferral, END, Found, LoadBudget, Loaded, Obstacle};
use crate::delivery::{Disposition, ReadFrom, TaskId};
use crate::dispatch::Dispatcher;
use crate::dispatch::overflow::Waiter;
use crate::lane::LaneState;
use crate::ordering::slot_holders;
use crate::output::Output;
use crate::task::Task;

/// Replaces the admission of a source record that must wait for its key or its tenant.
pub(super) fn check_source_record(
    task: &Task,
    tenant: &Tenant,
    admission: Admission,
    dispatcher: &Dispatcher,
    cx: &Context<'_>,
) -> Admission {
    let (Admission::Deliver { envelope, .. } | Admission::Settle { envelope, .. }) = &admission
    else {
        return admission;
    };
    let deferral = &task.deferral;
    let offset = input::offset(envelope);
    let follows = |key| deferral.last_deferred_before(key, offset).is_some();
    let waiter = Waiter::Source(tenant, envelope);
    let is_deferred = cx.policy.order.key_of(envelope).is_some_and(follows)
        || deferral.stored().get(offset).is_some()
        || source_limit::awaits_turn(task, envelope, cx)
        || matches!(admission, Admission::Deliver { .. })
            && dispatcher.decide(task, waiter, cx).defers();
    if !is_deferred {
        return source_limit::reject_overtaken(task, admission, cx);
    }
    Admission::Settle {
        envelope: Arc::clone(envelope),
        fate: Disposition::Defer,
    }
}

/// Replaces the admission of a retry or a replay that must wait for its key or its tenant.
pub(super) fn check_redelivery(
    task: &mut Task,
    tenant: &Tenant,
    admission: Admission,
    dispatcher: &Dispatcher,
    cx: &Context<'_>,
) -> Admission {
    let Admission::Deliver { envelope, due } = admission else {
        return admission;
    };
    let order = &cx.policy.order;
    let waiter = Waiter::Redelivery(tenant);
    let follows = |key| task.deferral.has_key_in(key, Section::Front);
    let must_wait = order.key_of(&envelope).is_some_and(follows)
        || dispatcher.decide(task, waiter, cx).defers();
    // Behind the owner of its key, it is stored only after that one, or it would overtake it.
    if must_wait
        && !job::is_open(&envelope)
        && !task.order.is_owned(&envelope, order)
        && !task.order.is_set_aside(&envelope, order)
    {
        return store(&mut task.deferral, Section::Front, envelope, due, cx);
    }
    Admission::Deliver { envelope, due }
}

/// Stores a record that has not passed the guard at the end of a section.
pub(super) fn store(
    deferral: &mut Deferral,
    section: Section,
    envelope: Arc<Envelope>,
    due: Option<Timestamp>,
    cx: &Context<'_>,
) -> Admission {
    let fate = Disposition::Store {
        position: deferral.new_position(section),
        due: due.unwrap_or(cx.now.wall),
        blocks_key: false,
    };
    Admission::Settle { envelope, fate }
}

/// Admits loaded records as far as their tenants and the window have room, and loads more.
/// `max_bytes` is the task's memory for loaded records.
pub(super) fn release(
    task: &mut Task,
    max_bytes: usize,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) {
    if task.is_running() && task.deferral.start_retention_check(cx.now.mono) {
        request_load(task.id(), Some((LoadFrom::Source, Vec::new())), 0, cx);
    }
    if task.dispatch.awaits_job_slot() && task.deferral.has_keys() {
        // A deferred record may have the slot for which the owner of its key waits.
        let waiters = task.dispatch.awaiting_job_slot();
        let keys: Vec<_> = waiters.filter_map(|id| task.waiting(id)?.key).collect();
        for key in keys {
            task.deferral.wake_loaded(key);
        }
    }
    if task.deferral.is_idle() || !task.is_active(Lane::Held) {
        return;
    }
    let end = loadable_end(task);
    let mut offsets = Vec::new();
    let mut turns = Vec::new();
    for (tenant, may_pick) in task.deferral.take_tenants_to_check(&cx.policy.deferral) {
        let demand = dispatcher
            .turns
            .demand(&task.deferral, task.partition, &tenant, cx);
        let is_any_ready = next_ready(task, &tenant, |_, _, _| true, cx).is_some();
        // The loaded records may wait for the job slot of a stored retry.
        let awaits_retry = !task.has_room_for_slot_waiter(Lane::Held, cx);
        if awaits_retry && task.deferral.lacks_front(&tenant) {
            task.deferral.unload(&tenant);
        }
        if demand.to_load == 0 {
            task.deferral.unload(&tenant);
        } else if may_pick && task.deferral.may_load(&tenant, cx.now.mono) {
            let budget = LoadBudget {
                records: demand.to_load,
                span: cx.policy.deferral.load_span,
                bytes: max_bytes / 2,
            };
            let before = offsets.len();
            task.deferral.pick(&tenant, budget, end, &mut offsets);
            if offsets.len() == before && !is_any_ready {
                let key = |envelope: &Envelope| task.order.owned_key(envelope, &cx.policy.order);
                task.deferral
                    .pick_other_keys(&tenant, budget, end, key, &mut offsets);
            }
        }
        // Otherwise it is marked again at its next turn, or when an obstacle ends.
        if demand.to_admit > 0 && task.deferral.has_head(&tenant) {
            task.deferral.mark_for_check(tenant.clone());
            turns.push((tenant, demand.to_admit));
        }
    }
    if !offsets.is_empty() {
        let load = task.deferral.start_load(offsets);
        request_load(task.id(), load, max_bytes / 2, cx);
    }
    // The window may have room for only one record at a time, so the first tenant changes.
    let admitted = task.lane(Lane::Held).map_or(0, |lane| lane.next_read.0);
    let first = usize::try_from(admitted)
        .ok()
        .and_then(|n| n.checked_rem(turns.len()));
    turns.rotate_left(first.unwrap_or(0));
    while !turns.is_empty() {
        turns.retain_mut(|(tenant, room)| {
            let is_admitted = *room > 0 && admit_next(task, tenant, dispatcher, cx).is_some();
            *room -= usize::from(is_admitted);
            is_admitted
        });
    }
}

/// The position below which records may be loaded.
fn loadable_end(task: &Task) -> Offset {
    // A source record can block one more key. A stored retry can release one, and so can the record
    // whose job slot that retry waits for.
    if task.order.lacks_memory()
        && !task.dispatch.awaits_job_slot()
        && task.deferral.stored().iter().next().is_some()
    {
        return Section::Source.start();
    }
    if !task.is_rereading_source() {
        return END;
    }
    task.lane(Lane::Source).map_or(END, LaneState::admitted_end)
}

fn request_load(
    task: TaskId,
    offsets: Option<(LoadFrom, Vec<Offset>)>,
    max_bytes: usize,
    cx: &mut Context<'_>,
) {
    if let Some(offsets) = offsets {
        let load = DeferredLoad::new(task.partition, task.epoch, offsets, max_bytes);
        cx.outbox.push(Output::LoadDeferred(Box::new(load)));
    }
}

/// Deferred records have been read from the source or the state topic.
pub(crate) fn on_loaded(
    task: &mut Task,
    mut load: DeferredLoad,
    dispatcher: &Dispatcher,
    cx: &mut Context<'_>,
) {
    load.filtered.sort_unstable();
    for mut record in std::mem::take(&mut load.records) {
        let offset = record.offset;
        if matches!(record.decoded.as_deref(), Some(Err(DecodeError::NotYet))) {
            task.deferral.await_schema(offset, cx.now.mono);
            continue;
        }
        let is_source_record = Section::of(offset) == Section::Source;
        if is_source_record && load.from == LoadFrom::State {
            restore_source_record(&mut record);
        }
        let is_filtered = load.filtered.binary_search(&offset).is_ok();
        let mut admission = decode::decode_deferred(task, record, is_filtered, cx);
        if is_source_record {
            admission = source_limit::reject_overtaken(task, admission, cx);
        }
        let (mut envelope, due, fate) = match admission {
            Admission::Deliver { envelope, due } => (envelope, due, None),
            Admission::Settle { envelope, fate } => (envelope, None, Some(fate)),
            Admission::Wait { .. } | Admission::SkipVersions { .. } => continue,
        };
        if task.deferral.is_looking_up() {
            task.deferral.add_found(offset, Found::Record(envelope));
            continue;
        }
        if is_source_record && source_limit::awaits_turn(task, &envelope, cx) {
            task.deferral.await_turn(offset);
            continue;
        }
        let is_in_doubt = if is_source_record {
            task.dispatch.is_held_in_doubt(offset)
        } else {
            task.is_stored_in_doubt(offset)
        };
        if is_in_doubt {
            Arc::make_mut(&mut envelope).life.in_doubt = true;
        }
        let loaded = Loaded {
            envelope,
            fate,
            due,
            is_filtered,
        };
        task.deferral.add_loaded(offset, loaded, load.max_bytes);
    }
    task.deferral.end_retention_check(cx.now.mono);
    if let Some(missing) = task.deferral.end_load(&load) {
        cx.outbox.push(Output::HeldMissing {
            partition: task.partition,
            epoch: task.epoch,
            missing,
        });
    }
    if task.deferral.end_wait()
        && let Some(requests) = task.lane_mut(Lane::Control)
    {
        // A lookup goes before the next load, or a draining backlog would keep it waiting.
        requests.release_first();
    }
    let is_stopped = |tenant: &Tenant| dispatcher.turns.tenants.is_stopped(tenant, cx.now.mono);
    let source = task.lanes.get(Lane::Source.index());
    let is_committed = |offset: Offset| source.is_some_and(|source| source.is_committed(offset));
    let lost = if load.from == LoadFrom::Source
        && let Some(start) = load.log_start
    {
        task.deferral.lose_before(start, is_stopped, is_committed)
    } else {
        Vec::new()
    };
    if let Some((first, last)) = lost.first().zip(lost.last()) {
        cx.outbox.push(Output::DeferredLost {
            partition: task.partition,
            offsets: *first..last.next(),
            count: lost.len().try_into().unwrap_or(u64::MAX),
        });
    }
    let next = task.deferral.start_next_load();
    request_load(task.id(), next, load.max_bytes, cx);
    if task.deferral.needs_commit() {
        cx.commit_queue.request_if_changed(task.partition);
    }
    cx.outbox.mark_dirty(task.partition);
}

/// Gives a stored source record its timestamp back, and the one defect that a copy cannot have.
fn restore_source_record(record: &mut Record) {
    if let Ok(stored) = headers::read_held(record) {
        record.timestamp = stored.origin_timestamp;
    }
    let reason = Reason::BadHeaderName.to_string();
    let has_bad_name = record.headers.iter().any(|header| {
        header.name == headers::name::REASON && header.value.as_deref() == Some(reason.as_bytes())
    });
    record.unnamed_headers = usize::from(has_bad_name);
}

fn admit_next(
    task: &mut Task,
    tenant: &Tenant,
    dispatcher: &mut Dispatcher,
    cx: &mut Context<'_>,
) -> Option<()> {
    if !task.can_admit(Lane::Held, cx) || task.order.has_tombstones() {
        return None;
    }
    let has_room = task.has_room_for_slot_waiter(Lane::Held, cx);
    let can_leave =
        |at| Section::of(at) != Section::Source && !cx.policy.schedule.delays.is_empty();
    let fits = |task: &Task, at, envelope: &Envelope| {
        has_room || can_leave(at) || task.dispatch.passes_slot_waiters(envelope, tenant)
    };
    let offset = next_ready(task, tenant, fits, cx)?;
    let Loaded {
        envelope,
        fate,
        due,
        is_filtered,
    } = task.deferral.admit(offset)?;
    let arrival = Arrival {
        id: task.next_held_id()?,
        read_from: ReadFrom::Deferred(offset),
        timestamp: cx.now.wall,
        release: None,
        tenant: tenant.clone(),
        is_filtered,
    };
    let admission = match fate {
        Some(fate) => Admission::Settle { envelope, fate },
        None => Admission::Deliver { envelope, due },
    };
    super::enter_window(task, arrival, admission, dispatcher, cx);
    // It may have been settled at once, which leaves room for the next load or record.
    cx.outbox.mark_dirty(task.partition);
    Some(())
}

/// The first loaded record of a tenant that `fits` and has no obstacle. Those that have one are set
/// aside.
fn next_ready(
    task: &mut Task,
    tenant: &Tenant,
    fits: impl Fn(&Task, Offset, &Envelope) -> bool,
    cx: &Context<'_>,
) -> Option<Offset> {
    let mut from = Section::Front.start();
    loop {
        let (position, envelope) = task.deferral.head_from(tenant, from)?;
        if let Some(obstacle) = obstacle(task, position, envelope, cx) {
            task.deferral.set_aside(tenant, position, obstacle);
        } else if fits(task, position, envelope) {
            return Some(position);
        }
        from = position.next();
    }
}

fn obstacle(
    task: &Task,
    position: Offset,
    envelope: &Envelope,
    cx: &Context<'_>,
) -> Option<Obstacle> {
    let is_source_record = Section::of(position) == Section::Source;
    if is_source_record && let Some(key) = task.order.overfull_key(envelope, cx.policy) {
        return Some(Obstacle::NoRoomToPark(key));
    }
    if let Some(key) = task.order.owned_key(envelope, &cx.policy.order)
        && !slot_holders::takes_key(task, envelope, key)
    {
        return Some(Obstacle::Owner(key));
    }
    // Its predecessor may have been deferred again since it became a head.
    let awaits_commit =
        !task.deferral.is_next(position) || is_source_record && follows_uncommitted(task, position);
    awaits_commit.then_some(Obstacle::Commit)
}

/// Whether a deferred source record, or an earlier record of its key, is uncommitted in the source
/// lane. A transaction could then take this one and leave the earlier one.
fn follows_uncommitted(task: &Task, offset: Offset) -> bool {
    task.lane(Lane::Source).is_none_or(|source| {
        let is_ready = |earlier| source.window.count_through(earlier) > Some(0);
        !source.is_committed(offset) || task.deferral.settled_before(offset).any(is_ready)
    })
}
