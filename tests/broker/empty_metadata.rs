//! Clients reconnect after receiving metadata that lists no brokers.

use crate::fixture::{Plan, TestPipeline};
use crate::process::eventually;
use crate::proxy::{Fault, Proxy};

/// At least this many clients (source, lanes, lookup, lag and transactions) request metadata on
/// their own.
const CLIENTS: usize = 5;

#[test]
fn a_worker_recovers_from_metadata_without_brokers() {
    let proxy = Proxy::shared();
    // Disabling librdkafka's own recovery always strands the client. Otherwise only a rare race
    // does.
    let scene = TestPipeline::with_broker(&proxy.kafka, |draft| {
        draft
            .default_timeouts()
            .tiers(&["300ms"])
            .property("metadata.recovery.strategy", "'none'")
            .property("topic.metadata.refresh.interval.ms", "'1000'")
    });
    let process = scene.run(0);
    scene.send(100, Plan::mixed);
    scene.drain();
    let faulted = proxy.fault(&scene.pipeline.group, Fault::NoBrokers);
    eventually("the clients receive metadata without brokers", || {
        faulted.hits() >= CLIENTS
    });
    drop(faulted);
    scene.send(100, Plan::mixed);
    scene.drain();
    scene.close([process]);
}
