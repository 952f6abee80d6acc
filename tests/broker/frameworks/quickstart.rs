//! The README's topology on the shared broker: sends numbered orders and checks their results.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;
use serde_json::{Value, json};

use crate::binary::{Binary, CapturedLog};
use crate::control::redrive;
use crate::probe::Probes;
use crate::process::eventually;
use crate::readme;
use crate::size;
use crate::stopwatch::Stopwatch;
use crate::support::{BROKER_TIMEOUT, FetchedRecord, Kafka};

/// The sum of the tiers.
pub(super) const RETRY_SCHEDULE: Duration = Duration::from_secs(3);

/// The README's topology, with names of its own, before its topics exist.
#[derive(Clone, Debug)]
pub(super) struct Quickstart {
    lines: Vec<String>,
    partitions: i32,
    output_config: Vec<(&'static str, &'static str)>,
}

impl Quickstart {
    /// With tiers of 1 s and 2 s. The last tier does not repeat, so only the defaults can carry a
    /// record through an outage.
    pub(super) fn new(url: &str) -> Self {
        Self::readme(url).replace("tiers", r#"["1s", "2s"]"#)
    }

    /// With the README's retry schedule.
    pub(super) fn readme(url: &str) -> Self {
        let kafka = Kafka::shared();
        let lines = readme::blocks("toml")[0]
            .lines()
            .map(str::to_owned)
            .collect();
        let name = kafka.name("shop");
        let mut topology = Self {
            lines,
            partitions: size::either(2, 6),
            output_config: Vec::new(),
        }
        .replace("app", &format!("{name:?}"))
        .replace("bootstrap", &format!("[{:?}]", kafka.bootstrap()))
        .replace("source", &format!("\"{name}-orders\""))
        .replace("output", &format!("\"{name}-done\""))
        .replace("url", &format!("{url:?}"));
        topology
            .lines
            .push("[http]\nlisten = { env = 'LISTEN', default = '127.0.0.1:0' }".to_owned());
        topology.lines.push("admin-listen = 'off'".to_owned());
        topology
    }

    /// Sets a key in a table of the pipeline to a TOML value.
    pub(super) fn set(self, table: &str, key: &str, value: &str) -> Self {
        let mut topology = self.without(key);
        let heading = format!("[pipeline.orders.{table}]");
        let line = format!("{key} = {value}");
        match topology
            .lines
            .iter()
            .position(|line| line.starts_with(&heading))
        {
            Some(at) => topology.lines.insert(at + 1, line),
            None => topology.lines.extend([heading, line]),
        }
        topology
    }

    pub(super) const fn partitions(mut self, partitions: i32) -> Self {
        self.partitions = partitions;
        self
    }

    /// Sets a property of the output topic.
    pub(super) fn output_config(mut self, name: &'static str, value: &'static str) -> Self {
        self.output_config.push((name, value));
        self
    }

    /// Declares that another file of the same app has a pipeline with this name on the same source.
    pub(super) fn separate_from(&self, name: &str) -> Self {
        let mut topology = self.clone();
        let is_heading = |line: &String| line.starts_with("[pipeline.orders]");
        let heading = topology.lines.iter().position(is_heading).unwrap();
        let line = format!("separate-from = {name:?}");
        topology.lines.insert(heading + 1, line);
        topology
    }

    /// Another pipeline of the same app, on the same source and handler.
    pub(super) fn sibling(&self, name: &str) -> Self {
        let output = format!("{:?}", Kafka::shared().name(name));
        let mut sibling = self.clone().replace("output", &output);
        for line in &mut sibling.lines {
            *line = line.replace("[pipeline.orders", &format!("[pipeline.{name}"));
        }
        sibling
    }

    /// Creates the topics.
    pub(super) fn create(&self) -> Pipeline {
        let kafka = Kafka::shared();
        let text = self.lines.join("\n");
        let topology = Topology::compile(&text, "README.md", &Process);
        let compiled = topology
            .unwrap_or_else(|problems| panic!("{problems}"))
            .pipelines
            .remove(0);
        let source = compiled.source.to_string();
        let output = compiled.output().unwrap().to_string();
        if !kafka.has_topic(&source, self.partitions) {
            kafka.create(&source, self.partitions, &[]);
        }
        kafka.create(&output, self.partitions, &self.output_config);
        let (code, stdout, stderr) = redrive(&text, &["topics", "apply"]);
        assert_eq!(code, Some(0), "{stdout}{stderr}");
        let dead_letters = compiled.dead_letter.name.to_string();

        Pipeline {
            source,
            group: compiled.group,
            output,
            dead_letters,
            text,
            sent: AtomicUsize::new(0),
            is_catching_up: AtomicBool::new(false),
        }
    }

    fn replace(mut self, key: &str, value: &str) -> Self {
        let line = self.lines.iter_mut().find(|line| assigns(line, key));
        *line.unwrap_or_else(|| panic!("the README's topology has no `{key}`")) =
            format!("{key} = {value}");
        self
    }

    fn without(mut self, key: &str) -> Self {
        self.lines.retain(|line| !assigns(line, key));
        self
    }
}

/// A pipeline whose topics exist.
pub(super) struct Pipeline {
    pub(super) source: String,
    pub(super) group: String,
    output: String,
    dead_letters: String,
    pub(super) text: String,
    sent: AtomicUsize,
    is_catching_up: AtomicBool,
}

impl Pipeline {
    pub(super) fn run(&self, instance: u32) -> Worker {
        let probes = Probes::on_free_port();
        let (process, log) = Binary::run_captured_with(
            &self.text,
            instance,
            "info",
            &[("LISTEN", probes.address())],
        );
        Worker {
            process,
            log: Log(log),
            probes,
        }
    }

    /// Sends orders with consecutive ids, each with a key of its own.
    pub(super) fn send(&self, count: usize) {
        self.send_with(count, &json!({}));
    }

    /// Like [`Self::send`], with further fields in each order.
    pub(super) fn send_with(&self, count: usize, fields: &Value) {
        let orders: Vec<_> = (0..count)
            .map(|_| self.next_order(fields.clone()))
            .collect();
        let records: Vec<_> = orders
            .iter()
            .map(|(key, value)| (Some(key.as_bytes()), Some(value.as_bytes())))
            .collect();
        Kafka::shared().produce(&self.source, None, &records);
    }

    /// Sends one order with this key to a partition.
    pub(super) fn send_to(&self, partition: i32, key: &str) {
        let (_, value) = self.next_order(json!({}));
        Kafka::shared().produce(
            &self.source,
            Some(partition),
            &[(Some(key.as_bytes()), Some(value.as_bytes()))],
        );
    }

    /// Sends `rate` orders per second, evenly spaced, while `scenario` runs. A small run skips orders
    /// while those of ten seconds are unfinished, because a busy machine might never catch up.
    pub(super) fn under_load(&self, rate: usize, scenario: impl FnOnce() + Send) {
        let producer: ThreadedProducer<DefaultProducerContext> = Kafka::shared()
            .config()
            .set("enable.idempotence", "true")
            .create()
            .unwrap();
        let clock = Stopwatch::start();
        let interval = 1.0 / f64::from(u32::try_from(rate).unwrap());
        thread::scope(|scope| {
            let scenario = scope.spawn(scenario);
            let mut due = 0.0;
            let mut finished = 0;
            while !scenario.is_finished() {
                let is_behind = self.is_catching_up.load(Ordering::SeqCst)
                    || self.sent.load(Ordering::SeqCst) >= finished + rate * 10;
                if size::is_full() || !is_behind {
                    let (key, value) = self.next_order(json!({}));
                    producer
                        .send(BaseRecord::to(&self.source).key(&key).payload(&value))
                        .unwrap();
                } else {
                    finished = self.fates();
                }
                due += interval;
                thread::sleep(Duration::from_secs_f64((due - clock.seconds()).max(0.0)));
            }
        });
        producer.flush(BROKER_TIMEOUT).unwrap();
    }

    pub(super) fn results(&self) -> Vec<FetchedRecord> {
        Kafka::shared().read(&self.output)
    }

    pub(super) fn dead_letters(&self) -> Vec<FetchedRecord> {
        Kafka::shared().read(&self.dead_letters)
    }

    /// The number of results and dead letters so far.
    pub(super) fn fates(&self) -> usize {
        Kafka::shared().count(&self.output) + Kafka::shared().count(&self.dead_letters)
    }

    /// Waits until there are as many results and dead letters as orders.
    pub(super) fn await_fates(&self) {
        eventually("every order is a result or a dead letter", || {
            self.fates() >= self.sent.load(Ordering::SeqCst)
        });
    }

    /// Under load: waits for the orders that have been sent so far. A small run sends none meanwhile:
    /// on a busy machine the handler is saturated, and new records would get most of its calls.
    pub(super) fn catch_up(&self) {
        self.is_catching_up.store(true, Ordering::SeqCst);
        let mut open: HashSet<_> = (0..self.sent.load(Ordering::SeqCst)).map(key_of).collect();

        eventually("the earlier orders are results or dead letters", || {
            for record in self.results().into_iter().chain(self.dead_letters()) {
                open.remove(str::from_utf8(&record.key.unwrap()).unwrap());
            }
            open.is_empty()
        });
        self.is_catching_up.store(false, Ordering::SeqCst);
    }

    /// Waits for all orders, stops the workers, and checks that each order has exactly one result,
    /// `{"accepted": id}`. Returns the number of orders.
    pub(super) fn assert_one_result_each(
        &self,
        workers: impl IntoIterator<Item = Worker>,
    ) -> usize {
        self.await_fates();
        workers.into_iter().for_each(Worker::stop);
        self.assert_no_dead_letters();
        let id = |result: &FetchedRecord| {
            let value: Value = serde_json::from_slice(result.value.as_deref().unwrap()).unwrap();
            let id = value["accepted"]
                .as_u64()
                .unwrap_or_else(|| panic!("wrong result: {value}"));
            assert_eq!(value, json!({ "accepted": id }));
            usize::try_from(id).unwrap()
        };
        let mut ids: Vec<_> = self.results().iter().map(id).collect();
        ids.sort_unstable();
        let sent = self.sent.load(Ordering::SeqCst);
        let wrong = ids
            .iter()
            .enumerate()
            .find(|(expected, id)| expected != *id);
        assert_eq!(
            (ids.len(), wrong),
            (sent, None),
            "the number of results, and the first unexpected id"
        );
        sent
    }

    pub(super) fn assert_no_dead_letters(&self) {
        let mut causes = BTreeMap::new();
        for letter in self.dead_letters() {
            let (count, _example) = causes
                .entry(letter.text("redrive-reason"))
                .or_insert_with(|| (0_usize, letter.text("redrive-history")));
            *count += 1;
        }
        assert!(
            causes.is_empty(),
            "dead letters of {:?} orders: {causes:?}",
            self.sent
        );
    }

    fn next_order(&self, mut fields: Value) -> (String, String) {
        let id = self.sent.fetch_add(1, Ordering::SeqCst);
        fields["id"] = id.into();
        (key_of(id), fields.to_string())
    }
}

/// A `redrive run` process.
#[derive(Debug)]
pub(super) struct Worker {
    pub(super) process: Binary,
    log: Log,
    probes: Probes,
}

impl Worker {
    /// Handler calls so far with this `result` label.
    pub(super) fn calls(&self, result: &str) -> usize {
        count_calls(&self.metrics(), &format!("result=\"{result}\""))
    }

    pub(super) fn has_logged(&self, text: &str) -> bool {
        self.log.0.contents().contains(text)
    }

    pub(super) fn failed_calls(&self) -> usize {
        let metrics = self.metrics();
        count_calls(&metrics, "") - count_calls(&metrics, "result=\"done\"")
    }

    /// Waits until `count` more calls have succeeded.
    pub(super) fn await_successes(&self, count: usize) {
        let goal = self.calls("done") + count;
        eventually("more calls succeed", || self.calls("done") >= goal);
    }

    pub(super) fn stop(self) {
        assert_eq!(self.process.end().code(), Some(0));
    }

    pub(super) fn log(&self) -> String {
        self.log.0.contents()
    }

    fn metrics(&self) -> String {
        let mut response = None;
        eventually("redrive serves its metrics", || {
            response = self.probes.ask("/metrics/process");
            response.is_some()
        });
        response.unwrap().text
    }
}

/// Printed when it is dropped, so that the test runner shows it if the test fails.
#[derive(Debug)]
struct Log(CapturedLog);

impl Drop for Log {
    fn drop(&mut self) {
        println!("{}", self.0.contents());
    }
}

/// Lets a fault last. The duration is part of the scenario; nothing is expected to finish within
/// it.
pub(super) fn let_pass(duration: Duration) {
    thread::sleep(duration);
}

pub(super) fn key_of(id: usize) -> String {
    format!("customer-{id}")
}

fn assigns(line: &str, key: &str) -> bool {
    line.split_once('=')
        .is_some_and(|(name, _)| name.trim() == key)
}

fn count_calls(metrics: &str, label: &str) -> usize {
    let series = metrics
        .lines()
        .filter(|line| line.starts_with("redrive_executions_seconds_count"));
    let value = |line: &str| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap();
    series.filter(|line| line.contains(label)).map(value).sum()
}
