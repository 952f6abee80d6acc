//! `redrive dlq`: dead letters and their cases. What is done is the [library](redrive_ops::dlq)'s; here is what is typed and printed.

use std::io::Write;
use std::process::ExitCode;

use anyhow::Result;
use clap::Subcommand;

use crate::cli::context::Common;
use crate::cli::file_flag::FileFlag;
use redrive_core::case::Change;
use redrive_topology::model::Topology;

pub(super) mod change;
pub(super) mod find;
mod import;
mod jobs;
pub(super) mod replay;
pub(super) mod show;

/// Find, understand, claim, replay and close dead letters
#[derive(Debug, clap::Args)]
pub(crate) struct DlqArgs {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Box<DlqCommand>,
}

#[derive(Debug, Subcommand)]
enum DlqCommand {
    /// List the newest: open ones, and without any filter those of the last 24 hours
    Ls(find::ListArgs),
    /// Count those that await a person by state, class, reason, last failure, detail, origin and schema id
    Groups(find::GroupsArgs),
    /// Show one case: its record, and everything that has happened to it
    Show(show::ShowArgs),
    /// Print those that await a person as NDJSON, which `import` reads back
    Export(find::FindArgs),
    /// Make dead letters of this pipeline from what `export` has printed. Needs --yes
    Import(import::ImportArgs),
    /// Make dead letters of this pipeline from those of another system. Needs --yes
    ImportFrom(import::ImportFromArgs),
    /// Take open cases, so that nobody else replays or closes them. Needs --yes
    Claim(change::ClaimArgs),
    /// Give claimed cases back, whoever has them. Needs --yes
    Release(change::ChangeArgs),
    /// End cases without a replay. Needs --yes
    Close(change::CloseArgs),
    /// Open closed cases again. Needs --yes
    Reopen(change::ChangeArgs),
    /// Replay one dead letter with a corrected value, where `allow-edit` is set. Needs --yes
    Edit(replay::EditArgs),
    /// Send dead letters through the pipeline again, and watch what becomes of them. A dry run until --yes is given
    Replay(replay::ReplayArgs),
    /// Show and steer replays
    #[command(subcommand)]
    Jobs(jobs::JobsCommand),
}

impl DlqCommand {
    /// The positional arguments that may name the pipeline.
    fn positional(&self) -> &[String] {
        match self {
            Self::Ls(find::ListArgs { find, .. }) | Self::Export(find) => &find.terms.cases,
            Self::Groups(args) => &args.terms.cases,
            Self::Claim(change::ClaimArgs { change, .. })
            | Self::Close(change::CloseArgs { change, .. })
            | Self::Release(change)
            | Self::Reopen(change) => &change.terms.cases,
            Self::Replay(args) => &args.terms.cases,
            Self::Show(show::ShowArgs { pipeline_name, .. })
            | Self::Edit(replay::EditArgs { pipeline_name, .. })
            | Self::Jobs(jobs::JobsCommand::Ls { pipeline_name, .. }) => pipeline_name.as_slice(),
            Self::Import(_) | Self::ImportFrom(_) | Self::Jobs(_) => &[],
        }
    }
}

/// Does what the arguments ask for.
pub(crate) fn run(
    args: &DlqArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let counter = &args
        .common
        .open(topology, args.command.positional(), file)?;
    let done = match &*args.command {
        DlqCommand::Ls(args) => find::list(args, counter, out),
        DlqCommand::Groups(args) => find::groups(args, counter, out),
        DlqCommand::Show(args) => show::run(args, counter, out),
        DlqCommand::Export(args) => find::export(args, counter, out),
        DlqCommand::Import(args) => import::from_file(args, counter, out),
        DlqCommand::ImportFrom(args) => import::from_topic(args, counter, out),
        DlqCommand::Claim(args) => change::claim(args, counter, out),
        DlqCommand::Release(args) => change::plain(&Change::Release, args, counter, out),
        DlqCommand::Close(args) => change::close(args, counter, out),
        DlqCommand::Reopen(args) => change::plain(&Change::Reopen, args, counter, out),
        DlqCommand::Edit(args) => replay::edit(args, counter, out),
        DlqCommand::Replay(args) => replay::replay(args, counter, out),
        DlqCommand::Jobs(command) => jobs::run(command, counter, out),
    };
    counter.warn();
    done.map_err(|error| counter.pasteable(error))
}
