//! What `redrive check` says about filters, routes, batches and logins.

use redrive_topology::environment::Process;
use redrive_topology::model::Topology;
use serde_json::{Value, json};

use crate::cli::{ended, file, redrive};

const TOPOLOGY: &str = r#"
edition = 2
app = "shop"
kafka.bootstrap = ["127.0.0.1:1"]

[pipeline.orders]
source = "orders"
start = "earliest"
retry.tiers = ["5s"]
[pipeline.orders.handler.http]
url = "https://orders.example/orders"
batch = { max-records = 50, max-wait = "20ms" }
proxy = { url = "http://proxy.example:3128", user = "shop", password = { env = "SECRET" } }
[pipeline.orders.handler.http.oauth2]
token-url = "https://login.example/token?tenant=hunter2"
client-id = "shop"
client-secret = { env = "SECRET" }

[pipeline.users]
source = "users"
start = "earliest"
retry.tiers = ["5s"]
filter.prefix.key = "eu-"
[pipeline.users.handler.http]
url = "http://localhost:8080"
accepted = { poll = "/jobs?id={operation-id}&token=hunter2", max-open = 8, succeeded.status = 200 }
[[pipeline.users.handler.http.routes]]
when.tombstone = true
method = "DELETE"
url = "/users/{key}?token=hunter2"
success-statuses = [404]
"#;

/// The standard output, which must not contain a secret.
fn check(arguments: &[&str]) -> String {
    let (_folder, path) = file(TOPOLOGY);
    let mut command = redrive(&["check", "-f", path.to_str().unwrap()]);
    let (code, stdout, stderr) = ended(command.args(arguments).env("SECRET", "hunter2"));
    assert_eq!(code, 0, "{stderr}");
    assert!(!format!("{stdout}{stderr}").contains("hunter2"), "{stdout}");
    stdout
}

#[test]
fn the_settings_are_described_without_their_secrets() {
    let text = check(&[]);
    for expected in [
        "up to 50 records",
        "waits up to 20ms",
        "OAuth 2.0 client shop at https://login.example/token?***",
        "http://proxy.example:3128",
        "only if ",
        "DELETE http://localhost:8080/users/{key}?*** if ",
        "404 is a success",
    ] {
        assert!(text.contains(expected), "{expected}\n{text}");
    }
}

#[test]
fn the_json_has_the_settings_of_each_pipeline() {
    let report: Value = serde_json::from_str(&check(&["--output", "json"])).unwrap();
    let orders = &report["pipelines"][0];
    let users = &report["pipelines"][1];
    assert_eq!(orders["batch"]["max_records"], 50);
    assert_eq!(orders["filter"], Value::Null);
    assert_eq!(users["batch"], Value::Null);
    assert_eq!(users["routes"][0]["method"], "DELETE");
    assert_eq!(users["routes"][0]["success_statuses"], json!([404]));
}

#[test]
fn explain_notes_where_a_batch_or_a_route_changes_the_outcome() {
    for (pipeline, result, note, applies) in [
        ("orders", "status=422", "is halved", true),
        ("orders", "status=503", "is halved", false),
        ("users", "status=422", "is halved", false),
        ("orders", "timeout", "a batch of its own", true),
        ("users", "status=404", "this is a success", true),
        ("users", "status=410", "this is a success", false),
    ] {
        let text = check(&["--pipeline", pipeline, "--explain", result]);
        assert_eq!(text.contains(note), applies, "{result}\n{text}");
    }
}

const HEAD: &str = "edition = 2\napp = 'shop'\nkafka.bootstrap = '127.0.0.1:1'\n";

/// Checks a pipeline with these keys. The variable `P` and the file `FILE` both hold `value`.
fn check_keys(keys: &str, value: &str) -> (i32, Value) {
    let (_folder, value_file) = file(value);
    let keys = keys.replace("FILE", &format!("{value_file:?}"));
    let (_folder, path) = file(&format!(
        "{HEAD}defaults.retry.tiers = ['5s']\n[pipeline.p]\nsource = 'in'\nstart = 'latest'\n\
         handler.http.url = 'http://localhost'\n{keys}"
    ));
    let (code, stdout, _) = ended(
        redrive(&["check", "--output", "json", "-f"])
            .arg(path)
            .env("P", value),
    );
    (code, serde_json::from_str(&stdout).unwrap())
}

fn warnings(keys: &str) -> String {
    let (code, report) = check_keys(keys, "order ");
    assert_eq!(code, 0, "{report}");
    report["pipelines"][0]["failure"]["warnings"].to_string()
}

#[test]
fn a_route_that_overwrites_gets_a_warning_if_a_retry_can_be_overtaken() {
    for (method, keys, is_warned) in [
        ("PUT", "order = 'none'", true),
        ("PATCH", "order = 'none'", true),
        ("DELETE", "order = 'none'", true),
        ("POST", "order = 'none'", false),
        ("PUT", "order = 'none'\nretry.tiers = []", false),
        ("PUT", "", false),
        (
            "PUT",
            "order = { guard = 'latest', version.header = 'v' }",
            false,
        ),
    ] {
        let keys = format!("handler.http.routes = [{{ method = '{method}', url = '/a' }}]\n{keys}");
        assert_eq!(warnings(&keys).contains(method), is_warned, "{keys}");
    }
}

#[test]
fn the_routing_example_keeps_the_order_of_a_key() {
    let mut blocks = include_str!("../../docs/reference/routing.md").split("```");
    let example = blocks.find_map(|block| block.strip_prefix("toml")).unwrap();
    let topology = Topology::compile(&format!("{HEAD}{example}"), "example", &Process).unwrap();
    assert!(topology.pipelines[0].policy.order.parks());
}

#[test]
fn a_condition_refuses_an_empty_variable_or_file() {
    for keys in [
        "filter.exact.header.t = { env = 'P' }",
        "filter.not.prefix.key = ['a', { file = FILE }]",
        "handler.http.routes = [{ when.suffix.key = { env = 'P' }, url = '/a' }]",
        "failure = [{ header.x = { env = 'P' }, class = 'permanent' }]",
        "handler.http.code = '/c'\nfailure = [{ code = { env = 'P' }, class = 'permanent' }]",
    ] {
        let (code, report) = check_keys(keys, "a");
        assert_eq!(code, 0, "{report}");
        for value in ["", " \r\n"] {
            let (code, report) = check_keys(keys, value);
            assert_eq!(
                (code, &report["diagnostics"][0]["code"]),
                (2, &json!("empty-value")),
                "{keys}"
            );
        }
    }
}

#[test]
fn line_breaks_around_a_variable_or_file_are_not_compared() {
    let filter = |value: &str| {
        let (_, report) = check_keys(&format!("filter.exact.key = {value}"), "\norder\r\n\r\n");
        report["pipelines"][0]["filter"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    assert_eq!(filter("{ env = 'P' }"), filter("'order'"));
    assert_eq!(filter("{ file = FILE }"), filter("'order'"));
}

#[test]
fn a_condition_with_an_empty_literal_or_stray_whitespace_gets_a_warning() {
    for (keys, words) in [
        ("filter.exact.header.t = ''", "an empty value"),
        ("filter.not.prefix.key = ['a', '']", "an empty value"),
        (
            "handler.http.routes = [{ when.suffix.key = '', url = '/a' }]",
            "an empty value",
        ),
        ("filter.exact.key = { file = FILE }", "whitespace"),
    ] {
        assert!(warnings(keys).contains(words), "{keys}");
    }
    assert!(!warnings("filter.exact.key = 'a b'").contains("whitespace"));
}

#[test]
fn jobs_and_their_polls_are_described_and_explained() {
    assert!(check(&[]).contains("at most 8 open"));
    for (question, expected) in [
        ("status=202", "open job"),
        ("poll status=500", "not posted again"),
        ("poll status=404", "job-vanished"),
        ("poll status=422", "permanent, reason http-422"),
    ] {
        let text = check(&["--pipeline", "users", "--explain", question]);
        assert!(text.contains(expected), "{text}");
    }
}
