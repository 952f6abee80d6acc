//! A running pipeline whose handler ails until it is cured, and an operator with a command line.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use redrive_core::class::{Class, ReasonName};
use redrive_core::event::Delivery;
use redrive_core::outcome::Outcome;
use redrive_handler::{Handler, Handlers};
use redrive_topology::model::{Pipeline, Topology};
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::binary::Binary;
use crate::control::{audits, redrive};
use crate::handler::now;
use crate::process::{Process, eventually};
use crate::support::{Found, Kafka};
use crate::topology::Draft;

/// The class with which a value fails, where it does.
pub(super) type Ailment = fn(&str) -> Option<Class>;

pub(super) const ALL_FAIL: Ailment = |_| Some(Class::Permanent);
pub(super) const NONE_FAILS: Ailment = |_| None;

#[derive(Debug)]
pub(super) struct Incident {
    pub(super) topology: Topology,
    pub(super) text: String,
    draft: Draft,
    patient: Patient,
    process: Option<Process>,
}

#[derive(Clone, Debug)]
struct Patient(Arc<Mutex<(Ailment, Vec<i64>)>>);

impl Handler for Patient {
    async fn handle(&self, Delivery { envelope, .. }: Delivery) -> Outcome {
        let value = String::from_utf8_lossy(envelope.value.as_deref().unwrap_or_default());
        let (ailment, calls) = &mut *self.0.lock().unwrap();
        calls.push(now());
        match ailment(&value) {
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
    /// With so many tasks; every record fails for good.
    pub(super) fn begin(partitions: i32, add: impl FnOnce(Draft) -> Draft) -> Self {
        let draft = add(Draft::new(Kafka::shared(), partitions).handler("patient"));
        let (topology, text) = (draft.made(Kafka::shared()), draft.text(Kafka::shared()));
        let mut incident = Self {
            topology,
            text,
            draft,
            patient: Patient(Arc::new(Mutex::new((ALL_FAIL, Vec::new())))),
            process: None,
        };
        incident.restart();
        incident
    }

    /// Ends its worker, and starts one that knows nothing but what Kafka has.
    pub(super) fn restart(&mut self) {
        self.restart_after(|_| ());
    }

    /// The same, with something done while no worker runs.
    pub(super) fn restart_after(&mut self, meanwhile: impl FnOnce(&Draft)) {
        self.process
            .take()
            .into_iter()
            .for_each(|process| process.end().expect("a clean end"));
        meanwhile(&self.draft);
        let handlers = Handlers::new().with("patient", self.patient.clone());
        self.process = Some(Process::start_with(&self.topology, "a", handlers));
    }

    pub(super) fn pipeline(&self) -> &Pipeline {
        &self.topology.pipelines[0]
    }

    /// From now on; the calls so far are forgotten.
    pub(super) fn ails(&self, ailment: Ailment) {
        *self.patient.0.lock().unwrap() = (ailment, Vec::new());
    }

    /// When the handler was called, in milliseconds since 1970.
    pub(super) fn calls(&self) -> Vec<i64> {
        self.patient.0.lock().unwrap().1.clone()
    }

    /// Writes records whose key and value are `order` and their number.
    pub(super) fn send(&self, count: usize) {
        let texts: Vec<String> = (0..count).map(|number| format!("order-{number}")).collect();
        let records: Vec<_> = texts
            .iter()
            .map(|text| (Some(text.as_bytes()), Some(text.as_bytes())))
            .collect();
        Kafka::shared().produce(self.pipeline().source.as_str(), None, &records);
    }

    /// As [`Self::send`], and waits until they are dead letters.
    pub(super) fn bury(&self, count: usize) {
        self.send(count);
        self.until_dead(count);
    }

    pub(super) fn until_dead(&self, count: usize) {
        eventually("they are dead letters", || {
            self.dead_letters().len() >= count
        });
        eventually("they have cases", || self.entries() >= count);
    }

    fn entries(&self) -> usize {
        Kafka::shared()
            .read(self.pipeline().cases.name.as_str())
            .len()
    }

    pub(super) fn dead_letters(&self) -> Vec<Found> {
        Kafka::shared().read(self.pipeline().dead_letter.name.as_str())
    }

    pub(super) fn outputs(&self) -> Vec<Found> {
        Kafka::shared().read(self.pipeline().output.as_ref().unwrap().as_str())
    }

    /// The case of this number of a source record of task 0.
    pub(super) fn case(&self, offset: usize, number: u32) -> String {
        format!("{}/0/{offset}#{number}", self.pipeline().source)
    }

    /// What a command prints, which must end with this code. Its words stand apart by blanks.
    #[track_caller]
    pub(super) fn says(&self, code: i32, command: &str) -> String {
        let (stdout, stderr) = ends(&self.text, code, command);
        stdout + &stderr
    }

    /// The lines of NDJSON that it prints.
    #[track_caller]
    pub(super) fn lines(&self, code: i32, command: &str) -> Vec<Value> {
        lines(&self.text, code, command)
    }

    /// The one object that it prints.
    #[track_caller]
    pub(super) fn json(&self, code: i32, command: &str) -> Value {
        self.lines(code, command).remove(0)
    }

    /// How many cases there are in each state.
    pub(super) fn states(&self) -> Value {
        states(&self.text)
    }

    /// The first word and the result of each line of the audit.
    pub(super) fn audit(&self) -> Vec<String> {
        let told = |line: &Value| {
            format!(
                "{} {}",
                line["what"].as_str().unwrap().split(' ').next().unwrap(),
                line["result"].as_str().unwrap()
            )
        };
        audits(Kafka::shared(), &self.topology, self.pipeline())
            .iter()
            .map(told)
            .collect()
    }
}

impl Drop for Incident {
    fn drop(&mut self) {
        let ended = self.process.take().map(Process::end);
        assert!(
            std::thread::panicking() || ended.is_some_and(|ended| ended.is_ok()),
            "a clean end"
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

/// Starts a command of this person, and does not wait for it.
pub(super) fn spawn(text: &str, by: &str, command: &str) -> Binary {
    let (file, mut redrive) = (file(text), Command::new(env!("CARGO_BIN_EXE_redrive")));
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

/// Fails unless all these words stand in a text.
#[track_caller]
pub(super) fn has(text: &str, words: &[&str]) {
    for word in words {
        assert!(text.contains(word), "no `{word}` in\n{text}");
    }
}
