//! A panic of a handler is a defect of it: the process ends with an error and never limps on.

use redrive_core::event::Delivery;
use redrive_core::outcome::Outcome;
use redrive_handler::{Handler, Handlers};

use crate::process::{Process, eventually};
use crate::program;
use crate::support::Kafka;
use crate::topology::Draft;

struct AtOnce;

impl Handler for AtOnce {
    async fn handle(&self, _: Delivery) -> Outcome {
        panic!("a defect at the first poll");
    }
}

struct Later;

impl Handler for Later {
    async fn handle(&self, _: Delivery) -> Outcome {
        tokio::task::yield_now().await;
        panic!("a defect after a wait");
    }
}

struct Sound;

impl Handler for Sound {
    async fn handle(&self, delivery: Delivery) -> Outcome {
        Outcome::output(&delivery.envelope, delivery.envelope.value.clone())
    }
}

#[test]
fn a_handler_that_panics_on_the_workers_thread_ends_the_process() {
    ends_the_process(AtOnce, "a defect at the first poll");
}

#[test]
fn a_handler_that_panics_on_another_thread_ends_the_process() {
    ends_the_process(Later, "a defect after a wait");
}

/// Runs this test once more in a process of its own, which works with that handler, and looks at how it ends.
fn ends_the_process(handler: impl Handler, words: &str) {
    program::work_if_child(handler);
    let kafka = Kafka::shared();
    let draft = Draft::new(kafka, 1).handler(program::HANDLER);
    let topology = draft.made(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let output = pipeline.output.as_ref().unwrap().as_str();
    kafka.produce(
        pipeline.source.as_str(),
        Some(0),
        &[(Some(b"key"), Some(b"value"))],
    );

    let (mut child, said) = program::start(&draft.text(kafka));
    let (status, log) = (child.wait(), said.said());
    assert!(!status.success(), "{log}");
    assert!(
        log.contains(words) && log.contains("a panic ends the process"),
        "{status}: {log}"
    );
    assert_eq!(kafka.read(output), [], "nothing is committed for it");

    let process = Process::start_with(
        &topology,
        "a",
        Handlers::new().with(program::HANDLER, Sound),
    );
    eventually("a sound handler gets the record", || {
        kafka.read(output).len() == 1
    });
    process.end().expect("a clean end");
}
