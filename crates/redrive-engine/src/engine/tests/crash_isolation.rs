//! Poison pills that crash the process.

use super::deployment::*;
use super::*;
use redrive_core::operator::control::Command;
use redrive_core::worker::isolation::{IsolationGrant, IsolationLock, IsolationRequest};

fn crashing(tasks: i32, kills: fn(&Delivery) -> bool) -> Deployment {
    let mut policy = once(policy(&[5]));
    policy.failure.crash_limit = Some(3);
    let mut deployment = Deployment::new(policy, tasks);
    deployment.handler = Box::new(move |delivery| (!kills(delivery)).then(done));
    deployment.send(40);
    deployment.restart();
    deployment
}

/// Harmless records, whose process was killed until their task is isolated.
fn isolated() -> Deployment {
    let mut deployment = crashing(2, |_| false);
    deployment.takes = 100;
    for _ in 0..3 {
        assert!(deployment.run(10).len() > 1);
        deployment.restart();
    }
    deployment
}

#[test]
fn only_the_record_that_crashes_the_process_is_dead_lettered() {
    let mut deployment = crashing(3, |delivery| {
        delivery.envelope.origin.to_string() == "orders/0/7"
    });
    deployment.run(10_000);
    assert_eq!(
        deployment.header_values(Target::DeadLetter, "case"),
        ["orders/0/7#1"]
    );
    assert_eq!(
        deployment.header_values(Target::DeadLetter, "reason"),
        ["lethal"]
    );
    assert_eq!(
        (deployment.to(Target::Output).len(), deployment.deaths),
        (119, 3 + 2)
    );
    assert!(
        deployment
            .marks
            .values()
            .all(|mark| mark.recovery == Default::default())
    );
}

/// Three tasks with the default limits, whose transactions take 10 ms.
fn with_defaults(order: CommitOrder) -> Deployment {
    let mut policy = once(policy(&[5]));
    policy.failure.crash_limit = Some(5);
    policy.flow.window = 256;
    policy.flow.batch = 5_000;
    policy.concurrency = Some(64);
    policy.commit_order = order;
    let mut deployment = Deployment::new(policy, 3);
    deployment.commit_takes = 10;
    deployment
}

/// Runs until every record has its fate, and returns the number of crashes.
fn crashes_until_found(mut deployment: Deployment, pill: i64) -> usize {
    deployment.handler = Box::new(move |delivery| {
        ((delivery.id.partition, delivery.id.offset) != (Partition(1), Offset(pill))).then(done)
    });
    deployment.run(200_000);
    assert_eq!(
        deployment.header_values(Target::DeadLetter, "case"),
        [format!("orders/1/{pill}#1")]
    );
    assert_eq!(deployment.to(Target::Output).len(), 2_999);
    deployment.deaths
}

#[test]
fn a_poison_pill_is_found_after_seven_crashes_wherever_it_is_in_a_backlog() {
    let mut crashes = Vec::new();
    for order in [CommitOrder::Key, CommitOrder::Partition] {
        for takes in [0, 1, 20] {
            for pill in [0, 100, 300, 900] {
                let mut deployment = with_defaults(order);
                deployment.takes = takes;
                deployment.send(1_000);
                deployment.restart();
                crashes.push(crashes_until_found(deployment, pill));
            }
        }
    }
    assert_eq!(crashes, [7; 24]);
}

#[test]
fn the_crash_of_a_process_that_had_caught_up_is_one_of_the_seven() {
    let crashes = [(0, 10), (0, 320), (0, 900), (1, 900), (20, 500)].map(|(takes, pill)| {
        let mut deployment = with_defaults(CommitOrder::Key);
        deployment.takes = takes;
        deployment.send(10);
        deployment.run(1_000);
        deployment.send(990);
        crashes_until_found(deployment, pill)
    });
    assert_eq!(crashes, [7; 5]);
}

#[test]
fn kills_that_follow_progress_isolate_nothing_and_a_longer_run_resets_the_count() {
    let mut deployment = with_defaults(CommitOrder::Key);
    deployment.takes = 1_000;
    deployment.send(1_500);
    for _ in 0..10 {
        deployment.restart();
        assert!(!deployment.status().is_isolated);
        deployment.run(3_500);
    }
    assert_eq!(deployment.marks[&P].recovery.starts, 4);
    deployment.run(12_000);
    assert_eq!(deployment.marks[&P].recovery.starts, 0);
    assert!(deployment.to(Target::Output).len() < 3_000);
}

#[test]
fn a_poison_pill_that_waits_for_its_schema_in_every_process_is_found() {
    let mut deployment = crashing(1, |_| false);
    let is_known = std::cell::Cell::new(false);
    deployment.handler = Box::new(move |delivery| match delivery.envelope.origin.offset.0 {
        7 if is_known.replace(!is_known.get()) => None,
        7 => Some(Outcome::Failed(failure(Cause::NoSchema))),
        _ => Some(done()),
    });
    deployment.run(60_000);
    assert_eq!(
        deployment.header_values(Target::DeadLetter, "reason"),
        ["lethal"]
    );
}

#[test]
fn many_poison_pills_are_found_one_after_another() {
    let mut deployment = crashing(2, |delivery| delivery.id.offset.0 % 10 == 0);
    deployment.run(10_000);
    assert!(
        deployment
            .header_values(Target::DeadLetter, "origin-offset")
            .iter()
            .all(|offset| offset.ends_with('0'))
    );
    assert_eq!(
        (
            deployment.to(Target::DeadLetter).len(),
            deployment.to(Target::Output).len()
        ),
        (8, 72)
    );
}

#[test]
fn two_poison_pills_behind_an_in_place_retry_do_not_mask_each_other() {
    let mut deployment = crashing(1, |_| false);
    deployment.policy.in_place.executions = 3;
    deployment.handler = Box::new(|delivery| match delivery.envelope.origin.offset.0 {
        0 => Some(status(500)),
        1 | 2 => None,
        _ => Some(done()),
    });
    deployment.run(60_000);
    assert_eq!(
        deployment.header_values(Target::DeadLetter, "reason"),
        ["lethal", "lethal", "exhausted"]
    );
}

#[test]
fn an_uncommitted_fate_is_not_progress() {
    let mut deployment = crashing(1, |delivery| delivery.id.offset == Offset(41));
    deployment.run(1_000);
    deployment.append(
        P,
        Lane::Source,
        Record {
            unnamed_headers: 1,
            ..record(0, "")
        },
    );
    deployment.send(1);
    deployment.run(1_000);
    assert_eq!(
        deployment.header_values(Target::DeadLetter, "reason"),
        ["bad-header-name", "lethal"]
    );
}

#[test]
fn progress_of_the_source_does_not_hide_a_poison_pill_in_a_tier() {
    let mut deployment = crashing(1, |_| false);
    deployment.worker.millis = 6_000;
    deployment.append(P, Lane::Tier(TierIndex(0)), waiting(999, 5_000));
    deployment.restart();
    deployment.run(0);
    let (of_tier, of_source): (Vec<_>, Vec<_>) = deployment
        .calls
        .iter()
        .map(|call| call.delivery.id)
        .partition(|id| id.lane != Lane::Source);
    deployment
        .worker
        .handle(Input::Handled(vec![(of_source[0], done())]));
    deployment.worker.wait(100);
    let commit = deployment.worker.end(TransactionResult::Committed);
    assert_eq!(
        deployment.worker.transactions,
        [],
        "nothing clears the count"
    );
    assert_eq!(
        (
            of_tier.len(),
            source_offset(&commit),
            commit.tasks[0].mark.recovery.starts
        ),
        (1, Offset(1), 1)
    );
}

#[test]
fn external_kills_dead_letter_no_suspect() {
    let mut deployment = isolated();
    for _ in 0..10 {
        assert_eq!(
            deployment.run(150).len(),
            2,
            "one at a time, over all tasks"
        );
        deployment.restart();
    }
    deployment.run(60_000);
    assert_eq!(deployment.to(Target::Output).len(), 80);
}

#[test]
fn starts_that_make_progress_or_have_nothing_to_do_do_not_reach_the_limit() {
    let mut deployment = crashing(1, |_| false);
    for _ in 0..10 {
        deployment.run(1);
        deployment.restart();
        assert!(!deployment.status().is_isolated);
    }
    assert_eq!(deployment.marks[&P].recovery.starts, 0);
}

#[test]
fn a_graceful_shutdown_clears_the_start_count_and_a_rebalance_keeps_it() {
    for (event, starts) in [
        (Input::Shutdown(Vec::new()), 0),
        (Input::Revoked(vec![P]), 3),
    ] {
        let mut deployment = isolated();
        deployment.run(10);
        deployment.worker.handle(event);
        deployment.run(1_000);
        assert_eq!(
            (
                deployment.marks[&P].recovery.starts,
                deployment.marks[&P].recovery.suspect
            ),
            (starts, None)
        );
    }
}

#[test]
fn isolation_waits_for_the_lock_and_releases_it_when_paused() {
    let mut deployment = isolated();
    deployment
        .worker
        .handle(Input::Isolation(IsolationGrant::Taken));
    assert_eq!(
        (
            deployment.run(1_000).len(),
            deployment.worker.engine.isolation_request()
        ),
        (
            0,
            IsolationRequest {
                wants: true,
                rests: true
            }
        )
    );
    deployment
        .worker
        .handle(Input::Isolation(IsolationGrant::Ours));
    deployment.ask(Command::Pause);
    deployment.run(1_000);
    assert_eq!(
        (
            deployment.worker.engine.isolation_request().wants,
            deployment.marks[&P].recovery.suspect
        ),
        (false, None)
    );
}

#[test]
fn the_lock_is_granted_once_every_other_worker_is_idle_or_has_stopped() {
    let mut lock = IsolationLock::default();
    let [one, two, three] = [1, 2, 3].map(WriterId);
    let stance = |wants, rests| IsolationRequest { wants, rests };
    assert_eq!(
        [two, three].map(|worker| lock.update(worker, stance(false, false))),
        [IsolationGrant::Shared; 2]
    );
    assert_eq!(lock.update(one, stance(true, false)), IsolationGrant::Taken);
    assert_eq!(lock.update(two, stance(true, true)), IsolationGrant::Taken);
    assert_eq!(lock.update(one, stance(true, true)), IsolationGrant::Taken);
    lock.remove_worker(three);
    assert_eq!(lock.update(one, stance(true, true)), IsolationGrant::Ours);
    assert_eq!(
        lock.update(one, stance(false, false)),
        IsolationGrant::Shared
    );
    assert_eq!(
        lock.update(two, stance(true, true)),
        IsolationGrant::Taken,
        "the first may call again"
    );
}

#[test]
fn one_kill_after_a_graceful_shutdown_does_not_reach_a_limit_of_two() {
    let mut policy = once(policy(&[5]));
    policy.failure.crash_limit = Some(2);
    let mut deployment = Deployment::new(policy, 1);
    deployment.takes = 100;
    deployment.send(1);
    deployment.run(1_000);
    deployment.worker.handle(Input::Shutdown(Vec::new()));
    deployment.run(1_000);
    deployment.send(40);
    for is_isolated in [false, false, true] {
        deployment.restart();
        assert_eq!(deployment.status().is_isolated, is_isolated);
        deployment.run(10);
    }
}
