//! The scenario that all consumers go through. Each has a broker of its own, because their
//! configuration names the topics.

use std::time::Duration;
use std::{fs, thread};

use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::{Header, OwnedHeaders};
use redrive_topology::environment::Process;
use redrive_topology::model::{Pipeline, Topology};
use serde_json::{Value, json};

use super::billing::{Billing, Consumer, ORDERS, PARTITIONS, RETURNS};
use crate::binary::Binary;
use crate::control::redrive;
use crate::fail_point_switch::FailPointSwitch;
use crate::found::{self, Isolation};
use crate::process::eventually;
use crate::size;
use crate::support::{FetchedRecord, Kafka};

const TIERS_MS: [i64; 2] = [2_000, 4_000];
const TRACE: (&str, &str) = ("trace-id", "4bf92f35");

pub(super) fn retries_dead_letters_and_a_replay(consumer: Consumer) {
    let mut shop = Shop::create(consumer, TIERS_MS);
    let mut billing = Billing::start(consumer, &shop.kafka);
    shop.send_under_kills();

    let worker = Binary::run(&shop.text, 0);
    eventually("every broken order is a dead letter", || {
        shop.has_all_dead_letters()
    });
    billing.catch_up(&shop.kafka);
    shop.assert_returns(0);
    shop.assert_dead_letters();
    assert_eq!(billing.charged(), shop.orders(&[Plan::Good, Plan::Flaky]));
    worker.kill();

    billing.deploy_fix(&shop.kafka);
    let worker = shop.replay_under_a_kill();
    assert_eq!(worker.end().code(), Some(0));
    billing.catch_up(&shop.kafka);
    shop.assert_returns(1);
    assert_eq!(billing.charged(), shop.orders(&Plan::ALL));
    assert_eq!(shop.dead_letters(), shop.orders(&[Plan::Broken]).len());
    shop.assert_another_group_reads_each_order_once();
}

/// The outage outlasts the framework's retries twice. Some orders have failed in another group before.
pub(super) fn recovery_from_an_outage() {
    // The outage ends within the second delay.
    let mut shop = Shop::create(Consumer::Retrying, [2_000, 30_000]);
    let billing = Billing::start(Consumer::Retrying, &shop.kafka);
    fs::write(billing.outage(), "").unwrap();
    let worker = Binary::run(&shop.text, 0);
    shop.send(10);
    let old = [
        ("kafka_dlt-original-topic", "invoices"),
        ("kafka_dlt-original-consumer-group", "audit"),
        (
            "kafka_dlt-exception-fqcn",
            "java.lang.IllegalStateException",
        ),
    ];
    shop.send_with(10, &old);
    eventually("all orders wait in the second tier", || {
        shop.kafka.count(shop.pipeline.tiers[1].topic.name.as_str()) >= shop.sent
    });
    fs::remove_file(billing.outage()).unwrap();
    eventually("all orders have returned twice", || {
        shop.kafka.count(RETURNS) >= 2 * shop.sent
    });
    billing.catch_up(&shop.kafka);
    assert_eq!(worker.end().code(), Some(0));
    assert_eq!(billing.charged(), shop.orders(&Plan::ALL));
    assert_eq!(shop.dead_letters(), 0);
    for returned in of_order(&shop.kafka.read_stable(RETURNS), 0) {
        assert!(returned.text("redrive-first-origin").starts_with("orders/"));
    }
}

/// What the consumer does with an order before the fix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Plan {
    Good,
    /// Fails once.
    Flaky,
    /// Always fails.
    Broken,
}

impl Plan {
    const ALL: [Self; 3] = [Self::Good, Self::Flaky, Self::Broken];

    const fn of(number: usize) -> Self {
        Self::ALL[number % Self::ALL.len()]
    }
}

fn key(number: usize) -> Vec<u8> {
    format!("order-{number}").into_bytes()
}

fn value(number: usize) -> Vec<u8> {
    let (amount, stock) = match Plan::of(number) {
        Plan::Good => ("12", "3"),
        Plan::Flaky => ("12", "three"),
        Plan::Broken => ("twelve", "3"),
    };
    let order = json!({ "id": format!("order-{number}"), "amount": amount, "stock": stock });
    order.to_string().into_bytes()
}

/// The records of one order, oldest first.
fn of_order(records: &[FetchedRecord], number: usize) -> Vec<&FetchedRecord> {
    let key = Some(key(number));
    let mut records: Vec<_> = records.iter().filter(|record| record.key == key).collect();
    records.sort_by_key(|record| record.timestamp);
    records
}

struct Shop {
    kafka: Kafka,
    consumer: Consumer,
    text: String,
    pipeline: Pipeline,
    sent: usize,
}

impl Shop {
    fn create(consumer: Consumer, tiers_ms: [i64; 2]) -> Self {
        let kafka = Kafka::start();
        // The broker's clock shows how long a failure has waited. Connect keeps a record's timestamp.
        let append_time = [("message.timestamp.type", "LogAppendTime")];
        kafka.create(ORDERS, PARTITIONS, &[]);
        kafka.create(RETURNS, PARTITIONS, &append_time);
        for topic in consumer.failure_topics() {
            kafka.create(topic, consumer.failure_partitions(), &append_time);
        }
        let bootstrap = kafka.bootstrap();
        let sources = consumer.failure_topics();
        let group = consumer.group();
        let tiers = tiers_ms.map(|delay| format!("{delay}ms"));
        let text = format!(
            r#"edition = 2
app = "shop"
kafka.bootstrap = ["{bootstrap}"]
http.listen = "127.0.0.1:0"

[pipeline.billing]
sources = {sources:?}
start = "earliest"
retry.tiers = {tiers:?}
retry.crash-limit = "off"
handler.consumer = {{ group = "{group}", return-to = "{RETURNS}" }}
"#
        );
        let topology = Topology::compile(&text, "test.toml", &Process);
        let mut topology = topology.unwrap_or_else(|problems| panic!("{problems}"));
        let shop = Self {
            kafka,
            consumer,
            text,
            pipeline: topology.pipelines.remove(0),
            sent: 0,
        };
        shop.command(&["topics", "apply"]);
        shop
    }

    /// Kills redrive on either side of a commit, also of one that returns records.
    fn send_under_kills(&mut self) {
        let mut rounds = 0;
        let mut has_aborted_a_return = false;
        while rounds < 2 * size::repetitions() || !has_aborted_a_return {
            assert!(rounds < 10, "no kill has interrupted a return");
            let before = self.uncommitted_returns();
            self.send_until_killed("before-commit=kill");
            has_aborted_a_return |= self.uncommitted_returns() > before;
            self.send_until_killed("after-commit=kill");
            rounds += 1;
        }
    }

    /// The rule applies once the new failures wait in the first tier, so that a return is next.
    fn send_until_killed(&mut self, rule: &str) {
        let switch = FailPointSwitch::new();
        let mut worker = Binary::run_with_fail_points(&self.text, 0, &switch.rule(rule));
        self.send(size::records(12));
        let failures = self.orders(&[Plan::Flaky, Plan::Broken]).len();
        eventually("the failures wait in the first tier", || {
            assert_eq!(worker.ended(), None);
            self.kafka.count(self.pipeline.tiers[0].topic.name.as_str()) >= failures
        });
        switch.enable();
        // On a slow machine, the last commit may have passed.
        eventually("the worker is killed", || {
            !worker.is_running() || self.has_all_dead_letters()
        });
        assert!(worker.is_running() || worker.was_killed());
    }

    fn send(&mut self, count: usize) {
        self.send_with(count, &[TRACE]);
    }

    fn send_with(&mut self, count: usize, headers: &[(&str, &str)]) {
        let numbers = (self.sent..).take(count);
        let orders: Vec<_> = numbers.map(|number| (key(number), value(number))).collect();
        let headers = headers
            .iter()
            .fold(OwnedHeaders::new(), |all, &(key, value)| {
                let value = Some(value);
                all.insert(Header { key, value })
            });
        let records = orders
            .iter()
            .map(|(key, value)| (Some(&key[..]), Some(&value[..]), headers.clone()));
        self.kafka.produce_with_headers(ORDERS, None, records);
        self.sent += count;
    }

    /// Replays all dead letters, and returns the worker that has finished the replay.
    fn replay_under_a_kill(&self) -> Binary {
        let switch = FailPointSwitch::new();
        let rule = switch.rule("before-commit=kill");
        let mut first = Binary::run_with_fail_points(&self.text, 0, &rule);
        eventually("the worker has its tasks", || {
            redrive(&self.text, &["status"]).0 == Some(0)
        });
        switch.enable();
        thread::scope(|scope| {
            let arguments = &["dlq", "replay", "--all", "--ticket", "OPS-1", "--yes"];
            let replay = scope.spawn(|| self.command(arguments));
            assert!(first.was_killed());
            let second = Binary::run(&self.text, 0);
            let report = replay.join().unwrap();
            assert!(
                report.contains("returned") && !report.contains("recovered"),
                "{report}"
            );
            second
        })
    }

    /// Each failure with a tier left, and each replay, has one return with the order's bytes.
    fn assert_returns(&self, replays: usize) {
        let returns = self.kafka.read_stable(RETURNS);
        let topics = self.consumer.failure_topics().iter();
        let failures: Vec<_> = topics.flat_map(|topic| self.kafka.read(topic)).collect();
        for number in 0..self.sent {
            let failures = of_order(&failures, number);
            let returns = of_order(&returns, number);
            let expected = match Plan::of(number) {
                Plan::Good => (0, 0),
                Plan::Flaky => (1, 1),
                Plan::Broken => (TIERS_MS.len() + 1, TIERS_MS.len() + replays),
            };
            let counts = (failures.len(), returns.len());
            assert_eq!(counts, expected, "failures and returns of order {number}");
            for ((failure, returned), delay) in failures.iter().zip(&returns).zip(TIERS_MS) {
                let waited = returned.timestamp.unwrap() - failure.timestamp.unwrap();
                assert!(waited >= delay, "order {number}: {waited} of {delay} ms");
            }
            for returned in returns {
                let mut names: Vec<_> = returned.headers.iter().map(|(name, _)| name).collect();
                names.retain(|name| !name.starts_with("redrive-first-"));
                names.sort();
                assert_eq!(names, ["redrive-return", TRACE.0], "order {number}");
                assert_eq!(returned.text(TRACE.0), TRACE.1);
                assert_eq!(returned.value, Some(value(number)));
            }
        }
    }

    fn assert_dead_letters(&self) {
        let listed = self.command(&["dlq", "ls", "--limit", "1000", "--output", "json"]);
        assert_eq!(listed.lines().count(), self.orders(&[Plan::Broken]).len());
        for line in listed.lines() {
            let letter: Value = serde_json::from_str(line).unwrap();
            let detail = letter["detail"].as_str().unwrap();
            assert!(detail.contains(self.consumer.error()), "{letter}");
            assert_eq!(letter["attempts"], TIERS_MS.len() + 1, "{letter}");
        }
    }

    fn assert_another_group_reads_each_order_once(&self) {
        // Java's default, which would also show an aborted write to the topic.
        let mut config = found::reader_config(self.kafka.bootstrap(), Isolation::Uncommitted);
        config.set("group.id", "shipping");
        config.set("auto.offset.reset", "earliest");
        let shipping: BaseConsumer = config.create().unwrap();
        shipping.subscribe(&[ORDERS]).unwrap();
        let mut keys = Vec::new();
        let mut ends = 0;
        // A poll that serves a rebalance returns nothing.
        eventually("the other group has read every partition", || {
            for polled in std::iter::from_fn(|| shipping.poll(Duration::from_millis(100))) {
                match polled {
                    Ok(record) => keys.push(record.key().unwrap().to_vec()),
                    Err(KafkaError::PartitionEOF(_)) => ends += 1,
                    Err(error) => panic!("{error}"),
                }
            }
            ends >= PARTITIONS
        });
        let mut expected: Vec<_> = (0..self.sent).map(key).collect();
        keys.sort();
        expected.sort();
        assert_eq!(keys, expected);
    }

    /// The numbers of the orders with these plans.
    fn orders(&self, plans: &[Plan]) -> Vec<usize> {
        let has_plan = |number: &usize| plans.contains(&Plan::of(*number));
        (0..self.sent).filter(has_plan).collect()
    }

    /// The returns of open and aborted transactions.
    fn uncommitted_returns(&self) -> usize {
        let committed = self.kafka.count(RETURNS);
        self.kafka.read_uncommitted(RETURNS).len() - committed
    }

    fn dead_letters(&self) -> usize {
        self.kafka.count(self.pipeline.dead_letter.name.as_str())
    }

    fn has_all_dead_letters(&self) -> bool {
        self.dead_letters() >= self.orders(&[Plan::Broken]).len()
    }

    /// Runs a command that must succeed, and returns its stdout.
    fn command(&self, arguments: &[&str]) -> String {
        let (code, stdout, stderr) = redrive(&self.text, arguments);
        assert_eq!(code, Some(0), "{arguments:?}: {stdout}{stderr}");
        stdout
    }
}
