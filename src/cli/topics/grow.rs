//! Arguments and output of `redrive topics grow`. The logic is in [`redrive_ops::repartition`].

use std::io::{self, Write};
use std::num::NonZeroU32;
use std::process::ExitCode;
use std::time::Duration;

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
    self, CancelFlag, RepartitionOutcome, RepartitionReport, RepartitionRequest, Until,
    source_topics,
};
use redrive_topology::duration;
use redrive_topology::model::Topology;

#[derive(Debug, Args)]
pub(super) struct GrowArgs {
    #[command(flatten)]
    pipeline: PipelineArg,
    /// Partitioner used by the source topic's producers. The default is inferred from the records. Omit
    /// it to add tasks to a pipeline with `sources`
    #[arg(long, value_enum)]
    partitioner: Option<PartitionerArg>,
    /// Refuse unless the source has at least this many partitions
    #[arg(long)]
    partitions: Option<NonZeroU32>,
    /// If --partitioner does not fit the records, use one that does, or else `custom`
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
    /// FNV-1a, as in Sarama and kafka-go's `Hash`.
    Fnv1a,
    /// Any other. Every task gets the versions of all keys.
    Custom,
}

impl From<PartitionerArg> for Partitioner {
    fn from(arg: PartitionerArg) -> Self {
        match arg {
            PartitionerArg::Java => Self::Java,
            PartitionerArg::Librdkafka => Self::Librdkafka,
            PartitionerArg::Fnv1a => Self::Fnv1a,
            PartitionerArg::Custom => Self::Custom,
        }
    }
}

pub(super) fn run(
    args: &GrowArgs,
    topology: &Topology,
    out: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    #[cfg(feature = "fail-points")]
    crate::cli::arm_fail_points()?;
    let pipeline = args.pipeline.one(topology)?;
    if pipeline.policy.sources.is_some() {
        check_flags_for_sources(args)?;
    }
    let request = RepartitionRequest {
        partitioner: args.partitioner.map(Partitioner::from),
        partitions: args.partitions,
        accept_misplaced: args.accept_misplaced,
        settle: args.settle,
        dry_run: args.dry_run,
        actor: args.who.actor_or("topics grow")?,
        clocks: Clock::start().shared(),
        until: Until::Placed,
        cancel: CancelFlag::default(),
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
        RepartitionOutcome::Cancelled => (1, "not done: run the same command again"),
        RepartitionOutcome::Done => (
            0,
            "done: redrive's own topics and the state match the source; all tasks can run",
        ),
    };
    print_outcome(args.view.output, words, out)?;
    Ok(ExitCode::from(code))
}

fn check_flags_for_sources(args: &GrowArgs) -> Result<(), BadInput> {
    let (what, hint) = if args.partitions.is_some() {
        (
            "`--partitions` does not apply to a pipeline with `sources`",
            "remove it, and set the number of tasks with `topics.partitions`",
        )
    } else if args.accept_misplaced && args.partitioner.is_none() {
        (
            "`--accept-misplaced` does not apply to adding tasks",
            "remove it",
        )
    } else {
        return Ok(());
    };
    Err(BadInput::Flag {
        what: what.to_owned(),
        hint: hint.to_owned(),
    })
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
        waiting_keys,
        partitioner,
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
        "{merged} merged from several tasks, {copied} copied to all tasks because their partition is unknown"
    )?;
    if let Some(partitioner) = partitioner {
        writeln!(out, "partitioner: {partitioner}")?;
    }
    if *waiting_keys > 0 {
        writeln!(
            out,
            "the workers move {} later, after their unfinished records and retries",
            counted(waiting_keys, "key")
        )?;
    }
    Ok(())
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
