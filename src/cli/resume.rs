//! `redrive resume`: resumes tasks that are waiting for an operator.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;

use anyhow::Result;

use crate::cli::BadInput;
use crate::cli::args::Requester;
use crate::cli::check::OutputFormat;
use crate::cli::file_flag::FileFlag;
use crate::cli::output::print_json;
use crate::cli::pause::{PauseArgs, send_to_all_tasks};
use redrive_core::operator::control::Command;
use redrive_core::record::position::Partition;
use redrive_ops::control::{self, InvalidRange, PauseChange};
use redrive_topology::model::{Pipeline, Topology};

/// Arguments of `redrive resume`.
#[derive(Debug, clap::Args)]
pub(crate) struct ResumeArgs {
    /// Resume `positions-stale` tasks instead, accepting that these records may be handled again.
    /// Pass the `topic/partition/from-to` ranges exactly as the task logged them when it stopped
    #[arg(long, num_args = 1.., value_name = "RANGE", conflicts_with = "tenant")]
    accept_repeats: Vec<String>,
    #[command(flatten)]
    target: PauseArgs,
}

/// Sends the resume requests. The exit code is 0 if all were applied.
pub(crate) fn run(
    args: &ResumeArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    if args.accept_repeats.is_empty() {
        return send_to_all_tasks(PauseChange::Resume, &args.target, topology, file, out);
    }
    let pipeline = args.target.request.pipeline.one(topology)?;
    let commands = control::accept_repeats(pipeline, &args.accept_repeats)
        .map_err(|InvalidRange { text, why }| BadInput::Range { text, why })?;
    let requester = args.target.request.request_args.requester()?;
    if !args.target.request.request_args.yes() {
        print_dry_run(args, pipeline, &requester, file, &commands, out)?;
        return Ok(ExitCode::SUCCESS);
    }
    requester.ask(
        topology,
        pipeline,
        file,
        commands,
        args.target.request.output,
        out,
    )
}

fn print_dry_run(
    args: &ResumeArgs,
    pipeline: &Pipeline,
    requester: &Requester,
    file: FileFlag<'_>,
    commands: &BTreeMap<Partition, Command>,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let by = requester.by();
    match args.target.request.output {
        OutputFormat::Text => {
            for (Partition(partition), command) in commands {
                writeln!(out, "task {partition}  would send: {command}  (by {by})")?;
            }
            let ranges: Vec<String> = args
                .accept_repeats
                .iter()
                .map(|range| format!(" --accept-repeats {range}"))
                .collect();
            writeln!(
                out,
                "next: redrive resume {}{}{}{file} --yes",
                pipeline.name,
                ranges.concat(),
                requester.flags()
            )
        }
        OutputFormat::Json => {
            let asked: Vec<_> = commands
                .iter()
                .map(|(partition, command)| serde_json::json!({ "partition": partition.0, "command": command.to_string() }))
                .collect();
            let listed =
                serde_json::json!({ "pipeline": pipeline.name, "by": by, "would_ask": asked });
            print_json(out, &listed)
        }
    }
}
