//! Creates the topics and topologies of a measurement.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{self, Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions};
use rdkafka::client::DefaultClientContext;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use redrive_testkit::setup::{Retry, admin, apply_topics, create_topics, delete_topics};
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

use crate::Options;
use crate::broker::LocalBroker;
use crate::found;
use crate::load::{self, Guard, VERSION};
use crate::peer::{Jvms, Settings};
use crate::probe::Probes;
use crate::process::{Measured, now};
use crate::report::Figure;
use crate::timed_endpoint::CONCURRENCY;
use crate::value::Values;
use redrive_registry_testkit::Stub;

/// The timeout for any step that makes no progress.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// The partition count, unless a benchmark varies it.
pub(crate) const PARTITIONS: i32 = 6;

/// The reason of planned failures.
pub(crate) const REASON: &str = "flaky";

/// The broker address, the benchmark sizes and a working directory.
pub(crate) struct Bench {
    /// The address for loading and checking topics.
    pub(crate) bootstrap: String,
    /// How the measured programs connect.
    pub(crate) connection: Connection,
    /// The replication factor of all topics.
    pub(crate) replication: i32,
    /// Set if the broker is a process on this machine.
    pub(crate) broker: Option<LocalBroker>,
    pub(crate) jvms: Jvms,
    pub(crate) values: Values,
    pub(crate) records: u32,
    /// The value of `--size`, in percent.
    size: u32,
    commit_order: Option<CommitOrder>,
    pub(crate) rounds: u32,
    pub(crate) folder: PathBuf,
    pub(crate) runtime: Runtime,
    redrive: PathBuf,
    baseline: Option<PathBuf>,
    /// The build of the current round.
    build: Cell<Build>,
    only: Vec<String>,
    admin: AdminClient<DefaultClientContext>,
    named: Cell<u32>,
}

/// Which redrive runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Build {
    Own,
    Baseline,
}

/// The bootstrap servers and the client properties that they need.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Connection {
    pub(crate) bootstrap: String,
    pub(crate) properties: BTreeMap<String, String>,
}

impl Connection {
    pub(crate) fn client(&self) -> ClientConfig {
        let mut config = found::client(&self.bootstrap);
        config.extend(self.properties.clone());
        config
    }
}

/// The value of `workers.commit-order`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CommitOrder {
    Key,
    Partition,
}

/// A uniquely named topic. Dropping it deletes the topic and all topics named after it.
pub(crate) struct Topic<'a> {
    stage: &'a Bench,
    pub(crate) name: String,
    pub(crate) partitions: i32,
}

/// The topology settings that benchmarks vary. All others keep their defaults.
#[derive(Clone, Debug)]
pub(crate) struct Shape {
    /// The URL of an HTTP handler. `None` selects the passthrough handler.
    pub(crate) url: Option<String>,
    /// The timeout of HTTP calls.
    pub(crate) timeout: Option<&'static str>,
    /// The value of `handler.http.concurrency`.
    pub(crate) concurrency: Option<u32>,
    /// Whether HTTP calls carry batches, with the default limits.
    pub(crate) batch: bool,
    /// Keys with this prefix fail their first attempt.
    pub(crate) failing: Option<&'static str>,
    pub(crate) tiers: Vec<String>,
    pub(crate) guard: Guard,
    pub(crate) park: bool,
    pub(crate) workers: u32,
    /// The value of `workers.batch`.
    pub(crate) transaction_records: Option<u32>,
    /// Overrides `--commit-order`.
    pub(crate) commit_order: Option<CommitOrder>,
    /// The value of `compression.type`. `None` keeps the program's default.
    pub(crate) compression: Option<&'static str>,
    pub(crate) memory_budget_mib: Option<u32>,
    /// Whether `sources` lists the source topic and all topics that are named after it.
    pub(crate) has_sources: bool,
    /// Without an output, the output topic only gives the app its name.
    pub(crate) has_output: bool,
    /// Replaces the bootstrap servers.
    pub(crate) proxy: Option<SocketAddr>,
    pub(crate) peer: Settings,
    /// Further keys of the pipeline, as TOML.
    pub(crate) keys: String,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            url: None,
            timeout: None,
            concurrency: Some(CONCURRENCY),
            batch: false,
            failing: None,
            tiers: vec!["1s".to_owned()],
            guard: Guard::Without,
            park: false,
            workers: 1,
            transaction_records: None,
            commit_order: None,
            compression: None,
            memory_budget_mib: None,
            has_sources: false,
            has_output: true,
            proxy: None,
            peer: Settings::default(),
            keys: String::new(),
        }
    }
}

impl Shape {
    /// For comparisons with programs that do not compress.
    pub(crate) fn uncompressed() -> Self {
        Self {
            compression: Some("none"),
            ..Self::default()
        }
    }

    /// The same with `order = "none"`.
    pub(crate) fn unordered(self) -> Self {
        Self {
            guard: Guard::Unordered,
            ..self
        }
    }

    /// The text that follows `handler.`.
    fn handler_setting(&self) -> String {
        match (&self.url, self.failing) {
            (Some(url), _) => {
                let mut keys = format!("http.url = {url:?}");
                if self.batch {
                    keys += "\nhandler.http.batch = {}";
                }
                if let Some(calls) = self.concurrency {
                    keys += &format!("\nhandler.http.concurrency = {calls}");
                }
                keys
            }
            (None, Some(keys)) => {
                format!(
                    "passthrough.fail = [{{ key-prefix = {keys:?}, attempts = 1, reason = {REASON:?} }}]"
                )
            }
            (None, None) => "passthrough = {}".to_owned(),
        }
    }

    /// These may open another table, so they come last in a pipeline.
    fn guard_settings(&self) -> String {
        match self.guard {
            Guard::Latest => {
                format!("order = {{ guard = \"latest\", version.header = {VERSION:?} }}")
            }
            Guard::InAvro => {
                let order = "guard = \"latest\", version.avro = \"at\", key.avro = \"buyer.id\", co-partitioned = true";
                let registry = Stub::start();
                registry.has(1, load::SCHEMA);
                format!(
                    "decode = \"avro\"\norder = {{ {order} }}\n[schema-registry]\nurls = [{:?}]",
                    registry.url
                )
            }
            Guard::Offset => "order.guard = \"latest\"\norder.version = \"offset\"".to_owned(),
            Guard::Without => String::new(),
            // A baseline of 0.5.0 knows only the table form.
            Guard::Unordered => "order.guard = \"none\"".to_owned(),
        }
    }
}

impl Bench {
    pub(crate) fn new(bootstrap: &str, folder: &Path, options: &Options) -> Result<Self> {
        let own = std::env::current_exe().context("finding this program")?;
        let beside = own.with_file_name("redrive");
        let redrive = options.redrive.clone().unwrap_or(beside);
        ensure!(
            redrive.exists(),
            "`{}` is missing; `make bench` builds it",
            redrive.display()
        );
        Ok(Self {
            bootstrap: bootstrap.to_owned(),
            connection: Connection {
                bootstrap: bootstrap.to_owned(),
                properties: BTreeMap::new(),
            },
            replication: 1,
            broker: None,
            jvms: Jvms::new(options),
            values: Values::Json,
            records: options.records,
            size: options.size,
            commit_order: options.commit_order,
            rounds: options.rounds,
            folder: folder.to_owned(),
            runtime: Runtime::new().context("starting a runtime")?,
            // Some commands run in another directory.
            redrive: path::absolute(redrive)?,
            baseline: options.baseline.as_ref().map(path::absolute).transpose()?,
            build: Cell::new(Build::Own),
            only: options.only.clone(),
            admin: admin(bootstrap)?,
            named: Cell::new(0),
        })
    }

    pub(crate) const fn build(&self) -> Build {
        self.build.get()
    }

    /// The build of each round of [`Self::turns`]. With a baseline, there are twice as many rounds.
    pub(crate) fn builds(&self) -> Vec<Build> {
        let of_round = |round| match (&self.baseline, round % 2) {
            (None, _) => [Build::Own].as_slice(),
            (Some(_), 0) => &[Build::Own, Build::Baseline],
            (Some(_), _) => &[Build::Baseline, Build::Own],
        };
        (0..self.rounds).flat_map(of_round).copied().collect()
    }

    /// Yields all items once per round, and selects that round's build. Every second round is
    /// reversed, so that a drift in the machine's speed favors no item.
    pub(crate) fn turns<T: Clone>(
        &self,
        items: impl IntoIterator<Item = T>,
    ) -> impl Iterator<Item = T> {
        let mut round = Vec::from_iter(items);
        let mut turns = Vec::new();
        for build in self.builds() {
            turns.extend(round.iter().map(|item| (build, item.clone())));
            round.reverse();
        }
        let mut turns = turns.into_iter();
        std::iter::from_fn(move || {
            let (build, item) = turns.next().unzip();
            self.build.set(build.unwrap_or(Build::Own));
            item
        })
    }

    /// Runs `start` once with each build.
    pub(crate) fn with_each_build<T>(
        &self,
        start: impl Fn() -> Result<T>,
    ) -> Result<BTreeMap<Build, T>> {
        let builds = BTreeSet::from_iter(self.builds());
        let started = builds.into_iter().map(|build| {
            self.build.set(build);
            Ok((build, start()?))
        });
        let started = started.collect();
        self.build.set(Build::Own);
        started
    }

    /// Whether `--only` excludes a row.
    pub(crate) fn skips(&self, row: &str) -> bool {
        !self.only.is_empty() && !self.only.iter().any(|part| row.contains(part))
    }

    /// Describes a load, for the title of a table.
    pub(crate) fn describe(&self, records: u32) -> String {
        format!("{records} × {}", self.values)
    }

    /// The number of records for a run at 1,000 records per second.
    pub(crate) fn timed_records(&self) -> u32 {
        (self.records / 125).max(500)
    }

    /// Scales a count by `--size`.
    pub(crate) fn count(&self, full: u32) -> u32 {
        (full * self.size).div_ceil(100)
    }

    /// Scales a duration by `--size`.
    pub(crate) fn duration(&self, full: Duration) -> Duration {
        full * self.size / 100
    }

    pub(crate) fn topic(&self, partitions: i32) -> Result<Topic<'_>> {
        self.named.set(self.named.get() + 1);
        let name = format!("bench-{}-{}", std::process::id(), self.named.get());
        self.topic_named(name, partitions)
    }

    pub(crate) fn topic_named(&self, name: String, partitions: i32) -> Result<Topic<'_>> {
        self.runtime.block_on(create_topics(
            &self.admin,
            &[&name],
            partitions,
            self.replication,
            &admin_options(),
        ))?;
        self.wait_for_leaders(&name, partitions)?;
        Ok(Topic {
            stage: self,
            name,
            partitions,
        })
    }

    /// Creates a topic with `records` records.
    pub(crate) fn source(&self, records: u32, guard: Guard) -> Result<Topic<'_>> {
        let source = self.topic(PARTITIONS)?;
        load::prepare(self, &source.name, records, guard)?.commit()?;
        Ok(source)
    }

    /// The bytes in these topics and those named after them, per source record. Returns `None`
    /// unless the broker is local.
    pub(crate) fn bytes_per_record(
        &self,
        topics: &[&Topic<'_>],
        records: u32,
    ) -> Result<Option<(Figure, f64)>> {
        let Some(broker) = &self.broker else {
            return Ok(None);
        };
        let sizes = topics.iter().map(|topic| broker.bytes_in(&topic.name));
        let bytes = sizes.sum::<Result<f64>>().context("measuring the logs")?;
        Ok(Some((Figure::BytesPerRecord, bytes / f64::from(records))))
    }

    /// Writes a pipeline's topology and creates its topics. The app is named after the output
    /// topic.
    pub(crate) fn declare(
        &self,
        source: &Topic<'_>,
        output: &Topic<'_>,
        shape: &Shape,
    ) -> Result<()> {
        self.declare_pipelines(std::slice::from_ref(source), output, shape)
    }

    /// Like [`Self::declare`], with one pipeline for each source.
    pub(crate) fn declare_pipelines(
        &self,
        sources: &[Topic<'_>],
        output: &Topic<'_>,
        shape: &Shape,
    ) -> Result<()> {
        self.write_topology(sources, output, shape)?;
        let mut apply = self.command(&["topics", "apply"], output, "127.0.0.1:0");
        // A slow broker needs longer for thousands of partitions than the command waits.
        apply_topics(&mut apply, Retry::WhenHinted(TIMEOUT))?;
        shape
            .tiers
            .iter()
            .try_for_each(|delay| self.wait_for_leaders(&output.tier(delay), output.partitions))
    }

    /// Like [`Self::declare_pipelines`], but creates no topic.
    pub(crate) fn write_topology(
        &self,
        sources: &[Topic<'_>],
        output: &Topic<'_>,
        shape: &Shape,
    ) -> Result<()> {
        let app = &output.name;
        let settings = self.pipeline_settings(app, shape);
        let mut text = self.top_level_settings(app, shape);
        for (index, Topic { name: source, .. }) in sources.iter().enumerate() {
            let suffix = if index == 0 {
                String::new()
            } else {
                format!("-{index}")
            };
            let source = if shape.has_sources {
                format!("sources = ['{source}', '{source}.*']\ntopics.partitions = {PARTITIONS}")
            } else {
                format!("source = '{source}'")
            };
            text += &format!("\n[pipeline.work{suffix}]\n{source}\n{settings}");
        }
        std::fs::write(self.folder.join(app), text).context("writing a topology")
    }

    /// The part of a topology before its pipelines.
    fn top_level_settings(&self, app: &str, shape: &Shape) -> String {
        let budget = shape
            .memory_budget_mib
            .map(|mib| format!(r#"memory-budget = "{mib}MiB""#))
            .unwrap_or_default();
        let Connection {
            bootstrap,
            mut properties,
        } = self.connection.clone();
        if let Some(codec) = shape.compression {
            properties.insert("compression.type".to_owned(), codec.to_owned());
        }
        // The level that redrive chooses for JSON under load. The peers use it too.
        if shape.compression == Some("gzip") {
            properties.insert("compression.level".to_owned(), "1".to_owned());
        }
        let properties: Vec<_> = properties
            .iter()
            .map(|(name, value)| format!("kafka.properties.{name:?} = {value:?}"))
            .collect();
        let properties = properties.join("\n");
        let bootstrap = shape.proxy.map_or(bootstrap, |proxy| proxy.to_string());
        let bootstrap: Vec<_> = bootstrap.split(',').collect();
        format!(
            r#"edition = 2
app = "{app}"
{budget}
kafka.bootstrap = {bootstrap:?}
{properties}
http.listen = {{ env = "LISTEN" }}
http.admin-listen = {{ env = "ADMIN_LISTEN", default = "off" }}
"#
        )
    }

    /// The keys of a pipeline, apart from its source.
    fn pipeline_settings(&self, app: &str, shape: &Shape) -> String {
        let Shape {
            timeout,
            tiers,
            park,
            workers,
            transaction_records,
            commit_order,
            has_output,
            keys,
            ..
        } = shape;
        let handler = shape.handler_setting();
        let order = shape.guard_settings();
        // Workers discover each other five times per session timeout. They need their shares of the
        // limits before records arrive.
        let session = if *workers > 1 {
            "workers.session-timeout = \"5s\""
        } else {
            ""
        };
        let timeout = timeout
            .map(|timeout| format!("handler.http.timeout = {timeout:?}"))
            .unwrap_or_default();
        let park = if *park {
            r#"order.while-retrying = "park""#
        } else {
            ""
        };
        let commit_order = match commit_order.or(self.commit_order) {
            Some(CommitOrder::Key) => r#"workers.commit-order = "key""#,
            Some(CommitOrder::Partition) => r#"workers.commit-order = "partition""#,
            None => "",
        };
        let transaction_records = transaction_records
            .map(|records| format!("workers.batch = {records}"))
            .unwrap_or_default();
        let replication = self.replication;
        let writes = if *has_output {
            format!("output = {app:?}")
        } else {
            String::new()
        };
        format!(
            r#"start = "earliest"
{writes}
handler.{handler}
{timeout}
retry.tiers = {tiers:?}
topics.replication = {replication}
workers.threads = {workers}
{transaction_records}
{commit_order}
{session}
{park}
{keys}
{order}
"#
        )
    }

    /// Starts redrive with the topology that was declared for this output.
    pub(crate) fn redrive(&self, output: &Topic<'_>) -> Result<Measured> {
        self.instance(output, 0)
    }

    pub(crate) fn instance(&self, output: &Topic<'_>, number: u32) -> Result<Measured> {
        let probes = Probes::on_free_port();
        let number = number.to_string();
        Measured::start(
            self.command(&["run", "--instance", &number], output, probes.address()),
            probes,
            &self.folder,
        )
        .map(|process| process.with_broker(self))
    }

    /// The redrive of the current round, without arguments.
    pub(crate) fn program(&self) -> Command {
        match (self.build.get(), &self.baseline) {
            (Build::Baseline, Some(baseline)) => Command::new(baseline),
            (Build::Own | Build::Baseline, _) => Command::new(&self.redrive),
        }
    }

    pub(crate) fn command(&self, words: &[&str], output: &Topic<'_>, listen: &str) -> Command {
        let mut command = self.program();
        command
            .args(words)
            .arg("-f")
            .arg(self.folder.join(&output.name))
            .env("LISTEN", listen);
        command
    }

    pub(crate) fn grow(&self, topic: &Topic<'_>, partitions: usize) -> Result<()> {
        let grown = NewPartitions::new(&topic.name, partitions);
        let options = admin_options();
        let request = self.admin.create_partitions([&grown], &options);
        let results = self.runtime.block_on(request)?;
        ensure!(
            results.iter().all(Result::is_ok),
            "cannot grow: {results:?}"
        );
        self.wait_for_leaders(&topic.name, partitions.try_into()?)
    }

    /// Waits until every partition has a leader. The broker creates the logs shortly after the
    /// controller creates the topic.
    fn wait_for_leaders(&self, topic: &str, partitions: i32) -> Result<()> {
        let client = self.admin.inner();
        let begun = now();
        let answers = |partition| {
            client
                .fetch_watermarks(topic, partition, Duration::from_secs(1))
                .is_ok()
        };
        let is_known = || {
            let found = client.fetch_metadata(Some(topic), TIMEOUT);
            found.is_ok_and(|found| found.topics().iter().all(|topic| topic.error().is_none()))
        };
        while !(is_known() && (0..partitions).all(answers)) {
            ensure!(begun.elapsed() < TIMEOUT, "topic `{topic}` has no leader");
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }
}

impl Topic<'_> {
    /// The name of a tier topic of the pipeline with this output.
    pub(crate) fn tier(&self, delay: &str) -> String {
        format!("{}.work.retry.{delay}", self.name)
    }

    /// The name of that pipeline's state topic.
    pub(crate) fn state(&self) -> String {
        format!("{}.work.state", self.name)
    }

    /// The number of topics that the pipeline with this output owns.
    pub(crate) fn pipeline_topics(&self) -> Result<u32> {
        let metadata = self.stage.admin.inner().fetch_metadata(None, TIMEOUT)?;
        let prefix = format!("{}.work.", self.name);
        let own = metadata
            .topics()
            .iter()
            .filter(|topic| topic.name().starts_with(&prefix));
        Ok(u32::try_from(own.count())?)
    }

    /// Creates topics that are named after this one, with these partition counts. Returns their names.
    pub(crate) fn create_others(&self, counts: &[i32]) -> Result<Vec<String>> {
        let stage = self.stage;
        let mut all = Vec::new();
        for count in BTreeSet::from_iter(counts) {
            let alike = counts
                .iter()
                .enumerate()
                .filter(|(_, partitions)| *partitions == count);
            let names = Vec::from_iter(alike.map(|(index, _)| format!("{}.{index}", self.name)));
            let list = Vec::from_iter(names.iter().map(String::as_str));
            let options = admin_options();
            let create = create_topics(&stage.admin, &list, *count, stage.replication, &options);
            stage.runtime.block_on(create)?;
            if let Some(last) = names.last() {
                stage.wait_for_leaders(last, *count)?;
            }
            all.extend(names);
        }
        Ok(all)
    }

    /// Deletes all its records.
    pub(crate) fn clear(&self) -> Result<()> {
        let mut ends = TopicPartitionList::new();
        ends.add_partition_range(&self.name, 0, self.partitions - 1);
        ends.set_all_offsets(Offset::End)?;
        let Bench { runtime, admin, .. } = self.stage;
        runtime
            .block_on(admin.delete_records(&ends, &admin_options()))
            .map(drop)
            .context("deleting records")
    }

    fn delete(&self) -> Result<()> {
        let Bench { runtime, admin, .. } = self.stage;
        let is_own = |topic: &str| topic.split('.').next() == Some(self.name.as_str());
        delete_topics(admin, runtime, TIMEOUT, &admin_options(), is_own).map(drop)
    }
}

impl Drop for Topic<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.delete() {
            eprintln!("bench: the topics of `{}` are left: {error}", self.name);
        }
    }
}

fn admin_options() -> AdminOptions {
    AdminOptions::new().operation_timeout(Some(TIMEOUT))
}
