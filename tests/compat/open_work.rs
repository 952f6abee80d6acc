//! One version finishes the kinds of work that 0.4.0 introduced: copies in an input topic, returns, open jobs and
//! stored deferred records.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use rdkafka::message::{Header, OwnedHeaders};
use redrive_core::state::deferred::DeferredSummary;
use redrive_core::state::write_log::WriteLog;
use redrive_testkit::compat::customers;
use redrive_testkit::wait::eventually;

use crate::Release;
use crate::job_service::JobService;
use crate::recording::offsets;
use crate::scenario::{PARTITIONS, Scenario, Worker};
use crate::support::Kafka;
use crate::take_over::values;

const RETURNS: &str = "shop-billing-retry";
const FAILURES: &str = "shop-billing-dlt";
const TABLES: [&str; 2] = ["shop-legacy", "shop-db-items"];

fn scenario(binary: &Path, app: &str, jobs: &JobService) -> Scenario {
    for topic in TABLES.into_iter().chain([FAILURES]) {
        Kafka::shared().create(&topic.replace("shop", app), PARTITIONS, &[]);
    }
    let text = fs::read_to_string(Release::V0_4.baseline().join("topology/recorded.toml")).unwrap();
    Scenario::edited(binary, app, "1h", |_| {
        text.replace("127.0.0.1:8081", &jobs.address.to_string())
    })
}

/// Returns the worker that has written the state.
fn leave_state(scenario: &Scenario) -> Worker {
    let worker = scenario.start_worker(0);
    for pipeline in &scenario.topology.pipelines {
        worker.await_tasks(&pipeline.name);
    }
    leave_copies(scenario);
    leave_returns(scenario);
    leave_jobs(scenario);
    leave_deferred_records(scenario);
    worker
}

pub(crate) fn one_version_finishes_after_a_crash_of_the_other(app: &str, from: &Path, to: &Path) {
    println!("compat: {app}: one version leaves copies, returns, open jobs and stored records");
    let jobs = JobService::start();
    let mut scenario = scenario(from, &format!("{app}-open"), &jobs);
    // At a graceful shutdown, 0.4.0 and 0.5.0 would replace the journal of the deferred records.
    leave_state(&scenario).process.kill().unwrap();
    let write_log = WriteLog::read(&source_metadata(&scenario, "videos")).unwrap();
    send(&scenario, TABLES[0], "row", "accept uncopied", &[]);

    println!("compat: {app}: the other version finishes them");
    to.clone_into(&mut scenario.binary);
    let worker = scenario.start_worker(0);
    for pipeline in ["billing", "videos", "customers"] {
        worker.await_tasks(pipeline);
    }
    finish_copies(&scenario, &worker);
    finish_returns(&scenario);
    finish_jobs(&scenario, &jobs);
    finish_deferred_records(&scenario);
    assert_eq!(worker.process.stop().unwrap().code(), Some(0));

    check_results(&scenario);
    let continued = WriteLog::read(&source_metadata(&scenario, "videos")).unwrap();
    assert!(continued.has_history_of(&write_log) && continued.at() > write_log.at());
}

/// Leaves a retry, a record held behind it, and a copy that no task has handled. The same key in another topic passes.
fn leave_copies(scenario: &Scenario) {
    send(scenario, TABLES[0], "row", "fail first", &[]);
    await_records(scenario, "shop.tables.retry.1h", 1);
    send(scenario, TABLES[0], "row", "accept held", &[]);
    eventually("a record is held", || {
        let entries = scenario.kafka.read(&scenario.expand("shop.tables.state"));
        let mut values = entries.into_iter().filter_map(|entry| entry.value);
        values.any(|value| value.ends_with(b"accept held"))
    });
    send(scenario, TABLES[1], "row", "accept other", &[]);
    await_records(scenario, "shop-tables-done", 1);
    scenario.run(0, "pause tables --yes");
    send(scenario, TABLES[0], "row", "accept copied", &[]);
    await_records(scenario, "shop.tables.input", 4);
}

fn finish_copies(scenario: &Scenario, worker: &Worker) {
    await_records(scenario, "shop.tables.input", 5);
    scenario.run(0, "resume tables --yes");
    worker.await_tasks("tables");
    expedite(scenario, "tables");
    await_records(scenario, "shop-tables-done", 5);
}

/// Leaves a return from the tier, one from a replay, and a failure in the tier.
fn leave_returns(scenario: &Scenario) {
    let reason = |name| {
        [
            ("redrive-failure-reason", name),
            ("redrive-failure-detail", "not charged"),
        ]
    };
    send(scenario, FAILURES, "a", "returned", &reason("declined"));
    await_records(scenario, "shop.billing.retry.1h", 1);
    expedite(scenario, "billing");
    await_records(scenario, RETURNS, 1);
    send(scenario, FAILURES, "b", "replayed", &reason("no-account"));
    await_records(scenario, "shop.billing.dlq", 1);
    scenario.run(
        0,
        "dlq replay billing --reason no-account --replay-id finished --ticket OPS-7 --yes",
    );
    send(scenario, FAILURES, "c", "waiting", &reason("declined"));
    await_records(scenario, "shop.billing.retry.1h", 2);
}

/// Without its state entry, the next failure of a return would be an `unmatched-return`.
fn finish_returns(scenario: &Scenario) {
    let of_key_a = |topic| {
        let mut records = scenario.kafka.read(&scenario.expand(topic)).into_iter();
        records
            .find(|record| record.key == Some(b"a".to_vec()))
            .unwrap()
    };
    let token = of_key_a(RETURNS).text("redrive-return");
    send(
        scenario,
        FAILURES,
        "a",
        "returned",
        &[("redrive-return", &token)],
    );
    await_records(scenario, "shop.billing.dlq", 2);
    let dead_letter = of_key_a("shop.billing.dlq");
    assert_eq!(dead_letter.text("redrive-reason"), "exhausted");
    assert_eq!(dead_letter.number("redrive-origin-offset"), 0);
    expedite(scenario, "billing");
    await_records(scenario, RETURNS, 3);
}

/// Leaves two open jobs, and a record that waits for one of their slots.
fn leave_jobs(scenario: &Scenario) {
    for (count, name) in [(1, "first"), (2, "second")] {
        send(scenario, "shop-videos", name, name, &[]);
        await_records(scenario, "shop.videos.retry.1h", count);
    }
    send(scenario, "shop-videos", "third", "third", &[]);
}

fn finish_jobs(scenario: &Scenario, jobs: &JobService) {
    assert_eq!(
        jobs.requests(),
        ["POST first", "POST second"],
        "both slots are still taken"
    );
    let tier = scenario.expand("shop.videos.retry.1h");
    for job in scenario.kafka.read(&tier) {
        let offset = job.offset;
        scenario.run(
            0,
            &format!("pending expedite retry.1h/0/{offset} --pipeline videos --yes"),
        );
    }
    await_records(scenario, "shop-videos-done", 2);
    await_records(scenario, "shop.videos.retry.1h", 3);
    expedite(scenario, "videos");
    await_records(scenario, "shop-videos-done", 3);
    let mut posts = jobs.requests();
    posts.retain(|request| request.starts_with("POST"));
    assert_eq!(posts, ["POST first", "POST second", "POST third"]);
}

/// Leaves a stored retry and a list of source records, whose journal adds a stored tombstone.
fn leave_deferred_records(scenario: &Scenario) {
    customers::send(scenario, &[("acme", "key", "fail")]);
    await_records(scenario, "shop.customers.retry.1h", 1);
    scenario.run(0, "pause customers --tenant acme --yes");
    expedite(scenario, "customers");
    await_deferred(scenario, 1);
    customers::send(
        scenario,
        &["1", "2", "3", "4", "5", "6"].map(|plan| ("acme", "key", plan)),
    );
    await_deferred(scenario, 7);
    let tombstone = (
        Some(&b"deleted"[..]),
        None,
        headers(&[("customer", "acme")]),
    );
    let source = scenario.pipeline("customers").source.as_str();
    scenario
        .kafka
        .produce_with_headers(source, Some(0), [tombstone]);
    await_deferred(scenario, 8);
}

fn finish_deferred_records(scenario: &Scenario) {
    assert_eq!(scenario.outputs("customers"), 0, "the pause still holds");
    scenario.run(0, "resume customers --tenant acme --yes");
    await_deferred(scenario, 0);
}

/// Every record has one result, in the order of its key, and one id in all of its calls.
fn check_results(scenario: &Scenario) {
    let count = |topic| scenario.kafka.count(&scenario.expand(topic));
    assert_eq!(count("shop.tables.input"), 5);
    assert_eq!(count("shop.billing.input"), 4);
    assert_eq!(count(RETURNS), 3);
    assert_eq!(count("shop.billing.dlq"), 2);
    for topic in ["shop.tables.dlq", "shop.videos.dlq", "shop.customers.dlq"] {
        assert_eq!(count(topic), 0, "{topic}");
    }
    assert_eq!(
        values(scenario, "tables"),
        [
            "accept other",
            "fail first",
            "accept held",
            "accept copied",
            "accept uncopied"
        ]
    );
    let mut videos = values(scenario, "videos");
    videos.sort();
    assert_eq!(videos, ["first", "second", "third"]);
    let mut customers = values(scenario, "customers");
    customers.retain(|value| !value.is_empty());
    assert_eq!(
        customers,
        ["fail", "1", "2", "3", "4", "5", "6"].map(|plan| format!("{plan} key acme"))
    );

    let calls = scenario.handler.starts();
    let ids: BTreeSet<_> = calls.iter().map(|call| &call.event_id).collect();
    assert!(ids.iter().all(|id| id.starts_with("c1-")), "{ids:?}");
    assert_eq!(ids.len(), 5 + 8, "the records of `tables` and `customers`");
}

/// Sends a record to partition 0.
pub(crate) fn send(
    scenario: &Scenario,
    topic: &str,
    key: &str,
    value: &str,
    pairs: &[(&str, &str)],
) {
    let record = (Some(key.as_bytes()), Some(value.as_bytes()), headers(pairs));
    scenario
        .kafka
        .produce_with_headers(&scenario.expand(topic), Some(0), [record]);
}

fn headers(pairs: &[(&str, &str)]) -> OwnedHeaders {
    pairs
        .iter()
        .fold(OwnedHeaders::new(), |all, &(key, value)| {
            all.insert(Header {
                key,
                value: Some(value),
            })
        })
}

fn expedite(scenario: &Scenario, pipeline: &str) {
    scenario.run(
        0,
        &format!("pending expedite --all --pipeline {pipeline} --yes"),
    );
}

pub(crate) fn await_records(scenario: &Scenario, topic: &str, count: usize) {
    let topic = scenario.expand(topic);
    eventually(&format!("the record count of `{topic}` is {count}"), || {
        scenario.kafka.count(&topic) >= count
    });
}

fn await_deferred(scenario: &Scenario, count: u64) {
    eventually(&format!("the deferred count is {count}"), || {
        let summary = DeferredSummary::read(&source_metadata(scenario, "customers"));
        summary.map_or(0, |summary| summary.count) == count
    });
}

/// The offset metadata of partition 0.
fn source_metadata(scenario: &Scenario, pipeline: &str) -> String {
    let pipeline = scenario.pipeline(pipeline);
    let commits = offsets(scenario, &pipeline.group, &[pipeline.source.as_str()]);
    let commit = commits
        .into_iter()
        .find(|commit| commit.partition == 0)
        .unwrap();
    String::from_utf8(commit.value.unwrap().into()).unwrap()
}
