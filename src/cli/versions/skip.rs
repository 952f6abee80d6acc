//! `redrive versions skip KEY --to N`: unblocks a key whose missing versions will never arrive.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::process::ExitCode;
use std::slice;

use anyhow::Result;
use bytes::Bytes;
use serde_json::json;

use super::collect::{CollectedKey, KeySelection, StateCollector};
use super::keys::KeyDecoder;
use super::{VersionsCommonArgs, key_format};
use crate::cli::BadInput;
use crate::cli::args::RequestArgs;
use crate::cli::check::OutputFormat;
use crate::cli::file_flag::FileFlag;
use redrive_core::control::Command;
use redrive_core::guard::Version;
use redrive_core::policy::Guard;
use redrive_core::position::Partition;
use redrive_kafka::ops::state_log::StateLog;
use redrive_topology::model::Topology;

/// Mark a key's versions up to N as applied and release the records held behind them. A skipped
/// version that arrives later is stale. Requires `guard = "contiguous"`. Dry run without --yes
#[derive(Debug, clap::Args)]
pub(super) struct SkipArgs {
    /// The order key
    #[arg(value_name = "KEY")]
    key: String,
    /// Last version to skip
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    to: i64,
    /// Source partition, for a key that has no state yet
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
    if !matches!(pipeline.policy.order.guard, Guard::Contiguous(_)) {
        return Err(BadInput::NotCounted {
            name: pipeline.name.clone(),
        }
        .into());
    }
    let (requester, to) = (args.request_args.requester()?, Version(args.to));
    let (log, mut decoder) = (
        StateLog::open(&topology.kafka, pipeline)?,
        KeyDecoder::open(topology, pipeline)?,
    );
    let mut gathered = StateCollector::new(KeySelection::Keys(decoder.resolve(
        slice::from_ref(&args.key),
        common,
        &log,
    )?));
    super::warn_of_open_transactions(topology, pipeline);
    log.read(|logged| gathered.take(logged))?;
    // A plain JSON key without state is taken as typed, for `--partition`.
    let key = if decoder.applies(common) && (decoder.renders() || !gathered.keys.is_empty()) {
        only_key(&gathered, &args.key)?
    } else {
        common.key(&args.key)?
    };
    let partition = task_of(&gathered, &key, args.partition.map(Partition))?;
    let known = gathered.keys.get(&(key.clone(), partition));
    let command = Command::SkipVersions {
        key: Bytes::from(key.clone()),
        to,
    };
    if !args.request_args.yes() {
        let next = format!(
            "redrive versions skip {} --to {to} --pipeline {}{}{}{file} --yes",
            key_format::argument(&key),
            pipeline.name,
            args.partition
                .map(|partition| format!(" --partition {partition}"))
                .unwrap_or_default(),
            requester.flags()
        );
        let asked = SkipPreview {
            partition,
            command,
            by: requester.by(),
            known,
            to,
            next,
        };
        asked.print(common.output, &pipeline.name, out)?;
        return Ok(ExitCode::SUCCESS);
    }
    requester.ask(
        (topology, pipeline),
        file,
        [(partition, command)],
        common.output,
        out,
    )
}

/// The only stored key that decodes to `typed`.
fn only_key(gathered: &StateCollector, typed: &str) -> Result<Vec<u8>, BadInput> {
    let keys: BTreeSet<&Vec<u8>> = gathered.keys.keys().map(|(key, _)| key).collect();
    keys.first().filter(|_| keys.len() == 1).map(|&key| key.clone()).ok_or_else(|| BadInput::WhichTask {
        what: format!("{} stored keys decode to `{typed}`", keys.len()),
        hint: "check the spelling, or pass the key's bytes with --base64; `redrive versions KEY --output json` prints them".to_owned(),
    })
}

/// Finds the task that owns a key.
fn task_of(
    gathered: &StateCollector,
    key: &[u8],
    named: Option<Partition>,
) -> Result<Partition, BadInput> {
    let tasks: Vec<Partition> = gathered
        .keys
        .keys()
        .map(|(_, partition)| *partition)
        .collect();
    let key = key_format::shown(key);
    match (tasks.as_slice(), named) {
        ([only], None) => Ok(*only),
        ([], Some(named)) => Ok(named),
        (several, Some(named)) if several.contains(&named) => Ok(named),
        ([], None) => Err(BadInput::WhichTask {
            what: format!("no state found for key `{key}`"),
            hint: "check the spelling; pass --partition P to skip versions before the key's first record arrives".to_owned(),
        }),
        (several, Some(Partition(named))) => Err(BadInput::WhichTask {
            what: format!("`{key}` is a key of task {}, not of task {named}", join_partitions(several)),
            hint: "leave --partition out".to_owned(),
        }),
        (several, None) => Err(BadInput::WhichTask {
            what: format!("`{key}` is a key of several tasks: {}", join_partitions(several)),
            hint: "choose one with --partition P; `redrive versions verify` explains the problem".to_owned(),
        }),
    }
}

fn join_partitions(partitions: &[Partition]) -> String {
    partitions
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}

/// The request that a dry run describes.
struct SkipPreview<'a> {
    partition: Partition,
    command: Command,
    by: &'a str,
    known: Option<&'a CollectedKey>,
    to: Version,
    next: String,
}

impl SkipPreview<'_> {
    fn print(&self, output: OutputFormat, pipeline: &str, out: &mut dyn Write) -> io::Result<()> {
        let Self {
            partition: Partition(partition),
            command,
            by,
            known,
            to,
            next,
        } = self;
        let applied = known
            .and_then(|of_key| of_key.applied.as_ref())
            .map(|applied| applied.version.0);
        let dropped = known.map_or(0, |of_key| of_key.held.range(..=to.0).count());
        let behind = known.map_or(0, |of_key| of_key.held.len().saturating_sub(dropped));
        match output {
            OutputFormat::Text => {
                writeln!(out, "task {partition}  would send: {command}  (by {by})")?;
                let applied =
                    applied.map_or_else(|| "nothing".to_owned(), |version| version.to_string());
                writeln!(
                    out,
                    "applied so far: {applied}; held up to {to}, to be discarded: {dropped}; held behind it: {behind}"
                )?;
                if known
                    .and_then(|of_key| of_key.applied.as_ref())
                    .is_some_and(|applied| applied.version > *to)
                {
                    return writeln!(
                        out,
                        "next: it would be refused: `--to` is below the applied version"
                    );
                }
                writeln!(out, "next: {next}")
            }
            OutputFormat::Json => {
                let asked = json!({ "partition": partition, "command": command.to_string() });
                let report = json!({
                    "pipeline": pipeline,
                    "by": by,
                    "would_ask": [asked],
                    "applied": applied,
                    "held_and_skipped": dropped,
                    "held_behind": behind,
                });
                writeln!(out, "{report:#}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::Log;
    use super::*;

    fn task(log: &Log, named: Option<i32>) -> Result<Partition, String> {
        let mut gathered = StateCollector::new(KeySelection::Keys(BTreeSet::from([b"k".to_vec()])));
        log.read(|logged| gathered.take(logged));
        task_of(&gathered, b"k", named.map(Partition)).map_err(|error| error.to_string())
    }

    #[test]
    fn the_task_comes_from_the_state_or_else_from_the_partition_flag() {
        let known = || {
            Log::default()
                .applied(3, "k", 4, 1)
                .applied(5, "other", 4, 1)
        };
        assert_eq!(task(&known(), None), Ok(Partition(3)));
        assert_eq!(task(&known(), Some(3)), Ok(Partition(3)));
        let wrong = task(&known(), Some(5)).unwrap_err();
        assert!(wrong.contains("a key of task 3, not of task 5"), "{wrong}");
        assert_eq!(task(&Log::default(), Some(5)), Ok(Partition(5)));
        let unknown = task(&Log::default(), None).unwrap_err();
        assert!(
            unknown.contains("no state found") && unknown.contains("--partition P"),
            "{unknown}"
        );
        let twice = || known().held(4, "k", 9, 1);
        assert!(
            task(&twice(), None)
                .unwrap_err()
                .contains("several tasks: 3, 4")
        );
        assert_eq!(task(&twice(), Some(4)), Ok(Partition(4)));
    }

    #[test]
    fn the_dry_run_shows_the_effect_on_held_records() {
        let log = Log::default()
            .applied(3, "k", 4, 1)
            .held(3, "k", 6, 1)
            .held(3, "k", 8, 1)
            .held(3, "k", 9, 1);
        let mut gathered = StateCollector::new(KeySelection::Keys(BTreeSet::from([b"k".to_vec()])));
        log.read(|logged| gathered.take(logged));
        let command = Command::SkipVersions {
            key: Bytes::from_static(b"k"),
            to: Version(7),
        };
        let known = gathered.keys.get(&(b"k".to_vec(), Partition(3)));
        let next = "redrive …".to_owned();
        let asked = SkipPreview {
            partition: Partition(3),
            command,
            by: "ada",
            known,
            to: Version(7),
            next,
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
