//! `redrive topics` on a broker that restricts topic settings, as managed services do.

use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;

use axum::body::Bytes;
use axum::http::StatusCode;
use rdkafka::message::{Header, OwnedHeaders};
use redrive_testkit::repository_path;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;
use serde_json::Value;

use crate::binary::Binary;
use crate::dead_letters::incident::ends;
use crate::handler::{HandlerResponse, HttpHandler, text_response};
use crate::ledger::audit;
use crate::process::eventually;
use crate::readback;
use crate::support::{Kafka, command};
use crate::topology::TopologyBuilder;

/// The highest `max.message.bytes` that the policy allows.
const HIGHEST: &str = "2097152";

/// A broker with the policy of `topic_policy/ManagedPolicy.java`.
fn managed_broker() -> &'static Kafka {
    static BROKER: OnceLock<Kafka> = OnceLock::new();
    BROKER.get_or_init(|| {
        Kafka::long_lived("managed", &[], |launcher| {
            let classes = Path::new(env!("CARGO_TARGET_TMPDIR")).join("topic-policy");
            let jars = command(&[], "classpath", &classes, &[]).output().unwrap();
            let compiled = Command::new("javac")
                .args([
                    "-proc:none",
                    "-cp",
                    str::from_utf8(&jars.stdout).unwrap().trim(),
                    "-d",
                ])
                .arg(&classes)
                .arg(repository_path(
                    "tests/broker/topic_policy/ManagedPolicy.java",
                ))
                .output()
                .expect("javac; hint: scripts/setup test");
            assert!(compiled.status.success(), "{compiled:?}");
            let plugins = format!("REDRIVE_KAFKA_PLUGINS={}", classes.display());
            launcher.start(
                vec!["env".to_owned(), plugins],
                &[
                    "create.topic.policy.class.name=ManagedPolicy",
                    "alter.config.policy.class.name=ManagedPolicy",
                ],
            )
        })
    })
}

/// Creates a pipeline's source and output. Returns its topology, with more keys of `topics`.
fn pipeline_with(source_limit: &str, topics: &str) -> (TopologyBuilder, String) {
    let kafka = managed_broker();
    let draft = TopologyBuilder::new(kafka, 1).tiers(&["1s"]);
    kafka.create(
        &draft.source_topic(),
        1,
        &[("max.message.bytes", source_limit)],
    );
    kafka.create(&draft.output_topic(), 1, &[]);
    let text = draft
        .text(kafka)
        .replace(".topics]\n", &format!(".topics]\n{topics}\n"));
    (draft, text)
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

fn respond(attempt: u32, value: Bytes) -> HandlerResponse {
    match &value[..] {
        b"broken" => text_response(StatusCode::UNPROCESSABLE_ENTITY, "broken"),
        b"flaky" if attempt <= 2 => text_response(StatusCode::INTERNAL_SERVER_ERROR, "later"),
        _ => text_response(StatusCode::OK, value),
    }
}

#[test]
fn the_demo_pipeline_runs_without_segment_settings_and_short_retention() {
    let kafka = managed_broker();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let handler = runtime
        .block_on(HttpHandler::start("/orders", respond))
        .unwrap();
    let text = std::fs::read_to_string(repository_path("topology/orders.toml"))
        .unwrap()
        .replace("localhost:9092", kafka.bootstrap())
        .replace("127.0.0.1:9400", "127.0.0.1:0")
        .replace("http://localhost:8080/orders", &handler.url);
    kafka.create("orders", 2, &[]);
    kafka.create("orders.done", 2, &[]);

    let (applied, _) = ends(&text, 0, "topics apply");
    assert_has(
        &applied,
        &[
            "shop.orders.state, shop.jobs: `segment.bytes` is the broker's default",
            "refuse 67108864: this plan cannot set segment.bytes",
            "shop.bulletins: `retention.ms` is 86400000",
            "min.cleanable.dirty.ratio=0.2",
        ],
    );
    ends(&text, 0, "topics plan");

    let values = [&["fine"; 20][..], &["flaky", "broken"]].concat();
    // The output has the content type of the response, and the ledger expects that of the source.
    let content_type = Header {
        key: "content-type",
        value: Some("text/plain; charset=utf-8"),
    };
    let headers = OwnedHeaders::new().insert(content_type);
    let records = values.iter().map(|value| {
        (
            Some(value.as_bytes()),
            Some(value.as_bytes()),
            headers.clone(),
        )
    });
    kafka.produce_with_headers("orders", None, records);
    let process = Binary::run(&text, 0);
    eventually("every record has its fate", || {
        ["orders.done", "shop.orders.dlq"].map(|topic| kafka.count(topic)) == [21, 1]
    });
    let topology = Topology::compile(&text, "orders.toml", &Process).unwrap();
    let pipeline = &topology.pipelines[0];
    let topics = readback::topics(pipeline).unwrap();
    readback::committed_to_the_ends(kafka.bootstrap(), &pipeline.group, &topics).unwrap();
    assert_eq!(process.end().code(), Some(0));
    let starts = Some(handler.starts());
    let history = readback::history(kafka.bootstrap(), &pipeline.group, &topics, starts);
    let rules = readback::rules(pipeline);
    let report = audit(&rules, &history.unwrap());
    assert!(report.is_clean(), "{report}");
}

#[test]
fn a_refused_retention_that_a_tier_needs_is_reported_in_the_brokers_words() {
    let (_, text) = pipeline_with("1000000", "tier-retention = '400d'");
    let (plan, _) = ends(&text, 2, "topics apply");
    assert_has(
        &plan,
        &[
            "this plan keeps records for 1 to 365 days",
            "`topics.tier-retention`",
            "1 refused",
        ],
    );
    assert!(!plan.contains("ACL"), "{plan}");
}

#[test]
fn a_source_at_the_highest_size_limit_works_with_a_warning() {
    let (draft, text) = pipeline_with(HIGHEST, "");
    let warning = [": `max.message.bytes` is 2097152", "records of up to 2 MiB"];
    assert_has(&ends(&text, 0, "topics apply").0, &warning);
    assert_has(&ends(&text, 0, "topics plan").0, &warning);

    let (_process, log) = Binary::run_captured(&text, 0);
    managed_broker().produce(&draft.source_topic(), None, &[(None, Some(b"value"))]);
    eventually("the record is handled", || {
        managed_broker().count(&draft.output_topic()) == 1
    });
    assert_has(&log.contents(), &["`max.message.bytes` is 2097152"]);
}

#[test]
fn existing_topics_follow_a_source_to_the_highest_size_limit() {
    let (draft, text) = pipeline_with("1000000", "");
    ends(&text, 0, "topics apply");
    managed_broker().alter(&draft.source_topic(), "max.message.bytes", HIGHEST);

    assert_has(
        &ends(&text, 0, "topics apply").0,
        &["1065536 -> 2097152", "4 to raise"],
    );
    ends(&text, 0, "topics plan");
}

#[test]
fn overrides_are_sent_as_written_and_unsafe_ones_are_warned_of() {
    let (_, text) = pipeline_with("1000000", "config.state.'segment.ms' = 60000");
    assert_has(
        &ends(&text, 2, "topics plan").0,
        &["cannot set segment.ms", "1 refused"],
    );

    let text = text.replace(
        "config.state.'segment.ms' = 60000",
        "config = { 'segment.ms' = 'broker', 'segment.bytes' = 'broker', dlq.'retention.bytes' = 5000000 }",
    );
    let (applied, _) = ends(&text, 0, "topics apply");
    assert!(!applied.contains("segment"), "{applied}");
    let plan: Value = serde_json::from_str(&ends(&text, 0, "topics plan --output json").0).unwrap();
    let warnings = plan["warnings"].to_string();
    assert_has(
        &warnings,
        &["`topics.config` sets `retention.bytes` to 5000000"],
    );
    assert!(!warnings.contains("segment"), "{warnings}");
    let (_process, log) = Binary::run_captured(&text, 0);
    eventually("the worker warns", || {
        log.contents().contains("sets `retention.bytes`")
    });
}

#[test]
fn an_unsafe_default_of_the_broker_fails_apply() {
    let (_, text) = pipeline_with("1000000", "config.state.'cleanup.policy' = 'broker'");
    let (_, error) = ends(&text, 1, "topics apply");
    assert_has(
        &error,
        &["`cleanup.policy` is `delete` and must be `compact`"],
    );
}
