//! Runs the pipelines on a background thread.

use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use crossbeam_channel::{Receiver, RecvTimeoutError};

use crate::runtime::clock::Clock;
use crate::runtime::observer::Observation;
use crate::runtime::{self, RunError, Shutdown};
use redrive_handler::Handlers;
use redrive_topology::model::Topology;

/// The data is deleted next, so a slow handler call is not worth the full `workers.drain`.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Workers {
    /// Each has the index of its pipeline. The channel closes when the workers have stopped.
    observations: Receiver<(usize, Observation)>,
    shutdown: Shutdown,
    thread: Option<JoinHandle<Result<(), RunError>>>,
}

impl Workers {
    pub(super) fn start(topology: &Topology) -> Result<Self> {
        let (sender, observations) = crossbeam_channel::unbounded();
        let topology = topology.clone();
        let shutdown = Shutdown::new();
        let signal = shutdown.clone();
        let thread = thread::Builder::new()
            .name("pipelines".to_owned())
            .spawn(move || {
                runtime::run_with(
                    &topology,
                    &Handlers::new(),
                    "0",
                    &signal,
                    None,
                    Some(&sender),
                )
            })
            .context("cannot start a thread")?;
        Ok(Self {
            observations,
            shutdown,
            thread: Some(thread),
        })
    }

    pub(super) const fn observations(&self) -> &Receiver<(usize, Observation)> {
        &self.observations
    }

    /// Returns the available observations, after waiting up to `timeout` for the first. Fails if
    /// the workers have stopped.
    pub(super) fn poll(&mut self, timeout: Duration) -> Result<Vec<(usize, Observation)>> {
        match self.observations.recv_timeout(timeout) {
            Ok(first) => Ok([first]
                .into_iter()
                .chain(self.observations.try_iter())
                .collect()),
            Err(RecvTimeoutError::Timeout) => Ok(Vec::new()),
            Err(RecvTimeoutError::Disconnected) => {
                if let Some(Ok(result)) = self.thread.take().map(JoinHandle::join) {
                    result?;
                }
                bail!("the workers stopped unexpectedly")
            }
        }
    }

    /// Shuts the workers down and returns their remaining observations.
    pub(super) fn stop(&self) -> Vec<(usize, Observation)> {
        self.shutdown.drain();
        let clock = Clock::start();
        let started = clock.mono();
        let next = || {
            let left = STOP_TIMEOUT.checked_sub(clock.mono().since(started))?;
            self.observations.recv_timeout(left).ok()
        };
        std::iter::from_fn(next).collect()
    }
}
