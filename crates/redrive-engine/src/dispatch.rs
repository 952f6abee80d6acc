//! Decides which record gets the next handler call, within the concurrency limit, the rate limit,
//! the shares and the circuit breaker.
//!
//! A lane that has enough records for a call in the call queue admits no further record. So a
//! backlog stays in Kafka, holds no key that a record of another share needs, and leaves nothing
//! half done when the worker stops. [`lookahead`] describes the exceptions.

use std::collections::VecDeque;
use std::time::Duration;

use redrive_core::config::limits::{Bound, Limits, PartitionCounts, Share};
use redrive_core::config::policy::{MAX_WINDOW, Policy};
use redrive_core::config::tenant::Tenant;
use redrive_core::record::class::Reason;
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::position::{Epoch, Partition};
use redrive_core::state::FailedRetries;
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::recovery::ServerSet;
use redrive_core::time::{Monotonic, Now};
use redrive_core::worker::batch::Batch;
use redrive_core::worker::calls::CallCounts;
use redrive_core::worker::estimate::ConcurrencyLimit;
use redrive_core::worker::event::{Report, Restored};
use redrive_core::worker::isolation::{IsolationGrant, IsolationRequest};
use redrive_core::worker::party::Party;
use redrive_core::worker::status::WorkerStatus;

use self::attempt::FailingKeys;
use self::batch::{Batches, DESTINATION};
use self::breaker_report::BreakerReport;
use self::concurrency::{Load, NextCall, Peers};
use self::destination::{Destinations, Router};
use self::handler_crash::HandlerCrashTracker;
use self::isolation::{CrashIsolation, IsolationStep};
use self::job_slots::SlotCheck;
use self::limits::WorkerLimits;
use self::postponement::Postponements;
use self::queue::{End, QueuePosition};
use self::random::Random;
use self::recent_ids::RecentIds;
use self::turns::Turns;
use crate::call::DestinationId;
use crate::commit_queue::Workload;
use crate::context::Context;
use crate::delivery::{ActiveDelivery, DeliveryStage, Disposition};
use crate::state::dispatch::Lookahead;
use crate::state::job_slots::JobSlots;
use crate::task::Task;
use crate::tasks::Tasks;

mod attempt;
mod batch;
mod breaker;
mod breaker_report;
mod complete;
pub(crate) mod concurrency;
pub(crate) mod destination;
pub(crate) mod handler_crash;
mod health;
mod isolation;
pub(crate) mod job_slots;
mod limits;
mod lookahead;
mod outcome;
pub(crate) mod overflow;
mod party;
mod postponement;
mod queue;
mod random;
mod rate;
mod recent_ids;
pub(crate) mod recovery;
mod scheduler;
mod skip;
mod start;
pub(crate) mod tenants;
mod turns;

/// How often a dead letter that is delayed by a flood is checked again.
const FLOOD_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Coordinates the parts that decide on a worker's calls, and counts the calls in flight.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    limits: WorkerLimits,
    destinations: Destinations,
    /// The destination of the last queued call. They take turns.
    last_served: DestinationId,
    breaker_report: BreakerReport,
    /// The destinations in an outage, as the tasks store them for their next owners.
    outage: ServerSet,
    pub(crate) turns: Turns,
    /// `None` if each call carries one record.
    batches: Option<Batches>,
    lookahead: Lookahead,
    postponements: Postponements,
    isolation: CrashIsolation,
    /// Records that have found no job slot, and may not wait for one in their lanes.
    without_slot: VecDeque<DeliveryId>,
    failing_keys: FailingKeys,
    handler_crashes: HandlerCrashTracker,
    /// Records whose calls are in flight, over all tasks.
    in_flight: usize,
    /// Whether records wait for the concurrency limit of a destination that works.
    has_backlog: bool,
    wakeup: Wakeup,
    counts: CallCounts,
    recent_ids: RecentIds,
    jitter: Random,
}

/// When a record that waits for a token, a probe or a slot can be called.
#[derive(Debug, Default)]
struct Wakeup(Option<Monotonic>);

/// A record whose delivery has ended, with its fate.
#[must_use]
pub(crate) struct Completion {
    pub(crate) id: DeliveryId,
    pub(crate) pending: Box<ActiveDelivery>,
    pub(crate) fate: Disposition,
}

impl Dispatcher {
    pub(crate) fn new(policy: &Policy, routing: Option<(usize, Router)>, seed: u64) -> Self {
        let destinations = Destinations::new(policy, routing);
        Self {
            limits: WorkerLimits::new(policy.limits.clone()),
            turns: Turns::new(policy, destinations.tenant_slots(), seed),
            destinations,
            last_served: DestinationId::default(),
            breaker_report: BreakerReport::default(),
            outage: ServerSet::default(),
            batches: policy.batch.map(Batches::new),
            lookahead: Lookahead::default(),
            postponements: Postponements::default(),
            isolation: CrashIsolation::default(),
            without_slot: VecDeque::new(),
            failing_keys: FailingKeys::default(),
            handler_crashes: HandlerCrashTracker::default(),
            in_flight: 0,
            has_backlog: false,
            wakeup: Wakeup::default(),
            counts: CallCounts::default(),
            recent_ids: RecentIds::default(),
            jitter: Random::new(seed),
        }
    }

    /// Calls the handler for a record that owns its key, or queues the call.
    pub(crate) fn dispatch(&mut self, task: &mut Task, id: DeliveryId, cx: &mut Context<'_>) {
        if let Some(limit) = self.limits.job_slots(task.partition, cx.policy) {
            match job_slots::check(task, id, limit, cx) {
                SlotCheck::Call => {}
                SlotCheck::Wait => return,
                SlotCheck::Leave => return self.without_slot.push_back(id),
            }
        }
        let now = cx.now.mono;
        let is_isolated = task.dispatch.is_isolated();
        let mut to = DestinationId::default();
        if (self.batches.is_some() || self.destinations.len() > 1)
            && let Some(pending) = task.stage_mut(id).and_then(DeliveryStage::waiting_mut)
        {
            // Crash isolation takes its suspects from the queues of the first destination.
            if !is_isolated {
                to = self.destinations.destination_of(&pending.envelope);
            }
            pending.destination = to;
            pending.queued_at = now;
        }
        if !self.turns.take_turn(task, id, &self.destinations, cx) {
            return;
        }
        if self.batches.is_none()
            && !self.destinations.has_queued()
            && self.blocked_until(to, now).is_none()
            && self.can_call_directly(task, id, to, cx)
        {
            return self.start_call(task, id, cx);
        }
        if queue::push(task, id, to, End::Back).is_some() {
            cx.outbox.mark_dirty(id.partition);
        }
    }

    /// Starts one queued call if the limits allow it and no task is dirty, and marks its task
    /// dirty. Returns the record instead if it ends without a call.
    ///
    /// `open_mark` returns what the open transaction commits for a partition.
    pub(crate) fn dispatch_next(
        &mut self,
        tasks: &mut Tasks,
        open_mark: impl Fn(Partition) -> Option<(Epoch, CommitMark)>,
        cx: &mut Context<'_>,
    ) -> Option<Completion> {
        self.wakeup = Wakeup(None);
        self.has_backlog = false;
        if let Some(batches) = &mut self.batches {
            batches.clear_deadline();
        }
        self.postponements.recall(&self.destinations, tasks, cx);
        while let Some(id) = self.without_slot.pop_front() {
            let task = tasks.current(id.partition, id.epoch);
            if let Some(completion) =
                task.and_then(|task| job_slots::leave(task.stage_mut(id)?, id, cx))
            {
                return Some(completion);
            }
        }
        if let Some(completion) = self.evict(tasks, cx) {
            return Some(completion);
        }
        let first = DestinationId::default();
        let blocked_until = self.blocked_until(first, cx.now.mono);
        match self
            .isolation
            .step(tasks, open_mark, self.in_flight, blocked_until, cx)
        {
            IsolationStep::Call(partition, share) => {
                return self.dequeue(
                    tasks.get_mut(partition)?,
                    QueuePosition::front(first, partition, share),
                    cx,
                );
            }
            IsolationStep::WaitUntil(until) => self.wakeup = Wakeup(Some(until)),
            IsolationStep::None => {}
        }
        let count = self.destinations.len();
        let last = self.last_served.0;
        for to in (1..=count).map(|step| DestinationId((last + step) % count)) {
            if !cx.outbox.has_dirty()
                && !self.destinations.get(to).scheduler.is_empty()
                && let Some(completion) = self.dispatch_to(to, tasks, cx)
            {
                return Some(completion);
            }
        }
        if !cx.outbox.has_dirty() {
            self.update_lookahead(tasks, cx);
        }
        let shares = self.limits.shares();

        self.turns
            .fill_queues(tasks, &self.destinations, shares, self.lookahead, cx);
        None
    }

    /// Updates the recovery state of a task that has changed, and its entries in the schedulers.
    pub(crate) fn refresh_task(&mut self, task: &mut Task, cx: &mut Context<'_>) {
        let limit = self.limits.job_slots(task.partition, cx.policy);
        for id in job_slots::update(task, limit.unwrap_or(0), cx) {
            self.dispatch(task, id, cx);
        }
        let was_isolated = task.dispatch.is_isolated();
        recovery::update(task, cx);
        if was_isolated && !task.dispatch.is_isolated() && self.turns.tenants.are_used() {
            // Crash isolation has queued these records without a turn of their tenants.
            for share in Share::ALL {
                let at = QueuePosition::front(DestinationId::default(), task.partition, share);
                while let Some(id) = queue::remove(task, at) {
                    task.dispatch.suspended.push(id);
                }
            }
        }
        self.resume_suspended(task, cx);
        if task.dispatch.set_lookahead(self.lookahead) {
            cx.outbox.mark_dirty(task.partition);
        }
        for to in self.destinations.ids() {
            let scheduler = &mut self.destinations.get_mut(to).scheduler;
            for share in Share::ALL {
                if !task.dispatch.queued.of(to, share).is_empty() && recovery::may_call(task, cx) {
                    scheduler.insert(task.partition, share);
                } else {
                    scheduler.remove(task.partition, share);
                }
            }
        }
    }

    /// Reports a change of the breaker's state. Returns whether [`Context::is_blocked_by_breaker`]
    /// has changed.
    pub(crate) fn refresh_breaker(&mut self, cx: &mut Context<'_>) -> bool {
        for destination in self.destinations.iter_mut() {
            destination.breaker.tick(cx.now.mono);
        }
        self.breaker_report.update(&self.destinations, cx);
        let stalled = self.destinations.ids().any(|to| {
            self.destinations.breaker(to).state().is_open()
                && !self.destinations.get(to).scheduler.is_empty()
        });
        std::mem::replace(cx.is_blocked_by_breaker, stalled) != stalled
    }

    /// Reports the start and the end of an outage, and has every task commit it.
    pub(crate) fn refresh_outage(&mut self, tasks: &mut Tasks, cx: &mut Context<'_>) {
        let outage = if self.has_breaker() {
            self.destinations.in_outage(cx.now.mono)
        } else {
            ServerSet::default()
        };
        let before = std::mem::replace(&mut self.outage, outage);
        if before == outage {
            return;
        }
        if before.is_empty() {
            cx.outbox.report(Report::OutageStarted);
        } else if outage.is_empty() {
            cx.outbox.report(Report::OutageEnded);
        }
        for task in tasks.iter_mut() {
            task.dispatch.recovery.outage = outage;
            cx.outbox.mark_dirty(task.partition);
        }
    }

    /// Lets the window and the slots of the tenants follow the concurrency limit.
    pub(crate) fn refresh_window(&mut self, tasks: &Tasks, cx: &mut Context<'_>) {
        if self.turns.tenants.are_used() {
            self.turns.slots = self.destinations.tenant_slots();
        }
        let reach = cx.policy.adaptive_window.then(|| self.destinations.reach());
        let Some(reach) = reach.flatten() else {
            return;
        };
        // The window changes in steps, because with `verify` each change is committed.
        let wanted = (reach * cx.records_per_call * 2).next_power_of_two();
        let window = wanted.min(MAX_WINDOW).max(cx.policy.flow.window);
        if std::mem::replace(cx.window, window) < window {
            for task in tasks.iter() {
                cx.outbox.mark_dirty(task.partition);
            }
        }
    }

    /// Takes over the recovery data and the job slots that the previous owner of a task has committed.
    pub(crate) fn restore_task(
        &mut self,
        task: &mut Task,
        found: &mut Restored,
        cx: &mut Context<'_>,
    ) {
        recovery::restore(task, found, cx);
        let inherited = task.dispatch.recovery.committed.outage;
        self.destinations.inherit_outage(inherited, cx.now);
        task.dispatch.recovery.outage = self.outage;
        task.dispatch.job_slots =
            JobSlots::restore(std::mem::take(&mut found.job_slots), cx.policy);
        if task.dispatch.is_isolated() {
            self.isolation.add(task.partition);
        }
    }

    pub(crate) fn restore_failing_keys(&mut self, task: &Task, failing: FailedRetries) {
        party::count_restored(&mut self.counts.parties, failing, task);
    }

    pub(crate) fn remove_task(&mut self, task: &mut Task, now: Now) {
        self.turns.remove_task(task, now.mono);
        self.in_flight = self.in_flight.saturating_sub(task.dispatch.in_flight());
        if let Some(batches) = &mut self.batches {
            for permit in batches.remove_task(task.partition) {
                self.adapt_concurrency(DESTINATION, permit, Load::NoInformation, now);
            }
        }
        for entry in task.lanes.iter().flat_map(|lane| lane.window.open()) {
            if let DeliveryStage::Running(pending) = &entry.stage {
                self.destinations.record_end(pending);
                if let Some(permit) = pending.permit {
                    self.adapt_concurrency(pending.destination, permit, Load::NoInformation, now);
                }
            }
        }
        self.handler_crashes.remove_task(task.partition);
        for destination in self.destinations.iter_mut() {
            for share in Share::ALL {
                destination.scheduler.remove(task.partition, share);
            }
        }
        // Other tasks may be waiting for its calls or its suspect.
        if self.destinations.has_queued()
            || self.isolation.is_active()
            || self.turns.tenants.are_used()
        {
            self.wakeup = Wakeup(Some(Monotonic::default()));
        }
    }

    pub(crate) fn set_limits(&mut self, limits: Limits) {
        self.limits.configured = limits;
    }

    pub(crate) const fn set_partition_counts(&mut self, counts: PartitionCounts) {
        self.limits.partition_counts = counts;
    }

    pub(crate) const fn set_isolation_grant(&mut self, grant: IsolationGrant) {
        self.isolation.set_grant(grant);
    }

    /// Computes the worker's share of the limits, after they or its tasks have changed.
    pub(crate) fn rescale_limits(&mut self, tasks: &Tasks, now: Monotonic) {
        let partitions = self.limits.partition_counts.pipeline;
        let is_alone = usize::try_from(partitions).is_ok_and(|all| tasks.len() >= all);
        let destinations = self.destinations.iter_mut();
        for limiter in destinations.flat_map(|destination| &mut destination.limiter) {
            limiter.set_peers(if is_alone { Peers::None } else { Peers::Some });
        }
        let running = tasks.iter().filter(|task| task.is_running()).count();
        self.limits.rescale(
            running,
            &mut self.turns.tenants,
            &mut self.destinations,
            now,
        );
    }

    /// Counts a fate towards the flood limit, if it is a dead letter that counts.
    pub(crate) fn record_fate(&mut self, envelope: &Envelope, fate: &Disposition, now: Monotonic) {
        if counts_as_flood(envelope, fate) {
            self.destinations
                .worker_breaker_mut()
                .record_dead_letter(now);
        }
    }

    /// During a flood, a dead letter that needs no handler call is a probe too, and yields to new
    /// records, which could succeed. Returns how long it must wait; `None` uses up the probe.
    pub(crate) fn delay_dead_letter(&mut self, now: Monotonic) -> Option<Duration> {
        if let Some(probe_at) = self.destinations.worker_breaker().blocked_until(now) {
            return Some(probe_at.since(now).min(FLOOD_POLL_INTERVAL));
        }
        if self
            .destinations
            .iter()
            .any(|destination| destination.scheduler.has_new_records())
        {
            return Some(FLOOD_POLL_INTERVAL);
        }
        self.destinations.worker_breaker_mut().use_probe(now);
        None
    }

    pub(crate) fn reset_breaker(&mut self, now: Monotonic) {
        for destination in self.destinations.iter_mut() {
            destination.health.reset(now);
            destination.breaker.reset(now);
        }
    }

    /// Counts a source record if a recent one has the same content id.
    pub(crate) fn count_equal_id(&mut self, record: &Envelope) {
        if let Some(other) = self.recent_ids.add(record) {
            let equal = &mut self.counts.equal_ids;
            equal.count += 1;
            equal
                .example
                .get_or_insert_with(|| [other, record.origin.clone()]);
        }
    }

    /// Adds the last failure of a record to the call counts.
    pub(crate) fn count_failure(&mut self, envelope: &Envelope) {
        outcome::count_failure(&mut self.counts, envelope, None);
    }

    /// Counts a record that becomes a dead letter without a call.
    pub(crate) fn count_uncalled(&mut self, envelope: &Envelope, tenant: &Tenant, policy: &Policy) {
        self.count_failure(envelope);
        // Each record of a team's own consumer stands for a call that has failed there.
        if policy.consumer.is_none() {
            self.counts.uncalled += 1;
            party::count_uncalled(&mut self.counts.parties, envelope, tenant, policy);
        }
    }

    pub(crate) fn pop_batch(&mut self) -> Option<Batch> {
        self.batches.as_mut()?.pop_unsent()
    }

    /// The tenant, server and source topic that a call counts for.
    pub(crate) fn parties_of(
        &self,
        delivery: &ActiveDelivery,
        policy: &Policy,
    ) -> impl Iterator<Item = Party> + use<> {
        party::parties_of(delivery, &self.destinations, policy)
    }

    pub(crate) fn take_call_counts(&mut self) -> CallCounts {
        std::mem::take(&mut self.counts)
    }

    /// When something may change without another event.
    pub(crate) fn next_deadline(&self) -> Option<Monotonic> {
        let steps = self
            .destinations
            .iter()
            .filter_map(|destination| destination.breaker.ramp_step());
        let step_ends = steps.map(|(_, until)| until).min();
        let batch_due = self.batches.as_ref().and_then(Batches::next_deadline);
        let tenants = self.turns.next_deadline();
        let deadlines = [
            self.wakeup.0,
            step_ends,
            batch_due,
            self.breaker_report.next_deadline(),
            self.postponements.next_deadline(),
            tenants,
        ];
        deadlines.into_iter().flatten().min()
    }

    pub(crate) const fn workload(&self) -> Workload {
        if self.in_flight == 0 && self.wakeup.0.is_none() {
            Workload::Idle
        } else if self.has_backlog {
            Workload::Backlog
        } else {
            Workload::Busy
        }
    }

    pub(crate) fn is_breaker_open(&self) -> bool {
        self.destinations.state().is_open()
    }

    pub(crate) fn is_flooded(&self) -> bool {
        self.destinations.worker_breaker().is_flooded()
    }

    pub(crate) const fn has_breaker(&self) -> bool {
        self.limits.has_breaker()
    }

    pub(crate) fn isolation_request(&self) -> IsolationRequest {
        self.isolation.request(self.in_flight)
    }

    #[cfg(test)]
    pub(crate) const fn isolation_grant(&self) -> IsolationGrant {
        self.isolation.grant()
    }

    pub(crate) fn status(&self, tasks: &Tasks, policy: &Policy, now: Now) -> WorkerStatus {
        let mut handler = self.destinations.estimate(policy, now);
        let per_call = policy.batch.map_or(1, |batch| batch.max_records);
        let calls = (policy.largest_window() * tasks.len().max(1) * 3 / 4).div_ceil(per_call);
        if let Some(limit) = handler.limit.as_mut().filter(|limit| calls < limit.calls) {
            let bound = Bound::Window;
            *limit = ConcurrencyLimit { calls, bound };
        }
        let paused = tasks.iter().filter(|task| task.control.pause().is_some());
        let now = now.mono;
        WorkerStatus {
            breaker: self.breaker_report.state(),
            since: self.breaker_report.reported_at(),
            handler,
            rate: self.limits.bucket().rate(),
            tokens: self.limits.bucket().tokens(now),
            calls: self.limits.usage().total(),
            recent: self.limits.usage().recent(now),
            paused: paused.count(),
        }
    }

    /// Returns the suspended records of a task to their tenants, once they may be called.
    fn resume_suspended(&mut self, task: &mut Task, cx: &mut Context<'_>) {
        if task.dispatch.suspended.is_empty()
            || !(recovery::may_call(task, cx) || task.dispatch.is_isolated())
        {
            return;
        }
        for id in std::mem::take(&mut task.dispatch.suspended) {
            if turns::stays_suspended(task, id, cx) {
                task.dispatch.suspended.push(id);
            } else {
                self.dispatch(task, id, cx);
            }
        }
    }

    fn update_lookahead(&mut self, tasks: &mut Tasks, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        let next_call = |to| {
            let next_token = NextCall::after(self.limits.bucket().empty_until(now));
            self.next_slot(to, cx).max(next_token)
        };
        let idle = lookahead::next_call_to_idle_destination(&self.destinations, next_call, now);
        if let Some(NextCall::At(at)) = idle {
            self.wakeup.no_later_than(at);
        }
        lookahead::update(
            &mut self.lookahead,
            idle,
            &self.destinations,
            tasks,
            cx.outbox,
        );
    }
}

impl Wakeup {
    fn no_later_than(&mut self, at: Monotonic) {
        self.0 = Some(self.0.map_or(at, |other| other.min(at)));
    }
}

/// Whether a fate counts towards the flood limit. Dead letters that key order or record age cause
/// do not count, because stopping would only produce more of them. Neither do those that an
/// operator causes: a replay has its own thresholds.
pub(crate) const fn counts_as_flood(envelope: &Envelope, fate: &Disposition) -> bool {
    let Disposition::DeadLetter(verdict) = fate else {
        return false;
    };
    envelope.life.replay.is_none()
        && !matches!(
            verdict.reason,
            Reason::Cancelled
                | Reason::VersionBeforeFirst
                | Reason::PredecessorDead
                | Reason::VersionConflict
                | Reason::VersionGap
                | Reason::Expired
        )
}

fn float(count: usize) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

#[expect(clippy::as_conversions, reason = "rounds down, and saturates")]
const fn whole(count: f64) -> usize {
    count as usize
}
