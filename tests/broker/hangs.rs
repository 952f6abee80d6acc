//! A call of the client that does not return: people are told, once, and the work goes on when it does.

use std::fs;

use crate::probe::Probes;
use crate::process::eventually;
use crate::scene::{Plan, Scene};

const TOLD: &str = "a long-running transaction is blocking";

#[test]
fn a_commit_that_does_not_return_is_told_once_and_noted_until_it_does() {
    let probes = Probes::somewhere();
    let mut scene = Scene::with(|draft| {
        draft
            .tiers(&["300ms"])
            .workers("transaction-timeout", "\"2s\"")
            .listen(probes.address())
    });
    let parked = std::env::temp_dir().join(format!("redrive-hangs-{}", std::process::id()));
    let orders = format!("before-commit:3=park({})", parked.display());
    let (process, words) = scene.run_heard_to(0, &orders);
    scene.send(200, Plan::mixed);
    eventually("the transactor stands", || parked.exists());
    let noted = "has had a transaction in progress for ";
    eventually("it is noted", || probes.says("/ready", 200, noted));
    eventually("it is told", || words.said().contains(TOLD));
    assert!(probes.says("/live", 200, ""), "too early for a restart");

    fs::remove_file(&parked).unwrap();
    scene.drain();
    eventually("nothing is noted", || {
        probes.ask("/ready").is_some_and(|said| said.text == "ok\n")
    });
    assert_eq!(words.said().matches(TOLD).count(), 1, "{}", words.said());
    assert_eq!(process.end().code(), Some(0));
    let report = scene.audit();
    assert!(report.is_clean(), "{report}");
}

#[test]
fn a_process_that_is_told_to_end_does_not_wait_for_ever_for_such_a_call() {
    let mut scene = Scene::with(|draft| {
        draft
            .tiers(&["300ms"])
            .drain("1s")
            .workers("transaction-timeout", "\"2s\"")
    });
    let folder = tempfile::tempdir().unwrap();
    let parked = folder.path().join("parked");
    let (process, words) =
        scene.run_heard_to(0, &format!("before-commit:3=park({})", parked.display()));
    scene.send(200, Plan::mixed);
    eventually("the transactor stands", || parked.exists());
    assert_eq!(process.end().code(), Some(1), "{}", words.said());
    assert!(
        words.said().contains("did not return and was abandoned"),
        "{}",
        words.said()
    );

    let next = scene.run(0);
    scene.drain();
    assert_eq!(next.end().code(), Some(0));
    let report = scene.audit();
    assert!(report.is_clean(), "{report}");
}
