//! Performs the drawn actions with the command line, one at a time and beside the faults.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use redrive_core::config::tenant::Tenant;
use redrive_sim::swarm::tenants::name;
use tokio::time::Instant;

use super::Drawn;
use super::actions::Action;
use crate::chaos::fleet::Fleet;
use crate::chaos::stage::RoundPipeline;

/// A request can stay queued, or fail, while a process or a node is down.
const APPLIED_WITHIN: Duration = Duration::from_secs(120);

/// The `redrive` binary with a round's topology.
#[derive(Clone, Debug)]
pub(super) struct Cli {
    redrive: PathBuf,
    file: PathBuf,
    /// The name of the drawn pipeline.
    pub(super) pipeline: String,
}

impl Cli {
    pub(super) fn of(redrive: &Path, stage: &RoundPipeline) -> Self {
        Self {
            redrive: redrive.to_owned(),
            file: stage.file().to_owned(),
            pipeline: stage.pipeline.name.clone(),
        }
    }

    /// Fails unless the command exits with 0, or with 1 as it does during an outage.
    pub(super) fn run(&self, arguments: &[&str]) -> Result<Output> {
        let line = arguments.join(" ");
        let mut command = Command::new(&self.redrive);
        let output = command.args(arguments).arg("-f").arg(&self.file).output();
        let output = output.with_context(|| format!("running `redrive {line}`"))?;
        ensure!(
            matches!(output.status.code(), Some(0 | 1)),
            "`redrive {line}` ended with {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(output)
    }

    /// Repeats `pause` or `resume` until every task has applied it.
    fn request(&self, verb: &str, tenant: Option<&Tenant>) -> Result<()> {
        let mut arguments = vec![verb, &self.pipeline, "--by", "chaos", "--yes"];
        arguments.extend(
            tenant
                .iter()
                .flat_map(|tenant| ["--tenant", tenant.as_str()]),
        );
        let begun = Instant::now();
        loop {
            let output = self.run(&arguments)?;
            if output.status.success() {
                return Ok(());
            }
            if begun.elapsed() > APPLIED_WITHIN {
                bail!("`{}` was not applied: {output:?}", arguments.join(" "));
            }
            thread::sleep(Duration::from_millis(500));
        }
    }
}

/// The actions that are left, and the one in progress.
pub(in crate::chaos) struct Operator<'a> {
    drawn: &'a Drawn,
    stage: &'a RoundPipeline,
    cli: Cli,
    planned: VecDeque<(usize, Action)>,
    running: Option<JoinHandle<Result<()>>>,
}

impl<'a> Operator<'a> {
    pub(in crate::chaos) fn new(
        drawn: &'a Drawn,
        stage: &'a RoundPipeline,
        redrive: &Path,
        records: usize,
    ) -> Self {
        Self {
            drawn,
            stage,
            cli: Cli::of(redrive, stage),
            planned: drawn.actions(records).into(),
            running: None,
        }
    }

    /// Whether no action is in progress. Returns the error of the last one, if any.
    pub(in crate::chaos) fn is_idle(&mut self) -> Result<bool> {
        if let Some(ended) = self.running.take_if(|thread| thread.is_finished()) {
            let result = ended.join();
            result.map_err(|_| anyhow!("the operator's thread panicked"))??;
        }
        Ok(self.running.is_none())
    }

    /// Starts the next action and describes it, if it is due after this many fates.
    pub(in crate::chaos) fn act(&mut self, fates: usize, fleet: &Fleet) -> Result<Option<String>> {
        let is_due = self.planned.front().is_some_and(|(at, _)| *at <= fates);
        if !is_due || !self.is_idle()? {
            return Ok(None);
        }
        Ok(match self.planned.pop_front() {
            None => None,
            Some((_, Action::Reload(limits))) => {
                let old = self.drawn.settings(None);
                let new = self.drawn.settings(Some(&limits));
                self.stage.replace_settings(&old, &new)?;
                fleet.reload()?;
                Some("reload of the tenants' limits".to_owned())
            }
            Some((_, Action::Pause(tenant, lasts))) => {
                let whom = tenant.as_ref().map_or("the pipeline", Tenant::as_str);
                let what = format!("pause of {whom} for {} ms", lasts.as_millis());
                self.start(move |cli| {
                    cli.request("pause", tenant.as_ref())?;
                    thread::sleep(lasts);
                    cli.request("resume", tenant.as_ref())
                });
                Some(what)
            }
        })
    }

    /// The tenant that is paused during the check in the middle of a round.
    pub(in crate::chaos) fn resting_tenant(&self) -> Option<Tenant> {
        self.drawn.policy().tenants.as_ref().map(|_| name(0))
    }

    /// Starts to `pause` or `resume` the [`Self::resting_tenant`]. The operator must be idle.
    pub(in crate::chaos) fn request_for_rest(&mut self, verb: &'static str) {
        if let Some(tenant) = self.resting_tenant() {
            self.start(move |cli| cli.request(verb, Some(&tenant)));
        }
    }

    fn start(&mut self, work: impl FnOnce(Cli) -> Result<()> + Send + 'static) {
        let cli = self.cli.clone();
        self.running = Some(thread::spawn(move || work(cli)));
    }
}
