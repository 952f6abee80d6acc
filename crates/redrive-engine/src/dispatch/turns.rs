//! Passes records from their [tenants](super::tenants) to the call queues, and names those that
//! cannot be called soon to [`overflow`](super::overflow).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::limits::{Share, Shares};
use redrive_core::config::policy::Policy;
use redrive_core::config::tenant::{Tenant, TenantLimits, TenantState, TenantStatus};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::job;
use redrive_core::record::position::{Lane, Partition};
use redrive_core::time::{Monotonic, Now};
use redrive_core::worker::batch::OutcomeScope;

use super::breaker::Signal;
use super::concurrency::{Load, Purpose};
use super::destination::Destinations;
use super::health::Health;
use super::limits::WorkerLimits;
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

/// The longest interval between the probes of a tenant, if the pipeline has no breaker.
const PROBE_EVERY: Duration = Duration::from_secs(5);

/// The records of a worker that wait for the turn of their tenant or their source topic.
#[derive(Debug)]
pub(crate) struct Turns {
    tenants: Option<Tenants>,
    /// Records that should no longer wait for their tenants in memory.
    evicted: VecDeque<DeliveryId>,
    /// The calls that the tenants divide.
    pub(super) slots: Option<usize>,
    sweep_at: Option<Monotonic>,
}

impl Turns {
    pub(super) fn new(policy: &Policy, slots: Option<usize>, seed: u64) -> Self {
        Self {
            tenants: policy.has_turns().then(|| Tenants::new(policy, seed)),
            evicted: VecDeque::new(),
            slots,
            sweep_at: None,
        }
    }

    pub(crate) fn set_limits(&mut self, limits: Arc<TenantLimits>) {
        if let Some(tenants) = &mut self.tenants {
            tenants.set_limits(limits);
        }
    }

    /// How a further record of a tenant would fare in a task.
    pub(super) fn congestion(
        &self,
        deferral: &Deferral,
        tenant: &Tenant,
        cx: &Context<'_>,
    ) -> Congestion {
        match &self.tenants {
            None => Congestion::None,
            Some(_) if deferral.paused().contains(tenant) => Congestion::Congested,
            Some(tenants) => tenants.congestion(tenant, self.capacity(cx), cx.now.mono),
        }
    }

    pub(crate) fn demand(
        &self,
        deferral: &Deferral,
        partition: Partition,
        tenant: &Tenant,
        cx: &Context<'_>,
    ) -> Demand {
        match &self.tenants {
            None => Demand::up_to(cx.policy.deferral.load_size),
            Some(_) if deferral.paused().contains(tenant) => Demand::NONE,
            Some(tenants) => tenants.demand(tenant, partition, self.capacity(cx), cx.now.mono),
        }
    }

    /// An operator has paused a tenant in this task.
    pub(crate) fn pause_tenant(&mut self, partition: Partition, tenant: &Tenant, now: Monotonic) {
        if let Some(tenants) = &mut self.tenants {
            self.evicted
                .extend(tenants.take_waiting(partition, Some(tenant), now));
        }
    }

    /// An operator has resumed a tenant, which also closes its breaker.
    pub(crate) fn resume_tenant(&mut self, tenant: &Tenant, now: Monotonic) {
        if let Some(tenants) = &mut self.tenants {
            tenants.reset(tenant, now);
        }
    }

    /// Frees the slots that a record holds for its tenant.
    pub(crate) fn end_turn(&mut self, pending: &mut ActiveDelivery, now: Monotonic) {
        if let Some(tenants) = &mut self.tenants {
            tenants.end(&pending.tenant, &mut pending.turn, now);
        }
    }

    /// The turn of a record has ended with its verification, and its execution needs another.
    pub(super) fn keep_schedule(&mut self, tenant: &Tenant, now: Monotonic) {
        if let Some(tenants) = &mut self.tenants {
            tenants.keep_schedule(tenant, now);
        }
    }

    /// The tenants that have deferred records or failures, or are stopped.
    pub(crate) fn statuses(&self, tasks: &Tasks, now: Monotonic) -> BTreeMap<Tenant, TenantStatus> {
        if self.are_topics() {
            return BTreeMap::new();
        }
        let mut all: BTreeMap<Tenant, TenantStatus> = BTreeMap::new();
        let mut add = |tenant: &Tenant, status: TenantStatus| {
            if status != TenantStatus::default() {
                all.entry(tenant.clone()).or_default().add(status);
            }
        };
        for (tenant, status) in self
            .tenants
            .iter()
            .flat_map(|tenants| tenants.statuses(now))
        {
            add(tenant, status);
        }
        for task in tasks.iter() {
            // Without tenants, the records that wait for a destination belong to none.
            let counts = task.deferral.stored().counts().iter();
            for (tenant, &deferred) in
                counts.filter(|(tenant, _)| self.has_tenants() || !tenant.as_str().is_empty())
            {
                add(
                    tenant,
                    TenantStatus {
                        deferred,
                        ..TenantStatus::default()
                    },
                );
            }
            for tenant in task.deferral.paused() {
                let state = TenantState::Paused;
                add(
                    tenant,
                    TenantStatus {
                        state,
                        ..TenantStatus::default()
                    },
                );
            }
        }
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
        if self.tenants.is_none() {
            return true;
        }
        let capacity = self.capacity(cx);
        let now = cx.now.mono;
        let is_next = !destinations.has_queued()
            && task.dispatch.queued.is_empty()
            && recovery::may_call(task, cx);
        let is_paused = is_paused_at(task, id);
        let is_isolated = task.dispatch.is_isolated();
        let pending = task.stage_mut(id).and_then(DeliveryStage::waiting_mut);
        let Some((tenants, pending)) = self.tenants.as_mut().zip(pending) else {
            return false;
        };
        if pending.turn.slots > 0 {
            tenants.refund_turn(&pending.tenant, now);
        }
        tenants.end(&pending.tenant, &mut pending.turn, now);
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
        let capacity = self.capacity(cx);
        let now = cx.now.mono;
        let tenants = self.tenants.as_mut()?;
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
        if cx.memory.has_deferred() || self.tenants.as_ref().is_some_and(Tenants::has_active) {
            self.sweep_at.get_or_insert(now.plus(SWEEP_INTERVAL));
        }
        if is_due {
            self.sweep(tasks, destinations, cx);
        }
    }

    /// What a call says about the load of the handler. One tenant's own failures say nothing.
    pub(super) fn load_for_all(&self, load: Load, tenant: &Tenant, now: Monotonic) -> Load {
        self.tenants
            .as_ref()
            .map_or(load, |tenants| tenants.load_for_all(load, tenant, now))
    }

    /// The newest record that is queued for a failing destination, and whose tenant is healthy or,
    /// failing that, untried.
    pub(super) fn healthy_probe(
        &self,
        destination: DestinationId,
        scheduler: &Scheduler,
        tasks: &Tasks,
    ) -> Option<(QueuePosition, Tenant)> {
        let tenants = self.tenants.as_ref()?;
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
        let tenants = self.tenants.as_ref()?;
        let queued = || queued_records(destination, scheduler, tasks);
        let newcomers = tenants.newcomers(queued().map(|(_, pending)| &pending.tenant));
        let (at, _) = queued().find(|(_, pending)| newcomers.contains(&pending.tenant))?;
        Some(at)
    }

    /// The result of [`Self::healthy_probe`] is called.
    pub(super) fn use_as_probe(&mut self, tenant: &Tenant, now: Monotonic) {
        if let Some(tenants) = &mut self.tenants {
            tenants.use_as_probe(tenant, now);
        }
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
        let tenants = self.tenants.as_ref()?;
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
        self.tenants.as_ref()?;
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

    pub(super) const fn has_tenants(&self) -> bool {
        self.tenants.is_some()
    }

    pub(super) fn are_topics(&self) -> bool {
        self.tenants.as_ref().is_some_and(Tenants::are_topics)
    }

    /// Whether the call of a record, which has just failed, has hung.
    pub(super) fn has_hung(&self, pending: &ActiveDelivery, now: Monotonic) -> bool {
        self.tenants
            .as_ref()
            .is_some_and(|tenants| tenants.has_hung(pending.turn, now))
    }

    pub(super) fn remove_task(&mut self, task: &mut Task, now: Monotonic) {
        if let Some(tenants) = &mut self.tenants {
            tenants.take_waiting(task.partition, None, now);
            for entry in task
                .lanes
                .iter_mut()
                .flat_map(|lane| lane.window.open_mut())
            {
                if let DeliveryStage::Queued(pending)
                | DeliveryStage::Running(pending)
                | DeliveryStage::Backoff(pending) = &mut entry.stage
                {
                    tenants.end(&pending.tenant, &mut pending.turn, now);
                }
            }
        }
    }

    /// `partitions` is the worker's fraction of the pipeline's partitions.
    pub(super) fn rescale(&mut self, site_share: f64, partitions: f64, now: Monotonic) {
        if let Some(tenants) = &mut self.tenants {
            tenants.rescale(site_share, partitions, now);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Monotonic> {
        let unblocks_at = self.tenants.as_ref().and_then(Tenants::next_deadline);
        unblocks_at.into_iter().chain(self.sweep_at).min()
    }

    pub(super) fn purpose(&self) -> Purpose {
        self.tenants
            .as_ref()
            .map_or(Purpose::Work, Tenants::purpose)
    }

    /// Passes what a call says about the handler to the breaker of its tenant.
    pub(super) fn record_signal(
        &mut self,
        pending: &ActiveDelivery,
        signal: Signal,
        limits: &WorkerLimits,
        now: Now,
    ) {
        if let Some(tenants) = &mut self.tenants {
            let probe_every = limits.probe_every().unwrap_or(PROBE_EVERY);
            tenants.record_signal(pending, signal, probe_every, now);
        }
    }

    /// Applies a `Retry-After` to the tenant of a record, unless other tenants share the failure.
    pub(super) fn retry_after(&mut self, pending: &ActiveDelivery, wait: Duration, now: Monotonic) {
        if let Some(tenants) = &mut self.tenants
            && !pending.turn.shares_failure
        {
            tenants.retry_after(&pending.tenant, wait, now);
        }
    }

    /// A batch with a record of this tenant has an unknown outcome.
    pub(super) fn suspect(&mut self, tenant: &Tenant, now: Monotonic) {
        if let Some(tenants) = &mut self.tenants {
            tenants.suspect(tenant, now);
        }
    }

    /// The estimate of a tenant, if it blames the failures on the tenant and not on its records.
    pub(super) fn failing_health(&mut self, tenant: &Tenant) -> Option<&mut Health> {
        self.tenants.as_mut()?.failing_health(tenant)
    }

    pub(crate) fn is_stopped(&self, tenant: &Tenant, now: Monotonic) -> bool {
        self.tenants
            .as_ref()
            .is_some_and(|tenants| tenants.is_stopped(tenant, now))
    }

    /// Whether a tenant is stopped or hangs.
    pub(crate) fn is_failing(&self, tenant: &Tenant, now: Monotonic) -> bool {
        self.is_stopped(tenant, now)
            || self
                .tenants
                .as_ref()
                .is_some_and(|tenants| tenants.hangs(tenant))
    }

    /// The number of records that wait for their turn.
    pub(crate) fn waiting(&self) -> usize {
        self.tenants.as_ref().map_or(0, Tenants::waiting)
    }

    pub(super) fn fails_alone(&self, tenant: &Tenant, now: Monotonic) -> bool {
        self.tenants
            .as_ref()
            .is_some_and(|tenants| tenants.fails_alone(tenant, now))
    }

    /// Evicts the records that have waited too long, and lets the tasks check their backlogs.
    fn sweep(&mut self, tasks: &mut Tasks, destinations: &Destinations, cx: &mut Context<'_>) {
        let capacity = self.capacity(cx);
        if let Some(tenants) = &mut self.tenants {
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
