//! Builds a single-pipeline topology for a test and creates its topics.

use std::io::Write as _;
use std::process::{Command, Output};

use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

use crate::support::Kafka;

/// A pipeline builder with small, fast defaults.
#[derive(Clone, Debug)]
pub(crate) struct TopologyBuilder {
    /// Unique, because a transaction that one test leaves open on the audit or jobs topic of an app
    /// hides the records of every other test there.
    pub(crate) app: String,
    name: String,
    source: Option<String>,
    start: String,
    handler: Option<String>,
    fail: Vec<String>,
    tiers: Vec<String>,
    retry: Vec<String>,
    /// Further keys of the pipeline.
    keys: Vec<String>,
    /// The keys of `order`.
    order: String,
    properties: Vec<String>,
    /// The table `schema-registry`, if any.
    registry: String,
    drain: &'static str,
    protocol: &'static str,
    /// Additional keys of `workers`. They may override the default session timeout.
    workers: Vec<String>,
    listen: String,
    /// Further keys of `http`.
    http: String,
    /// The line that sets the edition, if any.
    edition: String,
    partitions: i32,
}

impl TopologyBuilder {
    /// A uniquely named pipeline with the passthrough handler.
    pub(crate) fn new(kafka: &Kafka, partitions: i32) -> Self {
        let start = "\"earliest\"".to_owned();
        Self {
            app: kafka.name("app"),
            name: kafka.name("p"),
            source: None,
            start,
            handler: None,
            fail: Vec::new(),
            tiers: Vec::new(),
            retry: Vec::new(),
            keys: Vec::new(),
            order: String::new(),
            properties: Vec::new(),
            registry: String::new(),
            drain: "5s",
            protocol: "classic",
            workers: Vec::new(),
            listen: "127.0.0.1:0".to_owned(),
            http: String::new(),
            edition: String::new(),
            partitions,
        }
    }

    /// Tiers with these delays.
    pub(crate) fn tiers(mut self, delays: &[&str]) -> Self {
        self.tiers = delays.iter().map(|delay| format!("\"{delay}\"")).collect();
        self
    }

    /// Records whose key starts with `key` fail with `class` through attempt `attempts`, or always
    /// if that is `None`.
    pub(crate) fn fail(mut self, key: &str, attempts: Option<u32>, class: &str) -> Self {
        let attempts =
            attempts.map_or_else(String::new, |attempts| format!("attempts = {attempts}, "));
        self.fail.push(format!(
            "{{ key-prefix = \"{key}\", {attempts}class = \"{class}\", reason = \"made-up\" }}"
        ));
        self
    }

    /// A handler written in Rust, registered under this name.
    pub(crate) fn handler(mut self, name: &str) -> Self {
        self.handler = Some(format!("rust = {{ name = \"{name}\" }}"));
        self
    }

    /// A handler behind HTTP.
    pub(crate) fn http(self, url: &str) -> Self {
        self.http_with(url, "2m", &[])
    }

    /// A handler behind HTTP with this timeout and further keys, each with its value as TOML.
    pub(crate) fn http_with(mut self, url: &str, timeout: &str, keys: &[&str]) -> Self {
        let keys: String = keys.iter().flat_map(|key| [", ", key]).collect();
        self.handler = Some(format!(
            "http = {{ url = \"{url}\", timeout = \"{timeout}\"{keys} }}"
        ));
        self
    }

    /// A further key of `retry`, with its value as TOML.
    pub(crate) fn retry(mut self, key: &str, value: &str) -> Self {
        self.retry.push(format!("{key} = {value}\n"));
        self
    }

    /// Disables the transaction that counts a start, for tests that identify a transaction by its
    /// number.
    pub(crate) fn without_crash_limit(self) -> Self {
        self.retry("crash-limit", "\"off\"")
    }

    /// A further key of the pipeline itself, with its value as TOML.
    pub(crate) fn key(mut self, key: &str, value: &str) -> Self {
        self.keys.push(format!("{key} = {value}\n"));
        self
    }

    /// The keys of `order`, as TOML.
    pub(crate) fn order(mut self, lines: &str) -> Self {
        lines.clone_into(&mut self.order);
        self
    }

    /// A schema registry, with further keys as TOML.
    pub(crate) fn registry(mut self, url: &str, lines: &str) -> Self {
        self.registry = format!("[schema-registry]\nurls = [{url:?}]\n{lines}");
        self
    }

    /// A property of the client, with its value as TOML.
    pub(crate) fn property(mut self, name: &str, value: &str) -> Self {
        self.properties.push(format!("\"{name}\" = {value}\n"));
        self
    }

    /// Sets the group protocol. With `consumer`, the broker sets the session timeout, so the
    /// transaction timeout defaults to a lower value, 4 s.
    pub(crate) const fn protocol(mut self, protocol: &'static str) -> Self {
        self.protocol = protocol;
        self
    }

    /// A further key of `workers`, with its value as TOML.
    pub(crate) fn workers(mut self, key: &str, value: &str) -> Self {
        self.workers.push(format!("{key} = {value}\n"));
        self
    }

    /// Sets the drain timeout of a graceful shutdown.
    pub(crate) const fn drain(mut self, drain: &'static str) -> Self {
        self.drain = drain;
        self
    }

    /// Sets the listen address for probes.
    pub(crate) fn listen(mut self, address: &str) -> Self {
        address.clone_into(&mut self.listen);
        self
    }

    /// Further keys of `http`, as TOML.
    pub(crate) fn http_keys(mut self, lines: &str) -> Self {
        self.http = format!("{lines}\n");
        self
    }

    pub(crate) fn edition(mut self, edition: u32) -> Self {
        self.edition = format!("edition = {edition}\n");
        self
    }

    /// Sets the start position, as TOML.
    pub(crate) fn start(mut self, start: &str) -> Self {
        start.clone_into(&mut self.start);
        self
    }

    /// Uses an existing topic as the source.
    pub(crate) fn source(mut self, topic: &str) -> Self {
        self.source = Some(topic.to_owned());
        self
    }

    /// The name of the source topic.
    pub(crate) fn source_topic(&self) -> String {
        self.source
            .clone()
            .unwrap_or_else(|| format!("{}.in", self.name))
    }

    /// The name of the output topic.
    pub(crate) fn output_topic(&self) -> String {
        format!("{}.out", self.name)
    }

    /// The text of the topology.
    pub(crate) fn text(&self, kafka: &Kafka) -> String {
        self.text_for(kafka.bootstrap())
    }

    /// The text of the topology with another bootstrap address.
    pub(crate) fn text_for(&self, bootstrap: &str) -> String {
        let Self {
            app,
            name,
            start,
            tiers,
            order,
            drain,
            listen,
            http,
            edition,
            protocol,
            registry,
            ..
        } = self;
        let source = self.source_topic();
        let passthrough = || format!("passthrough = {{ fail = [{}] }}", self.fail.join(", "));
        let handler = self.handler.clone().unwrap_or_else(passthrough);
        let mut workers = self.workers.concat();
        let told = |key: &str| self.workers.iter().any(|line| line.starts_with(key));
        match *protocol {
            "consumer" if !told("transaction-timeout") => {
                workers.push_str("transaction-timeout = \"4s\"\n")
            }
            "classic" if !told("session-timeout") => workers.push_str("session-timeout = \"6s\"\n"),
            _ => {}
        }
        let (tiers, retry, properties) = (
            tiers.join(", "),
            self.retry.concat(),
            self.properties.concat(),
        );
        let keys = self.keys.concat();
        format!(
            r#"{edition}app = "{app}"

[kafka]
bootstrap = ["{bootstrap}"]
protocol = "{protocol}"

[kafka.properties]
{properties}
[http]
{http}listen = "{listen}"
{registry}

[pipeline.{name}]
source = "{source}"
start = {start}
output = "{name}.out"
{keys}
[pipeline.{name}.handler]
{handler}

[pipeline.{name}.retry]
tiers = [{tiers}]
deadline = "1h"
{retry}
[pipeline.{name}.order]
{order}
[pipeline.{name}.topics]
replication = 1

[pipeline.{name}.workers]
drain = "{drain}"
{workers}"#
        )
    }

    /// Creates the topics and returns the compiled topology.
    pub(crate) fn create(&self, kafka: &Kafka) -> Topology {
        let topology = Topology::compile(&self.text(kafka), "test.toml", &Process);
        let topology = topology.unwrap_or_else(|diagnostics| panic!("{diagnostics}"));
        for pipeline in &topology.pipelines {
            if self.source.is_none() {
                // Keep records of any age.
                kafka.create(
                    pipeline.source.as_str(),
                    self.partitions,
                    &[("retention.ms", "-1")],
                );
            }
            if let Some(output) = &pipeline.output {
                kafka.create(output.as_str(), self.partitions, &[]);
            }
        }
        self.apply(kafka);
        topology
    }

    /// Runs `redrive topics apply` to create or grow the topics that redrive owns.
    pub(crate) fn apply(&self, kafka: &Kafka) {
        let applied = self.topics("apply", kafka);
        let told = [applied.stdout, applied.stderr].concat();
        assert!(
            applied.status.success(),
            "topics apply: {}",
            String::from_utf8_lossy(&told)
        );
    }

    /// Runs `redrive topics` with this subcommand.
    pub(crate) fn topics(&self, subcommand: &str, kafka: &Kafka) -> Output {
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        file.write_all(self.text(kafka).as_bytes())
            .expect("write the topology");
        let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
        command
            .args(["topics", subcommand, "-f"])
            .arg(file.path())
            .output()
            .expect("run redrive")
    }
}
