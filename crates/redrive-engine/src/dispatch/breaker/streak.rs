//! Detects an outage from consecutive failures.
//!
//! Calls are judged in the order of their starts. Failures are often faster than successes, so in
//! the order of completion any mix of the two begins with a run of failures.

use std::collections::VecDeque;
use std::time::Duration;

use redrive_core::config::limits::BreakerPolicy;
use redrive_core::time::Monotonic;

use crate::call::CallKind;
use crate::dispatch::float;

/// If records fail independently, fewer than 1 in 100,000 runs are this much longer than the mean.
const UNUSUAL_RUN: f64 = 12.0;

/// The most consecutive failures before the breaker opens, whatever is usual.
const LONGEST_RUN: f64 = 1_000.0;

/// Without a recent success, first attempts beyond `min` pass only if they are this far apart.
const SLOW_ARRIVALS: Duration = Duration::from_millis(750);

/// Bounds the memory during a long outage.
const MAX_CALLS: usize = 16_384;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CallState {
    InFlight,
    Failed,
    /// It has ended without showing whether the handler is up.
    Ignored,
}

/// The calls that have started after the latest one that succeeded.
#[derive(Debug, Default)]
pub(super) struct Streak {
    calls: VecDeque<(CallKind, CallState)>,
    /// The number of the first of `calls`.
    first: usize,
    /// How many of `calls` are first attempts that have failed or still may.
    first_attempts: usize,
    /// A moving average of the first attempts that fail between two successes.
    usual_run: f64,
    /// The first attempts that have failed while only retries have succeeded.
    current_run: f64,
    /// The longest recent run, unless a retry has succeeded since, as it does after a real outage.
    longest_run: f64,
    /// When the latest first attempt started.
    started_at: Monotonic,
    succeeded_at: Monotonic,
}

impl Streak {
    /// Returns the number of the call.
    pub(super) fn start(&mut self, attempt: CallKind, now: Monotonic) -> usize {
        if attempt != CallKind::Retry {
            self.started_at = now;
        }
        if self.calls.len() == MAX_CALLS {
            self.forget(1);
        }
        let number = self.first.wrapping_add(self.calls.len());
        self.calls.push_back((attempt, CallState::InFlight));
        self.first_attempts += usize::from(attempt != CallKind::Retry);
        number
    }

    /// A call has ended. [`Self::fail`] or [`Self::succeed`] may follow.
    pub(super) fn end(&mut self, number: usize) {
        if let Some((attempt, state)) = self.calls.get_mut(number.wrapping_sub(self.first))
            && *state == CallState::InFlight
        {
            *state = CallState::Ignored;
            self.first_attempts -= usize::from(*attempt != CallKind::Retry);
        }
    }

    /// Returns whether this failure completes a run that indicates an outage.
    pub(super) fn fail(&mut self, number: usize, policy: &BreakerPolicy, now: Monotonic) -> bool {
        let index = number.wrapping_sub(self.first);
        let Some((attempt, state)) = self.calls.get_mut(index) else {
            return false;
        };
        *state = CallState::Failed;
        self.first_attempts += usize::from(*attempt != CallKind::Retry);
        // Failing keys get all calls while the others wait for their responses.
        if *attempt == CallKind::FailingKey
            && self.calls.contains(&(CallKind::First, CallState::InFlight))
        {
            return false;
        }
        let threshold = if self.has_recent_success(policy, now) {
            self.threshold(policy)
        } else {
            f64::from(policy.min)
        };
        if float(self.calls.len()) < threshold {
            return false;
        }
        let has_ended = |(_, state): &&(CallKind, CallState)| *state != CallState::InFlight;
        let start = index
            - self
                .calls
                .range(..index)
                .rev()
                .take_while(has_ended)
                .count();
        let run = self.calls.range(start..).take_while(has_ended);
        let is_outage =
            float(run.filter(|(_, state)| *state == CallState::Failed).count()) >= threshold;
        if is_outage {
            // The success of a call from before the run does not end the outage.
            self.forget(start);
        }
        is_outage
    }

    /// Returns whether this success is newer than the latest success and the latest outage.
    pub(super) fn succeed(&mut self, number: usize, now: Monotonic) -> bool {
        let index = number.wrapping_sub(self.first);
        let Some(&(attempt, _)) = self.calls.get(index) else {
            return false;
        };
        let (failed, in_flight) = self.forget(index + 1);
        self.current_run += float(failed) / float(in_flight + 1);
        if attempt == CallKind::Retry {
            self.longest_run = 0.0;
        } else {
            self.longest_run = (self.longest_run * 0.999).max(float(failed));
            self.usual_run += (std::mem::take(&mut self.current_run) - self.usual_run) / 4.0;
        }
        self.succeeded_at = now;
        true
    }

    /// Whether the failures may all be caused by their records: most of them are retries.
    pub(super) fn needs_first_attempts(&self, policy: &BreakerPolicy, now: Monotonic) -> bool {
        let is_cheap =
            self.has_recent_success(policy, now) || now.since(self.started_at) >= SLOW_ARRIVALS;
        float(self.first_attempts)
            < if is_cheap {
                self.threshold(policy)
            } else {
                f64::from(policy.min)
            }
    }

    /// Whether one of the last few successes has ended a long run of failures.
    pub(super) fn has_long_runs(&self, policy: &BreakerPolicy) -> bool {
        self.usual_run.max(self.current_run) * UNUSUAL_RUN > f64::from(policy.min) * 2.0
    }

    /// Some of the calls in flight will never end. The others can still fail or succeed.
    pub(super) fn stop_waiting(&mut self) {
        (0..self.calls.len()).for_each(|index| self.end(self.first.wrapping_add(index)));
    }

    fn has_recent_success(&self, policy: &BreakerPolicy, now: Monotonic) -> bool {
        now.since(self.succeeded_at) < policy.over
    }

    pub(super) fn clear(&mut self) {
        self.forget(self.calls.len());
    }

    /// The length of a run that indicates an outage.
    fn threshold(&self, policy: &BreakerPolicy) -> f64 {
        let usual = self.usual_run.max(self.current_run);
        (usual * UNUSUAL_RUN)
            .max(self.longest_run * 2.0)
            .min(LONGEST_RUN)
            .max(f64::from(policy.min))
    }

    /// Drops the oldest calls. Returns how many first attempts of them have failed, and how many are
    /// in flight.
    fn forget(&mut self, count: usize) -> (usize, usize) {
        let mut failed = 0;
        let mut in_flight = 0;
        for (attempt, state) in self.calls.drain(..count) {
            failed += usize::from(attempt != CallKind::Retry && state == CallState::Failed);
            in_flight += usize::from(attempt != CallKind::Retry && state == CallState::InFlight);
        }
        self.first = self.first.wrapping_add(count);
        self.first_attempts -= failed + in_flight;
        (failed, in_flight)
    }
}
