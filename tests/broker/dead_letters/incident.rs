//! A running pipeline whose handler fails as the test configures, and helpers to run CLI commands
//! against it.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use redrive::Delivery;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::class::{Class, ReasonName};
use redrive_handler::{Handler, Handlers};
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::binary::Binary;
use crate::control::{audits, redrive};
use crate::fixture::TestPipeline;
use crate::handler::now;
use crate::process::{Process, eventually};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Returns the failure class for a value, or `None` for success.
pub(super) type FailureRule = fn(&str) -> Option<Class>;

pub(super) const ALL_FAIL: FailureRule = |_| Some(Class::Permanent);
pub(super) const NONE_FAILS: FailureRule = |_| None;

#[derive(Debug)]
pub(super) struct Incident {
    pub(super) fixture: TestPipeline,
    handler: ConfigurableHandler,
    process: Option<Process>,
}

#[derive(Clone, Debug)]
struct ConfigurableHandler(Arc<Mutex<(FailureRule, Vec<i64>)>>);

impl Handler for ConfigurableHandler {
    async fn handle(&self, Delivery { envelope, .. }: Delivery) -> Outcome {
        let value = String::from_utf8_lossy(envelope.value.as_deref().unwrap_or_default());
        let (rule, calls) = &mut *self.0.lock().unwrap();
        calls.push(now());
        match rule(&value) {
            Some(class) => Outcome::failed(
                class,
                ReasonName::from_static("no-stock"),
                format!("cannot ship {value:.200}"),
            ),
            None => Outcome::output(&envelope, envelope.value.clone()),
        }
    }
}

impl Incident {
    /// Starts a pipeline in which every record fails permanently.
    pub(super) fn begin(
        partitions: i32,
        add: impl FnOnce(TopologyBuilder) -> TopologyBuilder,
    ) -> Self {
        let draft = add(TopologyBuilder::new(Kafka::shared(), partitions).handler("configurable"));
        let mut incident = Self {
            fixture: TestPipeline::of(&draft),
            handler: ConfigurableHandler(Arc::new(Mutex::new((ALL_FAIL, Vec::new())))),
            process: None,
        };
        incident.restart();
        incident
    }

    /// Replaces the worker with a new one, which restores its state from Kafka.
    pub(super) fn restart(&mut self) {
        self.restart_after(|_| ());
    }

    /// Like [`Self::restart`], and calls `meanwhile` while no worker runs.
    pub(super) fn restart_after(&mut self, meanwhile: impl FnOnce(&TopologyBuilder)) {
        self.process
            .take()
            .into_iter()
            .for_each(|process| process.end().expect("a graceful shutdown"));
        meanwhile(&self.fixture.draft);
        let handlers = Handlers::new().with("configurable", self.handler.clone());
        self.process = Some(Process::start_with(&self.fixture.topology, "a", handlers));
    }

    /// Waits until the worker has restored its only task. A command waits just 10 s for a response,
    /// and a restart on a busy machine can take longer.
    pub(super) fn await_task(&self) {
        eventually("the worker has restored its task", || {
            let (_, stdout, _) = redrive(&self.fixture.text, &["status", "--output", "json"]);
            let report: Value = serde_json::from_str(&stdout).unwrap_or_default();
            let status = &report["pipelines"][0];
            status["workers"][0]["tasks"][0].is_number() && status["restoring"][0].is_null()
        });
    }

    /// Sets the handler's failure rule and clears the recorded calls.
    pub(super) fn set_failures(&self, rule: FailureRule) {
        *self.handler.0.lock().unwrap() = (rule, Vec::new());
    }

    /// The times of the handler calls, in Unix milliseconds.
    pub(super) fn calls(&self) -> Vec<i64> {
        self.handler.0.lock().unwrap().1.clone()
    }

    /// Produces records whose key and value are `order-N`.
    pub(super) fn send(&self, count: usize) {
        let texts = (0..count).map(|number| format!("order-{number}"));
        self.fixture.produce(texts.map(|text| (text.clone(), text)));
    }

    /// Like [`Self::send`], and waits until the records are dead letters.
    pub(super) fn send_dead_letters(&self, count: usize) {
        self.send(count);
        self.await_dead_letters(count);
    }

    pub(super) fn await_dead_letters(&self, count: usize) {
        eventually("the records are dead letters", || {
            self.fixture.dead_letters().len() >= count
        });
        eventually("the dead letters have cases", || self.entries() >= count);
    }

    fn entries(&self) -> usize {
        Kafka::shared().count(self.fixture.pipeline.cases.name.as_str())
    }

    /// The id of the case with this number, for a record in source partition 0.
    pub(super) fn case(&self, offset: usize, number: u32) -> String {
        format!("{}/0/{offset}#{number}", self.fixture.pipeline.source)
    }

    /// Runs a command, asserts its exit code, and returns stdout and stderr. Arguments are split at
    /// spaces.
    #[track_caller]
    pub(super) fn run(&self, code: i32, command: &str) -> String {
        let (stdout, stderr) = ends(&self.fixture.text, code, command);
        stdout + &stderr
    }

    /// Runs a command with JSON output and returns the lines.
    #[track_caller]
    pub(super) fn lines(&self, code: i32, command: &str) -> Vec<Value> {
        lines(&self.fixture.text, code, command)
    }

    /// Runs a command with JSON output and returns the first line.
    #[track_caller]
    pub(super) fn json(&self, code: i32, command: &str) -> Value {
        self.lines(code, command).remove(0)
    }

    /// How many cases there are in each state.
    pub(super) fn states(&self) -> Value {
        states(&self.fixture.text)
    }

    /// The action and the result of each audit record.
    pub(super) fn audit(&self) -> Vec<String> {
        let summary = |line: &Value| {
            format!(
                "{} {}",
                line["what"].as_str().unwrap().split(' ').next().unwrap(),
                line["result"].as_str().unwrap()
            )
        };
        audits(
            Kafka::shared(),
            &self.fixture.topology,
            &self.fixture.pipeline,
        )
        .iter()
        .map(summary)
        .collect()
    }
}

impl Drop for Incident {
    fn drop(&mut self) {
        let ended = self.process.take().map(Process::end);
        assert!(
            std::thread::panicking() || ended.is_some_and(|ended| ended.is_ok()),
            "a graceful shutdown"
        );
    }
}

#[track_caller]
pub(crate) fn ends(text: &str, code: i32, command: &str) -> (String, String) {
    let (found, stdout, stderr) = redrive(text, &command.split(' ').collect::<Vec<_>>());
    assert_eq!(found, Some(code), "redrive {command}\n{stdout}{stderr}");
    (stdout, stderr)
}

#[track_caller]
pub(crate) fn lines(text: &str, code: i32, command: &str) -> Vec<Value> {
    let (stdout, _) = ends(text, code, &format!("{command} --output json"));
    stdout
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect()
}

pub(super) fn states(text: &str) -> Value {
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for line in lines(text, 0, "dlq export --state any") {
        *counts
            .entry(line["state"].as_str().unwrap().to_owned())
            .or_default() += 1;
    }
    serde_json::json!(counts)
}

pub(super) fn file(content: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().expect("a file");
    file.write_all(content.as_bytes()).expect("write");
    file
}

/// Starts a command as the user `by`, without waiting for it.
pub(super) fn spawn(text: &str, by: &str, command: &str) -> Binary {
    let file = file(text);
    let mut redrive = Command::new(env!("CARGO_BIN_EXE_redrive"));
    redrive
        .args(command.split(' '))
        .arg("-f")
        .arg(file.path())
        .env("USER", by);
    Binary::spawn(
        redrive.stdin(Stdio::null()).stdout(Stdio::null()),
        Some(file),
    )
}

/// Asserts that the text contains every fragment.
#[track_caller]
pub(super) fn assert_contains(text: &str, fragments: &[&str]) {
    for fragment in fragments {
        assert!(text.contains(fragment), "no `{fragment}` in\n{text}");
    }
}
