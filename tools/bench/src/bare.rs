//! Baseline loops that use only rdkafka or reqwest. Each runs in its own process and is measured
//! like redrive.

mod http;
mod kafka;
pub(crate) mod writes;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::probe::Probes;
use crate::process::{self, Measured};
use crate::stage::Bench;
pub(crate) use http::Calls;
pub(crate) use kafka::{BATCH, Loop};

// The row names of the loops, by the number of alternating producers.
pub(crate) const ONE: &str = "(a) one producer";
pub(crate) const TWO: &str = "(b) two in turn";
pub(crate) const THREE: &str = "three in turn";

static EMITTED: AtomicU32 = AtomicU32::new(0);
static RETRIED: AtomicU32 = AtomicU32::new(0);
static TRANSACTIONS: AtomicU32 = AtomicU32::new(0);

/// A bare loop.
#[derive(Serialize, Deserialize)]
pub(crate) enum Bare {
    Kafka(Loop),
    /// HTTP calls without Kafka.
    Http(Calls),
    /// The same, in batches of 100.
    HttpBatches(Calls),
}

impl Bare {
    pub(crate) fn start(self, stage: &Bench) -> Result<Measured> {
        let probes = Probes::on_free_port();
        let mut command = Command::new(std::env::current_exe().context("finding this program")?);
        command
            .arg("--bare")
            .arg(serde_json::to_string(&(probes.address(), self))?);
        Measured::start(command, probes, &stage.folder).map(|process| process.with_broker(stage))
    }
}

/// Runs a loop in this process until SIGTERM.
pub(crate) fn run(order: &str) -> Result<()> {
    let (listen, bare): (String, Bare) = serde_json::from_str(order)?;
    signal_hook::flag::register_conditional_shutdown(
        signal_hook::consts::SIGTERM,
        0,
        Arc::new(true.into()),
    )?;
    let listener = TcpListener::bind(listen).context("listening")?;
    thread::spawn(move || serve_metrics(&listener));
    match bare {
        Bare::Kafka(turns) => turns.run(),
        Bare::Http(calls) => calls.run(1, http::call),
        Bare::HttpBatches(calls) => calls.run(http::BATCH, http::call_batch),
    }
}

/// Serves the loop's counters under redrive's metric names.
fn serve_metrics(listener: &TcpListener) {
    let counts = [
        (process::EMITTED, &EMITTED),
        (process::RETRIED, &RETRIED),
        (process::TRANSACTIONS, &TRANSACTIONS),
    ];
    for mut asker in listener.incoming().flatten() {
        BufReader::new(&asker)
            .lines()
            .map_while(Result::ok)
            .find(String::is_empty);
        let lines = counts.map(|((name, label), count)| {
            format!("{name}{{{label}}} {}\n", count.load(Ordering::Relaxed))
        });
        let _ = asker.write_all(format!("HTTP/1.1 200 OK\r\n\r\n{}", lines.concat()).as_bytes());
    }
}
