//! Of two running processes with the same instance number, exactly one reports the conflict and
//! exits. Nothing is lost or duplicated.

use crate::binary::{Binary, CapturedLog};
use crate::fixture::{Plan, TestPipeline};
use crate::process::eventually;
use crate::size;
use crate::topology::TopologyBuilder;

/// The state after one of the two processes has exited.
struct Conflict {
    scene: TestPipeline,
    /// Whether the process that started first is the one that exited.
    first_ended: bool,
    log: String,
    survivor: Binary,
}

/// Starts two processes with the same instance number and waits, under load, until one exits.
fn start_duplicates(kind: impl FnOnce(TopologyBuilder) -> TopologyBuilder) -> Conflict {
    let scene = TestPipeline::with(|draft| kind(draft.tiers(&["500ms"])));
    let (mut first, first_log) = scene.run_captured(0);
    scene.send(size::records(2_000), Plan::mixed);
    scene.wait_under_load("the first is settled", |scene| scene.transactions() > 12);
    let (mut second, second_log) = scene.run_captured(0);
    let mut ends = Vec::new();
    scene.wait_under_load("one of the two processes exits", |_| {
        ends = [(&mut first, true), (&mut second, false)]
            .into_iter()
            .filter_map(|(process, is_first)| Some((is_first, process.ended()?)))
            .collect();
        !ends.is_empty()
    });
    let &[(first_ended, status)] = ends.as_slice() else {
        panic!(
            "both exited: {} {}",
            first_log.contents(),
            second_log.contents()
        );
    };
    let (survivor, log): (Binary, CapturedLog) = if first_ended {
        (second, first_log)
    } else {
        (first, second_log)
    };
    assert_eq!(status.code(), Some(3), "{}", log.contents());
    Conflict {
        scene,
        first_ended,
        log: log.contents(),
        survivor,
    }
}

/// Asserts that the conflict was logged and that the survivor handles all records.
fn assert_survivor_continues(conflict: Conflict) {
    let Conflict {
        scene,
        mut survivor,
        log,
        ..
    } = conflict;
    assert!(log.contains("another process"), "{log}");
    assert!(
        log.contains("give each process an instance of its own"),
        "{log}"
    );
    scene.send(size::records(1_000), Plan::mixed);
    scene.drain();
    eventually("one process has all tasks", || scene.writers().len() == 1);
    assert_eq!(survivor.ended(), None, "the survivor is still running");
    scene.close([survivor]);
}

#[test]
fn the_later_of_two_dynamic_members_exits_and_the_other_continues() {
    for _ in 0..size::repetitions() {
        let conflict = start_duplicates(TopologyBuilder::dynamic);
        assert!(!conflict.first_ended, "{}", conflict.log);
        assert_survivor_continues(conflict);
    }
}

#[test]
fn the_earlier_of_two_static_members_exits_and_the_other_continues() {
    let conflict = start_duplicates(|draft| draft);
    assert!(conflict.first_ended, "{}", conflict.log);
    assert_survivor_continues(conflict);
}

#[test]
fn with_the_consumer_protocol_the_later_duplicate_exits() {
    let conflict = start_duplicates(|draft| draft.protocol("consumer"));
    assert!(!conflict.first_ended, "{}", conflict.log);
    assert_survivor_continues(conflict);
}

#[test]
fn with_the_consumer_protocol_the_later_static_duplicate_exits() {
    let conflict = start_duplicates(|draft| {
        // The later process gives up once a killed holder of its instance id would have expired.
        draft
            .protocol("consumer")
            .default_timeouts()
            .workers("static-membership", "true")
    });
    assert!(!conflict.first_ended, "{}", conflict.log);
    assert_survivor_continues(conflict);
}

#[test]
fn a_repeatedly_restarted_duplicate_never_stops_a_nearly_idle_first_process() {
    let scene = TestPipeline::with(|draft| draft.dynamic().tiers(&["500ms"]));
    let (mut first, log) = scene.run_captured(0);
    scene.wait_under_load("the first is settled", |scene| scene.transactions() > 12);
    scene.drain();
    for start in 1..=7 {
        let (mut later, later_log) = scene.run_captured(0);
        eventually("the later process exits", || {
            // Produce the next record only when the previous one has its fate.
            if scene.is_drained() {
                scene.send(1, |_| Plan::Succeeds);
            }
            assert_eq!(first.ended(), None, "start {start}: {}", log.contents());
            later.ended().is_some()
        });
        assert!(
            later_log.contents().contains("another process"),
            "{}",
            later_log.contents()
        );
    }
    scene.drain();
    scene.close([first]);
}
