//! `redrive resume`: resumes tasks that are waiting for an operator.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::ExitCode;

use anyhow::Result;

use crate::cli::args::Requester;
use crate::cli::check::OutputFormat;
use crate::cli::file_flag::FileFlag;
use crate::cli::pause::{PauseArgs, send_to_all_tasks};
use crate::cli::{BadInput, pipeline_of};
use redrive_core::control::Command;
use redrive_core::position::{OffsetRange, Partition};
use redrive_ops::control::PauseChange;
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
    let pipeline = pipeline_of(topology, args.target.request.pipeline.as_deref())?;
    let commands = commands(pipeline, &args.accept_repeats)?;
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

/// Builds one command for each task that the ranges refer to.
fn commands(
    pipeline: &Pipeline,
    ranges: &[String],
) -> Result<BTreeMap<Partition, Command>, BadInput> {
    let bad = |text: &str, why: String| BadInput::Range {
        text: text.to_owned(),
        why,
    };
    let lanes: Vec<&str> = pipeline
        .policy
        .topic_lanes()
        .map(|lane| pipeline.policy.topic_of(lane).as_str())
        .collect();
    let mut tasks: BTreeMap<Partition, BTreeSet<OffsetRange>> = BTreeMap::new();
    for text in ranges {
        let range: OffsetRange = text.parse().map_err(|_| {
            bad(
                text,
                "expected `topic/partition/from-to` with `from` below `to`".to_owned(),
            )
        })?;
        let name = range.topic.as_str();
        let drained = pipeline
            .retired
            .iter()
            .any(|tier| tier.topic.name == range.topic)
            || pipeline.delay_of_tier_topic(name).is_some();
        if !lanes.contains(&name) && !drained {
            let known = lanes.join("`, `");
            return Err(bad(text, format!("`{}` reads `{known}`", pipeline.name)));
        }
        tasks.entry(range.partition).or_default().insert(range);
    }
    let command =
        |ranges: BTreeSet<OffsetRange>| Command::AcceptRepeats(ranges.into_iter().collect());
    Ok(tasks
        .into_iter()
        .map(|(partition, ranges)| (partition, command(ranges)))
        .collect())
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
            writeln!(out, "{listed:#}")
        }
    }
}
