//! Runs a topology from async code.

use std::thread;

use redrive_handler::Handlers;
use tokio::sync::oneshot;

use super::run;
use crate::Topology;
use crate::runtime::error::thread_error;
use crate::runtime::{RunError, Shutdown};

/// Like [`run()`], for a service that already has a tokio runtime.
///
/// The workers and handlers run on redrive's own threads, so they never block the caller's runtime.
///
/// To stop, call [`Shutdown::drain`] and keep awaiting the future: it completes when the workers
/// have committed. Dropping the future also calls [`Shutdown::drain`], but does not wait.
///
/// ```no_run
/// use redrive::{Handlers, Process, Shutdown, Topology};
///
/// # async fn serve() {}
/// # async fn service() -> Result<(), Box<dyn std::error::Error>> {
/// let topology = Topology::load("topology.toml".as_ref(), &Process)?;
/// let shutdown = Shutdown::new();
/// let pipelines = tokio::spawn(redrive::run_async(topology, Handlers::new(), "0", shutdown.clone()));
/// serve().await;
/// shutdown.drain();
/// pipelines.await??;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// The same as [`run()`].
pub async fn run_async(
    topology: Topology,
    handlers: Handlers,
    instance: impl Into<String>,
    shutdown: Shutdown,
) -> Result<(), RunError> {
    let instance = instance.into();
    let (sender, receiver) = oneshot::channel();
    let mut guard = DrainOnDrop(Some(shutdown.clone()));
    // Not `spawn_blocking`: the caller's runtime would wait for it when it shuts down.
    thread::Builder::new()
        .name("redrive".to_owned())
        .spawn(move || {
            let _abort = crate::runtime::panic::AbortOnPanic;
            // Nobody receives the result if the future was dropped.
            let _ = sender.send(run(&topology, &handlers, &instance, &shutdown));
        })
        .map_err(thread_error)?;
    let result = receiver.await;
    guard.0 = None;
    result.map_err(|closed| thread_error(std::io::Error::other(closed)))?
}

struct DrainOnDrop(Option<Shutdown>);

impl Drop for DrainOnDrop {
    fn drop(&mut self) {
        if let Some(shutdown) = &self.0 {
            shutdown.drain();
        }
    }
}
