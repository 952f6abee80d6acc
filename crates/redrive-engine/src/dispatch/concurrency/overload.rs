//! Decides whether rejected calls look like overload.
//!
//! A 429 or a 503 can also be about its record. Such a record is rejected again when it is retried,
//! and so is the next record of its key. Overload hits all records alike.

use std::time::Duration;

use redrive_core::time::Monotonic;

use crate::call::CallKind;
use crate::dispatch::float;

/// The rejection ratios that indicate severe and mild overload. The severe ratio is not reached
/// even if 60 % of the records are bad.
const SEVERE_REJECTION_RATIO: f64 = 0.8;
const MILD_REJECTION_RATIO: f64 = 0.1;

/// If more calls than this are rejected whatever their record, a limit is never futile: the records
/// would soon be exhausted without it.
pub(super) const MAX_FUTILE_REJECTION_RATIO: f64 = 0.65;

/// The rejections must exceed such a ratio by this many. That is a run of 70 for severe overload.
const CUSUM_THRESHOLD: f64 = 14.0;

/// If no retry is due for this long, mild overload is assumed without one, but only above this many
/// rejections a second. At lower rates a futile limit would last too long.
const RETRY_WAIT: Duration = Duration::from_secs(6);
const MIN_RATE: f64 = 4.0;

/// Mild overload is judged on at least this many retries. They may be rejected this much more often
/// than first attempts. If only a customer with 60 % of the records is rejected, the factor is 1.67.
const COMPARED_RETRIES: f64 = 64.0;
const MAX_RETRY_REJECTION_FACTOR: f64 = 1.35;

/// After this many successful retries without a successful first attempt, the handler is known to
/// reject each record once.
const RETRIES_ONLY: usize = 8;

/// After this long without a success, rejections for failing keys count as load too.
const NO_SUCCESS_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the result of a retry and a futile limit are remembered.
const OBSERVATION_TTL: Duration = Duration::from_secs(60);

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
    follows_rejected_retry: bool,
    /// The retries that have succeeded since one was rejected or a first attempt succeeded.
    successful_retries: usize,
    /// The number of the latest call that counts.
    started: usize,
    last_rejected_seq: usize,
    last_rejected_at: Monotonic,
    /// Cumulative sums (CUSUM) of the rejections beyond each ratio, in the order of starts.
    severe_excess: f64,
    mild_excess: f64,
    mild_since: Monotonic,
    /// First attempts and retries from the first retry since `mild_since`.
    first_attempts: Tally,
    retries: Tally,
    /// Whether overload was assumed without a retry.
    is_assumed: bool,
    /// The sum of the latencies of the successes since `mild_since`.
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
    pub(super) fn start(&mut self, kind: CallKind, now: Monotonic) -> Option<usize> {
        let counts = match kind {
            CallKind::First => true,
            CallKind::FailingKey if now.since(self.succeeded_at) > NO_SUCCESS_TIMEOUT => true,
            CallKind::FailingKey | CallKind::Retry => self.do_retries_succeed(now),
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

    /// Returns the tolerated rejection ratio: the baseline, plus `ratio` of the remaining calls.
    pub(super) fn tolerated(&self, ratio: f64, now: Monotonic) -> f64 {
        let baseline = if now < self.baseline_until {
            self.baseline
        } else {
            0.0
        };
        baseline + (1.0 - baseline) * ratio
    }

    pub(super) fn record_success(&mut self, kind: CallKind, latency: Duration, now: Monotonic) {
        self.busy += latency;
        self.succeeded_at = now;
        self.follows_rejected_retry = false;
        self.average(kind, 0.0);
        if kind != CallKind::First {
            self.retries_succeed_until = now.plus(OBSERVATION_TTL);
            if self.baseline > MAX_FUTILE_REJECTION_RATIO && self.do_retries_succeed(now) {
                self.baseline_until = now;
            }
        }
        self.successful_retries = if kind == CallKind::Retry {
            self.successful_retries + 1
        } else {
            0
        };
    }

    pub(super) fn record_rejection(&mut self, kind: CallKind, now: Monotonic) {
        // Retries become due in bursts, which a full handler rejects whatever their records.
        let is_retry = kind == CallKind::Retry;
        if !(std::mem::replace(&mut self.follows_rejected_retry, is_retry) && is_retry) {
            self.average(kind, 1.0);
        }
        if kind == CallKind::Retry {
            self.retries_fail_until = now.plus(OBSERVATION_TTL);
            self.successful_retries = 0;
        }
    }

    /// A limit has left this share of the calls rejected.
    pub(super) fn record_futile_limit(&mut self, ratio: f64, now: Monotonic) {
        self.baseline = ratio;
        self.baseline_until = now.plus(OBSERVATION_TTL);
    }

    /// Counts a call that was rejected while there is no limit. `typical_latency` is the latency of
    /// a success.
    pub(super) fn detect(
        &mut self,
        number: usize,
        typical_latency: Duration,
        now: Monotonic,
    ) -> Option<Overload> {
        let last = self.last_rejected_seq;
        let last_at = self.last_rejected_at;
        self.last_rejected_seq = number.max(last);
        self.last_rejected_at = now;
        let calls = float(number.saturating_sub(last));
        let severe = SEVERE_REJECTION_RATIO.max(self.tolerated(0.5, now)) * calls;
        self.severe_excess = (self.severe_excess - severe).max(0.0) + 1.0;

        let retries_succeed = self.do_retries_succeed(now);
        let rate = if retries_succeed { 0.0 } else { MIN_RATE };
        self.mild_excess -=
            (MILD_REJECTION_RATIO * calls).max(rate * now.since(last_at).as_secs_f64());
        if self.mild_excess <= 0.0 || now < self.baseline_until {
            self.mild_excess = 0.0;
            self.mild_since = now;
            self.busy = Duration::ZERO;
            (self.first_attempts, self.retries) = Default::default();
        }
        self.mild_excess += 1.0;

        let is_unexplained = now >= self.retries_fail_until
            && self.retries.calls == 0.0
            && now.since(self.mild_since) > RETRY_WAIT;
        let overload = if self.severe_excess > CUSUM_THRESHOLD {
            // Far more calls are rejected without the limit, so it was not futile. It can seem so while
            // other workers take the capacity that it leaves.
            if retries_succeed {
                self.baseline_until = now;
            }
            Overload::Severe
        } else if self.mild_excess > CUSUM_THRESHOLD
            && (retries_succeed && self.hits_all_records() || is_unexplained)
        {
            self.is_assumed = is_unexplained;
            Overload::Mild(
                self.busy.div_duration_f64(
                    now.since(self.mild_since)
                        .max(typical_latency)
                        .max(Duration::from_millis(1)),
                ),
            )
        } else {
            return None;
        };
        self.severe_excess = 0.0;
        self.mild_excess = 0.0;
        Some(overload)
    }

    /// Whether this call ends a limit that was set without the evidence of retries.
    pub(super) fn take_unconfirmed_limit(&mut self, kind: CallKind) -> bool {
        kind == CallKind::Retry && std::mem::take(&mut self.is_assumed)
    }

    /// Whether retries are rejected about as often as first attempts. If one customer exceeds its own
    /// quota, all retries are its records, and only some of the first attempts.
    fn hits_all_records(&self) -> bool {
        let first = self.first_attempts;
        let retries = self.retries;
        retries.calls >= COMPARED_RETRIES
            && retries.rejected * first.calls
                <= first.rejected * retries.calls * MAX_RETRY_REJECTION_FACTOR
    }

    fn average(&mut self, kind: CallKind, rejected: f64) {
        let ratio = if kind == CallKind::First {
            &mut self.rejected_first
        } else {
            &mut self.rejected_again
        };
        *ratio += (rejected - *ratio) / 32.0;
        let first = &mut self.first_attempts;
        let retries = &mut self.retries;
        if retries.calls >= COMPARED_RETRIES * 16.0 {
            for tally in [&mut *first, &mut *retries] {
                tally.calls /= 2.0;
                tally.rejected /= 2.0;
            }
        }
        if kind == CallKind::Retry || retries.calls > 0.0 {
            let tally = if kind == CallKind::Retry {
                retries
            } else {
                first
            };
            tally.calls += 1.0;
            tally.rejected += rejected;
        }
    }
}
