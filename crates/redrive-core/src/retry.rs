//! Retry routing: in-place retries, tier selection, the deadline and hops.

use std::time::Duration;

use crate::config::policy::{InPlace, Policy, RetrySchedule, UnknownOutcome};
use crate::failure::classify::Classified;
use crate::record::class::{Class, Reason, ReasonName};
use crate::record::envelope::RetryState;
use crate::record::history::History;
use crate::record::position::TierIndex;
use crate::time::Timestamp;

pub mod job;

/// What follows a failed handler call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Next {
    /// Retry within the same delivery after a back-off uniform in `[0, at_most]`. The caller picks
    /// the back-off and checks [`fits_in_place`] before waiting.
    InPlace {
        /// The longest wait.
        at_most: Duration,
    },
    /// The delivery is over.
    Over,
}

/// Decides whether a failed call is retried within the same delivery.
pub fn after_execution(policy: &Policy, class: Class, executions: u32) -> Next {
    let is_retryable = match class {
        Class::Transient => true,
        Class::Unknown => policy.unknown != UnknownOutcome::DeadLetter,
        Class::Permanent | Class::Throttled | Class::Poison => false,
    };
    if is_retryable && executions < policy.in_place.executions {
        Next::InPlace {
            at_most: longest_wait(&policy.in_place, executions),
        }
    } else {
        Next::Over
    }
}

/// The longest wait after execution `executions` (from 1): `min(cap, base·2^executions)`.
pub fn longest_wait(in_place: &InPlace, executions: u32) -> Duration {
    let factor = 1u32.checked_shl(executions).unwrap_or(u32::MAX);
    in_place
        .base
        .checked_mul(factor)
        .unwrap_or(Duration::MAX)
        .min(in_place.cap)
}

/// Whether a wait inside a delivery ends within its budget and before the deadline.
pub fn fits_in_place(
    in_place: &InPlace,
    spent: Duration,
    wait: Duration,
    now: Timestamp,
    deadline_at: Option<Timestamp>,
) -> bool {
    let within_budget = spent.saturating_add(wait) <= in_place.budget;
    within_budget && deadline_at.is_none_or(|deadline| now.plus(wait) <= deadline)
}

/// Where a record goes after a failed delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Step {
    /// To a tier, due after `wait`. `wait` may exceed the tier's delay.
    Tier {
        /// Which tier.
        tier: TierIndex,
        /// The total wait.
        wait: Duration,
    },
    /// Into the dead letter topic, with the class of the failure and this reason.
    DeadLetter(Reason),
}

/// Where a record with this retry state goes after failed attempt number `attempt` (from 1).
pub fn after_failure(
    policy: &Policy,
    failure: &Classified,
    attempt: u32,
    life: &RetryState,
    now: Timestamp,
) -> Step {
    let in_schedule = attempt
        .saturating_sub(attempts_outside_rule(policy, failure, &life.history))
        .max(1);
    after_attempt(policy, failure, in_schedule, now, life.deadline_at)
}

/// The earlier attempts that do not count against the tiers of the matching rule, because they
/// failed in another way. There is at most one for each tier that the rule skips, so the record
/// reaches the rule's last tier and stays within the attempts of the pipeline.
fn attempts_outside_rule(policy: &Policy, failure: &Classified, history: &History) -> u32 {
    let Some(rule) = failure.rule.and_then(|at| policy.failure.rules.get(at)) else {
        return 0;
    };
    let own = rule.tiers.as_deref().unwrap_or_default();
    let skipped = policy
        .schedule
        .tiers()
        .filter(|(tier, _)| own.last().is_some_and(|last| tier < last) && !own.contains(tier))
        .count();
    // The history counts executions.
    let per_attempt = u64::from(policy.in_place.executions.max(1));
    let others = history
        .entries()
        .iter()
        .filter(|entry| !rule.may_have_given(&entry.verdict))
        .map(|entry| entry.count.div_ceil(per_attempt))
        .fold(0, u64::saturating_add);
    let skipped = u32::try_from(skipped).unwrap_or(u32::MAX);
    u32::try_from(others).unwrap_or(u32::MAX).min(skipped)
}

/// Where a record that keeps failing this way goes after attempt number `attempt` (from 1).
pub fn after_attempt(
    policy: &Policy,
    failure: &Classified,
    attempt: u32,
    now: Timestamp,
    deadline_at: Option<Timestamp>,
) -> Step {
    let verdict = &failure.verdict;
    let worth_repeating = match verdict.class {
        Class::Transient | Class::Throttled => true,
        Class::Unknown => policy.unknown != UnknownOutcome::DeadLetter,
        Class::Permanent | Class::Poison => false,
    };
    if !worth_repeating {
        return Step::DeadLetter(verdict.reason.clone());
    }
    schedule(
        policy,
        next_tier(policy, failure, attempt),
        now,
        deadline_at,
    )
}

/// Routes a record whose verification is pending to the first tier, until the deadline.
pub fn after_pending(policy: &Policy, now: Timestamp, deadline_at: Option<Timestamp>) -> Step {
    schedule(policy, policy.schedule.tiers().next(), now, deadline_at)
}

/// A handler's `Retry-After`, unless not even a first attempt could wait that long before its deadline.
/// Such a value is more likely in another unit, and must not cancel the retry schedule.
pub fn plausible_wait(policy: &Policy, asked: Option<Duration>) -> Option<Duration> {
    asked.filter(|asked| asked.saturating_add(policy.handler_timeout) <= policy.deadline)
}

/// Returns the maximum number of attempts for a record that keeps failing this way.
pub fn most_attempts(policy: &Policy, failure: &Classified) -> u32 {
    policy
        .schedule
        .attempts_with(tiers_for(policy, failure).count())
}

/// The time that a record which keeps failing this way waits before it is exhausted.
pub fn schedule_length(policy: &Policy, failure: &Classified) -> Duration {
    let delays = || tiers_for(policy, failure).map(|(_, delay)| delay);
    let repeats = policy.schedule.last_tier_repeats.saturating_sub(1);
    let repeated = delays().last().unwrap_or_default().saturating_mul(repeats);
    delays().fold(repeated, Duration::saturating_add)
}

/// The tiers that the matching rule sets, if it does.
pub fn own_tiers<'a>(policy: &'a Policy, failure: &Classified) -> Option<&'a [TierIndex]> {
    policy.failure.rules.get(failure.rule?)?.tiers.as_deref()
}

/// The tiers that the matching rule allows.
fn tiers_for<'a>(
    policy: &'a Policy,
    failure: &Classified,
) -> impl Iterator<Item = (TierIndex, Duration)> + 'a {
    let own = own_tiers(policy, failure);
    policy
        .schedule
        .tiers()
        .filter(move |(tier, _)| own.is_none_or(|own| own.contains(tier)))
}

fn schedule(
    policy: &Policy,
    next_tier: Option<(TierIndex, Duration)>,
    now: Timestamp,
    deadline_at: Option<Timestamp>,
) -> Step {
    let Some((tier, wait)) = next_tier else {
        return Step::DeadLetter(Reason::Exhausted);
    };
    let latest_end = now.plus(wait).plus(policy.handler_timeout);
    if deadline_at.is_some_and(|deadline| latest_end > deadline) {
        return Step::DeadLetter(Reason::Deadline);
    }
    Step::Tier { tier, wait }
}

/// Returns the tier and total wait after failed attempt `attempt`, or `None` if retries are
/// exhausted.
fn next_tier(policy: &Policy, failure: &Classified, attempt: u32) -> Option<(TierIndex, Duration)> {
    if attempt >= most_attempts(policy, failure) {
        return None;
    }
    let tiers = || tiers_for(policy, failure);
    let scheduled = tiers()
        .take(usize::try_from(attempt.max(1)).unwrap_or(usize::MAX))
        .last();
    let (_, delay) = scheduled?;
    let asked = plausible_wait(policy, failure.retry_after);
    let Some(asked) = asked.filter(|asked| *asked > delay) else {
        return scheduled;
    };
    // The record hops for the rest of the time.
    let fitting = tiers().take_while(|(_, delay)| *delay <= asked).last();
    fitting.map(|(tier, _)| (tier, asked))
}

/// The reason of a record that an earlier version sent to a tier without a call, for its route.
pub const BREAKER_OPEN: ReasonName = ReasonName::from_static("breaker-open");
/// The same for its tenant. Only version 0.3.0 writes it.
pub const TENANT_LIMIT: ReasonName = ReasonName::from_static("tenant-limit");

/// Selects the tier for a record that must still wait for `remaining`: the longest whose delay
/// fits, or else the shortest. Returns `None` if there are no tiers.
pub fn hop(ladder: &RetrySchedule, remaining: Duration) -> Option<TierIndex> {
    let fitting = ladder.tiers().rev().find(|(_, delay)| *delay <= remaining);
    fitting
        .or_else(|| ladder.tiers().next())
        .map(|(tier, _)| tier)
}

#[cfg(test)]
mod tests;
