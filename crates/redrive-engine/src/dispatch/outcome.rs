//! Decides what follows a handler call: a fate, an in-place retry, or a verification.

use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::policy::Policy;
use redrive_core::failure::classify::{
    Classified, classify, classify_undecodable, classify_unverified,
};
use redrive_core::failure::outcome::{
    Cause, Failure, NO_OUTPUT, NO_TOKEN, Outcome, Output, OutputName, VerifyResult,
};
use redrive_core::record::class::{Class, Reason, Verdict};
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::Lane;
use redrive_core::retry::{self, Step};
use redrive_core::time::Now;
use redrive_core::worker::breaker::Trip;
use redrive_core::worker::calls::{CallCounts, FailureKind};

use super::attempt::FailingKeys;
use super::breaker::{Breaker, Signal};
use super::destination::Destinations;
use super::handler_crash::{self, HandlerCrashTracker};
use super::health::{Blame, Health, Progress, symptom_of};
use super::limits::WorkerLimits;
use super::party;
use super::random::Random;
use super::tenants::Tenants;
use crate::call::Symptom;
use crate::context::Context;
use crate::delivery::{ActiveDelivery, Disposition, EffectStatus, Verification};
use crate::failure;

pub(super) use jobs::wait_for_poll;

mod jobs;

/// The wait before a call is tried again whose schema is missing.
const SCHEMA_WAIT: Duration = Duration::from_millis(500);

/// The wait of a record that cannot connect and has no tier to wait in.
const CONNECTION_WAIT: Duration = Duration::from_secs(1);

/// What a delivery does after a call.
pub(super) enum AfterCall {
    Settle(Disposition),
    /// It keeps its key, and is called again after this backoff.
    CallAgain(Duration),
    /// It keeps its key, and waits for another topology, for this reason.
    AwaitTopology(String),
    /// `verify` has reported that the record was not applied, so it is executed.
    Execute,
}

/// What follows a delivery that has failed.
struct AttemptEnd {
    attempts_used: u32,
    next: Step,
    blame: Blame,
}

/// Decides what follows the result of one call, and passes the result to the parts that learn from
/// it. It sees no task, queue or batch, so it cannot start a call.
pub(super) struct OutcomeHandler<'a> {
    pub(super) destinations: &'a mut Destinations,
    pub(super) tenants: &'a mut Tenants,
    pub(super) limits: &'a mut WorkerLimits,
    pub(super) failing_keys: &'a mut FailingKeys,
    pub(super) handler_crashes: &'a mut HandlerCrashTracker,
    pub(super) counts: &'a mut CallCounts,
    pub(super) jitter: &'a mut Random,
}

impl OutcomeHandler<'_> {
    pub(super) fn after_execution(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        outcome: Outcome,
        cx: &Context<'_>,
    ) -> AfterCall {
        match outcome {
            Outcome::Failed(failure) if failure.cause.precedes_call() => {
                undo_execution(pending);
                self.not_called(lane, pending, failure, cx)
            }
            // It stays in doubt, so that `verify` precedes its next execution.
            Outcome::Failed(failure) if failure.cause == Cause::UnsettledResponse => {
                pending.executions = pending.executions.saturating_sub(1);
                pending.effect_status = EffectStatus::MayBeApplied;
                self.not_called(lane, pending, failure, cx)
            }
            Outcome::Done(_) | Outcome::Failed(_) => match check_outputs(outcome, cx.policy) {
                Outcome::Done(outputs) => {
                    self.record_success(pending, cx.now);
                    self.failing_keys.record_success(pending.key);
                    self.succeeded(pending, outputs, cx)
                }
                Outcome::Failed(failure) => self.failed(lane, pending, failure, cx),
            },
        }
    }

    pub(super) fn after_verification(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        result: VerifyResult,
        cx: &Context<'_>,
    ) -> AfterCall {
        match result {
            VerifyResult::Applied(outcome) => self.applied(lane, pending, outcome, cx),
            VerifyResult::NotApplied => self.not_applied(lane, pending, cx),
            VerifyResult::Pending => self.undecided(lane, pending, cx),
            VerifyResult::NoAnswer(failure) => self.unverified(lane, pending, failure, cx),
        }
    }

    /// The filter has prevented the call.
    pub(super) fn after_exclusion(
        &mut self,
        pending: &mut ActiveDelivery,
        cx: &Context<'_>,
    ) -> AfterCall {
        self.destinations.probe_again(pending.call, cx.now.mono);
        undo_start(pending);
        self.limits.refund();
        pending.is_filtered = true;
        AfterCall::Settle(Disposition::Filtered)
    }

    pub(super) fn record_failure(
        &mut self,
        pending: &mut ActiveDelivery,
        classified: &Classified,
        failure: &Failure,
        cx: &Context<'_>,
    ) {
        let class = classified.verdict.class;
        pending.symptom = symptom_of(classified, &failure.cause, cx.policy);
        let signal = self.breaker(pending).signal_of(class, &failure.cause);
        let wait = retry::plausible_wait(cx.policy, failure.retry_after);
        pending.retry_at = wait.map(|wait| cx.now.mono.plus(wait));
        self.record_result(pending, signal, cx.now);
    }

    fn record_success(&mut self, pending: &mut ActiveDelivery, now: Now) {
        pending.symptom = Symptom::Success;
        self.record_result(pending, Signal::Success, now);
    }

    /// Passes what a call says about the handler to the estimate of its tenant. It goes to that of
    /// the destination too, unless it is a failure of that tenant alone.
    fn record_result(&mut self, pending: &ActiveDelivery, signal: Signal, now: Now) {
        if !signal.is_failure() {
            self.handler_crashes.record_response(pending.destination);
        }
        let has_failed = pending.symptom.is_failure();
        // A topic has no breaker. Only that of the server can let its records for other servers pass.
        let may_be_outage = has_failed
            && self.tenants.are_topics()
            && self.destinations.is_silent(pending.destination, now.mono);
        if may_be_outage && self.tenants.has_hung(pending.turn, now.mono) {
            self.destinations.get_mut(pending.destination).hangs_since = pending.turn.called_at;
        }
        if has_failed && !may_be_outage && self.tenants.fails_alone(&pending.tenant, now.mono) {
            self.destinations.probe_again(pending.call, now.mono);
        } else {
            self.destinations.record_result(pending, signal, now);
        }
        self.tenants
            .record_signal(pending, signal, self.limits.probe_every(), now);
    }

    fn breaker(&self, pending: &ActiveDelivery) -> &Breaker {
        self.destinations.breaker(pending.destination)
    }

    /// The estimate that judges the failure of a record: its tenant's if that fails, or else its
    /// destination's.
    fn judge(&mut self, pending: &ActiveDelivery) -> &mut Health {
        let of_tenant = self.tenants.failing_health(&pending.tenant);
        of_tenant.unwrap_or(&mut self.destinations.get_mut(pending.destination).health)
    }

    /// Whose fault the last failure of a record is.
    fn blame(&mut self, pending: &ActiveDelivery, progress: Progress, now: Now) -> Blame {
        let scheduler = &self.destinations.get(pending.destination).scheduler;
        let breaker = self.breaker(pending);
        if breaker.preserves_attempts(scheduler, now.mono) {
            return Blame::Handler;
        }
        // Records may stay in a short tier only if a circuit breaker limits their calls.
        let is_rationed =
            breaker.is_automatic() || self.tenants.is_stopped(&pending.tenant, now.mono);
        match self.judge(pending).blame(pending, progress, now) {
            Blame::Handler if is_rationed => Blame::Handler,
            _ if !self.limits.has_breaker() => Blame::Record,
            Blame::Handler => Blame::Unproven,
            other @ (Blame::Record | Blame::Unproven | Blame::Guess) => other,
        }
    }

    fn count_success(&mut self, pending: &ActiveDelivery, cx: &Context<'_>) {
        self.counts.succeeded += 1;
        for party in party::parties_of(pending, self.destinations, cx.policy) {
            self.counts.parties.add_success(party);
        }
    }

    fn count_failure(
        &mut self,
        pending: &ActiveDelivery,
        call: Option<&Failure>,
        cx: &Context<'_>,
    ) {
        count_failure(self.counts, &pending.envelope, call);
        let counts = &mut self.counts.parties;
        party::count_failure(counts, pending, call, self.destinations, cx.policy);
    }

    fn succeeded(
        &mut self,
        pending: &ActiveDelivery,
        outputs: Vec<Output>,
        cx: &Context<'_>,
    ) -> AfterCall {
        self.count_success(pending, cx);
        AfterCall::Settle(Disposition::Emit(outputs))
    }

    fn failed(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        failure: Failure,
        cx: &Context<'_>,
    ) -> AfterCall {
        let policy = cx.policy;
        if failure.cause == Cause::NoToken {
            self.await_token(&failure, cx);
            return requeue_uncounted(pending);
        }
        let classified = classify(&policy.failure.rules, &failure);
        let class = classified.verdict.class;
        let may_be_applied = class == Class::Unknown || failure.cause.follows_success();
        if self.destinations.hit_dead_letter_limit_since(pending.call)
            && !may_be_applied
            && failure.had_no_effect()
            && failure.retry_after.is_none()
        {
            return requeue_uncounted(pending);
        }
        let is_rejected = matches!(class, Class::Permanent | Class::Poison)
            && !may_be_applied
            && failure.had_no_effect();
        if !is_rejected {
            pending.effect_status = EffectStatus::MayBeApplied;
        }
        self.record_failure(pending, &classified, &failure, cx);
        self.record_failed_call(lane, pending, &classified.verdict, failure, cx);
        let life = &mut Arc::make_mut(&mut pending.envelope).life;
        life.executions = life
            .executions
            .saturating_add(u32::from(!pending.awaits_connection));
        life.in_doubt &= may_be_applied;
        if class != Class::Unknown || !policy.verifies() {
            let tries = pending.executions;
            return self.retry_or_end_attempt(pending, classified, tries, cx);
        }

        let wait = self
            .jitter
            .up_to(retry::longest_wait(&policy.in_place, pending.executions));
        let in_place = self.fits_in_place(pending, wait, cx) && classified.retry_after.is_none();
        // A record that goes to a tier is verified when it is due. A dead letter is verified first.
        if in_place
            || matches!(
                self.attempt_end(pending, &classified, cx).next,
                Step::DeadLetter(_)
            )
        {
            pending.verification = Some(Box::new(Verification {
                after: Some(classified),
                ..Verification::default()
            }));
            return AfterCall::CallAgain(wait);
        }
        self.end_attempt(pending, classified, cx)
    }

    /// Stops the calls, and reports the cause without recording it in the record.
    fn await_token(&mut self, failure: &Failure, cx: &Context<'_>) {
        let kind = FailureKind {
            class: Class::Transient,
            reason: Reason::Named(NO_TOKEN),
            status: None,
        };
        self.counts.add_failure(kind, &failure.detail, None, None);
        self.destinations
            .worker_breaker_mut()
            .open(Trip::NoToken, cx.now.mono);
    }

    /// The codec or a route has prevented the call, temporarily or permanently.
    fn not_called(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        failure: Failure,
        cx: &Context<'_>,
    ) -> AfterCall {
        let is_dead_letter = matches!(failure.cause, Cause::Undecodable(_));
        // While the circuit breaker is open for too many dead letters, another one is a failed probe.
        if !(is_dead_letter && self.destinations.worker_breaker().is_flooded()) {
            self.destinations.probe_again(pending.call, cx.now.mono);
        }
        undo_start(pending);
        if failure.cause.is_unsettled() {
            if failure.cause.precedes_call() {
                self.limits.refund();
            }
            return AfterCall::AwaitTopology(failure.detail);
        }
        let Cause::Undecodable(reason) = failure.cause else {
            return AfterCall::CallAgain(SCHEMA_WAIT);
        };
        if self.destinations.hit_dead_letter_limit_since(pending.call) {
            return AfterCall::CallAgain(Duration::ZERO);
        }
        let verdict = classify_undecodable(&cx.policy.failure.rules, reason).verdict;
        failure::record_masked(&mut pending.envelope, lane, &verdict, failure.detail, cx);
        self.count_failure(pending, None, cx);
        self.counts.uncalled += 1;
        AfterCall::Settle(Disposition::DeadLetter(verdict))
    }

    fn applied(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        outcome: Outcome,
        cx: &Context<'_>,
    ) -> AfterCall {
        // A success after a failed execution is not reported to a closed circuit breaker, which
        // must open if every execution times out.
        if pending.executions == 0 || self.breaker(pending).state().is_open() {
            self.record_success(pending, cx.now);
        }
        match check_outputs(outcome, cx.policy) {
            Outcome::Done(outputs) => self.succeeded(pending, outputs, cx),
            Outcome::Failed(failure) => {
                let classified = classify(&cx.policy.failure.rules, &failure);
                self.record_failed_call(lane, pending, &classified.verdict, failure, cx);
                self.end_attempt(pending, classified, cx)
            }
        }
    }

    fn not_applied(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        cx: &Context<'_>,
    ) -> AfterCall {
        let verification = pending.verification.get_or_insert_default();
        verification.not_applied = true;
        let after = verification.after.take();
        let most = cx.policy.in_place.executions;
        let in_place = pending.executions < most && self.fits_in_place(pending, Duration::ZERO, cx);
        if let Some(failure) = after.filter(|failure| !in_place || failure.retry_after.is_some()) {
            self.destinations.probe_again(pending.call, cx.now.mono);
            return self.end_attempt(pending, failure, cx);
        }
        // A delivery that ends as pending uses no attempt. Without this limit, timeout, pending and
        // not applied would alternate until the deadline.
        let life = &pending.envelope.life;
        let was_pending = life
            .last_failure
            .as_ref()
            .is_some_and(|last| last.reason == Reason::Pending);
        if was_pending
            && life.executions >= cx.policy.schedule.most_attempts().saturating_mul(most)
            && self.may_exhaust_unapplied(pending, cx)
        {
            let verdict = Verdict {
                class: Class::Unknown,
                reason: Reason::Exhausted,
            };
            let detail = "`verify` says not applied, and no call is left".to_owned();
            failure::record_masked(&mut pending.envelope, lane, &verdict, detail, cx);
            return AfterCall::Settle(Disposition::DeadLetter(verdict));
        }
        AfterCall::Execute
    }

    fn may_exhaust_unapplied(&mut self, pending: &mut ActiveDelivery, cx: &Context<'_>) -> bool {
        pending.symptom = Symptom::Error;
        let timeout = classify(&[], &Failure::new(Cause::TimedOut, ""));
        let progress = Progress {
            schedule: retry::schedule_length(cx.policy, &timeout),
            is_last_attempt: true,
        };
        let blame = self.blame(pending, progress, cx.now);
        if blame == Blame::Guess {
            self.judge(pending)
                .record_guess(pending, progress.schedule, cx.now);
        }
        matches!(blame, Blame::Record | Blame::Guess)
    }

    fn undecided(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        cx: &Context<'_>,
    ) -> AfterCall {
        self.destinations.probe_again(pending.call, cx.now.mono);
        let verdict = Verdict {
            class: Class::Unknown,
            reason: Reason::Pending,
        };
        let detail = "`verify` says that it is not decided yet".to_owned();
        failure::record_masked(&mut pending.envelope, lane, &verdict, detail, cx);
        let step = retry::after_pending(cx.policy, cx.now.wall, pending.envelope.life.deadline_at);
        AfterCall::Settle(failure::fate(
            &mut pending.envelope,
            step,
            verdict,
            cx.now.wall,
        ))
    }

    /// The verification itself has failed.
    fn unverified(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        failure: Failure,
        cx: &Context<'_>,
    ) -> AfterCall {
        if failure.cause == Cause::NoToken {
            self.await_token(&failure, cx);
            return AfterCall::CallAgain(Duration::ZERO);
        }
        if failure.cause.precedes_call() || failure.cause.is_unsettled() {
            return self.not_called(lane, pending, failure, cx);
        }
        let classified = classify_unverified(&cx.policy.failure.rules, &failure);
        self.record_failure(pending, &classified, &failure, cx);
        let mut failure = failure;
        failure.detail.insert_str(0, "verify: ");
        self.record_failed_call(lane, pending, &classified.verdict, failure, cx);
        let verification = pending.verification.get_or_insert_default();
        verification.unanswered = verification.unanswered.saturating_add(1);
        let tries = verification.unanswered;
        self.retry_or_end_attempt(pending, classified, tries, cx)
    }

    fn record_failed_call(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        verdict: &Verdict,
        mut failure: Failure,
        cx: &Context<'_>,
    ) {
        self.failing_keys.record_failure(pending.key);
        if let Some(wait) = retry::plausible_wait(cx.policy, failure.retry_after) {
            self.tenants.retry_after(pending, wait, cx.now.mono);
        }
        if failure.cause == Cause::Cut {
            self.handler_crashes.record_cut();
            // If the cuts continue, only such a circuit breaker ends the wait, by opening.
            if self.breaker(pending).counts_outages() {
                self.handler_crashes.await_restart(pending, cx);
            }
        }
        pending.awaits_connection =
            failure.cause == Cause::NotSent && self.breaker(pending).counts_outages();
        let detail = std::mem::take(&mut failure.detail);
        failure::record_masked(&mut pending.envelope, lane, verdict, detail, cx);
        self.count_failure(pending, Some(&failure), cx);
    }

    fn retry_or_end_attempt(
        &mut self,
        pending: &mut ActiveDelivery,
        failure: Classified,
        tries: u32,
        cx: &Context<'_>,
    ) -> AfterCall {
        let next = retry::after_execution(cx.policy, failure.verdict.class, tries);
        if let retry::Next::InPlace { at_most } = next {
            let wait = self.jitter.up_to(at_most);
            if failure.retry_after.is_none() && self.fits_in_place(pending, wait, cx) {
                return AfterCall::CallAgain(wait);
            }
        }
        self.end_attempt(pending, failure, cx)
    }

    /// Whether a delivery may make another call after this wait.
    fn fits_in_place(&self, pending: &ActiveDelivery, wait: Duration, cx: &Context<'_>) -> bool {
        let spent = pending
            .started_at
            .map(|at| cx.now.mono.since(at))
            .unwrap_or_default();
        let deadline_at = pending.envelope.life.deadline_at;
        !self.breaker(pending).state().is_open()
            && !self.tenants.is_stopped(&pending.tenant, cx.now.mono)
            && retry::fits_in_place(&cx.policy.in_place, spent, wait, cx.now.wall, deadline_at)
    }

    /// The attempt count of a record whose delivery ends with this failure, and where it goes.
    fn attempt_end(
        &mut self,
        pending: &ActiveDelivery,
        failure: &Classified,
        cx: &Context<'_>,
    ) -> AttemptEnd {
        let life = &pending.envelope.life;
        let after = |attempt| retry::after_failure(cx.policy, failure, attempt, life, cx.now.wall);
        let attempt = life.attempt.saturating_add(1);
        let exhausted = Step::DeadLetter(Reason::Exhausted);
        let mut next = after(attempt);
        let progress = Progress {
            schedule: retry::schedule_length(cx.policy, failure),
            is_last_attempt: next == exhausted,
        };
        let blame = if pending.symptom.is_failure() && !progress.schedule.is_zero() {
            self.blame(pending, progress, cx.now)
        } else {
            Blame::Record
        };
        // The record stays in its tier, or the probes of an outage would use up its attempts.
        let uses_no_attempt =
            pending.awaits_connection || blame == Blame::Handler && life.attempt > 0;
        let gets_extra_attempt = || {
            self.breaker(pending).counts_outages()
                && handler_crash::may_be_caused_by_another_record(
                    pending,
                    &failure.verdict,
                    cx.policy,
                )
                && (progress.is_last_attempt || blame == Blame::Guess)
        };
        if uses_no_attempt || gets_extra_attempt() {
            let next = after(life.attempt.max(1));
            if matches!(next, Step::Tier { .. }) {
                return AttemptEnd {
                    attempts_used: life.attempt,
                    next,
                    blame,
                };
            }
            // In its last attempt it would count as exhausted, and reconnect in place like a record
            // that has no tier.
            if pending.awaits_connection && next == Step::DeadLetter(Reason::Deadline) {
                return AttemptEnd {
                    attempts_used: attempt,
                    next,
                    blame,
                };
            }
        }
        // The retry schedule may have been shortened.
        let repeated = life.attempt.min(cx.policy.schedule.most_attempts() - 1);
        let is_repeated = next == exhausted && matches!(blame, Blame::Handler | Blame::Unproven);
        if blame == Blame::Guess && matches!(next, Step::Tier { .. }) {
            next = exhausted;
        } else if is_repeated {
            // It repeats the last step of its schedule, which a rule may have shortened.
            let earlier = (1..=repeated).rev();
            next = earlier
                .map(after)
                .find(|step| *step != exhausted)
                .unwrap_or(next);
        }
        AttemptEnd {
            attempts_used: match next {
                Step::Tier { .. } if is_repeated => repeated,
                Step::Tier { .. } | Step::DeadLetter(_) => attempt,
            },
            next,
            blame,
        }
    }

    fn end_attempt(
        &mut self,
        pending: &mut ActiveDelivery,
        failure: Classified,
        cx: &Context<'_>,
    ) -> AfterCall {
        let AttemptEnd {
            attempts_used: attempt,
            next: mut step,
            blame,
        } = self.attempt_end(pending, &failure, cx);
        if blame == Blame::Guess && matches!(step, Step::DeadLetter(_)) {
            let schedule = retry::schedule_length(cx.policy, &failure);
            self.judge(pending).record_guess(pending, schedule, cx.now);
        }
        if pending.awaits_connection && step == Step::DeadLetter(Reason::Exhausted) {
            let deadline_at = pending.envelope.life.deadline_at;
            if deadline_at.is_none_or(|deadline| cx.now.wall.plus(CONNECTION_WAIT) <= deadline) {
                return AfterCall::CallAgain(CONNECTION_WAIT);
            }
            step = Step::DeadLetter(Reason::Deadline);
        }
        if let Step::Tier { wait, .. } = &mut step
            && failure.verdict.reason == Reason::Cut
            && attempt > pending.envelope.life.attempt
        {
            *wait = handler_crash::spread(*wait, pending, self.jitter, cx);
        }
        Arc::make_mut(&mut pending.envelope).life.attempt = attempt;
        AfterCall::Settle(failure::fate(
            &mut pending.envelope,
            step,
            failure.verdict,
            cx.now.wall,
        ))
    }
}

/// Queues a record again after an execution that did nothing and says nothing about the record.
fn requeue_uncounted(pending: &mut ActiveDelivery) -> AfterCall {
    undo_call(pending);
    AfterCall::CallAgain(Duration::ZERO)
}

pub(super) fn undo_call(pending: &mut ActiveDelivery) {
    undo_execution(pending);
    undo_start(pending);
}

pub(super) fn undo_execution(pending: &mut ActiveDelivery) {
    pending.executions = pending.executions.saturating_sub(1);
    Arc::make_mut(&mut pending.envelope).life.in_doubt = false;
}

/// The in-place budget and the deadline do not start with a call that does not count.
fn undo_start(pending: &mut ActiveDelivery) {
    if pending.executions == 0 {
        pending.started_at = None;
    }
    let life = &mut Arc::make_mut(&mut pending.envelope).life;
    if life.executions == 0 {
        life.deadline_at = None;
        // A replayed record keeps the time of its original first attempt.
        if life.replay.is_none() {
            life.first_attempt_at = None;
        }
    }
}

/// Turns a success into a permanent failure if an output has no topic, because it would be lost.
fn check_outputs(outcome: Outcome, policy: &Policy) -> Outcome {
    let Outcome::Done(outputs) = &outcome else {
        return outcome;
    };
    let mut names = outputs.iter().map(|output| &output.to);
    let Some(unknown) = names.find(|name| policy.outputs.target_of(name).is_none()) else {
        return outcome;
    };
    let detail = if let OutputName::Named(name) = unknown {
        format!("the topology names no `{name}` under `outputs`")
    } else {
        "the topology names no `output`".to_owned()
    };
    Outcome::failed(Class::Permanent, NO_OUTPUT, detail)
}

/// Adds the last failure of a record to the call counts.
pub(super) fn count_failure(counts: &mut CallCounts, envelope: &Envelope, call: Option<&Failure>) {
    if let Some(last) = &envelope.life.last_failure {
        let kind = FailureKind::of(last, call);
        let server = call.and_then(|call| call.server.as_deref());
        counts.add_failure(kind, &last.detail, Some(&envelope.origin), server);
    }
}
