//! Decides which waiting records leave memory.
//!
//! A [deferred](crate::deferral) record is read twice, which takes longer than a very fast call. So a
//! record is deferred only if it keeps others from their calls, and does not move on quickly anyway.
//! A record that must follow a deferred one of its key has no choice, and does not come here.

use std::num::NonZeroU64;

use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::Policy;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::position::Lane;
use redrive_core::state::deferred::Section;
use redrive_core::time::Monotonic;
use redrive_core::worker::copier::LEAD_RECORDS;

use super::lookahead::RESPONSE_WAIT;
use super::tenants::Congestion;
use super::{Completion, Dispatcher, skip};
use crate::call::DestinationId;
use crate::context::Context;
use crate::task::Task;
use crate::tasks::Tasks;

/// A record, by the place where it waits or is about to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Waiter<'a> {
    /// The next record of this lane, which is not decoded yet.
    Unread(Lane),
    /// A source record that is about to enter the window.
    Source(&'a Tenant, &'a Envelope),
    /// A retry or a replay of this tenant that is about to enter the window.
    Redelivery(&'a Tenant),
    /// A source record that has queued behind its key, and is about to get it.
    Key(DeliveryId),
    /// Its tenant is paused, or has had no turn for it in time.
    Turn(DeliveryId),
    /// The first record in a call queue of a destination that takes no call now.
    Call(DeliveryId, DestinationId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Stay,
    Defer(Cause),
    /// Nothing changes before this time, or before the next event.
    Pause(Option<Monotonic>),
}

/// Why a record is deferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Key,
    Tenant,
    /// It is not loaded again before it is [recalled](super::postponement).
    Server,
}

impl Decision {
    pub(crate) const fn defers(self) -> bool {
        matches!(self, Self::Defer(_))
    }
}

impl Dispatcher {
    /// Decides whether a record stays in memory, is deferred, or pauses its lane. The work does not
    /// depend on the number of waiting records.
    pub(crate) fn decide(&self, task: &Task, waiter: Waiter<'_>, cx: &Context<'_>) -> Decision {
        let reason = match waiter {
            Waiter::Unread(lane) if is_deferral_full(task, lane, cx) => {
                return Decision::Pause(None);
            }
            Waiter::Unread(lane) => match awaits_queues_until(task, lane, cx) {
                Some(until) => return Decision::Pause(Some(until)),
                None => None,
            },
            Waiter::Source(tenant, envelope) if self.is_out_of_turn(task, tenant, envelope, cx) => {
                Some(Cause::Tenant)
            }
            Waiter::Source(_, envelope) => {
                crowds_out_other_keys(task, envelope, cx).then_some(Cause::Key)
            }
            Waiter::Redelivery(tenant) => {
                let congestion = self.turns.congestion(&task.deferral, tenant, cx);
                (congestion == Congestion::Congested).then_some(Cause::Tenant)
            }
            Waiter::Key(id) => lacks_room_to_park(task, id, cx).then_some(Cause::Key),
            Waiter::Turn(_) => Some(Cause::Tenant),
            Waiter::Call(id, to) if self.blocks_other_servers(task, id.lane, to, cx) => {
                // The probe in flight may close the breaker.
                let destination = self.destinations.get(to);
                let response_due = destination.called_at.plus(RESPONSE_WAIT);
                if destination.in_flight > 0 && cx.now.mono < response_due {
                    return Decision::Pause(Some(response_due));
                }
                Some(Cause::Server)
            }
            Waiter::Call(..) => None,
        };
        let can_defer = || match waiter {
            Waiter::Unread(_) | Waiter::Source(..) | Waiter::Redelivery(_) | Waiter::Key(_) => {
                cx.policy.defers_overflow() && cx.memory.has_room_for_deferred()
            }
            Waiter::Turn(id) | Waiter::Call(id, _) => can_leave(task, id, cx),
        };
        match reason {
            Some(reason) if can_defer() => Decision::Defer(reason),
            Some(_) | None => Decision::Stay,
        }
    }

    /// Ends the delivery of one record that should not wait for its tenant in memory.
    pub(super) fn evict(&mut self, tasks: &mut Tasks, cx: &mut Context<'_>) -> Option<Completion> {
        self.turns.sweep_if_due(tasks, &self.destinations, cx);
        loop {
            let id = self.turns.pop_overdue()?;
            let Some(task) = tasks.current(id.partition, id.epoch) else {
                continue;
            };
            cx.outbox.mark_dirty(id.partition);
            if self.decide(task, Waiter::Turn(id), cx).defers() {
                return skip::defer(task, id, cx);
            }
            task.dispatch.suspended.push(id);
        }
    }

    /// Whether a source record would wait long for its tenant, pass its deferred records, or take the
    /// job slot whose turn is another tenant's.
    fn is_out_of_turn(
        &self,
        task: &Task,
        tenant: &Tenant,
        envelope: &Envelope,
        cx: &Context<'_>,
    ) -> bool {
        if !self.turns.tenants.are_used() {
            return false;
        }
        let waits = match self.turns.congestion(&task.deferral, tenant, cx) {
            Congestion::Congested => true,
            Congestion::None => task.deferral.has_long_backlog(tenant, &cx.policy.deferral),
            Congestion::Probe | Congestion::Fast => false,
        };
        let takes_slot =
            task.dispatch.awaits_job_slot() && !task.dispatch.passes_slot_waiters(envelope, tenant);
        // In this order, a record that waits for its turn keeps the lane from reaching other topics.
        let delays_commits = task.commit_order == CommitOrder::Partition
            && cx.policy.topics_take_turns()
            && task.deferral.has_head(tenant);
        waits || takes_slot || delays_commits
    }

    /// Whether the queued records of a lane wait for a failing destination, and keep the records of
    /// another from being admitted, called or committed, or soon would.
    fn blocks_other_servers(
        &self,
        task: &Task,
        lane: Lane,
        to: DestinationId,
        cx: &Context<'_>,
    ) -> bool {
        if !self.destinations.is_down_alone(to) || !cx.policy.defers_overflow() {
            return false;
        }
        let most = task
            .dispatch
            .most_uncommitted(task.commit_order, cx.policy)
            .unwrap_or(cx.policy.out_of_order.queued);
        // They keep the slots of their tenants, and their job slots.
        self.turns.tenants.waiting() > 0
            || task.dispatch.awaits_job_slot()
            || task.commit_order == CommitOrder::Partition
            || task
                .lane(lane)
                .is_some_and(|state| state.queued(0) > most / 2)
            || cx.memory.is_half_full()
    }
}

/// Whether a waiting record can be deferred.
pub(super) fn can_leave(task: &Task, id: DeliveryId, cx: &Context<'_>) -> bool {
    task.can_call()
        && task.waiting(id).is_some_and(|pending| {
            pending.read_from.deferred_at().is_some() || cx.memory.has_room_for_deferred()
        })
}

/// Whether the next record of a lane may have to be deferred, and there is no room for that. The source
/// is still read as far as the deferred records wait for it.
fn is_deferral_full(task: &Task, lane: Lane, cx: &Context<'_>) -> bool {
    if cx.memory.has_room_for_deferred() {
        return false;
    }
    let first = task.deferral.stored().iter_all().next();
    let first = first.map(|record| Section::of(record.offset));
    match lane {
        Lane::Source => first.is_some() && !task.is_rereading_source(),
        // The deferred records may wait for the slots that polls free, and the held ones wait for
        // these lanes.
        Lane::Tier(_) | Lane::Replay => {
            first == Some(Section::Front)
                && cx.policy.jobs.is_none()
                && !cx.memory.has_room_beside_held()
        }
        Lane::Control | Lane::Held => false,
    }
}

/// Until when a lane waits for room in the queues of its keys, because they move fast.
fn awaits_queues_until(task: &Task, lane: Lane, cx: &Context<'_>) -> Option<Monotonic> {
    let until = task.lane(lane)?.awaits_queues_until?;
    let waits = lane == Lane::Source
        && until > cx.now.mono
        && are_crowded(task, cx)
        && cx.policy.defers_overflow();
    waits.then_some(until)
}

/// Whether a record would wait for its key in a queue or a store that stops the source when it is full.
fn crowds_out_other_keys(task: &Task, envelope: &Envelope, cx: &Context<'_>) -> bool {
    let long_queue = cx.policy.deferral.long_queue;
    are_crowded(task, cx) && task.order.queue_length(envelope, &cx.policy.order) >= long_queue
        || task.order.overfull_key(envelope, cx.policy).is_some()
}

/// Whether the key of a queued record has failed meanwhile, and cannot take more parked records.
fn lacks_room_to_park(task: &Task, id: DeliveryId, cx: &Context<'_>) -> bool {
    cx.policy.order.parks()
        && task.waiting(id).is_some_and(|pending| {
            let overfull = task.order.overfull_key(&pending.envelope, cx.policy);
            pending.decided.is_none() && overfull.is_some()
        })
}

/// Whether so many source records queue behind their keys that they keep others out.
fn are_crowded(task: &Task, cx: &Context<'_>) -> bool {
    let queued = task
        .lane(Lane::Source)
        .map_or(0, |source| source.window.behind_key());
    queued >= cx.policy.deferral.long_queue
        && match task.commit_order {
            CommitOrder::Key => {
                queued >= queue_limit(cx.policy) || cx.memory.are_queues_half_full()
            }
            // This order is chosen so that the offset waits for a slow record. Other topics must not.
            CommitOrder::Partition => cx.policy.topics_take_turns(),
        }
}

/// How many source records of a task may queue behind their keys before long queues are deferred.
/// With `sources`, the queues of all tasks together must stay well below the copier's lead.
fn queue_limit(policy: &Policy) -> usize {
    let own = policy.out_of_order.queued / 2;
    let share_of_lead = policy.sources.as_ref().and_then(|sources| {
        usize::try_from(LEAD_RECORDS / 2 / NonZeroU64::from(sources.partitions)).ok()
    });
    share_of_lead.map_or(own, |share| share.min(own))
}
