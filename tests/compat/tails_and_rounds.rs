//! Leaves the state that 0.6.0 introduced: the tails of keys, a growth between two rounds, renewed cases, a renamed
//! pipeline, a backlog that is given up, and an outage.

use std::fs;
use std::path::Path;

use redrive_testkit::wait::eventually;

use crate::Release;
use crate::open_work::{await_records, send};
use crate::recording::offsets;
use crate::scenario::{Scenario, Worker};

const RENAME: &str = "[pipeline.card-payments]\nrenamed-from = \"payments\"";
/// Enough keys of each kind that a third partition moves some.
const REFUSED_KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const RETRIED_KEYS: [&str; 6] = ["g", "h", "i", "j", "k", "l"];
/// For 0.6.0, an outage begins with 20 failed calls.
const OUTAGE_KEYS: usize = 22;

/// Returns the scenario, and the worker that has written the state.
pub(crate) fn leave_state(binary: &Path) -> (Scenario, Worker) {
    let text = fs::read_to_string(Release::V0_6.baseline().join("topology/recorded.toml")).unwrap();
    let mut scenario = Scenario::edited(binary, "shop", "1h", |_| {
        text.replace(RENAME, "[pipeline.payments]")
    });
    let first = scenario.start_worker(0);
    for pipeline in &scenario.topology.pipelines {
        first.await_tasks(&pipeline.name);
    }
    send(&scenario, "shop-payments", "old", "stuck old", &[]);
    await_records(&scenario, "shop.payments.retry.1h", 1);
    leave_open_and_closed_case(&scenario);
    leave_tails(&scenario);
    leave_given_up_backlog(&scenario);
    leave_growth(&scenario);
    assert_eq!(first.process.stop().unwrap().code(), Some(0));

    scenario.change_topology(&text);
    let worker = scenario.start_worker(0);
    worker.await_tasks("invoices");
    shorten_retention(&scenario);
    await_records(&scenario, "shop.invoices.dlq", 3);
    send(&scenario, "shop-payments", "old", "accept held", &[]);
    await_metadata(&scenario, "card-payments", " held=1");
    leave_outage(&scenario);
    leave_latency(&scenario);
    (scenario, worker)
}

fn leave_open_and_closed_case(scenario: &Scenario) {
    send(scenario, "shop-invoices", "open", "refuse open", &[]);
    send(scenario, "shop-invoices", "closed", "refuse closed", &[]);
    await_records(scenario, "shop.invoices.dlq", 2);
    scenario.run(
        0,
        "dlq close shop-invoices/0/1#1 --pipeline invoices --as wont-fix --note obsolete --yes",
    );
}

/// A worker renews a case at half of its topic's retention, and first looks 10 s after its start. It would refuse to
/// start with so short a retention.
fn shorten_retention(scenario: &Scenario) {
    let times = |topic| {
        let records = scenario.kafka.read(topic).into_iter();
        records.filter_map(|record| record.timestamp)
    };
    let age = times("shop.bulletins").max().unwrap() - times("shop.invoices.dlq").min().unwrap();
    let retention = (2 * (age + 3_000)).to_string();
    for topic in ["shop.invoices.dlq", "shop.invoices.cases"] {
        scenario.kafka.alter(topic, "retention.ms", &retention);
    }
}

/// Leaves two dead letters that end their key, one that a success has overtaken, and two that one job has replayed.
fn leave_tails(scenario: &Scenario) {
    for (key, value) in [
        ("last", "refuse first"),
        ("last", "refuse second"),
        ("overtaken", "refuse third"),
        ("overtaken", "accept fourth"),
        ("replayed", "reject fifth"),
        ("replayed", "reject sixth"),
    ] {
        send(scenario, "shop-orders", key, value, &[]);
    }
    await_records(scenario, "shop.orders.dlq", 5);
    await_records(scenario, "shop-orders-done", 1);
    scenario.fix_handler();
    scenario.run(
        0,
        "dlq replay @4 @5 --pipeline orders --replay-id finished --ticket OPS-11 --yes",
    );
}

fn leave_given_up_backlog(scenario: &Scenario) {
    send(scenario, "shop-ledger", "stopped", "refuse first", &[]);
    send(scenario, "shop-ledger", "stopped", "accept second", &[]);
    await_metadata(scenario, "ledger", " held=1");
    scenario.run(
        0,
        "dlq close shop-ledger/0/0#1 --pipeline ledger --as wont-fix --note obsolete --dead-letter-backlog --yes",
    );
    await_records(scenario, "shop.ledger.dlq", 2);
}

fn leave_outage(scenario: &Scenario) {
    for key in 0..OUTAGE_KEYS {
        send(scenario, "shop-mail", &key.to_string(), "fail", &[]);
    }
    await_records(scenario, "shop.mail.retry.1h", OUTAGE_KEYS);
    await_metadata(scenario, "mail", " outage=1");
}

/// Grows `accounts` to three partitions. Cases move at once. A key with a retry stays in its old task for an hour, and
/// its new task defers its next record.
fn leave_growth(scenario: &Scenario) {
    scenario.send_versions(&REFUSED_KEYS.map(|key| (key, 1, "refuse")));
    scenario.send_versions(&RETRIED_KEYS.map(|key| (key, 1, "fail")));
    await_records(scenario, "shop.accounts.dlq", REFUSED_KEYS.len());
    await_records(scenario, "shop.accounts.retry.1h", RETRIED_KEYS.len());
    scenario.kafka.grow("shop-accounts", 3);
    scenario.run(
        0,
        "topics grow --pipeline accounts --partitioner java --settle 0s",
    );
    scenario.send_versions(&RETRIED_KEYS.map(|key| (key, 2, "accept")));
    eventually("every second record is held or deferred", || {
        let count = |word: &str| {
            let rest = word
                .strip_prefix("held=")
                .or(word.strip_prefix("deferred="));
            rest?.split('@').next()?.parse::<usize>().ok()
        };
        let marks = metadata(scenario, "accounts").join(" ");
        marks.split(' ').filter_map(count).sum::<usize>() == RETRIED_KEYS.len()
    });
}

/// A heartbeat has a latency once calls have succeeded in three different seconds.
fn leave_latency(scenario: &Scenario) {
    eventually("a heartbeat has the latency", || {
        scenario.send_orders(1, "accept", [0]);
        let heartbeats = scenario.kafka.read("shop.bulletins").into_iter();
        let mut values = heartbeats.filter_map(|heartbeat| heartbeat.value);
        values.any(|value| String::from_utf8_lossy(&value).contains("recent_micros"))
    });
}

fn await_metadata(scenario: &Scenario, pipeline: &str, text: &str) {
    eventually(&format!("the offset metadata has `{text}`"), || {
        let marks = metadata(scenario, pipeline);
        marks.iter().any(|mark| mark.contains(text))
    });
}

/// The offset metadata of each source partition.
fn metadata(scenario: &Scenario, pipeline: &str) -> Vec<String> {
    let pipeline = scenario.pipeline(pipeline);
    let commits = offsets(scenario, &pipeline.group, &[pipeline.source.as_str()]);
    let values = commits.into_iter().map(|commit| commit.value.unwrap());
    Vec::from_iter(values.map(|value| String::from_utf8(value.into()).unwrap()))
}
