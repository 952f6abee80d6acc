//! A pipeline with an in-process HTTP handler, whose records the ledger audits.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use crate::watermarks::Watermarks;
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use rdkafka::error::KafkaError;
use redrive_topology::model::Pipeline;
use tokio::runtime::Runtime;

use crate::binary::{Binary, CapturedLog};
use crate::found::{self, Isolation};
use crate::group::{expel_members, marks, writers};
use crate::handler::{HandlerResponse, HttpHandler, text_response};
use crate::ledger::{Report, Rules, audit};
use crate::process::eventually;
use crate::readback;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;
use crate::watching::LedgerWatch;

/// Enough for several tasks, and few enough for many records per key.
const PARTITIONS: i32 = 4;
/// Each key has many records, and there are fewer keys than concurrent calls.
pub(crate) const KEYS: usize = 40;
/// Padding that makes transactions take measurable time.
const FILLER: usize = 500;

/// The length of the handler's error text. It exceeds what redrive stores.
const EXPLANATION: usize = 2_000;

/// The handler's planned response to a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    Succeeds,
    FailsOnce,
    FailsForEver,
}

impl Plan {
    /// Of 20 records, 3 fail once and 1 always fails, spread over all keys.
    pub(crate) fn mixed(number: usize) -> Self {
        match (number / KEYS + number) % 20 {
            3 | 9 | 14 => Self::FailsOnce,
            18 => Self::FailsForEver,
            _ => Self::Succeeds,
        }
    }

    const fn word(self) -> &'static str {
        match self {
            Self::Succeeds => "succeeds",
            Self::FailsOnce => "fails once",
            Self::FailsForEver => "fails for ever",
        }
    }
}

/// How many records a call carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Calls {
    Single,
    /// Up to 100. Every record has a key of its own, and only the handler's batches decide failures.
    Batches,
}

/// A pipeline, its handler, and the records sent to it.
pub(crate) struct TestPipeline {
    pub(crate) kafka: &'static Kafka,
    pub(crate) pipeline: Pipeline,
    rules: Rules,
    pub(crate) handler: HttpHandler,
    calls: Calls,
    text: String,
    sent: usize,
    /// Runs the handler.
    _runtime: Runtime,
}

impl fmt::Debug for TestPipeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TestPipeline")
    }
}

impl TestPipeline {
    /// Creates a pipeline with one tier of this delay. Starts no process.
    pub(crate) fn set(delay: &str) -> Self {
        Self::with(|draft| draft.tiers(&[delay]))
    }

    /// Creates a pipeline whose draft `add` modifies. Starts no process.
    pub(crate) fn with(add: impl FnOnce(TopologyBuilder) -> TopologyBuilder) -> Self {
        Self::on(Kafka::shared(), add)
    }

    /// Like [`Self::with`], on the given broker.
    pub(crate) fn on(
        kafka: &'static Kafka,
        add: impl FnOnce(TopologyBuilder) -> TopologyBuilder,
    ) -> Self {
        Self::with_calls(kafka, Calls::Single, add)
    }

    /// Like [`Self::on`], with or without batches.
    pub(crate) fn with_calls(
        kafka: &'static Kafka,
        calls: Calls,
        add: impl FnOnce(TopologyBuilder) -> TopologyBuilder,
    ) -> Self {
        let batch = match calls {
            Calls::Single => "batch = 'off'",
            Calls::Batches => "batch.max-wait = '200ms'",
        };
        let runtime = Runtime::new().expect("a runtime");
        let handler = runtime
            .block_on(HttpHandler::start("/work", answer))
            .expect("a handler");
        // Tests hold the responses until a call of every key is in flight, which an adaptive limit would not allow.
        let draft = TopologyBuilder::new(kafka, PARTITIONS).http_with(
            &handler.url,
            "2m",
            &["adaptive-concurrency = false", batch],
        );
        let draft = add(draft.drain("30s"));
        let topology = draft.create(kafka);
        let pipeline = topology.pipelines[0].clone();
        Self {
            kafka,
            rules: readback::rules(&topology, &pipeline),
            pipeline,
            handler,
            calls,
            text: draft.text(kafka),
            sent: 0,
            _runtime: runtime,
        }
    }

    /// Produces records to the source, with many per key.
    pub(crate) fn send(&mut self, count: usize, plan: impl Fn(usize) -> Plan) {
        let numbers = self.sent..self.sent + count;
        let filler = "x".repeat(FILLER);
        let pairs: Vec<(String, String)> = numbers
            .map(|number| {
                let (key, plan) = match self.calls {
                    Calls::Single => (number % KEYS, plan(number)),
                    Calls::Batches => (number, Plan::Succeeds),
                };
                (
                    format!("key-{key}"),
                    format!("{}, {number} {filler}", plan.word()),
                )
            })
            .collect();
        let records: Vec<_> = pairs
            .iter()
            .map(|(key, value)| (Some(key.as_bytes()), Some(value.as_bytes())))
            .collect();
        self.kafka
            .produce(self.pipeline.source.as_str(), None, &records);
        self.sent += count;
    }

    /// The text of its topology.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Starts a process.
    pub(crate) fn run(&self, instance: u32) -> Binary {
        Binary::run(&self.text, instance)
    }

    /// Starts a process with fail-point actions.
    pub(crate) fn run_with_fail_points(&self, instance: u32, orders: &str) -> Binary {
        Binary::run_with_fail_points(&self.text, instance, orders)
    }

    /// Starts a process whose wall clock is `skew` milliseconds ahead.
    pub(crate) fn run_with_clock_skew(&self, instance: u32, skew: i64) -> Binary {
        Binary::run_with_clock_skew(&self.text, instance, skew)
    }

    /// Starts a process and captures its stderr.
    pub(crate) fn run_captured(&self, instance: u32) -> (Binary, CapturedLog) {
        Binary::run_captured(&self.text, instance)
    }

    /// Like [`Self::run_captured`], with fail-point actions.
    pub(crate) fn run_captured_with_fail_points(
        &self,
        instance: u32,
        orders: &str,
    ) -> (Binary, CapturedLog) {
        Binary::run_captured_with_fail_points(&self.text, instance, orders)
    }

    pub(crate) fn output(&self) -> &str {
        self.pipeline.output.as_ref().unwrap().as_str()
    }

    pub(crate) fn tier(&self) -> &str {
        self.pipeline.tiers.first().unwrap().topic.name.as_str()
    }

    pub(crate) fn dead_letters(&self) -> &str {
        self.pipeline.dead_letter.name.as_str()
    }

    /// The workers that have last committed the source's partitions.
    pub(crate) fn writers(&self) -> BTreeSet<u64> {
        writers(
            self.kafka,
            &self.pipeline.group,
            self.pipeline.source.as_str(),
            PARTITIONS,
        )
    }

    /// Removes all members from the group without waiting for their sessions to expire.
    pub(crate) fn expel_members(&self) {
        expel_members(self.kafka, &self.pipeline.group);
    }

    /// A lower bound on the number of transactions.
    pub(crate) fn transactions(&self) -> u64 {
        let marks = marks(
            self.kafka,
            &self.pipeline.group,
            self.pipeline.source.as_str(),
            PARTITIONS,
        );
        marks
            .iter()
            .flatten()
            .map(|mark| mark.sequence.0)
            .max()
            .unwrap_or_default()
    }

    /// Whether every record has its fate.
    pub(crate) fn is_drained(&self) -> bool {
        self.kafka.read(self.output()).len() + self.kafka.read(self.dead_letters()).len()
            >= self.sent
    }

    /// Waits until every record has its fate, and the group has committed to the ends.
    pub(crate) fn drain(&self) {
        eventually("every record has its fate", || self.is_drained());
        let topics = readback::topics(&self.pipeline).unwrap();
        readback::committed_to_the_ends(self.kafka.bootstrap(), &self.pipeline.group, &topics)
            .unwrap_or_else(|error| panic!("{error:#}"));
    }

    /// Waits for a condition that holds only under load. Sends more records whenever the pipeline
    /// drains first.
    pub(crate) fn wait_under_load(&mut self, what: &str, mut is: impl FnMut(&Self) -> bool) {
        eventually(what, || {
            let so = is(self);
            if !so && self.is_drained() {
                self.send(500, Plan::mixed);
            }
            so
        });
    }

    /// Waits under load until another output is committed.
    pub(crate) fn next_commit(&mut self) {
        self.next_commit_checking(|| {});
    }

    /// Like [`Self::next_commit`], but fails with the exit status if the process exits first.
    pub(crate) fn next_commit_of(&mut self, process: &mut Binary) {
        self.next_commit_checking(|| assert_eq!(process.ended(), None, "exited before a commit"));
    }

    fn next_commit_checking(&mut self, mut check: impl FnMut()) {
        let before = self.kafka.read(self.output()).len();
        let reader = found::reader(
            self.kafka.bootstrap(),
            &[self.output()],
            Isolation::Committed,
        );
        let reader = reader.expect("a reader");
        let mut count = 0;
        self.wait_under_load("a further output is committed", |_| {
            check();
            while let Some(polled) = reader.poll(Duration::from_millis(500)) {
                match polled {
                    Ok(_) => count += 1,
                    Err(KafkaError::PartitionEOF(_)) => {}
                    Err(error) => panic!("read the output: {error}"),
                }
                if count > before {
                    return true;
                }
            }
            false
        });
    }

    /// Suspends a process under load while it has an open transaction on `outputs`.
    pub(crate) fn freeze_within_a_transaction(&mut self, process: &Binary, outputs: &Watermarks) {
        self.wait_under_load("a transaction is open in a process that is stopped", |_| {
            // Wait for an open transaction first, because a random moment rarely falls within one.
            if !(0..100).any(|_| outputs.is_open()) {
                return false;
            }
            process.freeze();
            let open = outputs.stays_open();
            if !open {
                process.thaw();
            }
            open
        });
    }

    /// Starts a ledger watch.
    pub(crate) fn watch(&self) -> LedgerWatch {
        let topics = readback::topics(&self.pipeline).unwrap();
        let rules = self.rules.clone();
        LedgerWatch::start(self.kafka.bootstrap(), &self.pipeline.group, &topics, rules)
            .expect("a watch")
    }

    /// Like [`Self::audit`], and includes the findings of a watch.
    pub(crate) fn audit_watched(&self, watching: LedgerWatch) -> Report {
        let mut report = self.audit();
        let watched = watching
            .finish(Some(&self.handler.starts()))
            .expect("everything was watched");
        report.join(&self.rules, &watched);
        report
    }

    /// Reads all topics back and audits them. Call this after the last process has exited.
    pub(crate) fn audit(&self) -> Report {
        let topics = readback::topics(&self.pipeline).unwrap();
        let starts = Some(self.handler.starts());
        let history = readback::history(
            self.kafka.bootstrap(),
            &self.pipeline.group,
            &topics,
            starts,
        );
        let report = audit(&self.rules, &history.expect("read everything back"));
        assert_eq!(report.source, self.sent, "what was sent is there");
        report
    }
}

fn answer(attempt: u32, value: Bytes) -> HandlerResponse {
    let plan = [Plan::Succeeds, Plan::FailsOnce, Plan::FailsForEver]
        .into_iter()
        .find(|plan| value.starts_with(plan.word().as_bytes()));
    match plan {
        None => text_response(StatusCode::BAD_REQUEST, "no plan"),
        Some(Plan::FailsOnce) if attempt <= 1 => {
            text_response(StatusCode::SERVICE_UNAVAILABLE, "try later")
        }
        Some(Plan::FailsForEver) => {
            text_response(StatusCode::SERVICE_UNAVAILABLE, "☠".repeat(EXPLANATION))
        }
        Some(Plan::Succeeds | Plan::FailsOnce) => {
            (StatusCode::OK, [(CONTENT_TYPE, "text/plain")], value)
        }
    }
}
