//! One version takes over the state that 0.3.0 introduced: deferred records, paused tenants, attempted versions,
//! offset bases and the lag history.

use std::path::Path;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::message::OwnedHeaders;
use rdkafka::{Offset, TopicPartitionList};
use redrive_testkit::compat::customers;
use redrive_testkit::wait::eventually;
use serde_json::{Value, json};

use crate::scenario::{PARTITIONS, Scenario, TOKEN, Worker};

/// The records before the deferred ones. Those then span two state entries, which cover 512 offsets each.
const FIRST_RECORDS: usize = 510;
/// The offset base after one reset of the group's offsets.
const BASE: i64 = 1_000_000_000_000;

fn scenario(binary: &Path, app: &str) -> Scenario {
    Scenario::edited(binary, app, "1h", |_| customers::topology())
}

/// Returns the worker that has written the state.
fn leave_state(scenario: &Scenario) -> Worker {
    let first = scenario.start_worker(0);
    let keys: Vec<_> = (0..FIRST_RECORDS).map(|n| format!("first-{n}")).collect();
    let records: Vec<_> = keys
        .iter()
        .map(|key| ("globex", &**key, "accept"))
        .collect();
    customers::send(scenario, &records);
    eventually("the first records have their outputs", || {
        scenario.outputs("customers") == FIRST_RECORDS
    });
    await_offsets(scenario);
    assert_eq!(first.process.stop().unwrap().code(), Some(0));
    raise_offset_base(scenario);

    let worker = scenario.start_worker(0);
    customers::leave_work(scenario, &worker);
    scenario.send_versions(&[
        ("late", 5, "accept"),
        ("late", 4, "accept"),
        ("unknown", 1, "fail"),
        ("unknown", 2, "timeout"),
    ]);
    let tier = scenario.pipeline("accounts").tiers[0].topic.name.as_str();
    let state = scenario.pipeline("accounts").state.name.as_str();
    eventually("two versions wait, and one was stale", || {
        let is_late = |key: &Vec<u8>| key.ends_with(b"l\0\0\0\x04late");
        let mut keys = scenario
            .kafka
            .read(state)
            .into_iter()
            .flat_map(|record| record.key);
        scenario.kafka.read(tier).len() == 2 && keys.any(|key| is_late(&key))
    });
    // A later worker cannot have measured the first of them itself.
    eventually("the history has two steps", || {
        measured_steps(&worker).len() >= 2
    });
    worker
}

fn group_consumer(scenario: &Scenario) -> BaseConsumer {
    let mut config = scenario.kafka.config();
    config.set("group.id", &scenario.pipeline("customers").group);
    config.create().unwrap()
}

/// Once a tool has set the group's offsets, a partition without an offset counts as new.
fn await_offsets(scenario: &Scenario) {
    let consumer = group_consumer(scenario);
    let source = &scenario.pipeline("customers").source;
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_range(source.as_str(), 0, PARTITIONS - 1);
    eventually("every source partition has an offset", || {
        let committed = consumer.committed_offsets(partitions.clone(), Duration::from_secs(5));
        committed.is_ok_and(|all| {
            all.elements()
                .iter()
                .all(|element| element.offset() != Offset::Invalid)
        })
    });
}

/// Commits the source's position without metadata, as a tool does.
fn raise_offset_base(scenario: &Scenario) {
    let pipeline = scenario.pipeline("customers");
    let consumer = group_consumer(scenario);
    let mut offsets = TopicPartitionList::new();
    let next = Offset::Offset(FIRST_RECORDS.try_into().unwrap());
    offsets
        .add_partition_offset(pipeline.source.as_str(), 0, next)
        .unwrap();
    eventually("the group is empty, and accepts the offset", || {
        consumer.commit(&offsets, CommitMode::Sync).is_ok()
    });
}

pub(crate) fn one_version_continues_from_the_state_of_the_other(app: &str, from: &Path, to: &Path) {
    println!("compat: {app}: one version defers records and attempts versions");
    let mut scenario = scenario(from, &format!("{app}-tenants"));
    let worker = leave_state(&scenario);
    let first_step = measured_steps(&worker)[0];
    assert_eq!(worker.process.stop().unwrap().code(), Some(0));

    println!("compat: {app}: the other version continues");
    to.clone_into(&mut scenario.binary);
    let worker = scenario.start_worker(0);
    eventually("the history is restored", || {
        measured_steps(&worker).contains(&first_step)
    });
    worker.await_tasks("customers");
    worker.await_tasks("accounts");
    check_tenants(&scenario, &worker);
    // Only the release takes a tool's commit of the current position for a reset.
    check_offset_versions(&scenario, if app == "upgrade" { BASE } else { 0 });
    check_attempted_versions(&scenario);
    assert_eq!(worker.process.stop().unwrap().code(), Some(0));

    let mut outputs = values(&scenario, "customers");
    let first = outputs.extract_if(.., |output| output.contains("first"));
    assert_eq!(first.count(), FIRST_RECORDS);
    let shared: Vec<_> = outputs
        .iter()
        .filter(|output| output.contains("shared"))
        .collect();
    assert_eq!(shared, ["accept shared acme", "accept shared globex"]);
    outputs.sort();
    let expected = [
        "accept done globex",
        "accept new acme",
        "accept own acme",
        "accept shared acme",
        "accept shared globex",
        "accept unpaused globex",
        "fail newer globex",
        "timeout unknown globex",
    ];
    assert_eq!(outputs, expected);
    let mut outputs = values(&scenario, "accounts");
    outputs.sort();
    assert_eq!(outputs, ["accept late 5", "timeout unknown 2"]);
}

/// The pause still defers records, and a resume handles them all.
fn check_tenants(scenario: &Scenario, worker: &Worker) {
    let records = [("acme", "new", "accept"), ("globex", "unpaused", "accept")];
    customers::send(scenario, &records);
    eventually("only the other tenant's record has an output", || {
        let paused = json!({ "name": "acme", "state": "paused", "deferred": 3, "failures": 0 });
        let tenants = get(worker, "tenants");
        let top = tenants["tenants"]["top"].as_array();
        top.is_some_and(|top| top.contains(&paused))
            && scenario.outputs("customers") == FIRST_RECORDS + 2
    });
    scenario.run(0, "resume customers --tenant acme --yes");
    eventually("the deferred records have their outputs", || {
        scenario.outputs("customers") >= FIRST_RECORDS + 6
    });
}

/// A new record gets the same base. The earlier retry is handled, which needs the state of its key.
fn check_offset_versions(scenario: &Scenario, base: i64) {
    customers::send(scenario, &[("globex", "newer", "fail")]);
    let tier = scenario.pipeline("customers").tiers[0].topic.name.as_str();
    eventually("a new record waits in the tier", || {
        scenario.kafka.read(tier).len() == 2
    });
    for retry in scenario.kafka.read(tier) {
        let offset = retry.number("redrive-origin-offset");
        assert_eq!(retry.number("redrive-version"), base + offset);
    }
    scenario.run(0, "pending expedite --all --pipeline customers --yes");
    eventually("both retries have their outputs", || {
        scenario.outputs("customers") >= FIRST_RECORDS + 8
    });
}

/// A retry below the attempted version is stale. A tombstone after a stale record may be a repeat.
fn check_attempted_versions(scenario: &Scenario) {
    let accounts = scenario.pipeline("accounts");
    let tombstone = (Some(&b"late"[..]), None, OwnedHeaders::new());
    scenario
        .kafka
        .produce_with_headers(accounts.source.as_str(), None, [tombstone]);
    let dead_letters = || scenario.kafka.read(accounts.dead_letter.name.as_str());
    eventually("the tombstone is a dead letter", || {
        !dead_letters().is_empty()
    });
    assert_eq!(dead_letters()[0].text("redrive-reason"), "no-version");

    // One at a time, so that only the stored state can make the older retry stale.
    for retry in scenario.kafka.read(accounts.tiers[0].topic.name.as_str()) {
        let record = format!("retry.1h/{}/{}", retry.partition, retry.offset);
        let command = format!("pending expedite {record} --pipeline accounts --yes");
        scenario.run(0, &command);
    }
    eventually("the attempted version has its output", || {
        scenario.outputs("accounts") >= 2
    });
}

pub(crate) fn values(scenario: &Scenario, pipeline: &str) -> Vec<String> {
    let topic = scenario.pipeline(pipeline).output().unwrap();
    let records = scenario.kafka.read(topic.as_str()).into_iter();
    records
        .map(|record| String::from_utf8(record.value.unwrap_or_default()).unwrap())
        .collect()
}

/// The start times of the steps of the last hour that have a value.
fn measured_steps(worker: &Worker) -> Vec<i64> {
    let hour = &get(worker, "history")["hour"];
    let time = |step: i64| {
        hour["start"].as_i64().unwrap() + step * 1000 * hour["step_seconds"].as_i64().unwrap()
    };
    (0..)
        .zip(hour["due"].as_array().into_iter().flatten())
        .filter(|(_, due)| !due.is_null())
        .map(|(step, _)| time(step))
        .collect()
}

/// Reads a route of the pipeline `customers`. Returns null while the worker does not respond.
fn get(worker: &Worker, route: &str) -> Value {
    let request = format!("GET /api/v1/pipelines/customers/{route}");
    let headers = format!("Authorization: Bearer {TOKEN}\r\n");
    let response = worker.admin.call(&request, &headers, "");
    response.map_or(Value::Null, |response| {
        serde_json::from_str(&response.text).unwrap()
    })
}
