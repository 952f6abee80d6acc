//! `redrive versions skip KEY --to N`: unblocks a key whose missing versions will never arrive.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;
use serde_json::json;

use super::VersionsCommonArgs;
use crate::cli::args::RequestArgs;
use crate::cli::check::OutputFormat;
use crate::cli::file_flag::FileFlag;
use crate::cli::output::{prefixed, print_json};
use redrive_core::record::mask::MASKED;
use redrive_core::record::position::Partition;
use redrive_core::redact::{Redaction, masks_versions};
use redrive_core::state::guard::Version;
use redrive_ops::keys::KeyReader;
use redrive_ops::keys::skip::Skip;
use redrive_topology::model::Topology;

/// Mark a key's versions up to N as applied and release the records held behind them. A skipped
/// version that arrives later is stale. Requires `guard = "contiguous"`. Dry run without --yes
#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
pub(super) struct SkipArgs {
    /// Pipeline name (same as --pipeline)
    #[arg(value_name = "PIPELINE")]
    pub(super) pipeline_name: Option<String>,
    /// The order key
    #[arg(value_name = "KEY")]
    key: String,
    /// Last version to skip
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    to: i64,
    /// Source partition (with `sources`, of the input topic), for a key that has no state yet
    #[arg(long, value_name = "P")]
    partition: Option<i32>,
    #[command(flatten)]
    request_args: RequestArgs,
}

/// Sends the request to the key's task. The exit code is 0 if it was applied.
pub(super) fn run(
    args: &SkipArgs,
    common: &VersionsCommonArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let pipeline = common.pipeline(topology)?;
    let to = Version(args.to);
    let mut reader = KeyReader::open(
        topology,
        pipeline,
        common.source_topic.as_deref(),
        Redaction::Masked,
    )?;
    reader.check_skippable()?;
    let requester = args.request_args.requester()?;
    super::warn_of_open_transactions(topology, pipeline);
    let partition = args.partition.map(Partition);
    let skip = reader.prepare_skip((&args.key, common.encoding()), partition, to)?;
    if !args.request_args.yes() {
        let next = match reader.arguments(&skip.key) {
            Some(key) => format!(
                "redrive versions skip {key} --to {to} --pipeline {}{}{}{file} --yes",
                pipeline.name,
                prefixed(" --partition ", args.partition),
                requester.flags()
            ),
            None => "run the same command with --yes".to_owned(),
        };
        let asked = SkipPreview {
            skip: &skip,
            command: skip.command().describe(&pipeline.policy),
            is_version_masked: masks_versions(&pipeline.policy),
            by: requester.by(),
            next,
        };
        asked.print(common.output, &pipeline.name, out)?;
        return Ok(ExitCode::SUCCESS);
    }
    requester.ask(
        topology,
        pipeline,
        file,
        [(skip.partition, skip.command())],
        common.output,
        out,
    )
}

/// The request that a dry run describes.
struct SkipPreview<'a> {
    skip: &'a Skip,
    command: String,
    is_version_masked: bool,
    by: &'a str,
    next: String,
}

impl SkipPreview<'_> {
    fn print(&self, output: OutputFormat, pipeline: &str, out: &mut dyn Write) -> io::Result<()> {
        let Self {
            skip,
            command,
            by,
            next,
            ..
        } = self;
        let Partition(partition) = skip.partition;
        let to = skip.to;
        let applied = if self.is_version_masked {
            None
        } else {
            skip.applied.map(|applied| applied.0)
        };
        let dropped = skip.held_and_skipped;
        let behind = skip.held_behind;
        match output {
            OutputFormat::Text => {
                writeln!(out, "task {partition}  would send: {command}  (by {by})")?;
                let none = if self.is_version_masked {
                    MASKED
                } else {
                    "nothing"
                };
                let applied =
                    applied.map_or_else(|| none.to_owned(), |version| version.to_string());
                writeln!(
                    out,
                    "applied so far: {applied}; held up to {to}, to be discarded: {dropped}; held behind it: {behind}"
                )?;
                if skip.is_too_low() {
                    return writeln!(
                        out,
                        "next: it would be refused: `--to` is below the applied version"
                    );
                }
                writeln!(out, "next: {next}")
            }
            OutputFormat::Json => {
                let asked = json!({ "partition": partition, "command": command });
                let report = json!({
                    "pipeline": pipeline,
                    "by": by,
                    "would_ask": [asked],
                    "applied": applied,
                    "held_and_skipped": dropped,
                    "held_behind": behind,
                });
                print_json(out, &report)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use redrive_ops::keys::collect::StateCollector;
    use redrive_ops::keys::fixture::Log;

    #[test]
    fn the_dry_run_shows_the_effect_on_held_records() {
        let log = Log::default()
            .applied(3, "k", 4, 1)
            .held(3, "k", 6, 1)
            .held(3, "k", 8, 1)
            .held(3, "k", 9, 1);
        let mut gathered = StateCollector::new(BTreeSet::from([b"k".to_vec()]));
        log.read(|logged| gathered.take(logged));
        let asked = SkipPreview {
            skip: &Skip::of(&gathered, b"k".to_vec(), Partition(3), Version(7)),
            command: "skip-versions `k` to 7".to_owned(),
            is_version_masked: false,
            by: "ada",
            next: "redrive …".to_owned(),
        };
        let printed = |output| {
            let mut out = Vec::new();
            asked.print(output, "payments", &mut out).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(
            printed(OutputFormat::Text),
            "task 3  would send: skip-versions `k` to 7  (by ada)\n\
             applied so far: 4; held up to 7, to be discarded: 1; held behind it: 2\n\
             next: redrive …\n"
        );
        let report: serde_json::Value = serde_json::from_str(&printed(OutputFormat::Json)).unwrap();
        assert_eq!(
            (&report["applied"], &report["held_behind"]),
            (&4.into(), &2.into())
        );
    }
}
