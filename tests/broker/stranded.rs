//! Clients that were told of a cluster without brokers find it again.

use crate::process::eventually;
use crate::proxy::{Fault, Proxy};
use crate::scene::{Plan, Scene};

/// Of source, lanes, lookup, lag and transactions, so many at least ask for metadata by themselves.
const CLIENTS: usize = 5;

#[test]
fn a_worker_goes_on_behind_metadata_without_brokers() {
    let proxy = Proxy::shared();
    // Without its own recovery the client is always left as a race leaves it now and then.
    let mut scene = Scene::on(&proxy.kafka, |draft| {
        draft
            .tiers(&["300ms"])
            .property("metadata.recovery.strategy", "'none'")
            .property("topic.metadata.refresh.interval.ms", "'1000'")
    });
    let process = scene.run(0);
    scene.send(100, Plan::mixed);
    scene.drain();
    let faulted = proxy.fault(&scene.pipeline.group, Fault::NoBrokers);
    eventually("clients are told that there is no broker", || {
        faulted.met() >= CLIENTS
    });
    drop(faulted);
    scene.send(100, Plan::mixed);
    scene.drain();
    assert_eq!(process.end().code(), Some(0));
    let report = scene.audit();
    assert!(report.is_clean(), "{report}");
}
