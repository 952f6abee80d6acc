//! `redrive canary`: one record through a pipeline of its own, which fails it once.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;

use crate::cli::log::LogArgs;
use crate::runtime::canary::Canary;
use redrive_topology::duration;
use redrive_topology::model::Topology;

/// Send one record that fails, waits in a tier and is delivered, by a pipeline of its own. No handler of yours is called
#[derive(Debug, clap::Args)]
pub(crate) struct CanaryArgs {
    /// Exit code 1 where it has not come through by then
    #[arg(long, value_name = "TIME", default_value = "55s", value_parser = timeout)]
    timeout: Duration,
    /// Only make its topics, for a later canary that has no right to
    #[arg(long, conflicts_with = "dry_run")]
    prepare: bool,
    /// Only print its pipeline, as a topology
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    log: LogArgs,
}

pub(crate) fn run(args: &CanaryArgs, topology: &Topology, out: &mut dyn Write) -> Result<ExitCode> {
    drop(args.log.start(topology)?);
    let canary = Canary::beside(topology)?;
    if args.dry_run {
        write!(out, "{}", canary.text())?;
    } else if args.prepare {
        canary.prepare()?;
        writeln!(out, "its topics are there")?;
    } else {
        // The exit code tells how it went, whether anybody reads this or not.
        canary.send(args.timeout, |step, after| {
            drop(writeln!(out, "{:5.1} s  {step}", after.as_secs_f64()))
        })?;
    }
    Ok(ExitCode::SUCCESS)
}

fn timeout(text: &str) -> Result<Duration, &'static str> {
    let is_fair = |time: &Duration| (1..=3_600).contains(&time.as_secs());
    Some(duration::read(text).map_err(duration::Flaw::cause)?)
        .filter(is_fair)
        .ok_or("it is no time from 1s to 1h")
}
