//! A process that is killed in a specific situation loses, duplicates and reorders no record.

use std::collections::BTreeSet;

use crate::binary::Binary;
use crate::fixture::{KEYS, Plan, TestPipeline};
use crate::found::FetchedRecord;
use crate::group::{is_balanced, members, settled_members};
use crate::handler::now;
use crate::ledger::{Commit, Report, Role};
use crate::process::eventually;
use crate::readback::commits;
use crate::size;
use crate::watermarks::Watermarks;

/// Produces a load, calls `kill`, and drains with a new process. Repeats this according to the test
/// size, then audits the result.
fn killed(delay: &str, kill: impl Fn(&TestPipeline, Binary)) -> (TestPipeline, Report) {
    let scene = TestPipeline::set(delay);
    let watching = scene.watch();
    let mut process = scene.run(0);
    for _ in 0..size::repetitions() {
        scene.send(size::records(2_000), Plan::mixed);
        kill(&scene, process);
        scene.handler().release();
        process = scene.run(0);
        scene.drain();
    }
    assert_eq!(process.end().code(), Some(0));
    let report = scene.audit_watched(watching);
    assert!(report.is_clean() && report.balances(), "{report}");
    (scene, report)
}

#[test]
fn killed_while_calls_are_unanswered() {
    let (_, report) = killed("1s", |scene, process| {
        scene.next_commit();
        scene.handler().hold();
        scene.wait_under_load("calls are in flight", |scene| {
            scene.handler().unanswered() > 0
        });
        process.kill();
    });
    assert!(report.repeated > 0, "the unanswered calls are repeated");
}

#[test]
fn killed_with_an_open_transaction_whose_records_stay_invisible() {
    let (scene, _) = killed("1s", |scene, process| {
        let outputs = Watermarks::of(scene.kafka, scene.output());
        scene.freeze_within_a_transaction(&process, &outputs);
        process.kill();
        assert!(outputs.is_open(), "the transaction stays open");
    });
    let committed = scene.kafka.read(scene.output());
    let places: BTreeSet<_> = committed.iter().map(place).collect();
    let all = scene.kafka.read_uncommitted(scene.output());
    let aborted: Vec<&FetchedRecord> = all
        .iter()
        .filter(|found| !places.contains(&place(found)))
        .collect();
    assert!(!aborted.is_empty(), "some records were aborted");
    for found in aborted {
        let again = committed
            .iter()
            .filter(|other| other.value == found.value)
            .count();
        assert_eq!(again, 1, "{found:?} is committed exactly once");
    }
}

fn place(found: &FetchedRecord) -> (i32, i64) {
    (found.partition, found.offset)
}

#[test]
fn killed_right_after_a_commit() {
    killed("1s", |scene, process| {
        scene.next_commit();
        process.kill();
    });
}

#[test]
fn killed_while_records_wait_and_nothing_is_due() {
    killed("3s", |scene, process| {
        eventually(
            "the process is suspended with waiting records that are not due",
            || {
                scene.drain();
                scene.send(40, |_| Plan::FailsOnce);
                let mut due = Vec::new();
                eventually("all records are waiting or done", || {
                    due = waiting(scene);
                    due.len() == 40 || scene.is_drained()
                });
                process.freeze();
                let frozen = now();
                let held = !due.is_empty() && due.iter().all(|due| *due > frozen);
                if !held {
                    process.thaw();
                }
                held
            },
        );
        process.kill();
    });
}

/// The due times of the records that wait in the tier.
fn waiting(scene: &TestPipeline) -> Vec<i64> {
    let positions = committed(scene, Role::Tier(0), scene.tier(0));
    let passed = |found: &FetchedRecord| {
        positions
            .iter()
            .any(|commit| commit.partition == found.partition && found.offset < commit.offset)
    };
    let records = scene.kafka.read(scene.tier(0));
    records
        .iter()
        .filter(|found| !passed(found))
        .map(|found| found.number("redrive-due"))
        .collect()
}

fn committed(scene: &TestPipeline, role: Role, topic: &str) -> Vec<Commit> {
    commits(scene.kafka.bootstrap(), &scene.pipeline.group, topic, role)
        .expect("the group's offsets")
}

#[test]
fn killed_while_recovering_from_an_earlier_kill() {
    killed("1s", |scene, process| {
        scene.next_commit();
        scene.handler().hold();
        process.kill();
        let group = &scene.pipeline.group;
        let dead = members(scene.kafka, group);
        let next = scene.run(0);
        eventually("the new process has joined", || {
            settled_members(scene.kafka, group).is_some_and(|now| {
                !now.is_empty() && now.iter().all(|member| !dead.contains(member))
            })
        });
        // Without a handler response, the new process can commit only its start offsets, and only
        // after it has joined.
        let moved = || {
            let commits = committed(scene, Role::Source, scene.pipeline.source.as_str());
            commits
                .into_iter()
                .filter(|commit| commit.offset > 0)
                .collect::<Vec<_>>()
        };
        let before = moved();
        next.kill();
        assert_eq!(moved(), before);
    });
}

#[test]
fn sigterm_under_load_finishes_running_calls_and_leaves_the_group_immediately() {
    let scene = TestPipeline::with(|draft| draft.tiers(&["1s"]).without_adaptive_concurrency());
    let group = scene.pipeline.group.clone();
    let mut first = scene.run(0);
    scene.send(size::records(1_000), Plan::mixed);
    scene.drain();
    let firsts = members(scene.kafka, &group);
    assert_eq!(firsts.len(), 1);
    let second = scene.run(1);
    eventually("both workers have partitions", || {
        is_balanced(scene.kafka, &group, 2)
    });

    scene.handler().hold();
    scene.send(size::records(1_000), Plan::mixed);
    eventually("one record of each key is in flight", || {
        scene.handler().unanswered() == KEYS
    });
    first.terminate();
    scene.handler().release();
    assert_eq!(first.wait().code(), Some(0));
    let left = members(scene.kafka, &group);
    assert_eq!(left.len(), 1, "the process has left the group");
    assert!(!firsts.contains(&left[0]), "{left:?}");

    scene.drain();
    assert_eq!(second.end().code(), Some(0));
    let report = scene.audit();
    assert!(report.is_clean(), "{report}");
    // A record that completed behind one that was still queued at SIGTERM cannot be committed, so
    // it is handled again.
    assert!(
        report.repeated <= KEYS,
        "{} calls were repeated",
        report.repeated
    );
}
