//! Rules with their retry schedules, and the edges of deadline, budget, expiry and due time.

use super::deployment::*;
use super::*;
use redrive_core::failure::classify::{classify, classify_undecodable, classify_unverified};
use redrive_core::failure::rule::{Condition, Rule, Stage};
use redrive_core::record::HeaderName;

fn rule(when: Condition) -> Rule {
    Rule {
        when,
        class: Class::Transient,
        reason: None,
        tiers: None,
        line: None,
    }
}

fn statuses(from: u16, to: u16) -> Condition {
    Condition {
        status: vec![from..=to],
        ..Condition::default()
    }
}

/// The execution times of a record that always fails like this, and its final reason.
fn life(policy: Policy, takes: u64, outcome: Outcome) -> (Vec<u64>, String) {
    let mut deployment = Deployment::new(policy, 1);
    deployment.takes = takes;
    deployment.answers(outcome);
    deployment.send(1);
    (
        deployment
            .run(3_000_000)
            .iter()
            .map(|call| call.at)
            .collect(),
        deployment
            .header_values(Target::DeadLetter, "reason")
            .concat(),
    )
}

fn wait_for(millis: u64) -> Outcome {
    Outcome::Failed(
        failure(Cause::status(429)).with_retry_after(Some(Duration::from_millis(millis))),
    )
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn a_rule_matches_if_all_its_conditions_hold() {
    let any = Condition::default;
    let pair = |name: &str, value: &str| vec![(name.to_owned(), value.to_owned())];
    let coded = |status| Cause::Status {
        status,
        reason: None,
        code: Some("limit".to_owned()),
        headers: pair("x-why", "a"),
    };
    let named = Cause::Named {
        class: Class::Permanent,
        reason: "limit".parse().unwrap(),
    };
    let causes = [
        Cause::NotSent,
        Cause::TimedOut,
        Cause::Cut,
        coded(200),
        coded(499),
        Cause::status(500),
        named,
    ];
    // By cause; then for a verification that got a 500, and for an undecodable value.
    for (when, expected) in [
        (statuses(500, 599), ".....x..."),
        (statuses(200, 499), "...xx...."),
        (
            Condition {
                code: vec!["limit".to_owned()],
                ..any()
            },
            "...xx.x..",
        ),
        (
            Condition {
                code: vec!["limit".to_owned()],
                ..statuses(400, 599)
            },
            "....x....",
        ),
        (
            Condition {
                headers: pair("X-Why", "a"),
                ..any()
            },
            "...xx....",
        ),
        (
            Condition {
                headers: pair("x-why", "A"),
                ..any()
            },
            ".........",
        ),
        (
            Condition {
                sent: Some(false),
                ..any()
            },
            "x........",
        ),
        (
            Condition {
                sent: Some(true),
                ..any()
            },
            ".xx.xx...",
        ),
        (
            Condition {
                stage: Some(Stage::Connect),
                ..any()
            },
            "x........",
        ),
        (
            Condition {
                stage: Some(Stage::Send),
                ..any()
            },
            ".xx......",
        ),
        (
            Condition {
                stage: Some(Stage::Response),
                ..any()
            },
            "....xx...",
        ),
        (
            Condition {
                stage: Some(Stage::Verify),
                ..statuses(500, 500)
            },
            ".......x.",
        ),
        (
            Condition {
                stage: Some(Stage::Decode),
                ..any()
            },
            "........x",
        ),
    ] {
        let rules = [rule(when)];
        let others = [
            classify_unverified(&rules, &failure(Cause::status(500))),
            classify_undecodable(&rules, Reason::DecodeFailed),
        ];
        let all = causes
            .iter()
            .map(|cause| classify(&rules, &failure(cause.clone())))
            .chain(others);
        assert_eq!(
            all.map(|found| found.rule.map_or('.', |_| 'x'))
                .collect::<String>(),
            expected,
            "{rules:?}"
        );
    }
}

#[test]
fn the_first_matching_rule_sets_class_reason_and_retry_schedule() {
    let mut policy = once(policy(&[5, 60, 600]));
    policy.schedule.last_tier_repeats = 2;
    policy.failure.rules = vec![
        Rule {
            class: Class::Permanent,
            reason: "gone".parse().ok(),
            ..rule(statuses(410, 410))
        },
        Rule {
            tiers: Some(vec![TierIndex(1)]),
            ..rule(statuses(400, 499))
        },
        Rule {
            tiers: Some(vec![]),
            ..rule(statuses(500, 500))
        },
    ];
    for (outcome, times, reason) in [
        (status(410), vec![0], "gone"),
        (status(409), vec![0, 60_000, 120_000], "exhausted"),
        (wait_for(90_000), vec![0, 90_000, 180_000], "exhausted"),
        (status(500), vec![0], "exhausted"),
        (
            status(507),
            vec![0, 5_000, 65_000, 665_000, 1_265_000],
            "exhausted",
        ),
    ] {
        assert_eq!(life(policy.clone(), 0, outcome), (times, reason.to_owned()));
    }
}

#[test]
fn the_retry_schedule_is_that_of_the_rule_that_matched_last() {
    let mut policy = once(policy(&[5, 60, 600]));
    policy.failure.rules = vec![Rule {
        tiers: Some(vec![TierIndex(0)]),
        ..rule(statuses(409, 409))
    }];
    let mut deployment = Deployment::new(policy, 1);
    deployment.handler =
        Box::new(|delivery| Some(status(if delivery.attempt == 3 { 409 } else { 500 })));
    deployment.send(1);
    deployment.run(100_000);
    assert_eq!(
        deployment.header_values(Target::DeadLetter, "attempt"),
        ["3"]
    );
}

#[test]
fn other_failures_do_not_use_up_the_later_tiers_of_a_rule() {
    for (tiers, statuses_seen, seconds) in [
        (vec![2], [500, 429, 429, 429], vec![0, 5, 605]),
        (vec![2], [500, 500, 429, 429], vec![0, 5, 65, 665]),
        (vec![2], [429, 429, 429, 429], vec![0, 600]),
        (vec![2], [428, 429, 429, 429], vec![0, 600]),
        (vec![1], [500, 429, 429, 429], vec![0, 5, 65]),
        (vec![1, 2], [500, 500, 429, 429], vec![0, 5, 65, 665]),
    ] {
        let mut policy = once(policy(&[5, 60, 600]));
        policy.failure.rules = vec![Rule {
            tiers: Some(tiers.into_iter().map(TierIndex).collect()),
            ..rule(statuses(428, 429))
        }];
        let mut deployment = Deployment::new(policy, 1);
        deployment.handler = Box::new(move |delivery| {
            let attempt = usize::try_from(delivery.attempt).unwrap();
            Some(status(statuses_seen[attempt - 1]))
        });
        deployment.send(1);
        let calls = deployment.run(3_000_000);
        let times: Vec<_> = calls.iter().map(|call| call.at / 1_000).collect();
        assert_eq!(times, seconds, "{statuses_seen:?}");
    }
}

#[test]
fn a_tier_is_used_only_if_wait_and_timeout_end_by_the_deadline() {
    for (deadline, takes, outcome, times, reason) in [
        (7_000, 0, status(500), vec![0, 5_000], "exhausted"),
        (6_999, 0, status(500), vec![0], "deadline"),
        (8_500, 1_500, status(500), vec![0, 6_500], "exhausted"),
        (8_500, 1_501, status(500), vec![0], "deadline"),
        (22_000, 0, wait_for(20_000), vec![0, 20_000], "deadline"),
        (
            22_000,
            0,
            wait_for(20_001),
            vec![0, 5_000, 10_000, 15_000, 20_000],
            "deadline",
        ),
    ] {
        let deadline = Duration::from_millis(deadline);
        let handler_timeout = Duration::from_secs(2);
        assert_eq!(
            life(
                Policy {
                    deadline,
                    handler_timeout,
                    ..once(policy(&[5]))
                },
                takes,
                outcome
            ),
            (times, reason.to_owned())
        );
    }
}

#[test]
fn executions_in_place_begin_within_budget_and_deadline() {
    for (budget, deadline, executions) in
        [(200, 999, 3), (199, 999, 2), (999, 200, 3), (999, 199, 2)]
    {
        let mut policy = Policy {
            deadline: Duration::from_millis(deadline),
            ..policy(&[])
        };
        policy.in_place.cap = Duration::ZERO;
        policy.in_place.budget = Duration::from_millis(budget);
        assert_eq!(
            life(policy, 100, status(500)).0.len(),
            executions,
            "{budget} {deadline}"
        );
    }
}

#[test]
fn retry_after_is_honoured_whatever_the_class() {
    let failure = failure(Cause::status(500)).with_retry_after(Some(Duration::from_secs(5)));
    assert_eq!(
        life(policy(&[5]), 0, Outcome::Failed(failure)).0,
        [0, 5_000]
    );
}

#[test]
fn waits_in_place_are_uniform_up_to_the_cap() {
    let mut policy = policy(&[]);
    policy.in_place.executions = 5_001;
    policy.in_place.budget = Duration::MAX;
    policy.in_place.cap = policy.in_place.base;
    let mut tenths = [0; 10];
    for pair in life(policy, 0, status(500)).0.windows(2) {
        tenths[usize::try_from((pair[1] - pair[0]).saturating_sub(1) / 10).unwrap()] += 1;
    }
    assert!(
        tenths.iter().all(|count| (430..570).contains(count)),
        "{tenths:?}"
    );
}

#[test]
fn a_record_found_past_its_deadline_is_delivered_once_more() {
    let mut deployment = Deployment::new(
        Policy {
            deadline: Duration::from_secs(100),
            ..policy(&[5, 6, 7])
        },
        1,
    );
    deployment.answers(status(500));
    deployment.send(1);
    deployment.run(4_000);
    deployment.worker.millis = 200_000;
    assert_eq!(deployment.run(100_000).len(), 1);
    assert_eq!(
        deployment.header_values(Target::DeadLetter, "reason"),
        ["deadline"]
    );
}

#[test]
fn a_shortened_deadline_does_not_turn_waiting_records_into_poison() {
    const DAY: u64 = 86_400_000;
    let mut deployment = Deployment::new(
        Policy {
            deadline: Duration::from_millis(7 * DAY),
            ..policy(&[3_600])
        },
        1,
    );
    deployment.answers(wait_for(3 * DAY));
    deployment.send(1);
    deployment.run(1_000);
    deployment.policy.deadline = Duration::from_secs(7_200);
    deployment.restart();
    deployment.answers(done());
    assert_eq!(deployment.run(4 * DAY).len(), 1);
}

#[test]
fn a_record_that_gets_503_repeats_the_last_tier_of_a_shortened_schedule() {
    let mut policy = once(policy(&[5]));
    policy.schedule.last_tier_repeats = 4;
    let mut deployment = Deployment::new(policy, 1);
    deployment.answers(status(503));
    deployment.send(1);
    deployment.run(16_000);
    deployment.policy.schedule.last_tier_repeats = 1;
    deployment.restart();
    assert_eq!(deployment.run(10_000).len(), 2);
    assert!(deployment.to(Target::DeadLetter).is_empty());
}

#[test]
fn a_record_expires_when_it_would_be_executed_a_millisecond_too_old() {
    for (limit, times, reason) in [
        (5_000, vec![0, 5_000], "exhausted"),
        (4_999, vec![0], "expired"),
    ] {
        let mut policy = once(policy(&[5]));
        policy.failure.expires_after = Some(Duration::from_millis(limit));
        assert_eq!(life(policy, 0, status(500)), (times, reason.to_owned()));
    }
}

#[test]
fn a_record_with_a_due_header_has_its_first_attempt_at_that_time() {
    let name = HeaderName::from_static("deliver-at");
    for (due, at) in [
        ("1130000", Some(130_000)),
        ("1970-01-01T00:17:41Z", Some(65_000)),
        ("1000000", Some(0)),
        ("soon", None),
        ("99999999999", None),
    ] {
        let mut deployment = Deployment::new(
            Policy {
                due: Some(name.clone()),
                ..policy(&[5, 60])
            },
            1,
        );
        let headers = vec![Header {
            name: name.clone(),
            value: Some(due.into()),
        }];
        deployment.append(
            P,
            Lane::Source,
            Record {
                headers,
                ..record(0, "a")
            },
        );
        assert_eq!(
            deployment
                .run(900_000)
                .pop()
                .map(|call| (call.at, call.delivery.attempt)),
            at.zip(Some(1)),
            "{due}"
        );
        assert_eq!(
            deployment.to(Target::DeadLetter).len(),
            usize::from(at.is_none())
        );
    }
}
