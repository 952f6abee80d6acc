//! `redrive status`: how the tasks and workers of pipelines are, and what to do next.
//!
//! This file asks; [`summary`] and [`backlog`] say what the answers mean, and [`text`] puts that into lines.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;
use std::{panic, slice, thread};

use anyhow::Result;

use crate::cli::answer::PATIENCE;
use crate::cli::asker::Asking;
use crate::cli::check::Output;
use crate::cli::file_flag::FileFlag;
use crate::cli::pipeline_of;
use crate::core::control::{Answer, BadAnswer, Command, Compliance, TaskStatus};
use crate::core::position::{Offset, Partition, WriterId};
use crate::core::time::{Monotonic, Timestamp, in_words};
use crate::kafka::desk::{Desk, Tasks};
use crate::kafka::onlooker::Group;
use crate::runtime::clock::Clock;
use crate::topology::model::{Kafka, Pipeline, Topology};

mod backlog;
mod summary;
mod text;

use backlog::Outlook;
use summary::Summary;

/// Between the two samples of a forecast: many commits, and no long wait for a person.
const BETWEEN_SAMPLES: Duration = Duration::from_secs(2);
/// A pipeline is behind where a source record that is older than this has no fate.
const BEHIND_SECONDS: i64 = 30;

/// Show pauses, breakers, the use of the rate, blocked tasks and the backlog. Exit code 1 where a person is needed
#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
    /// The pipeline; all where it is left out
    #[arg(value_name = "PIPELINE")]
    pipeline: Option<String>,
    /// How to print
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

/// Asks all pipelines at once, so that one that does not answer holds up no other.
pub(crate) fn run(
    args: &StatusArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let pipelines = match args.pipeline.as_deref() {
        None => topology.pipelines.as_slice(),
        name => slice::from_ref(pipeline_of(topology, name)?),
    };
    let summary = |pipeline: &Pipeline| {
        survey(&topology.kafka, pipeline).unwrap_or_else(|error| Summary::unknown(&pipeline.name, &error))
    };
    let summaries: Vec<Summary> = thread::scope(|scope| {
        let threads: Vec<_> = pipelines.iter().map(|pipeline| scope.spawn(|| summary(pipeline))).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|bug| panic::resume_unwind(bug)))
            .collect()
    });
    let (code, next) = summary::verdict(&summaries, file);
    match args.output {
        Output::Text => {
            summaries.iter().try_for_each(|summary| writeln!(out, "{summary}"))?;
            writeln!(out, "next: {next}")?;
        }
        Output::Json => writeln!(out, "{:#}", serde_json::json!({ "pipelines": summaries, "next": next }))?,
    }
    Ok(ExitCode::from(code))
}

/// A pipeline at one moment.
#[derive(Clone, Debug)]
struct Sample {
    /// Where its source ended just before the tasks were asked, or why that is not known.
    ends: Result<BTreeMap<Partition, Offset>, String>,
    at: Monotonic,
    /// What each task said, or why there is nothing.
    tasks: BTreeMap<Partition, Result<Heard, String>>,
}

/// What a task said.
#[derive(Clone, Debug)]
struct Heard {
    status: TaskStatus,
    worker: WriterId,
    /// By the worker's clock.
    at: Timestamp,
}

impl Sample {
    fn take(desk: &Desk<'_>, group: &Group<'_>, tasks: Tasks, clock: Clock) -> Result<Self> {
        let (ends, at) = (group.ends(tasks.reachable).map_err(|error| error.to_string()), clock.now().mono);
        let (ids, mut answers) =
            Asking::anybody().send(desk, tasks.reachable().map(|task| (task, Command::Status)))?;
        let tasks = tasks.reachable().zip(ids.iter().map(|id| Heard::of(answers.remove(id)))).collect();
        Ok(Self { ends, at, tasks })
    }

    fn heard(&self) -> impl Iterator<Item = (Partition, &Heard)> {
        self.tasks.iter().filter_map(|(task, heard)| Some((*task, heard.as_ref().ok()?)))
    }
}

impl Heard {
    fn of(answer: Option<Result<Answer, BadAnswer>>) -> Result<Self, String> {
        let silent = || {
            format!(
                "nothing within {}: the owner is gone or starting, or cannot write; its log and `/ready` say which",
                in_words(PATIENCE)
            )
        };
        let newer = || "the answer cannot be read: this command is older than the worker".to_owned();
        let Answer { compliance, words, at, writer } = answer.ok_or_else(silent)?.map_err(|_| newer())?;
        match compliance {
            Compliance::Obeyed => {
                Ok(Self { status: TaskStatus::from_words(&words).ok_or_else(newer)?, worker: writer, at })
            }
            Compliance::Refused => Err(words),
        }
    }
}

fn survey(kafka: &Kafka, pipeline: &Pipeline) -> Result<Summary> {
    let (desk, group, clock) = (Desk::open(kafka, pipeline)?, Group::open(kafka, pipeline)?, Clock::start());
    let tasks = desk.tasks()?;
    let stopped = || {
        let paused =
            group.marks(tasks.all)?.into_iter().filter(|(_, mark)| mark.paused).map(|(task, _)| task);
        Ok(Summary::stopped(&pipeline.name, tasks, paused))
    };
    // Questions that nobody reads would pile up before the first record of the next owner.
    if !group.has_members()? {
        return stopped();
    }
    let old = Timestamp::from_millis(clock.now().wall.as_millis().saturating_sub(BEHIND_SECONDS * 1000));
    let first = Sample::take(&desk, &group, tasks, clock)?;
    // One that was killed is a member until its session is over.
    if first.heard().next().is_none() && !group.has_members()? {
        return stopped();
    }
    let young = || group.first_since(tasks.reachable, old).map_err(|error| error.to_string());
    let outlook = Outlook::of(&first, young);
    let mut summary = Summary::running(&pipeline.name, tasks, &first, outlook);
    let (works, rate) = (summary.state.works(), summary.together.as_ref().and_then(|all| all.rate));
    if let Some(outlook) = summary.backlog.as_mut().filter(|outlook| works && outlook.records > 0) {
        thread::sleep(BETWEEN_SAMPLES);
        // What is known by now is worth telling without a forecast.
        let second = Sample::take(&desk, &group, tasks, clock).ok();
        outlook.forecast = second.and_then(|second| backlog::Forecast::between(&first, &second, rate));
    }
    Ok(summary)
}

#[cfg(test)]
mod tests;
