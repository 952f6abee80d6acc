//! The pipeline `customers`, which has the tenants and the offset versions of release 0.3.0.

use std::fs;

use rdkafka::message::{Header, OwnedHeaders};

use super::release::Release;
use super::scenario::{Scenario, Worker};
use crate::wait::eventually;

/// The topology under which 0.3.0 wrote its baseline.
pub fn topology() -> String {
    fs::read_to_string(Release::V0_3.baseline().join("topology/recorded.toml")).unwrap()
}

/// Sends records to partition 0, each as tenant, key and plan. The value is the plan, the key and the tenant.
pub fn send(scenario: &Scenario, records: &[(&str, &str, &str)]) {
    let values: Vec<_> = records
        .iter()
        .map(|(tenant, key, plan)| format!("{plan} {key} {tenant}"))
        .collect();
    let records = records
        .iter()
        .zip(&values)
        .map(|((tenant, key, _), value)| {
            let headers = OwnedHeaders::new().insert(Header {
                key: "customer",
                value: Some(*tenant),
            });
            (Some(key.as_bytes()), Some(value.as_bytes()), headers)
        });
    let source = scenario.pipeline("customers").source.as_str();
    scenario
        .kafka
        .produce_with_headers(source, Some(0), records);
}

/// Pauses the tenant `acme`. Leaves three deferred records, a retry, a dead letter and an output, in that order.
pub fn leave_work(scenario: &Scenario, worker: &Worker) {
    worker.await_tasks("customers");
    let before = scenario.outputs("customers");
    scenario.run(0, "pause customers --tenant acme --ticket OPS-5 --yes");
    let records = [
        ("acme", "shared", "accept"),
        ("globex", "shared", "accept"),
        ("acme", "own", "accept"),
        ("globex", "unknown", "timeout"),
        ("globex", "dead", "refuse"),
        ("globex", "done", "accept"),
    ];
    send(scenario, &records);
    let pipeline = scenario.pipeline("customers");
    let failures = [&pipeline.tiers[0].topic, &pipeline.dead_letter];
    eventually("the other tenant's records are processed", || {
        let is_written = |name: &str| !scenario.kafka.read(name).is_empty();
        scenario.outputs("customers") > before
            && failures.iter().all(|topic| is_written(topic.name.as_str()))
    });
}
