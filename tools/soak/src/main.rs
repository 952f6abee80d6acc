//! The soak test: runs audited chaos rounds on three Kafka nodes until a million records have
//! passed through a hundred SIGKILLs. Each round draws its settings from a swarm seed. A control
//! run applies such a schedule to a naive worker, which must fail the audit.
//!
//! `make soak` runs it. Progress is saved in a directory, so an interrupted run resumes with its
//! next round.

mod goal;
mod naive_worker;
mod rounds;
mod state;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use redrive_testkit::{chaos, cluster, found, handler};

use chaos::naive::Work;

/// Rounds of chaos on three Kafka nodes, with a ledger of every record.
#[derive(Parser, Debug)]
struct Options {
    #[command(subcommand)]
    command: Option<Command>,
    /// Where it is kept what is done; a run that was ended goes on from there.
    #[arg(long, default_value = "target/soak")]
    folder: PathBuf,
    /// The binary to test, such as a release. By default the one that was built with this program.
    #[arg(long, env = "SOAK_REDRIVE")]
    redrive: Option<PathBuf>,
    /// Begin anew, whatever the folder holds.
    #[arg(long)]
    fresh: bool,
    /// The swarm seed of the first round, which determines its settings, actions and faults. Each
    /// further round takes the next seed. By default another one each time.
    #[arg(long, env = "SOAK_SEED", value_parser = clap::value_parser!(u64).range(chaos::drawn::FIRST_RECORDED_SEED..1 << 63))]
    seed: Option<u64>,
    /// Skip the seeds that do not draw `sources`.
    #[arg(long, env = "SOAK_SOURCES", value_parser = clap::builder::FalseyValueParser::new())]
    sources: bool,
    /// Start a new run with only this many rounds, without the control run.
    #[arg(long, env = "SOAK_ROUNDS")]
    rounds: Option<usize>,
    /// After so many minutes nothing new is begun; what was sent is worked off and audited.
    #[arg(long, env = "SOAK_MINUTES")]
    minutes: Option<u64>,
    /// Records of a round.
    #[arg(long, env = "SOAK_RECORDS", default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1_000..=500_000))]
    round: u32,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Be the naive worker of the control run.
    #[command(hide = true, name = Work::COMMAND)]
    NaiveWorker(Work),
}

fn main() -> ExitCode {
    let options = Options::parse();
    let ended = match &options.command {
        Some(Command::NaiveWorker(work)) => naive_worker::run(work).map(|()| rounds::Verdict::Good),
        None => rounds::run(&options),
    };
    match ended {
        Ok(rounds::Verdict::Good) => ExitCode::SUCCESS,
        Ok(rounds::Verdict::Bad) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("soak: {error:#}");
            ExitCode::FAILURE
        }
    }
}
