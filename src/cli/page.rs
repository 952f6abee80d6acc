//! `redrive page`: serves the web UI and lag metrics without workers.

use std::net::SocketAddr;
use std::process::ExitCode;

use anyhow::{Context, Result};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::cli::log::LogArgs;
use crate::cli::print_stderr;
use crate::runtime::clock::Clock;
use crate::runtime::http::HttpServers;
use redrive_ops::http::health::Health;
use redrive_telemetry::metrics::Metrics;
use redrive_topology::address::parse_listener;
use redrive_topology::model::{AdminListen, Topology};

/// Serve the web UI, /lag and /metrics without running a worker. Writes to Kafka only for operator
/// actions
#[derive(Debug, clap::Args)]
pub(crate) struct PageArgs {
    /// Listen address, e.g. 127.0.0.1:9410. Default: `http.listen` in the topology
    #[arg(long, value_name = "ADDRESS", value_parser = parse_listener)]
    listen: Option<SocketAddr>,
    /// Listen address of the admin port, e.g. 127.0.0.1:9411. Default: `http.admin-listen` in
    /// the topology
    #[arg(long, value_name = "ADDRESS", value_parser = parse_listener)]
    admin_listen: Option<SocketAddr>,
    #[command(flatten)]
    log: LogArgs,
}

/// Serves until SIGTERM or SIGINT. SIGHUP is ignored: there are no limits to reload, and operators
/// may send it to all redrive processes.
pub(crate) fn run(args: &PageArgs, topology: &Topology) -> Result<ExitCode> {
    let mut signals =
        Signals::new([SIGTERM, SIGINT, SIGHUP]).context("cannot install signal handlers")?;
    drop(args.log.start(topology)?);
    let mut topology = topology.clone();
    let clock = Clock::start();
    topology.http.listen = args.listen.unwrap_or(topology.http.listen);
    topology.http.admin_listen = args
        .admin_listen
        .map_or(topology.http.admin_listen, AdminListen::At);
    let front = HttpServers::open(&topology, Health::new([], clock.mono()), Metrics::for_topology(&topology), None, clock)
        .context("cannot serve the web UI\nhint: if a worker runs on this host, use different addresses: --listen 127.0.0.1:9410 --admin-listen 127.0.0.1:9411")?;
    print_stderr(format_args!(
        "the web UI of `{}` is at http://{}/",
        topology.app,
        front.address()
    ));
    if let Some(address) = front.admin_address() {
        print_stderr(format_args!("search and actions are at http://{address}/"));
        if topology.http.tokens_file.is_none() && topology.http.oidc.is_none() {
            print_stderr(format_args!(
                "for a link that signs you in, run: redrive sign-in --admin-listen {address}"
            ));
        }
    }
    signals.forever().find(|signal| *signal != SIGHUP);
    Ok(ExitCode::SUCCESS)
}
