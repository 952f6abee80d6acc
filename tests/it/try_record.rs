//! `redrive try` with records from flags. The topology names no reachable broker.

mod consumer;
mod fields;
mod progress;
mod strict;
mod topics;
mod unwrap;
mod warnings;

use std::io::Write;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tokio::runtime::Runtime;

use redrive_registry_testkit::{Stub, framed, long};
use redrive_testkit::server::{RecordedRequest, Reply, Server, answer};

const TOKEN: &str = "token-4f9a8c7e21";
const API_KEY: &str = "key-b3d1e5a790";
const TIERS: &str = "retry.tiers = ['5s', '1m']\nretry.in-place.executions = 3\n";
const SCHEMA: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;

/// An HTTP handler and a topology that calls it.
struct Fixture {
    server: Server,
    topology: String,
    _runtime: Runtime,
}

struct Run {
    code: i32,
    stdout: String,
    stderr: String,
}

impl Fixture {
    /// `keys` belong to the pipeline. `URL` in them is the server's address.
    fn new(keys: &str, reply: fn(RecordedRequest) -> Reply) -> Self {
        let runtime = Runtime::new().unwrap();
        let server = runtime.block_on(Server::start(move |request| {
            std::future::ready(reply(request))
        }));
        let topology = format!(
            "edition = 2\napp = 'shop'\nkafka.bootstrap = ['127.0.0.1:1']\n[pipeline.orders]\nsource = 'orders'\n\
             start = 'earliest'\nhandler.http.url = '{}'\nhandler.http.timeout = '2m'\n{}",
            server.url,
            keys.replace("URL", server.url.trim_end_matches("/pay?a=1"))
        );
        Self {
            server,
            topology,
            _runtime: runtime,
        }
    }

    fn run(&self, arguments: &[&str]) -> Run {
        run(&self.topology, arguments, b"")
    }

    /// The exit code and the report.
    fn json(&self, arguments: &[&str]) -> (i32, Value) {
        let run = self.run(&[arguments, &["--output", "json"]].concat());
        (
            run.code,
            serde_json::from_str(&run.stdout).expect(&run.stderr),
        )
    }
}

fn run(topology: &str, arguments: &[&str], stdin: &[u8]) -> Run {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(topology.as_bytes()).unwrap();
    let mut child = Command::new(env!("CARGO_BIN_EXE_redrive"))
        .args(["try", "-f"])
        .arg(file.path())
        .args(arguments)
        .envs([("TOKEN", TOKEN), ("API_KEY", API_KEY)])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(stdin).unwrap();
    let output = child.wait_with_output().unwrap();
    Run {
        code: output.status.code().unwrap(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Responds with the status that the body names.
fn status_in_body(request: RecordedRequest) -> Reply {
    match str::from_utf8(&request.body).unwrap().parse().unwrap() {
        429 => answer(429, &["retry-after: 30"], b""),
        status => answer(status, &[], b""),
    }
}

fn accepts(_: RecordedRequest) -> Reply {
    answer(200, &["content-type: application/json"], br#"{"id":7}"#)
}

#[test]
fn the_printed_request_is_the_one_that_the_handler_received() {
    let fixture = Fixture::new(
        &format!("{TIERS}output = 'confirmed'\nhandler.http.forward-headers = ['tenant']"),
        accepts,
    );
    let (code, report) = fixture.json(&["--value", "{}", "--key", "k", "--header", "tenant=a=b"]);

    let received = fixture.server.only();
    let exchange = &report["calls"][0]["exchanges"][0];
    let headers = received
        .headers
        .iter()
        .map(|(name, value)| json!([name, str::from_utf8(value).unwrap()]));
    assert_eq!(exchange["request"]["headers"], headers.collect::<Value>());
    assert_eq!(received.header("tenant"), Some("a=b"));
    assert_eq!(
        (
            code,
            &exchange["request"]["body"],
            &exchange["response"]["status"]
        ),
        (0, &json!("{}"), &json!(200))
    );
    let output = &report["next"]["outputs"][0];
    assert_eq!(
        [&output["topic"], &output["key"], &output["value"]],
        ["confirmed", "k", r#"{"id":7}"#]
    );
}

#[test]
fn values_arrive_unchanged_and_each_try_has_its_own_idempotency_key() {
    let fixture = Fixture::new(TIERS, accepts);
    let binary = run(&fixture.topology, &["--value-file", "-"], b"\xff\0\n");
    let text = fixture.run(&["--value", "\u{1b}[2J"]);
    fixture.run(&["--tombstone"]);
    fixture.run(&["--tombstone"]);

    let seen = fixture.server.seen();
    assert_eq!(seen[0].body, b"\xff\0\n");
    assert!(
        binary.stderr.contains("its side effects are real"),
        "{}",
        binary.stderr
    );
    assert!(text.stdout.contains("> \\u{1b}[2J"), "{}", text.stdout);
    assert_eq!(seen[2].header("redrive-tombstone"), Some("true"));
    let keys = [2, 3].map(|index| seen[index].header("idempotency-key").unwrap());
    assert!(
        keys[0] != keys[1] && keys[0].starts_with("try~"),
        "{keys:?}"
    );
}

#[test]
fn a_failure_is_routed_by_class_rule_and_attempt_after_one_call() {
    let rule =
        "failure = [{ status = [409], class = 'transient', reason = 'locked', tiers = ['1m'] }]";
    let fixture = Fixture::new(&format!("{TIERS}{rule}"), status_in_body);
    let cases = [
        ("500", "1", "transient", 2, "tier", "retry.5s"),
        ("500", "2", "transient", 2, "tier", "retry.1m"),
        ("500", "3", "transient", 2, "reason", "exhausted"),
        ("429", "1", "throttled", 0, "tier", "retry.5s"),
        ("409", "1", "transient", 2, "tier", "retry.1m"),
        ("422", "1", "permanent", 0, "reason", "http-422"),
    ];
    for (index, (status, attempt, class, in_place, field, expected)) in
        cases.into_iter().enumerate()
    {
        let (code, report) = fixture.json(&["--value", status, "--attempt", attempt]);
        assert_eq!(
            (code, fixture.server.seen().len()),
            (1, index + 1),
            "{report}"
        );
        assert_eq!(
            fixture.server.seen()[index].header("redrive-attempt"),
            Some(attempt)
        );
        assert_eq!(report["calls"][0]["class"], class, "{report}");
        assert_eq!(report["in_place_retries"], in_place, "{report}");
        assert_eq!(report["next"][field], expected, "{report}");
    }
}

#[test]
fn an_unknown_outcome_is_verified() {
    let keys = "retry.tiers = ['5s']\noutput = 'confirmed'\nhandler.http.verify.url = 'URL/done/{operation-id}'\nhandler.http.verify.not-applied = 410";
    let fixture = Fixture::new(keys, |request| {
        match request.line.starts_with("GET /done/try~") {
            true => accepts(request),
            false => answer(504, &[], b""),
        }
    });
    let (code, report) = fixture.json(&["--value", "{}", "--attempt", "2"]);

    assert_eq!(
        [&report["calls"][0]["class"], &report["calls"][1]["outcome"]],
        ["unknown", "applied"]
    );
    assert_eq!(
        (code, &report["next"]["outputs"][0]["value"]),
        (0, &json!(r#"{"id":7}"#))
    );
}

#[test]
fn a_record_that_a_worker_would_not_deliver_is_not_sent() {
    let keys = "decode = 'json'\nidentity.operation-id = { json = '/id' }\ndue = { header = 'at' }";
    let fixture = Fixture::new(&format!("{TIERS}{keys}"), accepts);
    for (value, reason) in [("{", "decode-failed"), ("{}", "no-operation-id")] {
        let (code, report) = fixture.json(&["--value", value]);
        assert_eq!((code, &report["next"]["reason"]), (1, &json!(reason)));
    }
    let tomorrow = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() + 86_400_000;
    let (code, report) = fixture.json(&[
        "--value",
        r#"{"id":1}"#,
        "--header",
        &format!("at={tomorrow}"),
    ]);
    assert_eq!((code, &report["next"]["action"]), (0, &json!("delay")));
    assert!(fixture.server.seen().is_empty());
}

#[test]
fn a_guard_reads_the_version_but_holds_nothing() {
    let keys = "order = { guard = 'contiguous', version = { header = 'rev' }, first = 1, gap-timeout = '1h' }";
    let fixture = Fixture::new(&format!("{TIERS}{keys}"), accepts);
    let run = fixture.run(&[
        "--value",
        "{}",
        "--key",
        "k",
        "--header",
        "rev=5",
        "--attempt",
        "2",
    ]);

    assert!(
        run.code == 0 && run.stderr.contains("guard state"),
        "{}",
        run.stderr
    );
    assert_eq!(fixture.server.only().header("redrive-version"), Some("5"));
    assert_eq!(
        fixture.json(&["--value", "{}", "--key", "k"]).1["next"]["reason"],
        "no-version"
    );
}

#[test]
fn credentials_are_not_printed_even_if_the_handler_echoes_them() {
    let keys = "handler.http.token = { env = 'TOKEN' }\nhandler.http.headers = { X-Api-Key = { env = 'API_KEY' } }";
    let fixture = Fixture::new(&format!("{TIERS}{keys}"), |request| {
        let echo = format!(
            "rejected {TOKEN} and {} at {}",
            request.header("x-api-key").unwrap(),
            request.line
        );
        answer(
            400,
            &[
                "content-type: text/plain",
                &format!("x-echo: {echo}"),
                &format!("redrive-reason: {TOKEN}"),
            ],
            echo.as_bytes(),
        )
    });
    for format in ["text", "json"] {
        let run = fixture.run(&["--value", "{}", "--output", format]);
        let printed = run.stdout + &run.stderr;
        assert!(printed.contains("rejected *** and ***"), "{printed}");
        assert!(
            [TOKEN, API_KEY, "a=1"]
                .iter()
                .all(|secret| !printed.contains(secret)),
            "{printed}"
        );
    }
}

#[test]
fn schemas_are_read_but_never_registered() {
    let registry = Stub::start();
    registry.has(1, SCHEMA);
    let tail = format!(
        "[schema-registry]\nurls = ['{}']\ntimeout = '1m'\nauto-register = true",
        registry.url
    );
    let reads = Fixture::new(
        &format!("{TIERS}decode = 'avro'\nhandler.http.body = 'json'\n{tail}"),
        accepts,
    );
    let decoded = run(
        &reads.topology,
        &["--value-file", "-"],
        &framed(1, &long(7)),
    );
    assert_eq!(decoded.code, 0, "{}", decoded.stderr);
    assert_eq!(reads.server.only().body, br#"{"id":7}"#);

    let keys =
        format!("{TIERS}output = 'confirmed'\nencode = 'avro'\nencode-schema = '{SCHEMA}'\n{tail}");
    let writes = Fixture::new(&keys, accepts);
    let refused = writes.run(&["--value", "{}"]);
    assert!(
        refused.code == 1 && refused.stderr.contains("registers none"),
        "{}",
        refused.stderr
    );
    assert!(
        registry
            .seen()
            .iter()
            .all(|(path, _)| !path.ends_with("/versions"))
    );
    assert!(writes.server.seen().is_empty());
}

#[test]
fn invalid_input_exits_with_2_before_any_call() {
    let fixture = Fixture::new(TIERS, accepts);
    let cases: [(&[&str], &str); 8] = [
        (&[], "--value"),
        (&["--value", "1", "--tombstone"], "cannot be used with"),
        (&["--offset", "0:0", "--key", "k"], "cannot be used with"),
        (&["--offset", "0:-1"], "such as 3:17"),
        (&["--tombstone", "--header", "tenant"], "NAME=VALUE"),
        (&["--tombstone", "--attempt", "4"], "ends with --attempt 3"),
        (
            &["--tombstone", "--pipeline", "other"],
            "no pipeline `other`",
        ),
        (
            &["--value-file", "missing.json"],
            "cannot read `missing.json`",
        ),
    ];
    for (arguments, message) in cases {
        let run = fixture.run(arguments);
        assert!(
            run.code == 2 && run.stderr.contains(message),
            "{arguments:?}: {}",
            run.stderr
        );
    }
    assert!(fixture.server.seen().is_empty());

    let (head, _) = fixture.topology.split_once("handler.http").unwrap();
    let rust = run(
        &format!("{head}handler.rust.name = 'own'\n{TIERS}"),
        &["--tombstone"],
        b"",
    );
    assert!(
        rust.code == 2 && rust.stderr.contains("does not contain"),
        "{}",
        rust.stderr
    );
}

#[test]
fn a_filtered_record_is_not_sent() {
    let fixture = Fixture::new(&format!("{TIERS}filter.prefix.key = 'eu-'"), accepts);
    let (code, report) = fixture.json(&["--value", "{}", "--key", "us-1"]);
    assert_eq!((code, &report["next"]["action"]), (0, &json!("filter")));
    assert!(fixture.server.seen().is_empty());
}

#[test]
fn with_batches_the_record_is_a_batch_of_one_and_all_its_outputs_are_shown() {
    let keys =
        format!("{TIERS}output = 'done'\noutputs.refunds = 'refunded'\nhandler.http.batch = {{}}");
    let fixture = Fixture::new(&keys, |request| {
        let events: Value = serde_json::from_slice(&request.body).unwrap();
        let outputs = json!([{"value": 1}, {"value": null, "to": "refunds"}]);
        let results =
            json!({"results": [{"id": events[0]["id"], "status": 200, "outputs": outputs}]});
        answer(200, &[], results.to_string().as_bytes())
    });
    let (code, report) = fixture.json(&["--value", "{}"]);
    let outputs = report["next"]["outputs"].as_array().unwrap().iter();
    let outputs: Value = outputs
        .map(|output| json!([output["topic"], output["value"]]))
        .collect();
    assert_eq!(
        (code, outputs),
        (0, json!([["done", "1"], ["refunded", null]]))
    );
}

#[test]
fn a_token_server_that_does_not_respond_is_a_wait() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let oauth2 = format!(
        "handler.http.oauth2 = {{ token-url = 'http://{}', client-id = 'shop', client-secret = {{ env = 'TOKEN' }} }}",
        silent.local_addr().unwrap()
    );
    let fixture = Fixture::new(&format!("{TIERS}{oauth2}"), accepts);
    let (code, report) = fixture.json(&["--value", "{}"]);
    assert_eq!((code, &report["next"]["action"]), (1, &json!("wait")));
}

#[test]
fn the_detail_of_a_dead_letter_is_printed_once_even_if_the_call_succeeded() {
    let fixture = Fixture::new(TIERS, |request| match request.body.as_slice() {
        b"refuse" => answer(422, &[], b""),
        _ => {
            let list = "content-type: application/vnd.redrive.outputs+json";
            answer(200, &[list], br#"[{"value": 1, "to": "refunds"}]"#)
        }
    });
    for (value, detail) in [("refuse", "422"), ("accept", "refunds")] {
        let text = fixture.run(&["--value", value]).stdout;
        let is_it = |line: &&str| line.trim_start().starts_with("detail") && line.contains(detail);
        assert_eq!(text.lines().filter(is_it).count(), 1, "{text}");
    }
}

#[test]
fn a_short_job_is_polled_to_its_end_and_a_long_one_stays_open() {
    let keys = format!("{TIERS}output = 'out'\nhandler.http.accepted.succeeded.status = 200");
    let fixture = Fixture::new(&keys, |request| match request.body.as_slice() {
        b"short" => answer(202, &["location: /jobs/1?key=hunter2"], b""),
        b"long" => answer(202, &["location: /jobs/2", "retry-after: 60"], b""),
        _ => answer(200, &[], b"encoded"),
    });
    let (code, report) = fixture.json(&["--value", "short"]);
    assert_eq!(
        (code, &report["next"]["outputs"][0]["value"]),
        (0, &json!("encoded"))
    );
    assert!(!report.to_string().contains("hunter2"), "{report}");
    let (code, report) = fixture.json(&["--value", "long"]);
    assert_eq!((code, &report["next"]["action"]), (0, &json!("poll")));
    assert_eq!(fixture.server.seen().len(), 3);
}

#[test]
fn the_tenant_of_the_record_is_shown() {
    let keys = format!("{TIERS}decode = 'json'\ntenants.key.json = '/customer'\n");
    let fixture = Fixture::new(&keys, accepts);
    let of_acme = r#"{"customer":"acme"}"#;
    assert_eq!(fixture.json(&["--value", of_acme]).1["tenant"], "acme");
    for (value, shown) in [(of_acme, "`acme`"), ("{}", "(none)")] {
        let stdout = fixture.run(&["--value", value]).stdout;
        let is_tenant = |line: &str| line.split_whitespace().eq(["tenant", shown]);
        assert!(stdout.lines().any(is_tenant), "{stdout}");
    }
    let (_, report) = Fixture::new(TIERS, accepts).json(&["--value", of_acme]);
    assert_eq!(report.get("tenant"), None);
}
