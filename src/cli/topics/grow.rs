//! Arguments and output of `redrive topics grow`. The logic is in [`redrive_ops::repartition`].

use std::io::{self, Write};
use std::num::NonZeroU32;
use std::process::ExitCode;

use anyhow::ensure;
use clap::{Args, ValueEnum};

use super::{OutputArgs, PlanFormat, print_outcome};
use crate::cli::{BadInput, pipeline_of};
use crate::runtime::clock::Clock;
use redrive_core::state::repartition::Partitioner;
use redrive_core::text::count::counted;
use redrive_ops::repartition::{self, RepartitionOutcome, RepartitionReport, RepartitionRequest};
use redrive_topology::model::Topology;

#[derive(Debug, Args)]
pub(super) struct GrowArgs {
    /// Pipeline name. Optional if the topology has only one pipeline
    #[arg(long)]
    pipeline: Option<String>,
    /// Partitioner used by the source topic's producers. Required unless the pipeline has `sources`
    #[arg(long, value_enum)]
    partitioner: Option<PartitionerArg>,
    /// Target partition count, if lower than the source's. Use it to follow several partition
    /// increases one at a time
    #[arg(long)]
    partitions: Option<NonZeroU32>,
    /// Continue even if keys or unread source records are not on the partition that the partitioner
    /// assigns
    #[arg(long)]
    accept_misplaced: bool,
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
    let pipeline = pipeline_of(topology, args.pipeline.as_deref())?;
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
        dry_run: args.dry_run,
        now: Clock::start().now().wall,
    };
    let (outcome, report) = repartition::run(topology, pipeline, &request)?;
    print(&report, args.view.output, out)?;
    let (code, words) = match outcome {
        RepartitionOutcome::Refused => (2, "no state moved: resolve the refusals first"),
        RepartitionOutcome::WouldChange => (1, "dry run: nothing is written"),
        RepartitionOutcome::SourceHasMorePartitions => (
            1,
            "done, but the source has still more partitions: run `redrive topics grow` again",
        ),
        RepartitionOutcome::Done => (
            0,
            "done: redrive's own topics and the state match the source; start the workers",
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
    let has_flags = args.partitions.is_some() || args.accept_misplaced;
    match (has_sources, args.partitioner) {
        (true, None) if !has_flags => Ok(Partitioner::Java),
        (true, _) => Err(bad(
            "`--partitioner`, `--partitions` and `--accept-misplaced` do not apply to a pipeline with `sources`",
            "remove them, and set the partition count with `topics.partitions`",
        )),
        (false, Some(PartitionerArg::Java)) => Ok(Partitioner::Java),
        (false, Some(PartitionerArg::Librdkafka)) => Ok(Partitioner::Librdkafka),
        (false, None) => Err(bad(
            "`--partitioner` is required",
            "pass the partitioner of the source's producers: `java` or `librdkafka`",
        )),
    }
}

fn print(report: &RepartitionReport, output: PlanFormat, out: &mut dyn Write) -> io::Result<()> {
    if output == PlanFormat::Json {
        return writeln!(out, "{}", serde_json::to_string_pretty(report)?);
    }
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
    )?;
    report
        .refusals
        .iter()
        .try_for_each(|refusal| writeln!(out, "refuse: {refusal}"))
}
