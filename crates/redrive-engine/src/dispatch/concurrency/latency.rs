//! Compares the present latency of a handler with its usual one, for operators.

use std::time::Duration;

use redrive_core::time::Monotonic;
use redrive_core::worker::estimate::Latency;

/// The usual latency is an average over about this time, and is known after the second.
const USUAL_OVER: Duration = Duration::from_secs(300);
const USUAL_AFTER: Duration = Duration::from_secs(30);

/// A handler becomes slow at this multiple of its usual latency, and stays slow above the second.
const SLOW_FACTOR: u32 = 3;
const STILL_SLOW_FACTOR: u32 = 2;

/// A smaller increase, or a shorter one, is not worth a report.
const MIN_INCREASE: Duration = Duration::from_millis(100);
const MIN_SLOW: Duration = Duration::from_secs(10);

/// After this long, a slow handler's latency becomes its usual one.
const MAX_SLOW: Duration = Duration::from_secs(3_600);

/// A handler is not known to be slow after this long without a success, or twice its latency.
const MAX_SILENCE: Duration = Duration::from_secs(45);

#[derive(Debug)]
pub(super) struct LatencyTrend {
    first_at: Monotonic,
    measured_at: Monotonic,
    recent: Duration,
    usual: Duration,
    slow_since: Option<Monotonic>,
}

impl LatencyTrend {
    pub(super) const fn new(median: Duration, now: Monotonic) -> Self {
        Self {
            first_at: now,
            measured_at: now,
            recent: median,
            usual: median,
            slow_since: None,
        }
    }

    pub(super) fn record(&mut self, median: Duration, now: Monotonic) {
        if self.slow_since.is_some_and(|at| now.since(at) >= MAX_SLOW) {
            *self = Self::new(median, now);
        }
        let age = now.since(self.first_at);
        let factor = self.slow_since.map_or(SLOW_FACTOR, |_| STILL_SLOW_FACTOR);
        let is_slow =
            age >= USUAL_AFTER && median >= (self.usual * factor).max(self.usual + MIN_INCREASE);
        self.slow_since = is_slow.then(|| self.slow_since.unwrap_or(now));
        if !is_slow && !age.is_zero() {
            let elapsed = now.since(self.measured_at);
            let weight = elapsed.div_duration_f64(age.min(USUAL_OVER)).min(0.5);
            self.usual = self.usual.mul_f64(1.0 - weight) + median.mul_f64(weight);
        }
        self.recent = median;
        self.measured_at = now;
    }

    pub(super) fn summary(&self, succeeded_at: Monotonic, now: Monotonic) -> Latency {
        let is_current = now.since(succeeded_at) < MAX_SILENCE.max(self.recent * 2);
        let is_lasting = |at: &Monotonic| is_current && self.measured_at.since(*at) >= MIN_SLOW;
        Latency {
            recent: self.recent,
            usual: (self.measured_at.since(self.first_at) >= USUAL_AFTER).then_some(self.usual),
            slow_for: self.slow_since.filter(is_lasting).map(|at| now.since(at)),
        }
    }
}
