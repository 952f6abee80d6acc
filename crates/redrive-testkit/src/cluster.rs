//! A Kafka cluster of three nodes. It stays available and loses no committed data while one node is
//! down.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer};

use crate::found::{self, Isolation};
use crate::listener::{self, Listener};

/// A node, identified by its number in `scripts/kafka`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Node(pub usize);

/// A running cluster. The nodes are killed and their data is deleted on drop, or when this process
/// exits.
#[derive(Debug)]
pub struct Cluster {
    folder: PathBuf,
    bootstrap: String,
}

/// An additional listener of a node, with TLS.
#[derive(Clone, Copy, Debug)]
pub struct TlsListener {
    pub address: SocketAddr,
    /// The port of `localhost` that the node advertises, such as that of a proxy.
    pub advertised_port: u16,
}

/// The certificate authority of a [`TlsListener`], relative to the repository root.
pub const CA_FILE: &str = "tests/it/fixtures/tls/ca.pem";

/// A partition with an open transaction: its high watermark is above its last stable offset.
pub type Open = (String, i32);

/// The time a killed node may take to rejoin the ISR on a busy machine.
const BACK_WITHIN: Duration = Duration::from_secs(120);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of one request. One node may be down.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

impl Cluster {
    /// All nodes.
    pub const NODES: [Node; 3] = [Node(1), Node(2), Node(3)];

    /// Starts three nodes with their data in `folder`. Topics default to three replicas and
    /// `min.insync.replicas=2`.
    pub fn start(folder: PathBuf) -> Result<Self> {
        Self::start_with(folder, &[])
    }

    /// Like [`Self::start`], with additional `key=value` properties.
    pub fn start_with(folder: PathBuf, properties: &[&str]) -> Result<Self> {
        // Constructed first, so that `Drop` also cleans up after an interrupted start.
        let mut cluster = Self {
            folder,
            bootstrap: String::new(),
        };
        let owner = std::process::id().to_string();
        let options = ["--nodes", "3", "--owner", &owner, "--wipe"];
        cluster.bootstrap = cluster.script("start", &[&options, properties].concat())?;
        Ok(cluster)
    }

    /// The comma-separated addresses of all nodes.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// Kills a node with SIGKILL. It keeps its data and port.
    pub fn kill(&self, node: Node) -> Result<()> {
        self.script("kill", &[&node.0.to_string()]).map(drop)
    }

    /// Shuts a node down gracefully, which moves its leaderships first. It keeps its data and port.
    pub fn stop(&self, node: Node) -> Result<()> {
        self.script("stop", &[&node.0.to_string()]).map(drop)
    }

    /// Starts a node again after [`Self::kill`] or [`Self::stop`], and waits until it serves.
    pub fn restart(&self, node: Node) -> Result<()> {
        self.script("restart", &[&node.0.to_string()]).map(drop)
    }

    /// Restarts all nodes with one more listener each. Replication and [`Self::bootstrap`] still
    /// use the plaintext listeners.
    pub fn add_tls_listeners(&self, listeners: [TlsListener; 3]) -> Result<()> {
        self.script("stop", &[])?;
        for (Node(node), tls) in Self::NODES.into_iter().zip(listeners) {
            let listener = Listener {
                name: "TLS",
                protocol: "SSL",
                address: tls.address,
                advertised_port: tls.advertised_port,
            };
            listener::add(&self.folder.join(format!("node-{node}")), &[listener], &[])?;
        }
        self.script("restart", &[]).map(drop)
    }

    /// Waits until every partition has its preferred leader and a full ISR. Before that, leaders
    /// still move and no other node may be stopped.
    pub fn wait_until_whole(&self) -> Result<()> {
        let client: BaseConsumer = found::client(&self.bootstrap)
            .create()
            .context("creating a client for metadata")?;
        wait("all nodes lead again, and all replicas are in step", || {
            whole(&client)
        })
    }

    /// The partitions with an open transaction, including those of internal topics.
    pub fn open_transactions(&self) -> Result<Vec<Open>> {
        let client = |isolation| found::reader(&self.bootstrap, &[], isolation);
        let committed = client(Isolation::Committed)?;
        let uncommitted = client(Isolation::Uncommitted)?;
        let end = |client: &BaseConsumer, (topic, partition): &Open| {
            let ends = client.fetch_watermarks(topic, *partition, ANSWER_WITHIN);
            ends.map(|(_, end)| end)
                .with_context(|| format!("asking where `{topic}/{partition}` ends"))
        };
        let mut open = Vec::new();
        for place in partitions(&committed)? {
            // Fetch the last stable offset last, so that a gap proves a transaction that was open
            // during both requests.
            let all = end(&uncommitted, &place)?;
            if all > end(&committed, &place)? {
                open.push(place);
            }
        }
        Ok(open)
    }

    /// Waits until no transaction is open. Kafka aborts abandoned transactions after their timeout.
    pub fn wait_until_stable(&self) -> Result<()> {
        let mut open = Vec::new();
        let waited = wait("no transaction is open", || {
            // Retry on errors, because a leader may be moving.
            let Ok(now) = self.open_transactions() else {
                return Ok(false);
            };
            open = now;
            Ok(open.is_empty())
        });
        waited.with_context(|| format!("open: {open:?}"))
    }

    /// Copies the logs and data of all nodes to `target`, which must not exist. The nodes keep
    /// running, so the copy lacks files that they delete meanwhile.
    pub fn copy_files(&self, target: &Path) -> Result<()> {
        let mut copy = Command::new("cp");
        let status = copy.arg("-R").arg(&self.folder).arg(target).status();
        if !status.context("running cp")?.success() {
            eprintln!("the copy in `{}` is incomplete", target.display());
        }
        Ok(())
    }

    fn script(&self, what: &str, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(crate::repository_path("scripts/kafka"));
        command
            .arg(what)
            .arg(&self.folder)
            .args(arguments)
            .stdin(Stdio::null());
        let output = command.output().context("running scripts/kafka")?;
        let talk = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "scripts/kafka {what} {arguments:?}: {talk}"
        );
        Ok(String::from_utf8_lossy(&output.stdout)
            .lines()
            .last()
            .unwrap_or_default()
            .to_owned())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Err(error) = self.script("wipe", &[]) {
            eprintln!(
                "Kafka in `{}` could not be stopped: {error:#}",
                self.folder.display()
            );
        }
    }
}

fn whole(client: &BaseConsumer) -> Result<bool> {
    let Ok(metadata) = client.fetch_metadata(None, ANSWER_WITHIN) else {
        return Ok(false);
    };
    let partitions = || {
        metadata
            .topics()
            .iter()
            .flat_map(|topic| topic.partitions())
    };
    Ok(metadata.brokers().len() == Cluster::NODES.len()
        && partitions().all(|partition| {
            partition.leader() >= 0 && partition.isr().len() == partition.replicas().len()
        }))
}

fn partitions(client: &BaseConsumer) -> Result<Vec<Open>> {
    let metadata = client
        .fetch_metadata(None, ANSWER_WITHIN)
        .context("asking for all topics")?;
    let of = |topic: &rdkafka::metadata::MetadataTopic| -> Vec<Open> {
        topic
            .partitions()
            .iter()
            .map(|partition| (topic.name().to_owned(), partition.id()))
            .collect()
    };
    Ok(metadata.topics().iter().flat_map(of).collect())
}

/// Polls `is` until it returns true or the wait times out.
#[expect(clippy::disallowed_methods, reason = "the bound of a wait")]
pub fn wait(what: &str, mut is: impl FnMut() -> Result<bool>) -> Result<()> {
    let begun = Instant::now();
    while !is()? {
        if begun.elapsed() > BACK_WITHIN {
            bail!("not within {} s: {what}", BACK_WITHIN.as_secs());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
