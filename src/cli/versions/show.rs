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
use crate::cli::table::escape_control;
use redrive_core::redact::{Redaction, Redactor, masks_versions};
use redrive_core::time::{Timestamp, lasting};
use redrive_ops::keys::report::{
    AppliedReport, KeyReport, KeyStop, KeysReport, OriginReport, UnknownKey,
};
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
    )?;
    let keys = reader.resolve(keys, common.encoding())?;
    super::warn_of_open_transactions(topology, pipeline);
    let max_held = match common.output {
        OutputFormat::Text => MAX_HELD_SHOWN,
        OutputFormat::Json => usize::MAX,
    };
    let shown = reader.show(&keys, max_held)?;
    match common.output {
        OutputFormat::Text => print_text(&shown, file, out)?,
        OutputFormat::Json => {
            serde_json::to_writer_pretty(&mut *out, &shown)?;
            writeln!(out)?;
        }
    }
    Ok(if shown.unknown.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(1)
    })
}

fn print_text(report: &KeysReport, file: FileFlag<'_>, out: &mut dyn Write) -> io::Result<()> {
    for key in &report.keys {
        print_key(key, report, file, out)?;
    }
    let forgets = report
        .forget_after
        .as_ref()
        .map(|after| format!("; keys are forgotten after {after}"));
    for UnknownKey {
        key, source_topic, ..
    } in &report.unknown
    {
        writeln!(
            out,
            "`{key}`{}  no state found{}",
            super::of_topic(source_topic.as_deref()),
            forgets.as_deref().unwrap_or_default()
        )?;
    }
    if (report.uses_offsets || report.is_strict) && !report.unknown.is_empty() {
        let setting = if report.is_strict {
            "guard = \"strict\""
        } else {
            "version = \"offset\""
        };
        writeln!(
            out,
            "next: with `{setting}`, only a key with a failed record has state; \
                 `redrive trace --key KEY --pipeline {}{file}` shows the records of any key",
            report.pipeline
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

fn print_key(
    key: &KeyReport,
    report: &KeysReport,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let pipeline = &report.pipeline;
    let topic = super::of_topic(key.source_topic.as_deref());
    writeln!(out, "`{}`{topic}  task {}", key.key, key.partition)?;
    match &key.applied {
        None if report.uses_offsets || report.is_strict => {}
        None => writeln!(out, "  applied  nothing")?,
        Some(AppliedReport {
            version: Some(version),
            first,
            origin,
            at,
            ..
        }) => {
            let count = first
                .map(|first| format!("; its sequence started at {first}"))
                .unwrap_or_default();
            writeln!(
                out,
                "  applied  version {version} at {} by {origin}{count}",
                time(*at)
            )?;
        }
        // The sequence was started by a skip, or by a record that is not applied yet.
        Some(AppliedReport {
            version: None,
            first,
            origin,
            at,
            ..
        }) => {
            let first = first.unwrap_or_default();
            writeln!(
                out,
                "  applied  nothing since its sequence started at {first} at {} by {origin}",
                time(*at)
            )?;
        }
    }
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
    if let Some(until) = key.kept_until.map(Timestamp::from_millis) {
        writeln!(
            out,
            "  kept     until {} at least (`forget-after`)",
            until.to_rfc3339()
        )?;
    }
    let version = |version: Option<i64>| {
        version
            .map(|version| format!("version {version}, "))
            .unwrap_or_default()
    };
    for OriginReport {
        origin,
        version: of,
    } in &key.waiting
    {
        writeln!(out, "  waits    {}{origin}, in a tier", version(*of))?;
    }
    for run in &key.aside {
        writeln!(
            out,
            "  aside    {}, in a tier because the held-record limit was reached",
            hold_reason::format_range(*run)
        )?;
    }
    if let Some(OriginReport {
        origin,
        version: of,
    }) = &key.dead
    {
        writeln!(out, "  dead     {}dead letter {origin}#1", version(*of))?;
    }
    for held in key.held.iter().take(MAX_HELD_SHOWN) {
        let what = held.version.map_or_else(
            || format!("place {}", held.place),
            |version| format!("version {version}"),
        );
        let origin = held.origin.as_deref().unwrap_or_default();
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
    if let Some(more) = key
        .held_count
        .checked_sub(MAX_HELD_SHOWN)
        .filter(|more| *more > 0)
    {
        writeln!(out, "  held     {more} more, which --output json lists")?;
    }
    if let Some(KeyStop { case, .. }) = &key.stop {
        let case = escape_control(&argument(case));
        writeln!(
            out,
            "  next: redrive dlq show {case} --pipeline {pipeline}{file}"
        )?;
    }
    if let Some(to) = key.skip_to {
        let key = &key.argument;
        writeln!(
            out,
            "  next: `redrive versions skip {key} --to {to} --pipeline {pipeline}{file}` would skip the missing versions"
        )?;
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
