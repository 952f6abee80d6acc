//! `redrive dlq jobs`, and the report of a job.

use std::fmt::Display;
use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;
use clap::Subcommand;

use crate::cli::args::ActorArgs;
use crate::cli::context::{DlqContext, counts, pipeline_name, time};
use crate::cli::dlq::overtaken::print_ways_on;
use crate::cli::fields::Fields;
use crate::cli::output::{enclosed, failure_if, prefixed};
use crate::cli::table::{self, row};
use redrive_core::record::replay::ReplayId;
use redrive_ops::dlq::replay::job::{Job, JobCommand, JobState, JobStore};
use redrive_ops::dlq::replay::left_out::{OVERTAKEN, describe_skip_reason};
use redrive_ops::error::DlqError;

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
    #[command(allow_missing_positional = true)]
    Show {
        #[command(flatten)]
        job: JobName,
    },
    /// Pause a job. Takes effect without --yes
    Pause(JobControlArgs),
    /// Resume a paused job. Takes effect without --yes
    Resume(JobControlArgs),
    /// Cancel a job permanently. Records already sent are not recalled. Takes effect without --yes
    Cancel(JobControlArgs),
    /// Change a job's rate. Takes effect without --yes
    Rate(RateArgs),
}

#[derive(Debug, clap::Args)]
pub(super) struct JobName {
    /// Pipeline name (same as --pipeline)
    #[arg(value_name = "PIPELINE", value_parser = pipeline_name)]
    pipeline_name: Option<String>,
    /// Job ID
    id: ReplayId,
}

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
pub(super) struct JobControlArgs {
    #[command(flatten)]
    job: JobName,
    #[command(flatten)]
    flags: JobControlFlags,
}

/// Only the last argument but one can be optional in clap, so these are read by their number.
#[derive(Debug, clap::Args)]
#[command(override_usage = "redrive dlq jobs rate [OPTIONS] [PIPELINE] <ID> <RATE>")]
pub(super) struct RateArgs {
    /// Pipeline name (same as --pipeline). Can be omitted
    #[arg(value_name = "PIPELINE")]
    first: Option<String>,
    /// Job ID
    #[arg(value_name = "ID")]
    second: Option<String>,
    /// New rate, e.g. 20/s or 100/5m
    #[arg(value_name = "RATE")]
    third: Option<String>,
    #[command(flatten)]
    flags: JobControlFlags,
}

#[derive(Debug, clap::Args)]
struct JobControlFlags {
    #[command(flatten)]
    who: ActorArgs,
    /// Ignored. Accepted so that a habitual --yes does not fail an urgent command
    #[arg(long = "yes", hide = true)]
    _yes: bool,
}

impl JobsCommand {
    pub(super) fn pipeline_name(&self) -> &[String] {
        match self {
            Self::Ls { pipeline_name, .. } => pipeline_name.as_slice(),
            Self::Show { job }
            | Self::Pause(JobControlArgs { job, .. })
            | Self::Resume(JobControlArgs { job, .. })
            | Self::Cancel(JobControlArgs { job, .. }) => job.pipeline_name.as_slice(),
            Self::Rate(args) if args.third.is_some() => args.first.as_slice(),
            Self::Rate(_) => &[],
        }
    }
}

impl RateArgs {
    fn id_and_rate(&self) -> Result<(ReplayId, String), DlqError> {
        let invalid = |why: &dyn Display| {
            DlqError::Input(format!("{why}\nhint: pass a job ID, and a rate like 20/s"))
        };
        match (&self.first, &self.second, &self.third) {
            (_, Some(id), Some(rate)) | (Some(id), Some(rate), None) => {
                let id = id.parse::<ReplayId>().map_err(|error| invalid(&error))?;
                Ok((id, rate.clone()))
            }
            _ => Err(invalid(&"an argument is missing")),
        }
    }
}

pub(super) fn run(
    command: &JobsCommand,
    context: &DlqContext,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let (id, flags, job_command) = match command {
        JobsCommand::Ls { limit, .. } => return list(*limit, context, out),
        JobsCommand::Show {
            job: JobName { id, .. },
        } => {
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
            return Ok(failure_if(job.state.has_ended() && !job.is_success()));
        }
        JobsCommand::Pause(args) => (args.job.id.clone(), &args.flags, JobCommand::Pause),
        JobsCommand::Resume(args) => (args.job.id.clone(), &args.flags, JobCommand::Resume),
        JobsCommand::Cancel(args) => (args.job.id.clone(), &args.flags, JobCommand::Cancel),
        JobsCommand::Rate(args) => {
            let (id, rate) = args.id_and_rate()?;
            (id, &args.flags, JobCommand::Rate(rate))
        }
    };
    let actor = flags.who.requester()?.0;
    let job = JobStore::new(&context.client).control_job(&id, &job_command, &actor)?;
    report(&job, context, out)?;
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
        table::print_with_head(out, head, jobs.iter().take(limit).map(listed))?;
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
        state,
        planned,
        sent,
        ..
    } = job;
    let mut fields = Fields::default();
    let started = time(job.started);
    let ticket = enclosed(" (", job.ticket.as_ref(), ")");
    fields.add("job", format!("{id}, started {started} by {by}{ticket}"));
    let why = prefixed(": ", job.why.as_ref());
    fields.add("state", format!("{}{why}", state.as_str()));
    if !state.has_ended() && job.written > 0 {
        let age = context.age(job.written);
        fields.add("last heard", format!("from its process {age} ago"));
    }
    let words = job.order.filter.words(&context.client.redactor());
    let filter = Vec::from_iter(words.into_iter().map(String::from)).join(" ");
    fields.add("filter", if filter.is_empty() { "--all" } else { &filter });
    if !state.has_ended() {
        fields.add("rate", rate(job.rate));
    }
    fields.add("sent", format!("{sent} of {planned}"));
    fields.add("results", counts(&job.results));
    if job.in_flight() > 0 {
        fields.add("in flight", job.in_flight());
    }
    if !job.left.is_empty() {
        let unsent = planned.saturating_sub(*sent);
        fields.add("not sent", format!("{unsent}, in {}", job.left.join(" ")));
    }
    fields.add_each("outcome", job.summary());
    // The outcome already counts the overtaken records.
    for (why, count) in job.left_out.iter().filter(|(why, _)| *why != OVERTAKEN) {
        fields.add("left out", left_out(why, count));
    }
    fields.add_each("problem", &job.troubles);
    fields.add_each("difference", &job.differences);
    if let Some(expect) = &job.order.options.expect
        && *state == JobState::Done
        && job.differences.is_empty()
    {
        fields.add("expected", format!("{expect}: met"));
    }
    fields.print(out)?;
    if state.has_ended() && job.overtaken() > 0 {
        print_ways_on(&job.order, context, out)?;
    }
    let next = match state {
        JobState::Interrupted => format!("dlq replay --replay-id {id} --yes"),
        JobState::Paused => format!("dlq jobs resume {id}"),
        JobState::Running => format!("dlq jobs show {id}"),
        JobState::Done | JobState::Stopped | JobState::Cancelled => "dlq groups".to_owned(),
    };
    context.next(out, &next, &[])
}

/// Formats the number of records that are left out for one reason.
pub(super) fn left_out(why: &str, count: impl Display) -> String {
    format!("{count}: {}", describe_skip_reason(why))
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
