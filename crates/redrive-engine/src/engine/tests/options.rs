//! Optional features: the breaker for outages, the adaptive limit, and unique ids. Also the
//! call counts.

use super::deployment::*;
use super::*;
use redrive_core::config::limits::{BreakerPolicy, BreakerRule, Fraction};
use redrive_core::worker::calls::FailureKind;

/// With explicit thresholds for the breaker and every status retried.
fn counting_outages(tiers: &[u64]) -> Deployment {
    let mut policy = Policy {
        concurrency: Some(64),
        ..once(policy(tiers))
    };
    let over = Duration::from_secs(30);
    let probe_every = Duration::from_secs(5);
    policy.limits.breaker = Some(BreakerPolicy {
        rule: BreakerRule::Thresholds,
        failing: Fraction::new(0.5).unwrap(),
        over,
        min: 20,
        probe_every,
    });
    policy.flow.window = 256;
    policy.deadline = Duration::from_secs(3_600);
    policy
        .failure
        .rules
        .push(redrive_core::failure::rule::Rule {
            when: redrive_core::failure::rule::Condition {
                status: vec![401..=415],
                ..Default::default()
            },
            class: Class::Transient,
            reason: None,
            tiers: None,
            line: None,
        });
    Deployment::new(policy, 1)
}

fn failing(cause: Cause) -> Outcome {
    Outcome::Failed(failure(cause))
}

#[test]
fn only_signs_of_an_outage_open_the_breaker() {
    let outages = [401, 408, 429, 502, 503, 504]
        .map(Cause::status)
        .into_iter()
        .chain([Cause::NotSent, Cause::TimedOut]);
    let others = [403, 404, 409, 422, 500].map(Cause::status).into_iter();
    for (cause, opens) in outages
        .map(|cause| (cause, true))
        .chain(others.map(|cause| (cause, false)))
    {
        let mut deployment = counting_outages(&[5]);
        deployment.answers(failing(cause.clone()));
        deployment.send(200);
        deployment.run(200);
        assert_eq!(deployment.breaker().is_open(), opens, "{cause:?}");
    }
}

#[test]
fn an_outage_after_a_busy_period_opens_the_breaker_before_short_tiers_are_used_up() {
    let mut deployment = counting_outages(&[1, 2]);
    deployment.send(5_000);
    deployment.run(5_000);
    deployment.answers(status(502));
    deployment.send(200);
    deployment.run(15_000);
    deployment.answers(done());
    deployment.run(10_000);
    assert_eq!(deployment.to(Target::Output).len(), 5_200);
}

#[test]
fn a_dead_handler_behind_a_tcp_proxy_exhausts_no_record() {
    let mut deployment = counting_outages(&[1, 2]);
    deployment.answers(failing(Cause::Cut));
    deployment.send(200);
    deployment.run(15_000);
    deployment.answers(done());
    deployment.run(5_000);
    assert_eq!(deployment.to(Target::Output).len(), 200);
}

#[test]
fn a_second_crash_soon_after_the_first_exhausts_no_record_during_its_restart() {
    let mut deployment = counting_outages(&[1]);
    deployment.answers(failing(Cause::Cut));
    deployment.send(5);
    deployment.run(1_500);
    deployment.append(Partition(0), Lane::Source, record(0, "crash"));
    deployment.run(1_900);
    deployment.answers(done());
    deployment.run(10_000);
    assert_eq!(deployment.to(Target::Output).len(), 6);
    assert_eq!(deployment.calls.len(), 12, "no retry during a restart");
}

#[test]
fn a_success_of_another_route_does_not_end_the_restart_of_a_handler() {
    let mut deployment = counting_outages(&[1]);
    deployment.router = Some(|record| usize::from(record.origin.offset.0 >= 5));
    deployment.restart();
    deployment.handler = Box::new(|call| match call.envelope.origin.offset.0 {
        ..5 => Some(failing(Cause::Cut)),
        _ => Some(done()),
    });
    deployment.send(10);
    deployment.run(1_900);
    deployment.answers(done());
    deployment.run(10_000);
    assert_eq!(deployment.to(Target::Output).len(), 10);
}

#[test]
fn records_that_are_always_cut_end_although_no_call_succeeds() {
    for (records, seconds) in [(5, 20), (30, 3_900)] {
        let mut deployment = counting_outages(&[1]);
        deployment.answers(failing(Cause::Cut));
        deployment.send(records);
        deployment.run(seconds * 1_000);
        assert_eq!(deployment.to(Target::DeadLetter).len(), records);
    }
}

#[test]
fn a_cut_retry_without_its_history_gets_no_extra_attempt() {
    let mut first = counting_outages(&[1]);
    first.answers(failing(Cause::Cut));
    first.send(1);
    first.run(100);
    let mut retry = record(0, "0");
    retry.headers = first.to(Target::Tier(TierIndex(0)))[0].headers.to_vec();
    retry
        .headers
        .retain(|header| header.name.as_str() != "redrive-history");

    let mut deployment = counting_outages(&[1]);
    deployment.answers(failing(Cause::Cut));
    deployment.append(Partition(0), Lane::Tier(TierIndex(0)), retry);
    deployment.run(20_000);
    assert_eq!(deployment.calls.len(), 1);
    assert_eq!(deployment.to(Target::DeadLetter).len(), 1);
}

#[test]
fn records_that_make_the_handler_close_the_connection_do_not_hold_up_those_behind_them() {
    let mut deployment = counting_outages(&[60]);
    deployment.handler = Box::new(|delivery| {
        Some(if delivery.id.offset.0 < 1_000 {
            failing(Cause::Cut)
        } else {
            done()
        })
    });
    deployment.send(1_100);
    deployment.run(3_000);
    assert_eq!(deployment.to(Target::Output).len(), 100);
}

#[test]
fn a_handler_that_hangs_opens_the_breaker_although_the_limit_allows_few_calls() {
    let policy = Policy {
        handler_timeout: Duration::from_secs(5),
        ..counting_outages(&[60]).policy
    };
    let mut deployment = Deployment::new(
        Policy {
            adaptive_concurrency: true,
            ..policy
        },
        1,
    );
    deployment.takes = 5_000;
    deployment.answers(failing(Cause::TimedOut));
    deployment.send(200);
    deployment.run(15_100);
    assert!(deployment.breaker().is_open());
}

#[test]
fn a_short_outage_ends_long_before_the_probe_interval() {
    let mut deployment = counting_outages(&[1]);
    deployment.answers(failing(Cause::NotSent));
    deployment.send(200);
    deployment.run(400);
    assert!(deployment.breaker().is_open());
    deployment.answers(done());
    deployment.run(1_000);
    assert_eq!(deployment.to(Target::Output).len(), 200);
}

#[test]
fn failed_connections_cost_no_attempt_whether_or_not_the_breaker_opens() {
    for (tiers, records) in [(&[1, 2][..], 1), (&[1, 2], 100), (&[], 1), (&[], 100)] {
        let mut deployment = counting_outages(tiers);
        deployment.answers(failing(Cause::NotSent));
        deployment.send(records);
        deployment.run(1_800_000);
        deployment.answers(done());
        let calls = deployment.run(20_000);
        assert_eq!(deployment.to(Target::Output).len(), records, "{tiers:?}");
        assert!(calls.iter().all(|call| call.delivery.attempt == 1));
    }
}

#[test]
fn failed_connections_end_at_the_deadline() {
    for tiers in [&[1, 2][..], &[]] {
        let mut deployment = counting_outages(tiers);
        deployment.answers(failing(Cause::NotSent));
        deployment.send(1);
        deployment.run(3_590_000);
        assert!(deployment.to(Target::DeadLetter).is_empty());
        deployment.run(20_000);
        assert_eq!(
            deployment.header_values(Target::DeadLetter, "reason"),
            ["deadline"]
        );
    }
}

#[test]
fn a_last_attempt_that_cannot_connect_does_not_wait_in_memory_for_its_deadline() {
    let mut deployment = counting_outages(&[500]);
    let last = deployment.policy.schedule.most_attempts();
    deployment.handler = Box::new(move |delivery| {
        Some(if delivery.attempt < last {
            status(500)
        } else {
            failing(Cause::NotSent)
        })
    });
    deployment.send(1);
    // The last round of the tier ends 100 s before the deadline.
    let calls = deployment.run(3_550_000);
    assert_eq!(calls.last().unwrap().delivery.attempt, last);
    assert!(calls.iter().all(|call| call.delivery.execution == 1));
    assert_eq!(
        deployment.header_values(Target::DeadLetter, "reason"),
        ["deadline"]
    );
}

#[test]
fn an_outage_of_more_than_ten_minutes_exhausts_no_record() {
    let mut deployment = counting_outages(&[1, 2]);
    deployment.answers(status(503));
    deployment.send(30);
    deployment.run(1_200_000);
    assert!(deployment.to(Target::DeadLetter).is_empty());
}

#[test]
fn the_limit_starts_low_reaches_the_ceiling_and_falls_on_503() {
    let mut policy = Policy {
        concurrency: Some(8),
        handler_timeout: Duration::from_secs(2),
        ..once(policy(&[60]))
    };
    policy.limits.breaker = None;
    policy.flow.window = 256;
    let mut deployment = Deployment::new(
        Policy {
            adaptive_concurrency: true,
            ..policy
        },
        1,
    );
    deployment.takes = 100;
    deployment.send(600);
    assert_eq!(deployment.run(99).len(), 2);
    deployment.run(500);
    assert_eq!(deployment.run(400).len(), 32);
    deployment.answers(status(503));
    deployment.run(10_000);
    let now = deployment.worker.now();
    let stats = deployment.worker.engine.stats(now);
    assert_eq!(stats.gauges.concurrency_limit, Some(1));
}

fn unique_ids(scope: &str) -> Deployment {
    let default_id = DefaultId::Unique {
        scope: scope.to_owned(),
    };
    Deployment::new(
        Policy {
            default_id,
            ..once(policy(&[1]))
        },
        1,
    )
}

#[test]
fn a_unique_id_is_the_same_after_a_crash_and_in_a_tier() {
    let mut deployment = unique_ids("shop.orders");
    deployment.answers(status(500));
    deployment.send(1);
    deployment.run(0);
    deployment.restart();
    deployment.run(2_000);
    let ids: Vec<_> = deployment
        .calls
        .iter()
        .map(|call| call.delivery.envelope.operation_id())
        .collect();
    // Handlers store ids, so the hash is fixed forever.
    assert_eq!(ids, ["orders/0/0-b1fc1eeed0a0a6a4"; 3]);
    assert_eq!(
        deployment.header_values(Target::DeadLetter, "operation-id"),
        ["orders/0/0-b1fc1eeed0a0a6a4"]
    );
}

#[test]
fn a_unique_id_is_the_same_in_a_replay_and_in_a_resend() {
    let mut deployment = unique_ids("shop.orders");
    deployment.answers(status(422));
    deployment.send(1);
    deployment.run(1_000);
    let replay = replay::copy_of(deployment.to(Target::DeadLetter)[0], "a", &[]);
    // A resend copies the source record, which has neither ids nor a case.
    let mut resend = Record {
        timestamp: deployment.worker.now().wall,
        ..replay.clone()
    };
    resend.headers.retain(|header| {
        !["redrive-event-id", "redrive-operation-id", "redrive-case"]
            .contains(&header.name.as_str())
    });
    deployment.answers(done());
    [replay, resend]
        .into_iter()
        .for_each(|copy| deployment.append(P, Lane::Replay, copy));
    deployment.run(1_000);
    let ids: Vec<_> = deployment
        .calls
        .iter()
        .map(|call| call.delivery.envelope.operation_id())
        .collect();
    assert_eq!(ids, [&ids[0]; 3].map(Bytes::clone));
}

fn content_ids() -> Deployment {
    let scope = "shop.orders".to_owned();
    let default_id = DefaultId::Content {
        scope,
        ignored: Vec::new(),
    };
    let policy = Policy {
        default_id,
        ..once(policy(&[1]))
    };
    Deployment::new(policy, 1)
}

#[test]
fn equal_records_share_a_content_id_but_not_a_case() {
    let mut deployment = content_ids();
    deployment.answers(status(500));
    for key in ["a", "b", "a"] {
        deployment.append(P, Lane::Source, record(0, key));
    }
    deployment.run(3_000);
    let ids = deployment.header_values(Target::DeadLetter, "operation-id");
    let cases = deployment.header_values(Target::DeadLetter, "case");
    let of_case: std::collections::BTreeMap<_, _> = cases.into_iter().zip(ids).collect();
    assert_eq!(of_case["orders/0/0#1"], of_case["orders/0/2#1"]);
    assert_ne!(of_case["orders/0/0#1"], of_case["orders/0/1#1"]);
    assert_eq!(deployment.calls.len(), 6);
    for call in &deployment.calls {
        let envelope = &call.delivery.envelope;
        let case = format!("{}#1", envelope.origin);
        assert_eq!(envelope.operation_id(), of_case[&case]);
    }
    let equal = deployment
        .worker
        .engine
        .assignment
        .dispatcher
        .take_call_counts()
        .equal_ids;
    let example = equal.example.unwrap().map(|origin| origin.offset.0);
    assert_eq!((equal.count, example), (1, [0, 2]));
}

#[test]
fn an_equal_id_is_counted_once_and_only_among_recent_records() {
    let mut deployment = content_ids();
    deployment.send(1);
    deployment.run(1_000);
    let first = Arc::clone(&deployment.calls[0].delivery.envelope);
    let dispatcher = &mut deployment.worker.engine.assignment.dispatcher;
    let mut read = |offset, id: i64| {
        let mut record = (*first).clone();
        record.origin.offset = Offset(offset);
        record.identity.event_id = Some(format!("c1-{id:056x}").into());
        dispatcher.count_equal_id(&record);
        dispatcher.take_call_counts().equal_ids.count
    };
    assert_eq!([1, 2, 1, 2].map(|offset| read(offset, 0)), [0, 1, 0, 0]);
    assert_eq!((3..9_000).map(|at| read(at, at)).sum::<u64>(), 0);
    assert_eq!(read(9_000, 0), 0);
}

#[test]
fn records_at_the_same_offset_get_different_unique_ids() {
    let first = record(0, "a");
    let ids = [
        ("shop.orders", first.clone()),
        ("shop.receipts", first.clone()),
        (
            "shop.orders",
            Record {
                timestamp: Timestamp::from_millis(WALL + 1),
                ..first.clone()
            },
        ),
        (
            "shop.orders",
            Record {
                value: Some(Bytes::from_static(b"pay 99")),
                ..first.clone()
            },
        ),
        (
            "shop.orders",
            Record {
                key: None,
                value: Some(Bytes::from_static(b"av")),
                ..first
            },
        ),
    ]
    .map(|(scope, record)| {
        let mut deployment = unique_ids(scope);
        deployment.append(P, Lane::Source, record);
        deployment.run(10)[0].delivery.envelope.operation_id()
    });
    assert_eq!(BTreeSet::from(ids).len(), 5);
}

#[test]
fn calls_are_counted_by_kind_until_they_are_taken() {
    let mut deployment = Deployment::new(once(policy(&[60])), 1);
    deployment.handler = Box::new(|delivery| {
        Some(if delivery.id.offset.0 < 3 {
            status(422)
        } else {
            done()
        })
    });
    deployment.send(5);
    deployment.run(100);
    let counts = deployment
        .worker
        .engine
        .assignment
        .dispatcher
        .take_call_counts();
    let kind = FailureKind {
        class: Class::Permanent,
        reason: Reason::Http(422),
        status: Some(422),
    };
    assert_eq!(
        (
            counts.succeeded,
            counts.failed.len(),
            counts.failed[&kind].count
        ),
        (2, 1, 3)
    );
    assert_eq!(
        deployment
            .worker
            .engine
            .assignment
            .dispatcher
            .take_call_counts(),
        CallCounts::default()
    );
}
