//! One call of the handler, an execution or a verification, and what follows from its answer.

use std::sync::Arc;
use std::time::Duration;

use super::gate::share_of;
use super::look::note_failure;
use super::{Processor, Timer};
use crate::breaker::Sign;
use crate::lane::{Disposition, Inquiry, Pending, Stage};
use crate::limiter::Load;
use redrive_core::breaker::Trip;
use redrive_core::calls::FailureKind;
use redrive_core::class::{Class, Reason};
use redrive_core::classify::{Classified, classify, classify_undecodable, classify_unverified};
use redrive_core::envelope::{DeliveryId, Envelope};
use redrive_core::event::{Action, Delivery};
use redrive_core::invariant::InvariantId;
use redrive_core::outcome::{
    Cause, Failure, NO_OUTPUT, Outcome, Output, OutputName, Verdict, VerifyResult,
};
use redrive_core::recovery::CrashEvidence;
use redrive_core::route::{self, Next, Step};
use redrive_core::time::{Now, in_words};

/// A call for which a schema is missing is tried again after this.
const SCHEMA_WAIT: Duration = Duration::from_millis(500);

/// A record that cannot connect, and has no tier to wait in, is tried again after this.
const CONNECTION_WAIT: Duration = Duration::from_secs(1);

impl Processor {
    /// Why a record that waits for a call gets none.
    pub(super) fn ends_uncalled(&self, id: DeliveryId, now: Now) -> Option<(Reason, String)> {
        let expires_after = self.policy.failure.expires_after;
        if expires_after.is_none() && self.trials.tasks.is_empty() {
            return None;
        }
        let task = self.tasks.get(&id.partition)?;
        let pending = task.waiting(id)?;
        // Work that was done is neither lethal nor too old.
        let asks = pending.asks_first(&self.policy);
        if task.tenure.suspect.is_some()
            && (!asks || task.tenure.asking_kills)
            && task.tenure.inherited.charge
                == Some(CrashEvidence::Lethal(pending.envelope.origin.offset))
        {
            return Some((
                Reason::Lethal,
                "the process died twice while it handled this record and no other".to_owned(),
            ));
        }
        // Kafka stamps a record without a time -1.
        let born = pending.envelope.origin_timestamp;
        let limit = expires_after.filter(|_| !asks && born.as_millis() >= 0)?;
        let detail = || {
            format!(
                "it is from {}, and `expires-after` is `{}`",
                born.to_rfc3339(),
                in_words(limit)
            )
        };
        (now.wall.since(born) > limit).then(|| (Reason::Expired, detail()))
    }

    pub(super) fn end_uncalled(
        &mut self,
        id: DeliveryId,
        reason: Reason,
        mut detail: String,
        now: Now,
    ) {
        let Some(task) = self.tasks.get_mut(&id.partition) else {
            return;
        };
        task.tenure.suspect = None;
        let Some(mut pending) = task.stage(id).and_then(Stage::take_waiting) else {
            return;
        };
        let envelope = Arc::make_mut(&mut pending.envelope);
        envelope.life.attempt = envelope
            .life
            .attempt
            .saturating_add(u32::from(pending.executions > 0));
        let last = envelope.life.last_failure.as_ref();
        let verdict = Verdict {
            class: last.map_or(Class::Permanent, |last| last.class),
            reason,
        };
        if let Some(last) = last.filter(|last| !last.detail.is_empty()) {
            detail = format!("{detail}; before that: {}", last.detail);
        }
        note_failure(envelope, &verdict, detail, &self.word(id.lane), now.wall);
        self.settle(id, pending, Disposition::DeadLetter(verdict), now);
    }

    /// Begins the next call of a record that the gate lets through.
    pub(super) fn call(&mut self, id: DeliveryId, now: Now) {
        let Some(task) = self.tasks.get_mut(&id.partition) else {
            return;
        };
        let Some(stage) = task.stage(id) else { return };
        let Some(mut pending) = stage.take_waiting() else {
            return;
        };
        let (asks, first) = (pending.asks_first(&self.policy), pending.began.is_none());
        let life = &pending.envelope.life;
        if life.deadline_at.is_none() || life.in_doubt != self.policy.verifies() {
            let life = &mut Arc::make_mut(&mut pending.envelope).life;
            life.first_attempt_at.get_or_insert(now.wall);
            life.deadline_at
                .get_or_insert(now.wall.plus(self.policy.deadline));
            // Until the handler says that it has done nothing.
            life.in_doubt = self.policy.verifies();
        }
        pending.began.get_or_insert(now.mono);
        pending.period = self.gate.breaker.period();
        if !asks {
            pending.executions = pending.executions.saturating_add(1);
            pending.inquiry = None;
            if let Some(limiter) = &mut self.gate.limiter {
                pending.ticket = limiter.start(self.running.saturating_add(1), now.mono);
            }
        }
        let delivery = Delivery {
            id,
            envelope: Arc::clone(&pending.envelope),
            attempt: pending.envelope.life.attempt.saturating_add(1),
            execution: pending.executions.max(1),
            due: pending.due,
            lateness: pending.due.filter(|_| first).map(|due| now.wall.since(due)),
            json: None,
        };
        let release = pending.release.filter(|_| first);
        *stage = Stage::Running(pending);
        task.running = task.running.saturating_add(1);
        self.running = self.running.saturating_add(1);
        self.gate.bucket.take(now.mono);
        self.gate.breaker.pass(now.mono);
        self.gate.usage.add(share_of(id.lane), now.mono);
        self.check_due(id, release, now);
        self.actions.push_back(if asks {
            Action::Verify(delivery)
        } else {
            Action::Handle(delivery)
        });
    }

    pub(super) fn handled(&mut self, id: DeliveryId, outcome: Outcome, now: Now) {
        let Some(mut pending) = self.answered(id) else {
            return;
        };
        self.gate.adapt(pending.ticket, load_of(&outcome), now.mono);
        let outcome = match outcome {
            // Before the charge is dropped: the record has not shown that the process outlives it.
            Outcome::Failed(failure) if failure.cause.precedes_call() => {
                pending.take_execution_back();
                return self.not_called(id, pending, failure, now);
            }
            Outcome::Done(_) | Outcome::Failed(_) => outcome,
        };
        if self.trials.tasks.contains(&id.partition)
            && let Some(task) = self.tasks.get_mut(&id.partition)
        {
            task.tenure.inherited.charge.take_if(|charge| {
                *charge == CrashEvidence::Accused(pending.envelope.origin.offset)
            });
        }
        match self.checked(outcome) {
            Outcome::Done(outputs) => {
                self.gate
                    .breaker
                    .heard(pending.period, Sign::Success, now.mono);
                self.succeeded(id, pending, outputs, now);
            }
            Outcome::Failed(failure) => self.failed(id, pending, failure, now),
        }
    }

    pub(super) fn verified(&mut self, id: DeliveryId, finding: VerifyResult, now: Now) {
        let Some(mut pending) = self.answered(id) else {
            return;
        };
        match finding {
            VerifyResult::Applied(outcome) => {
                // An execution of this delivery has counted as a failure, and stays one: all of them may be timing out.
                if pending.executions == 0 || self.gate.breaker.state().is_open() {
                    self.gate
                        .breaker
                        .heard(pending.period, Sign::Success, now.mono);
                }
                match self.checked(outcome) {
                    Outcome::Done(outputs) => self.succeeded(id, pending, outputs, now),
                    Outcome::Failed(failure) => {
                        let classified = classify(&self.policy.failure.rules, &failure);
                        self.note_failed_call(id, &mut pending, &classified.verdict, failure, now);
                        self.end_attempt(id, pending, classified, now);
                    }
                }
            }
            VerifyResult::NotApplied => self.not_applied(id, pending, now),
            VerifyResult::Pending => {
                self.gate.breaker.probe_again(pending.period, now.mono);
                let verdict = Verdict {
                    class: Class::Unknown,
                    reason: Reason::Pending,
                };
                self.note(
                    id,
                    &mut pending,
                    &verdict,
                    "`verify` says that it is not decided yet".to_owned(),
                    now,
                );
                let step =
                    route::after_pending(&self.policy, now.wall, pending.envelope.life.deadline_at);
                self.take_step(id, pending, step, verdict, now);
            }
            VerifyResult::NoAnswer(Failure {
                cause: Cause::NoToken,
                ..
            }) => {
                self.gate.breaker.open(Trip::NoToken, now.mono);
                self.pause(id, pending, Duration::ZERO, now);
            }
            VerifyResult::NoAnswer(failure) if failure.cause.precedes_call() => {
                self.not_called(id, pending, failure, now)
            }
            VerifyResult::NoAnswer(failure) => {
                let classified = classify_unverified(&self.policy.failure.rules, &failure);
                let sign = self
                    .gate
                    .breaker
                    .sign_of(classified.verdict.class, &failure.cause);
                self.gate.breaker.heard(pending.period, sign, now.mono);
                let failure = Failure {
                    detail: format!("verify: {}", failure.detail),
                    ..failure
                };
                self.note_failed_call(id, &mut pending, &classified.verdict, failure, now);
                let inquiry = pending.inquiry.get_or_insert_default();
                inquiry.unanswered = inquiry.unanswered.saturating_add(1);
                let tries = inquiry.unanswered;
                self.again_or_end(id, pending, classified, tries, now);
            }
        }
    }

    fn not_applied(&mut self, id: DeliveryId, mut pending: Pending, now: Now) {
        let inquiry = pending.inquiry.get_or_insert_default();
        inquiry.not_applied = true;
        let (after, most) = (inquiry.after.take(), self.policy.in_place.executions);
        let goes_on = pending.executions < most && self.goes_on(&pending, Duration::ZERO, now);
        if let Some(failure) = after.filter(|failure| !goes_on || failure.retry_after.is_some()) {
            self.gate.breaker.probe_again(pending.period, now.mono);
            return self.end_attempt(id, pending, failure, now);
        }
        // What ends as pending is no attempt: without this, timeout, pending and not applied would take turns until the deadline.
        let life = &pending.envelope.life;
        if life
            .last_failure
            .as_ref()
            .is_some_and(|last| last.reason == Reason::Pending)
            && life.executions >= self.policy.ladder.most_attempts().saturating_mul(most)
            && !self.gate.breaker.spares(now.mono)
        {
            let verdict = Verdict {
                class: Class::Unknown,
                reason: Reason::Exhausted,
            };
            self.note(
                id,
                &mut pending,
                &verdict,
                "`verify` says not applied, and no execution is left".to_owned(),
                now,
            );
            return self.settle(id, pending, Disposition::DeadLetter(verdict), now);
        }
        self.execute_after_all(id, pending, now);
    }

    /// Where the verification was a probe, the execution is part of that probe. Its token is paid by the next call.
    fn execute_after_all(&mut self, id: DeliveryId, pending: Pending, now: Now) {
        let probes =
            self.gate.breaker.state().is_open() && pending.period == self.gate.breaker.period();
        let Some(stage) = self
            .tasks
            .get_mut(&id.partition)
            .and_then(|task| task.stage(id))
        else {
            return;
        };
        *stage = Stage::Pausing(pending);
        if probes && self.could_call(id, now) {
            self.call(id, now)
        } else {
            self.execute(id, now)
        }
    }

    /// Takes a record whose call has ended out of its stage.
    fn answered(&mut self, id: DeliveryId) -> Option<Pending> {
        let task = self
            .tasks
            .get_mut(&id.partition)
            .filter(|task| task.epoch == id.epoch)?;
        let stage = task.stage(id)?;
        let pending = match std::mem::replace(stage, Stage::Moving) {
            Stage::Running(pending) => Pending {
                awaits_connection: false,
                ..pending
            },
            other @ (Stage::Queued(_) | Stage::Pausing(_) | Stage::Settled(_) | Stage::Moving) => {
                *stage = other;
                let detail = format!(
                    "a second answer for {:?} of task {} at {}",
                    id.lane, id.partition, id.offset
                );
                self.broken(InvariantId::R1, detail);
                return None;
            }
        };
        task.tenure.suspect = None;
        task.running = task.running.saturating_sub(1);
        self.running = self.running.saturating_sub(1);
        self.touched.insert(id.partition);
        Some(pending)
    }

    /// A handler's output to nowhere would be lost: its record is a dead letter instead.
    fn checked(&self, outcome: Outcome) -> Outcome {
        let Outcome::Done(outputs) = &outcome else {
            return outcome;
        };
        let nowhere = |output: &&Output| self.policy.outputs.target(&output.to).is_none();
        match outputs.iter().find(nowhere).map(|output| &output.to) {
            None => outcome,
            Some(OutputName::Main) => Outcome::failed(
                Class::Permanent,
                NO_OUTPUT,
                "the topology names no `output`",
            ),
            Some(OutputName::Named(name)) => {
                let detail = format!("the topology names no `{name}` under `outputs`");
                Outcome::failed(Class::Permanent, NO_OUTPUT, detail)
            }
        }
    }

    fn succeeded(&mut self, id: DeliveryId, pending: Pending, outputs: Vec<Output>, now: Now) {
        self.calls.succeeded += 1;
        self.settle(id, pending, Disposition::Emit(outputs), now);
    }

    fn failed(&mut self, id: DeliveryId, mut pending: Pending, failure: Failure, now: Now) {
        if failure.cause == Cause::NoToken {
            self.gate.breaker.open(Trip::NoToken, now.mono);
            return self.undo(id, pending, now);
        }

        let classified = classify(&self.policy.failure.rules, &failure);
        let (class, breaker) = (classified.verdict.class, &mut self.gate.breaker);
        let may_be_done = class == Class::Unknown || failure.cause.follows_success();
        // Or all that was under way when a flood was stopped would follow it.
        if breaker.is_flooded()
            && pending.period != breaker.period()
            && !may_be_done
            && did_nothing(&failure)
            && failure.retry_after.is_none()
        {
            return self.undo(id, pending, now);
        }
        breaker.heard(
            pending.period,
            breaker.sign_of(class, &failure.cause),
            now.mono,
        );
        self.note_failed_call(id, &mut pending, &classified.verdict, failure, now);
        let life = &mut Arc::make_mut(&mut pending.envelope).life;
        life.executions = life
            .executions
            .saturating_add(u32::from(!pending.awaits_connection));
        life.in_doubt &= may_be_done;
        if class == Class::Unknown && self.policy.verifies() {
            let wait = self.random.up_to(route::longest_wait(
                &self.policy.in_place,
                pending.executions,
            ));
            let goes_on = self.goes_on(&pending, wait, now) && classified.retry_after.is_none();
            // What goes to a tier is verified when it is due. No dead letter goes unasked.
            if goes_on
                || matches!(
                    self.next_step(&pending, &classified, now).1,
                    Step::DeadLetter(_)
                )
            {
                pending.inquiry = Some(Box::new(Inquiry {
                    after: Some(classified),
                    ..Inquiry::default()
                }));
                return self.pause(id, pending, wait, now);
            }
            return self.end_attempt(id, pending, classified, now);
        }
        let tries = pending.executions;
        self.again_or_end(id, pending, classified, tries, now);
    }

    /// An execution that did nothing and says nothing of its record does not count: the record goes back to the gate.
    fn undo(&mut self, id: DeliveryId, mut pending: Pending, now: Now) {
        pending.take_execution_back();
        pending.take_beginning_back();
        self.pause(id, pending, Duration::ZERO, now);
    }

    /// The codec has not let a call be made: for now, or for good.
    fn not_called(&mut self, id: DeliveryId, mut pending: Pending, failure: Failure, now: Now) {
        self.gate.breaker.probe_again(pending.period, now.mono);
        pending.take_beginning_back();
        let Cause::Undecodable(reason) = failure.cause else {
            return self.pause(id, pending, SCHEMA_WAIT, now);
        };
        let verdict = classify_undecodable(&self.policy.failure.rules, reason).verdict;
        self.note(id, &mut pending, &verdict, failure.detail, now);
        self.count_failure(&pending.envelope, None);
        self.settle(id, pending, Disposition::DeadLetter(verdict), now);
    }

    fn note(
        &self,
        id: DeliveryId,
        pending: &mut Pending,
        verdict: &Verdict,
        detail: String,
        now: Now,
    ) {
        let detail = self.masked(&pending.envelope, detail);
        note_failure(
            Arc::make_mut(&mut pending.envelope),
            verdict,
            detail,
            &self.word(id.lane),
            now.wall,
        );
    }

    fn note_failed_call(
        &mut self,
        id: DeliveryId,
        pending: &mut Pending,
        verdict: &Verdict,
        failure: Failure,
        now: Now,
    ) {
        pending.awaits_connection =
            failure.cause == Cause::NotSent && self.gate.breaker.counts_outages();
        self.note(id, pending, verdict, failure.detail, now);
        let status = if let Cause::Status { status, .. } = failure.cause {
            Some(status)
        } else {
            None
        };
        self.count_failure(&pending.envelope, status);
    }

    /// Counts the last failure of a record.
    pub(super) fn count_failure(&mut self, envelope: &Envelope, status: Option<u16>) {
        if let Some(last) = &envelope.life.last_failure {
            self.calls.add_failure(
                FailureKind {
                    class: last.class,
                    reason: last.reason.clone(),
                    status,
                },
                &last.detail,
            );
        }
    }

    fn again_or_end(
        &mut self,
        id: DeliveryId,
        pending: Pending,
        failure: Classified,
        tries: u32,
        now: Now,
    ) {
        if let Next::InPlace { at_most } =
            route::after_execution(&self.policy, failure.verdict.class, tries)
        {
            let wait = self.random.up_to(at_most);
            if failure.retry_after.is_none() && self.goes_on(&pending, wait, now) {
                return self.pause(id, pending, wait, now);
            }
        }
        self.end_attempt(id, pending, failure, now);
    }

    /// Whether a delivery may have another call after this wait.
    fn goes_on(&self, pending: &Pending, wait: Duration, now: Now) -> bool {
        let spent = pending
            .began
            .map(|began| now.mono.since(began))
            .unwrap_or_default();
        let deadline_at = pending.envelope.life.deadline_at;
        !self.gate.breaker.state().is_open()
            && route::fits_in_place(&self.policy.in_place, spent, wait, now.wall, deadline_at)
    }

    /// The attempts of a record whose delivery ends with this failure, and where it goes.
    fn next_step(&self, pending: &Pending, failure: &Classified, now: Now) -> (u32, Step) {
        let life = &pending.envelope.life;
        let after = |attempt| {
            route::after_attempt(&self.policy, failure, attempt, now.wall, life.deadline_at)
        };
        // It stays on its rung, or the probes of an outage would exhaust it.
        if (pending.awaits_connection || self.gate.breaker.spares(now.mono) && life.attempt > 0)
            && let step @ Step::Tier { .. } = after(life.attempt.max(1))
        {
            return (life.attempt, step);
        }
        let attempt = life.attempt.saturating_add(1);
        (attempt, after(attempt))
    }

    fn end_attempt(&mut self, id: DeliveryId, mut pending: Pending, failure: Classified, now: Now) {
        let (attempt, mut step) = self.next_step(&pending, &failure, now);
        if pending.awaits_connection && step == Step::DeadLetter(Reason::Exhausted) {
            let deadline_at = pending.envelope.life.deadline_at;
            if deadline_at.is_none_or(|deadline| now.wall.plus(CONNECTION_WAIT) <= deadline) {
                return self.pause(id, pending, CONNECTION_WAIT, now);
            }
            step = Step::DeadLetter(Reason::Deadline);
        }
        Arc::make_mut(&mut pending.envelope).life.attempt = attempt;
        self.take_step(id, pending, step, failure.verdict, now);
    }

    fn take_step(
        &mut self,
        id: DeliveryId,
        mut pending: Pending,
        step: Step,
        verdict: Verdict,
        now: Now,
    ) {
        // A delivery may only have asked, of an execution that nobody has counted; readers believe no failure without one.
        let life = &mut Arc::make_mut(&mut pending.envelope).life;
        life.executions = life.executions.max(life.attempt).max(1);
        let fate = match step {
            Step::Tier { tier, wait } => Disposition::Retry {
                tier,
                due: now.wall.plus(wait),
                verdict,
            },
            Step::DeadLetter(reason) => Disposition::DeadLetter(Verdict {
                class: verdict.class,
                reason,
            }),
        };
        self.settle(id, pending, fate, now);
    }

    /// Lets a delivery wait for its next call. It keeps its key.
    fn pause(&mut self, id: DeliveryId, pending: Pending, wait: Duration, now: Now) {
        if let Some(stage) = self
            .tasks
            .get_mut(&id.partition)
            .and_then(|task| task.stage(id))
        {
            *stage = Stage::Pausing(pending);
            self.timers
                .insert((now.mono.plus(wait), Timer::Execution(id)));
        }
    }
}

impl Pending {
    /// Of one that has done nothing.
    fn take_execution_back(&mut self) {
        self.executions = self.executions.saturating_sub(1);
        Arc::make_mut(&mut self.envelope).life.in_doubt = false;
    }

    /// Budget and deadline do not run from a first call that does not count.
    fn take_beginning_back(&mut self) {
        self.began.take_if(|_| self.executions == 0);
        let life = &mut Arc::make_mut(&mut self.envelope).life;
        if life.executions == 0 {
            life.deadline_at = None;
            // That of an earlier life stays.
            life.first_attempt_at.take_if(|_| life.replay.is_none());
        }
    }
}

/// Whether a failure has no side effect by its nature: a rule may call a timeout permanent just so that it is never repeated.
fn did_nothing(failure: &Failure) -> bool {
    classify(&[], failure).verdict.class != Class::Unknown
        && !matches!(
            failure.cause,
            Cause::Status {
                status: 200..300,
                ..
            }
        )
}

const fn load_of(outcome: &Outcome) -> Load {
    let Outcome::Failed(Failure {
        cause, retry_after, ..
    }) = outcome
    else {
        return Load::Success;
    };
    match cause {
        Cause::Status { status: 503, .. } if retry_after.is_none() => Load::Unavailable,
        Cause::Status {
            status: 429 | 503, ..
        } => Load::Rejected,
        Cause::TimedOut
        | Cause::Status {
            status: 408 | 504, ..
        } => Load::TimedOut,
        // A gateway responds like this while the handler is not there.
        Cause::Status { status: 502, .. }
        | Cause::NotSent
        | Cause::Cut
        | Cause::NoToken
        | Cause::NoSchema
        | Cause::Undecodable(_) => Load::NoInformation,
        Cause::Status { .. } | Cause::Named { .. } => Load::Error,
    }
}
