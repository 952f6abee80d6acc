//! The circuit breaker of a destination: when it opens, how it probes, and how it closes.
//!
//! By default it follows the destination's [`Health`]. It counts calls itself only for thresholds that
//! the topology sets.

use std::collections::VecDeque;
use std::time::Duration;

use redrive_core::config::limits::{BreakerPolicy, BreakerRule, Rate};
use redrive_core::config::options::BreakerCounts;
use redrive_core::failure::outcome::Cause;
use redrive_core::record::class::Class;
use redrive_core::time::Monotonic;
use redrive_core::worker::breaker::{BreakerState, Trip, is_outage_status};

use super::health::Health;
use super::scheduler::Scheduler;
use crate::call::{BreakerGeneration, CallKind};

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

/// The first probe interval while a quota is used up. It then doubles.
const FIRST_QUOTA_PROBE: Duration = Duration::from_secs(1);

/// The automatic rule opens briefly for each run of bad records, which needs no attention.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// The interval between tries to read the access token.
const TOKEN_PROBE: Duration = Duration::from_secs(2);

/// The breaker closes after the step with this many concurrent calls. The next step would be the
/// usual concurrency.
const LAST_STEP: u32 = 32;

/// A step that does not get enough calls within this time also closes the breaker.
const MAX_STEP_DURATION: Duration = Duration::from_secs(30);

/// For this long, a breaker that its thresholds have opened blames the dependency alone.
/// Records that are at fault themselves
/// look like an outage if no others arrive, and must reach the end of their retry schedule
/// eventually: the others may be parked behind them.
const GRACE_PERIOD: Duration = Duration::from_secs(10 * 60);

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
    /// Whether it is open for retries only, so that the keys that still succeed continue.
    passes_first_attempts: bool,
    quota_renews_at: Option<Monotonic>,
    /// This worker's share of the limit.
    flood: Option<Rate>,
    phase: BreakerPhase,
    generation: BreakerGeneration,
    opened: Monotonic,
    /// The interval between probes grows from this time on.
    probing_since: Monotonic,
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
        self.is_open_by_estimate()
            .then(|| self.opened.plus(REPORT_DELAY))
            .filter(|until| now < *until)
    }

    pub(crate) fn open_for(&self, now: Monotonic) -> Option<Duration> {
        self.state().is_open().then(|| now.since(self.opened))
    }

    /// Whether a retry that fails now costs no attempt, whatever the estimate says. While new records
    /// wait, the probes include them, so the breaker is not open merely for a few bad retries.
    pub(super) fn preserves_attempts(&self, scheduler: &Scheduler, now: Monotonic) -> bool {
        let is_recent = self.open_for(now).is_some_and(|open| open < GRACE_PERIOD);
        (is_recent || self.is_failing() && scheduler.has_new_records())
            && !self.is_open_by_estimate()
    }

    pub(crate) fn is_probe(&self, begun: BreakerGeneration) -> bool {
        self.state().is_open() && begun == self.generation
    }

    pub(crate) const fn passes_first_attempts(&self) -> bool {
        self.passes_first_attempts
    }

    pub(crate) fn sends_only_probes(&self) -> bool {
        self.is_failing() && !self.passes_first_attempts
    }

    /// Under the automatic rule, opens or closes as the estimate says.
    pub(super) fn follow(&mut self, health: &Health, now: Monotonic) {
        if !self.is_automatic() {
            return;
        }
        self.quota_renews_at = health.run.quota_renews_at();
        if health.is_failing() && !self.state().is_open() {
            self.open(Trip::Failing, now);
        } else if !health.is_failing() && self.is_failing() {
            self.enter(BreakerPhase::Closed);
        }
        let passes = self.is_failing() && !health.run.is_outage();
        if std::mem::replace(&mut self.passes_first_attempts, passes) != passes {
            // Each change is tested with quick probes again.
            self.probing_since = now;
            self.use_probe(now);
        }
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
    pub(crate) fn record_start(&mut self, kind: CallKind, now: Monotonic) -> BreakerGeneration {
        if kind == CallKind::Retry || !self.passes_first_attempts {
            self.use_probe(now);
        }
        self.generation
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
    pub(crate) fn probe_again(&mut self, begun: BreakerGeneration, now: Monotonic) {
        if let BreakerPhase::Open { probe_at, .. } = &mut self.phase
            && begun == self.generation
        {
            *probe_at = now;
        }
    }

    pub(crate) fn record_signal(
        &mut self,
        mut begun: BreakerGeneration,
        signal: Signal,
        now: Monotonic,
    ) {
        // A flood, a missing token and an operator's resume end with the steps under either rule.
        let follows_estimate =
            self.is_automatic() && (self.state() == BreakerState::Closed || self.is_failing());
        if begun != self.generation || follows_estimate {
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
            begun = self.generation;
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
            self.opened = now;
            self.probing_since = now;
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
            self.enter(step_of(1, now));
        }
    }

    /// Whether [`BreakerRule::Automatic`] applies.
    pub(crate) fn is_automatic(&self) -> bool {
        let rule = self.policy.map(|policy| policy.rule);
        self.counts_outages() && rule == Some(BreakerRule::Automatic)
    }

    fn is_open_by_estimate(&self) -> bool {
        self.is_failing() && self.is_automatic()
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
        let open = now.since(self.probing_since);
        let until_renewal = self.quota_renews_at.map(|at| at.since(now));
        now.plus(match trip {
            Trip::Failing if self.is_automatic() => every.min(match until_renewal {
                Some(left) if !left.is_zero() => open.max(FIRST_QUOTA_PROBE).min(left),
                Some(_) | None => open
                    .mul_f64((open.as_secs_f64() / 12.0).min(1.0))
                    .max(FIRST_AUTOMATIC_PROBE),
            }),
            Trip::Failing if self.counts_outages() => open.max(FIRST_PROBE).min(every),
            Trip::Failing | Trip::Flood => every,
            Trip::NoToken => TOKEN_PROBE,
        })
    }

    fn enter(&mut self, phase: BreakerPhase) {
        self.phase = phase;
        self.generation = BreakerGeneration(self.generation.0.wrapping_add(1));
        self.passes_first_attempts = false;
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
