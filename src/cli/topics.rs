//! `redrive topics plan|apply|grow`: the topics of a topology in Kafka.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Context;
use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;

use crate::cli::talk;
use crate::runtime::RunError;
use redrive_kafka::admin;
use redrive_kafka::admin::plan::{
    Change, HOLD_HINT, MAX_MESSAGE_BYTES, Plan, Raise, Step, Verdict, Warning, drained_in_words,
    held_in_words,
};
use redrive_kafka::admin::{AdminError, VerifyError};
use redrive_topology::model::Topology;

mod grow;

/// Show or make the topics that redrive needs.
#[derive(Debug, Args)]
pub(crate) struct TopicsArgs {
    #[command(subcommand)]
    command: TopicsCommand,
}

#[derive(Debug, Subcommand)]
enum TopicsCommand {
    /// List what is to be created, grown, raised or refused. Exit code 0: nothing to do, 1: changes, 2: refused.
    Plan {
        /// Exit code 0 wherever `redrive run` would start: also where a source has grown, or no broker answers.
        #[arg(long)]
        before_run: bool,
        #[command(flatten)]
        view: View,
    },
    /// Do what plan lists. Never deletes or shrinks a topic. The only setting that it changes is max.message.bytes of its own topics.
    Apply {
        /// Only list it, as plan does.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        view: View,
    },
    /// Move the state of a guarded or parking pipeline after its source has got more partitions. Workers must be stopped.
    Grow(grow::GrowArgs),
}

#[derive(Debug, Args)]
struct View {
    /// How the list is printed.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    Text,
    Json,
}

/// Runs the subcommand on the pipelines of `topology` and prints to `out`.
pub(crate) fn run(
    args: &TopicsArgs,
    topology: &Topology,
    out: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    match &args.command {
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
        } => {
            let plan = admin::plan(topology)?;
            print(&plan, view.output, out)?;
            Ok(planned(plan.verdict()))
        }
        TopicsCommand::Apply {
            dry_run: false,
            view,
        } => {
            let plan = admin::plan(topology)?;
            print(&plan, view.output, out)?;
            match plan.verdict() {
                Verdict::Nothing => Ok(ExitCode::SUCCESS),
                Verdict::Refused => {
                    told(
                        view.output,
                        "nothing is made as long as something is refused",
                        out,
                    )?;
                    Ok(planned(Verdict::Refused))
                }
                Verdict::Changes => {
                    admin::apply(topology, &plan)
                        .context("not everything was done; plan shows what is left")?;
                    told(view.output, "done", out)?;
                    Ok(ExitCode::SUCCESS)
                }
            }
        }
    }
}

/// A check before the start must not keep a process down that would have worked, or waited for its brokers.
fn before_run(
    topology: &Topology,
    output: Output,
    out: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    let plan = admin::plan(topology);
    plan.iter().try_for_each(|plan| print(plan, output, out))?;
    match plan
        .map_err(VerifyError::Admin)
        .and_then(|plan| admin::lets_run(topology, &plan))
    {
        Err(VerifyError::Admin(error @ AdminError::Unreachable { .. })) => {
            talk(format_args!(
                "warning: `redrive run` will wait for the brokers, and look at the topics then: {error}"
            ));
        }
        verified => verified.map_err(RunError::from)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// What apply came to, for people: scripts read the exit code.
fn told(output: Output, what: &str, out: &mut dyn Write) -> io::Result<()> {
    match output {
        Output::Text => writeln!(out, "{what}"),
        Output::Json => Ok(()),
    }
}

fn planned(verdict: Verdict) -> ExitCode {
    match verdict {
        Verdict::Nothing => ExitCode::SUCCESS,
        Verdict::Changes => ExitCode::from(1),
        Verdict::Refused => ExitCode::from(2),
    }
}

fn print(plan: &Plan, output: Output, out: &mut dyn Write) -> io::Result<()> {
    match output {
        Output::Text => text(plan, out),
        Output::Json => {
            serde_json::to_writer_pretty(&mut *out, &Listed::from(plan))?;
            writeln!(out)
        }
    }
}

#[derive(Serialize)]
struct Listed<'a> {
    verdict: Verdict,
    topics: &'a [Step],
    raises: &'a [Raise],
    warnings: &'a [Warning],
}

impl<'a> From<&'a Plan> for Listed<'a> {
    fn from(plan: &'a Plan) -> Self {
        Self {
            verdict: plan.verdict(),
            topics: plan.steps(),
            raises: plan.raises(),
            warnings: plan.warnings(),
        }
    }
}

fn text(plan: &Plan, out: &mut dyn Write) -> io::Result<()> {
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
            Change::Keep { .. } if raise.is_some() => {}
            Change::Keep { partitions } => {
                writeln!(out, "  keep    {topic}  {partitions} partitions")?
            }
            Change::Drain {
                partitions,
                waiting,
            } => {
                writeln!(
                    out,
                    "  drain   {topic}  {}",
                    drained_in_words(*partitions, *waiting)
                )?;
            }
            Change::Create(new) => writeln!(out, "  create  {topic}  {}", new.in_words())?,
            Change::Grow { from, to } => {
                writeln!(out, "  grow    {topic}  {from} -> {to} partitions")?
            }
            Change::Hold { from, to } => {
                writeln!(out, "  refuse  {topic}  {}", held_in_words(*from, *to))?;
                writeln!(out, "          {:width$}  hint: {HOLD_HINT}", "")?;
            }
            Change::Refuse(problems) => {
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
    let count = |wanted: fn(&Change) -> bool| {
        plan.steps()
            .iter()
            .filter(|step| wanted(&step.change))
            .count()
    };
    let is_raised = |step: &Step| plan.raises().iter().any(|raise| raise.topic == step.topic);
    let is_kept = |step: &&Step| {
        matches!(step.change, Change::Keep { .. } | Change::Drain { .. }) && !is_raised(step)
    };
    let raises = if plan.raises().is_empty() {
        String::new()
    } else {
        format!("{} to raise, ", plan.raises().len())
    };
    writeln!(
        out,
        "{} to create, {} to grow, {raises}{} refused, {} as they must be",
        count(|change| matches!(change, Change::Create(_))),
        count(|change| matches!(change, Change::Grow { .. })),
        count(|change| matches!(change, Change::Refuse(_) | Change::Hold { .. })),
        plan.steps().iter().filter(is_kept).count(),
    )
}

#[cfg(test)]
#[cfg(feature = "broker-tests")]
mod tests;
