//! One of the two clusters, with the app `shop` and its handler.

use std::collections::BTreeSet;
use std::future::ready;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;

use rdkafka::message::{Header, OwnedHeaders};
use redrive_topology::environment::Process;
use redrive_topology::model::{Pipeline, Topology};
use serde_json::Value;

use crate::binary::{Binary, CapturedLog};
use crate::failover::run_command;
use crate::fixture::runtime;
use crate::server::{RecordedRequest, Server, answer};
use crate::support::Kafka;
use crate::{group, readback};

/// All pipelines share these topics, which docs/operations/failover.md names.
pub(super) const SOURCE: &str = "orders";
pub(super) const OUTPUT: &str = "orders.done";
pub(super) const PARTITIONS: i32 = 3;
pub(super) const KEYS: u32 = 12;

/// The pipeline without an output.
pub(super) const SINK: &str = "sink";

/// The pipeline whose handler rejects [`REJECTED`], except in a replay.
pub(super) const STOPPED: &str = "stopped";
pub(super) const REJECTED: Order = Order { key: 0, version: 3 };

/// The pipeline with `sources`.
pub(super) const COPIED: &str = "copied";

/// The names of the pipelines, and the settings in which they differ.
pub(super) const PIPELINES: [(&str, &str); 10] = [
    ("unordered", ""),
    (SINK, ""),
    ("park", r#"order.while-retrying = "park""#),
    ("strict", r#"order.guard = "strict""#),
    (STOPPED, r#"order.guard = "strict""#),
    (COPIED, r#"order.while-retrying = "park""#),
    (
        "latest",
        r#"order = { guard = "latest", version = { header = "rev" } }"#,
    ),
    (
        "offset",
        r#"order = { guard = "latest", version = "offset" }"#,
    ),
    (
        "contiguous",
        r#"order = { guard = "contiguous", version = { header = "rev" }, first = 1, gap-timeout = "1h" }"#,
    ),
    (
        "tenants",
        r#"order.while-retrying = "park"
           tenants = { key = { header = "tenant" }, rate = "10/s" }"#,
    ),
];

/// A source record. Its value is a text such as `k3 7`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Order {
    pub(super) key: u32,
    pub(super) version: u32,
}

impl Order {
    fn read(value: &[u8]) -> Self {
        let (key, version) = str::from_utf8(value).unwrap().split_once(' ').unwrap();
        Self {
            key: key.strip_prefix('k').unwrap().parse().unwrap(),
            version: version.parse().unwrap(),
        }
    }
}

/// These versions of every key, in order.
pub(super) fn orders(versions: RangeInclusive<u32>) -> impl Iterator<Item = Order> {
    versions.flat_map(|version| (0..KEYS).map(move |key| Order { key, version }))
}

pub(super) struct Call {
    pub(super) pipeline: String,
    pub(super) order: Order,
    pub(super) idempotency_key: String,
    /// `Redrive-Version`.
    pub(super) guard_version: Option<u64>,
    pub(super) succeeds: bool,
    is_rejected: bool,
}

impl Call {
    fn of(request: &RecordedRequest) -> Self {
        let (_, query) = request.line.split_once("&pipeline=").unwrap();
        let (pipeline, _) = query.split_once(' ').unwrap();
        let attempt: u32 = request.header("redrive-attempt").unwrap().parse().unwrap();
        let mut hasher = DefaultHasher::new();
        (pipeline, &request.body, attempt).hash(&mut hasher);
        let order = Order::read(&request.body);
        let is_rejected = (pipeline, order) == (STOPPED, REJECTED)
            && request.header("redrive-replay-id").is_none();
        Self {
            pipeline: pipeline.to_owned(),
            order,
            is_rejected,
            idempotency_key: request.header("idempotency-key").unwrap().to_owned(),
            guard_version: request
                .header("redrive-version")
                .map(|version| version.parse().unwrap()),
            // One call in five fails, but never the last attempt.
            succeeds: !is_rejected && (attempt > 2 || !hasher.finish().is_multiple_of(5)),
        }
    }
}

pub(super) struct Site {
    pub(super) kafka: Kafka,
    /// That of the mirrored topics.
    prefix: &'static str,
    handler: Server,
    text: String,
    topology: Topology,
}

impl Site {
    /// Starts the broker and the handler, and creates the topics.
    pub(super) fn start() -> Self {
        Self::with_prefix("")
    }

    pub(super) fn with_prefix(prefix: &'static str) -> Self {
        let kafka = Kafka::start();
        let handler = runtime().block_on(Server::start(|request: RecordedRequest| {
            let call = Call::of(&request);
            let output = [call.pipeline.as_bytes(), b" ", &request.body].concat();
            ready(match (call.succeeds, call.pipeline == SINK) {
                (true, true) => answer(204, &[], b""),
                (true, false) => answer(200, &[], &output),
                (false, _) if call.is_rejected => answer(422, &[], b""),
                (false, _) => answer(500, &[], &output),
            })
        }));
        let bootstrap = kafka.bootstrap();
        let url = &handler.url;
        let mut text = format!(
            r#"edition = 2
               app = "shop"
               kafka.bootstrap = ["{bootstrap}"]
               http.listen = "127.0.0.1:0""#
        );
        for (name, settings) in PIPELINES {
            let output = (name != SINK).then(|| format!("output = \"{OUTPUT}\""));
            let output = output.unwrap_or_default();
            let source = if name == COPIED {
                format!(
                    r#"sources = ["{SOURCE}"]
                           topics.partitions = {PARTITIONS}"#
                )
            } else {
                format!(r#"source = "{prefix}{SOURCE}""#)
            };
            text += &format!(
                r#"
                [pipeline.{name}]
                {source}
                topics.prefix = "{prefix}"
                {output}
                start = "earliest"
                identity.default-id = "content"
                handler.http = {{ url = "{url}&pipeline={name}", timeout = "2m" }}
                retry.tiers = ["1s", "2s"]
                workers = {{ static-membership = false, session-timeout = "300s", transaction-timeout = "4m" }}
                {settings}"#
            );
        }
        let topology = Topology::compile(&text, "shop.toml", &Process);
        let topology = topology.unwrap_or_else(|diagnostics| panic!("{diagnostics}"));
        let topics = [
            format!("{prefix}{SOURCE}"),
            format!("{prefix}{OUTPUT}"),
            SOURCE.to_owned(),
            OUTPUT.to_owned(),
        ];
        for topic in BTreeSet::from(topics) {
            kafka.create(&topic, PARTITIONS, &[]);
        }
        let (code, told) = run_command(&text, "topics apply", None);
        assert_eq!(code, Some(0), "{told}");
        Self {
            kafka,
            prefix,
            handler,
            text,
            topology,
        }
    }

    pub(super) fn pipeline(&self, name: &str) -> &Pipeline {
        let mut all = self.topology.pipelines.iter();
        all.find(|pipeline| pipeline.name == name).unwrap()
    }

    pub(super) fn work(&self) -> (Binary, CapturedLog) {
        Binary::run_captured(&self.text, 0)
    }

    /// Runs the command, and returns the report of each pipeline without its outcome.
    pub(super) fn failover(&self, flags: &str, code: i32, outcome: &str) -> Vec<Value> {
        let line = format!("failover --output=json --quiet-for=1ms {flags}");
        let (found, text) = run_command(&self.text, &line, None);
        assert_eq!(found, Some(code), "{text}");
        assert_eq!(text.lines().count(), PIPELINES.len(), "{text}");
        let report = |line| {
            let mut report: Value = serde_json::from_str(line).unwrap();
            assert_eq!(report["outcome"].take(), outcome, "{line}");
            report
        };
        text.lines().map(report).collect()
    }

    /// The key is still stopped after a failover, and one replay releases it.
    pub(super) fn release_stopped_key(&self) {
        self.await_commits(STOPPED);
        let mut calls = self
            .calls()
            .into_iter()
            .filter(|call| call.pipeline == STOPPED);
        assert!(!calls.any(|call| call.order.key == REJECTED.key && call.order > REJECTED));
        let line = "dlq replay --pipeline stopped --reason http-422 --ticket OPS-1 --yes";
        let (code, told) = run_command(&self.text, line, None);
        assert_eq!(code, Some(0), "{told}");
    }

    pub(super) fn is_ready(&self) -> bool {
        run_command(&self.text, "failover --check", None).0 == Some(0)
    }

    /// The repeats that a rehearsal reports for all pipelines.
    pub(super) fn repeats(&self) -> u64 {
        let reports = self.failover("--check", 0, "ready");
        reports
            .iter()
            .map(|report| report["repeats_at_most"].as_u64().unwrap())
            .sum()
    }

    pub(super) fn send(&self, orders: impl Iterator<Item = Order>) {
        let texts = Vec::from_iter(orders.map(|Order { key, version }| {
            let headers = [("rev", version), ("tenant", key % 2)].into_iter();
            let headers = headers.fold(OwnedHeaders::new(), |all, (key, number)| {
                let value = Some(&number.to_string());
                all.insert(Header { key, value })
            });
            (format!("k{key}"), format!("k{key} {version}"), headers)
        }));
        let records = texts.iter().map(|(key, value, headers)| {
            (
                Some(key.as_bytes()),
                Some(value.as_bytes()),
                headers.clone(),
            )
        });
        self.kafka.produce_with_headers(SOURCE, None, records);
    }

    /// The calls so far, in the order of their effects.
    pub(super) fn calls(&self) -> Vec<Call> {
        self.handler.seen().iter().map(Call::of).collect()
    }

    pub(super) fn source(&self) -> BTreeSet<Order> {
        self.read(&format!("{}{SOURCE}", self.prefix), "")
            .into_iter()
            .collect()
    }

    /// The records that have an output from this pipeline, in order for each key.
    pub(super) fn outputs(&self, pipeline: &str) -> Vec<Order> {
        let mut topics = vec![format!("{}{OUTPUT}", self.prefix), OUTPUT.to_owned()];
        topics.dedup();
        let of_topic = |topic: &String| self.read(topic, &format!("{pipeline} "));
        topics.iter().flat_map(of_topic).collect()
    }

    /// The records in the first tier.
    pub(super) fn retries(&self, pipeline: &str) -> Vec<Order> {
        self.read(self.pipeline(pipeline).tiers[0].topic.name.as_str(), "")
    }

    fn read(&self, topic: &str, prefix: &str) -> Vec<Order> {
        let values = self
            .kafka
            .read(topic)
            .into_iter()
            .filter_map(|record| record.value);
        let order = |value: Vec<u8>| value.strip_prefix(prefix.as_bytes()).map(Order::read);
        values.filter_map(order).collect()
    }

    /// Whether every task has state, and an offset in the source.
    pub(super) fn has_positions(&self, pipeline: &str) -> bool {
        let pipeline = self.pipeline(pipeline);
        let state = self.kafka.read(pipeline.state.name.as_str());
        let marks = group::marks(
            &self.kafka,
            &pipeline.group,
            pipeline.source.as_str(),
            PARTITIONS,
        );
        (0..PARTITIONS).all(|task| state.iter().any(|record| record.partition == task))
            && marks.is_some_and(|marks| i32::try_from(marks.len()) == Ok(PARTITIONS))
    }

    pub(super) fn await_commits(&self, pipeline: &str) {
        let pipeline = self.pipeline(pipeline);
        let topics = readback::existing_topics(pipeline);
        readback::committed_to_the_ends(self.kafka.bootstrap(), &pipeline.group, &topics)
            .unwrap_or_else(|error| panic!("{}: {error:#}", pipeline.name));
    }
}
