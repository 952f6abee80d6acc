//! Pipelines on a real Kafka, and the steps that leave every kind of state behind. Any version of the binary can
//! run them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Bytes;
use axum::http::StatusCode;
use rdkafka::message::{Header, OwnedHeaders};
use redrive_topology::environment;
use redrive_topology::model::{Pipeline, Topology};
use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::release::Release;
use super::upgraded;
use crate::handler::{HandlerResponse, HttpHandler, text_response};
use crate::kafka::Kafka;
use crate::probe::Probes;
use crate::process::Process;
use crate::wait::eventually;

pub const PARTITIONS: i32 = 2;
/// The first records of partition 0 of `orders` become dead letters.
pub const DEAD_LETTERS: usize = 12;
/// The token of an admin of the HTTP API.
pub const TOKEN: &str = "compatibility-test-token";

/// The topology as the releases up to 0.5.0 read it.
const RELEASED_FILE: &str = "released.toml";
/// The same after the upgrade step, which later versions need.
const CURRENT_FILE: &str = "topology.toml";

/// Whether the handler accepts the records that it used to reject. A process runs one scenario at a time.
static HANDLER_FIXED: AtomicBool = AtomicBool::new(false);

pub struct Scenario {
    pub kafka: &'static Kafka,
    pub topology: Topology,
    /// The binary that commands and new workers run.
    pub binary: PathBuf,
    pub handler: HttpHandler,
    pub directory: TempDir,
    _runtime: Runtime,
}

pub struct Worker {
    pub process: Process,
    pub public: Probes,
    pub admin: Probes,
}

impl Worker {
    /// The number of running tasks of a pipeline.
    pub fn tasks(&self, pipeline: &str) -> f64 {
        self.metric(pipeline, "redrive_tasks{", "state=\"running\"")
    }

    /// Waits until the worker runs every task. A command exits with code 1 if a task does not respond in time.
    pub fn await_tasks(&self, pipeline: &str) {
        eventually("the worker runs every task", || {
            self.tasks(pipeline) == f64::from(PARTITIONS)
        });
    }

    /// The sum over the series of a pipeline that have this label.
    pub fn metric(&self, pipeline: &str, name: &str, label: &str) -> f64 {
        let response = self.public.ask("/metrics/process");
        let scrape = response.map(|response| response.text).unwrap_or_default();
        let series = scrape.lines().filter(|line| {
            [name, label, &format!("{pipeline:?}")]
                .iter()
                .all(|part| line.contains(part))
        });
        series
            .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
            .sum()
    }
}

impl Scenario {
    /// Creates the topics. Each pipeline has one retry tier with the delay `tier`.
    pub fn new(binary: &Path, app: &str, tier: &str) -> Self {
        Self::edited(binary, app, tier, str::to_owned)
    }

    /// As [`Self::new`], with changes to the text of the topology.
    pub fn edited(binary: &Path, app: &str, tier: &str, edit: impl FnOnce(&str) -> String) -> Self {
        HANDLER_FIXED.store(false, Ordering::SeqCst);
        let kafka = Kafka::shared();
        let runtime = Runtime::new().unwrap();
        let directory = TempDir::new().unwrap();
        let text =
            fs::read_to_string(Release::V0_1.baseline().join("topology/scenario.toml")).unwrap();
        let text = edit(&text)
            .replace("shop", app)
            .replace("\"1h\"", &format!("{tier:?}"));
        fs::write(
            directory.path().join("tokens.toml"),
            format!("[ada]\nrole = \"admin\"\ntoken = {TOKEN:?}"),
        )
        .unwrap();
        let topology = write_topology(directory.path(), &text);
        for pipeline in &topology.pipelines {
            // With `sources`, `source` is the input topic, which `topics apply` creates.
            if pipeline.policy.sources.is_none() {
                kafka.create(pipeline.source.as_str(), PARTITIONS, &[]);
            }
            if let Some(output) = pipeline.output() {
                kafka.create(output.as_str(), PARTITIONS, &[]);
            }
        }
        let handler = runtime.block_on(HttpHandler::start("/", answer)).unwrap();
        let binary = binary.to_owned();
        let scenario = Self {
            kafka,
            topology,
            binary,
            handler,
            directory,
            _runtime: runtime,
        };
        scenario.run(1, "topics plan");
        scenario.run(0, "topics apply");
        scenario
    }

    /// Replaces the topology of commands and new workers.
    pub fn change_topology(&mut self, text: &str) {
        self.topology = write_topology(self.directory.path(), text);
    }

    pub fn pipeline(&self, name: &str) -> &Pipeline {
        self.topology
            .pipelines
            .iter()
            .find(|pipeline| pipeline.name == name)
            .unwrap()
    }

    /// Replaces `shop` by the name of this scenario's app, and `@N` by the case of dead letter N.
    pub fn expand(&self, text: &str) -> String {
        let case =
            |text: String, n| text.replace(&format!("@{n}"), &format!("shop-orders/0/{n}#1"));
        (0..DEAD_LETTERS)
            .rev()
            .fold(text.to_owned(), case)
            .replace("shop", &self.topology.app)
    }

    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command
            .args(self.expand(line).split(' '))
            .current_dir(&self.directory)
            .stdin(Stdio::null());
        command
            .env("REDRIVE_TOPOLOGY", topology_file(&self.binary))
            .env("USER", "ada");
        command
            .env("COMPAT_BOOTSTRAP", self.kafka.bootstrap())
            .env("COMPAT_HANDLER", &self.handler.url);
        command
    }

    /// Runs a command with `--output json`, and returns what it printed.
    #[track_caller]
    pub fn run(&self, code: i32, line: &str) -> Vec<Value> {
        let output = self
            .command(line)
            .args(["--output", "json"])
            .output()
            .unwrap();
        let stdout = String::from_utf8(output.stdout).unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(
            output.status.code(),
            Some(code),
            "exit code of `redrive {line}`\n{stdout}{stderr}"
        );
        let values: Result<_, _> = serde_json::Deserializer::from_str(&stdout)
            .into_iter()
            .collect();
        values.unwrap_or_else(|error| panic!("`redrive {line}`: {error}\n{stdout}"))
    }

    pub fn start_worker(&self, instance: u32) -> Worker {
        let public = Probes::on_free_port();
        let admin = Probes::on_free_port();
        let mut command = self.command(&format!("run --log-level error --instance {instance}"));
        command
            .env("COMPAT_LISTEN", public.address())
            .env("COMPAT_ADMIN_LISTEN", admin.address());
        Worker {
            process: Process::spawn(&mut command).unwrap(),
            public,
            admin,
        }
    }

    /// Sends one record per key. The handler treats it by the first word of `plan`.
    pub fn send_orders(&self, partition: i32, plan: &str, keys: impl IntoIterator<Item = usize>) {
        let pairs: Vec<_> = keys
            .into_iter()
            .map(|key| (format!("{plan}-{key}"), format!("{plan} {key}")))
            .collect();
        let records = pairs.iter().map(|(key, value)| {
            let headers = OwnedHeaders::new()
                .insert(Header {
                    key: "binary",
                    value: Some(b"\xff\0"),
                })
                .insert(Header {
                    key: "null",
                    value: None::<&str>,
                });
            (Some(key.as_bytes()), Some(value.as_bytes()), headers)
        });
        self.kafka.produce_with_headers(
            self.pipeline("orders").source.as_str(),
            Some(partition),
            records,
        );
    }

    /// Sends records to the guarded pipeline, each as key, version and plan.
    pub fn send_versions(&self, versions: &[(&str, u32, &str)]) {
        let values: Vec<_> = versions
            .iter()
            .map(|(key, version, plan)| format!("{plan} {key} {version}"))
            .collect();
        let records = versions
            .iter()
            .zip(&values)
            .map(|((key, version, _), value)| {
                let headers = OwnedHeaders::new().insert(Header {
                    key: "rev",
                    value: Some(&version.to_string()),
                });
                (Some(key.as_bytes()), Some(value.as_bytes()), headers)
            });
        self.kafka
            .produce_with_headers(self.pipeline("accounts").source.as_str(), None, records);
    }

    pub fn outputs(&self, pipeline: &str) -> usize {
        self.kafka
            .read(self.pipeline(pipeline).output().unwrap().as_str())
            .len()
    }

    /// Leaves four outputs and the dead letters in `orders`, and guard state with two held records in `accounts`.
    pub fn process_first_records(&self) {
        self.send_orders(0, "reject", 0..DEAD_LETTERS);
        self.send_orders(1, "accept", 0..4);
        let gap = [
            ("gap", 1, "accept"),
            ("gap", 3, "accept"),
            ("gap", 4, "accept"),
        ];
        self.send_versions(&[&gap[..], &[("whole", 1, "accept"), ("whole", 2, "accept")]].concat());
        eventually("the first records are processed", || {
            self.kafka
                .read(self.pipeline("orders").dead_letter.name.as_str())
                .len()
                == DEAD_LETTERS
                && (self.outputs("orders"), self.outputs("accounts")) == (4, 3)
        });
        self.fix_handler();
    }

    /// Makes the handler accept the records that it has rejected so far.
    pub fn fix_handler(&self) {
        HANDLER_FIXED.store(true, Ordering::SeqCst);
    }

    /// Claims case 0, closes case 1 and recovers case 2.
    pub fn work_on_cases(&self) {
        self.run(0, "dlq claim @0 --pipeline orders --yes");
        self.run(
            0,
            "dlq close @1 --pipeline orders --as wont-fix --note obsolete --yes",
        );
        self.run(
            0,
            "dlq replay @2 --pipeline orders --replay-id finished --ticket OPS-1 --yes",
        );
    }

    /// Starts a replay of cases 3 to 6, and pauses it after its first record. Returns the process that runs it.
    pub fn start_unfinished_replay(&self) -> Process {
        let before = self.outputs("orders");
        let mut command =
            self.command("dlq replay @3 @4 @5 @6 --pipeline orders --replay-id unfinished --rate 1/1m --ticket OPS-2 --yes");
        let process = Process::spawn(command.stdout(Stdio::null()).stderr(Stdio::null())).unwrap();
        eventually("the replay has recovered one record", || {
            self.outputs("orders") > before
        });
        self.run(0, "dlq jobs pause unfinished --pipeline orders --yes");
        process
    }

    /// Leaves four records in the tier of `orders`, and one in that of `accounts` with a record held behind it.
    pub fn leave_records_waiting(&self) {
        self.send_orders(0, "retry", 0..2);
        self.send_orders(1, "retry", 2..4);
        self.send_versions(&[("late", 1, "retry"), ("late", 2, "accept")]);
        let waiting = |name| {
            self.kafka
                .read(self.pipeline(name).tiers[0].topic.name.as_str())
                .len()
        };
        eventually("records wait in the tiers", || {
            (waiting("orders"), waiting("accounts")) == (4, 1)
        });
    }
}

/// Writes the file of each version, and compiles that of the current one.
fn write_topology(directory: &Path, released: &str) -> Topology {
    let current = upgraded(released);
    fs::write(directory.join(RELEASED_FILE), released).unwrap();
    fs::write(directory.join(CURRENT_FILE), &current).unwrap();
    Topology::compile(&current, CURRENT_FILE, &environment::Process)
        .unwrap_or_else(|problems| panic!("{problems}"))
}

fn topology_file(binary: &Path) -> &'static str {
    let version = Command::new(binary).arg("version").output().unwrap();
    let printed = String::from_utf8(version.stdout).unwrap();
    let is_binary =
        |release: Release| printed.starts_with(&format!("redrive {}", release.version()));
    if Release::V0_6.earlier().any(is_binary) {
        RELEASED_FILE
    } else {
        CURRENT_FILE
    }
}

fn answer(attempt: u32, value: Bytes) -> HandlerResponse {
    let is_rejected = value.starts_with(b"reject") && !HANDLER_FIXED.load(Ordering::SeqCst);
    if is_rejected || value.starts_with(b"refuse") {
        text_response(StatusCode::UNPROCESSABLE_ENTITY, "invalid order")
    } else if value.starts_with(b"retry") && attempt == 1 {
        text_response(StatusCode::SERVICE_UNAVAILABLE, "try later")
    } else if value.starts_with(b"fail") && attempt == 1 || value.starts_with(b"stuck") {
        text_response(StatusCode::INTERNAL_SERVER_ERROR, "failed")
    } else if value.starts_with(b"timeout") && attempt == 1 {
        text_response(StatusCode::GATEWAY_TIMEOUT, "no response")
    } else {
        text_response(StatusCode::OK, value)
    }
}
