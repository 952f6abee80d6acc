//! Runs the released binary on a real Kafka. `scripts/compat` builds that binary and starts this program.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]
#![allow(
    dead_code,
    reason = "the support modules are shared with other test targets"
)]

use redrive_ledger as ledger;

use redrive_testkit::found;
use redrive_testkit::kafka as support;

#[path = "../support/binary.rs"]
mod binary;
#[path = "../support/ends.rs"]
mod ends;
#[path = "../support/handler.rs"]
mod handler;
#[path = "../support/probe.rs"]
mod probe;
#[path = "../support/process.rs"]
mod process;
#[path = "../support/readback.rs"]
mod readback;
#[path = "../support/size.rs"]
mod size;

mod facts;
mod help;
mod interface;
mod recording;
mod records;
mod scenario;
mod upgrade;

use std::path::Path;
use std::process::ExitCode;

fn main() -> ExitCode {
    let current = Path::new(env!("CARGO_BIN_EXE_redrive"));
    match std::env::args().skip(1).collect::<Vec<_>>().as_slice() {
        [action, released] if action == "check" => {
            upgrade::current_version_finishes_the_work_of_the_release(Path::new(released), current);
            upgrade::both_versions_share_a_consumer_group(Path::new(released), current);
            println!("compat: ok");
        }
        [action, released] if action == "record" => recording::record(Path::new(released)),
        _ => {
            eprintln!("usage: compat check|record RELEASED_BINARY");
            return ExitCode::from(2);
        }
    }
    ExitCode::SUCCESS
}
