//! The demo: two redrive processes run `topology/orders.toml` with a flaky handler on a real Kafka,
//! and one is killed with SIGKILL. The ledger then reads Kafka back and checks that every record
//! has exactly one fate, and that no key ends at an old value. For comparison, a third process
//! handles the same records with `order = "none"`.
//!
//! `make demo` runs it. It uses free ports and its own directory, and stops everything that it
//! starts.

mod handler;
mod instance;
mod load;
mod processing;
mod progress;
mod run;
mod stage;
mod unordered;

use std::process::ExitCode;

use clap::Parser;
use redrive_ledger as ledger;
use redrive_testkit::{broker, found, handler as http, readback, watching};

/// Two processes, a flaky handler, a kill, and the ledger of every record.
#[derive(Parser, Debug)]
struct Options {
    /// How many records to send.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(100..=5_000_000))]
    records: u32,
    /// No record fails, no process is killed, and nothing is compared; prints records per second.
    #[arg(long)]
    calm: bool,
    /// Leave Kafka running and the logs in place, and say how to look into them.
    #[arg(long)]
    keep: bool,
}

fn main() -> ExitCode {
    match run::run(&Options::parse()) {
        Ok(run::Verdict::Good) => ExitCode::SUCCESS,
        Ok(run::Verdict::Bad) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("demo: {error:#}");
            ExitCode::FAILURE
        }
    }
}
