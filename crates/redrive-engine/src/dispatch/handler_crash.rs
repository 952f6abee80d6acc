//! Spreads the retries of *cut* calls, whose connection closed before the response.
//!
//! A record that crashes the handler cuts all calls in flight. Their records get the same due time,
//! so each retry would meet that record again. A *candidate* is a record that may be the cause.

use std::collections::BTreeMap;
use std::time::Duration;

use redrive_core::config::policy::Policy;
use redrive_core::record::class::{Reason, Verdict};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::{Lane, Partition};
use redrive_core::time::Monotonic;

use super::random::Random;
use crate::call::{DestinationId, RetryIsolation};
use crate::context::Context;
use crate::delivery::{ActiveDelivery, DeliveryStage};
use crate::outbox::Timer;
use crate::task::Task;

/// The retries of cut calls are spread over this time, or over the delay of a shorter tier.
const SPREAD: Duration = Duration::from_secs(1);

/// A candidate waits up to this much longer, or up to twice the delay of a longer tier.
const CANDIDATE_SPREAD: Duration = Duration::from_secs(8);

/// One crash cuts at most the default `concurrency`. More candidates than that come from an outage,
/// so one more may be in flight for every 64 that have finished since the last cut.
const MAX_CALLS_PER_CRASH: usize = 64;

/// A proxy cuts calls while the handler restarts. This is the time allowed for that.
const RESTART: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct HandlerCrashTracker {
    /// The candidates whose calls are in flight.
    candidates: Vec<DeliveryId>,
    /// The calls of candidates that have ended since the last cut.
    cleared: usize,
    /// When each destination may have crashed, unless it has responded since.
    crashed_at: BTreeMap<DestinationId, Monotonic>,
}

impl HandlerCrashTracker {
    /// A candidate also waits for a restart to end. If it crashed the handler again in that time, the
    /// second restart would outlast [`RESTART`], and another candidate would be blamed for its cut.
    pub(super) fn must_wait(&self, task: &Task, id: DeliveryId, cx: &Context<'_>) -> bool {
        let must_wait = |pending: &ActiveDelivery| {
            let blocks_candidates = self.candidates.len() > self.cleared / MAX_CALLS_PER_CRASH
                || self.may_be_restarting(pending.destination, cx.now.mono);
            pending.retry_isolation == RetryIsolation::None && cut_count(pending) > 0
                || blocks_candidates && may_crash_handler(pending, cx.policy)
        };
        matches!(id.lane, Lane::Tier(_) | Lane::Held)
            && !task.dispatch.is_isolated()
            && task
                .waiting(id)
                .is_some_and(|pending| is_retry(id, pending) && must_wait(pending))
    }

    pub(super) fn start(
        &mut self,
        id: DeliveryId,
        pending: &mut ActiveDelivery,
        policy: &Policy,
        now: Monotonic,
    ) {
        if is_retry(id, pending) && may_crash_handler(pending, policy) {
            self.candidates.push(id);
            let is_alone = !self.may_be_restarting(pending.destination, now)
                && self.candidates.len() == 1
                && self.cleared < MAX_CALLS_PER_CRASH;
            pending.retry_isolation = if is_alone {
                RetryIsolation::Alone
            } else {
                RetryIsolation::Spread
            };
        }
    }

    pub(super) fn end(&mut self, id: DeliveryId) {
        self.cleared += self
            .candidates
            .extract_if(.., |candidate| *candidate == id)
            .count();
    }

    pub(super) const fn record_cut(&mut self) {
        self.cleared = 0;
    }

    /// Allows the destination of a cut call time to restart. A candidate does not extend that time:
    /// probes do not wait for it, so candidates that are always cut would never be exhausted.
    pub(super) fn await_restart(&mut self, pending: &ActiveDelivery, cx: &Context<'_>) {
        if !may_crash_handler(pending, cx.policy)
            || !self.may_be_restarting(pending.destination, cx.now.mono)
        {
            self.crashed_at.insert(pending.destination, cx.now.mono);
        }
    }

    /// A response has shown that the destination is up.
    pub(super) fn record_response(&mut self, destination: DestinationId) {
        self.crashed_at.remove(&destination);
    }

    pub(super) fn remove_task(&mut self, partition: Partition) {
        self.candidates
            .retain(|candidate| candidate.partition != partition);
    }

    fn may_be_restarting(&self, destination: DestinationId, now: Monotonic) -> bool {
        self.crashed_at
            .get(&destination)
            .is_some_and(|at| now.since(*at) < RESTART)
    }
}

/// Dispatches a record again after a random time.
pub(super) fn delay(
    stage: &mut DeliveryStage,
    id: DeliveryId,
    random: &mut Random,
    cx: &mut Context<'_>,
) -> Option<()> {
    let wait = random.up_to(cx.policy.delay_of(id.lane).unwrap_or(SPREAD).min(SPREAD));

    *stage = DeliveryStage::Backoff(Box::new(ActiveDelivery {
        retry_isolation: RetryIsolation::Spread,
        ..*stage.take_waiting()?
    }));
    cx.outbox
        .set_timer(cx.now.mono.plus(wait), Timer::Execution(id));
    Some(())
}

/// Lengthens the wait of a record that was cut again by a random multiple of the shortest tier. That
/// separates it from the candidates of other workers.
pub(super) fn spread(
    wait: Duration,
    pending: &ActiveDelivery,
    random: &mut Random,
    cx: &Context<'_>,
) -> Duration {
    if cut_count(pending) <= 1 {
        return wait;
    }
    let Some((_, shortest)) = cx.policy.schedule.tiers().next() else {
        return wait;
    };
    let left = pending
        .envelope
        .life
        .deadline_at
        .map_or(Duration::MAX, |deadline| deadline.since(cx.now.wall));
    let most = wait
        .max(CANDIDATE_SPREAD)
        .min(left.saturating_sub(wait + cx.policy.handler_timeout));
    wait + shortest.mul_f64(random.up_to(most).div_duration_f64(shortest).floor())
}

/// Whether another record may have caused this failure.
pub(super) fn may_be_caused_by_another_record(
    pending: &ActiveDelivery,
    verdict: &Verdict,
    policy: &Policy,
) -> bool {
    verdict.reason == Reason::Cut
        && may_crash_handler(pending, policy)
        && pending.retry_isolation != RetryIsolation::Alone
}

fn is_retry(id: DeliveryId, pending: &ActiveDelivery) -> bool {
    matches!(pending.read_from.acts_as(id.lane), Lane::Tier(_))
}

/// Whether a record was cut twice, or once and this is its last attempt.
fn may_crash_handler(pending: &ActiveDelivery, policy: &Policy) -> bool {
    let is_last =
        || pending.envelope.life.attempt.saturating_add(1) >= policy.schedule.most_attempts();
    // Cut probes of an outage use no attempt, and make no record a candidate.
    match cut_count(pending).min(pending.envelope.life.attempt.into()) {
        // The broker has refused its copy with the history. Each cut would count as its first.
        0 => pending.envelope.life.history.is_empty() && is_last(),
        1 => is_last(),
        _ => true,
    }
}

/// Counts the cuts in the whole history, so that a later failure, such as a failed connection, does
/// not hide one.
fn cut_count(pending: &ActiveDelivery) -> u64 {
    let life = &pending.envelope.life;
    let failures = life.history.entries().iter();
    let cut_count = failures.filter(|entry| entry.verdict.reason == Reason::Cut);
    cut_count
        .map(|entry| entry.count)
        .fold(0, u64::saturating_add)
}
