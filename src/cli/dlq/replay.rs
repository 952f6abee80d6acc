//! `redrive dlq replay`, `redrive dlq edit` and `redrive resend`: the dry run, and the job with its progress.

use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use crate::cli::args::Who;
use crate::cli::check::Output;
use crate::cli::context::{Counter, counts, pipeline_name};
use crate::cli::dlq::jobs;
use crate::cli::dlq::show::facts;
use crate::cli::file_flag::FileFlag;
use crate::cli::talk;
use redrive_core::replay::ReplayId;
use redrive_core::time::lasting;
use redrive_kafka::ops::control_client::{Actor, PATIENCE};
use redrive_ops::dlq::DlqError;
use redrive_ops::dlq::audit::Action;
use redrive_ops::dlq::filter::Terms;
use redrive_ops::dlq::replay::job::Job;
use redrive_ops::dlq::replay::plan::{Preview, why_in_words};
use redrive_ops::dlq::replay::run::refusal;
use redrive_ops::dlq::replay::{Kind, Options, Order, draw_id};
use redrive_ops::dlq::select::Shelf;
use redrive_topology::model::Topology;

/// What `--yes` must say where versions are forced.
const FORCED: &str = "force-version";

/// What all three take.
#[derive(Debug, clap::Args)]
struct JobArgs {
    #[command(flatten)]
    options: Options,
    /// The name of the job. Where there is one of that name, it goes on where it was
    #[arg(long, value_name = "ID")]
    replay_id: Option<ReplayId>,
    #[command(flatten)]
    who: Who,
    /// Do it; a new job needs --ticket
    #[arg(long, value_name = "WHAT", num_args = 0..=1, require_equals = true, default_missing_value = "it",
        value_parser = ["it", FORCED], hide_possible_values = true)]
    yes: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct ReplayArgs {
    #[command(flatten)]
    pub(super) terms: Terms,
    #[command(flatten)]
    job: JobArgs,
}

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
pub(super) struct EditArgs {
    /// The pipeline, as with --pipeline
    #[arg(value_name = "PIPELINE", value_parser = pipeline_name)]
    pub(super) pipeline_name: Option<String>,
    /// The case, like 'orders/3/17#1'
    case: String,
    /// The file with the corrected value, byte for byte
    #[arg(long, value_name = "FILE")]
    value: PathBuf,
    #[command(flatten)]
    job: JobArgs,
}

/// Send a range of the source through this pipeline again; its offsets and other groups are left alone. A dry run until --yes
/// is given
#[derive(Debug, clap::Args)]
pub(crate) struct ResendArgs {
    /// The pipeline; may be left out where there is one
    pipeline: Option<String>,
    /// The same as the positional argument
    #[arg(
        long = "pipeline",
        value_name = "PIPELINE",
        conflicts_with = "pipeline"
    )]
    pipeline_flag: Option<String>,
    /// TOPIC/PARTITION/FROM-TO, without TO itself
    #[arg(long)]
    origin: Option<String>,
    /// Written then or later: so long ago, like 2h, or a time like '2026-05-01 03:00' (UTC unless it has an offset)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Written before then
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Only those with this key; a binary one as base64:AP8B
    #[arg(long)]
    key: Option<String>,
    /// Only those with a header of this value; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    header: Vec<String>,
    /// How to print
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(flatten)]
    job: JobArgs,
}

pub(super) fn replay(
    args: &ReplayArgs,
    counter: &Counter,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    args.job.carry_out(
        Order {
            filter: counter.terms(&Shelf::Own, &args.terms)?,
            ..Order::default()
        },
        counter,
        out,
    )
}

pub(super) fn edit(args: &EditArgs, counter: &Counter, out: &mut dyn Write) -> Result<ExitCode> {
    let unreadable = |error| {
        DlqError::Input(format!(
            "`{}` cannot be read: {error}",
            args.value.display()
        ))
    };
    let value = Some(std::fs::read(&args.value).map_err(unreadable)?.into());
    let filter = Terms {
        cases: vec![args.case.clone()],
        ..Terms::default()
    };
    let filter = counter.office.with_case_numbers(&Shelf::Own, &filter)?;
    args.job.carry_out(
        Order {
            kind: Kind::Edit,
            filter,
            value,
            ..Order::default()
        },
        counter,
        out,
    )
}

pub(crate) fn resend(
    args: &ResendArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let counter = Counter::open(
        topology,
        (
            args.pipeline.as_deref().or(args.pipeline_flag.as_deref()),
            args.output,
        ),
        file,
    )?;
    let (origin, since, until) = (args.origin.clone(), args.since.clone(), args.until.clone());
    let filter = Terms {
        origin,
        since,
        until,
        key: args.key.clone(),
        header: args.header.clone(),
        ..Terms::default()
    };
    let done = args.job.carry_out(
        Order {
            kind: Kind::Resend,
            filter,
            ..Order::default()
        },
        &counter,
        out,
    );
    counter.warn();
    done
}

impl JobArgs {
    fn carry_out(&self, order: Order, counter: &Counter, out: &mut dyn Write) -> Result<ExitCode> {
        let (office, actor) = (&counter.office, &self.who.asking()?.0);
        let order = Order {
            options: self.options.clone(),
            ..order
        };
        let Some(yes) = &self.yes else {
            return self.dry_run(&order, actor, counter, out);
        };
        let id = self
            .replay_id
            .clone()
            .unwrap_or_else(|| draw_id(order.kind.as_str(), office.now()));
        if order.options.force_version && yes != FORCED {
            let action = Action {
                actor,
                what: format!("{} {id}", order.kind.as_str()),
                filter: order.filter.words(),
            };
            let why = format!(
                "--force-version lets old records overwrite newer state\nhint: --yes={FORCED} says that you know"
            );
            return Err(office.refuse(&action, &why).into());
        }
        let runner = office.begin(&id, &order, actor)?;
        counter.warn();
        let Job { planned, sent, .. } = runner.job();
        talk(format_args!(
            "job {id}: {} to send",
            planned.saturating_sub(*sent)
        ));
        let go_on = counter.command(&format!("dlq replay --replay-id {id} --yes"), &[]);
        let job = runner.run(watcher(counter)?);
        let job = job.with_context(|| {
            format!("job `{id}` has not ended\nhint: nothing is lost or sent twice by `{go_on}`")
        })?;
        jobs::report(&job, counter, out)?;
        Ok(ExitCode::from(u8::from(!job.is_success())))
    }

    fn dry_run(
        &self,
        order: &Order,
        actor: &Actor,
        counter: &Counter,
        out: &mut dyn Write,
    ) -> Result<ExitCode> {
        if let Some(id) = &self.replay_id
            && let Some(job) = counter.office.job(id)?
        {
            if let Some(why) = refusal(id, Some(&job), order, actor) {
                return Err(DlqError::Refused(why).into());
            }
            jobs::report(&job, counter, out)?;
            return Ok(ExitCode::SUCCESS);
        }
        let preview = counter.office.plan(order, &actor.by)?.preview;
        if counter.is_json() {
            counter.json_result(out, &preview)?;
        } else if preview.matched > 0 {
            foretell(&preview, out)?;
            if order.kind == Kind::Resend && !counter.office.pipeline().policy.order.is_guarded() {
                writeln!(
                    out,
                    "there is no guard: every one is handled again, also if it was done"
                )?;
            }
        }
        if let Some(why) = preview.refusal {
            return Err(DlqError::Refused(why).into());
        }
        let ticket = if actor.ticket.is_none() {
            "--ticket TICKET "
        } else {
            ""
        };
        let forced = if order.options.force_version {
            format!("={FORCED}")
        } else {
            String::new()
        };
        counter.until_yes(out, &format!("{ticket}--yes{forced}"))
    }
}

fn foretell(preview: &Preview, out: &mut dyn Write) -> io::Result<()> {
    let Preview {
        matched,
        to_send,
        groups,
        foreseen,
        replayed_before,
        left_out,
        left_out_first,
        destination,
        ..
    } = preview;
    let mut all = vec![
        ("matched", Some(matched.to_string())),
        ("to send", Some(format!("{to_send} to {destination}"))),
    ];
    all.extend(
        groups
            .iter()
            .map(|(name, count)| ("", Some(format!("{count} {name}")))),
    );
    all.push(("would be", (!foreseen.is_empty()).then(|| counts(foreseen))));
    all.push(("replayed before", Some(replayed_before.to_string())));
    for (why, count) in left_out {
        all.push(("left out", Some(format!("{count}: {}", why_in_words(why)))));
        all.extend(
            left_out_first
                .iter()
                .filter(|(_, its)| its == why)
                .map(|(name, _)| ("", Some(name.clone()))),
        );
    }
    let takes = preview
        .seconds
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let takes = takes
        .map(|takes| format!(", so it takes {}", lasting(takes)))
        .unwrap_or_default();
    all.push(("rate", Some(format!("{}{takes}", jobs::rate(preview.rate)))));
    facts(out, all)
}

/// Tells of a job now and then, and has had enough at SIGINT or SIGTERM; the second ends the process at once.
fn watcher(counter: &Counter) -> io::Result<impl FnMut(&Job) -> ControlFlow<()>> {
    let enough = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        flag::register_conditional_shutdown(signal, 1, Arc::clone(&enough))?;
        flag::register(signal, Arc::clone(&enough))?;
    }
    let every = Duration::from_secs(if io::stderr().is_terminal() { 1 } else { 5 });
    let (mut told, mut words) = (counter.office.now(), String::new());
    let mut changed = told;
    Ok(move |job: &Job| {
        let now = counter.office.now();
        if now.since(told) >= every {
            let Job {
                state,
                sent,
                planned,
                results,
                ..
            } = job;
            let line = format!(
                "{}: {sent} of {planned} sent, {} under way; ended: {}",
                state.as_str(),
                job.under_way(),
                counts(results)
            );
            if line != words {
                talk(format_args!("{line}"));
                (words, changed) = (line, now);
            } else if job.under_way() > 0
                && (PATIENCE..PATIENCE + every).contains(&now.since(changed))
            {
                talk(format_args!(
                    "no result comes: they wait in a tier, no worker takes them, or they were deleted; `redrive lag` says which"
                ));
            }
            told = now;
        }
        if enough.load(Ordering::Relaxed) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    })
}
