//! A panic in a handler is a bug, so the process exits with an error.

use redrive::Delivery;
use redrive_core::failure::outcome::Outcome;
use redrive_handler::{Handler, Handlers};

use crate::process::{Process, eventually};
use crate::program;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

struct PanicsAtOnce;

impl Handler for PanicsAtOnce {
    async fn handle(&self, _: Delivery) -> Outcome {
        panic!("a defect at the first poll");
    }
}

struct PanicsAfterYield;

impl Handler for PanicsAfterYield {
    async fn handle(&self, _: Delivery) -> Outcome {
        tokio::task::yield_now().await;
        panic!("a defect after a wait");
    }
}

struct Echo;

impl Handler for Echo {
    async fn handle(&self, delivery: Delivery) -> Outcome {
        Outcome::output(&delivery.envelope, delivery.envelope.value.clone())
    }
}

#[test]
fn a_handler_that_panics_on_the_workers_thread_ends_the_process() {
    ends_the_process(PanicsAtOnce, "a defect at the first poll");
}

#[test]
fn a_handler_that_panics_on_another_thread_ends_the_process() {
    ends_the_process(PanicsAfterYield, "a defect after a wait");
}

/// Runs this test again in a child process with `handler`, and checks how the child exits.
fn ends_the_process(handler: impl Handler, message: &str) {
    program::work_if_child(handler);
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 1).handler(program::HANDLER);
    let topology = draft.create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let output = pipeline.output().unwrap().as_str();
    kafka.produce(
        pipeline.source.as_str(),
        Some(0),
        &[(Some(b"key"), Some(b"value"))],
    );

    let (mut child, stderr) = program::start(&draft.text(kafka));
    let status = child.wait();
    let log = stderr.contents();
    assert!(!status.success(), "{log}");
    assert!(
        log.contains(message) && log.contains("a panic ends the process"),
        "{status}: {log}"
    );
    assert_eq!(
        kafka.read(output),
        [],
        "nothing is committed for the record"
    );

    let process = Process::start_with(&topology, "a", Handlers::new().with(program::HANDLER, Echo));
    eventually("a working handler gets the record", || {
        kafka.count(output) == 1
    });
    process.end().expect("a graceful shutdown");
}
