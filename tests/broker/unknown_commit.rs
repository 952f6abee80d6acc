//! Recovery of a transaction whose outcome is unknown. A committed one is not repeated, and an
//! uncommitted one is written again.

use std::path::PathBuf;

use tempfile::TempDir;

use crate::binary::Binary;
use crate::fail_point_switch::FailPointSwitch;
use crate::fixture::{Plan, TestPipeline};
use crate::ledger::Report;
use crate::process::eventually;
use crate::proxy::{Fault, FaultGuard, Proxy};
use crate::topology::TopologyBuilder;
use crate::transaction_log::{aborts, await_abort};

/// Enough records for several transactions.
const LOAD: usize = 400;

/// A pipeline whose clients reach the broker through the proxy. An unanswered commit is in doubt
/// after twice the timeout.
fn scene() -> (&'static Proxy, TestPipeline) {
    let proxy = Proxy::shared();
    let add = |draft: TopologyBuilder| {
        draft
            .without_crash_limit()
            .tiers(&["300ms"])
            .workers("transaction-timeout", "\"2s\"")
    };
    (proxy, TestPipeline::with_broker(&proxy.kafka, add))
}

/// A file that a parked thread creates. The thread waits until the file is deleted.
struct Park {
    _folder: TempDir,
    file: PathBuf,
}

impl Park {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("parked");
        Self {
            _folder: folder,
            file,
        }
    }

    /// The fail-point action that parks a thread at `point`.
    fn at(&self, point: &str) -> String {
        format!("{point}=park({})", self.file.display())
    }

    fn wait(&self) {
        eventually("the thread is parked", || self.file.exists());
    }

    fn wait_under_load(&self, scene: &TestPipeline) {
        scene.wait_under_load("the thread is parked", |_| self.file.exists());
    }

    fn resume(&self) {
        std::fs::remove_file(&self.file).expect("resume the thread");
    }
}

/// Starts a process under load and injects the fault into its EndTxn requests. Retries are affected
/// too: the client resends the request after each transaction timeout without a response.
fn faulted(
    scene: &TestPipeline,
    proxy: &Proxy,
    fault: Fault,
    actions: &str,
) -> (Binary, FaultGuard) {
    let mut process = scene.run_with_fail_points(0, actions);
    scene.send(LOAD, Plan::mixed);
    scene.next_commit_of(&mut process);
    let faulted = proxy.fault(&scene.pipeline.group, fault);
    scene.wait_under_load("an EndTxn request hits the fault", |_| faulted.hits() > 0);
    (process, faulted)
}

fn drained(scene: &TestPipeline, process: Binary) -> Report {
    scene.drain();
    assert_eq!(process.end().code(), Some(0));
    let report = scene.audit();
    assert!(report.is_clean(), "{report}");
    report
}

/// Injects the fault until the outcome has been read from the offset metadata. Asserts that no
/// handler call is repeated.
fn resolve_from_offset_metadata(fault: Fault) {
    let (proxy, scene) = scene();
    let park = Park::new();
    let switch = FailPointSwitch::new();
    let actions = switch.rule(&park.at("after-marks"));
    let (process, faulted) = faulted(&scene, proxy, fault, &actions);
    switch.enable();
    park.wait_under_load(&scene);
    drop(faulted);
    park.resume();
    let report = drained(&scene, process);
    assert_eq!(report.repeated, 0, "no handler call is repeated");
}

#[test]
fn a_commit_whose_response_is_lost_is_detected_and_not_repeated() {
    resolve_from_offset_metadata(Fault::LoseAnswer);
}

#[test]
fn a_commit_whose_request_is_lost_is_retried_without_new_handler_calls() {
    resolve_from_offset_metadata(Fault::LoseRequest);
}

#[test]
fn a_coordinator_that_answers_late_is_waited_for() {
    let proxy = Proxy::shared();
    // The commit must not become in doubt within a single commit call.
    let scene = TestPipeline::with_broker(&proxy.kafka, |draft| {
        draft
            .tiers(&["300ms"])
            .workers("transaction-timeout", "\"5s\"")
    });
    let park = Park::new();
    let committed = Park::new();
    let after_fault = FailPointSwitch::new();
    let during_commit = FailPointSwitch::new();
    let actions = [
        after_fault.rule(&park.at("unanswered")),
        during_commit.rule("in-doubt=panic"),
        during_commit.rule(&committed.at("after-commit")),
    ]
    .join(",");
    let (process, faulted) = faulted(&scene, proxy, Fault::HoldAnswer, &actions);
    after_fault.enable();
    park.wait_under_load(&scene);
    during_commit.enable();
    drop(faulted);
    park.resume();
    committed.wait();
    drop(during_commit);
    committed.resume();
    let report = drained(&scene, process);
    assert_eq!(report.repeated, 0, "no handler call is repeated");
}

#[test]
fn a_kill_during_an_unanswered_commit_loses_and_duplicates_nothing() {
    let (proxy, scene) = scene();
    for fault in [Fault::LoseAnswer, Fault::LoseRequest] {
        let (process, faulted) = faulted(&scene, proxy, fault, "");
        process.kill();

        drop(faulted);
    }
    let process = scene.run(0);
    drained(&scene, process);
}

#[test]
fn a_first_commit_that_times_out_is_retried_and_triggers_no_disabled_fail_point() {
    let (_, scene) = scene();
    let commit = Park::new();
    let in_doubt = Park::new();
    let switch = FailPointSwitch::new();
    let actions = [
        commit.at("before-commit"),
        in_doubt.at("in-doubt"),
        switch.rule("in-doubt=kill"),
    ];
    let mut process = scene.run_with_fail_points(0, &actions.join(","));
    scene.send(LOAD, Plan::mixed);
    commit.wait();
    await_abort(&scene, 0);
    commit.resume();
    in_doubt.wait();
    in_doubt.resume();
    scene.next_commit_of(&mut process);
    drained(&scene, process);
}

#[test]
fn timed_out_transactions_are_retried_and_not_mistaken_for_a_duplicate_instance() {
    let (_, scene) = scene();
    // An earlier process commits the starts of the tasks, so that the transactions that time out
    // contain handled records.
    let first = scene.run(0);
    scene.send(LOAD, |_| Plan::Succeeds);
    drained(&scene, first);
    let mut aborted = aborts(&scene);

    // Fencing indicates a duplicate instance only if it comes before the timeout. The last
    // transaction has also sent its offsets.
    let points = [
        "before-offsets:2",
        "before-offsets:3",
        "before-offsets:4",
        "after-offsets:2",
    ];
    let parks = points.map(|point| (point, Park::new()));
    let actions: Vec<String> = parks.iter().map(|(point, park)| park.at(point)).collect();
    let process = scene.run_with_fail_points(0, &actions.join(","));
    scene.send(LOAD, Plan::mixed);
    for (_, park) in &parks {
        park.wait();
        aborted = await_abort(&scene, aborted);
        park.resume();
    }
    let report = drained(&scene, process);
    assert_eq!(report.repeated, 0, "no handler call is repeated");
}
