//! Decides which source records are deferred, and loads and admits them when their tenants can take
//! calls.

use std::sync::Arc;

use redrive_core::config::tenant::Tenant;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::deferred::DeferredLoad;

use super::Arrival;
use super::decode::{self, Admission};
use crate::Output;
use crate::context::Context;
use crate::deferral::{LoadBudget, Loaded};
use crate::delivery::{Disposition, ReadFrom};
use crate::dispatch::Dispatcher;
use crate::task::Task;

/// Replaces the admission of a source record that must wait for its key or its tenant.
pub(super) fn check_before_delivery(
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
    let (deferral, offset) = (&task.deferral, envelope.origin.offset);
    let follows = |key| deferral.last_deferred_before(key, offset).is_some();
    let is_deferred = cx.policy.order.key_of(envelope).is_some_and(follows)
        || deferral.stored().get(offset).is_some()
        || matches!(admission, Admission::Deliver { .. })
            && dispatcher.turns().defers(
                task,
                tenant,
                || crowds_out_others(task, envelope, cx),
                cx,
            );
    if !is_deferred {
        return admission;
    }
    Admission::Settle {
        envelope: Arc::clone(envelope),
        fate: Disposition::Defer,
    }
}

/// Whether a record would wait for its key in a queue or a store that stops the source when it is full.
fn crowds_out_others(task: &Task, envelope: &Envelope, cx: &Context<'_>) -> bool {
    let queued = task
        .lane(Lane::Source)
        .map_or(0, |it| it.window.behind_key());
    let long_queue = cx.policy.deferral.long_queue;
    let is_crowded = queued >= long_queue
        && (queued >= cx.policy.out_of_order.queued / 2 || cx.memory.are_queues_half_full());
    is_crowded && task.order.queue_length(envelope, &cx.policy.order) >= long_queue
        || would_fill_held_records(task, envelope, cx)
}

fn would_fill_held_records(task: &Task, envelope: &Envelope, cx: &Context<'_>) -> bool {
    let order = &cx.policy.order;
    let most = cx.policy.deferral.parked.min(order.held.per_key / 2);
    task.order.would_park(envelope, order, most)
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
        let check = DeferredLoad::new(task.partition, task.epoch, Vec::new(), 0);
        cx.outbox.push(Output::LoadDeferred(Box::new(check)));
    }
    // They are source records, and could be parked too.
    if task.deferral.is_idle() || !task.is_active(Lane::Held) || task.order.pauses_source() {
        return;
    }
    let read_to = task.lane(Lane::Source).map_or(Offset(0), |source| {
        source.first_unadmitted().max(source.committed)
    });
    let (mut offsets, mut turns) = (Vec::new(), Vec::new());
    for tenant in task.deferral.take_tenants_to_check() {
        let demand = dispatcher.turns().demand(task, &tenant, cx);
        if demand.to_load == 0 {
            task.deferral.unload(&tenant);
        } else if !task.deferral.is_loading() {
            let budget = LoadBudget {
                records: demand.to_load,
                span: cx.policy.deferral.load_span,
                bytes: max_bytes / 2,
            };
            task.deferral.pick(&tenant, budget, read_to, &mut offsets);
        }
        if demand.is_soon && task.deferral.has_loaded(&tenant) {
            task.deferral.mark_for_check(tenant.clone());
            turns.push((tenant, demand.to_admit));
        }
    }
    if !offsets.is_empty() {
        offsets.sort_unstable();
        task.deferral.start_load();
        let load = DeferredLoad::new(task.partition, task.epoch, offsets, max_bytes / 2);
        cx.outbox.push(Output::LoadDeferred(Box::new(load)));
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

/// Deferred records have been read from the source.
pub(crate) fn on_loaded(
    task: &mut Task,
    mut load: DeferredLoad,
    dispatcher: &Dispatcher,
    cx: &mut Context<'_>,
) {
    for record in std::mem::take(&mut load.records) {
        let offset = record.offset;
        let is_filtered = load.filtered.binary_search(&offset).is_ok();
        let (mut envelope, fate) = match decode::decode_deferred(task, record, is_filtered, cx) {
            Admission::Deliver { envelope, .. } => (envelope, None),
            Admission::Settle { envelope, fate } => (envelope, Some(fate)),
            Admission::Wait { .. } | Admission::SkipVersions { .. } => continue,
        };
        if task.dispatch.is_held_in_doubt(offset) {
            Arc::make_mut(&mut envelope).life.in_doubt = true;
        }
        let loaded = Loaded {
            envelope,
            fate,
            is_filtered,
        };
        task.deferral.add_loaded(offset, loaded, load.max_bytes);
    }
    task.deferral.end_load(&load);
    let is_stopped = |tenant: &Tenant| dispatcher.turns().is_stopped(tenant, cx.now.mono);
    let lost = load
        .log_start
        .map(|start| task.deferral.lose_before(start, is_stopped))
        .unwrap_or_default();
    if let Some((first, last)) = lost.first().zip(lost.last()) {
        cx.outbox.push(Output::DeferredLost {
            partition: task.partition,
            offsets: *first..last.next(),
            count: lost.len().try_into().unwrap_or(u64::MAX),
        });
    }
    if task.deferral.needs_commit() {
        cx.commit_queue.request_if_changed(task.partition);
    }
    cx.outbox.mark_dirty(task.partition);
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
    let is_ready = |envelope: &Envelope| is_next_of_key(task, envelope, cx);
    let offset = task.deferral.next_loaded(tenant, is_ready)?;
    let Loaded {
        envelope,
        fate,
        is_filtered,
    } = task.deferral.admit(offset)?;
    let arrival = Arrival {
        id: task.next_held_id()?,
        read_from: ReadFrom::Deferred,
        timestamp: cx.now.wall,
        release: None,
        tenant: tenant.clone(),
        is_filtered,
    };
    let admission = match fate {
        Some(fate) => Admission::Settle { envelope, fate },
        None => Admission::Deliver {
            envelope,
            due: None,
        },
    };
    super::enter_window(task, arrival, admission, dispatcher, cx);
    // It may have been settled at once, which leaves room for the next load or record.
    cx.outbox.mark_dirty(task.partition);
    Some(())
}

/// Whether the key of a loaded record is free, and no earlier record of it is uncommitted in the
/// source lane. Otherwise a transaction could take this one and leave the earlier one.
fn is_next_of_key(task: &Task, envelope: &Envelope, cx: &Context<'_>) -> bool {
    let (order, offset) = (&cx.policy.order, envelope.origin.offset);
    let Some(source) = task.lane(Lane::Source).filter(|it| it.is_committed(offset)) else {
        return false;
    };
    let Some(key) = order.key_of(envelope) else {
        return true;
    };
    let mut earlier = source.window.ready_before(offset);
    !task.order.is_owned(envelope, order)
        && !would_fill_held_records(task, envelope, cx)
        && !earlier.any(|settled| order.key_of(&settled.envelope) == Some(key))
}
