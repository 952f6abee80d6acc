//! The handler of a scenario, and what it observes.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use redrive_core::failure::outcome::{Cause, Failure, Outcome};
use redrive_core::worker::batch::OutcomeScope;

use super::scenario::{Calls, How, Scenario, Who};
use crate::random::Random;
use crate::scenarios::SECOND;
use crate::script::Response;

pub(crate) struct Handler {
    scenario: Scenario,
    timeout: u64,
    random: Random,
    /// When the accepted calls end.
    busy_until: Vec<u64>,
    /// When the token bucket is full again.
    refilled_at: u64,
    /// The current window of the quota, and the calls in it.
    window: (u64, u64),
    crashed_at: Option<u64>,
    is_called: Vec<bool>,
    /// When each slot is free.
    slots: BinaryHeap<Reverse<u64>>,
    pub(crate) work: Vec<Work>,
}

/// A call that a handler with slots has accepted.
#[derive(Clone, Copy)]
pub(crate) struct Work {
    pub(crate) arrived_at: u64,
    pub(crate) started_at: u64,
    pub(crate) ended_at: u64,
}

impl Handler {
    pub(crate) fn new(scenario: Scenario, timeout: Duration) -> Self {
        Self {
            scenario,
            timeout: timeout.as_micros() as u64,
            random: Random::new(scenario.seed),
            busy_until: Vec::new(),
            refilled_at: 0,
            window: (0, 0),
            crashed_at: None,
            is_called: vec![false; scenario.records],
            slots: match scenario.who {
                Who::Slots(count) | Who::FallingSlots(count, _) => vec![Reverse(0); count].into(),
                _ => BinaryHeap::new(),
            },
            work: Vec::new(),
        }
    }

    pub(crate) fn call(&mut self, records: &[usize], now: u64) -> Response {
        let scenario = self.scenario;
        if !self.slots.is_empty() {
            return self.enqueue(now);
        }
        let latency = self.random.between(75, 125) * scenario.latency / 100;
        let has_own_quota = matches!(scenario.who, Who::CustomerQuota(..));
        let is_refused =
            (!has_own_quota || scenario.is_bad(records[0])) && self.refuses(now, latency);
        let fails = |record: &usize| {
            let is_first = !std::mem::replace(&mut self.is_called[*record], true);
            scenario.is_bad(*record) && !has_own_quota
                || scenario.is_down_for(*record, now)
                || scenario.who == Who::FirstAttempts && is_first
        };
        let failed: Vec<bool> = records.iter().map(fails).collect();
        if scenario.who == Who::Crash && !is_refused && failed.contains(&true) {
            self.crashed_at = Some(now + 1);
        }
        let has_results = scenario.calls == Calls::Batched
            && matches!(scenario.how, How::Status(_) | How::RetryAfter);
        let fails_whole = is_refused || !has_results && failed.contains(&true);
        let outcome = |has_failed: &bool| match fails_whole || *has_failed {
            true if scenario.how == How::UntilNextWindow => until_next_window(scenario.who, now),
            true => failure(scenario.how),
            false => Outcome::Done(Vec::new()),
        };
        let (takes, scope) = match (fails_whole, scenario.how) {
            (false, _) => (latency, OutcomeScope::Record),
            (true, How::Hang) => (self.timeout, OutcomeScope::Call),
            (true, _) => (scenario.failure_latency, OutcomeScope::Call),
        };
        Response {
            takes: Duration::from_micros(takes),
            outcomes: failed.iter().map(outcome).collect(),
            scope,
        }
    }

    /// Takes a lognormal time with a σ of 0.8, whose median is the scenario's latency.
    fn enqueue(&mut self, now: u64) -> Response {
        if let Who::FallingSlots(count, seconds) = self.scenario.who {
            while now >= seconds * SECOND && self.slots.len() > count / 10 {
                self.slots.pop();
            }
        }
        let sum: u64 = (0..12).map(|_| self.random.between(0, 1_000)).sum();
        let factor = ((sum as f64 / 1_000.0 - 6.0) * 0.8).exp();
        let Reverse(free_at) = self.slots.pop().unwrap();
        let started_at = now.max(free_at);
        let ended_at = started_at + (self.scenario.latency as f64 * factor) as u64;
        self.slots.push(Reverse(ended_at));
        self.work.push(Work {
            arrived_at: now,
            started_at,
            ended_at,
        });
        let outcome = match ended_at - now > self.timeout {
            true => failure(How::Hang),
            false => Outcome::Done(Vec::new()),
        };
        Response {
            takes: Duration::from_micros((ended_at - now).min(self.timeout)),
            outcomes: vec![outcome],
            scope: OutcomeScope::Record,
        }
    }

    /// Cuts a call that was in flight during a crash.
    pub(crate) fn finish(&self, response: &mut Response, started: u64) {
        if self.crashed_at.is_some_and(|at| at > started) {
            response.outcomes.fill(failure(How::Cut));
            response.scope = OutcomeScope::Call;
        }
    }

    /// Whether a call fails whatever its records are.
    fn refuses(&mut self, now: u64, latency: u64) -> bool {
        match self.scenario.who {
            Who::Everyone(seconds) => {
                let start = self.scenario.outage_start();
                (start..start + seconds * SECOND).contains(&now)
            }
            Who::EveryoneAtOnce(seconds) => now < seconds * SECOND,
            Who::Calls(percent) => self.random.chance(percent),
            Who::ContendedCapacity(_, seconds)
                if now < seconds * SECOND && self.random.chance(40) =>
            {
                true
            }
            Who::Capacity(most) | Who::ContendedCapacity(most, _) => {
                self.busy_until.retain(|until| *until > now);
                let is_full = self.busy_until.len() >= most;
                self.busy_until.extend((!is_full).then_some(now + latency));
                is_full
            }
            Who::Quota(rate) | Who::CustomerQuota(_, rate) => {
                let refilled_at = self.refilled_at.max(now) + SECOND / rate;
                let is_empty = refilled_at > now + SECOND;
                if !is_empty {
                    self.refilled_at = refilled_at;
                }
                is_empty
            }
            Who::WindowQuota(most, seconds) => {
                let window = now / (seconds * SECOND);
                let used = self.window.1 * u64::from(self.window.0 == window);
                self.window = (window, used + 1);
                used >= most
            }
            Who::Crash => self.crashed_at.is_some_and(|at| now < at + SECOND),
            _ => false,
        }
    }
}

fn until_next_window(who: Who, now: u64) -> Outcome {
    let Who::WindowQuota(_, seconds) = who else {
        unreachable!()
    };
    let left = Duration::from_secs(seconds - now / SECOND % seconds);
    Outcome::Failed(Failure::new(Cause::status(429), "").with_retry_after(Some(left)))
}

fn failure(how: How) -> Outcome {
    Outcome::Failed(
        Failure::new(
            match how {
                How::NoConnection => Cause::NotSent,
                How::Hang => Cause::TimedOut,
                How::Cut => Cause::Cut,
                How::Status(status) => Cause::status(status),
                How::RetryAfter | How::LongRetryAfter | How::UntilNextWindow => Cause::status(429),
            },
            "",
        )
        .with_retry_after(match how {
            How::RetryAfter => Some(Duration::from_secs(10)),
            How::LongRetryAfter => Some(Duration::from_secs(60)),
            _ => None,
        }),
    )
}
