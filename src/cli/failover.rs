//! Arguments and output of `redrive failover`. The logic is in [`redrive_ops::failover`].

use std::io::{self, Write};
use std::process::ExitCode;

use crate::cli::BadInput;
use crate::cli::args::RequestArgs;
use crate::cli::check::OutputFormat;
use crate::cli::context::json_line;
use crate::cli::pipeline_arg::{PipelineArg, all_by_default};
use crate::runtime::clock::Clock;
use redrive_core::text::count::{agreeing, counted};
use redrive_ops::client::PipelineClient;
use redrive_ops::failover::{
    self, FailoverCounts, FailoverOutcome, FailoverReport, FailoverRequest,
};
use redrive_topology::model::Topology;
use redrive_topology::{duration, timestamp};

/// Continue on a mirror of the Kafka cluster. Stop the mirror and the workers first. Dry run
/// without --yes
#[derive(Debug, clap::Args)]
#[command(mut_arg("pipeline_name", all_by_default))]
pub(super) struct FailoverArgs {
    #[command(flatten)]
    pipeline: PipelineArg,
    /// Only check whether a failover would succeed now, while the mirror runs. Writes nothing. Exit code
    /// 0: it would, 2: it would be refused, or the mirror has stalled
    #[arg(long, conflicts_with = "yes")]
    check: bool,
    /// With --check, how far the mirror may be behind, and how long it may write nothing
    #[arg(long, value_name = "DURATION", default_value = "15m")]
    max_lag: String,
    /// Take source records before this time, such as `1h`, as finished and their results as mirrored
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Continue even if records may be handled again under a new idempotency key
    #[arg(long)]
    accept_new_keys: bool,
    /// State that the mirror keeps the offsets of the source, so that default ids stay the same
    #[arg(long)]
    offsets_preserved: bool,
    /// Catch up with `default-id = "origin"`. You must change that before you switch the producers
    #[arg(long, requires = "offsets_preserved")]
    keep_origin_ids: bool,
    /// How long the mirror must have written nothing
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    quiet_for: String,
    /// State that the MirrorMaker 2 heartbeats on this cluster are those of another mirror
    #[arg(long)]
    ignore_heartbeats: bool,
    /// State that you have stopped the mirror. Without its heartbeats, an idle mirror looks the same
    #[arg(long)]
    mirror_stopped: bool,
    /// Output format; `json` prints one object per line
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
    #[command(flatten)]
    request: RequestArgs,
}

pub(super) fn run(
    args: &FailoverArgs,
    topology: &Topology,
    out: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    #[cfg(feature = "fail-points")]
    crate::cli::arm_fail_points()?;
    let pipelines = args.pipeline.or_all(topology)?;
    let now = Clock::start().now().wall;
    let bad = |flag: &str, cause: &str, hint: &str| BadInput::Flag {
        what: format!("`{flag}` is invalid: {cause}"),
        hint: hint.to_owned(),
    };
    let since = args.since.as_deref().map(|text| {
        timestamp::parse_or_ago(text, now)
            .and_then(|since| (since <= now).then_some(since).ok_or("it is in the future"))
            .map_err(|cause| bad("--since", cause, "pass a duration such as `1h`, or a time"))
    });
    let duration_of = |flag: &str, text: &str| {
        duration::read(text)
            .map_err(|error| bad(flag, error.cause(), "pass a duration such as `10s`"))
    };
    let requester = args.request.yes().then(|| args.request.requester());
    let request = FailoverRequest {
        since: since.transpose()?,
        offsets_preserved: args.offsets_preserved,
        keep_origin_ids: args.keep_origin_ids,
        accept_new_keys: args.accept_new_keys,
        ignore_heartbeats: args.ignore_heartbeats,
        mirror_stopped: args.mirror_stopped,
        is_rehearsal: args.check,
        max_lag: duration_of("--max-lag", &args.max_lag)?,
        quiet_for: duration_of("--quiet-for", &args.quiet_for)?,
        actor: requester.transpose()?.map(|requester| requester.0),
    };
    let mut worst = FailoverOutcome::NotNeeded;
    for pipeline in pipelines {
        let client = PipelineClient::open(topology, pipeline, Clock::start().shared())?;
        let report = failover::run(&client, &request)?;
        if args.output == OutputFormat::Json {
            json_line(out, &report)?;
        } else {
            let unused = [
                request.since.is_none().then_some("--since"),
                pipeline.policy.sources.is_none().then_some("sources"),
                (!pipeline.policy.order.is_guarded()).then_some("versions"),
            ];
            print(&report, &unused, out)?;
        }
        worst = worst.max(report.outcome);
    }
    Ok(ExitCode::from(match worst {
        FailoverOutcome::NotNeeded | FailoverOutcome::Ready | FailoverOutcome::Done => 0,
        FailoverOutcome::DryRun => 1,
        FailoverOutcome::Refused => 2,
    }))
}

/// Leaves out the lines with an `unused` label.
fn print(report: &FailoverReport, unused: &[Option<&str>], out: &mut dyn Write) -> io::Result<()> {
    let words = match report.outcome {
        FailoverOutcome::NotNeeded => "nothing to do: its positions belong to this cluster",
        FailoverOutcome::Ready => "ready: a failover would succeed now",
        FailoverOutcome::Done => "done: start the workers",
        FailoverOutcome::DryRun => "dry run: pass --yes to fail over",
        FailoverOutcome::Refused => "refused: nothing has changed",
    };
    writeln!(out, "{}  {words}", report.pipeline)?;
    for refusal in &report.refusals {
        writeln!(out, "refuse: {refusal}")?;
    }
    for task in &report.tasks {
        let partition = task.partition;
        let at = task.resume_at;
        let end = task.end;
        write!(out, "  task {partition:<8} resumes at offset {at} of {end}")?;
        if let Some(until) = &task.complete_until {
            write!(out, ", is complete until {until}")?;
        }
        if let Some(oldest) = &task.oldest_repeat {
            let count = task.repeats_at_most;
            write!(
                out,
                ", and reads {}, the oldest from {oldest}",
                counted(count, "record")
            )?;
        }
        writeln!(out)?;
    }
    if !report.tasks.is_empty() {
        let counts = &report.counts;
        for (label, text) in repeat_lines(counts).into_iter().chain(state_lines(counts)) {
            if !unused.contains(&Some(label)) {
                writeln!(out, "  {label:<13} {text}")?;
            }
        }
    }
    let notes = [
        ("topics", &report.topic_changes),
        ("warning", &report.warnings),
    ];
    for (label, texts) in notes {
        for text in texts {
            writeln!(out, "{label}: {text}")?;
        }
    }
    Ok(())
}

/// The effects on records that may be handled again.
fn repeat_lines(counts: &FailoverCounts) -> [(&'static str, String); 7] {
    let ids = match (counts.keeps_keys, counts.ids_confirmed) {
        (false, _) => "a repeat can get a new idempotency key".to_owned(),
        (true, 0) => "a repeat should keep its idempotency key, but the mirror has no result to check that with".to_owned(),
        (true, count) => format!("a repeat keeps its idempotency key, as checked for {}", counted(count, "record")),
    };
    let repeats = format!(
        "at most {} handled again, at most {} under a new idempotency key",
        agreeing(counts.repeats_at_most, "record is", "records are"),
        counts.new_keys_at_most
    );
    let copied = agreeing(
        counts.copied_again_at_most.unwrap_or(0),
        "of those is missing in the input topic, and is",
        "of those are missing in the input topic, and are",
    );
    let finished = agreeing(counts.assumed_finished_at_least, "record is", "records are");
    let restarted = agreeing(
        counts.waiting_restarted,
        "retry or held record starts",
        "retries and held records start",
    );
    let dead = agreeing(
        counts.waiting_dead_lettered,
        "becomes a dead letter",
        "become dead letters",
    );
    let decided = agreeing(
        counts.decided_dead_lettered,
        "record becomes a dead letter",
        "records become dead letters",
    );
    let deferred = format!(
        "at most {} looked for in the whole source",
        agreeing(counts.deferred_at_most, "record is", "records are")
    );
    [
        ("ids", ids),
        ("repeats", repeats),
        ("sources", format!("{copied} copied")),
        ("--since", format!("at least {finished} taken as finished")),
        (
            "waiting",
            format!("{restarted} again from the source, {dead}"),
        ),
        ("deferred", deferred),
        (
            "decisions",
            format!("{decided}, because a repeat would undo an edit or a cancel"),
        ),
    ]
}

/// The effects on the stored state.
fn state_lines(counts: &FailoverCounts) -> [(&'static str, String); 5] {
    let versions = format!(
        "{} one; {} lowered or deleted",
        agreeing(counts.versions, "key has", "keys have"),
        agreeing(
            counts.versions_lowered,
            "mirrored one is",
            "mirrored ones are"
        )
    );
    let dead_letters = format!(
        "{} mirrored; {} case, and {} payload",
        agreeing(counts.dead_letters, "is", "are"),
        agreeing(counts.dead_letters_without_case, "lacks its", "lack their"),
        agreeing(counts.payload_references, "may lack its", "may lack their")
    );
    let cases = format!(
        "{} mirrored; {} dead letter",
        agreeing(counts.cases.values().sum::<usize>(), "is", "are"),
        agreeing(
            counts.unresolved_cases_without_dead_letter,
            "unresolved one lacks its",
            "unresolved ones lack their"
        )
    );
    let pauses = format!(
        "{} paused, and {} paused tenants",
        agreeing(counts.paused_tasks, "task stays", "tasks stay"),
        agreeing(counts.tasks_with_paused_tenants, "keeps", "keep")
    );
    let requests = format!(
        "at most {} dropped, unless already applied",
        agreeing(counts.requests_dropped_at_most, "is", "are")
    );
    [
        ("versions", versions),
        ("dead letters", dead_letters),
        ("cases", cases),
        ("pauses", pauses),
        ("requests", requests),
    ]
}
