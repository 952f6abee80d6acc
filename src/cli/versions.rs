//! `redrive versions`: inspects the applied versions and held records of keys, and skips gaps.
//!
//! Reads the state topic directly, so no worker has to be running.

use std::io::Write;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;
use clap::Subcommand;

use crate::cli::args::UnmaskArgs;
use crate::cli::check::OutputFormat;
use crate::cli::context::print_warnings;
use crate::cli::file_flag::FileFlag;
use crate::cli::output::prefixed;
use crate::cli::{BadInput, each_pipeline, pipeline_arg, pipeline_of};
use redrive_ops::keys::key_format::KeyEncoding;
use redrive_ops::warning::open_transactions;
use redrive_topology::model::{Pipeline, Topology};

mod list;
mod show;
mod skip;
mod verify;

/// Show a key's applied version and held records, with why and how long they are held
#[derive(Debug, clap::Args)]
#[command(
    subcommand_negates_reqs = true,
    override_usage = "redrive versions [OPTIONS] [PIPELINE] <KEY>...\n       redrive versions [OPTIONS] <COMMAND>"
)]
pub(crate) struct VersionsArgs {
    /// Order keys: record keys (decoded if `decode-key` has a schema), or the field that
    /// `order.key` names. Put `--` before a key that has the name of a subcommand. Without
    /// --pipeline, a pipeline name may precede the keys
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<String>,
    #[command(flatten)]
    common: VersionsCommonArgs,
    #[command(flatten)]
    unmask: UnmaskArgs,
    #[command(subcommand)]
    command: Option<VersionsCommand>,
}

#[derive(Debug, Subcommand)]
enum VersionsCommand {
    Ls(list::ListArgs),
    Verify(verify::VerifyArgs),
    Skip(skip::SkipArgs),
}

/// Flags that all `versions` commands share.
#[derive(Clone, Debug, clap::Args)]
struct VersionsCommonArgs {
    /// Keys are given in base64
    #[arg(long, global = true)]
    base64: bool,
    /// Only keys of this source topic: a name, or a glob like 'db.public.*'
    #[arg(long, global = true, value_name = "TOPIC")]
    source_topic: Option<String>,
    /// Pipeline name. Without it, all commands except `skip` cover the pipelines with per-key state
    #[arg(long, global = true, value_name = "PIPELINE")]
    pipeline: Option<String>,
    /// Output format
    #[arg(long, global = true, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

impl VersionsArgs {
    /// The pipeline that the first argument names, and the keys. A key can be any text, so only the
    /// topology can tell them apart.
    fn pipeline_and_keys(&self, topology: &Topology) -> (Option<&String>, &[String]) {
        let names_pipeline = |word: &str| {
            self.common.pipeline.is_none() && pipeline_of(topology, Some(word)).is_ok()
        };
        match (&self.command, self.keys.as_slice()) {
            (Some(VersionsCommand::Ls(args)), keys) => (args.pipeline_name.as_ref(), keys),
            (Some(VersionsCommand::Verify(args)), keys) => (args.pipeline_name.as_ref(), keys),
            (Some(VersionsCommand::Skip(args)), keys) => (args.pipeline_name.as_ref(), keys),
            (None, [first, keys @ ..]) if !keys.is_empty() && names_pipeline(first) => {
                (Some(first), keys)
            }
            (None, keys) => (None, keys),
        }
    }
}

impl VersionsCommonArgs {
    const fn encoding(&self) -> KeyEncoding {
        if self.base64 {
            KeyEncoding::Base64
        } else {
            KeyEncoding::Text
        }
    }

    /// Finds the pipeline and checks that it has per-key state.
    fn pipeline<'a>(&self, topology: &'a Topology) -> Result<&'a Pipeline, BadInput> {
        let pipeline = pipeline_of(topology, self.pipeline.as_deref())?;
        match pipeline.policy.order.keeps_state() {
            true => Ok(pipeline),
            false => Err(BadInput::NoVersions {
                name: pipeline.name.clone(),
            }),
        }
    }
}

pub(crate) fn run(
    args: &VersionsArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let VersionsArgs {
        common, command, ..
    } = args;
    let (positional, _) = args.pipeline_and_keys(topology);
    let named = pipeline_arg::named(topology, common.pipeline.iter().chain(positional))?;
    let named = named.map(str::to_owned);
    // An earlier `order` setting may have held records, so a list covers every pipeline.
    let is_list = matches!(command, Some(VersionsCommand::Ls(_)));
    let covered = topology
        .pipelines
        .iter()
        .filter(|pipeline| is_list || pipeline.policy.order.keeps_state());
    let names: Vec<&str> = covered.map(|pipeline| pipeline.name.as_str()).collect();
    let is_skip = matches!(command, Some(VersionsCommand::Skip(_)));
    if named.is_some() || is_skip || topology.pipelines.len() < 2 || names.is_empty() {
        return run_in(args, named, topology, file, out);
    }
    // A key needs to be known in only one pipeline.
    let has_key = AtomicBool::new(false);
    let code = each_pipeline::run(&names, common.output, out, |name, out| {
        let code = run_in(args, Some(name.to_owned()), topology, file, out)?;
        if command.is_none() && code == ExitCode::SUCCESS {
            has_key.store(true, Ordering::Relaxed);
        }
        Ok(code)
    })?;
    Ok(if has_key.into_inner() {
        ExitCode::SUCCESS
    } else {
        code
    })
}

fn run_in(
    args: &VersionsArgs,
    pipeline: Option<String>,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let VersionsArgs {
        common,
        unmask,
        command,
        ..
    } = args;
    let (_, keys) = args.pipeline_and_keys(topology);
    let common = &VersionsCommonArgs {
        pipeline,
        ..common.clone()
    };
    match command {
        None => show::run(keys, unmask, common, topology, file, out),
        Some(VersionsCommand::Ls(args)) => list::run(args, unmask, common, topology, file, out),
        Some(VersionsCommand::Verify(_)) if common.source_topic.is_some() => {
            let what = "`versions verify` checks the keys of all source topics".to_owned();
            let hint = "leave --source-topic out".to_owned();
            Err(BadInput::Flag { what, hint }.into())
        }
        Some(VersionsCommand::Verify(args)) => verify::run(args, unmask, common, topology, out),
        Some(VersionsCommand::Skip(args)) => skip::run(args, common, topology, file, out),
    }
}

/// Follows a key in text output.
fn of_topic(topic: Option<&str>) -> String {
    prefixed(" of ", topic)
}

/// Warns if an open transaction hides the end of the state topic. Call it before the read.
fn warn_of_open_transactions(topology: &Topology, pipeline: &Pipeline) {
    print_warnings(&open_transactions(topology, pipeline, &pipeline.state.name));
}
