//! What one tenant occupies in a worker, and when its limits and its circuit breaker allow a call.

use std::collections::VecDeque;
use std::time::Duration;

use redrive_core::config::limits::{ByShare, Share};
use redrive_core::config::tenant::{TenantState, TenantStatus};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::time::Monotonic;

use super::evidence::Standing;
use super::ranking::{Group, Listing};
use crate::dispatch::breaker::{FIRST_PROBE, Signal};
use crate::dispatch::health::Health;
use crate::dispatch::rate::{RoundRobin, TokenBucket};

/// The breaker opens after this many failed calls that started after the tenant's latest success.
const FAILURES_TO_OPEN: u32 = 5;

/// The count of failures restarts after this long without one.
const FAILURES_LAST: Duration = Duration::from_secs(60);

/// A tenant honours a longer `Retry-After` only for this long. Its record honours all of it.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3_600);

/// Assumed for calls that take no measurable time.
const MIN_LATENCY: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(super) struct Activity {
    pub(super) weight: u32,
    /// The most records that may hold slots.
    pub(super) concurrency: Option<usize>,
    /// Its records that hold slots.
    pub(super) calls: usize,
    /// How long its latest call took.
    latency: Duration,
    pub(super) bucket: TokenBucket,
    /// The slots that its records hold, from their turn to the end of their call.
    pub(super) slots: usize,
    /// Its slot time divided by its weight.
    pub(super) used: Duration,
    /// The records that own their keys and wait for their turn, each since when.
    pub(super) queues: ByShare<VecDeque<(DeliveryId, Monotonic)>>,
    pub(super) shares: RoundRobin,
    pub(super) listing: Option<Listing>,
    /// When one of its calls last ended.
    pub(super) ended_at: Monotonic,
    /// Whether its records stay out of batches until one succeeds.
    pub(super) is_suspect: bool,
    retry_at: Monotonic,
    /// When its latest call that the handler responded to had started.
    responded_from: Monotonic,
    /// Whether that call is its latest, and no probe of the pipeline's breaker has used this fact.
    pub(super) is_healthy: bool,
    consecutive_failures: u32,
    /// When the first of those calls started.
    failing_from: Monotonic,
    /// Whether the handler has responded to a call that started since.
    is_alone: bool,
    /// Whether its latest call hung, while the handler responded to others.
    hangs: bool,
    /// The time of its next call, if it waits for the slots of the hanging tenants.
    pub(super) scheduled_at: Option<Monotonic>,
    breaker: Option<OpenBreaker>,
    /// `None` until a call has failed.
    pub(super) health: Option<Box<Health>>,
    failures: u64,
    failed_at: Monotonic,
}

#[derive(Clone, Copy, Debug)]
struct OpenBreaker {
    since: Monotonic,
    probe_at: Monotonic,
    /// Every second probe is left to a new record at first. The oldest may be a run of bad ones.
    prefers_new: bool,
}

/// A call that has failed.
#[derive(Clone, Copy, Debug)]
pub(super) struct FailedCall {
    pub(super) started: Monotonic,
    pub(super) has_hung: bool,
    /// When the latest call of any tenant that the handler responded to had started.
    pub(super) responded_from: Monotonic,
}

impl Activity {
    pub(super) fn new(weight: u32, concurrency: Option<usize>, bucket: TokenBucket) -> Self {
        Self {
            weight,
            concurrency,
            bucket,
            ..Self::default()
        }
    }

    pub(super) const fn group(&self) -> Group {
        match (self.is_healthy, self.hangs) {
            (true, _) => Group::Healthy,
            (false, true) => Group::Hanging,
            (false, false) => Group::Other,
        }
    }

    pub(super) const fn standing(&self) -> Standing {
        if self.is_healthy {
            Standing::Healthy
        } else if self.consecutive_failures == 0 {
            Standing::Unknown
        } else if self.hangs || self.is_alone && self.is_open() {
            Standing::FailingAlone
        } else {
            Standing::Failing
        }
    }

    /// Its slots that count against those of the hanging tenants.
    pub(super) const fn hanging_slots(&self) -> usize {
        if self.hangs { self.slots } else { 0 }
    }

    /// Whether it gets no call until one of its calls ends.
    pub(super) fn is_full(&self) -> bool {
        self.is_open() && self.slots > 0 || self.concurrency.is_some_and(|most| self.calls >= most)
    }

    pub(super) fn waiting(&self) -> usize {
        let queues = Share::ALL.into_iter().map(|share| self.queues.of(share));
        queues.map(VecDeque::len).sum()
    }

    /// How long its first record has waited for its turn.
    pub(super) fn waited(&self, now: Monotonic) -> Duration {
        let firsts = Share::ALL
            .into_iter()
            .filter_map(|share| self.queues.of(share).front());
        firsts
            .map(|(_, since)| now.since(*since))
            .max()
            .unwrap_or_default()
    }

    pub(super) const fn is_open(&self) -> bool {
        self.breaker.is_some()
    }

    /// Whether its breaker is open, or it waits for a `Retry-After` or behind other hanging tenants.
    pub(super) fn is_stopped(&self, now: Monotonic) -> bool {
        self.is_open() || self.resumes_at() > now
    }

    /// Whether the next probe is left to a new record until this time.
    pub(super) fn awaits_new_record(&self, until: Monotonic) -> bool {
        self.breaker
            .is_some_and(|open| open.prefers_new && until < open.probe_at.plus(FIRST_PROBE * 2))
    }

    /// Until when its limits allow no call; `None` if they allow one now.
    pub(super) fn blocked_until(&self, now: Monotonic) -> Option<Monotonic> {
        let probe_at = self.breaker.map(|open| open.probe_at);
        let until = probe_at.max(Some(self.resumes_at())).filter(|at| *at > now);
        until.max(self.bucket.empty_until(now))
    }

    /// How many more calls its limits allow from `now` until `by`.
    pub(super) fn calls_until(&self, now: Monotonic, by: Monotonic) -> usize {
        let most = match self.breaker {
            _ if self.resumes_at() > by => 0,
            Some(open) => usize::from(self.slots == 0 && open.probe_at <= by),
            None => usize::MAX,
        };
        let within = by.since(now);
        let fitting = self.concurrency.map_or(usize::MAX, |most| {
            let time = within.saturating_mul(most.try_into().unwrap_or(u32::MAX));
            let ending = time
                .as_nanos()
                .div_ceil(self.latency.max(MIN_LATENCY).as_nanos());
            most.saturating_sub(self.calls)
                .saturating_add(ending.try_into().unwrap_or(usize::MAX))
        });
        most.min(fitting).min(self.bucket.available(now, within))
    }

    /// Whether most of its keys fail.
    pub(super) fn is_failing(&self) -> bool {
        self.health.as_deref().is_some_and(Health::is_failing)
    }

    /// A call that started at `started` has ended with this signal.
    pub(super) fn record_call(&mut self, signal: Signal, started: Monotonic, now: Monotonic) {
        if signal != Signal::Success {
            let earlier = self.status(now).failures;
            self.failures = earlier + 1;
            self.failed_at = now;
        }
        self.is_suspect = signal.is_failure();
        self.latency = now.since(started);
    }

    pub(super) fn record_response(&mut self, started: Monotonic) {
        self.responded_from = self.responded_from.max(started);
        self.is_healthy = true;
        self.close();
    }

    /// Without `probe_every`, it has no breaker.
    pub(super) fn record_failure(
        &mut self,
        call: FailedCall,
        now: Monotonic,
        probe_every: Option<Duration>,
    ) {
        if call.started < self.responded_from {
            return;
        }
        if self.consecutive_failures == 0 {
            self.failing_from = call.started;
        }
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        self.is_healthy = false;
        self.is_alone = call.responded_from > self.failing_from;
        self.hangs = call.has_hung && self.is_alone;
        if !self.hangs {
            self.scheduled_at = None;
        }
        if self.consecutive_failures >= FAILURES_TO_OPEN
            && let Some(probe_every) = probe_every
        {
            let since = self.breaker.map_or(now, |open| open.since);
            self.breaker = Some(OpenBreaker {
                since,
                probe_at: now.plus(now.since(since).max(FIRST_PROBE).min(probe_every)),
                prefers_new: self.consecutive_failures % 2 == 1,
            });
        }
    }

    pub(super) fn retry_after(&mut self, wait: Duration, now: Monotonic) {
        self.retry_at = self.retry_at.max(now.plus(wait.min(MAX_RETRY_AFTER)));
    }

    /// An operator reports that the cause is fixed.
    pub(super) fn reset(&mut self) {
        self.close();
        self.retry_at = Monotonic::default();
    }

    pub(super) fn is_idle(&self) -> bool {
        self.slots == 0 && self.waiting() == 0
    }

    /// Whether forgetting it would allow a call that its limits do not.
    pub(super) fn is_limited(&self, now: Monotonic) -> bool {
        let probe_at = self.breaker.map(|open| open.probe_at);
        let hung_at = self.hangs.then_some(self.failed_at);
        let failing_at = probe_at.max(hung_at).max(self.scheduled_at);
        failing_at.is_some_and(|at| at.plus(FAILURES_LAST) > now)
            || self.is_failing()
            || self.retry_at > now
            || !self.bucket.is_full(now)
    }

    pub(super) fn status(&self, now: Monotonic) -> TenantStatus {
        let is_open = self.is_open() || self.scheduled_at > Some(now);
        let state = match (is_open, self.retry_at > now) {
            (true, _) => TenantState::BreakerOpen,
            (false, true) => TenantState::RetryAfter,
            (false, false) => TenantState::Running,
        };
        let is_recent = now.since(self.failed_at) < FAILURES_LAST;
        TenantStatus {
            state,
            deferred: 0,
            failures: if is_recent { self.failures } else { 0 },
        }
    }

    pub(super) fn resumes_at(&self) -> Monotonic {
        self.retry_at.max(self.scheduled_at.unwrap_or_default())
    }

    const fn close(&mut self) {
        self.consecutive_failures = 0;
        self.breaker = None;
        self.hangs = false;
        self.scheduled_at = None;
    }
}
