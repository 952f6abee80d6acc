//! `redrive answer`: shows the responses to earlier control requests.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;

use crate::cli::check::OutputFormat;
use crate::cli::context::print_warnings;
use crate::cli::file_flag::FileFlag;
use crate::cli::output::{enclosed, failure_if, print_json};
use crate::cli::{BadInput, pipeline_arg, pipeline_of};
use crate::runtime::clock::Clock;
use redrive_core::operator::control::RequestId;
use redrive_ops::control::{self, RequestResult};
use redrive_ops::warning::open_transactions;
use redrive_topology::model::{Pipeline, Topology};

/// Show the results of earlier control requests, such as a queued pause
#[derive(Debug, clap::Args)]
#[command(override_usage = "redrive answer [OPTIONS] [PIPELINE] <ID>...")]
pub(crate) struct AnswerArgs {
    /// Request IDs, as printed when the requests were sent. A pipeline name may precede them
    #[arg(required = true, value_name = "ID")]
    ids: Vec<String>,
    /// Pipeline that the requests were sent to. Optional if the topology has only one pipeline
    #[arg(long, value_name = "PIPELINE")]
    pipeline: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

/// Prints the responses. The exit code is 0 if all requests were applied.
pub(crate) fn run(
    args: &AnswerArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let (first, ids) = match args.ids.as_slice() {
        [first, ids @ ..] if !ids.is_empty() && id(first).is_err() => (Some(first), ids),
        ids => (None, ids),
    };
    let name = pipeline_arg::named(topology, args.pipeline.iter().chain(first))?;
    let pipeline = pipeline_of(topology, name)?;
    let ids = ids
        .iter()
        .map(|text| id(text))
        .collect::<Result<Vec<_>, _>>()?;
    let warnings = open_transactions(topology, pipeline, &pipeline.cases.name);
    let results = control::await_results(topology, pipeline, &ids, || Clock::start().now().wall)?;
    if results.iter().any(RequestResult::is_queued) {
        print_warnings(&warnings);
    }
    print(args.output, pipeline, file, &results, out)
}

fn id(text: &str) -> Result<RequestId, BadInput> {
    let id = text
        .parse::<RequestId>()
        .ok()
        .filter(|id| id.asked().is_some());
    id.ok_or_else(|| BadInput::NoRequest {
        text: text.to_owned(),
    })
}

/// Prints each request's result and the next step. The exit code is 1 unless all were applied.
pub(super) fn print(
    output: OutputFormat,
    pipeline: &Pipeline,
    file: FileFlag<'_>,
    lines: &[RequestResult],
    out: &mut dyn Write,
) -> Result<ExitCode> {
    match output {
        OutputFormat::Text => print_text(pipeline, file, lines, out)?,
        OutputFormat::Json => {
            let listed = serde_json::json!({ "pipeline": pipeline.name, "answers": lines });
            print_json(out, &listed)?;
        }
    }
    Ok(failure_if(!lines.iter().all(RequestResult::is_applied)))
}

fn print_text(
    pipeline: &Pipeline,
    file: FileFlag<'_>,
    lines: &[RequestResult],
    out: &mut dyn Write,
) -> io::Result<()> {
    for RequestResult {
        partition,
        request,
        result,
        words,
        ..
    } in lines
    {
        let task = enclosed("task ", *partition, "  ");
        // JSON keeps the stored name.
        let result = if result.is_applied() {
            "applied"
        } else {
            result.as_str()
        };
        writeln!(out, "{task}{result}: {words}  ({request})")?;
    }
    let queued: Vec<&str> = lines
        .iter()
        .filter(|line| line.is_queued())
        .map(|line| line.request.as_str())
        .collect();
    if queued.is_empty() {
        writeln!(
            out,
            "next: see the app's audit topic for all requests and responses"
        )
    } else {
        writeln!(
            out,
            "next: redrive answer {} --pipeline {}{file}",
            queued.join(" "),
            pipeline.name
        )
    }
}
