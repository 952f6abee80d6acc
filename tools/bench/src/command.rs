//! Measures the time and the peak RSS of a command.

use std::fs::{self, File};
use std::process::{Command, ExitStatus};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::process::{megabytes, now};
use crate::report::Figure::{PeakRssMb, Seconds};
use crate::report::Run;
use crate::stage::{Bench, Topic};

/// A command that has exited.
pub(crate) struct Ended {
    pub(crate) run: Run,
    pub(crate) status: ExitStatus,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Runs one redrive command with JSON output, which must succeed.
pub(crate) fn timed(stage: &Bench, output: &Topic<'_>, words: &[&str]) -> Result<(Run, String)> {
    let (run, printed, status) = timed_until_exit(stage, output, words)?;
    ensure!(status.success(), "redrive {words:?} failed ({status})");
    Ok((run, printed))
}

/// Like [`timed`], with any exit status.
pub(crate) fn timed_until_exit(
    stage: &Bench,
    output: &Topic<'_>,
    words: &[&str],
) -> Result<(Run, String, ExitStatus)> {
    let mut command = stage.command(words, output, "127.0.0.1:0");
    command.arg("--output=json");
    let ended = timed_command(stage, command)?;
    Ok((ended.run, ended.stdout, ended.status))
}

/// Samples the command's memory while it runs, because Linux reports none after the exit. A command
/// that ends before the first sample has no peak RSS.
pub(crate) fn timed_command(stage: &Bench, mut command: Command) -> Result<Ended> {
    let [stdout, stderr] = ["stdout", "stderr"].map(|name| stage.folder.join(name));
    command
        .stdout(File::create(&stdout)?)
        .stderr(File::create(&stderr)?);
    let begun = now();
    let mut child = command.spawn().context("running redrive")?;
    let mut run = Run::new();
    let status = loop {
        thread::sleep(Duration::from_millis(2));
        if let Ok(peak) = megabytes(child.id(), "VmHWM:") {
            run.insert(PeakRssMb, peak);
        }
        if let Some(status) = child.try_wait()? {
            break status;
        }
    };
    run.insert(Seconds, begun.elapsed().as_secs_f64());
    Ok(Ended {
        run,
        status,
        stdout: fs::read_to_string(stdout)?,
        stderr: fs::read_to_string(stderr)?,
    })
}
