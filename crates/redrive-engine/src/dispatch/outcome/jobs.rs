//! Decides what follows a request that has opened a job, and what follows a poll.

use std::sync::Arc;
use std::time::Duration;

use redrive_core::failure::classify::{classify, classify_unverified};
use redrive_core::failure::outcome::{Cause, Failure, Outcome};
use redrive_core::record::class::{Class, Reason, Verdict};
use redrive_core::record::envelope::LastFailure;
use redrive_core::record::headers::cut_detail;
use redrive_core::record::headers::job::{self, JobLocation};
use redrive_core::record::position::Lane;
use redrive_core::redact::Redactor;
use redrive_core::retry::Step;
use redrive_core::retry::job::{
    JOB_LOCATION, JOB_VANISHED, POLL_FAILED, VANISHES_AFTER, next_poll,
};
use redrive_core::worker::calls::{FailureKind, POLL_URL};

use super::{AfterCall, OutcomeHandler, check_outputs};
use crate::context::Context;
use crate::delivery::{ActiveDelivery, Disposition, EffectStatus, WaitsFor};
use crate::failure;

impl OutcomeHandler<'_> {
    /// The handler has answered the request with a job. The call is a success, and the record is not.
    pub(in crate::dispatch) fn job_opened(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        location: JobLocation,
        retry_after: Option<Duration>,
        cx: &Context<'_>,
    ) -> AfterCall {
        self.record_success(pending, cx.now);
        self.failing_keys.record_success(pending.key);
        self.count_success(pending, cx);
        job::open(&mut pending.envelope, location);
        match wait_for_poll(pending, retry_after, cx) {
            Some(fate) => AfterCall::Settle(fate),
            None => self.job_lost(lane, pending, Reason::Exhausted, String::new(), cx),
        }
    }

    /// A poll has found the job running. Polls far outnumber requests, so they would hide failing
    /// requests from the circuit breaker if they counted as successes.
    pub(in crate::dispatch) fn job_running(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        retry_after: Option<Duration>,
        cx: &Context<'_>,
    ) -> AfterCall {
        self.destinations.probe_again(pending.call, cx.now.mono);
        self.counts.running_polls += 1;
        let last = pending.envelope.life.last_failure.as_ref();
        if last.is_some_and(|failure| failure.detail.starts_with(POLL_FAILED))
            && let Some(last) = &mut Arc::make_mut(&mut pending.envelope).life.last_failure
        {
            last.detail.clear();
        }
        let detail = "the job was still running at its deadline".to_owned();
        self.poll_again(lane, pending, retry_after, (Reason::Deadline, detail), cx)
    }

    /// The job keeps its slot until no poll has found it for [`VANISHES_AFTER`].
    pub(in crate::dispatch) fn job_not_found(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        failure: Failure,
        cx: &Context<'_>,
    ) -> AfterCall {
        let since = job::not_found_since(&pending.envelope).unwrap_or(cx.now.wall);
        if cx.now.wall.since(since) >= VANISHES_AFTER {
            let detail = format!("poll: {}", failure.detail);
            return self.job_lost(lane, pending, Reason::Named(JOB_VANISHED), detail, cx);
        }
        job::set_not_found_since(&mut pending.envelope, Some(since));
        self.poll_failed(lane, pending, failure, cx)
    }

    /// A failed poll is logged, but is no failure of the record. It never opens the circuit breaker,
    /// which does not see the polls that succeed.
    pub(in crate::dispatch) fn poll_failed(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        failure: Failure,
        cx: &Context<'_>,
    ) -> AfterCall {
        let Verdict { class, reason } = classify_unverified(&[], &failure).verdict;
        let at_deadline = if reason == Reason::Named(JOB_LOCATION) {
            reason.clone()
        } else {
            Reason::Deadline
        };
        let redactor = Redactor::for_envelope(&pending.envelope, &cx.policy.dead_letters.mask);
        let detail: String = redactor.detail(&format!("poll: {}", failure.detail)).into();
        // Operators read this in the tier. An earlier attempt keeps its class and its reason.
        let shown = cut_detail(format!(
            "{POLL_FAILED} with {reason}: {}",
            detail.trim_start_matches("poll: ")
        ));
        let life = &mut Arc::make_mut(&mut pending.envelope).life;
        let last = life
            .last_failure
            .get_or_insert_with(|| LastFailure::new(class, reason.clone(), String::new()));
        last.detail = shown;
        if failure.cause == Cause::NoToken {
            self.await_token(&failure, cx);
        } else if failure.cause == Cause::NoSchema {
            self.destinations.probe_again(pending.call, cx.now.mono);
        } else {
            let status = failure.cause.http_status();
            let kind = FailureKind {
                class,
                reason,
                status,
            };
            self.counts.add_failure(
                kind,
                &detail,
                Some(&pending.envelope.origin),
                Some(POLL_URL),
            );
            self.counts.failed_polls += 1;
        }
        let detail = format!("the job did not end before its deadline; {detail}");
        self.poll_again(
            lane,
            pending,
            failure.retry_after,
            (at_deadline, detail),
            cx,
        )
    }

    /// A failure of the job ends the attempt, so that a transient one is posted again from a tier.
    pub(in crate::dispatch) fn job_ended(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        outcome: Outcome,
        cx: &Context<'_>,
    ) -> AfterCall {
        job::close(&mut pending.envelope);
        pending.effect_status = EffectStatus::MayBeApplied;
        let failure = match check_outputs(outcome, cx.policy) {
            Outcome::Done(outputs) => {
                self.record_success(pending, cx.now);
                return self.succeeded(pending, outputs, cx);
            }
            Outcome::Failed(failure) => failure,
        };
        let classified = classify(&cx.policy.failure.rules, &failure);
        let class = classified.verdict.class;
        self.record_failure(pending, &classified, &failure, cx);
        let life = &mut Arc::make_mut(&mut pending.envelope).life;
        life.executions = life.executions.saturating_add(1);
        life.in_doubt &= class == Class::Unknown || failure.cause.follows_success();
        self.record_failed_call(lane, pending, &classified.verdict, failure, cx);
        self.end_attempt(pending, classified, cx)
    }

    /// Dead-letters a job whose outcome stays unknown, whatever `retry.unknown` says: it may still be
    /// running.
    fn job_lost(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        reason: Reason,
        detail: String,
        cx: &Context<'_>,
    ) -> AfterCall {
        let class = Class::Unknown;
        let step = Step::DeadLetter(reason.clone());
        let verdict = Verdict { class, reason };
        failure::record_masked(&mut pending.envelope, lane, &verdict, detail, cx);
        self.count_failure(pending, None, cx);
        pending.effect_status = EffectStatus::MayBeApplied;
        let life = &mut Arc::make_mut(&mut pending.envelope).life;
        life.attempt = life.attempt.saturating_add(1);
        life.executions = life.executions.saturating_add(1);
        AfterCall::Settle(failure::fate(
            &mut pending.envelope,
            step,
            verdict,
            cx.now.wall,
        ))
    }

    /// `reason` and `detail` are those of the dead letter, if the deadline has passed.
    fn poll_again(
        &mut self,
        lane: Lane,
        pending: &mut ActiveDelivery,
        retry_after: Option<Duration>,
        (reason, detail): (Reason, String),
        cx: &Context<'_>,
    ) -> AfterCall {
        let has_time = pending.envelope.life.deadline_at > Some(cx.now.wall);
        match wait_for_poll(pending, retry_after, cx) {
            Some(fate) if has_time => AfterCall::Settle(fate),
            Some(_) | None => self.job_lost(lane, pending, reason, detail, cx),
        }
    }
}

/// The fate of an open job until its next poll. `None` if there is no tier.
pub(in crate::dispatch) fn wait_for_poll(
    pending: &mut ActiveDelivery,
    retry_after: Option<Duration>,
    cx: &Context<'_>,
) -> Option<Disposition> {
    pending.effect_status = EffectStatus::MayBeApplied;
    let deadline_at = pending.envelope.life.deadline_at;
    let (tier, due) = next_poll(cx.policy, retry_after, cx.now.wall, deadline_at)?;
    Some(Disposition::Wait {
        tier,
        due,
        waits_for: WaitsFor::Poll,
    })
}
