//! A Kafka broker for the demo and the benchmarks, managed by `scripts/kafka`. Failures are errors,
//! not panics.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::listener::{self, Listener};

/// A broker with its own data directory. Dropping it stops the broker and deletes the data, unless
/// `keep` is set.
#[derive(Debug)]
pub struct Broker {
    pub bootstrap: String,
    pub folder: PathBuf,
    keep: bool,
}

impl Broker {
    pub fn start(folder: PathBuf, keep: bool) -> Result<Self> {
        // Constructed first, so that `Drop` also cleans up after an interrupted start.
        let mut broker = Self {
            bootstrap: String::new(),
            folder,
            keep: false,
        };
        let mut command = broker.script("start");
        if !keep {
            // The script's watchdog cleans up if this process is killed.
            command.args(["--owner", &std::process::id().to_string(), "--wipe"]);
        }
        let output = command
            .stderr(Stdio::inherit())
            .output()
            .context("running scripts/kafka")?;
        ensure!(
            output.status.success(),
            "scripts/kafka start failed ({})",
            output.status
        );
        let text = String::from_utf8_lossy(&output.stdout);
        broker.bootstrap = text.lines().last().unwrap_or_default().trim().to_owned();
        ensure!(
            !broker.bootstrap.is_empty(),
            "scripts/kafka start printed no bootstrap address"
        );
        broker.keep = keep;
        Ok(broker)
    }

    /// Restarts the broker with one more listener. [`Self::bootstrap`] stays as it is.
    pub fn add_listener(&self, listener: Listener) -> Result<()> {
        let run = |what| -> Result<()> {
            let output = self.script(what).output()?;
            ensure!(output.status.success(), "scripts/kafka {what}: {output:?}");
            Ok(())
        };
        run("stop")?;
        listener::add(&self.folder.join("node-1"), &[listener], &[])?;
        run("restart")
    }

    fn script(&self, what: &str) -> Command {
        let mut command = Command::new(crate::repository_path("scripts/kafka"));
        command.arg(what).arg(&self.folder).stdin(Stdio::null());
        command
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if !self.keep
            && let Err(error) = self.script("wipe").status()
        {
            eprintln!(
                "demo: Kafka in `{}` could not be stopped: {error}",
                self.folder.display()
            );
        }
    }
}
