//! Ends handler calls and batches, and carries out what [follows](super::outcome) them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::policy::OrderMode;
use redrive_core::failure::classify::classify;
use redrive_core::failure::outcome::{Cause, Failure, Outcome, VerifyResult};
use redrive_core::failure::unsettled;
use redrive_core::record::class::Class;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::{input, job};
use redrive_core::retry::job::JobStatus;
use redrive_core::retry::plausible_wait;
use redrive_core::state::job_slots::JobSlotId;
use redrive_core::time::Now;
use redrive_core::worker::batch::{BatchResult, OutcomeScope, is_split_after};
use redrive_core::worker::invariant::Invariant;

use super::batch::{Batches, DESTINATION, is_split, load_of_batch, requeue};
use super::concurrency::Load;
use super::outcome::{AfterCall, OutcomeHandler, undo_call, undo_execution};
use super::{Completion, Dispatcher, turns};
use crate::call::{ConcurrencyPermit, DestinationId};
use crate::context::Context;
use crate::delivery::{ActiveDelivery, DeliveryStage, EffectStatus};
use crate::outbox::Timer;
use crate::task::Task;
use crate::tasks::Tasks;

impl Dispatcher {
    /// Handles the outcome of an execution. Returns the record if its delivery has ended.
    pub(crate) fn on_handled(
        &mut self,
        task: &mut Task,
        id: DeliveryId,
        outcome: Outcome,
        cx: &mut Context<'_>,
    ) -> Option<Completion> {
        let mut pending = self.end_call(task, id, cx)?;
        self.adapt_to_execution(&mut pending, load_of(&outcome), cx.now);
        if self.batches.is_none() {
            self.record_response_size(pending.destination, [&outcome]);
        }
        // Without a call the record stays a crash suspect: it has not shown that the process survives
        // it.
        let is_called =
            !matches!(&outcome, Outcome::Failed(failure) if failure.cause.precedes_call());
        if is_called && self.isolation.contains(id.partition) {
            task.dispatch
                .clear_evidence(input::offset(&pending.envelope));
        }
        let next = self
            .outcome_rules()
            .after_execution(id.lane, &mut pending, outcome, cx);
        self.proceed(task, id, pending, next, cx)
    }

    /// Handles the result of a verification. Returns the record if its delivery has ended.
    pub(crate) fn on_verified(
        &mut self,
        task: &mut Task,
        id: DeliveryId,
        result: VerifyResult,
        cx: &mut Context<'_>,
    ) -> Option<Completion> {
        let mut pending = self.end_call(task, id, cx)?;
        if cx.policy.jobs.is_some() {
            let slots = &mut task.dispatch.job_slots;
            let slot = JobSlotId::of(&pending.envelope);
            match result {
                VerifyResult::Pending => slots.mark_in_use(slot),
                VerifyResult::Applied(_) | VerifyResult::NotApplied => slots.mark_unused(slot),
                VerifyResult::NoAnswer(_) => {}
            }
        }
        let next = self
            .outcome_rules()
            .after_verification(id.lane, &mut pending, result, cx);
        self.proceed(task, id, pending, next, cx)
    }

    /// Handles the result of a request that may open a job, or of a poll. Returns the record if its
    /// delivery has ended.
    pub(crate) fn on_job_status(
        &mut self,
        task: &mut Task,
        id: DeliveryId,
        status: JobStatus,
        cx: &mut Context<'_>,
    ) -> Option<Completion> {
        let DeliveryStage::Running(running) = task.stage_mut(id)? else {
            // This reports the second answer.
            self.end_call(task, id, cx);
            return None;
        };
        let slot = JobSlotId::of(&running.envelope);
        if job::is_open(&running.envelope) {
            return self.on_polled(task, id, slot, status, cx);
        }
        match status {
            JobStatus::Ended(outcome @ Outcome::Done(_)) => self.on_handled(task, id, outcome, cx),
            JobStatus::Ended(Outcome::Failed(failure))
            | JobStatus::NotFound(failure)
            | JobStatus::NoAnswer(failure) => {
                if may_have_effect(&failure, cx) {
                    task.dispatch.job_slots.mark_in_use(slot);
                }
                self.on_handled(task, id, Outcome::Failed(failure), cx)
            }
            JobStatus::Running {
                location,
                retry_after,
            } => {
                task.dispatch.job_slots.mark_in_use(slot);
                let mut pending = self.end_call(task, id, cx)?;
                self.adapt_to_execution(&mut pending, Load::Success, cx.now);
                task.dispatch
                    .clear_evidence(input::offset(&pending.envelope));
                let mut rules = self.outcome_rules();
                let next = rules.job_opened(id.lane, &mut pending, location, retry_after, cx);
                self.proceed(task, id, pending, next, cx)
            }
        }
    }

    fn on_polled(
        &mut self,
        task: &mut Task,
        id: DeliveryId,
        slot: JobSlotId,
        status: JobStatus,
        cx: &mut Context<'_>,
    ) -> Option<Completion> {
        let mut pending = self.end_call(task, id, cx)?;
        task.dispatch
            .clear_evidence(input::offset(&pending.envelope));
        if !matches!(status, JobStatus::NotFound(_)) {
            job::set_not_found_since(&mut pending.envelope, None);
        }
        let mut rules = self.outcome_rules();
        let lane = id.lane;
        let next = match status {
            JobStatus::Running { retry_after, .. } => {
                rules.job_running(lane, &mut pending, retry_after, cx)
            }
            JobStatus::Ended(outcome) => {
                task.dispatch.job_slots.mark_unused(slot);
                rules.job_ended(lane, &mut pending, outcome, cx)
            }
            JobStatus::NotFound(failure) => rules.job_not_found(lane, &mut pending, failure, cx),
            JobStatus::NoAnswer(failure) => rules.poll_failed(lane, &mut pending, failure, cx),
        };
        self.proceed(task, id, pending, next, cx)
    }

    /// Ends an execution that the filter has prevented.
    pub(crate) fn on_execution_excluded(
        &mut self,
        task: &mut Task,
        id: DeliveryId,
        cx: &mut Context<'_>,
    ) -> Option<Completion> {
        let mut pending = self.end_call(task, id, cx)?;
        self.adapt_to_execution(&mut pending, Load::NoInformation, cx.now);
        undo_execution(&mut pending);
        let next = self.outcome_rules().after_exclusion(&mut pending, cx);
        self.proceed(task, id, pending, next, cx)
    }

    /// Ends a verification that the filter has prevented.
    pub(crate) fn on_verification_excluded(
        &mut self,
        task: &mut Task,
        id: DeliveryId,
        cx: &mut Context<'_>,
    ) -> Option<Completion> {
        let mut pending = self.end_call(task, id, cx)?;
        let next = self.outcome_rules().after_exclusion(&mut pending, cx);
        self.proceed(task, id, pending, next, cx)
    }

    /// With batches, the concurrency limit adapts to each batch instead.
    fn adapt_to_execution(&mut self, pending: &mut ActiveDelivery, load: Load, now: Now) {
        if let Some(permit) = pending.permit.take() {
            let load = self
                .turns
                .tenants
                .load_for_all(load, &pending.tenant, now.mono);
            self.adapt_concurrency(pending.destination, permit, load, now);
        }
    }

    fn record_response_size<'a>(
        &mut self,
        to: DestinationId,
        outcomes: impl IntoIterator<Item = &'a Outcome>,
    ) {
        let outputs = outcomes.into_iter().flat_map(|outcome| match outcome {
            Outcome::Done(outputs) => outputs.as_slice(),
            Outcome::Failed(_) => &[],
        });
        let bytes = outputs.flat_map(|output| &output.value).map(Bytes::len);
        if let Some(limiter) = &mut self.destinations.get_mut(to).limiter {
            limiter.record_response_size(bytes.sum());
        }
    }

    /// Takes a record whose call has ended out of its stage.
    fn end_call(
        &mut self,
        task: &mut Task,
        id: DeliveryId,
        cx: &mut Context<'_>,
    ) -> Option<Box<ActiveDelivery>> {
        let stage = task.stage_mut(id)?;
        let mut pending = match std::mem::replace(stage, DeliveryStage::Moving) {
            DeliveryStage::Running(pending) => pending,
            other @ (DeliveryStage::Queued(_)
            | DeliveryStage::Backoff(_)
            | DeliveryStage::Settled(_)
            | DeliveryStage::Moving) => {
                *stage = other;
                let detail = format!(
                    "a second answer for {:?} of task {} at {}",
                    id.lane, id.partition, id.offset
                );
                cx.outbox.breach(Invariant::ONE_FATE_PER_RECORD, detail);
                return None;
            }
        };
        pending.awaits_connection = false;
        self.turns.tenants.end_turn(&mut pending, cx.now.mono);
        task.dispatch.recovery.suspect = None;
        task.dispatch.in_flight -= 1;
        self.destinations.record_end(&pending);
        pending.holds_back_key = pending.envelope.life.attempt > 0
            && cx.policy.order.parks()
            && cx.policy.order.mode != OrderMode::Strict
            && pending.key.is_some_and(|key| task.waiting_behind(key) > 0);
        self.handler_crashes.end(id);
        self.in_flight = self.in_flight.saturating_sub(1);
        cx.outbox.mark_dirty(id.partition);
        Some(pending)
    }

    fn proceed(
        &mut self,
        task: &mut Task,
        id: DeliveryId,
        pending: Box<ActiveDelivery>,
        next: AfterCall,
        cx: &mut Context<'_>,
    ) -> Option<Completion> {
        match next {
            AfterCall::Settle(fate) => return Some(Completion { id, pending, fate }),
            AfterCall::CallAgain(wait) => {
                *task.stage_mut(id)? = DeliveryStage::Backoff(pending);
                cx.outbox
                    .set_timer(cx.now.mono.plus(wait), Timer::Execution(id));
            }
            AfterCall::AwaitTopology(why) => {
                self.counts.add_unsettled(id.partition, why);
                let next = AfterCall::CallAgain(unsettled::CHECK_INTERVAL);
                return self.proceed(task, id, pending, next, cx);
            }
            AfterCall::Execute => {
                self.turns
                    .tenants
                    .keep_schedule(&pending.tenant, cx.now.mono);
                // If the verification was a probe, the execution is part of that probe. The next
                // call pays for its token.
                let is_probe = self.destinations.is_probe(pending.call);
                let to = pending.destination;
                *task.stage_mut(id)? = DeliveryStage::Backoff(pending);
                if is_probe
                    && !self.turns.tenants.are_used()
                    && self.can_call_directly(task, id, to, cx)
                {
                    self.start_call(task, id, cx);
                } else {
                    self.dispatch(task, id, cx);
                }
            }
        }
        None
    }

    pub(super) fn adapt_concurrency(
        &mut self,
        to: DestinationId,
        permit: ConcurrencyPermit,
        load: Load,
        now: Now,
    ) {
        let has_breaker = self.has_breaker();
        let destination = self.destinations.get_mut(to);
        let Some(limiter) = &mut destination.limiter else {
            return;
        };
        let calls = self
            .batches
            .as_ref()
            .map_or(destination.in_flight, Batches::in_flight);
        let was_unresponsive = limiter.is_unresponsive();
        limiter.end(permit, load, calls, now);
        if limiter.is_unresponsive()
            && !was_unresponsive
            && has_breaker
            && !destination.scheduler.is_empty()
        {
            self.destinations.record_unresponsive(to, now.mono);
        }
    }

    const fn outcome_rules(&mut self) -> OutcomeHandler<'_> {
        OutcomeHandler {
            destinations: &mut self.destinations,
            tenants: &mut self.turns.tenants,
            limits: &mut self.limits,
            failing_keys: &mut self.failing_keys,
            handler_crashes: &mut self.handler_crashes,
            counts: &mut self.counts,
            jitter: &mut self.jitter,
        }
    }

    /// Ends a batch, and queues its records again if it is split or was cancelled. Returns the other
    /// outcomes, for [`Self::on_handled`].
    pub(crate) fn on_batch_ended(
        &mut self,
        tasks: &mut Tasks,
        result: &mut BatchResult,
        cx: &mut Context<'_>,
    ) -> Vec<(DeliveryId, Outcome)> {
        let scope = result.scope;
        let mut outcomes = std::mem::take(&mut result.outcomes);
        if let Some(batches) = &mut self.batches
            && let Some(permit) = batches.end(result.id)
        {
            let mut load = match scope {
                OutcomeScope::Cancelled => Load::NoInformation,
                OutcomeScope::Record | OutcomeScope::Call => load_of_batch(&outcomes),
            };
            self.record_response_size(DESTINATION, outcomes.iter().map(|(_, outcome)| outcome));
            let ids = result
                .excluded
                .iter()
                .chain(outcomes.iter().map(|(id, _)| id));
            if let Some(tenant) = self.turns.only_tenant(tasks, ids.copied(), scope) {
                load = self.turns.tenants.load_for_all(load, &tenant, cx.now.mono);
            }
            self.adapt_concurrency(DESTINATION, permit, load, cx.now);
        }
        let is_sent = |outcome: &Outcome| !matches!(outcome, Outcome::Failed(failure) if failure.cause.precedes_call());
        let size = outcomes
            .iter()
            .filter(|(_, outcome)| is_sent(outcome))
            .count();
        if scope == OutcomeScope::Record || scope == OutcomeScope::Call && size < 2 {
            return outcomes;
        }
        for (id, _) in outcomes.iter().skip(1) {
            if let Some(pending) = turns::running(tasks, *id) {
                pending.call.is_shared = true;
            }
        }
        let repeated = outcomes.extract_if(.., |(id, outcome)| match outcome {
            Outcome::Done(_) => false,
            Outcome::Failed(failure) if failure.cause.is_unsettled() => false,
            Outcome::Failed(failure) if scope == OutcomeScope::Cancelled => {
                failure.cause == Cause::Cut
            }
            Outcome::Failed(failure) => {
                let pending = turns::running(tasks, *id);
                pending.is_some_and(|pending| is_split(pending, failure, &self.limits, cx))
            }
        });
        let repeated: Vec<_> = repeated.collect();
        let has_split = scope == OutcomeScope::Call && !repeated.is_empty();
        self.counts.splits += u64::from(has_split);
        for (id, outcome) in repeated.into_iter().rev() {
            if let Outcome::Failed(failure) = outcome
                && let Some(task) = tasks.current(id.partition, id.epoch)
                && let Some(mut pending) = self.end_call(task, id, cx)
            {
                undo_call(&mut pending);
                let rules = &cx.policy.failure.rules;
                let is_unknown = may_have_effect(&failure, cx);
                if is_unknown {
                    pending.effect_status = EffectStatus::MayBeApplied;
                    self.turns.tenants.suspect(&pending.tenant, cx.now.mono);
                    Arc::make_mut(&mut pending.envelope).life.in_doubt = cx.policy.verifies();
                }
                if scope == OutcomeScope::Call {
                    pending.largest_batch = Some(if is_unknown { 1 } else { size.div_ceil(2) });
                }
                let is_refusal = is_split_after(rules, &failure);
                if has_split && !is_refusal {
                    let classified = classify(rules, &failure);
                    self.outcome_rules()
                        .record_failure(&mut pending, &classified, &failure, cx);
                }
                let wait = if is_refusal {
                    None
                } else {
                    plausible_wait(cx.policy, failure.retry_after)
                };
                // It needs another turn of its tenant.
                let wait = wait.or(self.turns.tenants.are_used().then_some(Duration::ZERO));
                requeue(task, id, pending, wait, cx);
            }
        }
        outcomes
    }
}

fn may_have_effect(failure: &Failure, cx: &Context<'_>) -> bool {
    !failure.had_no_effect()
        || classify(&cx.policy.failure.rules, failure).verdict.class == Class::Unknown
}

pub(super) fn load_of(outcome: &Outcome) -> Load {
    let Outcome::Failed(Failure { cause, .. }) = outcome else {
        return Load::Success;
    };
    match cause {
        Cause::Status { status: 429, .. } => Load::Throttled,
        Cause::Status { status: 503, .. } => Load::Unavailable,
        Cause::TimedOut
        | Cause::Status {
            status: 408 | 504, ..
        } => Load::TimedOut,
        // A gateway responds with 502 while the handler is down.
        Cause::Status { status: 502, .. }
        | Cause::NotSent
        | Cause::Cut
        | Cause::NoToken
        | Cause::NoSchema
        | Cause::Unsettled
        | Cause::UnsettledResponse
        | Cause::Undecodable(_) => Load::NoInformation,
        Cause::Status { .. } | Cause::Named { .. } => Load::Error,
        _ => Load::NoInformation,
    }
}
