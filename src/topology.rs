//! The topology that a program runs.

use std::collections::BTreeSet;
use std::path::Path;

use redrive_topology::diagnostic::Diagnostics;
use redrive_topology::environment::Environment;
use redrive_topology::model::{self, LogLevel};

/// A compiled topology file: the Kafka connection and the pipelines.
///
/// It cannot be edited, so it is always valid. To set a value from your program, build the text
/// for [`Topology::compile`], or resolve `{ env = … }` references with your own [`Environment`].
///
/// ```
/// use redrive::{Process, Topology};
///
/// let source = "orders";
/// let text = format!(
///     r#"
///     edition = 2
///     app = "shop"
///     kafka.bootstrap = "localhost:9092"
///
///     [pipeline.orders]
///     source = "{source}"
///     start = "earliest"
///     handler.rust.name = "echo"
///     retry.tiers = ["5s"]
///     "#
/// );
/// let topology = Topology::compile(&text, "topology.toml", &Process)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Topology(pub(crate) model::Topology);

impl Topology {
    /// Compiles the text of a topology file. `file` is its name in diagnostics.
    ///
    /// # Errors
    ///
    /// Returns the problems that can be detected without a broker, sorted by position.
    pub fn compile(
        text: &str,
        file: &str,
        environment: &dyn Environment,
    ) -> Result<Self, Diagnostics> {
        model::Topology::compile(text, file, environment).map(Self)
    }

    /// Reads and compiles a topology file.
    ///
    /// # Errors
    ///
    /// Fails like [`Topology::compile`], and also if the file cannot be read or is neither UTF-8
    /// nor UTF-16.
    pub fn load(file: &Path, environment: &dyn Environment) -> Result<Self, Diagnostics> {
        model::Topology::load(file, environment).map(Self)
    }

    /// Returns the file's log level, if it sets one. The library does not set up logging.
    pub const fn log_level(&self) -> Option<LogLevel> {
        self.0.log_level
    }

    /// Returns the keys that differ in `newer` and need a restart, such as
    /// `pipeline.orders.retry.tiers`.
    pub fn needs_restart_for<'a>(&'a self, newer: &'a Self) -> BTreeSet<&'a str> {
        self.0.needs_restart_for(&newer.0)
    }

    /// Adapts the topology to a process whose instance name was derived, not set explicitly. That
    /// turns off `static-membership = "if-named"`.
    #[must_use]
    pub fn for_unnamed_instance(self) -> Self {
        Self(self.0.for_unnamed_instance())
    }
}

/// Lets the broker tests run a topology whose fields they read.
#[cfg(feature = "broker-tests")]
impl From<model::Topology> for Topology {
    fn from(topology: model::Topology) -> Self {
        Self(topology)
    }
}
