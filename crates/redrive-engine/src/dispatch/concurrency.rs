//! The adaptive concurrency limit of one destination.
//!
//! It is the lower of two limits: [`latency`] keeps calls from queueing in the handler, and
//! [`throttle`] keeps them from being rejected. Both learn only from calls that end. So if all
//! slots stay taken for unusually long, an extra call tests whether the others merely hang.

use std::time::Duration;

use redrive_core::time::Monotonic;

use self::latency::LatencyLimit;
use self::throttle::Throttle;
use super::float;
use crate::call::{CallKind, ConcurrencyPermit};

pub(crate) use self::latency::Responsiveness;

mod latency;
mod overload;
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

/// An unresponsive handler gets at most this many executions per timeout for waiting tenants. With the
/// defaults, that is about the rate of an open breaker's probes.
const TENANT_CALLS_PER_TIMEOUT: u32 = 8;

/// What the end of a call says about the handler's load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    Success,
    /// The handler responded with a failure.
    Error,
    /// 429 or 503, which may ask for less load.
    Rejected,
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

/// Decides how many calls a destination may have in flight.
#[derive(Debug)]
pub(crate) struct ConcurrencyLimiter {
    ceiling: usize,
    timeout: Duration,
    latency: LatencyLimit,
    throttle: Throttle,
    /// A moving average of the latency of successes.
    typical_latency: Option<Duration>,
    /// The number of the latest call.
    started: u64,
    /// When a call last started or ended.
    active_at: Monotonic,
    /// When a call last started or got a response.
    progressed_at: Monotonic,
    /// The extra calls since the last success.
    extra_calls: usize,
    responsiveness: Responsiveness,
}

impl NextCall {
    pub(crate) fn after(blocked_until: Option<Monotonic>) -> Self {
        blocked_until.map_or(Self::Now, Self::At)
    }
}

impl ConcurrencyLimiter {
    pub(crate) fn new(ceiling: usize, timeout: Duration) -> Self {
        Self {
            ceiling,
            timeout,
            latency: LatencyLimit::new(ceiling, timeout),
            throttle: Throttle::default(),
            typical_latency: None,
            started: 0,
            active_at: Monotonic::default(),
            progressed_at: Monotonic::default(),
            extra_calls: 0,
            responsiveness: Responsiveness::Undecided,
        }
    }

    pub(crate) fn limit(&self) -> usize {
        let most = self.latency.limit();
        (1..most)
            .find(|calls| self.throttle.is_full(*calls))
            .unwrap_or(most)
    }

    pub(crate) fn next_call(&self, in_flight: usize, purpose: Purpose, now: Monotonic) -> NextCall {
        if !self.is_full(in_flight) {
            return NextCall::after(self.throttle.idle_until(in_flight, now));
        }
        let since = match purpose {
            Purpose::Work | Purpose::Probe => self.active_at,
            // Extra calls that hang also time out one interval apart, and would each restart the wait.
            Purpose::WaitingTenant => self.progressed_at,
        };
        match self.extra_interval(in_flight, purpose) {
            Some(interval) if now.since(since) >= interval => NextCall::Now,
            Some(interval) => NextCall::At(since.plus(interval)),
            None => NextCall::Later,
        }
    }

    /// A call starts. `in_flight` excludes it.
    pub(crate) fn start(
        &mut self,
        attempt: CallKind,
        in_flight: usize,
        now: Monotonic,
    ) -> ConcurrencyPermit {
        let is_over_limit = self.is_full(in_flight);
        self.extra_calls += usize::from(is_over_limit);
        self.active_at = now;
        self.progressed_at = now;
        self.started += 1;
        ConcurrencyPermit {
            started: now,
            call_seq: self.started,
            ticket: self.throttle.start(attempt, now),
            latency_round: self.latency.start(in_flight + 1, now),
            is_over_limit,
        }
    }

    /// A call has ended. `in_flight` excludes it.
    pub(crate) fn end(
        &mut self,
        permit: ConcurrencyPermit,
        load: Load,
        in_flight: usize,
        now: Monotonic,
    ) -> Responsiveness {
        self.active_at = now;
        if matches!(load, Load::Success | Load::Error | Load::Rejected) {
            self.progressed_at = now;
        }
        let latency = now.since(permit.started);
        match load {
            Load::Success => {
                // A single slow record must not count for much.
                let typical_latency = self.typical_latency.map_or(latency, |typical_latency| {
                    (typical_latency * 7 + latency.min(typical_latency * 4 + QUICK_EXTRA_INTERVAL))
                        / 8
                });
                self.typical_latency = Some(typical_latency);
                self.responsiveness = Responsiveness::Undecided;
                self.throttle.record_success(
                    permit.ticket,
                    latency,
                    typical_latency,
                    self.ceiling,
                    now,
                );
                let has_overtaken =
                    std::mem::take(&mut self.extra_calls) > 0 && permit.is_over_limit;
                if has_overtaken && self.is_full(in_flight) {
                    self.throttle.remove_limit();
                    self.latency.raise_to(in_flight * 2, latency);
                }
            }
            Load::Rejected => self.throttle.record_rejection(
                permit.ticket,
                in_flight,
                self.typical_latency.unwrap_or_default(),
                now,
            ),
            Load::Error | Load::TimedOut | Load::NoInformation => {}
        }
        let responsiveness = self.latency.end(permit, load, now);
        if responsiveness == Responsiveness::Unresponsive {
            self.responsiveness = responsiveness;
        }
        responsiveness
    }

    /// Starts slowly again, because a handler that was down may have less capacity at first.
    pub(crate) fn restart(&mut self, in_flight: usize) {
        self.latency.restart(in_flight);
        self.throttle.remove_limit();
    }

    pub(super) fn is_full(&self, in_flight: usize) -> bool {
        in_flight >= self.latency.limit() || self.throttle.is_full(in_flight)
    }

    /// How long nothing must happen before an extra call. Calls that are more than a latency apart
    /// cannot build a queue.
    fn extra_interval(&self, in_flight: usize, purpose: Purpose) -> Option<Duration> {
        if in_flight >= self.ceiling {
            return None;
        }
        // After timeouts, the handler may still work on the abandoned calls.
        if self.responsiveness == Responsiveness::Unresponsive {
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
