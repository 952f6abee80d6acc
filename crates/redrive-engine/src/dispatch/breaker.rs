//! The circuit breaker of a destination: when it opens, how it probes, and how it closes.

use std::collections::VecDeque;
use std::time::Duration;

use redrive_core::config::limits::{BreakerPolicy, BreakerRule, Rate};
use redrive_core::config::options::BreakerCounts;
use redrive_core::failure::outcome::Cause;
use redrive_core::record::class::Class;
use redrive_core::time::Monotonic;
use redrive_core::worker::breaker::{BreakerState, Trip, is_outage_status};

use self::streak::Streak;
use crate::call::{BreakerGeneration, BreakerTicket, CallKind};

mod streak;

/// The window `over` is counted in this many slices.
const SLICES: u32 = 10;

/// The probe interval during a flood if no `breaker` sets one. Each probe may be one more dead
/// letter.
const FLOOD_PROBE: Duration = Duration::from_secs(30);

/// If outages are counted, the probe interval starts here and doubles up to `probe-every`. A
/// restart of the handler then costs about twice its downtime.
pub(super) const FIRST_PROBE: Duration = Duration::from_millis(250);

/// Under the automatic rule, the probe interval starts here and grows with the square of the time
/// open, to 3 s after 6 s. Those 20 probes usually find a good record among 90 % of bad ones.
const FIRST_AUTOMATIC_PROBE: Duration = Duration::from_millis(125);

/// The automatic rule opens briefly for each run of bad records, which needs no attention.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// The interval between tries to read the access token.
const TOKEN_PROBE: Duration = Duration::from_secs(2);

/// The breaker closes after the step with this many concurrent calls. The next step would be the
/// default `concurrency`.
const LAST_STEP: u32 = 32;

/// A step that does not get enough calls within this time also closes the breaker.
const MAX_STEP_DURATION: Duration = Duration::from_secs(30);

/// For this long, an open breaker blames the dependency alone. Records that are at fault themselves
/// look like an outage if no others arrive, and must reach the end of their retry schedule
/// eventually: the others may be parked behind them.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(10 * 60);

/// What a call says about the dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    Success,
    /// It is up, and rejects this record.
    Refusal,
    Failure,
    /// Either the record or the dependency may be the cause.
    Inconclusive,
}

impl Signal {
    pub(super) const fn is_failure(self) -> bool {
        matches!(self, Self::Failure | Self::Inconclusive)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct BreakerTally {
    calls: u32,
    failed: u32,
}

impl BreakerTally {
    const fn plus(self, other: Self) -> Self {
        Self {
            calls: self.calls.saturating_add(other.calls),
            failed: self.failed.saturating_add(other.failed),
        }
    }

    fn fails(self, policy: &BreakerPolicy) -> bool {
        f64::from(self.failed) / f64::from(self.calls) >= policy.failing.as_f64()
    }
}

#[derive(Clone, Copy, Debug, Default)]
enum BreakerPhase {
    #[default]
    Closed,
    Open {
        trip: Trip,
        probe_at: Monotonic,
    },
    /// `step` concurrent calls, which are evaluated together.
    Closing {
        step: u32,
        tally: BreakerTally,
        until: Monotonic,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Breaker {
    policy: Option<BreakerPolicy>,
    counts: BreakerCounts,
    streak: Streak,
    /// This worker's share of the limit.
    flood: Option<Rate>,
    phase: BreakerPhase,
    generation: BreakerGeneration,
    opened: Monotonic,
    /// Whether it has opened during the steps after a successful probe.
    has_reopened: bool,
    /// The calls within `over`, by the start of each slice.
    slices: VecDeque<(Monotonic, BreakerTally)>,
    consecutive_failures: u32,
    /// When the dead letters that count towards a flood were settled.
    dead_letters: VecDeque<Monotonic>,
}

impl Breaker {
    pub(crate) fn new(counts: BreakerCounts) -> Self {
        Self {
            counts,
            ..Self::default()
        }
    }

    /// What a failed call of this class says about the dependency.
    pub(crate) fn signal_of(&self, class: Class, cause: &Cause) -> Signal {
        if matches!(class, Class::Permanent | Class::Poison) {
            return Signal::Refusal;
        }
        if !self.counts_outages() {
            return Signal::Failure;
        }
        match cause {
            Cause::NotSent
            | Cause::NoToken
            | Cause::TimedOut
            | Cause::Named {
                class: Class::Throttled | Class::Unknown,
                ..
            } => Signal::Failure,
            Cause::Status { status, .. } if is_outage_status(*status) => Signal::Failure,
            // A TCP proxy does this while the handler is down, and some servers when the handler
            // raises an exception.
            Cause::Cut => Signal::Inconclusive,
            Cause::Status { .. }
            | Cause::Named { .. }
            | Cause::NoSchema
            | Cause::Unsettled
            | Cause::UnsettledResponse
            | Cause::Undecodable(_) => Signal::Refusal,
            _ => Signal::Inconclusive,
        }
    }

    /// Whether it is configured, and counts only the signs of an outage.
    pub(crate) fn counts_outages(&self) -> bool {
        self.policy.is_some() && self.counts == BreakerCounts::Outages
    }

    pub(crate) const fn state(&self) -> BreakerState {
        match self.phase {
            BreakerPhase::Closed => BreakerState::Closed,
            BreakerPhase::Open { trip, .. } => BreakerState::Open(trip),
            BreakerPhase::Closing { .. } => BreakerState::Closing,
        }
    }

    pub(crate) fn is_flooded(&self) -> bool {
        self.state() == BreakerState::Open(Trip::Flood)
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.state() == BreakerState::Open(Trip::Failing)
    }

    /// Until when an open breaker is still reported as closed.
    pub(crate) fn unreported_until(&self, now: Monotonic) -> Option<Monotonic> {
        let is_automatic = self.is_failing() && self.automatic().is_some();
        is_automatic
            .then(|| self.opened.plus(REPORT_DELAY))
            .filter(|until| now < *until)
    }

    pub(crate) fn open_for(&self, now: Monotonic) -> Option<Duration> {
        self.state().is_open().then(|| now.since(self.opened))
    }

    /// Whether a retry that fails now costs no attempt.
    pub(crate) fn preserves_attempts(&self, now: Monotonic) -> bool {
        self.open_for(now).is_some_and(|open| open < GRACE_PERIOD)
    }

    pub(crate) fn is_probe(&self, call: BreakerTicket) -> bool {
        self.state().is_open() && call.generation == self.generation
    }

    /// Whether it is open only for retries, because too few first attempts have failed. Records that
    /// always fail would otherwise delay new ones each time that they are due.
    pub(crate) fn passes_first_attempts(&self, now: Monotonic) -> bool {
        self.is_failing()
            && self
                .automatic()
                .is_some_and(|policy| self.streak.needs_first_attempts(&policy, now))
    }

    /// Whether long runs of first attempts have also failed before the latest success.
    pub(crate) fn follows_failures(&self) -> bool {
        self.has_reopened
            || self
                .automatic()
                .is_some_and(|policy| self.streak.has_long_runs(&policy))
    }

    /// A task with calls in flight was removed.
    pub(crate) fn record_lost_calls(&mut self) {
        self.streak.stop_waiting();
    }

    /// Sets the limits. The breaker does not stay open for a limit that was removed.
    pub(crate) fn configure(
        &mut self,
        policy: Option<BreakerPolicy>,
        flood: Option<Rate>,
        now: Monotonic,
    ) {
        self.policy = policy;
        self.flood = flood;
        match self.phase {
            BreakerPhase::Open {
                trip: Trip::Failing,
                ..
            } if policy.is_none() => self.reset(now),
            BreakerPhase::Open {
                trip: Trip::Flood, ..
            } if flood.is_none() => self.reset(now),
            BreakerPhase::Open { trip, probe_at } => {
                self.phase = BreakerPhase::Open {
                    trip,
                    probe_at: probe_at.min(self.next_probe(trip, now)),
                };
            }
            BreakerPhase::Closed | BreakerPhase::Closing { .. } => {}
        }
    }

    /// When the next probe is allowed; `None` if a call may start now.
    pub(crate) fn blocked_until(&self, now: Monotonic) -> Option<Monotonic> {
        let BreakerPhase::Open { probe_at, .. } = self.phase else {
            return None;
        };
        (probe_at > now).then_some(probe_at)
    }

    /// While it is closing: the most concurrent calls, and when that step ends.
    pub(crate) fn ramp_step(&self) -> Option<(usize, Monotonic)> {
        let BreakerPhase::Closing { step, until, .. } = self.phase else {
            return None;
        };
        Some((usize::try_from(step).ok()?, until))
    }

    pub(crate) fn tick(&mut self, now: Monotonic) {
        if self.ramp_step().is_some_and(|(_, until)| until <= now) {
            self.enter(BreakerPhase::Closed);
        }
    }

    /// A call starts. If the breaker is open, that call is the probe.
    pub(crate) fn record_start(&mut self, attempt: CallKind, now: Monotonic) -> BreakerTicket {
        if self.blocked_until(now).is_none() || !self.passes_first_attempts(now) {
            self.use_probe(now);
        }
        BreakerTicket {
            generation: self.generation,
            streak_index: self.automatic().map(|_| self.streak.start(attempt, now)),
        }
    }

    pub(crate) fn use_probe(&mut self, now: Monotonic) {
        if let BreakerPhase::Open { trip, .. } = self.phase {
            self.phase = BreakerPhase::Open {
                trip,
                probe_at: self.next_probe(trip, now),
            };
        }
    }

    /// A probe has ended without showing whether the dependency works, so the next is allowed at
    /// once.
    pub(crate) fn probe_again(&mut self, begun: BreakerTicket, now: Monotonic) {
        if let BreakerPhase::Open { probe_at, .. } = &mut self.phase
            && begun.generation == self.generation
        {
            *probe_at = now;
        }
    }

    /// A call has ended. [`Self::record_signal`] follows if it says anything about the dependency.
    pub(crate) fn record_end(&mut self, call: BreakerTicket) {
        if let Some(number) = call.streak_index {
            self.streak.end(number);
        }
    }

    pub(crate) fn record_signal(&mut self, call: BreakerTicket, signal: Signal, now: Monotonic) {
        let Some((policy, number)) = self.automatic().zip(call.streak_index) else {
            return self.apply_thresholds(call, signal, now);
        };
        if signal.is_failure() {
            if self.streak.fail(number, &policy, now) && !self.state().is_open() {
                self.open(Trip::Failing, now);
            }
        } else if self.streak.succeed(number, now) && self.is_failing() {
            self.enter(BreakerPhase::Closed);
        }
        // A flood, a missing token and an operator's resume end with the steps.
        if self.state() != BreakerState::Closed && !self.is_failing() {
            self.apply_thresholds(call, signal, now);
        }
    }

    fn apply_thresholds(&mut self, mut begun: BreakerTicket, signal: Signal, now: Monotonic) {
        if begun.generation != self.generation {
            return;
        }
        self.consecutive_failures = if signal.is_failure() {
            self.consecutive_failures.saturating_add(1)
        } else {
            0
        };
        // After a busy `over`, the failure ratio alone would let an outage use up short tiers
        // before it is noticed.
        let is_down = self.counts_outages()
            && self
                .policy
                .is_some_and(|policy| self.consecutive_failures >= policy.min);
        if is_down && !self.state().is_open() {
            self.open(Trip::Failing, now);
            begun.generation = self.generation;
        }
        if signal == Signal::Inconclusive {
            // If records are the cause, those behind them must not wait for the next probe.
            if !self.is_flooded() {
                self.probe_again(begun, now);
            }
            return;
        }
        let call = BreakerTally {
            calls: 1,
            failed: u32::from(signal == Signal::Failure),
        };
        match self.phase {
            BreakerPhase::Closed => self.count(call, now),
            BreakerPhase::Open { trip, .. } => match (trip, signal) {
                // The probe was the first step.
                (_, Signal::Success) | (Trip::Failing, Signal::Refusal) | (Trip::NoToken, _) => {
                    self.enter(step_of(2, now))
                }
                (Trip::Failing | Trip::Flood, _) => {}
            },
            BreakerPhase::Closing { step, tally, until } => match tally.plus(call) {
                tally if tally.calls < step => {
                    self.phase = BreakerPhase::Closing { step, tally, until }
                }
                tally if self.policy.is_some_and(|policy| tally.fails(&policy)) => {
                    self.open(Trip::Failing, now)
                }
                _ if step < LAST_STEP => self.phase = step_of(step * 2, now),
                _ => self.enter(BreakerPhase::Closed),
            },
        }
    }

    pub(crate) fn record_dead_letter(&mut self, now: Monotonic) {
        let Some(Rate { count, per }) = self.flood else {
            return;
        };
        self.dead_letters.drain(
            ..self
                .dead_letters
                .partition_point(|at| now.since(*at) >= per),
        );
        self.dead_letters.push_back(now);
        if usize::try_from(count).is_ok_and(|count| self.dead_letters.len() > count) {
            self.open(Trip::Flood, now);
        }
    }

    pub(crate) fn open(&mut self, trip: Trip, now: Monotonic) {
        if self.state() != BreakerState::Open(trip) {
            self.has_reopened = self.state() == BreakerState::Closing;
            self.opened = now;
            self.enter(BreakerPhase::Open {
                trip,
                probe_at: self.next_probe(trip, now),
            });
        }
    }

    /// An operator reports that the cause is fixed.
    pub(crate) fn reset(&mut self, now: Monotonic) {
        if self.state().is_open() {
            self.dead_letters.clear();
            self.streak.clear();
            self.enter(step_of(1, now));
        }
    }

    /// The policy, if [`BreakerRule::Automatic`] applies.
    pub(crate) fn automatic(&self) -> Option<BreakerPolicy> {
        if self.counts_outages() {
            self.policy
                .filter(|policy| policy.rule == BreakerRule::Automatic)
        } else {
            None
        }
    }

    fn count(&mut self, call: BreakerTally, now: Monotonic) {
        let Some(policy) = self.policy else { return };
        match self
            .slices
            .back_mut()
            .filter(|(since, _)| now.since(*since) < policy.over / SLICES)
        {
            Some((_, tally)) => *tally = tally.plus(call),
            None => self.slices.push_back((now, call)),
        }
        self.slices.drain(
            ..self
                .slices
                .partition_point(|(since, _)| now.since(*since) > policy.over),
        );
        if call.failed > 0 {
            let all = self
                .slices
                .iter()
                .map(|(_, tally)| *tally)
                .fold(BreakerTally::default(), BreakerTally::plus);
            if all.calls >= policy.min && all.fails(&policy) {
                self.open(Trip::Failing, now);
            }
        }
    }

    fn next_probe(&self, trip: Trip, now: Monotonic) -> Monotonic {
        let every = self.policy.map_or(FLOOD_PROBE, |policy| policy.probe_every);
        now.plus(match trip {
            Trip::Failing if self.automatic().is_some() => {
                let open = now.since(self.opened);
                open.mul_f64((open.as_secs_f64() / 12.0).min(1.0))
                    .max(FIRST_AUTOMATIC_PROBE)
                    .min(every)
            }
            Trip::Failing if self.counts_outages() => {
                now.since(self.opened).max(FIRST_PROBE).min(every)
            }
            Trip::Failing | Trip::Flood => every,
            Trip::NoToken => TOKEN_PROBE,
        })
    }

    fn enter(&mut self, phase: BreakerPhase) {
        self.phase = phase;
        self.generation = BreakerGeneration(self.generation.0.wrapping_add(1));
        self.slices.clear();
        self.consecutive_failures = 0;
    }
}

fn step_of(step: u32, now: Monotonic) -> BreakerPhase {
    BreakerPhase::Closing {
        step,
        tally: BreakerTally::default(),
        until: now.plus(MAX_STEP_DURATION),
    }
}
