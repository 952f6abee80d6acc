//! What a topology says of failures: rules, tries in place, the ladder, unknown outcomes.

use std::time::Duration;

use crate::position::TierIndex;
use crate::rule::Rule;

/// What counts as which failure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailurePolicy {
    /// The first that matches counts.
    pub rules: Vec<Rule>,
    /// A record that is older than this, by its origin's timestamp, is not executed.
    pub expires_after: Option<Duration>,
    /// After so many starts of a task without progress its records are handled one at a time; `None`: never.
    pub crash_limit: Option<u32>,
}

/// The tries inside one delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InPlace {
    /// How many executions one delivery may have, at least 1.
    pub executions: u32,
    /// The wait after execution *k* is uniform in `[0, min(cap, base·2^k)]`.
    pub base: Duration,
    /// The longest wait between two executions.
    pub cap: Duration,
    /// From the start of the delivery; no wait is started that would end after it.
    pub budget: Duration,
}

/// The ordered tiers of a pipeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetrySchedule {
    /// The delay of each tier, rising. May be empty.
    pub delays: Vec<Duration>,
    /// How often the last tier is used before a record is exhausted, at least 1.
    pub last_tier_repeats: u32,
}

impl RetrySchedule {
    /// The delay of a tier of this ladder.
    pub fn delay(&self, tier: TierIndex) -> Option<Duration> {
        self.delays.get(tier.index()).copied()
    }

    /// The tiers with their delays, shortest first.
    pub fn tiers(&self) -> impl DoubleEndedIterator<Item = (TierIndex, Duration)> + '_ {
        self.delays
            .iter()
            .enumerate()
            .map(|(index, delay)| (TierIndex::at(index), *delay))
    }

    /// The most attempts a record can have in one life.
    pub fn most_attempts(&self) -> u32 {
        self.attempts_with(self.delays.len())
    }

    /// The most attempts where only so many of the tiers are used.
    pub(crate) fn attempts_with(&self, tiers: usize) -> u32 {
        let tiers = u32::try_from(tiers).unwrap_or(u32::MAX);
        match tiers {
            0 => 1,
            _ => tiers.saturating_add(self.last_tier_repeats),
        }
    }
}

/// What follows when a request went out and no verdict came back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownOutcome {
    /// A person decides: money is never taken twice because a timeout was read as a failure.
    DeadLetter,
    /// The handler is idempotent by operation id: it is treated as transient.
    Retry,
    /// The handler is asked whether the work was done before it is repeated.
    Verify,
}
