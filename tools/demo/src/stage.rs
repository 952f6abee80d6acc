//! Compiles the shipped topology with the demo's addresses, and derives the topics, group and
//! ledger rules.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use rdkafka::admin::AdminOptions;
use redrive_testkit::setup::{
    DEFAULT_REPLICATION, Retry, admin, apply_topics, built_redrive, create_topics,
};
use redrive_topology::environment::{Environment, Process, Unreadable};
use redrive_topology::model::Topology;
use tokio::runtime::Runtime;

use crate::ledger::{Role, Rules};
use crate::readback;

const PARTITIONS: i32 = 6;

/// A topology whose topics exist.
#[derive(Debug)]
pub(crate) struct DemoPipeline {
    pub(crate) rules: Rules,
    pub(crate) group: String,
    pub(crate) topics: Vec<(Role, String)>,
    variables: BTreeMap<&'static str, String>,
}

impl DemoPipeline {
    /// The shipped topology, relative to the repository root.
    pub(crate) const FILE: &str = "topology/orders.toml";
    /// The topology's variable for the listen address of probes and metrics.
    pub(crate) const LISTEN: &str = "HTTP_LISTEN";

    /// Compiles the topology and creates the topics.
    pub(crate) fn set(bootstrap: &str, handler: &str, runtime: &Runtime) -> Result<Self> {
        let variables = BTreeMap::from([
            ("KAFKA_BOOTSTRAP", bootstrap.to_owned()),
            ("HANDLER_URL", handler.to_owned()),
        ]);
        let stage = Self::of(variables)?;
        for role in [Role::Source, Role::Output] {
            let topic = stage.topic(role)?;
            ensure!(
                !readback::exists(bootstrap, topic)?,
                "topic `{topic}` exists on these brokers; the demo needs its own"
            );
        }
        stage.set_up_topics(bootstrap, runtime)?;
        Ok(stage)
    }

    fn of(variables: BTreeMap<&'static str, String>) -> Result<Self> {
        let file = redrive_testkit::repository_path(Self::FILE);
        let topology = Topology::load(&file, &Variables(&variables))
            .map_err(|problems| anyhow!("{problems}"))?;
        let pipeline = topology
            .pipelines
            .first()
            .context("the topology has no pipeline")?;
        let topics = readback::topics(pipeline).context("the pipeline has no output")?;
        let rules = readback::rules(pipeline);
        Ok(Self {
            rules,
            group: pipeline.group.clone(),
            topics,
            variables,
        })
    }

    pub(crate) fn topic(&self, wanted: Role) -> Result<&str> {
        let found = self.topics.iter().find(|(role, _)| *role == wanted);
        found
            .map(|(_, topic)| topic.as_str())
            .with_context(|| format!("there is no topic for {wanted:?}"))
    }

    pub(crate) fn source(&self) -> &str {
        &self.rules.source
    }

    /// Creates the source and output as a user would. `redrive topics apply` creates the other
    /// topics.
    fn set_up_topics(&self, bootstrap: &str, runtime: &Runtime) -> Result<()> {
        let admin = admin(bootstrap)?;
        let topics = [self.topic(Role::Source)?, self.topic(Role::Output)?];
        let options = AdminOptions::new().operation_timeout(Some(Duration::from_secs(20)));
        runtime.block_on(create_topics(
            &admin,
            &topics,
            PARTITIONS,
            DEFAULT_REPLICATION,
            &options,
        ))?;
        let mut apply = self.redrive(&["topics", "apply", "-f", Self::FILE])?;
        apply_topics(apply.stdout(Stdio::null()), Retry::Never)
    }

    /// Builds a command for the `redrive` binary of this build, with the topology's variables.
    pub(crate) fn redrive(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = Command::new(built_redrive("demo")?);
        command
            .args(arguments)
            .envs(&self.variables)
            .current_dir(redrive_testkit::repository_path(""));
        Ok(command)
    }

    /// Formats a command line that the user can copy.
    pub(crate) fn typed(&self, arguments: &str) -> String {
        let variables: Vec<String> = self
            .variables
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        format!(
            "{} cargo run -q -- {arguments} -f {}",
            variables.join(" "),
            Self::FILE
        )
    }
}

/// The demo's variables, with the process environment as a fallback.
struct Variables<'a>(&'a BTreeMap<&'static str, String>);

impl Environment for Variables<'_> {
    fn variable(&self, name: &str) -> Result<String, Unreadable> {
        self.0
            .get(name)
            .cloned()
            .map_or_else(|| Process.variable(name), Ok)
    }

    fn file(&self, path: &Path) -> Result<String, Unreadable> {
        Process.file(path)
    }
}
