//! Arguments and output of `redrive repair`. The logic is in [`redrive_ops::repair`].

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;

use crate::cli::args::Requester;
use crate::cli::check::OutputFormat;
use crate::cli::file_flag::FileFlag;
use crate::cli::output::{failure_if, print_json};
use crate::cli::pause::PipelineRequestArgs;
use crate::cli::print_stderr;
use crate::runtime::clock::Clock;
use redrive_core::text::count::counted;
use redrive_ops::client::PipelineClient;
use redrive_ops::repair::{self, RepairReport};
use redrive_topology::model::Topology;

/// The exit code is 1 if a task is still torn.
pub(super) fn run(
    args: &PipelineRequestArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let pipeline = args.pipeline.one(topology)?;
    let request = &args.request_args;
    let requester = request.yes().then(|| request.requester()).transpose()?;
    let client = PipelineClient::open(topology, pipeline, Clock::start().shared())?;
    let report = repair::run(&client, requester.as_ref().map(|Requester(actor)| actor))?;
    match args.output {
        OutputFormat::Json => print_json(out, &report)?,
        OutputFormat::Text => {
            let flags = request.requester().map(|requester| requester.flags());
            let flags = flags.unwrap_or_else(|_| " --by=NAME".to_owned());
            print(&report, &format!("{flags}{file}"), out)?;
        }
    }
    let is_whole = report.applied || report.torn.is_empty();
    Ok(failure_if(!is_whole))
}

fn print(report: &RepairReport, flags: &str, out: &mut dyn Write) -> io::Result<()> {
    for warning in &report.warnings {
        print_stderr(format_args!("warning: not checked: {warning}"));
    }
    if report.torn.is_empty() {
        return writeln!(out, "no torn transaction was found");
    }
    for task in &report.torn {
        writeln!(out, "task {}  {}", task.partition, task.cause)?;
    }
    let records: usize = report.torn.iter().map(|task| task.records).sum();
    let records = counted(records, "record");
    if report.applied {
        return writeln!(out, "{records} will be handled again");
    }
    writeln!(
        out,
        "would handle {records} again; the outputs and dead letters that were committed are then written twice"
    )?;
    writeln!(out, "next: redrive repair {}{flags} --yes", report.pipeline)
}
