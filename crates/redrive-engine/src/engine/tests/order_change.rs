//! A task starts with other order settings than its last owner, while retries and held records wait.

use super::cases::{refusal, request};
use super::deployment::{Deployment, TIER};
use super::guard_fixture::{latest, latest_parked, versioned};
use super::*;
use redrive_core::config::jobs::JobLimits;
use redrive_core::config::policy::{Latest, OrderKey, OrderMode, VersionSource};
use redrive_core::config::sources::{Sources, TopicList};
use redrive_core::operator::control::Command;
use redrive_core::record::HeaderName;
use redrive_core::record::decoded::{Decoded, Found};
use redrive_core::record::headers::job::JobLocation;
use redrive_core::retry::job::JobStatus;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const NONE: [i64; 0] = [];

/// Each record's value has the number of its attempts that fail.
fn deployed(mut policy: Policy, mode: OrderMode) -> Deployment {
    policy.limits.breaker = None;
    policy.due = Some(HeaderName::from_static("deliver-at"));
    let mut deployment = Deployment::new(once(policy), 1);
    deployment.has_state_topic = true;
    deployment.handler = Box::new(|delivery| {
        let value = delivery.envelope.value.as_deref().unwrap();
        Some(match value {
            [b'1', b'!'] if delivery.attempt > 1 => fails(Class::Permanent),
            [failures, ..] if delivery.attempt <= u32::from(failures - b'0') => {
                fails(Class::Transient)
            }
            _ => done(),
        })
    });
    switch(&mut deployment, mode);
    deployment
}

/// It has one tier of an hour.
fn unordered() -> Deployment {
    deployed(policy(&[3_600]), OrderMode::None)
}

fn switch(deployment: &mut Deployment, mode: OrderMode) {
    deployment.policy.order.mode = mode;
    deployment.restart();
}

fn keyed(key: &str, value: &'static str) -> Record {
    Record {
        value: Some(value.into()),
        ..record(0, key)
    }
}

fn send(deployment: &mut Deployment, records: &[(&str, &'static str)]) {
    for (key, value) in records {
        deployment.append(P, Lane::Source, keyed(key, value));
    }
}

fn send_delayed(deployment: &mut Deployment, key: &str, delay: u64) {
    let due = deployment
        .worker
        .now()
        .wall
        .plus(Duration::from_millis(delay));
    let mut record = keyed(key, "0");
    record.headers.push(Header {
        name: HeaderName::from_static("deliver-at"),
        value: Some(due.as_millis().to_string().into()),
    });
    deployment.append(P, Lane::Source, record);
}

/// The source offsets of the calls in this time.
fn run(deployment: &mut Deployment, millis: u64) -> Vec<i64> {
    let calls = deployment.run(millis).into_iter();
    calls
        .map(|call| call.delivery.envelope.origin.offset.0)
        .collect()
}

fn assert_nothing_is_left(deployment: &Deployment) {
    let keys = deployment.keys(P);
    assert_eq!(
        (keys.held.len(), keys.blockers.len(), keys.stops.len()),
        (0, 0, 0)
    );
    assert_eq!(deployment.marks[&P].deferred, None);
    assert!(!deployment.marks[&P].has_unordered_retries);
}

fn by_offset(rules: Latest) -> OrderMode {
    OrderMode::Latest(Latest {
        version: VersionSource::Offset,
        ..rules
    })
}

#[test]
fn only_the_key_of_an_earlier_retry_waits_and_the_retry_keeps_its_place_and_its_time() {
    for mode in [
        OrderMode::Key,
        OrderMode::Strict,
        by_offset(latest_parked()),
    ] {
        let mut deployment = unordered();
        send(&mut deployment, &[("a", "1")]);
        deployment.run(20 * MINUTE);
        send(&mut deployment, &[("a", "0"), ("b", "0")]);
        switch(&mut deployment, mode);
        assert_eq!(run(&mut deployment, 1_000), [2]);
        assert_eq!(run(&mut deployment, 40 * MINUTE - 1_000), NONE);
        assert_eq!(run(&mut deployment, 1_000), [0, 1]);
        assert_eq!(deployment.to(TIER).len(), 1);
        assert_nothing_is_left(&deployment);
    }
}

#[test]
fn a_crash_after_any_commit_of_the_scan_leaves_each_key_behind_its_retry() {
    let keys: Vec<_> = (0..20).map(|key| key.to_string()).collect();
    for commits in 1..6 {
        let mut deployment = unordered();
        keys.iter()
            .for_each(|key| send(&mut deployment, &[(key, "1")]));
        deployment.run(MINUTE);
        keys.iter()
            .for_each(|key| send(&mut deployment, &[(key, "0")]));
        deployment.dies_after_commits = Some(commits);
        switch(&mut deployment, OrderMode::Key);
        assert_eq!(run(&mut deployment, 58 * MINUTE), NONE, "{commits}");
        let calls = run(&mut deployment, 2 * MINUTE);
        for retry in 0..20 {
            let of_key = calls.iter().filter(|offset| *offset % 20 == retry);
            assert_eq!(Vec::from_iter(of_key.copied()), [retry, retry + 20]);
        }
        assert_nothing_is_left(&deployment);
    }
}

#[test]
fn the_retries_of_one_key_run_in_source_order_and_none_waits_for_a_later_one() {
    for mode in [OrderMode::Key, OrderMode::Strict] {
        let mut deployment = deployed(policy(&[60, 3_600]), OrderMode::None);
        send(&mut deployment, &[("a", "2")]);
        deployment.run(10 * MINUTE);
        send(&mut deployment, &[("a", "2")]);
        deployment.run(10 * MINUTE);
        send(&mut deployment, &[("a", "1")]);
        deployment.run(1_000);
        send(&mut deployment, &[("a", "0")]);
        switch(&mut deployment, mode);
        assert_eq!(run(&mut deployment, 40 * MINUTE), NONE);
        deployment.restart();
        assert_eq!(run(&mut deployment, 5 * MINUTE), [0]);
        assert_eq!(run(&mut deployment, 10 * MINUTE), [1, 2, 3]);
        assert_nothing_is_left(&deployment);
    }
}

#[test]
fn a_key_with_too_many_retries_to_list_has_a_small_entry_and_keeps_its_order() {
    let mut deployment = unordered();
    send(&mut deployment, &[("a", "1"); 200]);
    deployment.run(MINUTE);
    send(&mut deployment, &[("a", "0")]);
    switch(&mut deployment, OrderMode::Key);
    assert_eq!(run(&mut deployment, MINUTE), NONE);
    let entries = deployment.to(Target::State).into_iter();
    let sizes = entries.filter_map(|entry| entry.value.as_ref().map(Bytes::len));
    assert!(sizes.max() < Some(2_000));
    deployment.restart();
    assert_eq!(run(&mut deployment, HOUR), Vec::from_iter(0..=200));
    assert_nothing_is_left(&deployment);
}

#[test]
fn a_key_continues_when_its_unlisted_retries_are_lost() {
    let mut deployment = unordered();
    send(&mut deployment, &[("a", "1"); 50]);
    deployment.run(MINUTE);
    send(&mut deployment, &[("a", "0")]);
    switch(&mut deployment, OrderMode::Key);
    deployment.run(MINUTE);
    let tier = (P, Lane::Tier(TierIndex(0)));
    deployment.offsets.insert(tier, Offset(50));
    deployment.restart();
    assert_eq!(run(&mut deployment, MINUTE), [50]);
    assert_nothing_is_left(&deployment);
}

#[test]
fn under_strict_an_earlier_retry_is_held_behind_the_dead_letter_of_an_older_one() {
    let mut deployment = unordered();
    send(&mut deployment, &[("a", "1!"), ("a", "1")]);
    deployment.run(MINUTE);
    switch(&mut deployment, OrderMode::Strict);
    assert_eq!(run(&mut deployment, 3 * HOUR), [0]);
    let keys = deployment.keys(P);
    assert_eq!(
        (keys.stops.len(), keys.held.len(), keys.blockers.len()),
        (1, 1, 0)
    );
}

#[test]
fn a_delayed_record_blocks_its_key_only_while_the_order_is_strict() {
    let mut deployment = unordered();
    send_delayed(&mut deployment, "a", 2 * HOUR);
    deployment.run(MINUTE);
    send(&mut deployment, &[("a", "0")]);
    switch(&mut deployment, OrderMode::Key);
    assert_eq!(run(&mut deployment, MINUTE), [1]);
    send(&mut deployment, &[("a", "0")]);
    switch(&mut deployment, OrderMode::Strict);
    assert_eq!(run(&mut deployment, MINUTE), NONE);
    switch(&mut deployment, OrderMode::Key);
    assert_eq!(run(&mut deployment, MINUTE), [2]);
    assert_eq!(run(&mut deployment, 3 * HOUR), [0]);
}

#[test]
fn a_retry_that_has_finished_under_a_release_without_order_blocks_and_stops_nothing() {
    for mode in [OrderMode::Key, OrderMode::Strict] {
        let mut deployment = deployed(policy(&[3_600]), mode.clone());
        send(&mut deployment, &[("a", "1")]);
        deployment.run(MINUTE);
        // Like 0.5.0, this owner leaves the blockers as they are.
        deployment.has_state_topic = false;
        switch(&mut deployment, OrderMode::None);
        send(&mut deployment, &[("b", "1")]);
        assert_eq!(run(&mut deployment, HOUR - 1_000), [1, 0]);
        deployment.has_state_topic = true;
        send(&mut deployment, &[("a", "0"), ("b", "0")]);
        switch(&mut deployment, mode);
        assert_eq!(run(&mut deployment, 500), [2]);
        assert_eq!(run(&mut deployment, HOUR), [1, 3]);
        assert!(deployment.to(Target::DeadLetter).is_empty());
        assert_nothing_is_left(&deployment);
    }
}

#[test]
fn a_retry_that_was_expedited_or_cancelled_does_not_block_its_key_from_its_tier() {
    let lane = || "retry.1h".to_owned();
    let mut deployment = unordered();
    send(&mut deployment, &[("a", "1"), ("b", "1"), ("c", "1")]);
    deployment.run(MINUTE);
    let cancel = Command::Cancel {
        lane: lane(),
        offset: Offset(1),
    };
    assert_eq!(refusal(&mut deployment, "ada", cancel), None);
    // The process dies with the copy of the expedited retry unread.
    deployment.dies_after_commits = Some(1);
    deployment.policy.order.mode = OrderMode::Strict;
    let expedite = Command::Expedite {
        lane: lane(),
        offset: Offset(2),
    };
    deployment.append(P, Lane::Control, request(0, "ada", expedite));
    deployment.takes = 1_000;
    deployment.run(1_500);
    assert_eq!(deployment.deaths, 1);
    send(&mut deployment, &[("c", "0")]);
    assert_eq!(run(&mut deployment, MINUTE), [2, 3]);
    send(&mut deployment, &[("a", "0"), ("b", "0")]);
    assert_eq!(run(&mut deployment, MINUTE), [5]);
    assert_eq!(run(&mut deployment, 3 * HOUR), [0, 4]);
    assert_nothing_is_left(&deployment);
}

#[test]
fn a_stored_retry_precedes_a_later_one_in_a_tier() {
    let with_tenants = Policy {
        tenants: Some(Arc::default()),
        ..policy(&[3_600])
    };
    let mut deployment = deployed(with_tenants, OrderMode::None);
    send(&mut deployment, &[("a", "1")]);
    deployment.run(30 * MINUTE);
    send(&mut deployment, &[("a", "1")]);
    deployment.run(MINUTE);
    let task = deployment
        .worker
        .engine
        .assignment
        .tasks
        .get_mut(P)
        .unwrap();
    assert!(task.deferral.pause(Default::default()));
    assert_eq!(run(&mut deployment, 30 * MINUTE), NONE);
    assert!(deployment.marks[&P].deferred.is_some());
    deployment.policy.tenants = None;
    switch(&mut deployment, OrderMode::Key);
    assert_eq!(run(&mut deployment, MINUTE), [0]);
    assert_eq!(run(&mut deployment, HOUR), [1]);
    assert_nothing_is_left(&deployment);
}

#[test]
fn open_jobs_of_one_key_are_all_polled_before_its_next_record_starts() {
    let with_jobs = Policy {
        jobs: Some(JobLimits { max_open: 4 }),
        ..policy(&[60])
    };
    let running = || JobStatus::Running {
        location: JobLocation::new("/jobs/1").unwrap(),
        retry_after: None,
    };
    let mut deployment = deployed(with_jobs, OrderMode::None);
    deployment.jobs = Box::new(move |_, _| running());
    send(&mut deployment, &[("a", "0"), ("a", "0")]);
    deployment.run(1_000);
    send(&mut deployment, &[("a", "0")]);
    switch(&mut deployment, OrderMode::Key);
    assert_eq!(run(&mut deployment, MINUTE + 10_000), [0, 1]);
    deployment.jobs = Box::new(|_, _| done().into());
    assert_eq!(run(&mut deployment, MINUTE), [0, 1, 2]);
    assert_nothing_is_left(&deployment);
}

#[test]
fn with_sources_a_retry_blocks_only_the_key_of_its_own_topic() {
    let with_sources = Policy {
        sources: Some(Sources::new(TopicList::default(), "g").into()),
        ..policy(&[3_600])
    };
    let mut deployment = deployed(with_sources, OrderMode::None);
    let send = |deployment: &mut Deployment, origin, value| {
        let copy = super::sources::copy(origin, keyed("a", value), None);
        deployment.append(P, Lane::Source, copy);
    };
    send(&mut deployment, "items/0/7", "1");
    deployment.run(MINUTE);
    send(&mut deployment, "items/0/8", "0");
    send(&mut deployment, "users/0/9", "0");
    switch(&mut deployment, OrderMode::Key);
    assert_eq!(run(&mut deployment, MINUTE), [9]);
    assert_eq!(run(&mut deployment, HOUR), [7, 8]);
}

#[test]
fn an_earlier_retry_blocks_the_order_key_in_its_value() {
    let mut deployment = unordered();
    deployment.codec = |record| {
        let id = record.value.as_ref().map(|value| value.slice(1..));
        record.decoded = Some(Box::new(Ok(Decoded {
            order_key: id.map(Found::Text),
            ..Decoded::default()
        })));
    };
    send(&mut deployment, &[("a", "1x")]);
    deployment.run(MINUTE);
    send(&mut deployment, &[("b", "0x"), ("a", "0y")]);
    deployment.policy.order.key = OrderKey::Value("/id".parse().unwrap());
    switch(&mut deployment, OrderMode::Key);
    assert_eq!(run(&mut deployment, MINUTE), [2]);
    assert_eq!(run(&mut deployment, HOUR), [0, 1]);
    assert_nothing_is_left(&deployment);
}

#[test]
fn under_the_offset_guard_an_earlier_retry_is_stale_only_after_a_later_record() {
    let mut deployment = unordered();
    send(&mut deployment, &[("a", "1"), ("b", "1")]);
    deployment.run(MINUTE);
    send(&mut deployment, &[("a", "0")]);
    switch(&mut deployment, by_offset(latest()));
    assert_eq!(run(&mut deployment, MINUTE), [2]);
    deployment.restart();
    assert_eq!(run(&mut deployment, HOUR), [1]);
}

#[test]
fn an_order_that_holds_nothing_handles_the_held_records_in_order_after_a_crash_at_any_commit() {
    let modes = [
        OrderMode::None,
        OrderMode::Latest(latest()),
        by_offset(latest()),
    ];
    for (mode, commits) in modes
        .iter()
        .flat_map(|mode| (1..5).map(move |commits| (mode, commits)))
    {
        let mut deployment = deployed(policy(&[3_600]), OrderMode::Key);
        for (version, value) in (0..).zip(["1", "0", "0"]) {
            deployment.append(P, Lane::Source, versioned(0, version, Some(value)));
        }
        assert_eq!(run(&mut deployment, MINUTE), [0]);
        deployment.append(P, Lane::Source, versioned(0, 3, Some("0")));
        deployment.dies_after_commits = Some(commits);
        switch(&mut deployment, mode.clone());
        let mut calls = run(&mut deployment, MINUTE);
        // A call that the crash has interrupted is repeated.
        calls.dedup();
        assert_eq!(calls, [1, 2, 3], "{mode:?} {commits}");
        assert_eq!(deployment.marks[&P].lost, None);
        assert_nothing_is_left(&deployment);
    }
}

#[test]
fn strict_takes_over_the_held_records_of_the_default_order() {
    let mut deployment = deployed(policy(&[3_600]), OrderMode::Key);
    send(&mut deployment, &[("a", "1"), ("a", "0")]);
    deployment.run(MINUTE);
    switch(&mut deployment, OrderMode::Strict);
    assert_eq!(run(&mut deployment, 58 * MINUTE), NONE);
    assert_eq!(run(&mut deployment, 2 * MINUTE), [0, 1]);
    assert_nothing_is_left(&deployment);
}
