//! `redrive canary`: sends one record through a dedicated pipeline that fails it once.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;

use crate::cli::log::LogArgs;
use crate::runtime::canary::Canary;
use redrive_topology::duration;
use redrive_topology::model::Topology;

/// Test the retry path: one record fails, waits in a tier and is delivered. Uses a dedicated
/// pipeline and never calls your handlers
#[derive(Debug, clap::Args)]
pub(crate) struct CanaryArgs {
    /// Exit with 1 if the record is not delivered within this time
    #[arg(long, value_name = "TIME", default_value = "55s", value_parser = timeout)]
    timeout: Duration,
    /// Only create the canary's topics, for later runs without permission to create them
    #[arg(long, conflicts_with = "dry_run")]
    prepare: bool,
    /// Only print the canary's topology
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
        writeln!(out, "canary topics are ready")?;
    } else {
        // Ignore write errors: the exit code reports the result.
        canary.send(args.timeout, |step, after| {
            drop(writeln!(out, "{:5.1} s  {step}", after.as_secs_f64()))
        })?;
    }
    Ok(ExitCode::SUCCESS)
}

fn timeout(text: &str) -> Result<Duration, &'static str> {
    let is_in_range = |time: &Duration| (1..=3_600).contains(&time.as_secs());
    Some(duration::read(text).map_err(duration::DurationError::cause)?)
        .filter(is_in_range)
        .ok_or("expected a duration from 1s to 1h")
}
