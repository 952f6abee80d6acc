//! What `redrive lag` and `redrive status` share: the report, its JSON, the exit code and the next command.

use std::cmp::Reverse;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::{iter, slice};

use anyhow::Result;
use serde::Serialize;

use crate::cli::check::Output;
use crate::cli::file_flag::FileFlag;
use crate::cli::pipeline_of;
use crate::core::time::Timestamp;
use crate::lag::board::Board;
use crate::lag::collector::{Collector, Detail};
use crate::lag::report::{Lag, PipelineLag};
use crate::runtime::clock::Clock;
use crate::topology::model::{Pipeline, Topology};

/// What to look at, and how.
#[derive(Debug, clap::Args)]
pub(crate) struct SurveyArgs {
    /// The pipeline; all where it is left out
    #[arg(value_name = "PIPELINE")]
    pub(super) pipeline: Option<String>,
    /// Show it anew every few seconds; as JSON, one line each time
    #[arg(long)]
    watch: bool,
    /// How to print
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

#[derive(Serialize)]
struct Listed<'a> {
    #[serde(flatten)]
    lag: &'a Lag,
    next: &'a str,
}

/// One report after another, each when it is time.
pub(super) fn reports(topology: &Topology, pipelines: &[Pipeline]) -> Result<impl Iterator<Item = Lag>> {
    let clock = Clock::start();
    let mut collector =
        Collector::open(topology, pipelines, Board::default(), Arc::new(move || clock.now()))?;
    Ok(iter::from_fn(move || collector.next(&crossbeam_channel::never(), || Detail::Numbers)))
}

/// Prints the state of each pipeline, and its `lines` below.
pub(super) fn show(
    args: &SurveyArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
    lines: impl Fn(&PipelineLag) -> Vec<String>,
) -> Result<ExitCode> {
    let pipelines = match args.pipeline.as_deref() {
        None => topology.pipelines.as_slice(),
        name => slice::from_ref(pipeline_of(topology, name)?),
    };
    for lag in reports(topology, pipelines)? {
        let Some(worst) = lag.pipelines.iter().min_by_key(|it| (Reverse(it.exit_code), it.state)) else {
            break;
        };
        let next = &format!("{}{file}", worst.next);
        let text = match (args.output, args.watch) {
            (Output::Json, true) => serde_json::to_string(&Listed { lag: &lag, next })?,
            (Output::Json, false) => serde_json::to_string_pretty(&Listed { lag: &lag, next })?,
            (Output::Text, false) => in_text(&lag, &lines, next),
            (Output::Text, true) => {
                let clear = if io::stdout().is_terminal() { "\x1b[H\x1b[2J" } else { "" };
                format!(
                    "{clear}{}\n{}\n",
                    Timestamp::from_millis(worst.at).to_rfc3339(),
                    in_text(&lag, &lines, next)
                )
            }
        };
        writeln!(out, "{text}")?;
        if !args.watch {
            return Ok(ExitCode::from(worst.exit_code));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// A line with a word before it.
pub(super) fn labelled(label: &str, text: &str) -> String {
    format!("{label:<10} {text}")
}

fn in_text(lag: &Lag, lines: impl Fn(&PipelineLag) -> Vec<String>, next: &str) -> String {
    let mut all = Vec::new();
    for it in &lag.pipelines {
        all.push(format!("{}  {}: {}", it.pipeline, it.state.as_str(), it.reason));
        let also =
            it.findings.iter().skip(1).map(|also| format!("also {}: {}", also.state.as_str(), also.reason));
        all.extend(also.chain(lines(it)).map(|line| format!("  {line}")));
        all.push(String::new());
    }
    all.push(format!("next: {next}"));
    // Whoever may write bulletins is not to move the cursor.
    all.iter().map(|line| line.replace(char::is_control, " ")).collect::<Vec<_>>().join("\n")
}
