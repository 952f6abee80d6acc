//! The projects of `redrive init`: built, tested and started with the commands in their README.
//!
//! Python and Node.js run with the packages of `tests/third-party/frameworks`. The soak installs each
//! project's own dependencies.

pub(crate) mod project;

use redrive_topology::environment::Process;
use redrive_topology::model::{Pipeline, Topology};
use serde_json::{Value, json};

use self::project::Project;
use crate::binary::Binary;
use crate::control::redrive;
use crate::process::eventually;
use crate::support::{FetchedRecord, Kafka};

/// Each must become a dead letter without a retry. `None` is a tombstone.
const INVALID: [Option<&[u8]>; 8] = [
    Some(b"{}"),
    Some(br#"{"id": "1"}"#),
    Some(br#"{"id": 1.5}"#),
    Some(br#"{"id": 99999999999999999999}"#),
    Some(b"null"),
    Some(b"not JSON"),
    Some(b"\xff\xfe"),
    None,
];

#[test]
fn the_python_project_passes_its_test_and_handles_orders() {
    let project = Project::init("python");
    project.link_installed(".venv");
    test_and_run(&project);
}

#[test]
fn the_node_project_passes_its_test_and_handles_orders() {
    let project = Project::init("node");
    project.link_installed("node_modules");
    test_and_run(&project);
}

mod soak {
    use std::process::Command;

    use super::{Project, test_and_run};

    #[test]
    fn the_python_project_installs_and_runs() {
        install_and_run("python", "python3 -m ensurepip --version");
    }

    #[test]
    fn the_node_project_installs_and_runs() {
        install_and_run("node", "npm --version");
    }

    #[test]
    fn the_go_project_builds_and_runs() {
        install_and_run("go", "go version");
    }

    #[test]
    fn the_java_project_builds_and_runs() {
        install_and_run("java", "mvn --version && javac --version");
    }

    #[test]
    fn the_rust_project_builds_and_runs() {
        install_and_run("rust", "cargo --version");
    }

    fn install_and_run(language: &str, tool_check: &str) {
        let output = Command::new("sh").args(["-c", tool_check]).output();
        assert!(
            output.unwrap().status.success(),
            "`{tool_check}` failed; install the missing tool with: scripts/setup soak"
        );
        let project = Project::init(language);
        project.install();
        test_and_run(&project);
    }
}

/// Runs the project's own test and scenarios, then the README's orders and replay, then invalid records.
fn test_and_run(project: &Project) {
    project.test();
    let handler = project.start();
    let kafka = Kafka::shared();
    let (topology, pipeline) = create_topics(project, handler.port());
    let (worker, _log) = Binary::run_captured(&topology, 0);
    let send =
        |value: Option<&[u8]>| kafka.produce(pipeline.source.as_str(), None, &[(None, value)]);
    let results = || kafka.read(pipeline.output().unwrap().as_str());
    let dead_letters = || kafka.read(pipeline.dead_letter.name.as_str());

    for order in project.orders() {
        send(Some(order.as_bytes()));
    }
    eventually("three orders are done", || {
        results().len() + dead_letters().len() >= 3
    });
    assert_eq!(values(&results()), [1, 2].map(accepted));
    assert_eq!(reasons(&dead_letters()), ["http-422"]);

    let replay = ["dlq", "replay", "--all", "--yes", "--ticket", "test"];
    let (code, stdout, stderr) = redrive(&topology, &replay);
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    eventually("the replay has a result", || results().len() >= 3);
    assert_eq!(values(&results()), [1, 2, 3].map(accepted));

    let retries = || values(&kafka.read(pipeline.tiers[0].topic.name.as_str()));
    for value in INVALID {
        send(value);
    }
    eventually("the invalid records are done", || {
        results().len() + dead_letters().len() + retries().len() >= 5 + INVALID.len()
    });
    assert_eq!(worker.end().code(), Some(0));
    assert_eq!(retries(), [json!({"id": 2, "simulate": "outage"})]);
    assert_eq!(reasons(&dead_letters()), ["http-422"; 1 + INVALID.len()]);
}

/// Adapts the project's topology to the shared broker and free ports, and creates its topics.
fn create_topics(project: &Project, port: u16) -> (String, Pipeline) {
    let kafka = Kafka::shared();
    let source = kafka.topic("orders", 1);
    let output = kafka.topic("done", 1);
    let replacements = [
        ("\"shop\"", format!("{:?}", kafka.name("shop"))),
        ("\"orders\"", format!("{source:?}")),
        ("\"orders.done\"", format!("{output:?}")),
        (":8080/", format!(":{port}/")),
    ];
    let mut text = project.read("topology.toml");
    for (from, to) in replacements {
        assert!(text.contains(from), "the topology has no {from}");
        text = text.replace(from, &to);
    }
    text.push_str("[http]\nlisten = '127.0.0.1:0'\nadmin-listen = 'off'\n");
    let mut table: toml::Table = text.parse().unwrap();
    table["kafka"]["bootstrap"] = vec![kafka.bootstrap()].into();
    let text = table.to_string();

    let (code, stdout, stderr) = redrive(&text, &["topics", "apply"]);
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    let mut topology = Topology::compile(&text, "topology.toml", &Process)
        .unwrap_or_else(|problems| panic!("{problems}"));
    (text, topology.pipelines.remove(0))
}

fn accepted(id: u32) -> Value {
    json!({ "accepted": id })
}

/// The values as JSON, sorted. A value that is not JSON becomes a string.
fn values(records: &[FetchedRecord]) -> Vec<Value> {
    let parse = |record: &FetchedRecord| {
        let bytes = record.value.as_deref().unwrap_or_default();
        serde_json::from_slice(bytes).unwrap_or_else(|_| json!(String::from_utf8_lossy(bytes)))
    };
    let mut values: Vec<Value> = records.iter().map(parse).collect();
    values.sort_by_key(Value::to_string);
    values
}

fn reasons(dead_letters: &[FetchedRecord]) -> Vec<String> {
    let reason = |letter: &FetchedRecord| letter.text("redrive-reason");
    dead_letters.iter().map(reason).collect()
}
