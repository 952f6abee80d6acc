//! Keeps the open jobs of a task within its share of `max-open`, also across crashes.
//!
//! 1. A record that may be called reserves a slot, or waits until one is free.
//! 2. The slot is committed to the state topic, and only then is the record posted.
//! 3. The slot is deleted with the record's final fate, or with any other that leaves no open job.
//!
//! Only polls free slots, so no waiting record may hold them up. Source records, deferred or not,
//! are no longer admitted once enough of them wait. Retries and replays can be ahead of polls,
//! cancellations and records that have a slot, so further ones wait in the first tier instead.

use std::collections::BTreeSet;
use std::time::Duration;

use redrive_core::config::policy::Policy;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::job;
use redrive_core::record::position::{Lane, TierIndex};
use redrive_core::state::job_slots::{JobSlotId, JobSummary};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Dropped;

use super::Completion;
use crate::commit_queue::CommitOutcome;
use crate::context::Context;
use crate::delivery::{DeliveryStage, Disposition, Settled, WaitsFor};
use crate::outbox::Timer;
use crate::state::dispatch::DispatchState;
use crate::state::job_slots::{InheritedSlots, JobSlots, SlotRequest, SlotWrites};
use crate::task::Task;
use crate::write::KeyValue;

/// How often expired slots are looked for. A slot lasts this much longer than its job can, so that
/// it needs no renewal if the job starts a little after the reservation.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// What becomes of a record that could otherwise be called.
pub(super) enum SlotCheck {
    /// It has a committed slot, or needs none.
    Call,
    /// [`update`] returns it once it has one.
    Wait,
    /// It must [`leave`] its lane.
    Leave,
}

/// What one transaction changes.
#[derive(Debug, Default)]
pub(crate) struct SlotChanges {
    writes: SlotWrites,
    /// For the commit mark.
    pub(crate) summary: Option<JobSummary>,
}

/// Finds or requests the slot of a waiting record. `limit` is the task's share.
pub(super) fn check(
    task: &mut Task,
    id: DeliveryId,
    limit: usize,
    cx: &mut Context<'_>,
) -> SlotCheck {
    let Some(pending) = task.waiting(id) else {
        return SlotCheck::Call;
    };
    let is_poll = job::is_open(&pending.envelope);
    let slot = JobSlotId::of(&pending.envelope);
    let tenant = pending.tenant.clone();
    let lane = pending.read_from.acts_as(id.lane);
    let must_leave = matches!(lane, Lane::Tier(_) | Lane::Replay)
        && !task.has_room_for_slot_waiter(id.lane, cx)
        && !cx.policy.schedule.delays.is_empty();
    let slots = &mut task.dispatch.job_slots;
    slots.limit = limit;
    if is_poll || slots.claim(slot) {
        slots.set_tenant(slot, &tenant);
        slots.inherited = InheritedSlots::Found;
        return SlotCheck::Call;
    }
    cx.outbox.mark_dirty(id.partition);
    let is_next = slots.awaiting_slot.is_empty() && slots.has_free_for(&tenant)
        || slots.is_last_left_to(&tenant);
    let request = SlotRequest {
        record: id,
        slot,
        tenant,
    };
    if is_next || slots.is_changing(slot) {
        slots.reserve(request);
    } else if must_leave {
        return SlotCheck::Leave;
    } else {
        slots.awaiting_slot.push_back(request);
    }
    if let Some(lane) = task.lane_mut(id.lane) {
        lane.slot_waiters += 1;
    }
    SlotCheck::Wait
}

/// Takes a record off the list of those for which no slot is free.
pub(crate) fn stop_waiting(task: &mut Task, id: DeliveryId) {
    task.dispatch
        .job_slots
        .awaiting_slot
        .retain(|request| request.record != id);
    if let Some(lane) = task.lane_mut(id.lane) {
        lane.slot_waiters -= 1;
    }
}

/// Sends a record for which no slot is free to the first tier.
pub(crate) fn leave(
    stage: &mut DeliveryStage,
    id: DeliveryId,
    cx: &mut Context<'_>,
) -> Option<Completion> {
    let tier = TierIndex(0);
    let fate = Disposition::Wait {
        tier,
        due: cx.now.wall.plus(cx.policy.schedule.delay(tier)?),
        waits_for: WaitsFor::Slot,
    };
    let pending = stage.take_waiting()?;
    cx.outbox.mark_dirty(id.partition);
    Some(Completion { id, pending, fate })
}

/// Gives the free slots to waiting records, and asks for their commit. Returns the records whose
/// slots were committed.
pub(super) fn update(task: &mut Task, limit: usize, cx: &mut Context<'_>) -> Vec<DeliveryId> {
    let task_id = task.id();
    let can_call = task.can_call();
    let is_running = task.is_running();
    let slots = &mut task.dispatch.job_slots;
    let mut ready = Vec::new();
    slots.limit = limit;
    if std::mem::take(&mut slots.has_changed) {
        for request in std::mem::take(&mut slots.awaiting_commit) {
            if slots.claim(request.slot) {
                ready.push(request.record);
            } else if slots.is_changing(request.slot) {
                slots.awaiting_commit.push(request);
            } else {
                slots.awaiting_slot.push_back(request);
            }
        }
    }
    while can_call
        && slots.free() > 0
        && let Some(next) = slots
            .awaiting_slot
            .iter()
            .position(|request| slots.has_free_for(&request.tenant))
        && let Some(request) = slots.awaiting_slot.remove(next)
    {
        slots.reserve(request);
    }
    if is_running && slots.needs_commit() {
        cx.commit_queue.request_if_changed(task.partition);
    }
    if !slots.is_empty() && !std::mem::replace(&mut slots.has_expiry_timer, true) {
        let timer = Timer::JobSlots(task_id);
        cx.outbox
            .set_timer(cx.now.mono.plus(EXPIRY_INTERVAL), timer);
    }
    for id in &ready {
        cx.outbox.mark_dirty(id.partition);
        if let Some(lane) = task.lane_mut(id.lane) {
            lane.slot_waiters -= 1;
        }
    }
    ready
}

/// Frees the slots that no record has used until their time. Such a record was lost, or queues behind
/// an earlier one of its key that needs the slot, as after an offset reset.
pub(crate) fn on_expiry_timer(task: &mut Task, cx: &mut Context<'_>) {
    let queued: BTreeSet<_> = task.order.queued().collect();
    let entries = task.lanes().flat_map(|(lane, state)| {
        let queued = &queued;
        let entries = state.window.iter();
        entries.filter(move |entry| !queued.contains(&(lane, entry.offset)))
    });
    let admitted = entries.filter_map(|entry| entry.stage.envelope().map(JobSlotId::of));
    let admitted: BTreeSet<_> = admitted.collect();
    let slots = &mut task.dispatch.job_slots;
    slots.expire(cx.now.wall, &admitted);
    slots.has_expiry_timer = false;
    if slots.inherited == InheritedSlots::Awaited {
        slots.inherited = InheritedSlots::Searched;
    }
    cx.outbox.mark_dirty(task.partition);
}

impl SlotChanges {
    /// The changes of a transaction with the `taken` records. It is `None` if the task's records are
    /// blocked, because the state topic may be the cause.
    pub(crate) fn plan<'a>(
        task: &Task,
        taken: Option<impl Iterator<Item = &'a Settled>>,
        cx: &Context<'_>,
    ) -> Self {
        let slots = &task.dispatch.job_slots;
        let mut writes = SlotWrites::new();
        if cx.policy.jobs.is_none() && slots.is_empty() {
            return Self::default();
        }
        if let Some(taken) = taken {
            if task.is_running() {
                let deadline = cx.now.wall.plus(cx.policy.deadline);
                let expires_at = last_poll(deadline, cx.policy).plus(EXPIRY_INTERVAL);
                writes = slots.pending_writes(expires_at);
            }
            taken.for_each(|settled| add_write(slots, settled, &mut writes, cx));
        }
        let open = slots.count_after(&writes);
        // The last slot can stay free for another tenant.
        let is_full = (1..=open).contains(&slots.limit)
            || open + 1 == slots.limit && slots.free() == 1 && task.dispatch.awaits_job_slot();
        Self {
            writes,
            summary: (open > 0).then_some(JobSummary { open, is_full }),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = KeyValue> {
        self.writes.iter().map(|(id, at)| id.entry(*at))
    }

    pub(crate) fn on_begun(&self, dispatch: &mut DispatchState) {
        dispatch.job_slots.on_commit_begun(&self.writes);
    }

    pub(crate) fn on_ended(&self, dispatch: &mut DispatchState, ended: CommitOutcome) {
        if ended == CommitOutcome::Committed {
            dispatch.job_slots.on_committed(&self.writes);
        }
        dispatch.job_slots.on_transaction_end();
    }
}

/// Deletes or renews the slot of a settled record.
fn add_write(slots: &JobSlots, settled: &Settled, writes: &mut SlotWrites, cx: &Context<'_>) {
    let envelope = &settled.envelope;
    let id = JobSlotId::of(envelope);
    let is_final = match settled.fate {
        Disposition::Answered(_) => return,
        // Another copy of the record has the slot.
        Disposition::Drop(Dropped::Withdrawn) if !slots.is_expired(id) => return,
        Disposition::Emit(_)
        | Disposition::Filtered
        | Disposition::DeadLetter(_)
        | Disposition::Drop(_) => true,
        Disposition::Retry { .. }
        | Disposition::Hop { .. }
        | Disposition::Wait { .. }
        | Disposition::Hold { .. }
        | Disposition::Defer
        | Disposition::Store { .. } => false,
    };
    let slot = slots.get(id);
    if is_final || !job::is_open(envelope) && slot.is_none_or(|slot| !slot.is_in_use) {
        writes.extend(slot.map(|_| (id, None)));
    } else if let Some(needed) = envelope.life.deadline_at.map(|at| last_poll(at, cx.policy))
        // A slot that has expired would be written and deleted again and again.
        && cx.now.wall <= needed.plus(EXPIRY_INTERVAL)
        && slot.is_none_or(|slot| slot.expires_at < needed)
    {
        writes.insert(id, Some(needed.plus(EXPIRY_INTERVAL)));
    }
}

/// When a job with this deadline is polled at the latest, unless its tier lags.
fn last_poll(deadline: Timestamp, policy: &Policy) -> Timestamp {
    deadline.plus(policy.schedule.delay(TierIndex(0)).unwrap_or_default())
}
