//! Measures the latency of calls that start one after another.
//!
//! In the order of completion, fast calls would come first, and slow ones would look like a burst.

use std::ops::Range;
use std::time::Duration;

use redrive_core::config::policy::USUAL_CONCURRENCY;
use redrive_core::time::Monotonic;

use super::Load;

/// A round has as many calls as are in flight, within these bounds.
pub(super) const MIN_CALLS: usize = 6;
const ENOUGH_CALLS: usize = 256;

/// A round with this many calls lasts at least this long, so that one pause of the worker does not
/// decide it.
const MANY_CALLS: usize = USUAL_CONCURRENCY;
const MIN_DURATION: Duration = Duration::from_millis(50);

/// Bounds the memory of a round.
const MAX_CALLS: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct Round {
    /// If set, the round has exactly the calls that start in this period.
    period: Option<Range<Monotonic>>,
    /// How many more calls start before its first one.
    skipped: usize,
    /// The numbers of its calls.
    calls: Range<usize>,
    first_start: Monotonic,
    last_start: Monotonic,
    is_closed: bool,
    /// Its calls that have failed or hang.
    excluded: usize,
    latencies: Vec<Duration>,
    /// The result is not known before this time, unless all calls end.
    known_at: Monotonic,
    measurement: Measurement,
}

/// What a round has found.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Measurement {
    /// The calls that the latencies are taken from. It may be zero.
    pub(super) calls: usize,
    pub(super) median: Duration,
    /// The true median is between these in about six of seven rounds, whatever the distribution.
    pub(super) low: Duration,
    pub(super) high: Duration,
    pub(super) lower_quartile: Duration,
    /// The most calls in flight.
    pub(super) peak: usize,
    /// Whether they have reached the limit.
    pub(super) was_full: bool,
    /// Whether any call has timed out meanwhile.
    pub(super) had_timeout: bool,
}

impl Round {
    /// Leaves out the calls that a higher limit lets start at once. The first of them meet no queue.
    pub(super) fn after(skipped: usize) -> Self {
        Self {
            skipped,
            ..Self::default()
        }
    }

    pub(super) fn during(period: Range<Monotonic>) -> Self {
        Self {
            period: Some(period),
            ..Self::default()
        }
    }

    /// A call starts. `in_flight` includes it.
    pub(super) fn start(&mut self, number: usize, in_flight: usize, limit: usize, now: Monotonic) {
        if self
            .period
            .as_ref()
            .is_some_and(|period| !period.contains(&now))
        {
            return;
        }
        let found = &mut self.measurement;
        found.was_full |= in_flight >= limit;
        found.peak = found.peak.max(in_flight);
        if self.is_closed {
            return;
        }
        if self.skipped > 0 {
            // Without a backlog, the calls do not start at once.
            self.skipped = (self.skipped - 1).min(limit.saturating_sub(in_flight));
            self.skipped *= usize::from(in_flight > 1);
            return;
        }
        if self.calls.is_empty() {
            self.calls.start = number;
            self.first_start = now;
        }
        self.calls.end = number + 1;
        self.last_start = now;
        let wanted = found.peak.min(limit).clamp(MIN_CALLS, ENOUGH_CALLS);
        let is_enough = self.period.is_none()
            && self.calls.len() - self.excluded >= wanted
            && (wanted < MANY_CALLS || now.since(self.first_start) >= MIN_DURATION);
        self.is_closed = is_enough || self.calls.len() == MAX_CALLS;
    }

    /// Any call has ended, or is known to hang.
    pub(super) fn end(&mut self, number: usize, load: Load, latency: Duration) {
        self.measurement.had_timeout |= load == Load::TimedOut;
        if !self.calls.contains(&number) {
            return;
        }
        match load {
            Load::Success | Load::TimedOut => self.latencies.push(latency),
            Load::Error | Load::Unavailable | Load::Throttled | Load::NoInformation => {
                self.excluded += 1;
            }
        }
    }

    /// Returns the result, as soon as the calls still in flight cannot change it.
    pub(super) fn poll(&mut self, now: Monotonic) -> Option<Measurement> {
        let is_past = |period: &Range<Monotonic>| period.end <= now;
        if !self.is_closed && !self.period.as_ref().is_some_and(is_past) {
            return None;
        }
        let calls = self.calls.len() - self.excluded;
        let last = calls.saturating_sub(1);
        let low = last.saturating_sub(calls.isqrt() * 3 / 2) / 2;
        let high = last - low;
        let has_ended = self.latencies.len() == calls;
        if !has_ended && (now < self.known_at || self.latencies.len() <= high) {
            return None;
        }
        self.latencies.sort_unstable();
        let nth = |index: usize| self.latencies.get(index).copied().unwrap_or_default();
        self.known_at = self.last_start.plus(nth(high));
        (has_ended || self.known_at <= now).then(|| Measurement {
            calls,
            median: (nth(last / 2) + nth(calls / 2)) / 2,
            low: nth(low),
            high: nth(high),
            lower_quartile: nth(calls / 4),
            ..self.measurement
        })
    }
}
