//! The concurrency limit of one destination.
//!
//! The limit is the lower of two limits: [`capacity`] keeps calls from queueing in the handler, and
//! [`throttle`] keeps them from being rejected. A call *hangs* if one that started much later has
//! succeeded, and then counts only against the ceiling. If all slots stay taken for unusually long,
//! an extra call tests whether the others merely hang.

use std::collections::VecDeque;
use std::time::Duration;

use redrive_core::config::limits::Bound;
use redrive_core::config::policy::{Policy, USUAL_CONCURRENCY};
use redrive_core::time::{Monotonic, Now};
use redrive_core::worker::estimate::{ConcurrencyLimit, Latency};

use self::capacity::Capacity;
use self::latency::LatencyTrend;
use self::round::Round;
use self::throttle::Throttle;
use super::float;
use crate::call::{CallKind, ConcurrencyPermit};

mod capacity;
mod latency;
mod overload;
mod round;
mod throttle;

/// The first extra calls are this far apart. If 60 % of the records hang, all of them do so in fewer
/// than 1 of 1,000 cases.
const QUICK_EXTRA_CALLS: usize = 16;
const QUICK_EXTRA_INTERVAL: Duration = Duration::from_millis(100);

/// The interval between further extra calls. The whole handler probably hangs by then.
const EXTRA_INTERVAL: Duration = Duration::from_secs(1);

/// Before the first success, this many calls in flight do not count against a waiting tenant. With the
/// defaults, the first hanging tenant can take five, and there is room for four more such tenants.
const CALLS_OF_HANGING_TENANTS: usize = 9;

/// Tenants without a call may exceed the limit by an eighth, or by this many calls.
const CALLS_OF_WAITING_TENANTS: usize = 2;

/// An unresponsive handler gets at most this many executions per timeout for waiting tenants. With the
/// defaults, that is about the rate of an open breaker's probes.
const TENANT_CALLS_PER_TIMEOUT: u32 = 8;

/// A handler is unresponsive after this many timeouts, more than a few bad records cause.
const UNRESPONSIVE_AFTER: usize = 6;

/// A call hangs if one that started this many typical latencies later has succeeded.
const HANGS_AFTER: u32 = 4;

/// Errors are often much cheaper than real work. They raise the limit only until they drain at 500
/// a second.
const ERROR_INTERVAL: Duration = Duration::from_millis(2);

/// The buffers of a connection and of its request.
const BYTES_PER_CALL: usize = 32 << 10;

/// What the end of a call says about the handler's load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    Success,
    /// The handler responded with a failure.
    Error,
    /// 503, which may ask for less load.
    Unavailable,
    /// 429.
    Throttled,
    TimedOut,
    /// The call did not reach the handler, or did not come back.
    NoInformation,
}

/// When a limit allows the next call. A later time is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NextCall {
    Now,
    At(Monotonic),
    /// When another call has ended.
    Later,
}

/// Why a call is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Work,
    /// Work, while a tenant waits that has no call in flight. Its calls may not hang like the others.
    WaitingTenant,
    /// It tests a handler that seems to be down.
    Probe,
}

/// Whether other workers of the pipeline call the handler too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Peers {
    None,
    Some,
}

/// Decides how many calls a destination may have in flight, and measures their latency.
#[derive(Debug)]
pub(crate) struct ConcurrencyLimiter {
    ceiling: ConcurrencyLimit,
    /// The bytes that connections and responses may take.
    memory: usize,
    /// A moving maximum of the size of the responses.
    response_bytes: usize,
    timeout: Duration,
    /// `None` if the limit is fixed at the ceiling.
    capacity: Option<Capacity>,
    throttle: Throttle,
    round: Round,
    trend: Option<LatencyTrend>,
    /// A moving average of the latency of successes.
    typical_latency: Option<Duration>,
    /// The lowest latency of the errors since the last success: their cost without queueing.
    fastest_error: Duration,
    /// When each call started that is not known to hang, or `None` if it has ended.
    starts: VecDeque<Option<Monotonic>>,
    /// The number of the first of `starts`.
    first: usize,
    hung: usize,
    /// When a call last started or ended.
    active_at: Monotonic,
    /// When a call last started or got a response.
    progressed_at: Monotonic,
    succeeded_at: Monotonic,
    /// The extra calls since the last success.
    extra_calls: usize,
    /// The calls that have timed out without a success since their start.
    timeouts: usize,
}

impl NextCall {
    pub(crate) fn after(blocked_until: Option<Monotonic>) -> Self {
        blocked_until.map_or(Self::Now, Self::At)
    }
}

impl ConcurrencyLimiter {
    pub(crate) fn new(ceiling: usize, memory: usize, policy: &Policy) -> Self {
        let timeout = policy.handler_timeout;
        // The capacity is sought within the timeout.
        let adapts = policy.adaptive_concurrency && !timeout.is_zero();
        Self {
            ceiling: ConcurrencyLimit {
                calls: ceiling,
                bound: policy.concurrency_bound,
            },
            memory,
            response_bytes: 0,
            timeout,
            capacity: adapts.then(|| Capacity::new(timeout, Peers::None)),
            throttle: Throttle::default(),
            round: Round::default(),
            trend: None,
            typical_latency: None,
            fastest_error: Duration::MAX,
            starts: VecDeque::new(),
            first: 0,
            hung: 0,
            active_at: Monotonic::default(),
            progressed_at: Monotonic::default(),
            succeeded_at: Monotonic::default(),
            extra_calls: 0,
            timeouts: 0,
        }
    }

    pub(crate) fn set_peers(&mut self, peers: Peers) {
        if let Some(capacity) = &mut self.capacity {
            capacity.set_peers(peers);
        }
    }

    /// The most calls in flight before the limit changes, with those that hang.
    pub(crate) fn reach(&self) -> usize {
        let ceiling = self.ceiling().calls;
        let capacity = self.capacity.as_ref();
        capacity.map_or(ceiling, |capacity| {
            ceiling.min(capacity.limit() + self.hung)
        })
    }

    pub(crate) fn limit(&self) -> ConcurrencyLimit {
        let ceiling = self.ceiling();
        let Some(capacity) = &self.capacity else {
            return ceiling;
        };
        let calls = capacity.limit();
        let (calls, bound) = match self.throttle.limit() {
            Some(throttled) if throttled < calls => (throttled, Bound::Rejections),
            Some(_) | None => (calls, capacity.bound()),
        };
        if calls < ceiling.calls {
            ConcurrencyLimit { calls, bound }
        } else {
            ceiling
        }
    }

    pub(crate) fn latency(&self, now: Monotonic) -> Option<Latency> {
        Some(self.trend.as_ref()?.summary(self.succeeded_at, now))
    }

    pub(crate) fn next_call(&self, in_flight: usize, purpose: Purpose, now: Monotonic) -> NextCall {
        if in_flight >= self.ceiling().calls {
            return NextCall::Later;
        }
        if !self.is_full(in_flight, now) {
            return NextCall::after(self.throttle.idle_until(self.working(in_flight), now));
        }
        let working = self.working(in_flight);
        if let Some(capacity) = &self.capacity {
            // A tenant without a call does not wait for the slow calls of others, or for a lull.
            let most = capacity.limit() + (capacity.limit() / 8).max(CALLS_OF_WAITING_TENANTS);
            let responds = self.typical_latency.is_some() && !self.is_unresponsive();
            let has_room = responds && working < most && !self.throttle.is_full(working);
            if purpose == Purpose::WaitingTenant && has_room {
                return NextCall::Now;
            }
            if let Some(until) = capacity.lull_until(now) {
                return NextCall::At(until);
            }
        }
        let since = match purpose {
            Purpose::Work | Purpose::Probe => self.active_at,
            // Extra calls that hang also time out one interval apart, and would each restart the wait.
            Purpose::WaitingTenant => self.progressed_at,
        };
        match self.extra_interval(working, purpose) {
            Some(interval) if now.since(since) >= interval => NextCall::Now,
            Some(interval) => NextCall::At(since.plus(interval)),
            None => NextCall::Later,
        }
    }

    /// A call starts. `in_flight` excludes it.
    pub(crate) fn start(
        &mut self,
        kind: CallKind,
        in_flight: usize,
        now: Monotonic,
    ) -> ConcurrencyPermit {
        self.extra_calls += usize::from(self.is_full(in_flight, now));
        self.active_at = now;
        self.progressed_at = now;
        let number = self.first + self.starts.len();
        self.starts.push_back(Some(now));
        let limit = self.capacity.as_ref().map_or(usize::MAX, Capacity::limit);
        self.round
            .start(number, self.working(in_flight) + 1, limit, now);
        ConcurrencyPermit {
            started: now,
            number,
            ticket: self.throttle.start(kind, now),
        }
    }

    /// A call has ended, or was lost with its task. `in_flight` excludes it.
    pub(crate) fn end(
        &mut self,
        permit: ConcurrencyPermit,
        load: Load,
        in_flight: usize,
        now: Now,
    ) {
        let latency = now.mono.since(permit.started);
        let was_full = self.is_full(in_flight + 1, now.mono);
        self.active_at = now.mono;
        if !matches!(load, Load::TimedOut | Load::NoInformation) {
            self.progressed_at = now.mono;
        }
        match self.starts.get_mut(permit.number.wrapping_sub(self.first)) {
            Some(start) => *start = None,
            None => self.hung = self.hung.saturating_sub(1),
        }
        let has_hung = permit.number < self.first;
        let measured = if load == Load::TimedOut {
            self.timeout
        } else {
            latency
        };
        let number = (!has_hung).then_some(permit.number);
        self.round.end(number.unwrap_or(usize::MAX), load, measured);
        match load {
            Load::Success => self.record_success(permit, has_hung, now.mono),
            Load::Error | Load::Unavailable | Load::Throttled => {
                self.record_error(permit, load, was_full, in_flight, now.mono);
            }
            Load::TimedOut => self.record_timeout(permit, now.mono),
            Load::NoInformation => {}
        }
        while self.starts.front() == Some(&None) {
            self.starts.pop_front();
            self.first += 1;
        }
        self.adapt(now);
    }

    /// A call has returned outputs of this size.
    pub(crate) fn record_response_size(&mut self, bytes: usize) {
        self.response_bytes = bytes.max(self.response_bytes - self.response_bytes.div_ceil(64));
    }

    /// Starts slowly again, because a handler that was down may have less capacity at first.
    pub(crate) fn restart(&mut self) {
        if let Some(capacity) = &mut self.capacity {
            capacity.restart();
        }
        self.round = Round::default();
        self.throttle.remove_limit();
    }

    pub(crate) const fn is_unresponsive(&self) -> bool {
        self.timeouts >= UNRESPONSIVE_AFTER && self.capacity.is_some()
    }

    /// Whether another call would be an extra one.
    pub(super) fn is_full(&self, in_flight: usize, now: Monotonic) -> bool {
        let working = self.working(in_flight);
        self.capacity.as_ref().is_some_and(|capacity| {
            working >= capacity.limit_at(now) || self.throttle.is_full(working)
        })
    }

    const fn working(&self, in_flight: usize) -> usize {
        in_flight.saturating_sub(self.hung)
    }

    pub(super) fn ceiling(&self) -> ConcurrencyLimit {
        // The budget of an idle worker covers the usual number of connections.
        let calls = (self.memory / (self.response_bytes + BYTES_PER_CALL))
            .max(USUAL_CONCURRENCY.min(self.memory / self.response_bytes.max(1)))
            .max(1);
        if calls < self.ceiling.calls && self.capacity.is_some() {
            let bound = Bound::Memory;
            ConcurrencyLimit { calls, bound }
        } else {
            self.ceiling
        }
    }

    fn record_success(&mut self, permit: ConcurrencyPermit, has_hung: bool, now: Monotonic) {
        let latency = now.since(permit.started);
        // A single slow record must not count for much.
        let typical = self.typical_latency.map_or(latency, |typical| {
            (typical * 7 + latency.min(typical * 4 + QUICK_EXTRA_INTERVAL)) / 8
        });
        self.typical_latency = Some(typical);
        self.succeeded_at = now;
        self.fastest_error = Duration::MAX;
        let was_extra = std::mem::take(&mut self.extra_calls) > 0;
        self.timeouts = 0;
        let Some(capacity) = &mut self.capacity else {
            return;
        };
        capacity.record_success(latency);
        let most = capacity.limit().max(USUAL_CONCURRENCY);
        self.throttle
            .record_success(permit.ticket, latency, typical, most, now);
        let lead = (typical * HANGS_AFTER).max(QUICK_EXTRA_INTERVAL);
        let is_overtaken = |start: &Option<Monotonic>| {
            !has_hung && start.is_none_or(|at| permit.started.since(at) >= lead)
        };
        while self.starts.front().is_some_and(is_overtaken) {
            if self.starts.pop_front().flatten().is_some() {
                self.hung += 1;
                if was_extra {
                    capacity.make_room();
                }
                self.round.end(self.first, Load::NoInformation, latency);
            }
            self.first += 1;
        }
    }

    fn record_timeout(&mut self, permit: ConcurrencyPermit, now: Monotonic) {
        self.timeouts += usize::from(permit.started >= self.succeeded_at);
        if self.is_unresponsive()
            && let Some(capacity) = &mut self.capacity
        {
            capacity.record_overrun(now);
        }
    }

    fn record_error(
        &mut self,
        permit: ConcurrencyPermit,
        load: Load,
        was_full: bool,
        in_flight: usize,
        now: Monotonic,
    ) {
        let working = self.working(in_flight);
        let Some(capacity) = &mut self.capacity else {
            return;
        };
        let follows_error = self.fastest_error < Duration::MAX;
        self.fastest_error = self.fastest_error.min(now.since(permit.started));
        let is_slow = self.fastest_error > ERROR_INTERVAL.mul_f64(float(capacity.limit()));
        if was_full && follows_error && is_slow {
            capacity.make_room();
        }
        if load == Load::Throttled {
            capacity.record_throttling(working, now);
        }
        if load != Load::Error {
            let typical = self.typical_latency.unwrap_or_default();
            self.throttle
                .record_rejection(permit.ticket, working, typical, now);
        }
    }

    fn adapt(&mut self, now: Now) {
        let ceiling = self.ceiling().calls;
        let capacity = self.capacity.as_mut();
        // The count itself can rise by the same multiple of four from each lull to the next.
        let arbitrary = self.first.wrapping_mul(0x9E37_79B9) >> 16;
        if let Some(lull) = capacity.and_then(|capacity| capacity.poll_lull(arbitrary, now)) {
            self.round = lull;
        }
        let Some(found) = self.round.poll(now.mono) else {
            return;
        };
        self.round = Round::default();
        if found.calls > 0 && found.median < self.timeout {
            let first = || LatencyTrend::new(found.median, now.mono);
            let trend = self.trend.get_or_insert_with(first);
            trend.record(found.median, now.mono);
        }
        if let Some(capacity) = &mut self.capacity {
            let before = capacity.limit();
            capacity.adapt(found, ceiling, self.hung, now);
            self.round = Round::after(capacity.limit().saturating_sub(before));
        }
    }

    /// How long nothing must happen before an extra call. Calls that are more than a latency apart
    /// cannot build a queue.
    fn extra_interval(&self, in_flight: usize, purpose: Purpose) -> Option<Duration> {
        // After timeouts, the handler may still work on the abandoned calls.
        if self.is_unresponsive() {
            match purpose {
                Purpose::Work => return None,
                Purpose::WaitingTenant => {
                    let latency = self.typical_latency.unwrap_or_default();
                    return Some((self.timeout / TENANT_CALLS_PER_TIMEOUT).max(latency * 2));
                }
                Purpose::Probe => {}
            }
        }
        let ends_in_time =
            |latency: Duration| latency.mul_f64(float(in_flight + 1)) <= self.timeout / 2;
        let Some(typical_latency) = self.typical_latency else {
            // All that is known is that the latency exceeds the time so far.
            let intervals = match purpose {
                Purpose::Work => self.extra_calls + 1,
                Purpose::WaitingTenant => in_flight.saturating_sub(CALLS_OF_HANGING_TENANTS),
                Purpose::Probe => 0,
            };
            let waited = EXTRA_INTERVAL.mul_f64(float(intervals));
            return ends_in_time(waited).then_some(EXTRA_INTERVAL);
        };
        let interval = match self.throttle.is_full(in_flight) {
            true => typical_latency * 4,
            false if ends_in_time(typical_latency) => (typical_latency * 2).min(EXTRA_INTERVAL),
            false => typical_latency * 2,
        };
        Some(interval.max(if self.extra_calls < QUICK_EXTRA_CALLS {
            QUICK_EXTRA_INTERVAL
        } else {
            EXTRA_INTERVAL
        }))
    }
}

#[cfg(test)]
mod tests;
