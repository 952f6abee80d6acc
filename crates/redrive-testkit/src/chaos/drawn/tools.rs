//! Keeps `redrive status`, a replay and the admin API in use throughout a round.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::consumer::ConsumerPipeline;
use super::operator::Cli;
use crate::chaos::stage::RoundPipeline;
use crate::cluster::wait;
use crate::handler::now;
use crate::probe::Probes;

/// The pause between two uses of a tool.
const PAUSE: Duration = Duration::from_secs(2);

/// One thread for each tool. A tool may report an outage, but must not crash, and must work again
/// at the end.
pub(in crate::chaos) struct Tools {
    is_ending: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Vec<String>>>,
}

impl Tools {
    pub(in crate::chaos) fn start(stage: &RoundPipeline, redrive: &Path, folder: &Path) -> Self {
        let mut tools = Self {
            is_ending: Arc::default(),
            threads: Vec::new(),
        };
        let cli = Cli::of(redrive, stage);
        let log = folder.join("status.log");
        tools.repeat("`status` has a report".to_owned(), move || {
            let since = now();
            Ok(is_current(
                &run(&cli, "status --output json", &log)?.stdout,
                since,
            ))
        });
        let cli = Cli::of(redrive, stage);
        let pipeline = ConsumerPipeline::of(&stage.pipeline.name).name;
        let log = folder.join("replay.log");
        // The rate makes a replay last. The consumer checks its results.
        let replay = format!(
            "dlq replay --pipeline {pipeline} --all --rate 2/s --by chaos --ticket CHAOS --yes"
        );
        let mut has_succeeded = false;
        tools.repeat("a replay has succeeded".to_owned(), move || {
            // Without dead letters, as at the end, it exits with 1.
            has_succeeded |= run(&cli, &replay, &log)?.status.success();
            Ok(has_succeeded)
        });
        for (number, address) in stage.admin_addresses.into_iter().enumerate() {
            let api = Probes::at(address);
            let cli = Cli::of(redrive, stage);
            let list = format!("POST /api/v1/pipelines/{pipeline}/dead-letters/list");
            tools.repeat(
                format!("the admin API of process {number} works"),
                move || {
                    let since = now();
                    let sign_in = ["sign-in", "--token", "--admin-listen", api.address()];
                    let token = String::from_utf8(cli.run(&sign_in)?.stdout)?;
                    if token.is_empty() {
                        return Ok(false);
                    }
                    let dead_letters = request(&api, token.trim(), &list, "{}")?;
                    // The process refreshes its report meanwhile.
                    thread::sleep(PAUSE * 2);
                    let lag = request(&api, token.trim(), "GET /api/v1/lag", "")?;
                    Ok(dead_letters.is_some()
                        && lag.is_some_and(|lag| is_current(lag.as_bytes(), since)))
                },
            );
        }
        tools
    }

    /// Returns the failures. Calls `tick` while it waits for the last use of each tool.
    pub(in crate::chaos) fn finish(
        self,
        mut tick: impl FnMut() -> Result<()>,
    ) -> Result<Vec<String>> {
        self.is_ending.store(true, Ordering::Relaxed);
        while !self.threads.iter().all(JoinHandle::is_finished) {
            tick()?;
            thread::sleep(PAUSE / 10);
        }
        let mut failures = Vec::new();
        for thread in self.threads {
            failures.extend(
                thread
                    .join()
                    .ok()
                    .context("the thread of a tool panicked")?,
            );
        }
        Ok(failures)
    }

    /// `works` returns `false` if the tool reports an outage, and an error if it crashes.
    fn repeat(&mut self, what: String, mut works: impl FnMut() -> Result<bool> + Send + 'static) {
        let is_ending = Arc::clone(&self.is_ending);
        self.threads.push(thread::spawn(move || {
            let mut failures = Vec::new();
            while !is_ending.load(Ordering::Relaxed) {
                failures.extend(works().err());
                thread::sleep(PAUSE);
            }
            failures.extend(wait(&what, works).err());
            failures.iter().map(|error| format!("{error:#}")).collect()
        }));
    }
}

/// Runs a command, and appends its output to `log`.
fn run(cli: &Cli, line: &str, log: &Path) -> Result<Output> {
    let output = cli.run(&Vec::from_iter(line.split(' ')))?;
    let mut log = File::options().create(true).append(true).open(log)?;
    log.write_all(&[&*output.stdout, &output.stderr].concat())?;
    Ok(output)
}

/// Returns `None` if the process is down, has restarted with another token, or reports that Kafka is
/// unavailable.
fn request(api: &Probes, token: &str, what: &str, body: &str) -> Result<Option<String>> {
    let headers = format!("Content-Type: application/json\r\nAuthorization: Bearer {token}\r\n");
    let Some(response) = api.call(what, &headers, body) else {
        return Ok(None);
    };
    match response.status {
        200 => Ok(Some(response.text)),
        401 | 502..=504 => Ok(None),
        status => bail!("`{what}` got {status}: {}", response.text),
    }
}

/// Whether a lag report has offsets of both pipelines that were read after `since`.
fn is_current(report: &[u8], since: i64) -> bool {
    let report: Value = serde_json::from_slice(report).unwrap_or_default();
    let is_read = |index| {
        let number = |name| {
            report
                .pointer(&format!("/pipelines/{index}/{name}"))?
                .as_i64()
        };
        // A report whose broker requests have failed has no tasks.
        number("at") >= Some(since) && number("tasks") > Some(0)
    };
    is_read(0) && is_read(1)
}
