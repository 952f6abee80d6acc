//! `redrive test` with scripted responses. The topology names no reachable broker.

mod files;
mod real_handler;
mod reports;

use std::fs;
use std::process::Command;

use tempfile::TempDir;

/// Nothing listens there.
const HTTP: &str = "handler.http.url = 'http://127.0.0.1:1/pay'\n";
const SEND: &str = "{ send = { key = 'a', json = { amount = 5 } } }";

/// A directory with a topology and its scenarios.
struct Project(TempDir);

#[derive(Debug)]
struct Run {
    code: i32,
    stdout: String,
    stderr: String,
}

impl Project {
    /// `keys` belong to the pipeline. The variables that the topology names are not set.
    fn new(keys: &str) -> Self {
        let project = Self(tempfile::tempdir().unwrap());
        fs::create_dir(project.0.path().join("scenarios")).unwrap();
        let topology = format!(
            "edition = 2\napp = 'shop'\nkafka.bootstrap = {{ env = 'REDRIVE_TEST_UNSET' }}\n\
             kafka.properties.'sasl.password' = {{ file = '/no/such/file' }}\n\
             http.tokens-file = {{ env = 'REDRIVE_TEST_UNSET' }}\n\
             [pipeline.orders]\nsource = 'orders'\nstart = 'earliest'\noutput = 'paid'\n\
             retry.tiers = ['1m', '24h']\nretry.deadline = '3d'\n{keys}"
        );
        project.write("topology.toml", &topology);
        project
    }

    fn write(&self, path: &str, content: impl AsRef<[u8]>) -> &Self {
        fs::write(self.0.path().join(path), content).unwrap();
        self
    }

    /// Writes `scenarios/NAME.toml`, with step N on line N + 1.
    fn scenario(&self, name: &str, steps: &[&str]) -> &Self {
        let text = format!("steps = [\n{}\n]\n", steps.join(",\n"));
        self.write(&format!("scenarios/{name}.toml"), text)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
        command
            .args(["test", "-f", "topology.toml"])
            .args(arguments);
        command.current_dir(&self.0);
        command
    }

    fn run(&self, arguments: &[&str]) -> Run {
        let output = self.command(arguments).output().unwrap();
        Run {
            code: output.status.code().unwrap(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

impl Run {
    #[track_caller]
    fn assert(&self, code: i32, text: &str) {
        let all = format!("{}{}", self.stdout, self.stderr);
        assert!(all.contains(text), "no `{text}` in:\n{all}");
        assert_eq!(self.code, code, "{all}");
    }
}

/// Runs one scenario with an HTTP handler that has these further keys.
fn scripted(keys: &str, steps: &[&str]) -> Run {
    let project = Project::new(&format!("{HTTP}{keys}"));
    project.scenario("one", steps).run(&[])
}

#[test]
fn a_record_follows_its_schedule_to_a_dead_letter_and_is_recovered_by_a_replay() {
    let steps = [
        "{ handler = { status = 500 } }",
        SEND,
        "{ expect = { calls = 1, waiting = 1, outputs = [] } }",
        "{ wait = '25h' }",
        "{ expect = { calls = [{ at = '0s' }, { at = '1m', attempt = 2 }, { at = '24h1m' }] } }",
        "{ expect = { dead-letters = [{ key = 'a', class = 'transient', state = 'open' }] } }",
        "{ handler = 'ok' }",
        "{ replay = {} }",
        "{ expect = { outputs = [{ topic = 'paid', json = { amount = 5.0 } }] } }",
        "{ expect = { dead-letters = [{ state = 'recovered' }], waiting = 0 } }",
    ];
    scripted("", &steps).assert(0, "ok    one\n1 passed, 0 failed\n");
}

#[test]
fn scripted_responses_are_read_like_real_ones() {
    let rule = "handler.http.code = '/code'\n\
                failure = [{ status = 200, code = 'NO', class = 'permanent', reason = 'declined' }]";
    let steps = [
        "{ handler = { status = 200, json = { code = 'NO' }, key = 'b' } }",
        "{ handler = { status = 429, headers = { retry-after = 600 }, times = 1, key = 'a' } }",
        "{ send = { key = 'b', text = '{}' } }",
        SEND,
        "{ wait = '9m' }",
        "{ expect = { key = 'a', calls = 1, dead-letters = 0 } }",
        "{ wait = '25h' }",
        "{ expect = { calls = 3, outputs = [{ key = 'a' }], dead-letters = [{ key = 'b', reason = 'declined' }] } }",
    ];
    scripted(rule, &steps).assert(0, "1 passed");
}

#[test]
fn faults_have_the_classes_of_real_ones() {
    let steps = [
        "{ handler = { fault = 'timeout', key = 'a' } }",
        "{ handler = { fault = 'lose-response', key = 'b' } }",
        "{ handler = { status = 200, delay = '31s', key = 'c' } }",
        "{ handler = { fault = 'refused', key = 'd', times = 1 } }",
        SEND,
        "{ send = { key = 'b', text = '1' } }",
        "{ send = { key = 'c', text = '1' } }",
        "{ send = { key = 'd', text = '1' } }",
        "{ wait = '1h' }",
        "{ expect = { dead-letters = [{ class = 'unknown' }, { class = 'unknown' }, { class = 'unknown' }] } }",
        "{ expect = { key = 'b', calls = [{ at = '30s' }] } }",
        "{ expect = { key = 'd', calls = 2, outputs = 1 } }",
        "{ close = { key = 'a' } }",
        "{ expect = { key = 'a', dead-letters = [{ state = 'wont-fix' }] } }",
    ];
    scripted("retry.unknown = 'dead-letter'", &steps).assert(0, "1 passed");
}

#[test]
fn counted_steps_are_used_up_in_order_before_the_standing_one() {
    let steps = [
        "{ handler = { status = 400, times = 9 } }",
        "{ send = { key = 'b', text = '0' } }",
        "{ handler = { status = 200, text = 'standing' } }",
        "{ handler = { status = 200, text = 'first', times = 2 } }",
        "{ handler = { status = 200, text = 'second', times = 1 } }",
        "{ send = { key = 'a', text = '{n}', count = 4, headers = { tenant = 't{n}' } } }",
        "{ expect = { outputs = [{ text = 'first' }, { text = 'first' }, { text = 'second' }, { text = 'standing' }] } }",
        "{ expect = { key = 'a', calls = [{ text = '1' }, {}, {}, { json = 4, headers = { Tenant = 't4' } }] } }",
    ];
    scripted("handler.http.forward-headers = ['tenant']", &steps).assert(0, "1 passed");
}

#[test]
fn batches_and_verifications_are_scripted_too() {
    let batch = [
        "{ handler = { status = 503, times = 1 } }",
        "{ send = { key = 'k{n}', text = '{}', count = 3 } }",
        "{ expect = { calls = 3, waiting = 3 } }",
        "{ wait = '2m' }",
        "{ expect = { calls = 6, waiting = 0, dead-letters = 0 } }",
    ];
    scripted("handler.http.batch = {}", &batch).assert(0, "1 passed");
    let verified = [
        "{ handler = 'lose-response' }",
        SEND,
        "{ wait = '2m' }",
        "{ expect = { calls = 1, outputs = [{ json = { amount = 5 } }] } }",
    ];
    let verify = "handler.http.verify = { url = 'http://127.0.0.1:1/pay?id={operation-id}', not-applied = 410 }";
    scripted(verify, &verified).assert(0, "1 passed");
}

#[test]
fn every_kind_of_expectation_can_fail() {
    let project = Project::new(HTTP);
    let cases = [
        ("calls = 1", "calls: expected 1, found 2"),
        ("calls = [{}]", "calls: expected 1, found 2"),
        (
            "calls = [{}, { key = 'a' }]",
            "key of call 2: expected a, found b",
        ),
        (
            "calls = [{ attempt = 2 }, {}]",
            "attempt of call 1: expected 2, found 1",
        ),
        (
            "calls = [{ at = '1m' }, {}]",
            "at of call 1: expected 1m, found 0s",
        ),
        (
            "calls = [{ headers = { x = 'y' } }, {}]",
            "header `x` of call 1: expected y, found none",
        ),
        (
            "outputs = [{ json = {} }]",
            r#"json of output 1: expected {}, found {"amount":5}"#,
        ),
        (
            "outputs = [{ text = '' }]",
            r#"text of output 1: expected "", found {"amount":5}"#,
        ),
        (
            "outputs = [{ topic = 'x' }]",
            "topic of output 1: expected x, found paid",
        ),
        ("key = 'b', outputs = 1", "outputs: expected 1, found 0"),
        ("dead-letters = []", "dead letters: expected 0, found 1"),
        (
            "dead-letters = [{ class = 'unknown' }]",
            "expected unknown, found permanent",
        ),
        (
            "dead-letters = [{ reason = 'x' }]",
            "expected x, found http-422",
        ),
        (
            "dead-letters = [{ state = 'stale' }]",
            "expected stale, found open",
        ),
        ("waiting = 1", "waiting: expected 1, found 0"),
        ("held = 1", "held: expected 1, found 0"),
    ];
    for (index, (expect, _)) in cases.iter().enumerate() {
        let steps = [
            SEND,
            "{ handler = { status = 422 } }",
            "{ send = { key = 'b', tombstone = true } }",
            &format!("{{ expect = {{ {expect} }} }}"),
        ];
        project.scenario(&index.to_string(), &steps);
    }
    let run = project.run(&[]);
    run.assert(1, "0 passed, 16 failed");
    for (_, difference) in cases {
        run.assert(1, difference);
    }
}

#[test]
fn a_step_without_effect_fails_the_scenario() {
    let crash = [SEND, "{ crash = {} }", "{ expect = { outputs = 1 } }"];
    scripted("", &crash).assert(1, "one.toml:3\n  the worker never crashed");
    let replay = [SEND, "{ replay = {} }", "{ expect = { outputs = 1 } }"];
    scripted("", &replay).assert(1, "one.toml:3\n");
    for late in [
        "{ handler = { status = 503 } }, { handler = 'ok' }",
        "{ handler = { fault = 'lose-response', times = 1 } }",
    ] {
        let steps = [
            SEND,
            late,
            "{ wait = '2m' }",
            "{ expect = { outputs = 1 } }",
        ];
        scripted("", &steps).assert(1, "one.toml:3\n  no call got the response of this step");
    }
}

#[test]
fn an_integer_differs_from_the_float_that_rounds_it() {
    let send = "{ send = { text = '9007199254740992.0' } }";
    let rounded = "{ expect = { outputs = [{ json = 9007199254740993 }] } }";
    scripted("", &[send, rounded]).assert(1, "json of output 1: expected 9007199254740993");
}

#[test]
fn what_needs_a_server_is_refused_by_name() {
    let get = ["{ expect = { get = { path = '/balance' } } }"];
    scripted("", &get).assert(2, "`get` needs the real HTTP handler");
    let registry = "decode = 'avro'\n[schema-registry]\nurls = 'http://127.0.0.1:1'";
    scripted(registry, &[SEND, "{ expect = { calls = 1 } }"]).assert(2, "`schema-registry`");
}
