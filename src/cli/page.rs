//! `redrive page`: the page and the metrics of lag, without workers.

use std::net::SocketAddr;
use std::process::ExitCode;

use anyhow::{Context, Result};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::cli::log::LogArgs;
use crate::cli::talk;
use crate::runtime::clock::Clock;
use crate::runtime::http::Front;
use redrive_ops::http::health::Health;
use redrive_telemetry::metrics::Metrics;
use redrive_topology::address::parse_listener;
use redrive_topology::model::{AdminListen, Topology};

/// Serve the page, /lag and /metrics without running a worker. Writes to Kafka only what operators ask for
#[derive(Debug, clap::Args)]
pub(crate) struct PageArgs {
    /// Where to listen, like 127.0.0.1:9410; else `http.listen` of the topology
    #[arg(long, value_name = "ADDRESS", value_parser = parse_listener)]
    listen: Option<SocketAddr>,
    /// Where the page with dead letters listens, like 127.0.0.1:9411; else `http.admin-listen` of the topology
    #[arg(long, value_name = "ADDRESS", value_parser = parse_listener)]
    admin_listen: Option<SocketAddr>,
    #[command(flatten)]
    log: LogArgs,
}

/// Serves until SIGTERM or SIGINT. It has no limits to reload, and outlives a SIGHUP to every process.
pub(crate) fn run(args: &PageArgs, topology: &Topology) -> Result<ExitCode> {
    let mut signals =
        Signals::new([SIGTERM, SIGINT, SIGHUP]).context("signals cannot be received")?;
    drop(args.log.start(topology)?);
    let (mut topology, clock) = (topology.clone(), Clock::start());
    topology.http.listen = args.listen.unwrap_or(topology.http.listen);
    topology.http.admin_listen = args
        .admin_listen
        .map_or(topology.http.admin_listen, AdminListen::At);
    let front = Front::open(&topology, Health::new([], clock.mono()), Metrics::of(&topology), None, clock)
        .context("the page is not served\nhint: beside a worker it needs addresses of its own: --listen 127.0.0.1:9410 --admin-listen 127.0.0.1:9411")?;
    talk(format_args!(
        "the page of `{}` is at http://{}/",
        topology.app,
        front.address()
    ));
    if let Some(address) = front.admin_address() {
        talk(format_args!(
            "with its dead letters it is at http://{address}/"
        ));
    }
    signals.forever().find(|signal| *signal != SIGHUP);
    Ok(ExitCode::SUCCESS)
}
