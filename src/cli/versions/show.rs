//! `redrive versions KEY…`: shows the applied and attempted versions and the held records of keys.

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;

use super::VersionsCommonArgs;
use crate::cli::BadInput;
use crate::cli::args::UnmaskArgs;
use crate::cli::check::OutputFormat;
use crate::cli::context::{argument, time};
use crate::cli::file_flag::FileFlag;
use crate::cli::output::{enclosed, failure_if, prefixed, print_json};
use crate::cli::table::escape_control;
use crate::runtime::clock::Clock;
use redrive_core::record::mask::MASKED;
use redrive_core::redact::{Redaction, Redactor, masks_versions};
use redrive_core::text::shell::quoted;
use redrive_core::time::lasting;
use redrive_ops::client::PipelineClient;
use redrive_ops::keys::report::{AppliedReport, KeyReport, KeyStop, KeysReport, UnknownKey};
use redrive_ops::keys::{KeyReader, hold_reason};
use redrive_topology::model::Topology;

/// Maximum number of held records, and of failed versions, per key in text output.
const MAX_HELD_SHOWN: usize = 20;

/// Prints the state of the keys. The exit code is 1 if any key has no state.
pub(super) fn run(
    keys: &[String],
    unmask: &UnmaskArgs,
    common: &VersionsCommonArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let pipeline = common.pipeline(topology)?;
    let typed = Redactor::without_record(&pipeline.policy.dead_letters.mask, Redaction::Masked);
    let filter = keys.iter().map(|key| typed.argument("key", key)).collect();
    let redaction = unmask.redaction(topology, pipeline, filter)?;
    // Nearly every line of the report has a version.
    if masks_versions(&pipeline.policy) && !redaction.is_plain() {
        let what = format!(
            "`dead-letter.mask` covers the versions of `{}`",
            pipeline.name
        );
        let hint = "pass --unmask".to_owned();
        return Err(BadInput::Flag { what, hint }.into());
    }
    let mut reader = KeyReader::open(
        topology,
        pipeline,
        common.source_topic.as_deref(),
        redaction,
    )?
    .with_dead_letters(PipelineClient::open(
        topology,
        pipeline,
        Clock::start().shared(),
    )?);
    let keys = reader.resolve(keys, common.encoding())?;
    super::warn_of_open_transactions(topology, pipeline);
    let max_held = match common.output {
        OutputFormat::Text => MAX_HELD_SHOWN,
        OutputFormat::Json => usize::MAX,
    };
    let shown = reader.show(&keys, max_held)?;
    match common.output {
        OutputFormat::Text => print_text(&shown, file, out)?,
        OutputFormat::Json => print_json(out, &shown)?,
    }
    Ok(failure_if(!shown.unknown.is_empty()))
}

fn print_text(report: &KeysReport, file: FileFlag<'_>, out: &mut dyn Write) -> io::Result<()> {
    for key in &report.keys {
        print_key(key, report, file, out)?;
    }
    let forgets = prefixed("; keys are forgotten after ", report.forget_after.as_ref());
    for unknown in &report.unknown {
        let topic = super::of_topic(unknown.source_topic.as_deref());
        writeln!(out, "`{}`{topic}  no state found{forgets}", unknown.key)?;
    }
    if !report.has_applied_versions
        && let Some(unknown) = report.unknown.first()
    {
        writeln!(
            out,
            "next: with this `order`, only a key with a failed record has state; {} shows its records",
            trace_command(unknown, &report.pipeline, file)
        )?;
    } else if !report.unknown.is_empty() {
        writeln!(
            out,
            "next: check the spelling; --base64 takes keys that are not text, and `redrive versions ls --held \
                 --pipeline {}{file}` lists keys that wait",
            report.pipeline
        )?;
    }
    Ok(())
}

fn trace_command(unknown: &UnknownKey, pipeline: &str, file: FileFlag<'_>) -> String {
    let key = match unknown.key.as_str() {
        MASKED => return "`redrive trace` with the same key".to_owned(),
        key if quoted(key) == key => key.to_owned(),
        _ => format!("base64:{}", unknown.key_base64),
    };
    format!("`redrive trace --key={key} --pipeline {pipeline}{file}`")
}

fn print_key(
    key: &KeyReport,
    report: &KeysReport,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let topic = super::of_topic(key.source_topic.as_deref());
    writeln!(out, "`{}`{topic}  task {}", key.key, key.partition)?;
    match &key.applied {
        None if !report.has_applied_versions => {}
        None => writeln!(out, "  applied  nothing")?,
        Some(applied) => writeln!(out, "  applied  {}", describe_applied(applied))?,
    }
    print_state(key, out)?;
    print_held(key, out)?;
    print_next_steps(key, &report.pipeline, file, out)
}

fn describe_applied(applied: &AppliedReport) -> String {
    let origin = &applied.origin;
    let at = time(applied.at);
    match applied.version {
        Some(version) => {
            let start = prefixed("; its sequence started at ", applied.first);
            format!("version {version} at {at} by {origin}{start}")
        }
        // The sequence was started by a skip, or by a record that is not applied yet.
        None => {
            let first = applied.first.unwrap_or_default();
            format!("nothing since its sequence started at {first} at {at} by {origin}")
        }
    }
}

/// Prints what the key has failed at or waits for.
fn print_state(key: &KeyReport, out: &mut dyn Write) -> io::Result<()> {
    if let Some(KeyStop { case, since }) = &key.stop {
        let case = escape_control(case);
        writeln!(out, "  stopped  since {} by case {case}", time(*since))?;
    }
    if let Some(version) = key.attempted_version {
        writeln!(
            out,
            "  attempted  version {version} may have taken effect, so older versions are stale"
        )?;
    }
    for version in key.unresolved.iter().take(MAX_HELD_SHOWN) {
        writeln!(
            out,
            "  failed   version {version}, in a tier or a dead letter"
        )?;
    }
    if let Some(until) = key.kept_until.map(time) {
        writeln!(out, "  kept     until {until} at least (`forget-after`)")?;
    }
    for waiting in &key.waiting {
        let version = enclosed("version ", waiting.version, ", ");
        writeln!(out, "  waits    {version}{}, in a tier", waiting.origin)?;
    }
    for run in &key.aside {
        writeln!(
            out,
            "  aside    {}, in a tier because the held-record limit was reached",
            hold_reason::format_range(*run)
        )?;
    }
    if let Some(dead) = &key.dead {
        let version = enclosed("version ", dead.version, ", ");
        writeln!(out, "  dead     {version}dead letter {}#1", dead.origin)?;
    }
    Ok(())
}

fn print_held(key: &KeyReport, out: &mut dyn Write) -> io::Result<()> {
    for held in key.held.iter().take(MAX_HELD_SHOWN) {
        let what = held.version.map_or_else(
            || format!("place {}", held.place),
            |version| format!("version {version}"),
        );
        let origin = &held.origin;
        writeln!(
            out,
            "  held     {what} ({origin}) since {}: {}",
            time(held.since),
            held.why
        )?;
        match held.gap_left_ms {
            Some(0) => writeln!(out, "           its gap may have timed out")?,
            Some(left) => {
                let left = lasting(Duration::from_millis(left));
                writeln!(
                    out,
                    "           its gap times out after at most {left} of processing time"
                )?;
            }
            None => {}
        }
    }
    let more = key.held_count.saturating_sub(MAX_HELD_SHOWN);
    if more > 0 {
        writeln!(out, "  held     {more} more, which --output json lists")?;
    }
    Ok(())
}

fn print_next_steps(
    key: &KeyReport,
    pipeline: &str,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> io::Result<()> {
    if let Some(KeyStop { case, .. }) = &key.stop {
        let case = escape_control(&argument(case));
        writeln!(
            out,
            "  next: redrive dlq show {case} --pipeline {pipeline}{file}"
        )?;
    }
    if let Some(to) = key.skip_to {
        let flags = format!("--to {to} --pipeline {pipeline}{file}");
        let command = match &key.argument {
            Some(key) => format!("`redrive versions skip {key} {flags}`"),
            None => format!("`redrive versions skip` with the same key and `{flags}`"),
        };
        writeln!(out, "  next: {command} would skip the missing versions")?;
    }
    for problem in &key.unreadable {
        writeln!(out, "  unreadable  {problem}")?;
    }
    if !key.unreadable.is_empty() {
        writeln!(
            out,
            "  next: redrive versions verify --pipeline {pipeline}{file}"
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
