//! Clock skew between workers. No retry is early by more than the skew, and no record stalls, is
//! lost or is duplicated.

use std::collections::BTreeMap;

use crate::fixture::{Plan, TestPipeline};
use crate::group::is_balanced;
use crate::ledger::{Kind, Report};
use crate::process::eventually;
use crate::size;

const HOUR: i64 = 3_600_000;
/// The delay of the only tier, in milliseconds.
const DELAY: i64 = 1_000;

/// The shortest time between the starts of a first and a second attempt by the handler's clock, and
/// the number of retries. The delay starts when the first attempt fails, so it is slightly shorter.
fn shortest_wait(scene: &TestPipeline) -> (i64, usize) {
    let mut first: BTreeMap<String, i64> = BTreeMap::new();
    let mut waits = Vec::new();
    for start in scene.handler().starts() {
        match (start.attempt, first.get(&start.event_id)) {
            (1, _) => drop(first.insert(start.event_id, start.at)),
            (2, Some(before)) => waits.push(start.at - before),
            _ => {}
        }
    }
    (
        waits.iter().copied().min().expect("records waited"),
        waits.len(),
    )
}

/// Whether the audit is clean apart from early retries. The ledger reads the workers' skewed
/// timestamps, so a retry may look early.
fn is_clean_except_early(report: &Report) -> bool {
    report
        .findings
        .iter()
        .all(|finding| finding.kind == Kind::Early)
}

#[test]
fn retries_wait_their_delay_when_one_of_two_workers_is_an_hour_off() {
    for skew in [HOUR, -HOUR] {
        let scene = TestPipeline::set("1s");
        let accurate = scene.run(0);
        let skewed = scene.run_with_clock_skew(1, skew);
        eventually("both workers have partitions", || {
            is_balanced(scene.kafka, &scene.pipeline.group, 2)
        });
        scene.send(size::records(400), Plan::mixed);
        scene.drain();
        let (shortest, count) = shortest_wait(&scene);
        assert!(shortest >= DELAY, "{skew}: {shortest} ms");
        assert!(count >= 40, "{skew}: {count} waits");
        assert_eq!(accurate.end().code(), Some(0));
        assert_eq!(skewed.end().code(), Some(0));
        let report = scene.audit();
        assert!(is_clean_except_early(&report), "{skew}: {report}");
    }
}

#[test]
fn records_that_move_between_workers_an_hour_apart_neither_stall_nor_are_lost() {
    for skew in [HOUR, -HOUR] {
        let scene = TestPipeline::set("1s");
        let mut process = scene.run_with_clock_skew(0, skew);
        for next in [0, skew, 0] {
            scene.send(size::records(200), Plan::mixed);
            scene.next_commit();
            process.kill();
            process = scene.run_with_clock_skew(0, next);
        }
        scene.drain();
        assert_eq!(process.end().code(), Some(0));
        let report = scene.audit();
        assert!(is_clean_except_early(&report), "{skew}: {report}");
    }
}

#[test]
fn records_that_move_between_workers_are_early_by_at_most_the_skew() {
    const SKEW: i64 = 400;
    let scene = TestPipeline::set("1s");
    let mut process = scene.run(0);
    for next in [SKEW, 0, SKEW, 0] {
        scene.send(size::records(200), Plan::mixed);
        scene.next_commit();
        process.kill();
        process = scene.run_with_clock_skew(0, next);
    }
    scene.drain();
    let (shortest, _) = shortest_wait(&scene);
    assert!(shortest >= DELAY - SKEW, "{shortest} ms");
    assert_eq!(process.end().code(), Some(0));
    let report = scene.audit();
    assert!(is_clean_except_early(&report), "{report}");
}
