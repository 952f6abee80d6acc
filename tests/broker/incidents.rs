//! With default settings, the log, `status` and `/lag` each name the cause of an incident.

use std::process::Command;
use std::thread;

use axum::body::Bytes;
use axum::http::StatusCode;
use serde_json::Value;
use tempfile::NamedTempFile;
use tokio::runtime::Runtime;

use crate::binary::{Binary, CapturedLog};
use crate::control::report_with_worker;
use crate::handler::{HandlerResponse, HttpHandler, text_response};
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const RECORDS: usize = 200;
/// The value of a masked field, which the handler echoes.
const CARD: &str = "4111-1111-1111-1111";
/// In the query of the handler's URL.
const API_KEY: &str = "sk-live-123";

struct Incident<'a> {
    url: &'a str,
    reason: &'a str,
    /// Part of the HTTP client's text, which is shown, or of the handler's, which stays with the record.
    detail: &'a str,
    next: &'a str,
    /// Whether the circuit breaker opens, so that the backlog stays.
    is_outage: bool,
}

#[test]
fn a_wrong_url_a_dead_handler_and_rejected_records_are_named_everywhere() {
    let runtime = Runtime::new().unwrap();
    let missing = runtime.block_on(HttpHandler::start("/wrong", |_, _| {
        text_response(StatusCode::NOT_FOUND, "no route")
    }));
    let missing = missing.unwrap();
    let rejecting = runtime
        .block_on(HttpHandler::start("/pay", reject))
        .unwrap();
    let closed = format!("http://{}/pay", Probes::on_free_port().address());
    let incidents = [
        Incident {
            url: &missing.url,
            reason: "http-404",
            detail: "no route",
            next: "redrive pending ls",
            is_outage: true,
        },
        Incident {
            url: &closed,
            reason: "connect",
            detail: "Connection refused",
            next: "redrive pending ls",
            is_outage: true,
        },
        Incident {
            url: &rejecting.url,
            reason: "http-422",
            detail: "no tax rate",
            next: "redrive dlq groups",
            is_outage: false,
        },
    ];
    thread::scope(|scope| {
        for incident in &incidents {
            scope.spawn(|| is_visible(incident));
        }
    });
}

fn reject(_: u32, value: Bytes) -> HandlerResponse {
    let text = format!(
        "no tax rate\x1b[2J\nfor {}",
        String::from_utf8_lossy(&value)
    );
    text_response(StatusCode::UNPROCESSABLE_ENTITY, text)
}

fn is_visible(
    &Incident {
        url,
        reason,
        detail,
        next,
        is_outage,
    }: &Incident<'_>,
) {
    let probes = Probes::on_free_port();
    let topology = backlog(&format!("{url}?key={API_KEY}"), &probes);
    let (worker, log) = run_with_default_log_level(&topology);

    let mut report = Value::Null;
    eventually(&format!("{reason}: /lag shows the failure"), || {
        let body = probes
            .ask("/lag")
            .map(|response| response.text)
            .unwrap_or_default();
        report = serde_json::from_str::<Value>(&body).unwrap_or_default()["pipelines"][0].clone();
        let is_settled = match is_outage {
            true => report["state"] == "BREAKER_OPEN",
            false => report["total"]["due"] == 0 && report["state"] == "FAILING",
        };
        is_settled && report["failure"]["reason"] == reason
    });
    assert_eq!(report["exit_code"], 1, "{report}");
    for route in ["/lag", "/metrics"] {
        let body = probes.ask(route).unwrap().text;
        assert!(
            [detail, url, CARD, API_KEY]
                .iter()
                .all(|text| !body.contains(text)),
            "{route}: {body}"
        );
    }

    let (strict, (code, status, _)) = thread::scope(|scope| {
        let strict = scope.spawn(|| report_with_worker(&topology, &["lag", "--strict"]));
        let status = report_with_worker(&topology, &["status", "--verbose"]);
        (strict.join().unwrap(), status)
    });
    assert_eq!((code, strict.0), (Some(1), Some(1)), "{status}");
    let [state, breaker] = match is_outage {
        true => ["  BREAKER_OPEN: ", "breaker open"],
        false => ["  FAILING: ", "breaker closed  concurrency limit "],
    };
    for expected in [state, breaker, &format!("\nnext: {next}")] {
        assert!(status.contains(expected), "no `{expected}` in {status}");
    }

    assert_eq!(worker.end().code(), Some(0));
    let log = log.contents();
    let is_first = |line: &&str| line.contains("handler call failed") && line.contains(reason);
    let first: Vec<_> = log.lines().filter(is_first).collect();
    assert_eq!(first.len(), 1, "{log}");
    let source = report["lanes"][0]["topic"].as_str().unwrap();
    for line in log
        .lines()
        .filter(|line| is_first(line) || line.contains("failure summary"))
    {
        assert!(line.contains(&format!("origin=\"{source}/0/")), "{line}");
    }
    for text in [first[0], &status, &strict.1] {
        assert!(text.contains(reason) && text.contains(url), "{text}");
        // A handler's own message may quote the record.
        assert_eq!(text.contains(detail), reason == "connect", "{text}");
    }
    for text in [&log, &status, &strict.1] {
        assert!(
            [CARD, API_KEY, "\x1b"]
                .iter()
                .all(|secret| !text.contains(secret)),
            "{text}"
        );
    }
}

/// Creates a pipeline with a backlog, and returns its topology.
fn backlog(url: &str, probes: &Probes) -> String {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 1)
        .tiers(&["20m"])
        .http(url)
        .listen(probes.address());
    let draft = draft.key("dead-letter.mask", "['/card']");
    draft.create(kafka);
    let value = format!(r#"{{"card":"{CARD}"}}"#);
    kafka.produce(
        &draft.source_topic(),
        None,
        &[(None, Some(value.as_bytes())); RECORDS],
    );
    draft.text(kafka)
}

fn run_with_default_log_level(topology: &str) -> (Binary, CapturedLog) {
    let file = NamedTempFile::new().unwrap();
    let (log, stderr) = CapturedLog::capture();
    std::fs::write(&file, topology).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
    command
        .args(["run", "-f"])
        .arg(file.path())
        .env_remove("REDRIVE_LOG_LEVEL")
        .stderr(stderr);
    (Binary::spawn(&mut command, Some(file)), log)
}
