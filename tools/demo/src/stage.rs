//! Compiles the shipped topology with the demo's addresses, and derives the topics, group and
//! ledger rules.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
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

use crate::http::HttpHandler;
use crate::ledger::{History, Role, Rules};
use crate::readback;

const PARTITIONS: i32 = 6;

/// A topology whose topics exist.
#[derive(Debug)]
pub(crate) struct DemoPipeline {
    pub(crate) rules: Rules,
    pub(crate) group: String,
    pub(crate) topics: Vec<(Role, String)>,
    file: PathBuf,
    variables: BTreeMap<&'static str, String>,
}

impl DemoPipeline {
    /// The shipped topology, relative to the repository root.
    pub(crate) const FILE: &str = "topology/orders.toml";
    /// The topology's variable for the listen address of probes and metrics.
    pub(crate) const LISTEN: &str = "HTTP_LISTEN";

    /// Compiles the shipped topology and creates the topics.
    pub(crate) fn set(bootstrap: &str, handler: &str, runtime: &Runtime) -> Result<Self> {
        let file = redrive_testkit::repository_path(Self::FILE);
        let stage = Self::of(file, bootstrap, handler)?;
        stage.set_up_topics(&[Role::Source, Role::Output], bootstrap, runtime)?;
        Ok(stage)
    }

    /// Like [`Self::set`], for a second app with `order = "none"` that reads the existing source.
    /// Its topology is written to `file`.
    pub(crate) fn set_unordered(
        file: PathBuf,
        bootstrap: &str,
        handler: &str,
        runtime: &Runtime,
    ) -> Result<Self> {
        let mut text = std::fs::read_to_string(redrive_testkit::repository_path(Self::FILE))
            .context("reading the topology")?;
        for (old, new) in [
            ("= \"shop\"", "= \"unordered\""),
            (
                "= \"orders.done\"",
                "= \"unordered.done\"\norder  = \"none\"",
            ),
        ] {
            ensure!(text.contains(old), "`{}` lacks `{old}`", Self::FILE);
            text = text.replace(old, new);
        }
        std::fs::write(&file, text).context("writing a topology")?;
        let stage = Self::of(file, bootstrap, handler)?;
        stage.set_up_topics(&[Role::Output], bootstrap, runtime)?;
        Ok(stage)
    }

    fn of(file: PathBuf, bootstrap: &str, handler: &str) -> Result<Self> {
        let variables = BTreeMap::from([
            ("KAFKA_BOOTSTRAP", bootstrap.to_owned()),
            ("HANDLER_URL", handler.to_owned()),
        ]);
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
            file,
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

    /// Creates the topics of `roles` as a user would. `redrive topics apply` creates the others.
    fn set_up_topics(&self, roles: &[Role], bootstrap: &str, runtime: &Runtime) -> Result<()> {
        let admin = admin(bootstrap)?;
        let topics = roles.iter().map(|role| self.topic(*role));
        let topics = topics.collect::<Result<Vec<_>>>()?;
        for topic in &topics {
            ensure!(
                !readback::exists(bootstrap, topic)?,
                "topic `{topic}` exists on these brokers; the demo needs its own"
            );
        }
        let options = AdminOptions::new().operation_timeout(Some(Duration::from_secs(20)));
        runtime.block_on(create_topics(
            &admin,
            &topics,
            PARTITIONS,
            DEFAULT_REPLICATION,
            &options,
        ))?;
        let mut apply = self.redrive(&["topics", "apply"])?;
        apply_topics(apply.stdout(Stdio::null()), Retry::Never)
    }

    /// Builds a command for the `redrive` binary of this build, with the topology and its variables.
    pub(crate) fn redrive(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = Command::new(built_redrive("demo")?);
        command
            .args(arguments)
            .arg("-f")
            .arg(&self.file)
            .envs(&self.variables)
            .current_dir(redrive_testkit::repository_path(""));
        Ok(command)
    }

    /// Reads all topics back, and adds the handler's log.
    pub(crate) fn history(&self, bootstrap: &str, handler: &HttpHandler) -> Result<History> {
        let starts = Some(handler.starts());
        Ok(History {
            writes: Some(handler.writes()),
            ..readback::history(bootstrap, &self.group, &self.topics, starts)?
        })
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
