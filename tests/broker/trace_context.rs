//! A record's trace context reaches the handler, the output, the collector and the log, across
//! tiers and processes.

use std::future::ready;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span};
use prost::Message;
use redrive::Delivery;
use redrive_core::failure::outcome::{Outcome, Output, OutputName};
use redrive_handler::{Handler, Handlers};
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::binary::{Binary, CapturedLog};
use crate::process::{Process, eventually};
use crate::produce::{RawRecord, produce_raw};
use crate::server::answer;
use crate::server::{RecordedRequest, Reply, Server, bytes};
use crate::support::{FetchedRecord, Kafka};
use crate::topology::TopologyBuilder;

const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
const TRACED: [(&str, &str); 3] = [
    ("traceparent", "older"),
    ("tracestate", "a=1"),
    ("traceparent", PARENT),
];
const MALFORMED: [(&str, &str); 2] = [("traceparent", "00-\r\n"), ("tracestate", "a=1")];

#[test]
fn spans_link_to_the_record_and_to_the_attempt_of_another_process_and_copies_keep_their_bytes() {
    let kafka = Kafka::shared();
    let runtime = Runtime::new().unwrap();
    let collector = runtime.block_on(Server::with_response(bytes(200, &[], b"")));
    let handler = runtime.block_on(Server::start(|seen| ready(reply(&seen))));
    let draft = TopologyBuilder::new(kafka, 1)
        .tiers(&["100ms"])
        .retry("in-place.executions", "1")
        .without_crash_limit();
    let draft = draft.http_with(
        &handler.url,
        "2m",
        &["headers.x-process = { env = 'PROCESS', default = '' }"],
    );
    let pipeline = draft.create(kafka).pipelines.remove(0);
    let tier = pipeline.tiers[0].topic.name.as_str();
    let dead = pipeline.dead_letter.name.as_str();
    send(&draft, "secret-good", &TRACED);
    send(&draft, "secret-dead", &MALFORMED);
    let text = exporting(&draft, &collector.url) + "headers.authorization = { env = 'KEY' }";
    let run = |name| {
        Binary::run_captured_with(&text, 0, "warn", &[("PROCESS", name), ("KEY", "a%20b")]).0
    };

    let first = run("first");
    eventually("both fail once", || {
        kafka.count(tier) == 2 && spans(&collector).len() >= 2
    });
    let first_attempts = || {
        handler
            .seen()
            .iter()
            .filter(|call| call.header("redrive-attempt") == Some("1"))
            .count()
    };
    eventually(
        "every first attempt has a span, including those of aborted transactions",
        || spans(&collector).len() >= first_attempts(),
    );
    first.kill();
    let second = run("second");
    let output = draft.output_topic();
    eventually("both records have a fate", || {
        kafka.count(&output) + kafka.count(dead) == 2 && spans(&collector).len() >= 4
    });
    assert!(second.end().success());

    let [failed, done] = ["1", "2"].map(|attempt| span(&collector, "process", "0", attempt));
    assert_eq!(
        (links(&failed), links(&done)),
        (
            vec![PARENT.to_owned()],
            vec![PARENT.to_owned(), id(&failed)]
        )
    );
    assert_eq!(context(&done.trace_id, &done.parent_span_id), PARENT);
    assert_eq!(done.name, format!("process {}", pipeline.source));
    assert_eq!(attribute(&done.attributes, "redrive.lane"), "retry.100ms");
    assert_eq!(
        [&failed, &done].map(|span| attribute(&span.attributes, "error.type")),
        ["http-500", ""]
    );
    assert!(handler_received(&handler, &failed) && handler_received(&handler, &done));
    assert_eq!(
        user_headers(&kafka.read(&output)[0]),
        [("traceparent", &*id(&done)), ("tracestate", "a=1")]
    );

    let [root, next] = ["1", "2"].map(|attempt| span(&collector, "process", "1", attempt));
    assert!(root.parent_span_id.is_empty() && root.links.is_empty() && root.trace_state.is_empty());
    assert_eq!(
        (links(&next), &next.trace_id),
        (vec![id(&root)], &root.trace_id)
    );

    assert!(
        kafka
            .read(tier)
            .iter()
            .any(|copy| user_headers(copy) == TRACED)
    );
    assert_eq!(user_headers(&kafka.read(dead)[0]), MALFORMED);
    for export in collector.seen() {
        assert_eq!(export.header("authorization"), Some("a%20b"));
        assert_eq!(
            attribute(
                &decoded(&export).resource.unwrap().attributes,
                "service.name"
            ),
            draft.app
        );
        assert!(!String::from_utf8_lossy(&export.body).contains("secret"));
    }
}

/// First attempts fail. Second attempts from the first process never complete.
fn reply(seen: &RecordedRequest) -> Reply {
    match (seen.header("redrive-attempt"), seen.header("x-process")) {
        (Some("2"), Some("first")) => Reply::SendAndHang(Vec::new()),
        (Some("2"), _) if seen.body == b"secret-good" => answer(200, &[], b"secret receipt"),
        _ => answer(500, &["content-type: text/plain"], b"secret explanation"),
    }
}

#[test]
fn a_verification_has_a_span_that_links_to_the_execution_in_doubt() {
    let kafka = Kafka::shared();
    let runtime = Runtime::new().unwrap();
    let collector = runtime.block_on(Server::with_response(bytes(200, &[], b"")));
    let handler = runtime.block_on(Server::start(|seen| {
        ready(
            match (seen.line.starts_with("GET"), seen.header("redrive-attempt")) {
                (true, Some("2")) => answer(200, &[], b"receipt"),
                (true, _) => answer(404, &[], b""),
                (false, _) => Reply::SendAndClose(Vec::new()),
            },
        )
    }));
    let verify = format!("verify.url = '{}&id={{operation-id}}'", handler.url);
    let draft = TopologyBuilder::new(kafka, 1)
        .tiers(&["100ms"])
        .retry("in-place.executions", "1");
    let draft = draft.http_with(&handler.url, "2m", &[&verify, "verify.not-applied = 404"]);
    draft.create(kafka);
    send(&draft, "a", &TRACED);

    let _process = Binary::run_captured_with(
        &exporting(&draft, &collector.url),
        0,
        "warn",
        &[("OTEL_SERVICE_NAME", "till")],
    );
    let applied = |span: &Span| attribute(&span.attributes, "redrive.result") == "applied";
    eventually("verify reports the call as applied", || {
        spans(&collector).iter().any(applied) && kafka.count(&draft.output_topic()) == 1
    });

    let verify_span = span(&collector, "verify", "0", "2");
    assert_eq!(
        links(&verify_span),
        [
            PARENT.to_owned(),
            id(&span(&collector, "process", "0", "1"))
        ]
    );
    assert!(handler_received(&handler, &verify_span));
    assert_eq!(
        kafka.read(&draft.output_topic())[0].text("traceparent"),
        id(&verify_span)
    );
    assert_eq!(
        attribute(
            &decoded(&collector.seen()[0]).resource.unwrap().attributes,
            "service.name"
        ),
        "till"
    );
}

#[test]
fn without_export_a_handler_built_output_gets_the_trace_context_of_its_record() {
    struct Bare;
    impl Handler for Bare {
        async fn handle(&self, _: Delivery) -> Outcome {
            Outcome::Done(vec![Output::new(OutputName::Main, None, None)])
        }
    }
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 1).handler("bare");
    let process = Process::start_with(
        &draft.create(kafka),
        "a",
        Handlers::new().with("bare", Bare),
    );
    send(&draft, "a", &TRACED);
    eventually("an output", || kafka.count(&draft.output_topic()) == 1);
    process.end().unwrap();
    assert_eq!(
        user_headers(&kafka.read(&draft.output_topic())[0]),
        [("traceparent", PARENT), ("tracestate", "a=1")]
    );
}

#[test]
fn the_log_level_is_reloaded_and_the_log_has_trace_ids_and_reports_an_unreachable_collector() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 1).fail("", None, "permanent");
    let dead = draft.create(kafka).pipelines.remove(0).dead_letter.name;
    let text = exporting(&draft, "http://127.0.0.1:1");
    let (process, captured) =
        Binary::run_captured_with(&text, 0, "info", &[("REDRIVE_LOG_FORMAT", "json")]);

    for (round, log) in ["", "[log]\nlevel = 'debug'", ""].into_iter().enumerate() {
        if round > 0 {
            process.reload(&format!("{text}{log}"));
            eventually("the topology is reloaded", || {
                lines(&captured, "topology file reloaded").len() == round
            });
        }
        send(&draft, "a", &TRACED);
        eventually("a dead letter", || kafka.count(dead.as_str()) > round);
        eventually("a warning", || {
            !lines(&captured, "spans are lost").is_empty()
        });
    }
    assert!(process.end().success());

    let failed = lines(&captured, "a call failed");
    let origin = format!("{}/0/1", draft.source_topic());
    assert!(
        !failed.is_empty() && failed.iter().all(|line| line["origin"] == origin),
        "{failed:?}"
    );
    assert_eq!(failed[0]["trace_id"], PARENT[3..35]);
    assert!(lines(&captured, "needs a restart").is_empty());
    let lost = lines(&captured, "spans are lost");
    assert!(
        lost[0]["detail"].as_str().unwrap().contains("refused"),
        "{lost:?}"
    );
}

fn exporting(draft: &TopologyBuilder, endpoint: &str) -> String {
    format!(
        "{}\n[tracing]\nendpoint = '{endpoint}'\n",
        draft.text(Kafka::shared())
    )
}

/// Writes a record with this text as its key and its value.
fn send(draft: &TopologyBuilder, text: &str, headers: &[(&str, &str)]) {
    let headers = headers
        .iter()
        .map(|&(name, value)| (name.into(), Some(value.into())))
        .collect();
    let record = RawRecord {
        timestamp: crate::handler::now(),
        key: Some(text.into()),
        value: Some(text.into()),
        headers,
    };
    produce_raw(Kafka::shared(), &draft.source_topic(), 0, &record);
}

fn user_headers(found: &FetchedRecord) -> Vec<(&str, &str)> {
    let user_headers = found
        .headers
        .iter()
        .filter(|(name, _)| !name.starts_with("redrive-"));
    user_headers
        .map(|(name, value)| {
            (
                name.as_str(),
                str::from_utf8(value.as_ref().unwrap()).unwrap(),
            )
        })
        .collect()
}

/// The complete log lines whose message contains `message`. Every line must be JSON.
fn lines(captured: &CapturedLog, message: &str) -> Vec<Value> {
    let text = captured.contents();
    let whole = text
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n'));
    let lines = whole.map(|line| serde_json::from_str::<Value>(line).expect(line));
    lines
        .filter(|line| line["message"].as_str().unwrap().contains(message))
        .collect()
}

fn decoded(export: &RecordedRequest) -> ResourceSpans {
    assert_eq!(
        export.header("content-type"),
        Some("application/x-protobuf")
    );
    ExportTraceServiceRequest::decode(&*export.body)
        .unwrap()
        .resource_spans
        .remove(0)
}

fn spans(collector: &Server) -> Vec<Span> {
    collector
        .seen()
        .iter()
        .flat_map(|export| decoded(export).scope_spans)
        .flat_map(|scope| scope.spans)
        .collect()
}

/// The last matching span. An aborted transaction can cause several.
fn span(collector: &Server, operation: &str, offset: &str, attempt: &str) -> Span {
    let keys = [
        "messaging.operation.name",
        "messaging.kafka.offset",
        "redrive.attempt",
    ];
    let is_it = |span: &Span| {
        keys.map(|key| attribute(&span.attributes, key)) == [operation, offset, attempt]
    };
    spans(collector)
        .into_iter()
        .rfind(is_it)
        .expect("a span of that call")
}

/// The attribute's value, or an empty string if it is absent.
fn attribute(attributes: &[KeyValue], key: &str) -> String {
    match attributes
        .iter()
        .find(|pair| pair.key == key)
        .and_then(|pair| pair.value.clone()?.value)
    {
        Some(any_value::Value::StringValue(text)) => text,
        Some(any_value::Value::IntValue(number)) => number.to_string(),
        _ => String::new(),
    }
}

fn handler_received(handler: &Server, span: &Span) -> bool {
    handler
        .seen()
        .iter()
        .any(|call| call.header("traceparent") == Some(&id(span)))
}

fn id(span: &Span) -> String {
    context(&span.trace_id, &span.span_id)
}

fn links(span: &Span) -> Vec<String> {
    span.links
        .iter()
        .map(|link| context(&link.trace_id, &link.span_id))
        .collect()
}

fn context(trace: &[u8], span: &[u8]) -> String {
    let trace = trace.try_into().unwrap();
    let span = span.try_into().unwrap();
    format!(
        "00-{:032x}-{:016x}-01",
        u128::from_be_bytes(trace),
        u64::from_be_bytes(span)
    )
}
