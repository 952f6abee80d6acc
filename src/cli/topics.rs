//! `redrive topics`: plans, creates, grows and exports a topology's Kafka topics.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Context;
use clap::{Args, Subcommand, ValueEnum};

use crate::cli::output::print_json;
use crate::cli::{BadInput, print_stderr};
use crate::runtime::{RunError, preflight};
use redrive_core::text::count::counted;
use redrive_ops::by_text::ByText;
use redrive_ops::topics::{
    self, ChangeVerdict, MatchedSource, Plan, PlanVerdict, Readiness, Step, Totals,
};
use redrive_topology::model::Topology;

mod export;
mod grow;

/// The text form of a plan lists this many matches of a pipeline's `sources`.
const LISTED_SOURCES: usize = 20;

/// Plan and create the topics that redrive needs
#[derive(Debug, Args)]
pub(crate) struct TopicsArgs {
    #[command(subcommand)]
    command: TopicsCommand,
}

#[derive(Debug, Subcommand)]
enum TopicsCommand {
    /// Compare the topology with what is deployed, and list the changes. Exit code 0: no topic
    /// changes, 1: topic changes, 2: refused
    Plan {
        /// Exit with 0 whenever `redrive run` would start, even if a source has gained partitions
        /// or no broker is reachable
        #[arg(long)]
        before_run: bool,
        #[command(flatten)]
        view: OutputArgs,
    },
    /// Apply the plan to each pipeline that has no refusal. Never deletes or shrinks a topic. On
    /// redrive's existing topics it only adds partitions and raises max.message.bytes,
    /// min.insync.replicas and retention.ms
    Apply {
        /// Only list the changes, like `plan`
        #[arg(long)]
        dry_run: bool,
        /// First load what `redrive run` loads at startup, such as the tokens file and the schemas,
        /// and exit with 2 if that fails
        #[arg(long, env = "REDRIVE_CHECK_STARTUP")]
        check_startup: bool,
        /// Exit with 2 if `app` differs from this. The Helm chart passes the app that its release runs
        #[arg(long, value_name = "APP", env = "REDRIVE_DEPLOYED_APP")]
        deployed_app: Option<String>,
        #[command(flatten)]
        view: OutputArgs,
    },
    /// Follow a source that has gained partitions, where the workers cannot do that themselves. With
    /// `sources` or `handler.consumer`, and without --partitioner, add tasks to a stopped pipeline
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
    if let TopicsCommand::Apply {
        deployed_app: Some(deployed),
        ..
    } = &args.command
    {
        check_app(topology, deployed)?;
    }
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
            let plan = Plan::read(topology)?;
            print(&plan, view.output, out)?;
            Ok(exit_code(plan.verdict()))
        }
        TopicsCommand::Apply {
            dry_run: false,
            view,
            ..
        } => {
            let plan = Plan::read(topology)?;
            print(&plan, view.output, out)?;
            let has_changed = plan
                .apply()
                .context("some changes were not applied; `redrive topics plan` lists them")?;
            let (outcome, verdict) = match plan.verdict() {
                PlanVerdict::Nothing => return Ok(ExitCode::SUCCESS),
                PlanVerdict::Changes => ("done", PlanVerdict::Nothing),
                PlanVerdict::Refused if has_changed => (
                    "only the pipelines without a refusal were changed",
                    PlanVerdict::Refused,
                ),
                PlanVerdict::Refused => (
                    "no changes applied: resolve the refusals first",
                    PlanVerdict::Refused,
                ),
            };
            print_outcome(view.output, outcome, out)?;
            Ok(exit_code(verdict))
        }
    }
}

/// In Kafka, a renamed app looks like another team's, so only its deployment can tell.
fn check_app(topology: &Topology, deployed: &str) -> Result<(), BadInput> {
    if topology.app == deployed {
        return Ok(());
    }
    Err(BadInput::Flag {
        what: format!(
            "`app` has changed from `{deployed}` to `{}`, which would handle the sources again under new \
             idempotency keys, and abandon retries and dead letters",
            topology.app
        ),
        hint: format!("keep `app = \"{deployed}\"`, or install the new app as another release"),
    })
}

/// Runs the pre-start check. It must not block a process that would have worked or waited for its
/// brokers.
fn before_run(
    topology: &Topology,
    output: PlanFormat,
    out: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    let plan = Plan::of_topics(topology);
    plan.iter().try_for_each(|plan| print(plan, output, out))?;
    if let Readiness::Unreachable(why) = topics::readiness(plan).map_err(RunError::from)? {
        print_stderr(format_args!(
            "warning: `redrive run` will wait for the brokers, and check the topics then: {why}"
        ));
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

fn print(plan: &Plan<'_>, output: PlanFormat, out: &mut dyn Write) -> io::Result<()> {
    match output {
        PlanFormat::Text => text(plan, out),
        PlanFormat::Json => print_json(out, plan),
    }
}

fn text(plan: &Plan<'_>, out: &mut dyn Write) -> io::Result<()> {
    let topics = plan.topics();
    let width = topics
        .iter()
        .map(|topic| topic.name.len())
        .chain(plan.sources().iter().map(|source| source.topic.len()))
        .max()
        .unwrap_or(0);
    let mut pipeline = None;
    for topic in &topics {
        if pipeline != Some(topic.pipeline) {
            writeln!(out, "{}", topic.pipeline)?;
            pipeline = Some(topic.pipeline);
            let mut sources = plan
                .sources()
                .iter()
                .filter(|source| source.pipeline == topic.pipeline);
            for MatchedSource {
                topic, partitions, ..
            } in sources.by_ref().take(LISTED_SOURCES)
            {
                writeln!(
                    out,
                    "  read    {topic:width$}  {}",
                    counted(partitions, "partition")
                )?;
            }
            if let more @ 1.. = sources.count() {
                writeln!(out, "  read    {more} more; --output json lists all")?;
            }
        }
        for Step {
            action,
            detail,
            hint,
        } in &topic.steps
        {
            writeln!(out, "  {action:6}  {:width$}  {detail}", topic.name)?;
            if let Some(hint) = hint {
                writeln!(out, "          {:width$}  hint: {hint}", "")?;
            }
        }
    }
    for change in plan.changes() {
        let verdict = match change.verdict {
            ChangeVerdict::Refused => "refuse",
            ChangeVerdict::NeedsCommand => "needs a command",
            ChangeVerdict::Warning => "warning",
            ChangeVerdict::NotChecked => "not checked",
            ChangeVerdict::Safe => "safe",
        };
        writeln!(out, "{verdict}: {}: {}", change.pipeline, change.text)?;
    }
    for leftover in plan.leftovers() {
        writeln!(out, "left behind: {leftover}")?;
    }
    for warning in ByText::from_iter(plan.warnings()).lines() {
        writeln!(out, "warning: {warning}")?;
    }
    if let Some(footprint) = plan.footprint() {
        writeln!(out, "{footprint}")?;
    }
    let Totals {
        create,
        grow,
        raise,
        refused,
        unchanged,
    } = plan.totals();
    let raises = if raise == 0 {
        String::new()
    } else {
        format!("{raise} to raise, ")
    };
    writeln!(
        out,
        "{create} to create, {grow} to grow, {raises}{refused} refused, {unchanged} unchanged"
    )
}

#[cfg(test)]
#[cfg(feature = "broker-tests")]
mod tests;
