//! `redrive dlq claim`, `release`, `close` and `reopen`.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use serde_json::json;

use crate::cli::args::Asker;
use crate::cli::context::{Counter, counts, json_line};
use crate::cli::table;
use redrive_core::case::{Change, State};
use redrive_ops::dlq::DlqError;
use redrive_ops::dlq::audit::Action;
use redrive_ops::dlq::change::{Followers, QUEUED, Response, Wish, tally};
use redrive_ops::dlq::filter::Terms;
use redrive_ops::dlq::select::Shelf;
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
    asker: Asker,
    #[command(flatten)]
    pub(super) terms: Terms,
}

#[derive(Debug, clap::Args)]
pub(super) struct ClaimArgs {
    /// Duration of the claim. The cases reopen when it expires
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = lease)]
    lease: Duration,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
}

#[derive(Debug, clap::Args)]
pub(super) struct CloseArgs {
    /// Final state: failed, compensated, duplicate, stale, wont-fix or cancelled
    #[arg(long = "as", value_name = "STATE", value_parser = closed)]
    end: State,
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
    #[command(flatten)]
    pub(super) change: ChangeArgs,
}

fn lease(text: &str) -> Result<Duration, &'static str> {
    Some(duration::read(text).map_err(duration::Flaw::cause)?)
        .filter(|lease| lease.as_secs() > 0)
        .ok_or("expected a duration of at least 1s, like 30m or 2d")
}

fn closed(word: &str) -> Result<State, &'static str> {
    let state = word
        .to_ascii_lowercase()
        .parse()
        .ok()
        .filter(|state: &State| state.is_closed());
    state.ok_or("a case is closed as failed, compensated, duplicate, stale, wont-fix or cancelled")
}

pub(super) fn claim(args: &ClaimArgs, counter: &Counter, out: &mut dyn Write) -> Result<ExitCode> {
    plain(&Change::Claim(args.lease), &args.change, counter, out)
}

pub(super) fn close(args: &CloseArgs, counter: &Counter, out: &mut dyn Write) -> Result<ExitCode> {
    let followers = match (args.skip_version, args.keep_blocked) {
        (true, _) => Followers::Released,
        (false, true) => Followers::Blocked,
        (false, false) => Followers::Unsaid,
    };
    change(
        &Change::Close(args.end, args.note.clone()),
        followers,
        &args.change,
        counter,
        out,
    )
}

/// Runs a change that does not close a case.
pub(super) fn plain(
    what: &Change,
    args: &ChangeArgs,
    counter: &Counter,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    change(what, Followers::Unsaid, args, counter, out)
}

fn change(
    what: &Change,
    followers: Followers,
    args: &ChangeArgs,
    counter: &Counter,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let (terms, actor) = (
        &counter.terms(&Shelf::Own, &args.terms)?,
        &args.asker.asking()?.0,
    );
    needs_filter(terms.is_empty() && !args.all)?;
    let wishes = counter
        .office
        .wishes(terms, what, (args.claim_version, followers), actor)?;
    let action = Action {
        actor,
        what: what.word().to_owned(),
        filter: terms.words(),
    };
    ask(
        &action,
        &wishes,
        args.asker.yes(),
        "dlq groups --state any",
        counter,
        out,
    )
}

/// Requires a filter or `--all`, to prevent an accidental bulk change.
pub(in crate::cli) fn needs_filter(is_missing: bool) -> Result<(), DlqError> {
    if is_missing {
        Err(DlqError::Input(
            "no filter given\nhint: pass a filter, or --all".to_owned(),
        ))
    } else {
        Ok(())
    }
}

/// Sends the requests, or prints a dry run without `yes`. `status_command` is the command that shows the
/// current state. The exit code is 0 if all requests were applied.
pub(in crate::cli) fn ask(
    action: &Action<'_>,
    wishes: &[Wish],
    yes: bool,
    status_command: &str,
    counter: &Counter,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    if !yes {
        return if wishes.is_empty() {
            Err(counter.nothing("record", status_command))
        } else {
            print_dry_run(action, wishes, counter, out)
        };
    }
    let responses = counter.office.ask(action, wishes)?;
    let (applied, others): (Vec<&Response>, Vec<_>) =
        responses.iter().partition(|response| response.is_obeyed());
    if counter.is_json() {
        responses
            .iter()
            .try_for_each(|response| json_line(out, response))?;
    } else {
        let to_row = |response: &&Response| {
            vec![
                response.subject.clone(),
                format!("{}: {}", response.result, response.words),
            ]
        };
        table::print(
            out,
            others.iter().chain(&applied).take(MAX_LISTED).map(to_row),
        )?;
        writeln!(out, "{}: {}", action.what, counts(&tally(&responses)))?;
    }
    let queued = others.iter().filter(|response| response.result == QUEUED);
    match queued
        .take(MAX_LISTED)
        .map(|response| response.request.clone())
        .collect::<Vec<_>>()
    {
        ids if ids.is_empty() => counter.next(out, status_command, &[])?,
        ids => counter.next(out, "answer", &ids)?,
    }
    Ok(ExitCode::from(u8::from(!others.is_empty())))
}

fn print_dry_run(
    action: &Action<'_>,
    wishes: &[Wish],
    counter: &Counter,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    if counter.is_json() {
        let line = |wish: &Wish| json!({ "subject": wish.subject, "would_ask": action.what, "obstacle": wish.obstacle, "skips_version": wish.skips() });
        wishes
            .iter()
            .try_for_each(|wish| json_line(out, &line(wish)))?;
        return Ok(ExitCode::SUCCESS);
    }
    let (free, blocked): (Vec<&Wish>, Vec<_>) =
        wishes.iter().partition(|wish| wish.obstacle.is_none());
    let to_row = |wish: &&Wish| {
        let why = wish
            .obstacle
            .as_ref()
            .map(|why| format!("would be refused: it {why}"));
        let skips = wish
            .skips()
            .then(|| "and its version would count as applied".to_owned());
        vec![wish.subject.clone(), why.or(skips).unwrap_or_default()]
    };
    table::print(
        out,
        blocked.iter().chain(&free).take(MAX_LISTED).map(to_row),
    )?;
    let (what, by) = (&action.what, &action.actor.by);
    writeln!(
        out,
        "{what}: {} would be applied, {} refused  (by {by})",
        free.len(),
        blocked.len()
    )?;
    counter.until_yes(out, "--yes")
}
