//! `redrive topics`: plans, creates, grows and exports a topology's Kafka topics.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Context;
use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;

use crate::cli::print_stderr;
use crate::runtime::{RunError, preflight};
use redrive_kafka::admin;
use redrive_kafka::admin::footprint::Footprint;
use redrive_kafka::admin::plan::{
    HOLD_HINT, MAX_MESSAGE_BYTES, PlanVerdict, PlannedChange, Raise, SettingWarning, TopicAction,
    TopicPlan, format_drained, format_held,
};
use redrive_kafka::admin::{AdminError, VerifyError};
use redrive_topology::model::Topology;

mod export;
mod grow;

/// Plan and create the topics that redrive needs
#[derive(Debug, Args)]
pub(crate) struct TopicsArgs {
    #[command(subcommand)]
    command: TopicsCommand,
}

#[derive(Debug, Subcommand)]
enum TopicsCommand {
    /// List the topic changes that are needed or refused. Exit code 0: no changes, 1: changes, 2:
    /// refused
    Plan {
        /// Exit with 0 whenever `redrive run` would start, even if a source has gained partitions
        /// or no broker is reachable
        #[arg(long)]
        before_run: bool,
        #[command(flatten)]
        view: OutputArgs,
    },
    /// Apply the plan. Never deletes or shrinks a topic. The only setting it changes is
    /// max.message.bytes of redrive's own topics
    Apply {
        /// Only list the changes, like `plan`
        #[arg(long)]
        dry_run: bool,
        /// First load what `redrive run` loads at startup, such as the tokens file and the schemas,
        /// and exit with 2 if that fails
        #[arg(long, env = "REDRIVE_CHECK_STARTUP")]
        check_startup: bool,
        #[command(flatten)]
        view: OutputArgs,
    },
    /// Repartition the per-key state of a guarded or parking pipeline after its source has gained
    /// partitions. Stop the workers first
    Grow(grow::GrowArgs),
    /// Print redrive's own topics for Strimzi, Terraform or kafka-topics.sh. Does not connect to
    /// Kafka
    Export(export::ExportArgs),
}

#[derive(Debug, Args)]
struct OutputArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t = PlanFormat::Text)]
    output: PlanFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum PlanFormat {
    Text,
    Json,
}

/// Runs the subcommand on the pipelines of `topology` and prints to `out`.
pub(crate) fn run(
    args: &TopicsArgs,
    topology: &Topology,
    out: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    if let TopicsCommand::Plan {
        before_run: true, ..
    }
    | TopicsCommand::Apply {
        check_startup: true,
        ..
    } = args.command
    {
        preflight::check(topology)?;
    }
    match &args.command {
        TopicsCommand::Export(args) => export::run(args, topology, out),
        TopicsCommand::Grow(args) => grow::run(args, topology, out),
        TopicsCommand::Plan {
            before_run: true,
            view,
        } => before_run(topology, view.output, out),
        TopicsCommand::Plan {
            before_run: false,
            view,
        }
        | TopicsCommand::Apply {
            dry_run: true,
            view,
            ..
        } => {
            let plan = admin::plan(topology)?;
            print(&plan, view.output, out)?;
            Ok(exit_code(plan.verdict()))
        }
        TopicsCommand::Apply {
            dry_run: false,
            view,
            ..
        } => {
            let plan = admin::plan(topology)?;
            print(&plan, view.output, out)?;
            match plan.verdict() {
                PlanVerdict::Nothing => Ok(ExitCode::SUCCESS),
                PlanVerdict::Refused => {
                    print_outcome(
                        view.output,
                        "no changes applied: resolve the refusals first",
                        out,
                    )?;
                    Ok(exit_code(PlanVerdict::Refused))
                }
                PlanVerdict::Changes => {
                    admin::apply(topology, &plan).context(
                        "some changes were not applied; `redrive topics plan` lists them",
                    )?;
                    print_outcome(view.output, "done", out)?;
                    Ok(ExitCode::SUCCESS)
                }
            }
        }
    }
}

/// Runs the pre-start check. It must not block a process that would have worked or waited for its
/// brokers.
fn before_run(
    topology: &Topology,
    output: PlanFormat,
    out: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    let plan = admin::plan(topology);
    plan.iter().try_for_each(|plan| print(plan, output, out))?;
    match plan
        .map_err(VerifyError::Admin)
        .and_then(|plan| admin::check_runnable(topology, &plan))
    {
        Err(VerifyError::Admin(error @ AdminError::Unreachable { .. })) => {
            print_stderr(format_args!(
                "warning: `redrive run` will wait for the brokers, and check the topics then: {error}"
            ));
        }
        verified => verified.map_err(RunError::from)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the outcome in text mode only. Scripts use the exit code.
fn print_outcome(output: PlanFormat, what: &str, out: &mut dyn Write) -> io::Result<()> {
    match output {
        PlanFormat::Text => writeln!(out, "{what}"),
        PlanFormat::Json => Ok(()),
    }
}

fn exit_code(verdict: PlanVerdict) -> ExitCode {
    match verdict {
        PlanVerdict::Nothing => ExitCode::SUCCESS,
        PlanVerdict::Changes => ExitCode::from(1),
        PlanVerdict::Refused => ExitCode::from(2),
    }
}

fn print(plan: &TopicPlan, output: PlanFormat, out: &mut dyn Write) -> io::Result<()> {
    match output {
        PlanFormat::Text => text(plan, out),
        PlanFormat::Json => {
            serde_json::to_writer_pretty(&mut *out, &PlanJson::from(plan))?;
            writeln!(out)
        }
    }
}

#[derive(Serialize)]
struct PlanJson<'a> {
    verdict: PlanVerdict,
    topics: &'a [PlannedChange],
    raises: &'a [Raise],
    warnings: &'a [SettingWarning],
    footprint: Option<Footprint>,
}

impl<'a> From<&'a TopicPlan> for PlanJson<'a> {
    fn from(plan: &'a TopicPlan) -> Self {
        Self {
            verdict: plan.verdict(),
            topics: plan.steps(),
            raises: plan.raises(),
            warnings: plan.warnings(),
            footprint: plan.footprint(),
        }
    }
}

fn text(plan: &TopicPlan, out: &mut dyn Write) -> io::Result<()> {
    let width = plan
        .steps()
        .iter()
        .map(|step| step.topic.len())
        .max()
        .unwrap_or(0);
    let mut pipeline = None;
    for step in plan.steps() {
        if pipeline != Some(&step.pipeline) {
            writeln!(out, "{}", step.pipeline)?;
            pipeline = Some(&step.pipeline);
        }
        let topic = format!("{:width$}", step.topic);
        let raise = plan.raises().iter().find(|raise| raise.topic == step.topic);
        if let Some(Raise { from, to, .. }) = raise {
            writeln!(out, "  raise   {topic}  {MAX_MESSAGE_BYTES} {from} -> {to}")?;
        }
        match &step.change {
            TopicAction::Keep { .. } if raise.is_some() => {}
            TopicAction::Keep { partitions } => {
                writeln!(out, "  keep    {topic}  {partitions} partitions")?
            }
            TopicAction::Drain {
                partitions,
                waiting,
            } => {
                writeln!(
                    out,
                    "  drain   {topic}  {}",
                    format_drained(*partitions, *waiting)
                )?;
            }
            TopicAction::Create(new) => {
                writeln!(out, "  create  {topic}  {}", new.format_summary())?
            }
            TopicAction::Grow { from, to } => {
                writeln!(out, "  grow    {topic}  {from} -> {to} partitions")?
            }
            TopicAction::Hold { from, to } => {
                writeln!(out, "  refuse  {topic}  {}", format_held(*from, *to))?;
                writeln!(out, "          {:width$}  hint: {HOLD_HINT}", "")?;
            }
            TopicAction::Refuse(problems) => {
                for problem in problems {
                    writeln!(out, "  refuse  {topic}  {}", problem.text)?;
                    if let Some(hint) = &problem.hint {
                        writeln!(out, "          {:width$}  hint: {hint}", "")?;
                    }
                }
            }
        }
    }
    for warning in plan.warnings() {
        writeln!(out, "warning: {}: {}", warning.topic, warning.text)?;
    }
    if let Some(footprint) = plan.footprint() {
        writeln!(out, "{footprint}")?;
    }
    let count = |wanted: fn(&TopicAction) -> bool| {
        plan.steps()
            .iter()
            .filter(|step| wanted(&step.change))
            .count()
    };
    let is_raised =
        |step: &PlannedChange| plan.raises().iter().any(|raise| raise.topic == step.topic);
    let is_kept = |step: &&PlannedChange| {
        matches!(
            step.change,
            TopicAction::Keep { .. } | TopicAction::Drain { .. }
        ) && !is_raised(step)
    };
    let raises = if plan.raises().is_empty() {
        String::new()
    } else {
        format!("{} to raise, ", plan.raises().len())
    };
    writeln!(
        out,
        "{} to create, {} to grow, {raises}{} refused, {} unchanged",
        count(|change| matches!(change, TopicAction::Create(_))),
        count(|change| matches!(change, TopicAction::Grow { .. })),
        count(|change| matches!(change, TopicAction::Refuse(_) | TopicAction::Hold { .. })),
        plan.steps().iter().filter(is_kept).count(),
    )
}

#[cfg(test)]
#[cfg(feature = "broker-tests")]
mod tests;
