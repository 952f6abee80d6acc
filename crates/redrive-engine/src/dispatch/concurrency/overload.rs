//! Decides whether rejected calls look like overload.
//!
//! A 429 or a 503 can also be about its record. Such a record is rejected again when it is retried,
//! and so is the next record of its key. Overload hits all records alike.

use std::time::Duration;

use redrive_core::time::Monotonic;

use crate::call::Attempt;
use crate::dispatch::float;

/// The shares of rejected calls that indicate severe and mild overload. Up to 60 % of bad records
/// stay well below the first.
const SEVERE_SHARE: f64 = 0.8;
const MILD_SHARE: f64 = 0.1;

/// If more calls than this are rejected whatever their record, a limit is never futile: the records
/// would soon be exhausted without it.
pub(super) const MOST_CALLS: f64 = 0.65;

/// The rejections must exceed such a share by this many. That is a run of 70 for severe overload.
const EXCESS: f64 = 14.0;

/// If no retry is due for this long, mild overload is assumed without one, but only above this many
/// rejections a second. At lower rates a futile limit would last too long.
const RETRY_WAIT: Duration = Duration::from_secs(6);
const MIN_RATE: f64 = 4.0;

/// Mild overload is judged on at least this many retries. They may be rejected this much more often
/// than first attempts. If only a customer with 60 % of the records is rejected, the factor is 1.67.
const COMPARED_RETRIES: f64 = 64.0;
const SAME_SHARE: f64 = 1.35;

/// After this many successful retries without a successful first attempt, the handler is known to
/// reject each record once.
const RETRIES_ONLY: usize = 8;

/// Without a success for this long, the failing keys are all keys.
const ALL_KEYS_FAIL: Duration = Duration::from_secs(2);

/// How long the result of a retry and a futile limit are remembered.
const MEMORY: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Overload {
    /// With the load that the handler has accepted meanwhile.
    Mild(f64),
    Severe,
}

#[derive(Debug, Default)]
pub(super) struct OverloadDetector {
    /// The share of rejections that a limit has not prevented.
    baseline: f64,
    baseline_until: Monotonic,
    retries_succeed_until: Monotonic,
    retries_fail_until: Monotonic,
    /// Moving averages of the share of rejections among first attempts, and among the other calls.
    rejected_first: f64,
    rejected_again: f64,
    /// The retries that have succeeded since one was rejected or a first attempt succeeded.
    successful_retries: usize,
    /// The number of the latest call that counts.
    started: usize,
    last_rejected: (usize, Monotonic),
    /// Cumulative sums (CUSUM) of the rejections beyond each share, in the order of starts.
    severe_excess: f64,
    mild_excess: f64,
    mild_since: Monotonic,
    /// First attempts and retries from the first retry since then.
    compared: (Tally, Tally),
    /// Whether overload was assumed without a retry.
    is_assumed: bool,
    /// The sum of the latencies of the successes since then.
    busy: Duration,
    succeeded_at: Monotonic,
}

#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    calls: f64,
    rejected: f64,
}

impl OverloadDetector {
    /// Returns the number of the call, or `None` if its rejection would say nothing about load.
    pub(super) fn start(&mut self, attempt: Attempt, now: Monotonic) -> Option<usize> {
        let counts = match attempt {
            Attempt::First => true,
            Attempt::FailingKey if now.since(self.succeeded_at) > ALL_KEYS_FAIL => true,
            Attempt::FailingKey | Attempt::Retry => self.do_retries_succeed(now),
        };
        self.started += usize::from(counts);
        counts.then_some(self.started)
    }

    pub(super) const fn started(&self) -> usize {
        self.started
    }

    /// Whether retries succeed at least half as often as first attempts.
    pub(super) fn do_retries_succeed(&self, now: Monotonic) -> bool {
        now < self.retries_succeed_until
            && (1.0 - self.rejected_again) * 2.0 >= 1.0 - self.rejected_first
    }

    pub(super) const fn do_only_retries_succeed(&self) -> bool {
        self.successful_retries >= RETRIES_ONLY
    }

    /// The baseline's share of all calls, and this share of the others.
    pub(super) fn tolerated(&self, share: f64, now: Monotonic) -> f64 {
        let baseline = if now < self.baseline_until {
            self.baseline
        } else {
            0.0
        };
        baseline + (1.0 - baseline) * share
    }

    pub(super) fn record_success(&mut self, attempt: Attempt, latency: Duration, now: Monotonic) {
        (self.busy, self.succeeded_at) = (self.busy + latency, now);
        self.average(attempt, 0.0);
        if attempt != Attempt::First {
            self.retries_succeed_until = now.plus(MEMORY);
            if self.baseline > MOST_CALLS && self.do_retries_succeed(now) {
                self.baseline_until = now;
            }
        }
        self.successful_retries = if attempt == Attempt::Retry {
            self.successful_retries + 1
        } else {
            0
        };
    }

    pub(super) fn record_rejection(&mut self, attempt: Attempt, now: Monotonic) {
        self.average(attempt, 1.0);
        if attempt == Attempt::Retry {
            (self.retries_fail_until, self.successful_retries) = (now.plus(MEMORY), 0);
        }
    }

    /// A limit has left this share of the calls rejected.
    pub(super) fn record_futile_limit(&mut self, share: f64, now: Monotonic) {
        (self.baseline, self.baseline_until) = (share, now.plus(MEMORY));
    }

    /// Counts a call that was rejected while there is no limit. `usual` is the latency of a success.
    pub(super) fn detect(
        &mut self,
        number: usize,
        usual: Duration,
        now: Monotonic,
    ) -> Option<Overload> {
        let (last, last_at) = self.last_rejected;
        self.last_rejected = (number.max(last), now);
        let calls = float(number.saturating_sub(last));
        let severe = SEVERE_SHARE.max(self.tolerated(0.5, now)) * calls;
        self.severe_excess = (self.severe_excess - severe).max(0.0) + 1.0;

        let retries_succeed = self.do_retries_succeed(now);
        let rate = if retries_succeed { 0.0 } else { MIN_RATE };
        self.mild_excess -= (MILD_SHARE * calls).max(rate * now.since(last_at).as_secs_f64());
        if self.mild_excess <= 0.0 || now < self.baseline_until {
            (self.mild_excess, self.mild_since, self.busy) = (0.0, now, Duration::ZERO);
            self.compared = Default::default();
        }
        self.mild_excess += 1.0;

        let is_unexplained = now >= self.retries_fail_until
            && self.compared.1.calls == 0.0
            && now.since(self.mild_since) > RETRY_WAIT;
        let overload = if self.severe_excess > EXCESS {
            // Far more calls are rejected without the limit, so it was not futile. It can seem so while
            // other workers take the capacity that it leaves.
            if retries_succeed {
                self.baseline_until = now;
            }
            Overload::Severe
        } else if self.mild_excess > EXCESS
            && (retries_succeed && self.hits_all_records() || is_unexplained)
        {
            self.is_assumed = is_unexplained;
            Overload::Mild(
                self.busy.div_duration_f64(
                    now.since(self.mild_since)
                        .max(usual)
                        .max(Duration::from_millis(1)),
                ),
            )
        } else {
            return None;
        };
        (self.severe_excess, self.mild_excess) = (0.0, 0.0);
        Some(overload)
    }

    /// Whether this call ends a limit that was set without the evidence of retries.
    pub(super) fn ends_assumption(&mut self, attempt: Attempt) -> bool {
        attempt == Attempt::Retry && std::mem::take(&mut self.is_assumed)
    }

    /// Whether retries are rejected about as often as first attempts. If one customer exceeds its own
    /// quota, all retries are its records, and only some of the first attempts.
    fn hits_all_records(&self) -> bool {
        let (first, retries) = self.compared;
        retries.calls >= COMPARED_RETRIES
            && retries.rejected * first.calls <= first.rejected * retries.calls * SAME_SHARE
    }

    fn average(&mut self, attempt: Attempt, rejected: f64) {
        let share = if attempt == Attempt::First {
            &mut self.rejected_first
        } else {
            &mut self.rejected_again
        };
        *share += (rejected - *share) / 32.0;
        let (first, retries) = &mut self.compared;
        if retries.calls >= COMPARED_RETRIES * 16.0 {
            for tally in [&mut *first, &mut *retries] {
                (tally.calls, tally.rejected) = (tally.calls / 2.0, tally.rejected / 2.0);
            }
        }
        if attempt == Attempt::Retry || retries.calls > 0.0 {
            let tally = if attempt == Attempt::Retry {
                retries
            } else {
                first
            };
            (tally.calls, tally.rejected) = (tally.calls + 1.0, tally.rejected + rejected);
        }
    }
}
