//! Passes records from their [tenants](super::tenants) to the call queues, and names those that
//! cannot be called soon to [`overflow`](super::overflow).

use std::collections::{BTreeMap, VecDeque};

use redrive_core::config::limits::{Share, Shares};
use redrive_core::config::policy::Policy;
use redrive_core::config::tenant::{Tenant, TenantState, TenantStatus};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::job;
use redrive_core::record::position::{Lane, Partition};
use redrive_core::time::Monotonic;
use redrive_core::worker::batch::OutcomeScope;

use super::destination::Destinations;
use super::overflow::can_leave;
use super::queue::{self, End, QueuePosition};
use super::recovery;
use super::scheduler::Scheduler;
use super::tenants::{Capacity, Congestion, Demand, SWEEP_INTERVAL, Tenants};
use crate::call::DestinationId;
use crate::context::Context;
use crate::deferral::Deferral;
use crate::delivery::{ActiveDelivery, DeliveryStage};
use crate::state::dispatch::Lookahead;
use crate::task::Task;
use crate::tasks::Tasks;

/// The records of a worker that wait for the turn of their tenant or their source topic.
#[derive(Debug)]
pub(crate) struct Turns {
    pub(crate) tenants: Tenants,
    /// Records that should no longer wait for their tenants in memory.
    evicted: VecDeque<DeliveryId>,
    /// The calls that the tenants divide.
    pub(super) slots: Option<usize>,
    sweep_at: Option<Monotonic>,
}

impl Turns {
    pub(super) fn new(policy: &Policy, slots: Option<usize>, seed: u64) -> Self {
        Self {
            tenants: Tenants::new(policy, seed),
            evicted: VecDeque::new(),
            slots,
            sweep_at: None,
        }
    }

    /// How a further record of a tenant would fare in a task.
    pub(super) fn congestion(
        &self,
        deferral: &Deferral,
        tenant: &Tenant,
        cx: &Context<'_>,
    ) -> Congestion {
        if self.tenants.are_used() && deferral.paused().contains(tenant) {
            return Congestion::Congested;
        }
        self.tenants
            .congestion(tenant, self.capacity(cx), cx.now.mono)
    }

    pub(crate) fn demand(
        &self,
        deferral: &Deferral,
        partition: Partition,
        tenant: &Tenant,
        cx: &Context<'_>,
    ) -> Demand {
        if !self.tenants.are_used() {
            Demand::up_to(cx.policy.deferral.load_size)
        } else if deferral.paused().contains(tenant) {
            Demand::NONE
        } else {
            self.tenants
                .demand(tenant, partition, self.capacity(cx), cx.now.mono)
        }
    }

    /// An operator has paused a tenant in this task.
    pub(crate) fn pause_tenant(&mut self, partition: Partition, tenant: &Tenant, now: Monotonic) {
        let waiting = self.tenants.take_waiting(partition, Some(tenant), now);
        self.evicted.extend(waiting);
    }

    /// The tenants that have deferred records or failures, or are stopped.
    pub(crate) fn statuses(&self, tasks: &Tasks, now: Monotonic) -> BTreeMap<Tenant, TenantStatus> {
        let mut all: BTreeMap<Tenant, TenantStatus> = BTreeMap::new();
        if self.tenants.are_topics() {
            return all;
        }
        for (tenant, status) in self.tenants.statuses(now) {
            all.entry(tenant.clone()).or_default().add(status);
        }
        for task in tasks.iter() {
            for (tenant, deferred) in task.deferral.stored().counts() {
                // Without tenants, the records that wait for a destination belong to none.
                if self.tenants.are_used() || !tenant.as_str().is_empty() {
                    all.entry(tenant.clone()).or_default().deferred += deferred;
                }
            }
            for tenant in task.deferral.paused() {
                all.entry(tenant.clone()).or_default().state = TenantState::Paused;
            }
        }
        all.retain(|_, status| *status != TenantStatus::default());
        all
    }

    /// Starts the turn of a record, or makes it wait for that. Returns whether it may be called.
    pub(super) fn take_turn(
        &mut self,
        task: &mut Task,
        id: DeliveryId,
        destinations: &Destinations,
        cx: &mut Context<'_>,
    ) -> bool {
        if !self.tenants.are_used() {
            return true;
        }
        let capacity = self.capacity(cx);
        let now = cx.now.mono;
        let is_next = !destinations.has_queued()
            && task.dispatch.queued.is_empty()
            && recovery::may_call(task, cx);
        let is_paused = is_paused_at(task, id);
        let is_isolated = task.dispatch.is_isolated();
        let tenants = &mut self.tenants;
        let Some(pending) = task.stage_mut(id).and_then(DeliveryStage::waiting_mut) else {
            return false;
        };
        if pending.turn.slots > 0 {
            tenants.refund_turn(&pending.tenant, now);
        }
        tenants.end_turn(pending, now);
        if is_next {
            tenants.on_queues_empty();
        }
        if is_paused {
            self.evicted.push_back(id);
        } else if is_isolated {
            // It is called alone, and crash isolation must find it in the call queue.
            return true;
        } else if is_next && let Some(turn) = tenants.try_turn(&pending.tenant, capacity, now) {
            pending.turn = turn;
            return true;
        } else {
            tenants.wait(&pending.tenant, id, now);
        }
        cx.outbox.mark_dirty(id.partition);
        false
    }

    /// Moves records to the call queues until they have enough for one call. The choice of tenant is
    /// so made as late as possible.
    pub(super) fn fill_queues(
        &mut self,
        tasks: &mut Tasks,
        destinations: &Destinations,
        shares: &Shares,
        lookahead: Lookahead,
        cx: &mut Context<'_>,
    ) -> Option<()> {
        if !self.tenants.are_used() {
            return None;
        }
        let capacity = self.capacity(cx);
        let now = cx.now.mono;
        let tenants = &mut self.tenants;
        tenants.unblock(capacity, now);
        let mut queued: usize = destinations
            .ids()
            .flat_map(|to| {
                let queues = destinations.get(to).scheduler.iter();
                queues.map(move |(partition, share)| (partition, to, share))
            })
            .filter_map(|(at, to, share)| Some(tasks.get(at)?.dispatch.queued.of(to, share).len()))
            .sum();
        if queued == 0 {
            tenants.on_queues_empty();
        }
        let mut has_new = destinations
            .iter()
            .any(|destination| destination.scheduler.has_new_records());
        let wanted = |tenants: &mut Tenants, has_new: bool| match lookahead {
            // The best probes are those of healthy tenants, however many others are queued.
            Lookahead::Source if tenants.prefer_healthy() => usize::MAX,
            // The probes need a first attempt, and a record of each tenant. Any more would go before
            // other tenants once the breaker closes.
            Lookahead::Source if !has_new || tenants.next_holds_no_slot() => capacity.window,
            // It must be in reach of an extra call.
            Lookahead::None if capacity.per_call == 1 && tenants.awaits_newcomer() => 2,
            Lookahead::None | Lookahead::Source => capacity.per_call,
            Lookahead::All => capacity.window,
        };
        while queued < wanted(tenants, has_new) {
            let (tenant, id) = tenants.next(shares, capacity, now)?;
            let Some(task) = tasks.current(id.partition, id.epoch) else {
                continue;
            };
            cx.outbox.mark_dirty(id.partition);
            if id.lane == Lane::Held && task.deferral.has_loaded(&tenant) {
                task.deferral.mark_for_check(tenant.clone());
            }
            if !recovery::may_call(task, cx) {
                task.dispatch.suspended.push(id);
            } else if let Some(pending) = task.stage_mut(id).and_then(DeliveryStage::waiting_mut) {
                pending.turn = tenants.start(&tenant, capacity, now);
                let to = pending.destination;
                queue::push(task, id, to, End::Back);
                queued += 1;
                has_new |= queue::share_of(task.acts_as(id)) == Share::New;
            }
        }
        Some(())
    }

    /// Takes a record that should no longer wait for its tenant in memory.
    pub(super) fn pop_overdue(&mut self) -> Option<DeliveryId> {
        self.evicted.pop_front()
    }

    pub(super) fn sweep_if_due(
        &mut self,
        tasks: &mut Tasks,
        destinations: &Destinations,
        cx: &mut Context<'_>,
    ) {
        let now = cx.now.mono;
        let is_due = self.sweep_at.take_if(|at| *at <= now).is_some();
        if cx.memory.has_deferred() || self.tenants.has_active() {
            self.sweep_at.get_or_insert(now.plus(SWEEP_INTERVAL));
        }
        if is_due {
            self.sweep(tasks, destinations, cx);
        }
    }

    /// The newest record that is queued for a failing destination, and whose tenant is healthy or,
    /// failing that, untried.
    pub(super) fn healthy_probe(
        &self,
        destination: DestinationId,
        scheduler: &Scheduler,
        tasks: &Tasks,
    ) -> Option<(QueuePosition, Tenant)> {
        let tenants = self.used_tenants()?;
        let may_be_healthy = |tenant| {
            tenants.is_healthy(tenant)
                || scheduler.wants_untried_probe() && tenants.is_untried(tenant)
        };
        let (at, pending) = queued_records(destination, scheduler, tasks)
            .filter(|(_, pending)| may_be_healthy(&pending.tenant))
            .max_by_key(|(_, pending)| {
                (
                    tenants.is_healthy(&pending.tenant),
                    pending.envelope.origin_timestamp,
                )
            })?;
        Some((at, pending.tenant.clone()))
    }

    /// The record for a call beyond the concurrency limit: one whose tenant has no calls that may hang.
    pub(super) fn newcomer(
        &self,
        destination: DestinationId,
        scheduler: &Scheduler,
        tasks: &Tasks,
    ) -> Option<QueuePosition> {
        let tenants = self.used_tenants()?;
        let queued = || queued_records(destination, scheduler, tasks);
        let newcomers = tenants.newcomers(queued().map(|(_, pending)| &pending.tenant));
        let (at, _) = queued().find(|(_, pending)| newcomers.contains(&pending.tenant))?;
        Some(at)
    }

    /// A probe to use instead of `picked`, if that is a retry or replay of a stopped tenant. Such
    /// records keep their attempts, so they stay at the front of the queue and fail probe after probe.
    ///
    /// A tenant that is preferred and keeps failing is soon stopped too, which ends the preference.
    /// Records without a tenant are never stopped, so they are not preferred.
    pub(super) fn better_probe(
        &self,
        picked: QueuePosition,
        scheduler: &Scheduler,
        tasks: &Tasks,
        now: Monotonic,
    ) -> Option<QueuePosition> {
        let tenants = &self.tenants;
        let task = tasks.get(picked.partition)?;
        let queue = task.dispatch.queued.of(picked.destination, picked.share);
        let pending = task.waiting(*queue.get(picked.index)?)?;
        if picked.share == Share::New || !tenants.is_stopped(&pending.tenant, now) {
            return None;
        }
        let (at, _) =
            queued_records(picked.destination, scheduler, tasks).find(|(at, pending)| {
                at.share == picked.share
                    && tenants.has_breaker(&pending.tenant)
                    && !tenants.is_stopped(&pending.tenant, now)
            })?;
        Some(at)
    }

    /// The tenant of a batch that has only one. Otherwise notes which records share a failure.
    pub(super) fn only_tenant(
        &self,
        tasks: &mut Tasks,
        ids: impl Iterator<Item = DeliveryId> + Clone,
        scope: OutcomeScope,
    ) -> Option<Tenant> {
        self.used_tenants()?;
        let mut tenants = ids
            .clone()
            .filter_map(|id| Some(running(tasks, id)?.tenant.clone()));
        let first = tenants.next()?;
        if tenants.all(|other| other == first) {
            return Some(first);
        }
        if scope == OutcomeScope::Call {
            for id in ids {
                if let Some(pending) = running(tasks, id) {
                    pending.turn.shares_failure = true;
                }
            }
        }
        None
    }

    pub(super) fn remove_task(&mut self, task: &mut Task, now: Monotonic) {
        self.tenants.take_waiting(task.partition, None, now);
        let lanes = task.lanes.iter_mut();
        for entry in lanes.flat_map(|lane| lane.window.open_mut()) {
            if let DeliveryStage::Queued(pending)
            | DeliveryStage::Running(pending)
            | DeliveryStage::Backoff(pending) = &mut entry.stage
            {
                self.tenants.end_turn(pending, now);
            }
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Monotonic> {
        let unblocks_at = self.tenants.next_deadline();
        unblocks_at.into_iter().chain(self.sweep_at).min()
    }

    fn used_tenants(&self) -> Option<&Tenants> {
        self.tenants.are_used().then_some(&self.tenants)
    }

    /// Evicts the records that have waited too long, and lets the tasks check their backlogs.
    fn sweep(&mut self, tasks: &mut Tasks, destinations: &Destinations, cx: &mut Context<'_>) {
        let capacity = self.capacity(cx);
        let tenants = &mut self.tenants;
        if tenants.are_used() {
            let queued = destinations
                .ids()
                .flat_map(|to| queued_records(to, &destinations.get(to).scheduler, tasks));
            if !tenants
                .newcomers(queued.map(|(_, pending)| &pending.tenant))
                .is_empty()
            {
                tenants.on_queued_newcomer();
            }
            let can_evict = |id: DeliveryId| {
                let task = tasks.get(id.partition);
                task.is_some_and(|task| can_leave(task, id, cx))
            };
            let is_verified = |id: DeliveryId| {
                let pending = tasks.get(id.partition).and_then(|task| task.waiting(id));
                let verification = pending.and_then(|pending| pending.verification.as_ref());
                verification.is_some_and(|verification| verification.not_applied)
            };
            self.evicted
                .extend(tenants.sweep(capacity, cx.now.mono, can_evict, is_verified));
        }
        for task in tasks.iter_mut() {
            let backlogged = task.deferral.backlogged_topics(cx.policy, cx.memory);
            if task.is_running() && backlogged != task.deferral.reported_topics {
                cx.commit_queue.request_if_changed(task.partition);
            }
            if !task.deferral.stored().is_empty() {
                task.deferral.mark_all_for_check();
                cx.outbox.mark_dirty(task.partition);
            }
        }
    }

    fn capacity(&self, cx: &Context<'_>) -> Capacity {
        let per_call = cx.records_per_call;
        let window = *cx.window;
        // Without a concurrency limit, the windows limit the calls.
        let slots = self.slots.map(|calls| calls * per_call);
        Capacity {
            load_size: cx.policy.deferral.load_size,
            slots: slots.unwrap_or(window - window / 4),
            per_call,
            window,
        }
    }
}

/// Whether the pause of its tenant stops a waiting record. An open job is still polled, because
/// other tenants need its slot.
pub(super) fn is_paused_at(task: &Task, id: DeliveryId) -> bool {
    !task.deferral.paused().is_empty()
        && task.waiting(id).is_some_and(|pending| {
            task.deferral.paused().contains(&pending.tenant) && !job::is_open(&pending.envelope)
        })
}

/// Whether a record's tenant is paused, and the record cannot leave memory.
pub(super) fn stays_suspended(task: &Task, id: DeliveryId, cx: &Context<'_>) -> bool {
    is_paused_at(task, id) && !can_leave(task, id, cx)
}

pub(super) fn running(tasks: &mut Tasks, id: DeliveryId) -> Option<&mut ActiveDelivery> {
    let DeliveryStage::Running(pending) = tasks.current(id.partition, id.epoch)?.stage_mut(id)?
    else {
        return None;
    };
    Some(pending)
}

/// The records in the call queues of a destination.
fn queued_records<'a>(
    destination: DestinationId,
    scheduler: &'a Scheduler,
    tasks: &'a Tasks,
) -> impl Iterator<Item = (QueuePosition, &'a ActiveDelivery)> {
    let queues = scheduler.iter().filter_map(move |(partition, share)| {
        let task = tasks.get(partition)?;
        let front = QueuePosition::front(destination, partition, share);
        let queue = task.dispatch.queued.of(destination, share);
        Some(queue.iter().enumerate().filter_map(move |(index, id)| {
            Some((QueuePosition { index, ..front }, task.waiting(*id)?))
        }))
    });
    queues.flatten()
}
