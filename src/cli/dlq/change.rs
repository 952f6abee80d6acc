//! `redrive dlq claim`, `release`, `close` and `reopen`.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;

use anyhow::Result;
use serde_json::json;

use crate::cli::args::RequestArgs;
use crate::cli::context::{DlqContext, counts, json_line};
use crate::cli::output::failure_if;
use crate::cli::{print_stderr, table};
use redrive_core::operator::control::RequestStatus;
use redrive_core::text::count::counted;
use redrive_ops::audit::AuditAction;
use redrive_ops::dlq::change::{
    CaseChange, CaseSelection, ClosedState, DEFAULT_LEASE, InvalidChange, prepare_changes,
};
use redrive_ops::dlq::filter::FilterArgs;
use redrive_ops::dlq::select::DlqSource;
use redrive_ops::error::DlqError;
use redrive_ops::request::{
    self, BacklogFate, BatchSequence, PrepareError, PreparedRequest, ReleasedKeys, RequestOutcome,
    RequestPreview, tally,
};
use redrive_telemetry::meter::Meter;
use redrive_topology::duration;

/// Maximum number of records listed in text output.
const MAX_LISTED: usize = 20;

#[derive(Debug, clap::Args)]
pub(super) struct ChangeArgs {
    /// Select everything. Required if no filter is given
    #[arg(long)]
    all: bool,
    /// Refuse the change if the case has changed since `show` printed this claim-version. Default:
    /// the current one
    #[arg(long, value_name = "N")]
    claim_version: Option<u32>,
    #[command(flatten)]
    request_args: RequestArgs,
    #[command(flatten)]
    pub(super) terms: FilterArgs,
}

#[derive(Debug, clap::Args)]
pub(super) struct ClaimArgs {
    /// Duration of the claim. The cases reopen when it expires
    #[arg(long, value_name = "TIME", default_value = DEFAULT_LEASE, value_parser = claim_for)]
    lease: CaseChange,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
}

#[derive(Debug, clap::Args)]
pub(super) struct CloseArgs {
    /// Final state: failed, compensated, duplicate, stale, wont-fix or cancelled
    #[arg(long = "as", value_name = "STATE", value_parser = closed)]
    end: ClosedState,
    /// Reason for closing, stored with the case
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    note: String,
    /// With `guard = "contiguous"`: mark the cases' versions as applied, which releases later
    /// versions
    #[arg(long, conflicts_with = "keep_blocked")]
    skip_version: bool,
    /// With `guard = "contiguous"`: keep later versions blocked
    #[arg(long)]
    keep_blocked: bool,
    /// With `order = "strict"`: also turn the records that wait behind the cases into dead letters,
    /// without calls
    #[arg(long)]
    dead_letter_backlog: bool,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
}

/// Requests that are prepared and sent one batch at a time.
pub(in crate::cli) struct Batches<'a> {
    /// The number of requests, including version skips.
    pub(in crate::cli) total: usize,
    pub(in crate::cli) batch_size: usize,
    pub(in crate::cli) requests: &'a mut dyn Iterator<Item = PreparedRequest>,
}

fn claim_for(lease: &str) -> Result<CaseChange, &'static str> {
    CaseChange::claim(duration::read(lease).map_err(duration::DurationError::cause)?)
        .map_err(describe)
}

fn closed(word: &str) -> Result<ClosedState, &'static str> {
    ClosedState::parse(word).map_err(describe)
}

const fn describe(error: InvalidChange) -> &'static str {
    match error {
        InvalidChange::LeaseUnderOneSecond => "expected a duration of at least 1s, like 30m or 2d",
        InvalidChange::NotAClosedState => {
            "a case is closed as failed, compensated, duplicate, stale, wont-fix or cancelled"
        }
        InvalidChange::BlankNote => "--note is blank: say why the cases are closed",
        InvalidChange::SkipAndKeepBlocked => "--skip-version cannot be used with --keep-blocked",
    }
}

pub(super) fn claim(
    args: &ClaimArgs,
    context: &DlqContext,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    run(&args.lease, &args.change, context, out)
}

pub(super) fn close(
    args: &CloseArgs,
    context: &DlqContext,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let change = CaseChange::close(args.end, &args.note, args.skip_version, args.keep_blocked)
        .map_err(|error| DlqError::Input(describe(error).to_owned()))?
        .with_backlog(BacklogFate::of_option(args.dead_letter_backlog));
    run(&change, &args.change, context, out)
}

pub(super) fn run(
    what: &CaseChange,
    args: &ChangeArgs,
    context: &DlqContext,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let terms = &context.terms(&DlqSource::Own, &args.terms)?;
    let actor = &args.request_args.requester()?.0;
    let selection = CaseSelection {
        terms,
        all: args.all,
        claim_version: args.claim_version,
    };
    let changes =
        prepare_changes(&context.client, what, &selection, actor).map_err(not_prepared)?;
    let action = AuditAction {
        actor,
        what: what.word().to_owned(),
        filter: terms.words(&context.client.redactor()),
    };
    let requests = Batches {
        total: changes.request_count(),
        // Version skips are sorted within a batch, so all requests are in one.
        batch_size: usize::MAX,
        requests: &mut changes.into_requests(),
    };
    ask(
        &action,
        requests,
        args.request_args.yes(),
        "dlq groups --state any",
        context,
        out,
    )
}

pub(in crate::cli) fn not_prepared(error: PrepareError) -> DlqError {
    match error {
        PrepareError::NoFilter => {
            DlqError::Input("no filter given\nhint: pass a filter, or --all".to_owned())
        }
        PrepareError::Failed(error) => error,
    }
}

/// Sends the requests, or prints a dry run without `yes`. `status_command` is the command that shows the
/// current state. The exit code is 0 if all requests were applied.
pub(in crate::cli) fn ask(
    action: &AuditAction<'_>,
    Batches {
        total,
        batch_size,
        requests,
    }: Batches<'_>,
    yes: bool,
    status_command: &str,
    context: &DlqContext,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    if !yes {
        return if total == 0 {
            Err(context.nothing("record", status_command))
        } else {
            print_dry_run(action, requests, context, out)
        };
    }
    let meter = Meter::start(total, "responses");
    let client = &context.client;
    let mut results = BTreeMap::<&str, u64>::new();
    let mut listed = Vec::new();
    let mut queued = Vec::new();
    let mut sequence = BatchSequence::default();
    let mut requests = requests.peekable();
    // An empty batch is refused, and that is audited.
    loop {
        let batch = Vec::from_iter(requests.by_ref().take(batch_size));
        let responses = sequence.send(&batch, || {
            request::send(client, action, &batch, |count| meter.add(count))
        })?;
        if context.is_json() {
            for response in &responses {
                json_line(out, response)?;
            }
        }
        for (result, count) in tally(&responses) {
            *results.entry(result).or_default() += count;
        }
        let ids = responses.iter().filter(|response| response.is_queued());
        queued.extend(
            ids.take(MAX_LISTED - queued.len())
                .map(|response| response.request.clone()),
        );
        listed.extend(responses);
        listed.sort_by_key(RequestOutcome::is_applied);
        listed.truncate(MAX_LISTED);
        if requests.peek().is_none() {
            break;
        }
    }
    if !context.is_json() {
        let to_row = |response: &RequestOutcome| {
            vec![
                response.subject.clone(),
                format!(
                    "{}: {}",
                    in_words(&response.result.to_string()),
                    response.words
                ),
            ]
        };
        table::print(out, listed.iter().map(to_row))?;
        let results = results
            .iter()
            .map(|(result, count)| (in_words(result), count));
        writeln!(out, "{}: {}", action.what, counts(results))?;
    }
    if let Some(first) = sequence.first_unsent() {
        print_stderr(format_args!("some requests were not sent: {}", first.words));
    }
    if queued.is_empty() {
        context.next(out, status_command, &[])?;
    } else {
        context.next(out, "answer", &queued)?;
    }
    let is_applied = listed.iter().all(RequestOutcome::is_applied);
    Ok(failure_if(!is_applied))
}

/// JSON keeps the released name of the result.
fn in_words(result: &str) -> &str {
    if result == RequestStatus::Obeyed.as_str() {
        "applied"
    } else {
        result
    }
}

fn print_dry_run(
    action: &AuditAction<'_>,
    requests: &mut dyn Iterator<Item = PreparedRequest>,
    context: &DlqContext,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    if context.is_json() {
        let line = |request: &PreparedRequest| {
            let keys = ReleasedKeys::of(request.releases.into_iter());
            let [releases, backlog] = request.backlog_fate().split(keys);
            json!({
                "subject": request.subject,
                "would_ask": action.what,
                "obstacle": request.obstacle,
                "skips_version": request.skips(),
                "maybe_overtaken": request.is_maybe_overtaken,
                "releases": releases,
                "backlog": backlog,
            })
        };
        for request in requests {
            json_line(out, &line(&request))?;
        }
        return Ok(ExitCode::SUCCESS);
    }
    let RequestPreview {
        listed,
        matched,
        refused,
        released,
        fate,
    } = RequestPreview::of(requests, MAX_LISTED);
    let to_row = |request: &PreparedRequest| {
        let why = request
            .obstacle
            .as_ref()
            .map(|why| format!("would be refused: it {why}"));
        let skips = request
            .skips()
            .then(|| "and its version would count as applied".to_owned());
        let releases = request.releases.map(|held| {
            let records = counted(held, "held record");
            match fate {
                BacklogFate::Handled => format!("would release its key, with {records}"),
                BacklogFate::DeadLetters => {
                    format!("would release its key, and dead-letter {records}")
                }
            }
        });
        let doubt = request
            .is_maybe_overtaken
            .then(|| request::MAYBE_OVERTAKEN.to_owned());
        let effect = why.or(doubt).or(skips).or(releases);
        vec![request.subject.clone(), effect.unwrap_or_default()]
    };
    table::print(out, listed.iter().map(to_row))?;
    let what = &action.what;
    let by = &action.actor.by;
    writeln!(
        out,
        "{what}: {} would be applied, {refused} refused  (by {by})",
        matched - refused
    )?;
    if let Some(ReleasedKeys { keys, records }) = released {
        let then = match fate {
            BacklogFate::Handled => "follow",
            BacklogFate::DeadLetters => "be dead-lettered without calls",
        };
        writeln!(
            out,
            "{} would be released, and {} would {then}",
            counted(keys, "key"),
            counted(records, "held record")
        )?;
    }
    context.finish_dry_run(out, "--yes")
}
