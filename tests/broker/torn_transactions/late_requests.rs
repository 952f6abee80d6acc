//! An EndTxn request that the client has repeated cannot end a later transaction.

use std::net::SocketAddr;

use redrive_testkit::wire::{END_TXN, PRODUCE, Request};

use super::late_end_txn::{Late, LateEndTxn};
use super::{COPIER, CopierScene, OPERATOR, Scene, WORKER, values};
use crate::binary::Binary;
use crate::failover::run_command;
use crate::fixture::TestPipeline;
use crate::process::eventually;
use crate::proxy::{Intercepting, Interceptor, Proxy, Verdict};
use crate::topology::TopologyBuilder;

fn assert_one_output_for_each_record(late: Late) {
    let scene = Scene::new(2, |draft| draft);
    scene.send_distinct();
    let process = scene.test.run(0);
    scene.test.await_outputs(1);

    let network = scene.intercept(WORKER, LateEndTxn::new(late));
    scene.load_until(|| network.lock().has_happened(), || scene.send_distinct());

    scene.close(process);
    assert!(network.lock().was_refused());
}

#[test]
fn a_late_abort_loses_no_output() {
    assert_one_output_for_each_record(Late::ForcedAbort);
}

#[test]
fn a_late_commit_duplicates_no_output() {
    assert_one_output_for_each_record(Late::Commit);
}

fn assert_one_copy_for_each_record(late: Late) {
    let copier = CopierScene::new();
    let network = copier.scene.intercept(COPIER, LateEndTxn::new(late));
    let process = copier.scene.test.run(0);

    copier.load_until(|| network.lock().has_happened());

    copier.close(process);
    assert!(network.lock().was_refused());
}

/// The copier checks its ACLs for a new topic with a transaction that it aborts.
#[test]
fn a_late_abort_of_the_copier_loses_no_copy() {
    assert_one_copy_for_each_record(Late::Abort);
}

#[test]
fn a_late_commit_of_the_copier_duplicates_no_copy() {
    assert_one_copy_for_each_record(Late::Commit);
}

/// Replays 20 dead letters through this network, and asserts that each gets one copy and one output.
fn assert_one_copy_for_each_dead_letter<T: Interceptor>(network: T) -> Intercepting<T> {
    let kafka = &Proxy::shared().kafka;
    let draft = TopologyBuilder::new(kafka, 1);
    let scene = Scene {
        test: TestPipeline::on(kafka, &draft),
    };
    let test = &scene.test;
    scene.send_distinct();
    let failing = test.changed(|draft| draft.fail("", None, "permanent"));
    let process = Binary::run(&failing, 0);
    eventually("the records are dead letters", || test.is_drained());
    assert_eq!(process.end().code(), Some(0));
    let process = test.run(0);

    let network = scene.intercept(OPERATOR, network);
    let replay = "dlq replay --all --ticket OPS-1 --yes";
    let topology = test.changed(TopologyBuilder::default_timeouts);
    let (code, report) = run_command(&topology, replay, None);

    let copies = kafka.read_stable(test.pipeline.replay.name.as_str());
    assert_eq!((code, copies.len()), (Some(0), test.sent()), "{report}");
    test.await_outputs(test.sent());
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(values(&test.outputs()).len(), test.outputs().len());
    network
}

#[test]
fn a_late_commit_of_a_replay_does_not_separate_its_copies_from_its_progress() {
    let network = assert_one_copy_for_each_dead_letter(LateEndTxn::new(Late::CommitBetweenRecords));
    assert!(network.lock().was_refused());
}

/// Delivers no record until a transaction is aborted.
#[derive(Debug, Default)]
struct LostRecords {
    has_aborted: bool,
}

impl Interceptor for LostRecords {
    fn on_request(&mut self, request: &mut Request, _: SocketAddr) -> Verdict {
        self.has_aborted |= request.api == END_TXN && request.is_abort();
        if request.api == PRODUCE && !self.has_aborted {
            return Verdict::Disconnect;
        }
        Verdict::Forward
    }
}

/// The abort raises the epoch, and so does the producer that replaces the spent one.
#[test]
fn a_replay_whose_records_have_timed_out_writes_them_again() {
    let network = assert_one_copy_for_each_dead_letter(LostRecords::default());
    assert!(network.lock().has_aborted);
}
