//! A Kafka client call that hangs is reported once, and processing resumes when it returns.

use std::fs;

use crate::fixture::{Plan, TestPipeline};
use crate::probe::Probes;
use crate::process::eventually;

const WARNING: &str = "a long-running transaction is blocking";

#[test]
fn a_hanging_commit_is_logged_once_and_shown_by_the_readiness_probe() {
    let probes = Probes::on_free_port();
    let scene = TestPipeline::with(|draft| {
        draft
            .tiers(&["300ms"])
            .workers("transaction-timeout", "\"2s\"")
            .listen(probes.address())
    });
    let folder = tempfile::tempdir().unwrap();
    let parked = folder.path().join("parked");
    // The first transaction hangs, so no earlier one can have been slow.
    let actions = format!("before-commit=park({})", parked.display());
    let (process, log) = scene.run_captured_with_fail_points(0, &actions);
    scene.send(200, Plan::mixed);
    eventually("the commit hangs", || parked.exists());
    let noted = "has had a transaction in progress for ";
    eventually("the readiness probe shows the hang", || {
        probes.responds_with("/ready", 200, noted)
    });
    eventually("the hang is logged", || log.contents().contains(WARNING));
    assert!(
        probes.responds_with("/live", 200, ""),
        "too early for a restart"
    );

    // The worker checks its transaction several times a second.
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert_eq!(
        log.contents().matches(WARNING).count(),
        1,
        "{}",
        log.contents()
    );
    fs::remove_file(&parked).unwrap();
    scene.drain();
    eventually("the readiness probe is clear", || {
        probes
            .ask("/ready")
            .is_some_and(|response| response.text == "ok\n")
    });
    scene.close([process]);
}

#[test]
fn shutdown_does_not_wait_forever_for_a_hanging_commit() {
    let scene = TestPipeline::with(|draft| {
        draft
            .tiers(&["300ms"])
            .drain("1s")
            .workers("transaction-timeout", "\"2s\"")
    });
    let folder = tempfile::tempdir().unwrap();
    let parked = folder.path().join("parked");
    let (process, log) = scene
        .run_captured_with_fail_points(0, &format!("before-commit:3=park({})", parked.display()));
    scene.send(200, Plan::mixed);
    eventually("the commit hangs", || parked.exists());
    assert_eq!(process.end().code(), Some(1), "{}", log.contents());
    assert!(
        log.contents().contains("did not return and was abandoned"),
        "{}",
        log.contents()
    );

    let next = scene.run(0);
    scene.drain();
    scene.close([next]);
}
