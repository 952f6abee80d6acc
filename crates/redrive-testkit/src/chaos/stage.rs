//! Creates and deletes the pipeline and topics of a round.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use rdkafka::admin::AdminOptions;
use redrive_ledger::Rules;
use redrive_topology::environment::Process;
use redrive_topology::model::{Pipeline, Topology};
use tempfile::NamedTempFile;
use tokio::runtime::Runtime;

use super::drawn::{ConsumerPipeline, Workload};
use super::mode::Mode;
use crate::port::free_address;
use crate::readback;
use crate::setup::{DEFAULT_REPLICATION, Retry, admin, apply_topics, create_topics, delete_topics};

pub(super) const PARTITIONS: i32 = 6;
pub(super) const PROCESSES: usize = 3;
/// The environment variable with the admin port of a process.
pub(super) const ADMIN_LISTEN: &str = "ADMIN_LISTEN";
const TIMEOUT: Duration = Duration::from_secs(60);

/// A pipeline whose topics exist.
#[derive(Debug)]
pub struct RoundPipeline {
    pub pipeline: Pipeline,
    pub(super) rules: Rules,
    /// For the round's own clients. Those of redrive may use a proxy.
    pub bootstrap: String,
    pub(super) mode: Mode,
    /// The topic for stale records, if the round has any. It makes them countable.
    pub(super) stale: Option<String>,
    /// The topology as the round starts.
    pub(super) text: String,
    /// The admin port of each process.
    pub(super) admin_addresses: [SocketAddr; PROCESSES],
    pub(super) copier_groups: Vec<String>,
    file: NamedTempFile,
}

impl RoundPipeline {
    /// The consumer session timeout.
    pub const SESSION: Duration = Duration::from_secs(6);
    /// The drain timeout of a graceful shutdown.
    pub const DRAIN: Duration = Duration::from_secs(20);

    /// Creates the topics of a pipeline. `name` must not have been used on this cluster. The
    /// topology gets `redrive_bootstrap`.
    pub fn set(
        name: &str,
        mode: Mode,
        bootstrap: &str,
        redrive_bootstrap: &str,
        handler: &str,
        redrive: &Path,
        runtime: &Runtime,
    ) -> Result<Self> {
        let text = topology(name, mode, redrive_bootstrap, handler);
        let compiled = Topology::compile(&text, "soak.toml", &Process);
        let topology = compiled.map_err(|problems| anyhow!("{problems}"))?;
        let pipeline = topology.pipelines.first().context("a pipeline")?;
        let mut file = NamedTempFile::new().context("making a file")?;
        file.write_all(text.as_bytes())
            .context("writing the topology")?;
        let stage = Self {
            pipeline: pipeline.clone(),
            rules: readback::rules(pipeline),
            bootstrap: bootstrap.to_owned(),
            mode,
            stale: stale_topic(name, mode),
            text,
            admin_addresses: std::array::from_fn(|_| free_address()),
            copier_groups: topology
                .pipelines
                .iter()
                .filter_map(|pipeline| Some(pipeline.policy.sources.as_ref()?.group.clone()))
                .collect(),
            file,
        };
        stage.set_up_topics(redrive, runtime)?;
        Ok(stage)
    }

    pub fn file(&self) -> &Path {
        self.file.path()
    }

    /// Replaces a part of the first topology in the file, atomically, because processes may be
    /// starting.
    pub(super) fn replace_settings(&self, old: &str, new: &str) -> Result<()> {
        // A worker only logs a reload that it refuses, so the round would pass without one.
        ensure!(self.text.contains(old), "the topology has other settings");
        let text = self.text.replace(old, new);
        let compiled = Topology::compile(&text, "soak.toml", &Process);
        compiled.map_err(|problems| anyhow!("the reloaded topology is invalid: {problems}"))?;
        let next = self.file().with_extension("next");
        std::fs::write(&next, text).context("writing the topology")?;
        std::fs::rename(next, self.file()).context("replacing the topology")
    }

    /// The first transactional id of each process, and that of the copier.
    pub(super) fn transactional_ids(&self) -> Vec<String> {
        let group = &self.pipeline.group;
        let copier = self.pipeline.policy.sources.as_ref();
        (0..PROCESSES)
            .map(|instance| format!("{group}.{instance}.0.0"))
            .chain(copier.map(|_| format!("{group}.copier")))
            .collect()
    }

    /// With `sources`, this is the input topic.
    pub fn source(&self) -> &str {
        self.pipeline.source.as_str()
    }

    /// The source topics that are in use when the record with this number is sent.
    pub(super) fn sources_at(&self, number: usize) -> Vec<String> {
        if self.pipeline.policy.sources.is_none() {
            return vec![self.source().to_owned()];
        }
        let name = self.pipeline.name.as_str();
        Workload::topics(number)
            .map(|suffix| format!("{name}.in.{suffix}"))
            .into()
    }

    pub fn output(&self) -> Result<&str> {
        Ok(self
            .pipeline
            .output()
            .context("the pipeline has an output")?
            .as_str())
    }

    pub fn dead_letters(&self) -> &str {
        self.pipeline.dead_letter.name.as_str()
    }

    /// Creates the source and output as a user would. `redrive topics apply` creates the other
    /// topics.
    fn set_up_topics(&self, redrive: &Path, runtime: &Runtime) -> Result<()> {
        let sources = self.sources_at(0);
        let mut topics = vec![self.output()?];
        topics.extend(sources.iter().map(String::as_str));
        topics.extend(self.stale.as_deref());
        let consumer = ConsumerPipeline::of(&self.pipeline.name);
        if let Mode::Drawn(_) = self.mode {
            topics.extend([consumer.failures.as_str(), &consumer.returns]);
        }
        let admin = admin(&self.bootstrap)?;
        runtime.block_on(create_topics(
            &admin,
            &topics,
            PARTITIONS,
            DEFAULT_REPLICATION,
            &options(),
        ))?;
        let mut apply = Command::new(redrive);
        apply.args(["topics", "apply", "-f"]).arg(self.file());
        // Retry, because the node's metadata may not have the new topics yet.
        apply_topics(&mut apply, Retry::AnyFailure(TIMEOUT))
    }

    /// Deletes the round's topics, so that disk usage does not grow during a long run.
    pub fn delete_topics(self, runtime: &Runtime) -> Result<()> {
        let name = self.pipeline.name.as_str();
        let consumer = ConsumerPipeline::of(name).name;
        let own = [
            format!("{name}."),
            format!("{APP}.{name}."),
            format!("{APP}.{consumer}."),
        ];
        let is_own = |topic: &str| own.iter().any(|own| topic.starts_with(own));
        let admin = admin(&self.bootstrap)?;
        for removed in delete_topics(&admin, runtime, TIMEOUT, &options(), is_own)? {
            removed.map_err(|(topic, error)| anyhow!("deleting topic `{topic}`: {error}"))?;
        }
        Ok(())
    }
}

pub(super) fn options() -> AdminOptions {
    AdminOptions::new()
        .operation_timeout(Some(TIMEOUT))
        .request_timeout(Some(TIMEOUT))
}

const APP: &str = "soak";

fn stale_topic(name: &str, mode: Mode) -> Option<String> {
    mode.drops_records().then(|| format!("{name}.stale"))
}

pub(super) fn topology(name: &str, mode: Mode, bootstrap: &str, handler: &str) -> String {
    let session = RoundPipeline::SESSION.as_secs();
    let drain = RoundPipeline::DRAIN.as_secs();
    let settings = mode.settings();
    let source = if mode.has_sources() {
        format!("sources = [\"{name}.in.*\"]\ntopics.partitions = {PARTITIONS}")
    } else {
        format!("source = \"{name}.in\"")
    };
    let stale = stale_topic(name, mode)
        .map(|topic| format!("order.stale-output = {topic:?}"))
        .unwrap_or_default();
    let consumer = mode
        .drawn()
        .map(|_| ConsumerPipeline::of(name).table())
        .unwrap_or_default();
    format!(
        r#"edition = 2
app = "{APP}"

[kafka]
bootstrap = ["{bootstrap}"]

[http]
listen = "127.0.0.1:0"
admin-listen = {{ env = "{ADMIN_LISTEN}", default = "off" }}

[defaults]
topics.replication = 3
topics.min-isr = 2
workers.session-timeout = "{session}s"
workers.transaction-timeout = "4s"
workers.drain = "{drain}s"

[pipeline.{name}]
{source}
start  = "earliest"
output = "{name}.out"
handler.http.url = "{handler}"
{stale}
{settings}{consumer}"#
    )
}
