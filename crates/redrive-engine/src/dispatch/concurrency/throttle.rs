//! Limits the load on a handler that rejects calls, for as long as that reduces the rejections.
//!
//! 1. A limit is set when the rejections look like overload.
//! 2. Each rejection lowers it and each success raises it, so that few calls are rejected.
//! 3. It stays near the load that the handler has accepted. If the rejections continue there, load
//!    is not their cause, and the limit is removed.
//!
//! Load is the mean number of successful calls in flight. By Little's law that describes a quota as
//! well as a capacity, but it may be a fraction: a slot then stays idle for a time after each call.

use std::time::Duration;

use redrive_core::time::Monotonic;

use super::overload::{MAX_FUTILE_REJECTION_RATIO, Overload, OverloadDetector};
use crate::call::{CallKind, ThrottleTicket};
use crate::dispatch::{float, whole};

/// The rejection ratio at which the limit is stable.
const TARGET_REJECTION_RATIO: f64 = 0.02;

/// One rejection lowers the limit by this fraction.
const STEP: f64 = 0.02;

/// Further rejections without a success between them are an outage or a run of bad records.
const MAX_STEPS: usize = 16;

/// Growth accelerates after this many successes without a rejection.
const CLEAN_RUN: usize = 120;
/// Replaces [`CLEAN_RUN`] until rejections have stopped and returned once, because a burst of bad
/// records may just have ended.
const FIRST_CLEAN_RUN: usize = 4;

/// The limit stays above this fraction of the accepted load.
const MIN_LOAD_FRACTION: f64 = 0.8;
/// The limit is removed when the rejections would have taken it below this fraction of the accepted
/// load.
const REMOVE_BELOW_FRACTION: f64 = 0.4;

/// How many times a limit that has reduced the rejections is measured again before it is removed.
/// The handler may have lost capacity, or another worker has taken it.
const RESTARTS: u32 = 3;

/// The accepted load is measured over at least this many successes, this time and four round trips.
const SAMPLE_SUCCESSES: usize = 8;
const SAMPLE_TIME: Duration = Duration::from_secs(1);

/// Under a limit, a long run of rejected calls is spaced this far apart, so that a burst of 300 bad
/// records takes 6 s.
const REJECTION_INTERVAL: Duration = Duration::from_millis(20);
/// The longest idle time of a slot after a rejection, while retries succeed.
const OVERLOAD_IDLE: Duration = Duration::from_millis(500);

/// The longest time for which a slot stays idle.
const MAX_IDLE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Throttle {
    limit: Option<LoadLimit>,
    detector: OverloadDetector,
    /// Until when slots stay idle.
    idle_call_slots: Vec<Monotonic>,
}

#[derive(Clone, Copy, Debug, Default)]
struct LoadLimit {
    /// The limit before [`MIN_LOAD_FRACTION`] is applied.
    unclamped_load: f64,
    /// The highest accepted load of all samples.
    accepted: f64,
    sample: Sample,
    is_measured: bool,
    /// How many more times the accepted load is measured anew before the limit counts as futile.
    restarts: u32,
    /// [`Self::calls`] and [`Self::rejected`] when it was last checked whether the limit helps.
    calls_at_last_check: usize,
    rejected_at_last_check: usize,
    /// Whether rejections have returned after a run of successes.
    is_confirmed: bool,
    /// Calls up to this one started before the limit was set.
    set_after: usize,
    /// The calls since the first sample.
    calls: usize,
    rejected: usize,
    rejections_in_a_row: usize,
    successes_in_a_row: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    since: Monotonic,
    succeeded: usize,
    /// The sum of the latencies of the successes.
    busy: Duration,
}

impl Throttle {
    pub(super) fn limit(&self) -> Option<usize> {
        Some(whole(self.limit?.load().ceil()))
    }

    /// Whether this many calls use all slots.
    pub(super) fn is_full(&self, calls: usize) -> bool {
        self.limit
            .as_ref()
            .is_some_and(|limit| float(calls) >= limit.load())
    }

    /// When a slot is available, if all those without a call are idle.
    pub(super) fn idle_until(&self, in_flight: usize, now: Monotonic) -> Option<Monotonic> {
        let idle = || {
            self.idle_call_slots
                .iter()
                .copied()
                .filter(|until| *until > now)
        };
        let earliest = idle().min()?;
        self.is_full(in_flight + idle().count()).then_some(earliest)
    }

    pub(super) fn start(&mut self, kind: CallKind, now: Monotonic) -> ThrottleTicket {
        self.idle_call_slots.retain(|until| *until > now);
        if self.detector.take_unconfirmed_limit(kind) {
            self.remove_limit();
        }
        ThrottleTicket {
            overload_sample_seq: self.detector.start(kind, now),
            kind,
        }
    }

    /// `typical_latency` is that of a success. `in_flight` excludes this call.
    pub(super) fn record_rejection(
        &mut self,
        call: ThrottleTicket,
        in_flight: usize,
        typical_latency: Duration,
        now: Monotonic,
    ) {
        let detector = &mut self.detector;
        detector.record_rejection(call.kind, now);
        if detector.do_only_retries_succeed() {
            return self.remove_limit();
        }
        let Some(number) = call.overload_sample_seq else {
            return;
        };
        let Some(limit) = &mut self.limit else {
            self.limit =
                detector
                    .detect(number, typical_latency, now)
                    .map(|overload| match overload {
                        Overload::Mild(accepted) => LoadLimit {
                            accepted,
                            ..LoadLimit::new(
                                accepted.max(float(in_flight.max(1))),
                                0,
                                detector.started(),
                                now,
                            )
                        },
                        Overload::Severe => LoadLimit::new(
                            float(in_flight.max(1)),
                            RESTARTS,
                            detector.started(),
                            now,
                        ),
                    });
            return;
        };
        if number <= limit.set_after {
            return;
        }
        limit.record_rejection(in_flight + self.idle_call_slots.len());
        // Rejections are quick, so one slot too many would otherwise produce hundreds.
        let slots = limit.load().ceil();
        let idle = typical_latency
            .mul_f64(slots / limit.load() * float(limit.rejections_in_a_row - 1) / 4.0);
        let longest = if detector.do_retries_succeed(now) {
            OVERLOAD_IDLE
        } else {
            REJECTION_INTERVAL.mul_f64(slots)
        };
        self.idle_call_slots.push(now.plus(idle.min(longest)));
        if !limit.is_measured || limit.unclamped_load >= limit.accepted * REMOVE_BELOW_FRACTION {
            return;
        }
        let ratio = float(limit.rejected) / float(limit.calls + 1);
        let restarts = if ratio > MAX_FUTILE_REJECTION_RATIO {
            detector.do_retries_succeed(now).then_some(RESTARTS)
        } else {
            limit.restarts.checked_sub(1)
        };
        if let Some(restarts) = restarts {
            *limit = LoadLimit::new(limit.load(), restarts, detector.started(), now);
        } else {
            detector.record_futile_limit(ratio, now);
            self.remove_limit();
        }
    }

    pub(super) fn record_success(
        &mut self,
        call: ThrottleTicket,
        latency: Duration,
        typical_latency: Duration,
        ceiling: usize,
        now: Monotonic,
    ) {
        self.detector.record_success(call.kind, latency, now);
        let Some(limit) = &mut self.limit else { return };
        limit.record_success(self.detector.tolerated(TARGET_REJECTION_RATIO, now));
        limit.unclamped_load = limit.unclamped_load.max(
            typical_latency.div_duration_f64(typical_latency + MAX_IDLE) * REMOVE_BELOW_FRACTION,
        );
        limit.measure(latency, typical_latency, now);
        let idle = typical_latency.mul_f64(limit.load().ceil() / limit.load() - 1.0);
        self.idle_call_slots.push(now.plus(idle.min(MAX_IDLE)));
        if limit.unclamped_load > float(ceiling) * 2.0 {
            self.remove_limit();
        }
    }

    pub(super) fn remove_limit(&mut self) {
        self.limit = None;
        self.idle_call_slots.clear();
    }
}

impl LoadLimit {
    fn new(unclamped_load: f64, restarts: u32, set_after: usize, now: Monotonic) -> Self {
        Self {
            unclamped_load,
            restarts,
            set_after,
            sample: Sample {
                since: now,
                ..Sample::default()
            },
            ..Self::default()
        }
    }

    fn load(&self) -> f64 {
        // The lower bound keeps idle times finite.
        self.unclamped_load
            .max(self.accepted * MIN_LOAD_FRACTION)
            .max(1e-4)
    }

    fn record_rejection(&mut self, used_slots: usize) {
        self.is_confirmed |= self.is_measured && self.successes_in_a_row > FIRST_CLEAN_RUN * 2;
        self.calls += 1;
        self.rejected += 1;
        self.rejections_in_a_row += 1;
        self.successes_in_a_row = 0;
        if self.rejections_in_a_row <= MAX_STEPS || self.unclamped_load > self.accepted.max(1.0) {
            self.unclamped_load = self
                .unclamped_load
                .min(float(used_slots * 3 / 2 + 1).max(self.accepted))
                * (1.0 - STEP);
        }
    }

    fn record_success(&mut self, target_ratio: f64) {
        self.calls += 1;
        self.rejections_in_a_row = 0;
        self.successes_in_a_row += 1;
        let clean_run = if self.is_confirmed {
            CLEAN_RUN
        } else {
            FIRST_CLEAN_RUN
        };
        let acceleration = (float(self.successes_in_a_row) / float(clean_run))
            .max(1.0)
            .powi(4);
        let growth = STEP * target_ratio / (1.0 - target_ratio) * acceleration;
        // At most as fast as slow start.
        self.unclamped_load += (self.unclamped_load * growth.min(0.25)).min(1.0);
    }

    fn measure(&mut self, latency: Duration, typical_latency: Duration, now: Monotonic) {
        let sample = &mut self.sample;
        sample.succeeded += 1;
        sample.busy += latency;
        let elapsed = now.since(sample.since);
        if sample.succeeded < SAMPLE_SUCCESSES || elapsed < SAMPLE_TIME.max(typical_latency * 4) {
            return;
        }
        self.accepted = self.accepted.max(sample.busy.div_duration_f64(elapsed));
        if !std::mem::replace(&mut self.is_measured, true) {
            self.calls = 0;
            self.rejected = 0;
            self.unclamped_load = self.unclamped_load.max(self.accepted);
        }
        let calls = self.calls - self.calls_at_last_check;
        let rejected = self.rejected - self.rejected_at_last_check;
        if calls >= CLEAN_RUN {
            self.calls_at_last_check = self.calls;
            self.rejected_at_last_check = self.rejected;
            if float(rejected) < float(calls) * TARGET_REJECTION_RATIO * 3.0 {
                self.restarts = RESTARTS;
            }
        }
        *sample = Sample {
            since: now,
            ..Sample::default()
        };
    }
}
