//! Starts the handler calls and batches that the limits allow.

use std::sync::Arc;

use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::job::{self, JobLocation};
use redrive_core::time::Monotonic;
use redrive_core::worker::breaker::BreakerState;
use redrive_core::worker::event::{Delivery, first_call};

use super::batch::{Contents, DESTINATION, Readiness, largest_batch};
use super::concurrency::NextCall;
use super::queue::{self, QueuePosition, share_of};
use super::{Completion, Dispatcher, Wakeup, handler_crash, recovery, skip, turns};
use crate::call::DestinationId;
use crate::context::Context;
use crate::delivery::DeliveryStage;
use crate::invariant;
use crate::output::Output;
use crate::task::Task;
use crate::tasks::Tasks;

/// What a call does.
#[derive(Clone, Debug, PartialEq, Eq)]
enum HandlerCall {
    Execution,
    Verification,
    Poll(JobLocation),
}

impl Dispatcher {
    /// Like [`Self::dispatch_next`], for a destination that has queued records.
    pub(super) fn dispatch_to(
        &mut self,
        to: DestinationId,
        tasks: &mut Tasks,
        cx: &mut Context<'_>,
    ) -> Option<Completion> {
        let now = cx.now.mono;
        let breaker = self.destinations.breaker(to);
        let state = breaker.state();
        let is_failing = breaker.is_failing();
        let probe_at = breaker.blocked_until(now);
        let passes_first_attempts = breaker.passes_first_attempts();
        let allows_first_attempts =
            passes_first_attempts && self.destinations.get(to).scheduler.has_new_records();
        let scheduler = &self.destinations.get(to).scheduler;
        let healthy_probe = (is_failing && scheduler.wants_healthy_probe(probe_at))
            .then(|| self.turns.healthy_probe(to, scheduler, tasks))
            .flatten();
        let mut blocked_until = self.limits.bucket().empty_until(now);
        if !allows_first_attempts && healthy_probe.is_none() {
            blocked_until = blocked_until.max(probe_at);
        }
        let next_slot = self.next_slot(to, cx);
        // The records of another destination pass this backlog.
        self.has_backlog = next_slot != NextCall::Now
            && state == BreakerState::Closed
            && self.destinations.len() == 1
            && !self.isolation.blocks_others();
        let next_call = next_slot.max(NextCall::after(blocked_until));
        if let NextCall::At(at) = next_call {
            self.wakeup.no_later_than(at);
        }
        if next_call != NextCall::Now {
            return self.postpone(to, tasks, cx);
        }
        self.last_served = to;
        let destination = self.destinations.get_mut(to);
        let follows_long_runs = is_failing && destination.health.run.follows_long_runs(now);
        let is_extra = destination.is_at_limit(now);
        let scheduler = &mut destination.scheduler;
        let redelivery = (passes_first_attempts && probe_at.is_none() && healthy_probe.is_none())
            .then(|| scheduler.next_redelivery(self.limits.shares()))
            .flatten();
        // Probes and the steps after them test the handler with single records.
        if self.batches.is_some()
            && (state == BreakerState::Closed || allows_first_attempts && redelivery.is_none())
        {
            return self.dispatch_batch(state, tasks, cx);
        }
        let at = if let Some((at, tenant)) = healthy_probe {
            scheduler.record_healthy_probe();
            self.turns.tenants.use_as_probe(&tenant, now);
            at
        } else if let Some((partition, share)) = redelivery {
            let picked = QueuePosition::front(to, partition, share);
            let better = self.turns.better_probe(picked, scheduler, tasks, now);
            better.unwrap_or(picked)
        } else if is_failing && !allows_first_attempts {
            if follows_long_runs {
                scheduler.prefer_newest(to, tasks);
            }
            let picked = scheduler.next_probe(to, tasks, &mut self.jitter)?;
            let better = self.turns.better_probe(picked, scheduler, tasks, now);
            better.unwrap_or(picked)
        } else if is_extra && let Some(at) = self.turns.newcomer(to, scheduler, tasks) {
            at
        } else {
            let (partition, share) = scheduler.next(self.limits.shares(), state)?;
            scheduler.position_in(to, partition, share, tasks)?
        };
        cx.outbox.mark_dirty(at.partition);
        // Its in-flight marker may have expired in the queue.
        let task = tasks
            .get_mut(at.partition)
            .filter(|task| recovery::may_call(task, cx))?;
        self.dequeue(task, at, cx)
    }

    /// Until when the breaker or the rate limit allows no call.
    pub(super) fn blocked_until(&self, to: DestinationId, now: Monotonic) -> Option<Monotonic> {
        self.destinations
            .breaker(to)
            .blocked_until(now)
            .max(self.limits.bucket().empty_until(now))
    }

    /// When one more call may be in flight.
    pub(super) fn next_slot(&self, to: DestinationId, cx: &Context<'_>) -> NextCall {
        let is_full = cx
            .policy
            .concurrency
            .is_some_and(|most| self.calls_for(self.in_flight) >= most);
        if is_full || self.isolation.blocks_others() {
            return NextCall::Later;
        }
        let calls = self.calls_for(self.destinations.get(to).in_flight);
        let purpose = self.turns.tenants.purpose();
        self.destinations.next_call(to, calls, purpose, cx.now.mono)
    }

    /// The number of calls that carry this many records in flight.
    fn calls_for(&self, records: usize) -> usize {
        self.batches
            .as_ref()
            .map_or(records, |batches| batches.calls(records))
    }

    /// Whether only the rate, the probe and the queue could keep a record from its call. A record
    /// that ends without a call always goes through the queue: passing its key on from here would
    /// recurse as deep as the window is long.
    pub(super) fn can_call_directly(
        &self,
        task: &Task,
        id: DeliveryId,
        to: DestinationId,
        cx: &Context<'_>,
    ) -> bool {
        self.next_slot(to, cx) == NextCall::Now
            && recovery::may_call(task, cx)
            && self.is_callable(task, id, cx)
    }

    /// Whether a record neither ends without a call, nor waits for other cut calls or a resume.
    fn is_callable(&self, task: &Task, id: DeliveryId, cx: &Context<'_>) -> bool {
        skip::reason(task, id, cx).is_none()
            && !self.handler_crashes.must_wait(task, id, cx)
            && !turns::is_paused_at(task, id)
    }

    pub(super) fn dequeue(
        &mut self,
        task: &mut Task,
        at: QueuePosition,
        cx: &mut Context<'_>,
    ) -> Option<Completion> {
        let id = queue::remove(task, at)?;
        cx.outbox.mark_dirty(task.partition);
        if let Some((reason, detail)) = skip::reason(task, id, cx) {
            return skip::dead_letter(task, id, reason, detail, cx);
        }
        if turns::is_paused_at(task, id) {
            task.dispatch.recovery.suspect = None;
            self.dispatch(task, id, cx);
            return None;
        }
        // Probes are apart anyway.
        if self.handler_crashes.must_wait(task, id, cx)
            && !self.destinations.breaker(at.destination).state().is_open()
        {
            handler_crash::delay(task.stage_mut(id)?, id, &mut self.jitter, cx);
        } else {
            self.start_call(task, id, cx);
        }
        None
    }

    /// Starts the next call of a record, and of no other.
    pub(super) fn start_call(&mut self, task: &mut Task, id: DeliveryId, cx: &mut Context<'_>) {
        match self.begin_call(task, id, cx) {
            Some((HandlerCall::Verification, delivery)) => cx.outbox.push(Output::Verify(delivery)),
            Some((HandlerCall::Poll(location), call)) => cx.outbox.push(Output::Job {
                call,
                poll: Some(location),
            }),
            Some((HandlerCall::Execution, call)) if cx.policy.jobs.is_some() => {
                cx.outbox.push(Output::Job { call, poll: None });
            }
            Some((HandlerCall::Execution, delivery)) if self.batches.is_some() => {
                self.send_batch(vec![delivery], cx.now.mono);
            }
            Some((HandlerCall::Execution, delivery)) => cx.outbox.push(Output::Handle(delivery)),
            None => {}
        }
    }

    /// Counts a waiting record as in flight, and returns what the handler gets.
    fn begin_call(
        &mut self,
        task: &mut Task,
        id: DeliveryId,
        cx: &mut Context<'_>,
    ) -> Option<(HandlerCall, Delivery)> {
        let policy = cx.policy;
        let now = cx.now;
        let stage = task.stage_mut(id)?;
        let mut pending = stage.take_waiting()?;
        let kind = match job::location(&pending.envelope) {
            Some(location) => HandlerCall::Poll(location.clone()),
            None if pending.verifies_first(policy) => HandlerCall::Verification,
            None => HandlerCall::Execution,
        };
        let is_first = pending.started_at.is_none();
        let life = &pending.envelope.life;
        if life.deadline_at.is_none() || life.in_doubt != policy.verifies() {
            let life = &mut Arc::make_mut(&mut pending.envelope).life;
            life.first_attempt_at.get_or_insert(now.wall);
            life.deadline_at
                .get_or_insert(now.wall.plus(policy.deadline));
            // It stays in doubt until the handler reports that it has done nothing.
            life.in_doubt = policy.verifies();
        }
        let life = &pending.envelope.life;
        let by_deadline = life.deadline_at.map(|at| at.minus(policy.deadline));
        pending.schedule_began_at = match life.replay {
            Some(_) => by_deadline,
            None => life.first_attempt_at,
        };
        pending.started_at.get_or_insert(now.mono);
        pending.turn.called_at = now.mono;
        let to = pending.destination;
        let lane = pending.read_from.acts_as(id.lane);
        let attempt = self.failing_keys.attempt(lane, pending.key);
        pending.call = self.destinations.record_start(&pending, attempt, now.mono);
        self.handler_crashes
            .start(id, &mut pending, policy, now.mono);
        let destination = self.destinations.get_mut(to);
        if kind == HandlerCall::Execution {
            pending.executions = pending.executions.saturating_add(1);
            pending.verification = None;
            if let (Some(limiter), None) = (&mut destination.limiter, &self.batches) {
                pending.permit = Some(limiter.start(attempt, destination.in_flight, now.mono));
            }
        }
        let mut delivery = first_call(id, Arc::clone(&pending.envelope));
        delivery.execution = pending.executions.max(1);
        delivery.due = pending.due;
        if is_first {
            delivery.lateness = pending.due.map(|due| now.wall.since(due));
        }
        let release = if is_first { pending.release } else { None };
        *stage = DeliveryStage::Running(pending);

        task.dispatch.in_flight += 1;
        destination.in_flight += 1;
        self.in_flight = self.in_flight.saturating_add(1);
        self.limits.record_call(share_of(lane), now.mono);
        invariant::check_due(id, release, cx);
        Some((kind, delivery))
    }

    /// Sends one batch if it is due. Returns the first queued record instead if it ends without a
    /// call.
    fn dispatch_batch(
        &mut self,
        state: BreakerState,
        tasks: &mut Tasks,
        cx: &mut Context<'_>,
    ) -> Option<Completion> {
        let batches = self.batches.as_mut()?;
        let mut limits = batches.limits();
        let scheduler = &self.destinations.get(DESTINATION).scheduler;
        match batches.readiness(scheduler, tasks, self.in_flight, cx) {
            Readiness::NotDue => return None,
            Readiness::Due { records } => {
                // Otherwise a backlog under a rate limit would be sent one record at a time.
                self.wakeup = Wakeup(self.limits.bucket().short_until(
                    records,
                    limits.max_wait,
                    cx.now.mono,
                ));
                if self.wakeup.0.is_some() {
                    return None;
                }
            }
            Readiness::NoWaitingRecord => {}
        }
        let mut deliveries = Vec::new();
        let mut contents = Contents::default();
        while deliveries.len() < limits.max_records
            && self.limits.bucket().empty_until(cx.now.mono).is_none()
        {
            let scheduler = &mut self.destinations.get_mut(DESTINATION).scheduler;
            let next = self
                .batches
                .as_mut()?
                .next_queue(scheduler, self.limits.shares(), state);
            let Some((partition, share)) = next else {
                break;
            };
            cx.outbox.mark_dirty(partition);
            // Its in-flight marker may have expired in the queue.
            let task = tasks.get_mut(partition);
            let task = task.filter(|task| recovery::may_call(task, cx));
            let Some((id, task)) = task.and_then(|task| Some((task.dispatch.first(share)?, task)))
            else {
                self.destinations
                    .get_mut(DESTINATION)
                    .scheduler
                    .remove(partition, share);
                continue;
            };
            let execution = task.waiting(id).filter(|pending| {
                !pending.verifies_first(cx.policy) && self.is_callable(task, id, cx)
            });
            let at = QueuePosition::front(DESTINATION, partition, share);
            if execution.is_none() && deliveries.is_empty() {
                return self.dequeue(task, at, cx);
            }
            let fits = execution.is_some_and(|pending| {
                limits.max_records = limits.max_records.min(largest_batch(pending, cx.policy));
                contents.add(&pending.envelope, &cx.policy.order)
                    && contents.bytes() <= limits.max_bytes
                    && deliveries.len() < limits.max_records
            });
            if !fits && !deliveries.is_empty() {
                self.batches.as_mut()?.carry_over(partition, share);
                break;
            }
            queue::remove(task, at);
            deliveries.extend(self.begin_call(task, id, cx).map(|(_, delivery)| delivery));
        }
        self.send_batch(deliveries, cx.now.mono);
        None
    }

    fn send_batch(&mut self, deliveries: Vec<Delivery>, now: Monotonic) {
        if let Some(batches) = &mut self.batches {
            let limiter = self.destinations.get_mut(DESTINATION).limiter.as_mut();
            batches.send(deliveries, self.in_flight, &self.failing_keys, limiter, now);
        }
    }
}
