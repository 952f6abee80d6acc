//! Leaves the state that 0.5.0 introduced: stopped keys, grown and changed sources, tier counts, a loss, and a replay
//! that ignores the expiry.

use std::fs;
use std::path::Path;

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use redrive_testkit::wait::eventually;

use crate::Release;
use crate::job_service::JobService;
use crate::open_work::{await_records, send};
use crate::recording::offsets;
use crate::scenario::{PARTITIONS, Scenario, Worker};
use crate::support::{BROKER_TIMEOUT, Kafka};

const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
/// In milliseconds.
const HOUR: i64 = 3_600_000;
const PARK: &str = "order.while-retrying = \"park\"";

/// Returns the scenario, and the worker that has written the state.
pub(crate) fn leave_state(binary: &Path, jobs: &JobService) -> (Scenario, Worker) {
    let text = fs::read_to_string(Release::V0_5.baseline().join("topology/recorded.toml")).unwrap();
    let text = text.replace("127.0.0.1:8081", &jobs.address.to_string());
    for topic in ["shop-items", "shop-profiles-v2"] {
        Kafka::shared().create(topic, PARTITIONS, &[]);
    }
    let mut scenario = Scenario::edited(binary, "shop", "1h", |_| {
        text.replace("profiles-v2", "profiles").replace(PARK, "")
    });
    let first = scenario.start_worker(0);
    for pipeline in &scenario.topology.pipelines {
        first.await_tasks(&pipeline.name);
    }
    for name in ["profiles", "invoices"] {
        send(&scenario, &format!("shop-{name}"), "key", "fail old", &[]);
        await_records(&scenario, &format!("shop.{name}.retry.1h"), 1);
    }
    scenario.send_orders(0, "accept", 0..1);
    await_records(&scenario, "shop-orders-done", 1);
    assert_eq!(first.process.stop().unwrap().code(), Some(0));

    // Two records are deleted before a worker has read them.
    scenario.send_orders(0, "accept", 1..3);
    scenario.kafka.delete_before("shop-orders", 0, 3);
    scenario.change_topology(&text);
    let worker = scenario.start_worker(0);
    leave_tier_counts(&scenario);
    leave_stopped_key(&scenario);
    leave_changed_topology(&scenario);
    leave_expired_record(&scenario);
    leave_grown_sources(&scenario);
    (scenario, worker)
}

/// Leaves three retries in `orders`, and two polls in `videos`.
fn leave_tier_counts(scenario: &Scenario) {
    scenario.send_orders(0, "fail", 0..3);
    await_records(scenario, "shop.orders.retry.1h", 3);
    for name in ["first", "second"] {
        send(scenario, "shop-videos", name, name, &[]);
    }
    await_records(scenario, "shop.videos.retry.1h", 2);
}

/// Leaves three held records behind a dead letter: a plain one, a delayed one, and one that will be a dead letter.
fn leave_stopped_key(scenario: &Scenario) {
    let send = |value, headers| send(scenario, "shop-ledger", "stopped", value, headers);
    send("refuse first", &[]);
    await_records(scenario, "shop.ledger.dlq", 1);
    let dead_letter = scenario.kafka.read("shop.ledger.dlq").remove(0);
    let tomorrow = (dead_letter.timestamp.unwrap() + 24 * HOUR).to_string();
    let delayed = [("deliver-at", tomorrow.as_str())];
    send("accept plain", &[]);
    send("accept delayed", &delayed);
    send("accept invalid", &[("deliver-at", "soon")]);
    await_metadata(scenario, "ledger", " held=3");
}

/// Leaves a retry from the new source of `profiles`, and a task of `invoices` that waits for its unordered retry.
fn leave_changed_topology(scenario: &Scenario) {
    send(scenario, "shop-profiles-v2", "other", "fail new", &[]);
    await_records(scenario, "shop.profiles.retry.1h", 2);
    await_metadata(scenario, "invoices", " unordered");
}

fn leave_expired_record(scenario: &Scenario) {
    let producer: BaseProducer = scenario.kafka.config().create().unwrap();
    let record = BaseRecord::to("shop-offers")
        .key("key")
        .payload("accept old");
    let two_hours_ago = scenario.kafka.read("shop-orders-done")[0]
        .timestamp
        .unwrap()
        - 2 * HOUR;
    producer
        .send(record.partition(0).timestamp(two_hours_ago))
        .unwrap();
    producer.flush(BROKER_TIMEOUT).unwrap();
    await_records(scenario, "shop.offers.dlq", 1);
    scenario.run(
        0,
        "dlq replay offers --reason expired --ignore-expiry --replay-id finished --ticket OPS-8 --yes",
    );
}

/// Grows the source of `accounts` and the source topic of `tables` from two partitions to three.
fn leave_grown_sources(scenario: &Scenario) {
    scenario.send_versions(&KEYS.map(|key| (key, 1, "accept")));
    await_records(scenario, "shop-accounts-done", KEYS.len());
    for (pipeline, topic) in [("accounts", "shop-accounts"), ("tables", "shop-items")] {
        scenario.kafka.grow(topic, 3);
        let grow = format!("topics grow --pipeline {pipeline} --partitioner java --settle 0s");
        scenario.run(0, &grow);
    }
    scenario.send_versions(&KEYS.map(|key| (key, 2, "accept")));
    await_records(scenario, "shop-accounts-done", 2 * KEYS.len());
}

/// Waits until the metadata of the source's partition 0 has this text.
fn await_metadata(scenario: &Scenario, pipeline: &str, text: &str) {
    let pipeline = scenario.pipeline(pipeline);
    eventually(&format!("the offset metadata has `{text}`"), || {
        let commits = offsets(scenario, &pipeline.group, &[pipeline.source.as_str()]);
        let first = commits.into_iter().find(|commit| commit.partition == 0);
        first.is_some_and(|commit| String::from_utf8_lossy(&commit.value.unwrap()).contains(text))
    });
}
