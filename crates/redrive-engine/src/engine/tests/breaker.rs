//! The circuit breaker and the flood limit.

use super::deployment::*;
use super::*;

use redrive_core::config::limits::{BreakerPolicy, BreakerRule, Fraction, PartitionCounts, Rate};
use redrive_core::config::options::BreakerCounts;
use redrive_core::config::policy::UnknownOutcome;
use redrive_core::failure::outcome::UNROUTABLE;
use redrive_core::failure::rule::{Condition, Rule};
use redrive_core::operator::control::Command;
use redrive_core::worker::breaker::BreakerState::{Closed, Closing, Open};
use redrive_core::worker::breaker::Trip;

fn breaking() -> Policy {
    let mut policy = once(policy(&[5]));
    let over = Duration::from_secs(10);
    let probe_every = Duration::from_secs(1);
    policy.breaker_counts = BreakerCounts::Failures;
    policy.limits.breaker = Some(BreakerPolicy {
        rule: BreakerRule::Thresholds,
        failing: Fraction::new(0.5).unwrap(),
        over,
        min: 10,
        probe_every,
    });
    policy
}

fn flooding() -> Deployment {
    let mut policy = once(policy(&[5]));
    policy.limits.breaker = Some(BreakerPolicy {
        probe_every: Duration::from_secs(30),
        ..BreakerPolicy::default()
    });
    policy.limits.flood = Some(Rate {
        count: 20,
        per: Duration::from_secs(60),
    });
    let mut deployment = Deployment::new(policy, 1);
    deployment.answers(status(422));
    deployment
}

#[test]
fn the_breaker_opens_at_the_failure_ratio_over_enough_recent_calls() {
    for (successes, between, (failures, code), opens) in [
        (5, 100, (5, 503), true),
        (5, 100, (5, 429), true),
        (5, 100, (5, 504), true),
        (5, 100, (50, 422), false),
        (6, 100, (5, 503), false),
        (0, 100, (9, 503), false),
        (50, 9_900, (10, 503), false),
        (50, 10_100, (10, 503), true),
    ] {
        let mut deployment = Deployment::new(breaking(), 1);
        deployment.send(successes);
        deployment.run(between);
        deployment.answers(status(code));
        deployment.send(failures);
        deployment.run(50);
        assert_eq!(
            deployment.breaker().is_open(),
            opens,
            "{successes}, {between} ms, {failures} of {code}"
        );
    }
}

#[test]
fn an_outage_of_minutes_costs_no_record_more_than_one_attempt() {
    for (unknown, code) in [
        (UnknownOutcome::DeadLetter, 503),
        (UnknownOutcome::Retry, 504),
        (UnknownOutcome::Verify, 504),
    ] {
        let mut deployment = Deployment::new(
            Policy {
                unknown,
                ..breaking()
            },
            1,
        );
        deployment.answers(status(code));
        deployment.send(100);
        deployment.run(60_500);
        let probes = deployment
            .run(500_000)
            .iter()
            .filter(|call| !call.asks)
            .count();
        assert!((495..=500).contains(&probes), "{probes}");
        assert!(
            deployment
                .header_values(TIER, "attempt")
                .iter()
                .all(|attempt| attempt == "1")
        );
        deployment.answers(done());
        deployment.run(7_000);
        assert_eq!(
            (deployment.to(Target::Output).len(), deployment.breaker()),
            (100, Closed),
            "{unknown:?}"
        );
    }
}

#[test]
fn verifications_from_before_the_breaker_opened_use_no_probes() {
    let mut deployment = Deployment::new(
        Policy {
            unknown: UnknownOutcome::Verify,
            ..breaking()
        },
        1,
    );
    deployment.answers(status(504));
    deployment.send(100);
    deployment.run(500);
    deployment.answers(done());
    deployment.run(1_000);
    assert_eq!(deployment.breaker(), Closed);
}

#[test]
fn an_unroutable_record_does_not_count_as_a_successful_probe() {
    let mut deployment = Deployment::new(breaking(), 1);
    deployment.answers(status(503));
    deployment.send(20);
    deployment.run(500);
    deployment.answers(Outcome::Failed(failure(UNROUTABLE)));
    deployment.send(5);
    deployment.run(2_000);
    assert!(deployment.to(Target::DeadLetter).len() >= 5);
    assert_eq!(deployment.breaker(), Open(Trip::Failing));
}

#[test]
fn a_refusal_counts_as_a_successful_probe_even_if_the_handler_names_it_unroutable() {
    let mut deployment = Deployment::new(breaking(), 1);
    deployment.answers(status(503));
    deployment.send(20);
    deployment.run(500);
    let reason = redrive_core::record::class::ReasonName::from_static("unroutable");
    deployment.answers(Outcome::failed(Class::Permanent, reason, "no such bank"));
    deployment.send(5);
    deployment.run(2_000);
    assert_ne!(deployment.breaker(), Open(Trip::Failing));
}

#[test]
fn the_breaker_closes_in_steps_and_reopens_if_one_fails() {
    let mut deployment = Deployment::new(breaking(), 4);
    deployment.takes = 100;
    deployment.answers(status(503));
    deployment.send(100);
    deployment.run(1_050);
    deployment.answers(done());
    assert_eq!([(); 4].map(|()| deployment.run(100).len()), [1, 2, 4, 8]);
    assert_eq!(deployment.breaker(), Closing);
    deployment.answers(status(503));
    deployment.run(300);
    assert_eq!(deployment.breaker(), Open(Trip::Failing));
}

#[test]
fn records_that_always_fail_do_not_keep_the_breaker_open_for_others() {
    let mut deployment = Deployment::new(breaking(), 1);
    deployment.handler = Box::new(|delivery| {
        Some(if delivery.envelope.origin.offset.0 < 12 {
            status(500)
        } else {
            done()
        })
    });
    deployment.send(12);
    deployment.run(60_000);
    deployment.send(500);
    deployment.run(10_000);
    assert_eq!(
        (
            deployment.to(Target::Output).len(),
            deployment.to(Target::DeadLetter).len()
        ),
        (500, 12)
    );
}

#[test]
fn records_that_always_fail_are_not_exhausted_until_a_call_succeeds() {
    let mut deployment = Deployment::new(breaking(), 1);
    deployment.answers(status(500));
    deployment.send(12);
    deployment.run(700_000);
    assert!(deployment.to(Target::DeadLetter).is_empty());
    assert!(deployment.marks[&P].to_string().contains(" outage=1"));
    deployment.answers(done());
    deployment.run(60_000);
    assert_eq!(deployment.to(Target::Output).len(), 12);
    assert!(deployment.marks[&P].recovery.outage.is_empty());
}

#[test]
fn a_flood_of_unroutable_records_adds_one_dead_letter_per_probe() {
    let mut deployment = flooding();
    deployment.answers(Outcome::Failed(failure(UNROUTABLE)));
    deployment.send(500);
    deployment.run(1_000);
    assert_eq!(deployment.breaker(), Open(Trip::Flood));
    assert_eq!(deployment.to(Target::DeadLetter).len(), 21);
    deployment.run(45_000);
    assert_eq!(deployment.to(Target::DeadLetter).len(), 22);
}

#[test]
fn a_flood_stops_at_its_limit_and_spares_the_calls_in_flight() {
    let mut deployment = flooding();
    deployment.send(100);
    deployment.run(10_000);
    assert_eq!(deployment.breaker(), Open(Trip::Flood));
    deployment.answers(done());
    deployment.ask(Command::Resume);
    assert!(
        deployment
            .run(1_000)
            .iter()
            .all(|call| (call.delivery.attempt, call.delivery.execution) == (1, 1))
    );
    assert_eq!(
        (
            deployment.to(Target::DeadLetter).len(),
            deployment.to(Target::Output).len()
        ),
        (21, 79)
    );
}

#[test]
fn during_a_flood_no_unknown_outcome_is_repeated_whatever_its_class() {
    let mut deployment = flooding();
    let when = Condition {
        sent: Some(true),
        ..Condition::default()
    };
    deployment.policy.failure.rules = vec![Rule {
        when,
        class: Class::Permanent,
        reason: None,
        tiers: None,
        line: None,
    }];
    deployment.restart();
    deployment.answers(status(504));
    deployment.send(100);
    deployment.run(1_000);
    deployment.answers(done());
    deployment.run(60_000);
    assert_eq!(deployment.calls.len(), 100);
}

#[test]
fn a_worker_gets_its_share_of_the_flood_limit_and_at_least_five() {
    for (partitions, dead) in [(2, 11), (20, 6)] {
        let mut deployment = flooding();
        deployment
            .worker
            .handle(Input::PartitionCounts(PartitionCounts {
                pipeline: partitions,
                group: 100,
            }));
        deployment.send(100);
        deployment.run(1_000);
        assert_eq!(deployment.to(Target::DeadLetter).len(), dead);
    }
}

#[test]
fn dead_letters_at_exactly_the_flood_rate_are_not_a_flood() {
    let mut deployment = flooding();
    for _ in 0..100 {
        deployment.send(1);
        deployment.run(3_000);
    }
    assert_eq!(deployment.breaker(), Closed);
}

#[test]
fn a_flood_of_poison_is_stopped_too_and_a_success_ends_it() {
    let mut deployment = flooding();
    deployment.answers(done());
    (0..23).for_each(|_| {
        deployment.append(
            P,
            Lane::Source,
            Record {
                unnamed_headers: 1,
                ..record(0, "")
            },
        )
    });
    deployment.send(100);
    deployment.run(40_000);
    assert_eq!(deployment.to(Target::DeadLetter).len(), 22, "one probe");
    deployment.run(60_000);
    assert_eq!(
        (deployment.to(Target::Output).len(), deployment.breaker()),
        (100, Closed)
    );
}

#[test]
fn retries_do_not_take_every_probe_from_poison_that_precedes_a_good_record() {
    let mut deployment = flooding();
    deployment.handler = Box::new(|delivery| {
        Some(if delivery.envelope.key.is_some() {
            status(500)
        } else {
            done()
        })
    });
    deployment.send(4);
    deployment.run(100);
    (0..22).for_each(|_| {
        deployment.append(
            P,
            Lane::Source,
            Record {
                unnamed_headers: 1,
                ..record(0, "")
            },
        )
    });
    deployment.append(P, Lane::Source, record(0, ""));
    deployment.run(70_000);
    assert_eq!(deployment.to(Target::Output).len(), 1);
}

#[test]
fn an_unreadable_token_does_not_count_as_a_record_failure() {
    let mut deployment = Deployment::new(once(policy(&[])), 1);
    deployment.answers(Outcome::Failed(failure(Cause::NoToken)));
    deployment.send(50);
    assert!(deployment.run(60_000).len() < 50);
    assert_eq!(deployment.breaker(), Open(Trip::NoToken));
    deployment.answers(done());
    deployment.run(3_000);
    assert_eq!(deployment.to(Target::Output).len(), 50);
}

#[test]
fn a_missing_schema_is_not_a_record_failure_and_does_not_open_the_breaker() {
    let mut deployment = Deployment::new(once(policy(&[])), 1);
    deployment.answers(Outcome::Failed(failure(Cause::NoSchema)));
    deployment.send(5);
    assert!(deployment.run(60_000).len() <= 5 * 121, "twice a second");
    assert!(!deployment.breaker().is_open());
    deployment.answers(done());
    deployment.run(1_000);
    assert_eq!(
        (
            deployment.to(Target::Output).len(),
            deployment.to(Target::DeadLetter).len()
        ),
        (5, 0)
    );
}

#[test]
fn a_record_that_waits_for_the_topology_uses_no_attempt_and_opens_no_breaker() {
    for cause in [Cause::Unsettled, Cause::UnsettledResponse] {
        let mut deployment = Deployment::new(once(policy(&[])), 1);
        deployment.answers(Outcome::Failed(failure(cause)));
        deployment.send(50);
        assert!(deployment.run(600_000).len() <= 50 * 121, "every 5 s");
        assert!(!deployment.breaker().is_open());
        deployment.answers(done());
        deployment.run(10_000);
        assert_eq!(deployment.to(Target::Output).len(), 50);
        assert!(deployment.to(Target::DeadLetter).is_empty());
    }
}

#[test]
fn an_undecodable_record_is_dead_lettered_at_once() {
    let mut deployment = Deployment::new(policy(&[5]), 1);
    deployment.answers(Outcome::Failed(failure(Cause::Undecodable(
        redrive_core::record::class::Reason::UnknownSchema,
    ))));
    deployment.send(1);
    assert_eq!(
        (
            deployment.run(60_000).len(),
            deployment.to(Target::DeadLetter).len()
        ),
        (1, 1)
    );
}

#[test]
fn the_gap_clock_stops_while_records_wait_behind_an_open_breaker() {
    let mut fixture = guard_fixture::GuardFixture::new(guard_fixture::contiguous(60));
    fixture.apply(10);
    fixture.arrives(12, Some("v"));
    fixture.commit_all();
    fixture.fetch(
        Lane::Source,
        Record {
            key: Some("other".into()),
            ..guard_fixture::versioned(2, 1, None)
        },
    );
    fixture
        .worker
        .answer(Outcome::Failed(failure(Cause::NoToken)));
    fixture.worker.wait(600_000);
    fixture.run(guard_fixture::echo);
    assert_eq!((fixture.held(), fixture.dead()), (vec![12], vec![]));
}
