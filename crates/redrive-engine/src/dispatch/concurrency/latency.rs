//! A concurrency limit that keeps calls from queueing in the handler until they time out.
//!
//! The algorithm is TCP's congestion control (RFC 5681, section 3.1), with calls in place of
//! segments: slow start up to a threshold, additive increase above it, multiplicative decrease on
//! congestion, and a restart from one after timeouts. As in LEDBAT (RFC 6817), delay above a target
//! counts as congestion, so the limit falls before calls time out.
//!
//! Two rules keep a handler that is slow but not overloaded from being throttled:
//!
//! - A queue delays nearly every call, and a slow record only its own. So calls are judged in
//!   rounds of consecutive *starts*. In the order of completion, slow calls would look like a
//!   burst. A slow call that a later one has overtaken is not counted as late.
//! - If halving the limit does not reduce latency, the latency is the handler's own, and the target
//!   is raised.

use std::time::Duration;

use redrive_core::time::Monotonic;

use super::Load;
use crate::call::ConcurrencyPermit;
use crate::dispatch::float;

/// Even a handler with a single worker finishes two calls within any workable timeout.
const INITIAL_LIMIT: usize = 2;

/// Fewer calls than this cannot tell a queue from a few slow records.
const MIN_ROUND: usize = 8;

/// Above the threshold the limit grows by one for this many calls, or once per round trip if that
/// is faster.
const CALLS_PER_INCREASE: f64 = 8.0;

/// Errors are often much cheaper than real work. They raise the limit only until they drain at 500
/// a second.
const ERROR_INTERVAL: Duration = Duration::from_millis(2);

/// After timeouts, a slow handler stays below the limit that caused them for this many timeouts.
/// Each repetition doubles it.
const HOLD_AFTER_TIMEOUTS: u32 = 16;

#[derive(Debug)]
pub(super) struct LatencyLimit {
    ceiling: usize,
    timeout: Duration,
    limit: usize,
    /// Progress towards the next increase, from 0 to 1.
    credit: f64,
    /// Slow start ends here.
    threshold: usize,
    /// A call that takes longer is late. `None` before the first success.
    target: Option<Duration>,
    round: Round,
    /// The first of consecutive late rounds.
    first_late: Option<LateRound>,
    /// When the limit was last fully used. An unused limit does not grow (RFC 7661).
    full_at: Option<Monotonic>,
    /// Only calls that start from this time on raise the limit.
    grows_from: Monotonic,
    /// The number of the latest call that has succeeded quickly.
    last_fast: u64,
    /// The lowest latency of the errors since the last success: their cost without queueing.
    fastest_error: Duration,
    overrun: Option<Overrun>,
}

/// A limit at which calls timed out.
#[derive(Clone, Copy, Debug)]
struct Overrun {
    limit: usize,
    at: Monotonic,
    avoided_for: Duration,
}

/// Whether the handler still responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Responsiveness {
    Undecided,
    /// Most calls of a round have timed out.
    Unresponsive,
}

/// Calls that started one after another and are judged together.
#[derive(Debug, Default)]
struct Round {
    id: u32,
    size: usize,
    started: usize,
    last_start: Monotonic,
    ended: usize,
    /// Responses within a quarter of the timeout.
    fast: usize,
    on_time: usize,
    /// Includes those that timed out.
    late: usize,
    late_latency: Duration,
    timed_out: usize,
}

#[derive(Clone, Copy, Debug)]
struct LateRound {
    limit: usize,
    latency: Duration,
}

impl LatencyLimit {
    pub(super) fn new(ceiling: usize, timeout: Duration) -> Self {
        Self {
            ceiling,
            timeout,
            limit: INITIAL_LIMIT.min(ceiling),
            credit: 0.0,
            threshold: ceiling,
            target: None,
            round: Round {
                size: MIN_ROUND,
                ..Round::default()
            },
            first_late: None,
            full_at: None,
            grows_from: Monotonic::default(),
            last_fast: 0,
            fastest_error: Duration::MAX,
            overrun: None,
        }
    }

    pub(super) const fn limit(&self) -> usize {
        self.limit
    }

    /// A call starts. `in_flight` includes it. Returns its round, if it is part of one.
    pub(super) fn start(&mut self, in_flight: usize, now: Monotonic) -> Option<u32> {
        if in_flight >= self.limit {
            self.full_at = Some(now);
        }
        // The calls of a revoked task never end.
        if self.round.started == self.round.size
            && now.since(self.round.last_start) > self.timeout * 2
        {
            self.next_round();
        }
        let round = &mut self.round;
        let has_room = round.started < round.size;
        if has_room {
            round.started += 1;
            round.last_start = now;
        }
        has_room.then_some(round.id)
    }

    /// A call beyond the limit has overtaken all others with this latency.
    pub(super) fn raise_to(&mut self, limit: usize, latency: Duration) {
        if latency < self.timeout / 4 {
            self.limit = limit.clamp(self.limit, self.ceiling);
            self.threshold = self.ceiling;
        }
    }

    /// Returns to slow start. The calls in flight hang, and do not count.
    pub(super) fn restart(&mut self, in_flight: usize) {
        self.limit = self.limit.min(in_flight + INITIAL_LIMIT);
        self.threshold = self.ceiling;
        self.next_round();
    }

    /// A call has ended.
    pub(super) fn end(
        &mut self,
        permit: ConcurrencyPermit,
        load: Load,
        now: Monotonic,
    ) -> Responsiveness {
        let latency = now.since(permit.started);
        if self.target.is_none() && load == Load::Success {
            self.set_target_above(latency);
        }
        let is_late =
            load == Load::TimedOut || latency > self.target.unwrap_or(self.default_target());
        let needs_more = match load {
            Load::Success => {
                self.fastest_error = Duration::MAX;
                if latency < self.timeout / 4 {
                    self.last_fast = self.last_fast.max(permit.call_seq);
                }
                true
            }
            Load::Error | Load::Rejected => {
                self.fastest_error = self.fastest_error.min(latency);
                self.fastest_error > ERROR_INTERVAL.mul_f64(float(self.limit))
            }
            Load::TimedOut | Load::NoInformation => false,
        };
        if needs_more
            && !is_late
            && self.full_at >= Some(permit.started)
            && permit.started >= self.grows_from
        {
            self.increase(latency, now);
        } else if is_late && self.is_cautious() {
            self.credit = 0.0;
        }
        if permit.latency_round != Some(self.round.id) {
            return Responsiveness::Undecided;
        }
        let round = &mut self.round;
        round.ended += 1;
        match load {
            Load::Success | Load::Error if !is_late => {
                round.on_time += 1;
                round.fast += usize::from(load == Load::Success && latency < self.timeout / 4);
            }
            _ if permit.call_seq < self.last_fast => {}
            Load::Success | Load::Error | Load::TimedOut => {
                round.late += 1;
                round.late_latency += latency;
                round.timed_out += usize::from(load == Load::TimedOut);
            }
            Load::Rejected | Load::NoInformation => {}
        }
        self.judge_round(now)
    }

    fn judge_round(&mut self, now: Monotonic) -> Responsiveness {
        let Round {
            size,
            ended,
            fast,
            on_time,
            late,
            late_latency,
            timed_out,
            ..
        } = self.round;
        if fast * 4 > size {
            self.target = Some(self.default_target());
        }
        if late * 4 >= size * 3 && timed_out * 2 >= size {
            // The handler still works on the abandoned calls. One call at a time lets it catch up.
            self.record_overrun(now);
            self.decrease(1, now);
            self.next_round();
            return Responsiveness::Unresponsive;
        }
        if late * 4 >= size * 3 {
            self.late_round(late_latency.div_f64(float(late)), now);
        } else if on_time * 2 > size {
            self.first_late = None;
        } else if ended < size {
            return Responsiveness::Undecided;
        }
        self.next_round();
        Responsiveness::Undecided
    }

    fn record_overrun(&mut self, now: Monotonic) {
        if self.limit > 1 {
            let again = self
                .overrun
                .filter(|last| last.limit == self.limit)
                .map(|last| last.avoided_for * 2);
            let first = self.timeout * HOLD_AFTER_TIMEOUTS;
            self.overrun = Some(Overrun {
                limit: self.limit,
                at: now,
                avoided_for: again.unwrap_or(first).min(first * 16),
            });
        }
    }

    /// Whether one more queued call could cause a timeout: the handler is slow, and not yet known
    /// to work in parallel.
    fn is_cautious(&self) -> bool {
        self.limit < MIN_ROUND
            && self
                .target
                .is_some_and(|target| target > self.default_target())
    }

    fn late_round(&mut self, latency: Duration, now: Monotonic) {
        let this = LateRound {
            limit: self.limit,
            latency,
        };
        let first = *self.first_late.insert(
            self.first_late
                .filter(|first| first.limit > this.limit)
                .unwrap_or(this),
        );
        if self.limit <= (first.limit / 2).max(1) {
            let has_not_helped = latency >= first.latency.mul_f64(0.85);
            if has_not_helped || self.limit == 1 {
                self.set_target_above(latency);
                self.threshold = self.ceiling;
                self.first_late = None;
                return;
            }
            self.first_late = Some(this);
        }
        self.decrease(self.limit * 3 / 4, now);
    }

    fn increase(&mut self, latency: Duration, now: Monotonic) {
        let is_avoided = |overrun: Overrun| {
            self.limit + 1 >= overrun.limit && now.since(overrun.at) < overrun.avoided_for
        };
        if self.is_cautious() && self.overrun.is_some_and(is_avoided) {
            return;
        }
        // If calls queue, latency grows with the limit. Growth slows down so that it stays below
        // the timeout even then.
        let headroom = (self.timeout.mul_f64(0.9).div_duration_f64(latency) - 1.0)
            .max(1.0 / CALLS_PER_INCREASE);
        // The first call of a batch never queues, so its latency alone proves nothing.
        let headroom = if self.is_cautious() {
            headroom.min(0.5)
        } else {
            headroom
        };
        let step = if self.limit < self.threshold {
            1.0
        } else {
            1.0 / float(self.limit).min(CALLS_PER_INCREASE)
        };
        self.credit += step.min(headroom);
        if self.credit >= 1.0 {
            self.credit -= 1.0;
            self.limit = (self.limit + 1).min(self.ceiling);
        }
    }

    fn decrease(&mut self, limit: usize, now: Monotonic) {
        self.limit = limit.max(1);
        // An outage takes the limit down to one, and says nothing about the capacity after it.
        self.threshold = if self.limit == 1 {
            self.ceiling
        } else {
            self.limit
        };
        self.credit = 0.0;
        self.grows_from = now;
    }

    fn next_round(&mut self) {
        self.round = Round {
            id: self.round.id.wrapping_add(1),
            size: self.limit.max(MIN_ROUND),
            ..Round::default()
        };
    }

    fn set_target_above(&mut self, latency: Duration) {
        let with_margin = latency
            .mul_f64(1.5)
            .clamp(self.default_target(), self.timeout * 4 / 5);
        self.target = Some(with_margin.max(latency.mul_f64(1.1)).min(self.timeout));
    }

    /// Slow start overshoots by a factor of two, which leaves a third of the timeout as a margin.
    fn default_target(&self) -> Duration {
        self.timeout / 3
    }
}
