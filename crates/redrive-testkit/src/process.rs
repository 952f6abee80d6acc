//! A child process under test.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::Instant;

use crate::size::wait_timeout;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A child process that is killed on drop if it is still running.
#[derive(Debug)]
pub struct Process {
    child: Child,
    started: Instant,
}

impl Process {
    /// Starts the command as it is configured.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let started = Instant::now();
        let child = command.spawn()?;
        Ok(Self { child, started })
    }

    /// Starts the command in its own process group, and appends its stdout and stderr to `log`.
    ///
    /// Ctrl-C in the terminal then reaches only the caller, which can shut the process down gracefully.
    pub fn spawn_detached(command: &mut Command, log: &Path) -> Result<Self> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(log)
            .context("opening a log")?;
        command
            .stdout(log.try_clone().context("opening a log")?)
            .stderr(log)
            .process_group(0);
        Self::spawn(command).context("starting a process")
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The time since the process was started.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&mut self) -> Result<()> {
        self.child.kill().context("killing a process")?;
        self.child.wait().context("waiting for a process")?;
        Ok(())
    }

    /// Sends SIGSTOP.
    pub fn suspend(&self) -> Result<()> {
        self.signal("STOP")
    }

    /// Sends SIGCONT.
    pub fn resume(&self) -> Result<()> {
        self.signal("CONT")
    }

    /// Sends SIGHUP, on which redrive reloads its topology.
    pub fn reload(&self) -> Result<()> {
        self.signal("HUP")
    }

    /// Sends SIGTERM, on which redrive shuts down gracefully. Does not wait.
    pub fn terminate(&self) -> Result<()> {
        self.signal("TERM")
    }

    /// Sends SIGTERM and waits for the exit, with the timeout of [`crate::wait::eventually`].
    pub fn stop(mut self) -> Result<ExitStatus> {
        self.terminate()?;
        self.wait()
    }

    /// Waits for the exit, with the timeout of [`crate::wait::eventually`].
    pub fn wait(&mut self) -> Result<ExitStatus> {
        let timeout = wait_timeout();
        self.wait_timeout(timeout)?
            .with_context(|| format!("not within {timeout:?}: the process ends"))
    }

    /// Waits for the exit. Returns `None` if the process is still running after `timeout`.
    pub fn wait_timeout(&mut self, timeout: Duration) -> Result<Option<ExitStatus>> {
        let deadline = Instant::now() + timeout;
        loop {
            let status = self.try_wait()?;
            if status.is_some() || Instant::now() > deadline {
                return Ok(status);
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the exit status, or `None` if the process is still running.
    pub fn try_wait(&mut self) -> Result<Option<ExitStatus>> {
        self.child.try_wait().context("looking at a process")
    }

    fn signal(&self, name: &str) -> Result<()> {
        // The standard library can only send SIGKILL. The shell's builtin needs no `kill` program.
        let id = self.id().to_string();
        let status = Command::new("sh")
            .args(["-c", "kill -s \"$0\" \"$1\"", name, &id])
            .status()
            .with_context(|| format!("sending SIG{name}"))?;
        ensure!(status.success(), "process {id} is gone");
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = self.kill() {
            eprintln!("a process is left over: {error:#}");
        }
    }
}

/// Reads a file in `/proc/<id>`.
pub fn read_proc(id: u32, file: &str) -> Result<String> {
    let path = format!("/proc/{id}/{file}");
    fs::read_to_string(&path).with_context(|| format!("reading `{path}`, which only Linux has"))
}

/// Reads a size such as `VmRSS:` from `/proc/<id>/status`, in KiB. Returns `None` if the field is missing.
pub fn status_kib(id: u32, field: &str) -> Result<Option<u32>> {
    let status = read_proc(id, "status")?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    Ok(line.and_then(|line| line.trim().strip_suffix(" kB")?.parse().ok()))
}

/// The threads and open sockets of a process.
#[derive(Clone, Copy, Debug)]
pub struct Footprint {
    /// Includes librdkafka's threads.
    pub threads: u32,
    /// Includes listeners.
    pub sockets: u32,
}

impl Footprint {
    /// Counts them in `/proc`.
    pub fn of(id: u32) -> Result<Self> {
        let entries = |folder| std::fs::read_dir(format!("/proc/{id}/{folder}"));
        let sockets = entries("fd")?
            .filter_map(|file| file.ok()?.path().read_link().ok())
            .filter(|target| target.to_string_lossy().starts_with("socket:"));
        Ok(Self {
            threads: entries("task")?.count().try_into()?,
            sockets: sockets.count().try_into()?,
        })
    }
}

/// The last `count` lines of a log. An unreadable log has none.
pub fn log_tail(log: &Path, count: usize) -> Vec<String> {
    let log = fs::read_to_string(log).unwrap_or_default();
    let skipped = log.lines().count().saturating_sub(count);
    log.lines().skip(skipped).map(str::to_owned).collect()
}
