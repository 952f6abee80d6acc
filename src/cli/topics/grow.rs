//! Arguments and output of `redrive topics grow`. The logic is in [`redrive_ops::repartition`].

use std::io::{self, Write};
use std::num::NonZeroU32;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use clap::{Args, ValueEnum};

use super::{OutputArgs, PlanFormat, print_outcome};
use crate::cli::args::ActorArgs;
use crate::cli::output::print_json;
use crate::cli::pipeline_arg::PipelineArg;
use crate::cli::{BadInput, print_stderr};
use crate::runtime::clock::Clock;
use redrive_core::state::repartition::Partitioner;
use redrive_core::text::count::counted;
use redrive_ops::repartition::{
    self, RepartitionOutcome, RepartitionReport, RepartitionRequest, source_topics,
};
use redrive_topology::duration;
use redrive_topology::model::Topology;

#[derive(Debug, Args)]
pub(super) struct GrowArgs {
    #[command(flatten)]
    pipeline: PipelineArg,
    /// Partitioner used by the source topic's producers. Omit it to add tasks to a pipeline with
    /// `sources`
    #[arg(long, value_enum)]
    partitioner: Option<PartitionerArg>,
    /// Target partition count, if lower than the source's. Use it to follow several partition
    /// increases one at a time
    #[arg(long)]
    partitions: Option<NonZeroU32>,
    /// Continue even if keys or unread source records are not on the partition that the partitioner
    /// assigns, or if keys have returned to their old partitions
    #[arg(long)]
    accept_misplaced: bool,
    /// While workers run, wait until no record has arrived by the old partition count for this long
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = read_duration)]
    settle: Duration,
    #[command(flatten)]
    who: ActorArgs,
    /// Only report what would move. Exit code 0: no changes, 1: changes, 2: refused
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    view: OutputArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum PartitionerArg {
    /// Murmur2.
    Java,
    /// CRC-32.
    Librdkafka,
}

pub(super) fn run(
    args: &GrowArgs,
    topology: &Topology,
    out: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    #[cfg(feature = "fail-points")]
    crate::cli::arm_fail_points()?;
    let pipeline = args.pipeline.one(topology)?;
    let has_sources = pipeline.policy.sources.is_some();
    ensure!(
        has_sources || pipeline.policy.order.keeps_state(),
        BadInput::NothingToMove {
            name: pipeline.name.clone()
        }
    );
    let request = RepartitionRequest {
        partitioner: partitioner(args, has_sources)?,
        partitions: args.partitions,
        accept_misplaced: args.accept_misplaced,
        settle: args.settle,
        dry_run: args.dry_run,
        actor: args.who.actor_or("topics grow")?,
        clocks: Clock::start().shared(),
    };
    let on_wait = &mut |waits: &[String]| {
        for wait in waits {
            print_stderr(format_args!("waiting: {wait}"));
        }
    };
    let sources = if args.partitioner.is_some() {
        pipeline.policy.sources.as_deref()
    } else {
        None
    };
    let (outcome, report) = match sources {
        Some(sources) => source_topics::run(topology, pipeline, sources, &request, on_wait)?,
        None => repartition::run(topology, pipeline, &request, on_wait)?,
    };
    match args.view.output {
        PlanFormat::Json => print_json(out, &report)?,
        PlanFormat::Text if sources.is_some() => print_obstacles(&report, out)?,
        PlanFormat::Text => {
            print_moves(&report, out)?;
            print_obstacles(&report, out)?;
        }
    }
    let (code, words) = match outcome {
        RepartitionOutcome::Refused => (2, "not done: resolve the refusals first"),
        RepartitionOutcome::Done if sources.is_some() => {
            (0, "done: no source topic waits for this command")
        }
        RepartitionOutcome::WouldChange => (1, "dry run: nothing is written"),
        RepartitionOutcome::SourceHasMorePartitions => (
            1,
            "done, but the source has still more partitions: run `redrive topics grow` again",
        ),
        RepartitionOutcome::Done => (
            0,
            "done: redrive's own topics and the state match the source; all tasks can run",
        ),
    };
    print_outcome(args.view.output, words, out)?;
    Ok(ExitCode::from(code))
}

fn partitioner(args: &GrowArgs, has_sources: bool) -> Result<Partitioner, BadInput> {
    let bad = |what: &str, hint: &str| BadInput::Flag {
        what: what.to_owned(),
        hint: hint.to_owned(),
    };
    match (has_sources, args.partitioner) {
        (true, _) if args.partitions.is_some() => Err(bad(
            "`--partitions` does not apply to a pipeline with `sources`",
            "remove it, and set the number of tasks with `topics.partitions`",
        )),
        (true, None) if args.accept_misplaced => Err(bad(
            "`--accept-misplaced` does not apply to adding tasks",
            "remove it, or pass `--partitioner` to continue a source topic that has grown",
        )),
        (true, None) | (_, Some(PartitionerArg::Java)) => Ok(Partitioner::Java),
        (_, Some(PartitionerArg::Librdkafka)) => Ok(Partitioner::Librdkafka),
        (false, None) => Err(bad(
            "`--partitioner` is required",
            "pass the partitioner of the source's producers: `java` or `librdkafka`",
        )),
    }
}

fn read_duration(text: &str) -> Result<Duration, String> {
    duration::read(text).map_err(|error| error.cause().to_string())
}

fn print_moves(report: &RepartitionReport, out: &mut dyn Write) -> io::Result<()> {
    let RepartitionReport {
        partitions,
        keys,
        moved,
        held,
        merged,
        copied,
        ..
    } = report;
    writeln!(
        out,
        "{}: moving {moved} of {}, with {}",
        counted(partitions, "partition"),
        counted(keys, "key"),
        counted(held, "held record")
    )?;
    writeln!(
        out,
        "{merged} merged from several tasks, {copied} copied to all tasks because they have no record key"
    )
}

fn print_obstacles(report: &RepartitionReport, out: &mut dyn Write) -> io::Result<()> {
    for wait in &report.waits {
        writeln!(out, "wait: {wait}")?;
    }
    for refusal in &report.refusals {
        writeln!(out, "refuse: {refusal}")?;
    }
    Ok(())
}
