//! `redrive::run_async` inside a caller's tokio runtime.

use redrive::{Bytes, Delivery, Handler, Handlers, Outcome, Shutdown};
use tokio::runtime::Builder;
use tokio::task::spawn_blocking;

use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

struct Receipt;

impl Handler for Receipt {
    async fn handle(&self, delivery: Delivery) -> Outcome {
        Outcome::output(&delivery.envelope, Some(Bytes::from_static(b"receipt")))
    }
}

#[test]
fn run_async_handles_a_record_and_drains_on_a_current_thread_runtime() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 1).handler("receipt");
    let topology = draft.create(kafka);
    let output = draft.output_topic();
    kafka.produce(
        &draft.source_topic(),
        Some(0),
        &[(Some(b"key"), Some(b"order"))],
    );

    let runtime = Builder::new_current_thread().build().unwrap();
    let result = runtime.block_on(async {
        let handlers = Handlers::new().with("receipt", Receipt);
        let shutdown = Shutdown::new();
        let running = tokio::spawn(redrive::run_async(
            topology.into(),
            handlers,
            "a",
            shutdown.clone(),
        ));
        let wait_for_output = move || {
            eventually("the record has an output", || {
                !kafka.read(&output).is_empty()
            });
        };
        spawn_blocking(wait_for_output).await.unwrap();
        assert!(!running.is_finished(), "redrive runs until it is drained");
        shutdown.drain();
        running.await.unwrap()
    });

    result.expect("a graceful shutdown");
    let outputs = kafka.read(&draft.output_topic());
    let values: Vec<_> = outputs.iter().map(|found| found.value.as_deref()).collect();
    assert_eq!(values, [Some(&b"receipt"[..])]);
}
