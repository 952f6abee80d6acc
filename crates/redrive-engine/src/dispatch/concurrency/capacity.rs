//! Finds how many calls a handler works on at once.
//!
//! Up to its capacity, more calls give more successes per second, and the latency stays at its
//! unloaded value. Beyond it, they only queue. So the limit grows after a [round](super::round) near
//! the unloaded latency, and otherwise falls in proportion.
//!
//! The unloaded latency can change, and a worker that starts under load has never seen it. So under a
//! backlog, workers measure it in a *lull*: they cut their limits to a quarter for a moment. Lulls begin
//! at multiples of a power of two on the wall clock, so all workers have theirs together.
//!
//! Among several workers, the one with the highest estimate of the unloaded latency decides how long the
//! queue is. So a worker that has [`Peers`] starts more slowly, and tolerates less at first.

use std::time::Duration;

use redrive_core::config::limits::Bound;
use redrive_core::config::policy::USUAL_CONCURRENCY;
use redrive_core::time::{Monotonic, Now, Timestamp};

use super::Peers;
use super::round::{MIN_CALLS, Measurement, Round};
use crate::dispatch::{float, whole};

/// Even a handler with a single worker finishes two calls within any workable timeout.
const INITIAL_LIMIT: f64 = 2.0;
const INITIAL_LIMIT_WITH_PEERS: f64 = 1.0;

/// A round is on time up to a multiple of the unloaded latency between these. A small limit gets the
/// larger one, because it has few samples.
const MIN_TOLERANCE: f64 = 1.25;
const MAX_TOLERANCE: f64 = 1.8;

/// With peers, one of these replaces [`MAX_TOLERANCE`]. The first applies while all their calls may be
/// queued. The second lets a worker with a small share gain on the others.
const CAUTIOUS_TOLERANCE: f64 = 1.5;
const FAIR_TOLERANCE: f64 = 2.0;

/// Within this tolerance, more calls have not raised the latency. A worker with peers grows quickly only
/// then, until a common lull. It may have started under their load, and the tolerances would multiply.
const FLAT: f64 = 1.1;

/// If the first late round comes at this limit or before, the calls of peers have queued from the start.
const EARLY_LIMIT: f64 = 16.0;

/// A worker that is busy itself adds up to the first to the latency, or the second for each call in flight.
/// The second applies up to twice the unloaded latency, so a very fast handler's queue stays short too.
const SLACK: Duration = Duration::from_millis(8);
const SLACK_PER_CALL: Duration = Duration::from_micros(100);

/// Each further round on time grows the limit by this much more, until it doubles.
const STEP: f64 = 0.125;

/// The least growth. It takes a small limit three rounds on time to gain a call.
const MIN_GROWTH: f64 = 0.34;

/// A median within this multiple of the fastest call shows that no call has queued behind another.
const UNQUEUED: f64 = 1.75;

/// A single late round may be a pause of the worker or the handler. It cuts the limit only to this
/// fraction, unless the latency is above the part of the timeout that the second gives.
const FIRST_CUT: f64 = 0.75;
const HARMLESS_LATENCY: u32 = 32;

/// A cut to less than this fraction discards the average latency.
const DEEP_CUT: f64 = 0.7;

/// Averages rest on about this many calls.
const SAMPLE: usize = 32;

/// After this many rounds at this fraction of a limit, a latency that has not fallen is the handler's own.
const FUTILE_ROUNDS: usize = 3;
const FUTILE_CUT: f64 = 0.6;

/// A lull lasts for this many latencies, or at least for this time.
const LULL_LATENCIES: u32 = 2;
const MIN_LULL: Duration = Duration::from_millis(400);

/// Lulls are at least this many times their length apart.
const LULL_SPACING: u32 = 5;

/// A lull divides the limit by this.
const LULL_FACTOR: usize = 4;

/// A latency that falls by this factor in a lull shows a long queue.
const LONG_QUEUE: f64 = 2.5;

/// Workers whose periods differ still share one lull in this many. Only that one may raise the
/// unloaded latency: the others may have measured the queue of another worker.
const COMMON_LULLS: i64 = 4;

/// For this long after a 429, a limit above the usual one only creeps up.
const THROTTLED_FOR: Duration = Duration::from_secs(300);

/// After calls have timed out in a queue, the limit takes no risk for this many timeouts.
const CAUTIOUS_TIMEOUTS: u32 = 128;

#[derive(Debug)]
pub(super) struct Capacity {
    timeout: Duration,
    peers: Peers,
    limit: f64,
    unloaded: Average,
    latency: Average,
    fastest: Duration,
    /// The lowest latency of a round of [`Phase::Starting`].
    lowest: Duration,
    phase: Phase,
    /// Whether the latest round has used the whole limit.
    has_backlog: bool,
    lull: Option<Lull>,
    next_lull: Option<Timestamp>,
    /// Whether a common lull has found no long queue, so that only the common ones take place.
    is_settled: bool,
    cautious_until: Monotonic,
    throttled_until: Monotonic,
    bound: Bound,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Phase {
    /// No round has been late yet.
    Starting,
    /// The next round on time grows the limit by this fraction.
    Growing(f64),
    /// Rounds have been late, with about the same latency since one at this limit.
    Shrinking {
        from: f64,
        latency: Duration,
        futile: usize,
    },
    /// Fewer calls have not lowered this latency, so the limit stays until a lull.
    Holding(Duration),
}

#[derive(Clone, Copy, Debug)]
struct Lull {
    limit: usize,
    until: Monotonic,
    is_common: bool,
}

/// A moving average of the medians of rounds.
#[derive(Clone, Copy, Debug, Default)]
struct Average {
    value: Duration,
    calls: usize,
}

impl Capacity {
    pub(super) fn new(timeout: Duration, peers: Peers) -> Self {
        Self {
            timeout,
            peers,
            limit: match peers {
                Peers::None => INITIAL_LIMIT,
                Peers::Some => INITIAL_LIMIT_WITH_PEERS,
            },
            unloaded: Average::default(),
            latency: Average::default(),
            fastest: Duration::MAX,
            lowest: Duration::MAX,
            phase: Phase::Starting,
            has_backlog: false,
            lull: None,
            next_lull: None,
            is_settled: false,
            cautious_until: Monotonic::default(),
            throttled_until: Monotonic::default(),
            bound: Bound::Demand,
        }
    }

    pub(super) fn set_peers(&mut self, peers: Peers) {
        if std::mem::replace(&mut self.peers, peers) != peers && self.unloaded.calls == 0 {
            self.restart();
        }
    }

    /// The limit outside a lull.
    pub(super) fn limit(&self) -> usize {
        whole(self.limit)
    }

    pub(super) fn limit_at(&self, now: Monotonic) -> usize {
        let lull = self.lull.filter(|lull| now < lull.until);
        lull.map_or(self.limit(), |lull| lull.limit)
    }

    pub(super) fn lull_until(&self, now: Monotonic) -> Option<Monotonic> {
        Some(self.lull?.until).filter(|until| now < *until)
    }

    pub(super) const fn bound(&self) -> Bound {
        self.bound
    }

    pub(super) fn record_success(&mut self, latency: Duration) {
        self.fastest = self.fastest.min(latency);
    }

    /// Calls that fail or hang say nothing about the capacity, but the records behind them need a slot.
    pub(super) fn make_room(&mut self) {
        if self.limit() < USUAL_CONCURRENCY {
            self.limit += 1.0;
        }
    }

    /// A call has ended with 429, beside `in_flight` others.
    pub(super) fn record_throttling(&mut self, in_flight: usize, now: Monotonic) {
        self.throttled_until = now.plus(THROTTLED_FOR);
        self.limit = self.limit.min(float(USUAL_CONCURRENCY.max(in_flight)));
    }

    /// Calls time out, and the handler may still work on them. One call at a time lets it catch up.
    pub(super) fn record_overrun(&mut self, now: Monotonic) {
        self.cautious_until = now.plus(self.timeout * CAUTIOUS_TIMEOUTS);
        self.phase = Phase::Growing(1.0);
        self.limit = 1.0;
    }

    /// Starts slowly again, because a handler that was down may have less capacity at first.
    pub(super) fn restart(&mut self) {
        *self = Self {
            cautious_until: self.cautious_until,
            throttled_until: self.throttled_until,
            ..Self::new(self.timeout, self.peers)
        };
    }

    /// Begins a lull if one is due, and returns the round that measures it. `arbitrary` rounds its
    /// limit, so that some of the workers with one call make none.
    pub(super) fn poll_lull(&mut self, arbitrary: usize, now: Now) -> Option<Round> {
        let began = self.next_lull.take_if(|at| *at <= now.wall)?;
        let after = |time: Duration| now.mono.plus(time.saturating_sub(now.wall.since(began)));
        // The calls that are queued must end first.
        let from = after(self.latency.value);
        let until = after(self.lull_length());
        let least = usize::from(self.is_settled || self.limit() == 1 && self.peers == Peers::None);
        self.lull = (from < until).then(|| Lull {
            limit: least.max((self.limit() + arbitrary % LULL_FACTOR) / LULL_FACTOR),
            until,
            is_common: began.as_millis() % (self.lull_period() * COMMON_LULLS) == 0,
        });
        self.lull.map(|_| Round::during(from..until))
    }

    /// Adapts the limit to a round, up to `ceiling`. `hung` calls are in flight beside it.
    pub(super) fn adapt(&mut self, round: Measurement, ceiling: usize, hung: usize, now: Now) {
        let lull = self.lull.take();
        if round.calls == 0 {
            return;
        }
        let usual = float(USUAL_CONCURRENCY);
        let before = self.limit;
        if round.median >= self.timeout {
            self.record_overrun(now.mono);
        } else if let Some(lull) = lull {
            self.end_lull(lull, round);
        } else {
            self.follow(round, now.mono);
        }
        if now.mono < self.throttled_until && self.limit > before.max(usual) {
            self.limit = (before * (1.0 + STEP / 8.0)).max(usual);
            self.bound = Bound::Rejections;
        }
        if round.had_timeout || hung > self.limit() {
            // The calls that the median leaves out may wait in a replica that is full.
            self.limit = self.limit.min(before.max(usual));
        }
        self.limit = self.limit.min(float(ceiling)).max(1.0);
        let is_rising = self.phase == Phase::Starting && self.limit > before;
        // A large limit has had enough samples, and its lulls cost more.
        let is_rare =
            self.is_settled || self.limit > usual && self.latency.value < self.target() * 2;
        let period = self.lull_period() * if is_rare { COMMON_LULLS } else { 1 };
        let next = Timestamp::from_millis((now.wall.as_millis() / period + 1) * period);
        self.next_lull = (self.has_backlog && !is_rising && ceiling > 1).then_some(next);
    }

    fn follow(&mut self, round: Measurement, now: Monotonic) {
        self.latency.add(round.median, round.calls);
        self.has_backlog = round.was_full;
        let is_starting = self.phase == Phase::Starting;
        let has_peers = self.peers == Peers::Some;
        // The few calls of a small limit differ more by chance. With more slack, each doubling of the
        // limit would add its queue to the unloaded latency.
        let flat = self.tolerated(FLAT + 2.0 / self.limit, SLACK);
        let is_flat = self.unloaded.calls == 0 || round.low <= flat;
        if round.peak * 2 <= self.limit() || is_flat && (is_starting || self.unloaded.calls == 0) {
            self.unloaded.add(self.estimate(round), round.calls);
        }
        if is_starting {
            self.lowest = self.lowest.min((round.median + round.low) / 2);
        }
        // A queue delays the fast calls too. A change in the mix of fast and slow records does not.
        let longest_wait = round.lower_quartile.saturating_sub(self.fastest) * 2;
        let latency = round.median.min(self.unloaded.value + longest_wait);
        let target = self.target();
        if !round.was_full {
            self.limit = self.limit.min(float(USUAL_CONCURRENCY.max(round.peak * 2)));
            self.bound = Bound::Demand;
        } else if latency <= target || is_starting && is_flat && has_peers {
            if has_peers && !self.is_settled && !is_flat {
                self.phase = Phase::Growing(0.0);
            }
            self.grow(round.median, now);
        } else if round.low > target {
            if is_starting && has_peers && self.limit <= EARLY_LIMIT {
                self.unloaded = Average::of(self.lowest, 1);
            }
            self.shrink(round);
        } else if is_starting && !has_peers {
            self.unloaded.add(round.median, round.calls);
        }
    }

    /// The latency up to which a round is on time.
    fn target(&self) -> Duration {
        let most = match self.peers {
            Peers::None => MAX_TOLERANCE,
            Peers::Some if self.is_settled && self.limit() > 2 => FAIR_TOLERANCE,
            Peers::Some => CAUTIOUS_TOLERANCE,
        };
        let tolerance = (MIN_TOLERANCE + 2.0 / self.limit.sqrt()).min(most);
        let slack = SLACK_PER_CALL.mul_f64(self.limit);
        self.tolerated(tolerance, slack.min(self.unloaded.value * 2).max(SLACK))
    }

    /// The unloaded latency, by a round without a queue. Alone, a worker loses less by a high estimate.
    fn estimate(&self, round: Measurement) -> Duration {
        match self.peers {
            Peers::None => {
                let least = (round.median + round.high) / 2;
                self.unloaded.value.min(round.high).max(least)
            }
            Peers::Some => round.median,
        }
    }

    fn tolerated(&self, tolerance: f64, slack: Duration) -> Duration {
        let unloaded = self.unloaded.value;
        let tolerated = unloaded.mul_f64(tolerance).max(unloaded + slack);
        tolerated.min((unloaded + self.timeout) / 2)
    }

    fn grow(&mut self, latency: Duration, now: Monotonic) {
        let step = match self.phase {
            Phase::Starting if self.peers == Peers::Some && self.limit() < 4 => 1.0,
            // Tripling takes a slow handler to its capacity in a few rounds.
            Phase::Starting if self.limit() * 3 <= USUAL_CONCURRENCY => 2.0,
            Phase::Starting => 1.0,
            Phase::Growing(step) => step.min(self.target().div_duration_f64(latency) - 1.0),
            Phase::Shrinking { .. } | Phase::Holding(_) => 0.0,
        };
        // Up to this limit, no call times out even if all further ones queue.
        let mut safe = self.limit.floor() * (self.timeout / 2).div_duration_f64(latency);
        if latency.div_f64(UNQUEUED) <= self.fastest && self.cautious_until <= now {
            safe = safe.max(self.limit * 1.5).max(2.0);
        }
        let wanted = self.limit + (self.limit * step).max(MIN_GROWTH);
        self.limit = wanted.min(safe).max(self.limit);
        if self.phase != Phase::Starting {
            self.phase = Phase::Growing((step.max(0.0) + STEP).min(1.0));
        }
        if step > STEP * 2.0 {
            self.bound = Bound::Demand;
        }
    }

    fn shrink(&mut self, round: Measurement) {
        self.bound = Bound::Capacity;
        let median = round.median;
        let mut gradient = self.target().div_duration_f64(median);
        let is_near = |other: Duration| round.low * 3 < other * 4 && other * 3 < round.high * 4;
        match &mut self.phase {
            Phase::Holding(latency) if is_near(*latency) => return,
            Phase::Shrinking {
                from,
                latency,
                futile,
            } if is_near(*latency) && self.limit <= (*from * FUTILE_CUT).max(1.0) => {
                *futile += 1;
                if *futile == FUTILE_ROUNDS {
                    self.limit = *from;
                    self.phase = Phase::Holding(*latency);
                }
                return;
            }
            Phase::Shrinking { latency, .. } if is_near(*latency) => {}
            Phase::Starting | Phase::Growing(_) | Phase::Holding(_) | Phase::Shrinking { .. } => {
                if matches!(self.phase, Phase::Growing(_))
                    && median < self.timeout / HARMLESS_LATENCY
                {
                    gradient = gradient.max(FIRST_CUT);
                }
                self.phase = Phase::Shrinking {
                    from: self.limit,
                    latency: median,
                    futile: 0,
                };
            }
        }
        if gradient < DEEP_CUT {
            // The handler has changed, or another worker has misjudged it.
            self.latency = Average::of(median, 0);
            self.is_settled = false;
        }
        self.limit *= gradient;
    }

    fn end_lull(&mut self, lull: Lull, round: Measurement) {
        let before = self.unloaded.value;
        let loaded = self.latency.value;
        let is_holding = matches!(self.phase, Phase::Holding(_));
        // A latency above that of the last rounds shows that the handler has just lost capacity.
        let may_raise = (lull.is_common || is_holding)
            && round.peak <= self.limit().div_ceil(2)
            && round.low < loaded.mul_f64(MIN_TOLERANCE);
        // A lull has few calls, so it replaces the average only if chance cannot explain it.
        let margin = 1.0 + 2.0 / float(round.calls).sqrt();
        let has_risen = match self.peers {
            Peers::None => round.low > before,
            Peers::Some if is_holding => round.low > before.mul_f64(margin),
            Peers::Some => round.calls >= MIN_CALLS && round.low > before.mul_f64(margin),
        };
        let estimate = self.estimate(round);
        if round.high.mul_f64(margin) < before {
            self.unloaded = Average::of(estimate, round.calls);
        } else if may_raise && has_risen {
            self.unloaded = Average::of(before.max(round.median.min(loaded)), round.calls);
            self.phase = Phase::Growing(STEP);
        } else if may_raise || estimate < before {
            self.unloaded.add(estimate, round.calls);
        }
        let found = self.unloaded.value;
        let is_unchanged = found.abs_diff(before) < before / 4;
        let had_short_queue = round.median.mul_f64(LONG_QUEUE) > loaded;
        self.is_settled = if self.is_settled {
            had_short_queue || is_unchanged
        } else {
            had_short_queue && lull.is_common
        };
        if !is_unchanged && found < before.min(loaded) {
            // The lull has removed a queue, and the next one may remove more.
            self.limit *= self.target().div_duration_f64(loaded).min(1.0);
            self.latency = self.unloaded;
            self.phase = Phase::Growing(0.0);
        }
    }

    fn lull_length(&self) -> Duration {
        (self.latency.value * LULL_LATENCIES).max(MIN_LULL)
    }

    /// In milliseconds.
    fn lull_period(&self) -> i64 {
        let least = (self.lull_length() * LULL_SPACING).as_millis();
        i64::from(u32::try_from(least.next_power_of_two()).unwrap_or(u32::MAX))
    }
}

impl Average {
    const fn of(value: Duration, calls: usize) -> Self {
        Self { value, calls }
    }

    fn add(&mut self, value: Duration, calls: usize) {
        self.calls = self.calls.min(SAMPLE.saturating_sub(calls)) + calls;
        let weight = float(calls) / float(self.calls);
        self.value = self.value.mul_f64(1.0 - weight) + value.mul_f64(weight);
    }
}
