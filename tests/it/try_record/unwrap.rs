//! Debezium's events from the command line to an HTTP handler.

use std::process::Command;

use redrive_testkit::repository_path;
use redrive_testkit::server::{Reply, answer};
use serde_json::Value;

use super::{Fixture, accepts};

const KEYS: &str = "decode = 'json'\nunwrap = 'debezium'\nretry.tiers = ['5s']\n";
const KEY: &str = r#"{"schema":{"type":"struct","fields":[]},"payload":{"id":7}}"#;
const ROW: &str = r#"{"id":7,"n":1}"#;

fn send(fixture: &Fixture, op: &str) -> Value {
    let event = format!(r#"{{"op":"{op}","after":{ROW},"source":{{"table":"items"}}}}"#);
    fixture
        .json(&["--key", KEY, "--value", &event, "--header", "cdc-op=update"])
        .1
}

#[test]
fn routes_turn_change_events_into_rest_calls() {
    let routes = "handler.http.routes = [
        { when.tombstone = true, method = 'DELETE', url = '/{header:cdc-table}/{key:/id}' },
        { when.exact.header.cdc-op = 'update', method = 'PATCH', url = '/{header:cdc-table}/{key:/id}' },
        { method = 'PUT', url = '/{header:cdc-table}/{key:/id}' }]";
    let mut fixture = Fixture::new(&format!("{KEYS}{routes}"), accepts);
    fixture.topology = fixture.topology.replace("'orders'", "'db.public.items'");
    let [.., truncate, message] =
        ["c", "u", "d", "t", "m"].map(|op| send(&fixture, op).to_string());
    fixture.run(&["--key", KEY, "--tombstone"]);

    let delete = ("DELETE", "delete", "");
    let seen = fixture.server.seen();
    let expected = [
        ("PUT", "insert", ROW),
        ("PATCH", "update", ROW),
        delete,
        delete,
    ];
    assert_eq!(seen.len(), expected.len());
    for (request, (method, op, body)) in seen.iter().zip(expected) {
        assert_eq!(request.line, format!("{method} /items/7 HTTP/1.1"));
        assert_eq!(
            (request.header("cdc-op"), &*request.body),
            (Some(op), body.as_bytes())
        );
    }
    assert!(truncate.contains("cdc-truncate"), "{truncate}");
    assert!(message.contains("always filtered"), "{message}");
}

#[test]
fn a_batch_has_the_row_and_the_operation() {
    let fixture = Fixture::new(&format!("{KEYS}handler.http.batch = {{}}"), |_| {
        answer(204, &[], b"")
    });
    send(&fixture, "c");
    send(&fixture, "d");
    let seen = fixture.server.seen();
    let [insert, delete] =
        [0, 1].map(|at| serde_json::from_slice::<Value>(&seen[at].body).unwrap()[0].take());
    assert_eq!(insert["data"].to_string(), ROW);
    assert_eq!([&insert["cdcop"], &delete["cdcop"]], ["insert", "delete"]);
    assert!(delete["redrivetombstone"] == true && delete["data"].is_null());
}

#[test]
fn a_verification_has_the_headers_of_the_call() {
    let keys = format!(
        "{KEYS}handler.http.verify.url = 'URL/done/{{operation-id}}'\nhandler.http.verify.not-applied = 410"
    );
    let fixture = Fixture::new(&keys, |request| {
        if request.line.starts_with("GET") {
            accepts(request)
        } else {
            Reply::SendAndClose(Vec::new())
        }
    });
    send(&fixture, "d");
    let seen = fixture.server.seen();
    let request = seen
        .iter()
        .find(|request| request.line.starts_with("GET"))
        .unwrap();
    assert_eq!(
        ["cdc-op", "redrive-tombstone"].map(|name| request.header(name)),
        [Some("delete"), Some("true")]
    );
}

#[test]
fn check_warns_about_each_edit_of_the_recipe_that_loses_changes() {
    let page = std::fs::read_to_string(repository_path("docs/reference/cdc.md")).unwrap();
    let recipe = page
        .split("```")
        .nth(1)
        .unwrap()
        .strip_prefix("toml")
        .unwrap();
    let check = |topology: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, topology).unwrap();
        let mut check = Command::new(env!("CARGO_BIN_EXE_redrive"));
        let output = check.args(["check", "-f"]).arg(file.path()).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    let clean = check(recipe);
    assert!(clean.contains("unwrap       debezium"), "{clean}");
    let partial = r#"cdc-partial = "true""#;
    for (old, new, warning) in [
        (r#", while-retrying = "park""#, "", "can lose them"),
        (r#""offset""#, "{ json = '/n' }", "every delete event"),
        (
            "start ",
            "identity.operation-id.json = '/id'\nstart",
            "`no-operation-id`",
        ),
        (
            "start ",
            "filter.exact.json.'/after/n' = 1\nstart",
            "is in the envelope",
        ),
        ("{key:/id}", "{key:/payload/id}", "is in the envelope"),
        ("{key:/id}", "{key}", "name its column"),
        (partial, "cdc-op = 'update'", "a PATCH that accepts 404"),
        (partial, "cdc_partial = 'true'", "no header `cdc_partial`"),
        (r#""debezium""#, "'connect'", "no header `cdc-partial`"),
    ] {
        let text = check(&recipe.replace(old, new));
        assert!(
            text.contains(warning) && !clean.contains(warning),
            "{new}: {text}"
        );
    }
}
