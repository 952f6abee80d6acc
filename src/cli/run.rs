//! `redrive run`: runs a topology's workers until shutdown.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;

use crate::cli::log::LogArgs;
use crate::runtime::{self, Reload, Shutdown};
use redrive_handler::Handlers;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

/// Run the topology's pipelines until SIGTERM or SIGINT. SIGHUP reloads the limits and the log
/// level
#[derive(Debug, clap::Args)]
pub(crate) struct RunArgs {
    /// Instance number, which must be stable across restarts and unique among running processes.
    /// Default: the number at the end of the host name, or 0
    #[arg(long, value_name = "N", env = "REDRIVE_INSTANCE")]
    instance: Option<u32>,
    #[command(flatten)]
    log: LogArgs,
}

/// Runs all pipelines. The exit code is 0 once all completed work is committed.
pub(crate) fn run(args: &RunArgs, file: &Path) -> anyhow::Result<ExitCode> {
    let reload = Reload::on_sighup(file, Process).context("cannot install signal handlers")?;
    let topology = Topology::load(file, &Process)?;
    work(args, &topology, reload).or_else(|error| args.log.log_fatal_error(error))
}

fn work(args: &RunArgs, topology: &Topology, reload: Reload) -> anyhow::Result<ExitCode> {
    #[cfg(feature = "fail-points")]
    super::arm_fail_points()?;
    let reload = reload.on_load(args.log.start(topology)?);
    let instance = args
        .instance
        .unwrap_or_else(|| trailing_number(&runtime::host::host_name()));
    let topology = &if args.instance.is_some() {
        topology.clone()
    } else {
        topology.clone().for_unnamed_instance()
    };
    let shutdown = Shutdown::on_signals().context("cannot install signal handlers")?;
    runtime::run_with(
        topology,
        &Handlers::new(),
        &instance.to_string(),
        &shutdown,
        Some(reload),
        None,
    )?;
    Ok(ExitCode::SUCCESS)
}

/// The number at the end of a host name, such as a pod's ordinal. 0 if it is missing or too large.
fn trailing_number(host: &str) -> u32 {
    // Use only the first label of a name like `redrive-3.redrive.shop.svc`.
    let label = host.trim().split('.').next().unwrap_or_default();
    let name = label.trim_end_matches(|letter: char| letter.is_ascii_digit());
    label
        .strip_prefix(name)
        .and_then(|number| number.parse().ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_topology::model::Membership;

    #[test]
    fn a_process_with_a_guessed_instance_is_a_static_member_only_if_the_topology_insists() {
        let membership = |keys: &str| {
            let text = format!(
                "{}\n[defaults.workers]\n{keys}",
                include_str!("../../topology/minimal.toml")
            );
            Topology::compile(&text, "f", &Process)
                .unwrap()
                .for_unnamed_instance()
                .pipelines[0]
                .workers
                .membership
        };
        assert_eq!(membership(""), Membership::Dynamic);
        assert_eq!(membership("static-membership = true"), Membership::Static);
    }

    #[test]
    fn the_instance_is_the_number_at_the_end_of_the_host_name() {
        for (host, instance) in [
            ("redrive-3\n", 3),
            ("redrive-0", 0),
            ("redrive-12.redrive.shop.svc.cluster.local", 12),
            ("web007", 7),
            ("42", 42),
            ("laptop", 0),
            ("3-laptop", 0),
            ("", 0),
            ("c0ffee99999999999", 0),
        ] {
            assert_eq!(trailing_number(host), instance, "{host}");
        }
    }
}
