//! Estimates whether a destination or a tenant works, and whose fault a failure is.
//!
//! The evidence is the latest result of each of the latest keys, whatever its status. A retry that
//! fails is weak evidence, because its record may be at fault. So first calls decide:
//!
//! - While most keys fail, retries are sent only as probes, and use no attempts.
//! - While an unusual [run] of first calls fails, those are sent only as probes too.
//! - A record is exhausted if most other keys succeed, or else only on a rare [guess].

use std::collections::VecDeque;
use std::time::Duration;

use redrive_core::config::policy::Policy;
use redrive_core::failure::classify::Classified;
use redrive_core::failure::outcome::Cause;
use redrive_core::record::class::Class;
use redrive_core::record::headers::input;
use redrive_core::record::position::{Offset, Partition};
use redrive_core::retry;
use redrive_core::state::guard::KeyHash;
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_core::worker::estimate::HandlerHealth;

use self::guess::Guesses;
use self::run::FailureRun;
use crate::call::Symptom;
use crate::delivery::ActiveDelivery;

mod guess;
mod run;

/// If 80 % of the keys fail, most of this many succeed in fewer than 1 of 10,000 samples.
const MAX_KEYS: usize = 32;

/// A sample has the keys since some time, and at least this many.
const MIN_SAMPLE: usize = 8;

/// With much traffic, the keys of this period show whether the handler is failing.
const RECENT: Duration = Duration::from_secs(30);

/// Failures are often faster than successes, so the results of the newest calls are mostly failures.
/// About this many of the calls in flight are therefore drawn, and kept in the order of their starts.
const DRAWN_IN_FLIGHT: usize = 4;

/// This many keys can fail side by side because of their records, as they do in a test.
const FEW: usize = 5;

/// The percentage of failed keys at which the handler is failing, and below which it no longer is.
const FAILING_FROM: usize = 75;
const FAILING_UNTIL: usize = 60;

/// After this many refusals in a row, the handler is failing whatever the number of keys. The second
/// is the weight of one with a `Retry-After`.
const MANY_REFUSALS: usize = 20;
const ANNOUNCED_REFUSAL: usize = 5;

/// Records that were failing at [`Health::doubted_at`] have reached the default deadline by then.
const DOUBT_LASTS: Duration = Duration::from_hours(24);

#[derive(Debug, Default)]
pub(super) struct Health {
    /// The latest result of each key, the newest first.
    results: VecDeque<KeyResult>,
    /// The newest call that has got a response, drawn or not.
    responded: Option<KeyResult>,
    refusals: Refusals,
    /// When the first of its calls started.
    started_at: Option<Timestamp>,
    /// Since when most keys fail.
    failing_from: Option<Monotonic>,
    /// When a success last ended that.
    recovered_at: Monotonic,
    /// When most keys were last known to fail, unless a retry has succeeded since. Those keys may still
    /// be down: their later records are held, and so no longer count.
    doubted_at: Option<Timestamp>,
    pub(super) run: FailureRun,
    guesses: Guesses,
}

/// What a failure does to the retry schedule of its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blame {
    /// The record follows its schedule, and is exhausted at the end.
    Record,
    /// The record follows its schedule, and then repeats the last step.
    Unproven,
    /// The record uses no attempt, and repeats its tier.
    Handler,
    /// The record is exhausted now, although the handler may be at fault.
    Guess,
}

/// How far a record that has just failed is through its retry schedule.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    /// The sum of the delays.
    pub(super) schedule: Duration,
    pub(super) is_last_attempt: bool,
}

#[derive(Clone, Copy, Debug)]
struct KeyResult {
    key: Key,
    symptom: Symptom,
    /// When the first call started, or when a retry got its response.
    at: Timestamp,
    /// The `at` of the key's oldest result since it entered the estimate.
    known_since: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Key {
    Hash(KeyHash),
    /// A record without a key shares it with no other.
    Missing(Partition, Offset),
}

/// The calls that have found the handler unavailable or overloaded since its last response.
#[derive(Clone, Copy, Debug, Default)]
struct Refusals {
    /// A call with a `Retry-After` counts several times.
    weight: usize,
    last_key: Option<Key>,
    has_several_keys: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    keys: usize,
    failed: usize,
    rejected: usize,
}

impl Health {
    /// Learns from the call that has just ended for a record. It started beside `in_flight` others.
    pub(super) fn record(&mut self, record: &ActiveDelivery, in_flight: usize, now: Now) {
        let symptom = record.symptom;
        let is_first = record.call.is_first;
        let key = Key::of(record);
        let since = failing_since(record, now);
        if symptom.is_failure() && self.precedes_recovery(record) {
            return;
        }
        self.guesses.record(key, record, since, now.wall);
        let started_at = *self
            .started_at
            .get_or_insert(if is_first { since } else { now.wall });
        // A plain stride could follow a pattern of the records.
        let draw = record.call.number.wrapping_mul(0x9E37_79B9) >> 16;
        let is_drawn = draw.is_multiple_of((in_flight / DRAWN_IN_FLIGHT).max(1));
        let is_recovery = !is_first && !symptom.is_failure();
        let at = if is_recovery { now.wall } else { since };
        let result = KeyResult {
            key,
            symptom,
            at,
            known_since: at,
        };
        // A key that fails gets no further first call, so it would keep its last success for ever.
        let is_news = || match self.results.iter().find(|known| known.key == key) {
            Some(known) => known.symptom.is_failure() != symptom.is_failure() && known.at <= at,
            // A new owner may have nothing but retries.
            None => since < started_at && !is_recovery,
        };
        if (is_first || is_recovery) && is_drawn || is_news() {
            self.insert(result);
        }
        if !symptom.is_failure() {
            self.responded = self
                .responded
                .filter(|newer| newer.at > at)
                .or(Some(result));
            return self.on_response(record, since, now);
        }
        let refusals = &mut self.refusals;
        if symptom != Symptom::Error {
            refusals.weight += record.retry_at.map_or(1, |_| ANNOUNCED_REFUSAL);
            let before = refusals.last_key.replace(key);
            refusals.has_several_keys |= before.is_some_and(|other| other != key);
        }
        if !is_first && refusals.weight >= MANY_REFUSALS || self.most_fail(FAILING_FROM, now.wall) {
            self.failing_from.get_or_insert(now.mono);
        } else if is_first && self.most_fail(FAILING_FROM, since) {
            // If calls hang, only the successes among the newer ones have ended.
            self.doubted_at = Some(now.wall);
        }
    }

    /// Whether retries should be sent only as probes.
    pub(super) const fn is_failing(&self) -> bool {
        self.failing_from.is_some() || self.run.is_outage()
    }

    /// Whether a retry that fails now should use no attempt, unless other keys succeed again.
    pub(super) const fn spares_attempts(&self) -> bool {
        self.is_failing() || self.refusals.has_several_keys
    }

    /// Judges the failure that was last recorded for a record.
    pub(super) fn blame(&self, record: &ActiveDelivery, progress: Progress, now: Now) -> Blame {
        if self.precedes_recovery(record) {
            return Blame::Handler;
        }
        let since = failing_since(record, now);
        let is_overdue = now.wall.since(since) >= progress.schedule;
        let may_guess = record.symptom == Symptom::Error;
        let may_end = is_overdue && (record.holds_back_key || progress.is_last_attempt);
        if may_guess && may_end && self.guesses.is_confirmed_for(since, now.wall) {
            return Blame::Guess;
        }
        let is_spared = self.spares_attempts();
        let may_be_own = !is_spared && record.symptom != Symptom::Overloaded;
        let others_succeed = self.others_succeed(record, since);
        if may_be_own && others_succeed && !self.is_in_doubt(record, since) {
            return Blame::Record;
        }
        // Each success would otherwise release a burst of retries from the shortest tier.
        let all_fail = self.run.is_outage() || self.refusals.weight >= MANY_REFUSALS;
        let fails_apart = others_succeed && Some(since) < self.doubted_at && !all_fail;
        if may_guess && self.needs_guess(record, progress, now) {
            Blame::Guess
        } else if is_spared && !fails_apart {
            Blame::Handler
        } else {
            Blame::Unproven
        }
    }

    /// A record has become a dead letter after [`Blame::Guess`].
    pub(super) fn record_guess(&mut self, record: &ActiveDelivery, schedule: Duration, now: Now) {
        let since = failing_since(record, now);
        if self.guesses.is_confirmed_for(since, now.wall) {
            self.doubted_at = None;
        }
        self.guesses.add(Key::of(record), since, schedule, now.wall);
    }

    /// The previous owner of a task has found the handler failing.
    pub(super) fn inherit_failure(&mut self, now: Now) {
        self.failing_from.get_or_insert(now.mono);
        self.guesses.postpone(now.wall);
    }

    /// An operator reports that the cause is fixed.
    pub(super) fn reset(&mut self, now: Monotonic) {
        self.failing_from = None;
        self.recovered_at = now;
        self.run.clear();
    }

    pub(super) fn summary(&self, now: Timestamp) -> HandlerHealth {
        let sample = self.sample(now.minus(RECENT), |_| true);
        if self.is_failing() {
            HandlerHealth::Failing
        } else if sample.rejected > FEW && sample.rejected * 100 >= sample.keys * FAILING_FROM {
            HandlerHealth::Rejecting
        } else if sample.failed * 2 > sample.keys || self.refusals.has_several_keys {
            HandlerHealth::Doubtful
        } else {
            HandlerHealth::Up
        }
    }

    fn insert(&mut self, mut result: KeyResult) {
        let known = self.results.iter().position(|of| of.key == result.key);
        if let Some(before) = known.and_then(|index| self.results.remove(index)) {
            result.known_since = before.known_since;
        }
        let newer = self.results.partition_point(|other| other.at > result.at);
        self.results.insert(newer, result);
        self.results.truncate(MAX_KEYS);
    }

    fn on_response(&mut self, record: &ActiveDelivery, since: Timestamp, now: Now) {
        let is_first = record.call.is_first;
        self.refusals = Refusals::default();
        self.doubted_at
            .take_if(|at| !is_first && since < *at || now.wall.since(*at) > DOUBT_LASTS);
        match self.failing_from {
            // Successes are often slower than failures.
            Some(from) if record.turn.called_at < from => {}
            Some(_) if is_first && self.most_fail(FAILING_UNTIL, now.wall) => {}
            Some(_) => {
                self.failing_from = None;
                self.recovered_at = now.mono;
                self.doubted_at = is_first.then_some(now.wall);
            }
            None if self.doubted_at.is_some() || !self.guesses.are_unproven() => {}
            None if self.sample(now.wall.minus(RECENT), |_| true).half_fail() => {}
            None => self.guesses.relax(),
        }
    }

    /// A call that started before a recovery says nothing about the time after it.
    fn precedes_recovery(&self, record: &ActiveDelivery) -> bool {
        record.turn.called_at < self.recovered_at
    }

    /// Whether most of the keys fail that were called in the period before `until`.
    fn most_fail(&self, percent: usize, until: Timestamp) -> bool {
        let sample = self.sample(until.minus(RECENT), |result| result.known_since <= until);
        sample.failed > FEW && sample.failed * 100 >= sample.keys * percent
    }

    /// Whether the record's key may be one of many that are still down. A guess can find that out.
    fn is_in_doubt(&self, record: &ActiveDelivery, since: Timestamp) -> bool {
        record.holds_back_key && Some(since) < self.doubted_at
    }

    /// Whether most other keys get responses, and one has since the record first failed.
    fn others_succeed(&self, record: &ActiveDelivery, since: Timestamp) -> bool {
        let key = Key::of(record);
        let sample = self.sample(since, |result| result.key != key);
        let is_later = |result: KeyResult| result.key != key && result.at >= since;
        !sample.half_fail() && self.responded.is_some_and(is_later)
    }

    /// Whether nothing but a dead letter can end the doubt about a record, and one is allowed now.
    fn needs_guess(&self, record: &ActiveDelivery, progress: Progress, now: Now) -> bool {
        let Progress {
            schedule,
            is_last_attempt,
        } = progress;
        let since = failing_since(record, now);
        let is_due = self.guesses.is_due(schedule, now.wall);
        let few_fail = self.sample(since, |_| true).failed <= FEW;
        if few_fail && !self.is_failing() && !self.is_in_doubt(record, since) {
            return is_last_attempt && (is_due || self.guesses.may_join(since));
        }
        // First calls that still arrive show by themselves when the handler is back.
        let is_old = |result: &KeyResult| now.wall.since(result.at) >= schedule / 2;
        let results = self.results.iter();
        let mut failed = results.filter(|result| result.symptom.is_failure());
        let only_retries_fail = !self.is_failing() || failed.all(is_old);
        let is_overdue = is_last_attempt || now.wall.since(since) >= schedule;
        is_due && is_overdue && only_retries_fail && record.holds_back_key
    }

    fn sample(&self, since: Timestamp, counts: impl Fn(&KeyResult) -> bool) -> Sample {
        let results = self.results.iter();
        let mut sample = Sample::default();
        for result in results.filter(|result| counts(result)) {
            if sample.keys < MIN_SAMPLE || result.at >= since {
                sample.keys += 1;
                sample.failed += usize::from(result.symptom.is_failure());
                sample.rejected += usize::from(result.symptom == Symptom::Rejected);
            }
        }
        sample
    }
}

impl Sample {
    /// Whether at least half of the keys have failed, which is also true without any.
    const fn half_fail(self) -> bool {
        self.failed * 2 >= self.keys
    }
}

impl Key {
    fn of(record: &ActiveDelivery) -> Self {
        let envelope = &record.envelope;
        match record.key {
            Some(hash) => Self::Hash(hash),
            None => Self::Missing(envelope.origin.partition, input::offset(envelope)),
        }
    }
}

pub(super) fn symptom_of(failure: &Classified, cause: &Cause, policy: &Policy) -> Symptom {
    // A built-in handler has no dependency, and fails only for the records that its rules name.
    let is_injected = policy.concurrency.is_none() && matches!(cause, Cause::Named { .. });
    match (failure.verdict.class, cause.http_status()) {
        (Class::Permanent | Class::Poison, _) => Symptom::Rejected,
        (Class::Transient, _) if is_injected => Symptom::Rejected,
        _ if *cause == Cause::NotSent => Symptom::Unavailable,
        // The rule decides when the record ends, whatever the status.
        _ if retry::own_tiers(policy, failure).is_some() => Symptom::Error,
        (Class::Throttled, _) | (_, Some(429 | 503)) => Symptom::Overloaded,
        (_, Some(401 | 502 | 504)) => Symptom::Unavailable,
        _ => Symptom::Error,
    }
}

/// When the record's retry schedule began. A replay keeps the time of its original first attempt.
fn failing_since(record: &ActiveDelivery, now: Now) -> Timestamp {
    record.schedule_began_at.unwrap_or(now.wall)
}
