//! Default idempotency keys: different for different work, and the same for every call of the same
//! work.

use std::future::ready;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::quickstart::{Pipeline, Quickstart};
use super::stub::{Stub, accept, idempotency_key, status};
use crate::process::eventually;
use crate::server::Reply;
use crate::support::Kafka;

#[test]
fn records_at_the_same_offset_of_a_recreated_source_have_different_keys() {
    let handler = Stub::start(|request| ready(accept(&request)));
    let pipeline = Quickstart::new(handler.url()).partitions(1).create();
    pipeline.send(1);
    pipeline.assert_one_result_each([pipeline.run(0)]);
    recreate_source(&pipeline);
    pipeline.send(1);
    pipeline.assert_one_result_each([pipeline.run(0)]);

    let [before, after] = keys(&handler);
    assert_ne!(before, after);
}

#[test]
fn origin_ids_repeat_with_a_warning_when_the_source_is_recreated() {
    let handler = Stub::start(|request| ready(accept(&request)));
    let pipeline = Quickstart::new(handler.url())
        .set("identity", "default-id", "'origin'")
        .partitions(1)
        .create();
    let warns = || {
        pipeline.send(1);
        let worker = pipeline.run(0);
        pipeline.await_fates();
        let log = worker.log();
        pipeline.assert_one_result_each([worker]);
        log.lines()
            .any(|line| line.contains("WARN") && line.contains("default-id"))
    };
    assert!(!warns(), "a warning before the source was recreated");
    recreate_source(&pipeline);
    assert!(warns(), "no warning that names `default-id`");

    let origin = format!("{}/0/0", pipeline.source);
    assert_eq!(keys(&handler), [origin.as_str(); 2]);
}

#[test]
fn two_pipelines_on_one_source_have_different_keys() {
    let handler = Stub::start(|request| ready(accept(&request)));
    let topology = Quickstart::new(handler.url()).partitions(1);
    let orders = topology.separate_from("receipts").create();
    let receipts = topology
        .separate_from("orders")
        .sibling("receipts")
        .create();
    orders.send(1);
    let _workers = [orders.run(0), receipts.run(0)];
    eventually("both have a result", || {
        orders.results().len() == 1 && receipts.results().len() == 1
    });

    let [one, other] = keys(&handler);
    assert_ne!(one, other);
}

#[test]
fn the_key_stays_the_same_after_a_crash_and_in_a_retry() {
    let calls = AtomicUsize::new(0);
    let handler = Stub::start(move |request| {
        ready(match calls.fetch_add(1, Ordering::SeqCst) {
            0 => Reply::SendAndHang(Vec::new()),
            1 => status(500),
            _ => accept(&request),
        })
    });
    let pipeline = Quickstart::new(handler.url()).partitions(1).create();
    pipeline.send(1);
    let worker = pipeline.run(0);
    eventually("the first call runs", || handler.server.seen().len() == 1);
    worker.process.kill();
    pipeline.assert_one_result_each([pipeline.run(0)]);

    let [first, after_the_crash, retried] = keys(&handler);
    assert_eq!([&after_the_crash, &retried], [&first; 2]);
}

fn recreate_source(pipeline: &Pipeline) {
    Kafka::shared().delete(&pipeline.source);
    Kafka::shared().create(&pipeline.source, 1, &[]);
}

/// The idempotency keys of all calls, of which there must be `CALLS`.
fn keys<const CALLS: usize>(handler: &Stub) -> [String; CALLS] {
    let keys: Vec<_> = handler.server.seen().iter().map(idempotency_key).collect();
    keys.try_into()
        .unwrap_or_else(|keys| panic!("expected {CALLS} calls: {keys:?}"))
}
