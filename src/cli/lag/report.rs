//! Shared by `redrive lag` and `redrive status`: the report, its JSON, the exit code and the next
//! command.

use std::io::{self, IsTerminal, Write};
use std::iter;
use std::process::ExitCode;

use anyhow::Result;
use serde::Serialize;

use crate::cli::args::UnmaskArgs;
use crate::cli::check::OutputFormat;
use crate::cli::file_flag::FileFlag;
use crate::cli::lag::problems;
use crate::cli::lag::stops::StoppedKeyNames;
use crate::cli::pipeline_arg::{PipelineArg, all_by_default};
use crate::cli::progress;
use crate::runtime::clock::Clock;
use redrive_core::time::Timestamp;
use redrive_ops::lag::cache::HeartbeatCache;
use redrive_ops::lag::collector::{Collector, Detail};
use redrive_ops::lag::report::{Lag, PipelineLag, RecentFailure};
use redrive_ops::lag::state::span;
use redrive_topology::model::{Pipeline, Topology};

/// Flags shared by `lag` and `status`.
#[derive(Debug, clap::Args)]
#[command(mut_arg("pipeline_name", all_by_default))]
pub(crate) struct ReportArgs {
    #[command(flatten)]
    pub(crate) pipeline: PipelineArg,
    /// Refresh every few seconds. With JSON output, print one line per refresh
    #[arg(long)]
    watch: bool,
    /// Also exit with code 1 for a warning, such as open cases
    #[arg(long, conflicts_with = "watch")]
    strict: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
    #[command(flatten)]
    unmask: UnmaskArgs,
}

#[derive(Serialize)]
struct LagJson<'a> {
    #[serde(flatten)]
    lag: &'a Lag,
    next: &'a str,
}

/// Yields a report at each refresh interval.
pub(crate) fn reports(
    topology: &Topology,
    pipelines: &[Pipeline],
) -> Result<impl Iterator<Item = Lag>> {
    let mut collector = Collector::open(
        topology,
        pipelines,
        HeartbeatCache::default(),
        Clock::start().shared(),
    )?;
    Ok(iter::from_fn(move || {
        collector.next(&crossbeam_channel::never(), || Detail::Numbers)
    }))
}

/// Prints the report. `lines` makes the text below the problems from it and the next command.
pub(crate) fn show(
    args: &ReportArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
    lines: impl Fn(&Lag, &str) -> Vec<String>,
) -> Result<ExitCode> {
    let pipelines = args.pipeline.or_all(topology)?;
    let mut naming = Vec::new();
    for pipeline in pipelines {
        let redaction = args.unmask.redaction(topology, pipeline, Vec::new())?;
        naming.push((pipeline, redaction, StoppedKeyNames::default()));
    }
    for mut lag in reports(topology, pipelines)? {
        // A report has the pipelines in the order in which they were given.
        for (report, (pipeline, redaction, names)) in lag.pipelines.iter_mut().zip(&mut naming) {
            if let Some(tenants) = &mut report.tenants {
                tenants.show_names(*redaction);
            }
            if let Some(stopped) = &mut report.stopped_keys {
                names.fill(stopped, (topology, pipeline), *redaction);
            }
        }
        lag.assess();
        let worst = lag.problems.first();
        let worst = lag
            .pipelines
            .iter()
            .find(|pipeline| worst.is_none_or(|problem| problem.pipeline == pipeline.pipeline));
        let Some(worst) = worst else {
            break;
        };
        let next = &format!("{}{file}", worst.next);
        let plain = || to_text(&[problems::lines(&lag.problems, file), lines(&lag, next)].concat());
        let json = LagJson { lag: &lag, next };
        let text = match (args.output, args.watch) {
            (OutputFormat::Json, true) => serde_json::to_string(&json)?,
            (OutputFormat::Json, false) => serde_json::to_string_pretty(&json)?,
            (OutputFormat::Text, false) => plain(),
            (OutputFormat::Text, true) => {
                let clear = if io::stdout().is_terminal() {
                    "\x1b[H\x1b[2J"
                } else {
                    ""
                };
                format!(
                    "{clear}{}\n{}\n",
                    Timestamp::from_millis(worst.at).to_rfc3339(),
                    plain()
                )
            }
        };
        // The pause between two refreshes is not work.
        progress::stop();
        writeln!(out, "{text}")?;
        if !args.watch {
            let codes = lag.pipelines.iter().map(|pipeline| pipeline.exit_code);
            let least = u8::from(args.strict && !lag.problems.is_empty());
            return Ok(ExitCode::from(codes.fold(least, u8::max)));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Formats a line with an aligned label.
pub(crate) fn labelled(label: &str, text: &str) -> String {
    format!("{label:<10} {text}")
}

/// A [`labelled`] line for each text that is set.
pub(super) fn details<'a>(all: impl IntoIterator<Item = (&'a str, Option<String>)>) -> Vec<String> {
    let line = |(label, text): (_, Option<String>)| Some(labelled(label, &text?));
    all.into_iter().filter_map(line).collect()
}

/// The first line of a pipeline, with its name padded to `width`.
pub(crate) fn state_line(lag: &PipelineLag, width: usize) -> String {
    let state = lag.state.as_str();
    format!("{:<width$}  {state}: {}", lag.pipeline, lag.reason)
}

/// The state of each pipeline with its `lines` below, and the next step.
pub(crate) fn in_full(
    lag: &Lag,
    lines: impl Fn(&PipelineLag) -> Vec<String>,
    next: &str,
) -> Vec<String> {
    let mut all = Vec::new();
    for pipeline in &lag.pipelines {
        all.push(state_line(pipeline, 0));
        let failure = pipeline.failure.iter().flat_map(failure_lines);
        let below = failure.chain(lines(pipeline));
        all.extend(below.map(|line| format!("  {line}")));
        all.push(String::new());
    }
    all.push(format!("next: {next}"));
    all
}

fn to_text(all: &[String]) -> String {
    // Heartbeats are untrusted input: replace terminal control characters.
    all.iter()
        .map(|line| line.replace(char::is_control, " "))
        .collect::<Vec<_>>()
        .join("\n")
}

/// It also shows failures that are too few for a problem.
fn failure_lines(failure: &RecentFailure) -> Vec<String> {
    let times = match failure.count {
        1 => "once,".to_owned(),
        count => format!("{count} times, last"),
    };
    let age = span(failure.age_seconds.ceil().max(1.0));
    let first = format!("{}, {times} {age} ago", failure.summary);
    details([
        ("failure", Some(first)),
        ("example", failure.detail.clone()),
        ("url", failure.url.clone()),
        ("hint", failure.hint.map(str::to_owned)),
    ])
}
