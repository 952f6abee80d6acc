//! Concurrency, rate and shares.

use super::deployment::*;
use super::*;
use redrive_core::config::limits::{Fraction, Limits, PartitionCounts, Rate};

fn per_second(count: u32) -> Limits {
    Limits {
        rate: Some(Rate {
            count,
            per: Duration::from_secs(1),
        }),
        ..Policy::default().limits
    }
}

fn loaded(limits: Limits, tasks: i32) -> Deployment {
    let mut deployment = Deployment::new(
        Policy {
            limits,
            ..once(policy(&[5]))
        },
        tasks,
    );
    deployment.send(2_000);
    deployment
}

#[test]
fn a_worker_gets_the_share_of_the_rate_of_its_tasks_and_its_site() {
    let mut deployment = loaded(
        Limits {
            site_share: Fraction::new(0.5).unwrap(),
            ..per_second(400)
        },
        3,
    );
    deployment
        .worker
        .handle(Input::PartitionCounts(PartitionCounts {
            pipeline: 4,
            group: 10,
        }));
    let calls = deployment.run(10_001);
    assert_eq!(calls.len(), 600);
    assert_eq!(
        calls
            .iter()
            .filter(|call| call.delivery.id.partition == P)
            .count(),
        200,
        "tasks take turns"
    );
    deployment.worker.handle(Input::Revoked(vec![P]));
    assert_eq!(deployment.run(10_000).len(), 400);
}

#[test]
fn neither_idle_time_nor_restarts_add_to_the_rate() {
    let mut deployment = Deployment::new(
        Policy {
            limits: per_second(100),
            ..policy(&[5])
        },
        1,
    );
    deployment.run(600_000);
    deployment.send(2_000);
    for _ in 0..20 {
        deployment.run(500);
        deployment.restart();
    }
    assert!(
        (950..=1_050).contains(&deployment.calls.len()),
        "{}",
        deployment.calls.len()
    );
}

#[test]
fn a_new_rate_applies_at_once() {
    let mut deployment = loaded(per_second(1), 1);
    deployment
        .worker
        .handle(Input::Limits(Box::new(per_second(100))));
    assert_eq!(deployment.run(10_001).len(), 1_000);
    let told = deployment
        .worker
        .engine
        .worker_status(deployment.worker.now());
    assert_eq!(
        (told.rate, told.recent.new.round(), told.calls.retry),
        (Some(100.0), 100.0, 0)
    );
    deployment.worker.handle(Input::Limits(Box::default()));
    deployment.run(1_000);
    assert_eq!(deployment.status().completed, 2_000);
}

#[test]
fn overdue_retries_have_the_whole_rate_until_new_records_of_the_same_keys_want_their_share() {
    let mut policy = once(policy(&[5]));
    policy.limits.breaker = None;
    policy.flow.window = 256;
    let mut deployment = Deployment::new(policy, 2);
    deployment.answers(status(503));
    deployment.send(1_000);
    deployment.run(4_000);
    deployment.answers(done());
    deployment
        .worker
        .handle(Input::Limits(Box::new(per_second(90))));
    deployment.run(2_001);
    assert_eq!(deployment.run(5_000).len(), 450);
    deployment.send(1_000);
    let new = deployment
        .run(10_000)
        .iter()
        .filter(|call| call.delivery.attempt == 1)
        .count();
    assert!((695..=705).contains(&new), "70 : 20 of 900, not {new}");
}

#[test]
fn a_revocation_finishes_the_records_that_precede_a_called_one() {
    let mut deployment = Deployment::new(policy(&[5]), 1);
    deployment.takes = 100;
    (0..4).for_each(|_| deployment.append(P, Lane::Source, record(0, "hot")));
    deployment.send(50);
    deployment.run(150);
    deployment.restart_gracefully();
    assert!(deployment.worker.millis < 500);
    deployment.run(10_000);
    assert_eq!(deployment.calls.len(), 54);
}

#[test]
fn a_record_that_fails_during_a_revocation_is_retried_in_place() {
    let mut deployment = Deployment::new(policy(&[5]), 1);
    deployment.handler = Box::new(|delivery| {
        Some(if delivery.id.offset == Offset(0) {
            status(500)
        } else {
            done()
        })
    });
    deployment.send(5);
    deployment.run(0);
    deployment.restart_gracefully();
    assert_eq!(
        (
            deployment.to(TIER).len(),
            deployment.to(Target::Output).len()
        ),
        (1, 4)
    );
}

#[test]
fn a_revocation_starts_no_call_in_the_second_half_of_its_time() {
    let mut deployment = Deployment::new(in_partition_order(policy(&[5])), 1);
    deployment.takes = 1_000;
    (0..9).for_each(|_| deployment.append(P, Lane::Source, record(0, "hot")));
    deployment.send(1);
    deployment.run(0);
    deployment.worker.handle(Input::Revoked(vec![P]));
    assert_eq!(
        (
            deployment.run(3_000).len(),
            deployment.worker.engine.assignment.tasks.iter().count()
        ),
        (2, 0)
    );
}

#[test]
fn a_shutdown_under_backlog_starts_no_call_and_repeats_none() {
    let mut deployment = Deployment::new(
        Policy {
            concurrency: Some(3),
            ..once(policy(&[5]))
        },
        2,
    );
    deployment.takes = 100;
    deployment.send(50);
    assert_eq!(deployment.run(250).len(), 9);
    deployment.restart_gracefully();
    assert_eq!(deployment.to(Target::Output).len(), 9);
    assert_eq!(deployment.run(10_000).len(), 91);
}
