//! `redrive dlq jobs`, and the report of a job.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;
use clap::Subcommand;

use crate::cli::args::ActorArgs;
use crate::cli::context::{DlqContext, counts, pipeline_name, time};
use crate::cli::dlq::show::print_fields;
use crate::cli::table::{self, row};
use redrive_core::record::replay::ReplayId;
use redrive_ops::dlq::DlqError;
use redrive_ops::dlq::replay::job::{Job, JobCommand, JobState, JobStore};
use redrive_ops::dlq::replay::plan::describe_skip_reason;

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
    Pause(JobControlArgs),
    /// Resume a paused job. Takes effect without --yes
    Resume(JobControlArgs),
    /// Cancel a job permanently. Records already sent are not recalled. Takes effect without --yes
    Cancel(JobControlArgs),
    /// Change a job's rate. Takes effect without --yes
    Rate {
        #[command(flatten)]
        job: JobControlArgs,
        /// New rate, e.g. 20/s or 100/5m
        rate: String,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct JobControlArgs {
    /// Job ID
    id: ReplayId,
    #[command(flatten)]
    who: ActorArgs,
    /// Ignored. Accepted so that a habitual --yes does not fail an urgent command
    #[arg(long = "yes", hide = true)]
    _yes: bool,
}

pub(super) fn run(
    command: &JobsCommand,
    context: &DlqContext,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let (args, job_command) = match command {
        JobsCommand::Ls { limit, .. } => return list(*limit, context, out),
        JobsCommand::Show { id } => {
            let missing = || {
                DlqError::NotFound(format!(
                    "there is no job `{id}`\nhint: {}",
                    context.command("dlq jobs ls", &[])
                ))
            };
            let job = JobStore::new(&context.client)
                .job(id)?
                .ok_or_else(missing)?;
            report(&job, context, out)?;
            return Ok(ExitCode::from(u8::from(
                job.state.has_ended() && !job.is_success(),
            )));
        }
        JobsCommand::Pause(args) => (args, JobCommand::Pause),
        JobsCommand::Resume(args) => (args, JobCommand::Resume),
        JobsCommand::Cancel(args) => (args, JobCommand::Cancel),
        JobsCommand::Rate { job, rate } => (job, JobCommand::Rate(rate.clone())),
    };
    report(
        &JobStore::new(&context.client).control_job(
            &args.id,
            &job_command,
            &args.who.requester()?.0,
        )?,
        context,
        out,
    )?;
    Ok(ExitCode::SUCCESS)
}

fn list(limit: usize, context: &DlqContext, out: &mut dyn Write) -> Result<ExitCode> {
    let jobs = JobStore::new(&context.client).jobs()?;
    let listed = |job: &Job| {
        let state = job.state.as_str().to_owned();
        let ticket = job.ticket.clone().unwrap_or_default();
        let sent = format!("{}/{}", job.sent, job.planned);
        vec![
            job.id.clone(),
            state,
            context.age(job.started),
            job.by.clone(),
            ticket,
            sent,
            counts(&job.results),
        ]
    };
    if context.is_json() {
        jobs.iter()
            .take(limit)
            .try_for_each(|job| context.json_row(out, &job.to_json(&context.client.redactor())))?;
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
        context.next(out, "dlq jobs show", std::slice::from_ref(&newest.id))?;
    } else {
        writeln!(out, "there is no job")?;
        context.next(out, "dlq groups", &[])?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints a job's progress and results.
pub(super) fn report(job: &Job, context: &DlqContext, out: &mut dyn Write) -> io::Result<()> {
    if context.is_json() {
        return context.json_row(out, &job.to_json(&context.client.redactor()));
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
    let filter =
        Some(context.arguments(&job.order.filter).join(" ")).filter(|words| !words.is_empty());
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
                .then(|| format!("from its process {} ago", context.age(job.written))),
        ),
        ("filter", Some(filter.unwrap_or_else(|| "--all".to_owned()))),
        ("rate", (!state.has_ended()).then(|| rate(job.rate))),
        ("sent", Some(format!("{sent} of {planned}"))),
        ("results", Some(counts(&job.results))),
        (
            "in flight",
            Some(job.in_flight())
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
        job.summary()
            .into_iter()
            .map(|line| ("outcome", Some(line))),
    );
    all.extend(job.left_out.iter().map(|(why, count)| {
        (
            "left out",
            Some(format!("{count}: {}", describe_skip_reason(why))),
        )
    }));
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
    let expected = match &job.order.options.expect {
        Some(expect) if is_as_expected => Some(format!("{expect}: met")),
        Some(_) | None => None,
    };
    all.push(("expected", expected));
    print_fields(out, all)?;
    let next = match state {
        JobState::Interrupted => format!("dlq replay --replay-id {id} --yes"),
        JobState::Paused => format!("dlq jobs resume {id}"),
        JobState::Running => format!("dlq jobs show {id}"),
        JobState::Done | JobState::Stopped | JobState::Cancelled => "dlq groups".to_owned(),
    };
    context.next(out, &next, &[])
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
