//! One redrive instance, which can be killed and restarted.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use redrive_testkit::port::free_address;
use redrive_testkit::process::{Process, log_tail};

use crate::stage::DemoPipeline;

/// A `redrive run` instance. Its process is killed on drop.
#[derive(Debug)]
pub(crate) struct Instance {
    pub(crate) instance: usize,
    /// The address of its metrics endpoint.
    pub(crate) listen: SocketAddr,
    log: PathBuf,
    process: Option<Process>,
}

impl Instance {
    pub(crate) fn start(stage: &DemoPipeline, instance: usize, log: PathBuf) -> Result<Self> {
        let mut process = Self {
            instance,
            listen: free_address(),
            log,
            process: None,
        };
        process.start_again(stage)?;
        Ok(process)
    }

    /// Starts a process with the same instance id, port and log.
    pub(crate) fn start_again(&mut self, stage: &DemoPipeline) -> Result<()> {
        let mut command = stage.redrive(&["run", "--instance", &self.instance.to_string()])?;
        command.env(DemoPipeline::LISTEN, self.listen.to_string());
        self.process = Some(Process::spawn_detached(&mut command, &self.log)?);
        Ok(())
    }

    /// Sends SIGKILL and waits for the exit.
    pub(crate) fn kill(&mut self) -> Result<()> {
        self.process
            .take()
            .map_or(Ok(()), |mut process| process.kill())
    }

    /// Fails if the process has exited by itself.
    pub(crate) fn check(&mut self) -> Result<()> {
        let ended = match &mut self.process {
            Some(process) => process.try_wait()?,
            None => None,
        };
        match ended {
            Some(status) => {
                bail!(
                    "process {} ended by itself ({status})\n{}",
                    self.instance,
                    self.last_log_lines()
                )
            }
            None => Ok(()),
        }
    }

    /// Sends SIGTERM to start a graceful shutdown.
    pub(crate) fn terminate(&self) -> Result<()> {
        self.process.as_ref().map_or(Ok(()), Process::terminate)
    }

    /// Waits for a successful exit. After `bound`, kills the process and fails.
    pub(crate) fn ended(&mut self, bound: Duration) -> Result<()> {
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        let Some(status) = process.wait_timeout(bound)? else {
            self.kill()?;
            bail!(
                "process {} did not stop within {} s of SIGTERM",
                self.instance,
                bound.as_secs()
            );
        };
        self.process = None;
        ensure!(
            status.success(),
            "process {} stopped with {status}\n{}",
            self.instance,
            self.last_log_lines()
        );
        Ok(())
    }

    fn last_log_lines(&self) -> String {
        log_tail(&self.log, 15)
            .iter()
            .map(|line| format!("  | {line}\n"))
            .collect()
    }
}
