//! `redrive pause`, and what it shares with a plain `redrive resume`: one request to every task, one summary.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;
use serde_json::json;

use crate::cli::args::Asker;
use crate::cli::check::Output;
use crate::cli::file_flag::FileFlag;
use crate::cli::pipeline_of;
use crate::cli::response::Line;
use redrive_core::control::{Command, RequestStatus};
use redrive_core::time::in_words;
use redrive_kafka::ops::control_client::{Desk, PATIENCE};
use redrive_ops::lag::task_list::{grouped, named};
use redrive_topology::model::Topology;

/// Whom a request is for, and who asks.
#[derive(Debug, clap::Args)]
pub(crate) struct RequestArgs {
    /// The pipeline; may be left out where there is one
    #[arg(value_name = "PIPELINE")]
    pub(super) pipeline: Option<String>,
    #[command(flatten)]
    pub(super) asker: Asker,
    /// How to print
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub(super) output: Output,
}

/// Pauses every task: exit code 0 where all obeyed.
pub(crate) fn run(
    args: &RequestArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    ask_all(&Command::Pause, args, topology, file, out)
}

/// Asks the same of every task.
pub(super) fn ask_all(
    command: &Command,
    args: &RequestArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let pipeline = pipeline_of(topology, args.pipeline.as_deref())?;
    let (name, asking) = (&pipeline.name, args.asker.asking()?);
    if !args.asker.yes() {
        match args.output {
            Output::Text => {
                writeln!(
                    out,
                    "every task of `{name}` would be asked: {command}  (by {})",
                    asking.by()
                )?;
                writeln!(
                    out,
                    "next: redrive {command} {name}{}{file} --yes",
                    asking.flags()
                )?;
            }
            Output::Json => {
                let asked = [json!({ "partition": null, "command": command.word() })];
                writeln!(
                    out,
                    "{:#}",
                    json!({ "pipeline": name, "by": asking.by(), "would_ask": asked })
                )?;
            }
        }
        return Ok(ExitCode::SUCCESS);
    }
    let desk = Desk::open(&topology.kafka, pipeline)?;
    let tasks = desk.tasks()?;
    let (ids, mut answers) =
        asking.send(&desk, tasks.reachable().map(|task| (task, command.clone())))?;
    let lines: Vec<Line> = ids.iter().map(|id| Line::of(id, &mut answers)).collect();
    let not_asked: Vec<i32> = tasks.unreachable().map(|task| task.0).collect();
    let obeyed = lines.iter().filter(|line| is_obeyed(line)).count();
    match args.output {
        Output::Text => {
            writeln!(
                out,
                "{command} `{name}`: obeyed by {obeyed} of {} tasks",
                tasks.all
            )?;
            exceptions(&lines, out)?;
            if not_asked.is_empty() {
                writeln!(out, "next: redrive status {name}{file}")?;
            } else {
                writeln!(
                    out,
                    "{}  not asked: {TOO_FEW_PARTITIONS}; ask again once they have followed",
                    named(&not_asked)
                )?;
                writeln!(out, "next: redrive topics plan{file}")?;
            }
        }
        Output::Json => writeln!(
            out,
            "{:#}",
            json!({ "pipeline": name, "answers": lines, "not_asked": not_asked })
        )?,
    }
    Ok(ExitCode::from(u8::from(obeyed < tasks.all)))
}

/// Why a task cannot be asked.
const TOO_FEW_PARTITIONS: &str = "the source has more partitions than redrive's own topics";

fn is_obeyed(line: &Line) -> bool {
    line.result == RequestStatus::Obeyed.as_str()
}

/// One line for all tasks that have not obeyed for one reason.
fn exceptions(lines: &[Line], out: &mut dyn Write) -> io::Result<()> {
    let why = |line: &Line| match line.result {
        "queued" => format!(
            "queued: no answer within {}; a worker that starts obeys before its first record",
            in_words(PATIENCE)
        ),
        result => format!("{result}: {}", line.words),
    };
    let said = lines
        .iter()
        .filter(|line| !is_obeyed(line))
        .filter_map(|line| Some((line.partition?, why(line))));
    grouped(said)
        .iter()
        .try_for_each(|(why, tasks)| writeln!(out, "{}  {why}", named(tasks)))
}
