//! A Kafka broker that the test run starts and stops. Failures panic.
//!
//! This file manages the broker's process. `client` administers, writes and reads its topics.

#![allow(
    clippy::expect_used,
    reason = "a test that cannot reach its broker has failed"
)]

mod client;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

pub use self::client::KeyValue;
pub use crate::found::FetchedRecord;
use crate::listener::{self, Listener};
use crate::run;

/// The timeout of any call to a local broker, including a restart.
pub const BROKER_TIMEOUT: Duration = Duration::from_secs(60);

/// The broker properties of all tests.
const PROPERTIES: [&str; 2] = [
    // Allow sessions that outlast a test.
    "group.max.session.timeout.ms=600000",
    "group.consumer.max.session.timeout.ms=600000",
];

static NEXT: AtomicU64 = AtomicU64::new(0);

/// A running broker.
#[derive(Debug)]
pub struct Kafka {
    folder: PathBuf,
    bootstrap: String,
    lifetime: Lifetime,
    /// The command prefix that runs the script. Empty if the script runs directly.
    within: Vec<String>,
    /// More properties of [`Self::config`].
    login: Vec<(&'static str, &'static str)>,
    clients: Mutex<client::Clients>,
}

/// When a broker is killed and its data is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lifetime {
    /// On drop, or when this process exits.
    Test,
    /// When the test run ends.
    Run,
}

/// Starts one broker.
#[derive(Debug)]
pub struct Launcher {
    folder: PathBuf,
    lifetime: Lifetime,
}

impl Launcher {
    /// For a broker that only the calling test uses.
    pub fn dedicated() -> Self {
        Self {
            folder: run::path(&unique_name("kafka")),
            lifetime: Lifetime::Test,
        }
    }

    /// Starts the broker with additional `key=value` properties, under the command prefix `within`.
    pub fn start(self, within: Vec<String>, properties: &[&str]) -> Kafka {
        let owner = match self.lifetime {
            Lifetime::Test => std::process::id().to_string(),
            Lifetime::Run => run::owner().to_owned(),
        };
        let arguments = [&["--owner", &owner, "--wipe"], &PROPERTIES[..], properties].concat();
        let bootstrap = script(&within, "start", &self.folder, &arguments);
        self.attach(bootstrap, within)
    }

    fn attach(self, bootstrap: String, within: Vec<String>) -> Kafka {
        Kafka {
            folder: self.folder,
            bootstrap,
            lifetime: self.lifetime,
            within,
            login: Vec::new(),
            clients: Mutex::default(),
        }
    }
}

impl Kafka {
    /// The plain broker that most tests share.
    pub fn shared() -> &'static Self {
        static SHARED: LazyLock<Kafka> = LazyLock::new(|| {
            Kafka::long_lived("plain", &[], |launcher| launcher.start(Vec::new(), &[]))
        });
        &SHARED
    }

    /// Connects to the broker called `name`, which the tests of a run share. The first test starts
    /// it with `start`. `login` has the client properties of [`Self::config`].
    ///
    /// This also deletes the topics of the tests that have ended. With thousands of partitions, a
    /// broker spends most of its CPU time on retention checks and metadata responses.
    pub fn long_lived(
        name: &str,
        login: &[(&'static str, &'static str)],
        start: impl FnOnce(Launcher) -> Self,
    ) -> Self {
        let launcher = || Launcher {
            folder: run::path(&format!("kafka-{name}")),
            lifetime: Lifetime::Run,
        };
        let bootstrap = run::server(name, || start(launcher()).bootstrap.clone());
        let mut kafka = launcher().attach(bootstrap, Vec::new());
        kafka.login.extend(login);
        let ended = run::replace_exited_clients(name);
        if !ended.is_empty() {
            kafka.delete_all(|topic| ended.iter().any(|id| topic.contains(id)));
        }
        kafka
    }

    /// Starts a dedicated broker.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a dedicated broker with additional `key=value` properties.
    pub fn start_with(properties: &[&str]) -> Self {
        Self::start_within(Vec::new(), properties)
    }

    /// Like [`Self::start_with`], but runs the broker under the command prefix `within`.
    pub fn start_within(within: Vec<String>, properties: &[&str]) -> Self {
        Launcher::dedicated().start(within, properties)
    }

    /// Keeps the broker until this process exits.
    pub fn leak(self) -> &'static Self {
        Box::leak(Box::new(self))
    }

    /// Makes all clients bootstrap through a proxy.
    #[must_use]
    pub fn through(mut self, proxy: String) -> Self {
        self.bootstrap = proxy;
        self.close_clients();
        self
    }

    /// `host:port` of the broker.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// Kills the broker with SIGKILL. It keeps its data and port.
    pub fn kill(&self) {
        self.control("kill");
    }

    /// Shuts the broker down gracefully. It keeps its data and port.
    pub fn stop(&self) {
        self.control("stop");
    }

    /// Starts the broker again. A running broker is first shut down gracefully.
    pub fn restart(&self) {
        self.control("restart");
    }

    /// Restarts the broker with more listeners and `key=value` properties. [`Self::bootstrap`] stays
    /// a plaintext listener.
    pub fn add_listeners(&self, listeners: &[Listener], properties: &[String]) {
        self.stop();
        listener::add(&self.node(), listeners, properties).expect("add listeners");
        self.restart();
    }

    /// The port that the listener called `name` binds.
    pub fn listener_port(&self, name: &str) -> u16 {
        listener::port(&self.node(), name).expect("the listener's port")
    }

    /// The broker's log since its first start.
    pub fn log(&self) -> String {
        let read = |name| std::fs::read_to_string(self.node().join(name));
        // This file exists only after a restart.
        let before = read("log.before").unwrap_or_default();
        before + &read("log").expect("the broker's log")
    }

    /// The path of a partition's first log segment.
    pub fn first_segment(&self, topic: &str, partition: i32) -> PathBuf {
        self.node()
            .join(format!("data/{topic}-{partition}/{:020}.log", 0))
    }

    /// A name that no other test uses. Topics that contain it are deleted after the test.
    pub fn name(&self, prefix: &str) -> String {
        unique_name(prefix)
    }

    fn node(&self) -> PathBuf {
        self.folder.join("node-1")
    }

    fn control(&self, action: &str) {
        self.close_clients();
        script(&self.within, action, &self.folder, &[]);
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        self.close_clients();
        if self.lifetime == Lifetime::Test {
            // If this fails, the script's watchdog cleans up.
            let _ = command(&[], "wipe", &self.folder, &[]).status();
        }
    }
}

fn unique_name(prefix: &str) -> String {
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    format!("{prefix}-{}-{number}", run::process_id())
}

/// Builds a `scripts/kafka` command, with the optional command prefix `within`.
pub fn command(within: &[String], name: &str, folder: &Path, arguments: &[&str]) -> Command {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/kafka").to_owned();
    let mut words = within.iter().cloned().chain([script]);
    let mut command = Command::new(words.next().unwrap_or_default());
    command
        .args(words)
        .arg(name)
        .arg(folder)
        .args(arguments)
        .stdin(Stdio::null());
    command
}

/// Runs `scripts/kafka` and returns the last line of its output.
fn script(within: &[String], name: &str, folder: &Path, arguments: &[&str]) -> String {
    let output = command(within, name, folder, arguments)
        .output()
        .expect("run scripts/kafka");
    let talk = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "scripts/kafka {name}: {talk}");
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .last()
        .unwrap_or_default()
        .to_owned()
}
