//! `redrive dlq show`: one case with its record's history.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;

use crate::cli::context::{DlqContext, pipeline_name, time};
use crate::cli::dlq::list::{DlqSourceArgs, RedactionArgs};
use crate::cli::table;
use redrive_core::record::cdc::PARTIAL_ROW;
use redrive_core::record::headers::PREFIX;
use redrive_core::redact::{BytesView, Redacted, Redaction};
use redrive_core::text::count::counted;
use redrive_ops::dlq::details::{CaseDetails, TimelineEntry};
use redrive_ops::dlq::filter::FilterArgs;
use redrive_ops::dlq::select::CaseReader;
use redrive_ops::dlq::view::DeadLetterView;

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
pub(super) struct ShowArgs {
    /// Pipeline name (same as --pipeline)
    #[arg(value_name = "PIPELINE", value_parser = pipeline_name)]
    pub(super) pipeline_name: Option<String>,
    /// Case ID, e.g. 'orders/3/17#1', or orders/3/17 if that record has only one case
    case: String,
    /// If several cases have this ID: the one whose record has this key
    #[arg(long)]
    key: Option<String>,
    /// If several cases have this ID: the one written at or after this time
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// If several cases have this ID: the one written before this time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    #[command(flatten)]
    pub(super) dlq_source: DlqSourceArgs,
    #[command(flatten)]
    redaction: RedactionArgs,
}

/// A label and its value, if known.
pub(in crate::cli) type Fact = (&'static str, Option<String>);

pub(super) fn run(args: &ShowArgs, context: &DlqContext, out: &mut dyn Write) -> Result<ExitCode> {
    let filter = vec![context.client.redactor().id(&args.case)];
    let redaction = args.redaction.redaction(context, filter)?;
    let choice = FilterArgs {
        key: args.key.clone(),
        since: args.since.clone(),
        until: args.until.clone(),
        ..FilterArgs::default()
    };
    let details = CaseReader::new(&context.client).case_details(
        &args.dlq_source.dlq_source(),
        &args.case,
        &choice,
        redaction,
    )?;
    if context.is_json() {
        context.json_result(out, &details)?;
        return Ok(ExitCode::SUCCESS);
    }
    let CaseDetails {
        case,
        state,
        claim_version,
        allows_edit: _,
        letter,
        applied_version,
        attempted_version,
        held_behind,
        team,
        runbook,
        timeline,
    } = details;
    let own_version = letter.as_ref().and_then(|line| line.version);
    let applied = applied_version.map(|version| format!("; {version} is applied now"));
    let attempted = attempted_version
        .filter(|version| Some(*version) > own_version)
        .map(|version| format!("; {version} was attempted, so older versions are stale"));
    let key_versions: String = applied.into_iter().chain(attempted).collect();
    // JSON keeps the released form, `closed(wont-fix)`.
    let closed = state
        .strip_prefix("closed(")
        .and_then(|rest| rest.split_once(')'));
    let in_words = closed.map_or(state.clone(), |(end, rest)| {
        format!("closed as {end}{rest}")
    });
    let mut all = vec![
        ("case", Some(case.clone())),
        (
            "state",
            Some(format!("{in_words}; claim-version {claim_version}")),
        ),
        (
            "stops",
            held_behind.map(|held| {
                let held = counted(held, "held record");
                format!("its key, with {held}, until it is replayed successfully or closed")
            }),
        ),
        ("owner", team),
        ("runbook", runbook),
    ];
    all.extend(
        letter
            .iter()
            .flat_map(|line| record_fields(line, &key_versions)),
    );
    let is_hidden = letter.as_ref().is_some_and(|line| {
        matches!(
            line.decoded_value.as_ref().or(line.value.as_ref()),
            Some(BytesView::Hidden { .. })
        )
    });
    let hint = if redaction == Redaction::Hidden {
        "--show-values shows the value"
    } else {
        "the value cannot be read, so its masked fields cannot be found; --unmask shows it"
    };
    all.push(("hint", is_hidden.then(|| hint.to_owned())));
    print_fields(out, all)?;
    writeln!(out)?;
    print_timeline(out, &timeline)?;
    let topic = args.dlq_source.foreign();
    let letter = letter.as_ref();
    match (
        topic,
        letter.map(|line| (line.state.as_str(), &line.replay_id)),
    ) {
        (Some(topic), _) => context.next(out, "dlq import-from", &[topic.to_owned()])?,
        (None, _) if state == "evidence-lost" => {
            context.next(out, "dlq close --as failed --note NOTE", &[case])?
        }
        // It fails again unless the earlier dead letters of its key are replayed too.
        (None, Some(("open" | "claimed", _)))
            if letter.is_some_and(|line| line.full_reason() == PARTIAL_ROW) =>
        {
            context.next(out, "dlq replay --key KEY", &[])?
        }
        (None, Some(("open" | "claimed", _))) => context.next(out, "dlq replay", &[case])?,
        (None, Some(("cancelled", _))) => context.next(out, "dlq reopen", &[case])?,
        (None, Some(("failed", Some(_)))) => {
            let origin = case
                .rsplit_once('#')
                .map(|(origin, _)| format!("--origin={origin}"));
            context.next(out, "dlq ls --state any", origin.as_slice())?
        }
        (None, Some((_, Some(replay)))) => {
            context.next(out, "dlq jobs show", std::slice::from_ref(replay))?
        }
        (None, _) => context.next(out, "dlq groups", &[])?,
    }
    Ok(ExitCode::SUCCESS)
}

/// The fields of a record. `key_versions` is appended to its version.
pub(in crate::cli) fn record_fields(line: &DeadLetterView, key_versions: &str) -> Vec<Fact> {
    let text = |text: Option<&Redacted>| text.map(Redacted::to_string);
    let mut facts = vec![
        ("tenant", text(line.tenant.as_ref())),
        ("class", Some(line.class.clone())),
        ("reason", Some(line.full_reason())),
        (
            "detail",
            Some(line.detail.to_string()).filter(|detail| !detail.is_empty()),
        ),
        ("attempts", Some(line.attempts.to_string())),
        (
            "replays",
            (line.replays > 0).then(|| line.replays.to_string()),
        ),
        ("event id", text(line.event_id.as_ref())),
        ("operation id", text(line.operation_id.as_ref())),
        (
            "version",
            line.version
                .map(|version| format!("{version}{key_versions}")),
        ),
        ("schema id", line.schema_id.map(|id| id.to_string())),
        (
            "location",
            Some(format!("{}, since {}", line.place, time(line.at))),
        ),
        (
            "key",
            Some(BytesView::display(
                line.decoded_key.as_ref().or(line.key.as_ref()),
            )),
        ),
        match &line.payload_ref {
            Some(source) => ("value", Some(format!("only in the source, at {source}"))),
            None => (
                "value",
                Some(BytesView::display(
                    line.decoded_value.as_ref().or(line.value.as_ref()),
                )),
            ),
        },
        (
            "not decoded",
            text(line.not_decoded.as_ref().filter(|why| **why != line.detail)),
        ),
    ];
    let foreign = line
        .headers
        .iter()
        .filter(|(name, _)| !name.starts_with(PREFIX));
    facts.extend(foreign.map(|(name, value)| {
        (
            "header",
            Some(format!("{name}: {}", BytesView::display(value.as_ref()))),
        )
    }));
    facts
}

/// Prints the fields that have a value.
pub(in crate::cli) fn print_fields(
    out: &mut dyn Write,
    facts: impl IntoIterator<Item = Fact>,
) -> io::Result<()> {
    table::print(
        out,
        facts
            .into_iter()
            .filter_map(|(name, what)| Some(vec![name.to_owned(), what?])),
    )
}

pub(in crate::cli) fn print_timeline(
    out: &mut dyn Write,
    entries: &[TimelineEntry],
) -> io::Result<()> {
    table::print(
        out,
        entries.iter().map(|entry| {
            let detail = entry
                .detail
                .as_ref()
                .map(|text| format!(": {}", text.as_str()));
            let what = format!("{}{}", entry.what, detail.unwrap_or_default());
            vec![time(entry.at), entry.place.clone(), what]
        }),
    )
}
