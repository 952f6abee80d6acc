//! The library's blocking entry points.

use redrive_handler::Handlers;

use super::{Reload, RunError, Shutdown, run_with};
use crate::Topology;

/// Runs all pipelines of a topology and serves health probes. Blocks until `shutdown` is triggered
/// or a worker fails, in which case the other workers shut down gracefully.
///
/// `instance` names this process and must be unique among running processes. Keep it stable across
/// restarts, so that transactions left open by the previous process are ended immediately.
///
/// ```no_run
/// use redrive::{Handlers, Process, Shutdown, Topology};
///
/// let topology = Topology::load("topology.toml".as_ref(), &Process)?;
/// if let Err(error) = redrive::run(&topology, &Handlers::new(), "0", &Shutdown::on_signals()?) {
///     eprintln!("{error}");
///     std::process::exit(error.ended.code().into());
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
///
/// Returns a [`RunError`] with the first failure and the highest exit code of all workers.
pub fn run(
    topology: &Topology,
    handlers: &Handlers,
    instance: &str,
    shutdown: &Shutdown,
) -> Result<(), RunError> {
    run_with(&topology.0, handlers, instance, shutdown, None, None)
}

/// Like [`run`], but reloads `limits` from the topology file on SIGHUP. Other changes are logged as
/// needing a restart. An invalid file changes nothing.
///
/// ```no_run
/// use redrive::{Handlers, Process, Reload, Shutdown, Topology};
///
/// let file = std::path::Path::new("topology.toml");
/// let reload = Reload::on_sighup(file, Process)?;
/// let topology = Topology::load(file, &Process)?;
/// redrive::run_reloading(&topology, &Handlers::new(), "0", &Shutdown::on_signals()?, reload)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
///
/// See [`run`].
pub fn run_reloading(
    topology: &Topology,
    handlers: &Handlers,
    instance: &str,
    shutdown: &Shutdown,
    reload: Reload,
) -> Result<(), RunError> {
    run_with(
        &topology.0,
        handlers,
        instance,
        shutdown,
        Some(reload),
        None,
    )
}

impl Reload {
    /// Passes each reloaded topology to `also` first. The application owns logging, and can use
    /// this to apply [`Topology::log_level`].
    #[must_use]
    pub fn inspect(self, also: impl Fn(&Topology) + Send + 'static) -> Self {
        self.on_load(move |topology| also(&Topology(topology.clone())))
    }
}
