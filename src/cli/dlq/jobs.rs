//! `redrive dlq jobs`, and the report of a job.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;
use clap::Subcommand;

use crate::cli::args::Who;
use crate::cli::context::{Counter, counts, json_line, pipeline_name, time};
use crate::cli::dlq::show::facts;
use crate::cli::table::{self, row};
use redrive_core::replay::ReplayId;
use redrive_ops::dlq::DlqError;
use redrive_ops::dlq::replay::job::{Job, JobState, Steer};
use redrive_ops::dlq::replay::plan::why_in_words;

#[derive(Debug, Subcommand)]
pub(super) enum JobsCommand {
    /// List replay, edit and resend jobs, newest first
    Ls {
        /// Pipeline name (same as --pipeline)
        #[arg(value_name = "PIPELINE", value_parser = pipeline_name)]
        pipeline_name: Option<String>,
        /// Maximum number of rows
        #[arg(long, value_name = "N", default_value_t = 50)]
        limit: usize,
    },
    /// Show a job's report. Exits with 1 if the job ended with an unexpected result
    Show {
        /// Job ID
        id: ReplayId,
    },
    /// Pause a job. Takes effect without --yes
    Pause(SteerArgs),
    /// Resume a paused job. Takes effect without --yes
    Resume(SteerArgs),
    /// Cancel a job permanently. Records already sent are not recalled. Takes effect without --yes
    Cancel(SteerArgs),
    /// Change a job's rate. Takes effect without --yes
    Rate {
        #[command(flatten)]
        job: SteerArgs,
        /// New rate, e.g. 20/s or 100/5m
        rate: String,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct SteerArgs {
    /// Job ID
    id: ReplayId,
    #[command(flatten)]
    who: Who,
    /// Ignored. Accepted so that a habitual --yes does not fail an urgent command
    #[arg(long = "yes", hide = true)]
    _yes: bool,
}

pub(super) fn run(
    command: &JobsCommand,
    counter: &Counter,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let (args, steer) = match command {
        JobsCommand::Ls { limit, .. } => return list(*limit, counter, out),
        JobsCommand::Show { id } => {
            let missing = || {
                DlqError::NotFound(format!(
                    "there is no job `{id}`\nhint: {}",
                    counter.command("dlq jobs ls", &[])
                ))
            };
            let job = counter.office.job(id)?.ok_or_else(missing)?;
            report(&job, counter, out)?;
            return Ok(ExitCode::from(u8::from(
                job.state.has_ended() && !job.is_success(),
            )));
        }
        JobsCommand::Pause(args) => (args, Steer::Pause),
        JobsCommand::Resume(args) => (args, Steer::Resume),
        JobsCommand::Cancel(args) => (args, Steer::Cancel),
        JobsCommand::Rate { job, rate } => (job, Steer::Rate(rate.clone())),
    };
    report(
        &counter
            .office
            .steer(&args.id, &steer, &args.who.asking()?.0)?,
        counter,
        out,
    )?;
    Ok(ExitCode::SUCCESS)
}

fn list(limit: usize, counter: &Counter, out: &mut dyn Write) -> Result<ExitCode> {
    let jobs = counter.office.jobs()?;
    let listed = |job: &Job| {
        let (state, ticket) = (
            job.state.as_str().to_owned(),
            job.ticket.clone().unwrap_or_default(),
        );
        let sent = format!("{}/{}", job.sent, job.planned);
        vec![
            job.id.clone(),
            state,
            counter.age(job.started),
            job.by.clone(),
            ticket,
            sent,
            counts(&job.results),
        ]
    };
    if counter.is_json() {
        jobs.iter()
            .take(limit)
            .try_for_each(|job| json_line(out, job))?;
    } else if let Some(newest) = jobs.first() {
        let head = row(&["JOB", "STATE", "AGE", "BY", "TICKET", "SENT", "RESULTS"]);
        table::print(
            out,
            [head]
                .into_iter()
                .chain(jobs.iter().take(limit).map(listed)),
        )?;
        if jobs.len() > limit {
            writeln!(out, "{} more", jobs.len() - limit)?;
        }
        counter.next(out, "dlq jobs show", std::slice::from_ref(&newest.id))?;
    } else {
        writeln!(out, "there is no job")?;
        counter.next(out, "dlq groups", &[])?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints a job's progress and results.
pub(super) fn report(job: &Job, counter: &Counter, out: &mut dyn Write) -> io::Result<()> {
    if counter.is_json() {
        return json_line(out, job);
    }
    let Job {
        id,
        by,
        ticket,
        state,
        why,
        planned,
        sent,
        ..
    } = job;
    let ticket = ticket
        .as_ref()
        .map(|ticket| format!(" ({ticket})"))
        .unwrap_or_default();
    let why = why
        .as_ref()
        .map(|why| format!(": {why}"))
        .unwrap_or_default();
    let filter = Some(job.order.filter.words().join(" ")).filter(|words| !words.is_empty());
    let mut all = vec![
        (
            "job",
            Some(format!(
                "{id}, started {} by {by}{ticket}",
                time(job.started)
            )),
        ),
        ("state", Some(format!("{}{why}", state.as_str()))),
        (
            "last heard",
            (!state.has_ended() && job.written > 0)
                .then(|| format!("from its process {} ago", counter.age(job.written))),
        ),
        ("filter", Some(filter.unwrap_or_else(|| "--all".to_owned()))),
        ("rate", (!state.has_ended()).then(|| rate(job.rate))),
        ("sent", Some(format!("{sent} of {planned}"))),
        ("results", Some(counts(&job.results))),
        (
            "in flight",
            Some(job.under_way())
                .filter(|count| *count > 0)
                .map(|count| count.to_string()),
        ),
        (
            "not sent",
            (!job.left.is_empty()).then(|| {
                format!(
                    "{}, in {}",
                    planned.saturating_sub(*sent),
                    job.left.join(" ")
                )
            }),
        ),
    ];
    all.extend(
        job.left_out
            .iter()
            .map(|(why, count)| ("left out", Some(format!("{count}: {}", why_in_words(why))))),
    );
    all.extend(
        job.troubles
            .iter()
            .map(|trouble| ("problem", Some(trouble.clone()))),
    );
    all.extend(
        job.differences
            .iter()
            .map(|difference| ("difference", Some(difference.clone()))),
    );
    let is_as_expected = *state == JobState::Done && job.differences.is_empty();
    all.push((
        "expected",
        job.order
            .options
            .expect
            .as_ref()
            .filter(|_| is_as_expected)
            .map(|expect| format!("{expect}: met")),
    ));
    facts(out, all)?;
    let next = match state {
        JobState::Interrupted => format!("dlq replay --replay-id {id} --yes"),
        JobState::Paused => format!("dlq jobs resume {id}"),
        JobState::Running => format!("dlq jobs show {id}"),
        JobState::Done | JobState::Stopped | JobState::Cancelled => "dlq groups".to_owned(),
    };
    counter.next(out, &next, &[])
}

/// Formats a rate given in records per second.
pub(super) fn rate(rate: Option<f64>) -> String {
    let Some(rate) = rate else {
        return "as fast as they are handled".to_owned();
    };
    let units = [("s", 1.0), ("m", 60.0), ("h", 3_600.0)];
    let (unit, seconds) = units
        .into_iter()
        .find(|(_, seconds)| rate * seconds >= 1.0)
        .unwrap_or(("d", 86_400.0));
    format!(
        "{}/{unit}",
        format!("{:.2}", rate * seconds)
            .trim_end_matches('0')
            .trim_end_matches('.')
    )
}
