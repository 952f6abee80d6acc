//! Seeds with a failure policy: rules, verification, limits, pauses, scheduled and expired records,
//! and poison pills that crash the process.

use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::limits::{BreakerPolicy, BreakerRule, Fraction, Limits, Rate};
use redrive_core::config::options::BreakerCounts;
use redrive_core::config::policy::{FailurePolicy, Policy, UnknownOutcome};
use redrive_core::failure::rule::{Condition, Rule};
use redrive_core::operator::control::Command;
use redrive_core::record::HeaderName;
use redrive_core::record::class::Class;
use redrive_core::record::position::TierIndex;

use super::control_requests::asked;
use super::plan::Plan;
use super::random::Random;

/// The first seed with a failure policy.
pub const FIRST_SEED: u64 = 1_000_000_001;

/// Adds a failure policy to the plan if it has that feature.
pub fn add(mut plan: Plan) -> Plan {
    if !plan.features.failure_policy {
        return plan;
    }
    let mut random = Random::new(plan.seed ^ 0xfa11);
    for number in 0..random.below(5) {
        let at = random.time(Duration::ZERO, plan.faults_end);
        let partition = random.index(plan.partitions as usize) as i32;
        let until = random.time(at, plan.faults_end);
        for (at, command) in [(at, Command::Pause), (until, Command::Resume)] {
            plan.requests.push((
                at,
                partition,
                asked(&format!("{}-{number}", command.word()), command, at),
            ));
        }
    }
    Plan {
        policy: Arc::new(policy(&plan.policy, &mut random)),
        update: None,
        ..plan
    }
}

/// Sets the adaptive concurrency and window, and the breaker's rules. They are derived from the policy's random
/// values, so the workers and the checker agree on them.
pub fn derive_settings(policy: &mut Policy) {
    policy.adaptive_concurrency = !policy.handler_timeout.as_millis().is_multiple_of(3);
    policy.adaptive_window = policy.handler_timeout.as_millis().is_multiple_of(2);
    if let Some(breaker) = &mut policy.limits.breaker
        && breaker.probe_every.as_millis().is_multiple_of(2)
    {
        policy.breaker_counts = BreakerCounts::Outages;
        if policy.failure.crash_limit != Some(1) {
            breaker.rule = BreakerRule::Automatic;
        }
    }
}

fn policy(plain: &Policy, random: &mut Random) -> Policy {
    let seconds = Duration::from_secs;
    let when = Condition {
        status: vec![429..=429],
        ..Condition::default()
    };
    let rule = Rule {
        when,
        class: Class::Throttled,
        reason: None,
        tiers: Some(vec![TierIndex(1)]),
        line: None,
    };
    let failing = Fraction::new(0.6).unwrap();
    let breaker = BreakerPolicy {
        rule: BreakerRule::Thresholds,
        failing,
        over: seconds(10),
        min: 5,
        probe_every: random.millis(3_000, 15_000),
    };
    let breaker = random.chance(60).then_some(breaker);
    Policy {
        unknown: if random.chance(60) {
            UnknownOutcome::Verify
        } else {
            plain.unknown
        },
        concurrency: *random.pick(&[None, Some(1), Some(4)]),
        failure: FailurePolicy {
            rules: Vec::from_iter(random.chance(50).then_some(rule)),
            expires_after: random.chance(25).then_some(seconds(60)),
            crash_limit: Some(*random.pick(&[1, 2, 5])),
        },
        limits: Limits {
            rate: random.chance(50).then(|| Rate {
                count: *random.pick(&[1, 5, 20]),
                per: seconds(1),
            }),
            flood: (breaker.is_some() && random.chance(60)).then_some(Rate {
                count: 1,
                per: seconds(20),
            }),
            breaker,
            ..Limits::default()
        },
        due: (plain.order.gap_timeout().is_none() && random.chance(30))
            .then_some(HeaderName::from_static("deliver-at")),
        ..plain.clone()
    }
}
