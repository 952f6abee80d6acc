//! Failure settings: rules, in-place retries, the retry schedule and unknown outcomes.

use std::time::Duration;

use crate::failure::rule::Rule;
use crate::record::position::TierIndex;

/// How failures are classified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailurePolicy {
    /// The failure rules. The first match wins.
    pub rules: Vec<Rule>,
    /// A record whose origin timestamp is older than this is not handled.
    pub expires_after: Option<Duration>,
    /// After this many starts without progress, a task handles its records one at a time. `None`
    /// disables this.
    pub crash_limit: Option<u32>,
}

/// The retries within one delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InPlace {
    /// The maximum handler calls per delivery, at least 1.
    pub executions: u32,
    /// The wait after execution *k* is uniform in `[0, min(cap, base·2^k)]`.
    pub base: Duration,
    /// The longest wait between two executions.
    pub cap: Duration,
    /// The time budget from the start of the delivery. No back-off starts that would end later.
    pub budget: Duration,
}

/// The ordered tiers of a pipeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetrySchedule {
    /// The delay of each tier, ascending. May be empty.
    pub delays: Vec<Duration>,
    /// How many times the last tier is used before retries are exhausted, at least 1.
    pub last_tier_repeats: u32,
}

impl RetrySchedule {
    /// Returns a tier's delay, or `None` if it is not in the schedule.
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

    /// Returns the maximum number of attempts. A replay starts the count again.
    pub fn most_attempts(&self) -> u32 {
        self.attempts_with(self.delays.len())
    }

    /// Returns the maximum number of attempts if only `tiers` tiers are used.
    pub(crate) fn attempts_with(&self, tiers: usize) -> u32 {
        let tiers = u32::try_from(tiers).unwrap_or(u32::MAX);
        match tiers {
            0 => 1,
            _ => tiers.saturating_add(self.last_tier_repeats),
        }
    }
}

/// What happens when a request was sent and its outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownOutcome {
    /// Dead-letter the record for an operator to decide, so that a timeout never causes a duplicate
    /// side effect such as a double charge.
    DeadLetter,
    /// Treat it as transient. The handler must be idempotent by operation id.
    Retry,
    /// Ask the handler whether the call took effect before repeating it.
    Verify,
}
