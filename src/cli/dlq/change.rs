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

/// So many are named to people.
const NAMED: usize = 20;

#[derive(Debug, clap::Args)]
pub(super) struct ChangeArgs {
    /// All of them: needed where there is no filter
    #[arg(long)]
    all: bool,
    /// The claim-version that `show` has printed: it is refused where the case has changed since. Default: the one found now
    #[arg(long, value_name = "N")]
    claim_version: Option<u32>,
    #[command(flatten)]
    asker: Asker,
    #[command(flatten)]
    pub(super) terms: Terms,
}

#[derive(Debug, clap::Args)]
pub(super) struct ClaimArgs {
    /// For how long; then they are open again
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = lease)]
    lease: Duration,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
}

#[derive(Debug, clap::Args)]
pub(super) struct CloseArgs {
    /// failed, compensated, duplicate, stale, wont-fix or cancelled
    #[arg(long = "as", value_name = "STATE", value_parser = closed)]
    end: State,
    /// Why, for whoever looks later
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    note: String,
    /// Under `guard = "contiguous"`: count their versions as applied, so that later ones go on
    #[arg(long, conflicts_with = "keep_blocked")]
    skip_version: bool,
    /// Under `guard = "contiguous"`: let later versions go on waiting
    #[arg(long)]
    keep_blocked: bool,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
}

fn lease(text: &str) -> Result<Duration, &'static str> {
    Some(duration::read(text).map_err(duration::Flaw::cause)?)
        .filter(|lease| lease.as_secs() > 0)
        .ok_or("it is no time from 1s, like 30m or 2d")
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

/// A change that ends no case.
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

/// Nothing is done to all by accident.
pub(in crate::cli) fn needs_filter(is_missing: bool) -> Result<(), DlqError> {
    if is_missing {
        Err(DlqError::Input(
            "there is no filter\nhint: name one, or say --all".to_owned(),
        ))
    } else {
        Ok(())
    }
}

/// Asks, or without `yes` says what it would; `look` is the command that shows how things stand. Exit code 0 where all obey.
pub(in crate::cli) fn ask(
    action: &Action<'_>,
    wishes: &[Wish],
    yes: bool,
    look: &str,
    counter: &Counter,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    if !yes {
        return if wishes.is_empty() {
            Err(counter.nothing("record", look))
        } else {
            foretell(action, wishes, counter, out)
        };
    }
    let responses = counter.office.ask(action, wishes)?;
    let (obeyed, others): (Vec<&Response>, Vec<_>) =
        responses.iter().partition(|response| response.is_obeyed());
    if counter.is_json() {
        responses
            .iter()
            .try_for_each(|response| json_line(out, response))?;
    } else {
        let told = |response: &&Response| {
            vec![
                response.subject.clone(),
                format!("{}: {}", response.result, response.words),
            ]
        };
        table::print(out, others.iter().chain(&obeyed).take(NAMED).map(told))?;
        writeln!(out, "{}: {}", action.what, counts(&tally(&responses)))?;
    }
    let queued = others.iter().filter(|response| response.result == QUEUED);
    match queued
        .take(NAMED)
        .map(|response| response.request.clone())
        .collect::<Vec<_>>()
    {
        ids if ids.is_empty() => counter.next(out, look, &[])?,
        ids => counter.next(out, "answer", &ids)?,
    }
    Ok(ExitCode::from(u8::from(!others.is_empty())))
}

fn foretell(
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
    let (free, hindered): (Vec<&Wish>, Vec<_>) =
        wishes.iter().partition(|wish| wish.obstacle.is_none());
    let told = |wish: &&Wish| {
        let why = wish
            .obstacle
            .as_ref()
            .map(|why| format!("would be refused: it {why}"));
        let skips = wish
            .skips()
            .then(|| "and its version would count as applied".to_owned());
        vec![wish.subject.clone(), why.or(skips).unwrap_or_default()]
    };
    table::print(out, hindered.iter().chain(&free).take(NAMED).map(told))?;
    let (what, by) = (&action.what, &action.actor.by);
    writeln!(
        out,
        "{what}: {} would be obeyed, {} refused  (by {by})",
        free.len(),
        hindered.len()
    )?;
    counter.until_yes(out, "--yes")
}
