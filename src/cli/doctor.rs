//! `redrive doctor`: checks everything that a worker connects to, and prints a fix for each problem.

use std::io::Write;
use std::process::ExitCode;

use futures_util::future::join_all;

use crate::cli::check::OutputFormat;
use crate::runtime::clock::Clock;
use redrive_ops::doctor::check_cluster;
use redrive_topology::model::Topology;

mod report;
mod services;

use report::Report;

/// Check TLS, the login, the broker version, ACLs, topics, transactions, the schema registry and
/// the handlers, and print a fix for each problem
///
/// Run it with the workers' credentials. It is safe while workers run: it calls no handler, joins
/// no group, and aborts one test transaction per pipeline, with a transactional id of its own. Exit
/// code 0: no check failed, 1: a check failed, 2: the topology or the login is invalid.
#[derive(Debug, clap::Args)]
pub(crate) struct DoctorArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

pub(crate) fn run(
    args: &DoctorArgs,
    topology: &Topology,
    out: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    let mut report = Report::new(args.output, out);
    let now = Clock::start().now().wall;
    check_cluster(topology, now, |findings| report.add(findings))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    report.add(runtime.block_on(services::registry(topology)))?;
    let handlers = join_all(topology.pipelines.iter().map(services::handler));
    report.add(runtime.block_on(handlers).concat())?;
    if let Some(oidc) = &topology.http.oidc {
        report.add([runtime.block_on(services::issuer(oidc))])?;
    }
    // A host name lookup that has timed out may still block a thread.
    runtime.shutdown_background();
    Ok(report.finish()?)
}
