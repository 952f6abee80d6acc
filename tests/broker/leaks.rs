//! Marked values in records, responses and secrets appear in nothing that needs no login.

use std::future::ready;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::prelude::{BASE64_STANDARD, Engine};
use tempfile::NamedTempFile;

use crate::binary::{Binary, CapturedLog};
use crate::fixture::runtime;
use crate::probe::Probes;
use crate::process::eventually;
use crate::produce::{RawRecord, produce_raw};
use crate::server::{RecordedRequest, Reply, Server, answer, bytes};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Every marked value starts with this.
const MARK: &str = "planted";

/// What the handler does, in this order.
const DROPS_CONNECTIONS: usize = 0;
const IS_UNAVAILABLE: usize = 1;
const REJECTS: usize = 2;
const SUCCEEDS: usize = 3;

/// Runs commands with a topology whose URLs and secrets come from the environment.
struct Deployment {
    file: NamedTempFile,
    variables: [(&'static str, String); 5],
}

impl Deployment {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
        command
            .args(line.split(' '))
            .arg("-f")
            .arg(self.file.path());
        command
            .envs(self.variables.clone())
            .env_remove("REDRIVE_LOG_LEVEL");
        command
    }

    /// Both streams of a command, which must not fail for its input.
    fn output(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            matches!(output.status.code(), Some(0 | 1)),
            "{line}: {text}"
        );
        text
    }
}

#[test]
fn an_outage_rejections_and_a_replay_leave_no_marked_value_in_the_open() {
    let kafka = Kafka::shared();
    let phase = Arc::new(AtomicUsize::new(DROPS_CONNECTIONS));
    let current = Arc::clone(&phase);
    let handler = Server::start(move |seen| ready(reply(current.load(Ordering::SeqCst), &seen)));
    let handler = runtime().block_on(handler);
    // An export that fails is logged.
    let collector = runtime().block_on(Server::with_response(bytes(
        400,
        &[],
        b"planted-by-collector",
    )));
    let probes = Probes::on_free_port();
    let draft = TopologyBuilder::new(kafka, 1)
        .tiers(&["200ms"])
        .retry("last-tier-repeats", "'until-deadline'")
        .http(&handler.url)
        .listen(probes.address());
    let pipeline = draft.create(kafka).pipelines.remove(0);
    let deployment = deploy(&draft, &handler, &collector);
    let (log, stderr) = CapturedLog::capture();
    let worker = Binary::spawn(deployment.command("run").stderr(stderr), None);
    for number in 0..2 {
        produce_raw(kafka, &draft.source_topic(), 0, &record(number));
    }

    for (reason, next) in [
        ("cut", IS_UNAVAILABLE),
        ("http-503", REJECTS),
        ("http-422", SUCCEEDS),
    ] {
        eventually(
            &format!("the log and the open port report `{reason}`"),
            || {
                let is_settled =
                    next != SUCCEEDS || kafka.count(pipeline.dead_letter.name.as_str()) == 2;
                let field = format!("reason=\"{reason}\"");
                open_port(&probes).contains(&format!("\"{reason}\""))
                    && log.contents().contains(&field)
                    && is_settled
            },
        );
        phase.store(next, Ordering::SeqCst);
    }
    for letter in kafka.read(pipeline.dead_letter.name.as_str()) {
        let detail = format!("{:?}", letter.text("redrive-detail"));
        assert!(
            detail.contains("planted-response") && detail.contains("planted-value"),
            "{detail}"
        );
        assert!(!detail.contains("planted-secret"), "{detail}");
    }
    let replay = deployment.output("dlq replay --all --ticket OPS-1 --by ada --yes");
    eventually(&format!("the replay succeeds: {replay}"), || {
        kafka.count(&draft.output_topic()) == 2
    });

    for line in [
        "check",
        "check --output json",
        "topics plan",
        "topics apply",
        "doctor",
    ] {
        assert_unmarked(line, &deployment.output(line));
    }
    open_port(&probes);
    assert!(worker.end().success());
    let log = log.contents();
    assert!(
        log.contains("INFO") && log.contains("spans are lost"),
        "{log}"
    );
    assert_unmarked("the log", &log);
    let spans: Vec<u8> = collector
        .seen()
        .into_iter()
        .flat_map(|export| export.body)
        .collect();
    let spans = String::from_utf8_lossy(&spans);
    assert!(spans.contains("http-422"));
    assert_unmarked("the spans", &spans);
}

fn deploy(draft: &TopologyBuilder, handler: &Server, collector: &Server) -> Deployment {
    let keys = "{ env = 'HANDLER' }\nhttp.token.env = 'TOKEN'\nhttp.headers.x-shop.env = 'SHOP'";
    let text = draft
        .text(Kafka::shared())
        .replace(&format!("\"{}\"", handler.url), keys);
    let tracing = "[tracing]\nendpoint.env = 'COLLECTOR'\nheaders.x-team.env = 'TEAM'";
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("{text}\n{tracing}")).unwrap();
    let secret_url = |server: &Server| {
        let origin = redrive_core::text::url::origin(&server.url);
        format!("{origin}/planted-secret-path?code=planted-secret-query")
    };
    let variables = [
        ("HANDLER", secret_url(handler)),
        ("COLLECTOR", secret_url(collector)),
        ("TOKEN", "planted-secret-token\n".to_owned()),
        ("SHOP", "planted-secret-shop".to_owned()),
        ("TEAM", "planted-secret-team".to_owned()),
    ];
    Deployment { file, variables }
}

fn record(number: usize) -> RawRecord {
    RawRecord {
        timestamp: crate::handler::now(),
        key: Some(format!("planted-key-{number}").into()),
        value: Some(br#"{"card":"planted-value"}"#.to_vec()),
        headers: vec![("customer".into(), Some("planted-header".into()))],
    }
}

/// An error quotes the request, as many frameworks do.
fn reply(phase: usize, seen: &RecordedRequest) -> Reply {
    let headers = ["redrive-key", "authorization", "x-shop"].map(|name| seen.header(name).unwrap());
    let body = String::from_utf8_lossy(&seen.body);
    let text = format!(
        "planted-response {body} {} {}",
        seen.line,
        headers.join(" ")
    );
    let status = match phase {
        DROPS_CONNECTIONS => return Reply::SendAndClose(Vec::new()),
        IS_UNAVAILABLE => 503,
        REJECTS => 422,
        _ => 200,
    };
    answer(status, &["content-type: text/plain"], text.as_bytes())
}

/// What the port without a login serves now, which must have no marked value.
fn open_port(probes: &Probes) -> String {
    let routes = ["/", "/live", "/ready", "/metrics", "/lag", "/api/v1/lag"];
    let responses = routes.into_iter().filter_map(|route| probes.ask(route));
    let text: String = responses.map(|response| response.text).collect();
    assert_unmarked("the open port", &text);
    text
}

fn assert_unmarked(what: &str, text: &str) {
    // A request has the key in base64.
    for mark in [MARK, &BASE64_STANDARD.encode("planted-k")] {
        assert!(!text.contains(mark), "{what}: {text}");
    }
}
