//! Runs redrive as a library, on a thread of the test process.

use std::thread::{self, JoinHandle};

use redrive::{RunError, Shutdown, run};
use redrive_handler::Handlers;
use redrive_topology::model::Topology;

pub(crate) use redrive_testkit::wait::eventually;

/// A running redrive.
#[derive(Debug)]
pub(crate) struct Process {
    shutdown: Shutdown,
    thread: JoinHandle<Result<(), RunError>>,
}

impl Process {
    /// Starts redrive.
    pub(crate) fn start(topology: &Topology, instance: &str) -> Self {
        Self::start_with(topology, instance, Handlers::new())
    }

    /// Starts redrive with handlers written in Rust.
    pub(crate) fn start_with(topology: &Topology, instance: &str, handlers: Handlers) -> Self {
        // The log is shown if the test fails. Another test may have installed the subscriber
        // already.
        let _ = tracing_subscriber::fmt()
            .with_test_writer()
            .with_max_level(tracing::Level::INFO)
            .try_init();
        let shutdown = Shutdown::new();
        let topology = topology.clone();
        let instance = instance.to_owned();
        let told = shutdown.clone();
        let thread = thread::spawn(move || run(&topology.into(), &handlers, &instance, &told));
        Self { shutdown, thread }
    }

    /// Shuts down gracefully and waits.
    pub(crate) fn end(self) -> Result<(), RunError> {
        self.shutdown.drain();
        self.thread.join().expect("no panic")
    }

    /// Whether the thread has finished.
    pub(crate) fn has_ended(&self) -> bool {
        self.thread.is_finished()
    }

    /// Waits until redrive stops by itself.
    pub(crate) fn wait(self) -> Result<(), RunError> {
        eventually("the process ends", || self.has_ended());
        self.thread.join().expect("no panic")
    }
}
