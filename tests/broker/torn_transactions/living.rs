//! A living worker or copier completes a torn transaction.

use redrive_core::record::position::Lane;

use super::outdated_coordinator::{Offsets, OutdatedCoordinator, Part, Response};
use super::{COPIER, CopierScene, Scene, WORKER};
use crate::binary::CapturedLog;
use crate::expired_offsets::committed_of;
use crate::failover::run_command;
use crate::fixture::{Plan, TestPipeline};
use crate::probe::Probes;
use crate::process::eventually;

fn assert_logged(log: &CapturedLog) {
    let log = log.contents();
    let is_warning =
        |line: &str| line.contains("WARN") && line.contains("repaired a torn transaction");
    assert!(log.lines().any(is_warning), "{log}");
}

/// Tears a transaction under a load with retries and dead letters.
fn assert_repaired(scene: &Scene, offsets: Offsets, parts: Vec<Part>, response: Response) {
    let coordinator = scene.intercept(WORKER, OutdatedCoordinator::default());
    coordinator.lock().tear(offsets, parts, response);
    let (process, log) = scene.test.run_captured(0);

    scene.load_until(
        || coordinator.lock().has_torn(),
        || scene.test.send(120, Plan::mixed),
    );

    scene.close(process);
    assert_logged(&log);
}

fn with_a_tier(order: &str) -> Scene {
    Scene::new(2, |draft| draft.tiers(&["300ms"]).order(order))
}

fn assert_outputs_are_repaired(offsets: Offsets) {
    let probes = Probes::on_free_port();
    let scene = Scene::new(2, |draft| draft.listen(probes.address()));
    let coordinator = scene.intercept(WORKER, OutdatedCoordinator::default());
    let parts = vec![Part::Split(scene.test.output().to_owned())];
    coordinator.lock().tear(offsets, parts, Response::Fenced);
    let (process, log) = scene.test.run_captured(0);

    scene.load_until(|| coordinator.lock().has_torn(), || scene.send_distinct());

    let counts_one = |line: &str| {
        line.starts_with("redrive_torn_transactions_total{")
            && line.contains("result=\"repaired\"")
            && line.ends_with(" 1")
    };
    eventually("the repair is counted", || {
        let metrics = probes.ask("/metrics");
        metrics.is_some_and(|metrics| metrics.text.lines().any(counts_one))
    });
    scene.close(process);
    assert_logged(&log);
}

#[test]
fn outputs_that_aborted_without_their_offsets_are_written_again() {
    assert_outputs_are_repaired(Offsets::Committed);
}

#[test]
fn outputs_that_committed_without_their_offsets_are_not_written_again() {
    assert_outputs_are_repaired(Offsets::Aborted);
}

mod full {
    use super::*;

    const PARK: &str = "while-retrying = 'park'";
    const STRICT: &str = "guard = 'strict'";

    fn state(test: &TestPipeline) -> String {
        test.pipeline.state.name.to_string()
    }

    #[test]
    fn a_commit_that_gets_no_response_until_its_timeout_is_repaired() {
        for offsets in [Offsets::Committed, Offsets::Aborted] {
            let scene = Scene::new(2, |draft| {
                draft
                    .tiers(&["300ms"])
                    .workers("transaction-timeout", "'3s'")
            });
            let parts = vec![Part::Split(scene.test.output().to_owned())];
            assert_repaired(&scene, offsets, parts, Response::None);
        }
    }

    fn assert_retry_copies_are_repaired(offsets: Offsets) {
        let scene = with_a_tier("guard = 'none'");
        let parts = vec![
            Part::Opposite(scene.test.tier(0).to_owned()),
            Part::Same(scene.test.output().to_owned()),
        ];
        assert_repaired(&scene, offsets, parts, Response::Fenced);
    }

    #[test]
    fn retry_copies_that_aborted_alone_are_written_again() {
        assert_retry_copies_are_repaired(Offsets::Committed);
    }

    #[test]
    fn retry_copies_that_committed_alone_are_not_written_again() {
        assert_retry_copies_are_repaired(Offsets::Aborted);
    }

    #[test]
    fn dead_letters_are_repaired_in_both_directions() {
        for offsets in [Offsets::Committed, Offsets::Aborted] {
            let scene = with_a_tier("");
            let parts = vec![Part::Opposite(scene.test.dlq().to_owned())];
            assert_repaired(&scene, offsets, parts, Response::Fenced);
        }
    }

    fn assert_parked_records_are_repaired(offsets: Offsets) {
        let scene = with_a_tier(PARK);
        let parts = vec![
            Part::Opposite(state(&scene.test)),
            Part::Opposite(scene.test.output().to_owned()),
            Part::Same(scene.test.tier(0).to_owned()),
        ];
        assert_repaired(&scene, offsets, parts, Response::Fenced);
    }

    #[test]
    fn under_park_state_and_outputs_that_aborted_are_written_again() {
        assert_parked_records_are_repaired(Offsets::Committed);
    }

    #[test]
    fn under_park_state_and_outputs_that_committed_are_not_written_again() {
        assert_parked_records_are_repaired(Offsets::Aborted);
    }

    /// The process that releases the held records.
    #[derive(Clone, Copy, PartialEq, Eq)]
    enum ReleasedBy {
        SameProcess,
        Successor,
    }

    /// The held records exceed `held-bytes`, so the worker reads them back by their offsets in the
    /// state topic.
    fn assert_held_records_are_read_back(order: &str, offsets: Offsets, by: ReleasedBy) {
        let order = format!("{order}\nheld-bytes = '1MiB'");
        let scene = Scene::new(1, |draft| draft.tiers(&["30m"]).order(&order));
        let test = &scene.test;
        let coordinator = scene.intercept(WORKER, OutdatedCoordinator::default());
        let (mut process, log) = test.run_captured(0);
        let hold_more = || {
            let large = |number| ("key", format!("succeeds {number:>10}").repeat(2_500));
            test.produce((test.sent()..).take(30).map(large));
            eventually("the records are held", || {
                committed_of(test.kafka, &test.pipeline, Lane::Source)
                    >= i64::try_from(test.sent()).unwrap()
            });
        };
        test.produce([("key", "fails once")]);
        hold_more();

        let parts = vec![Part::Opposite(state(test))];
        coordinator.lock().tear(offsets, parts, Response::Fenced);
        hold_more();
        hold_more();
        if by == ReleasedBy::Successor {
            assert_eq!(process.end().code(), Some(0));
            process = test.run(0);
        }
        // The request also applies after the command has stopped waiting for the response.
        run_command(&test.text, "pending expedite --all --yes", None);

        test.drain();
        assert_eq!(process.end().code(), Some(0));
        let outputs = test.outputs().into_iter().map(|output| output.value);
        let sent = test.kafka.read(test.source()).into_iter();
        assert!(outputs.eq(sent.map(|record| record.value)));
        assert_eq!(test.handler().starts().len(), test.sent() + 1);
        assert_logged(&log);
    }

    #[test]
    fn parked_records_that_aborted_alone_are_found_by_a_successor() {
        assert_held_records_are_read_back(PARK, Offsets::Committed, ReleasedBy::Successor);
    }

    #[test]
    fn records_of_a_strict_guard_that_aborted_alone_are_found_by_a_successor() {
        assert_held_records_are_read_back(STRICT, Offsets::Committed, ReleasedBy::Successor);
    }

    #[test]
    fn parked_records_are_read_back_after_a_repair_in_either_direction() {
        for offsets in [Offsets::Committed, Offsets::Aborted] {
            assert_held_records_are_read_back(PARK, offsets, ReleasedBy::SameProcess);
        }
    }

    #[test]
    fn records_of_a_strict_guard_are_read_back_after_a_repair_in_either_direction() {
        for offsets in [Offsets::Committed, Offsets::Aborted] {
            assert_held_records_are_read_back(STRICT, offsets, ReleasedBy::SameProcess);
        }
    }

    fn assert_copies_are_repaired(offsets: Offsets) {
        let copier = CopierScene::new();
        let test = &copier.scene.test;
        let coordinator = copier
            .scene
            .intercept(COPIER, OutdatedCoordinator::default());
        let parts = vec![Part::Split(test.source().to_owned())];
        coordinator.lock().tear(offsets, parts, Response::Fenced);
        let (process, log) = test.run_captured(0);

        copier.load_until(|| coordinator.lock().has_torn());

        copier.close(process);
        assert_logged(&log);
    }

    #[test]
    fn copies_that_aborted_without_their_offsets_are_copied_again() {
        assert_copies_are_repaired(Offsets::Committed);
    }

    #[test]
    fn copies_that_committed_without_their_offsets_are_not_copied_again() {
        assert_copies_are_repaired(Offsets::Aborted);
    }
}
