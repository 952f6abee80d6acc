//! `redrive versions ls --held`: lists keys with held or waiting records, oldest first.

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use serde::Serialize;

use super::collect::{CollectedKey, KeySelection, StateCollector};
use super::keys::KeyDecoder;
use super::show::{clock_of, millis};
use super::{VersionsCommonArgs, key_format};
use crate::cli::check::OutputFormat;
use crate::cli::file_flag::FileFlag;
use crate::cli::{BadInput, pipeline_of};
use redrive_core::policy::{Guard, OrderPolicy};
use redrive_core::position::Partition;
use redrive_core::time::Timestamp;
use redrive_core::time::lasting;
use redrive_kafka::ops::state_log::StateLog;
use redrive_topology::model::Topology;

/// List keys that have records held or waiting in retry tiers, oldest first
#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    /// Pipeline name (same as --pipeline)
    #[arg(value_name = "PIPELINE", conflicts_with = "pipeline")]
    pub(super) pipeline_name: Option<String>,
    /// List keys with held or waiting records (required)
    #[arg(long)]
    held: bool,
    /// Maximum number of keys to list
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
}

/// Prints the list. The exit code is 0 even if it is empty.
pub(super) fn run(
    args: &ListArgs,
    common: &VersionsCommonArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    if !args.held {
        return Err(BadInput::WhichKeys.into());
    }
    // Accept any pipeline: an earlier `order` setting may have held records.
    let pipeline = pipeline_of(topology, common.pipeline.as_deref())?;
    let mut gathered = StateCollector::new(KeySelection::Held);
    super::warn_of_open_transactions(topology, pipeline);
    StateLog::open(&topology.kafka, pipeline)?.read(|logged| gathered.take(logged))?;
    KeyDecoder::open(topology, pipeline)?.add_decoded(&mut gathered);
    let list = HeldKeyList::of(
        &pipeline.name,
        &pipeline.policy.order,
        &gathered,
        args.limit,
    );
    match common.output {
        OutputFormat::Text => list.print_text(file, out)?,
        OutputFormat::Json => {
            serde_json::to_writer_pretty(&mut *out, &list)?;
            writeln!(out)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Debug, Serialize)]
struct HeldKeyList {
    pipeline: String,
    keys: Vec<HeldKeyRow>,
    /// The number of keys omitted because of `--limit`.
    left_off: usize,
}

#[derive(Debug, Serialize)]
struct HeldKeyRow {
    key: String,
    key_base64: String,
    partition: i32,
    held: usize,
    waiting: usize,
    /// When the oldest record began to be held or to wait.
    since: i64,
    /// Upper bound on the processing time until the next gap can time out.
    gap_left_ms: Option<u64>,
}

impl HeldKeyList {
    fn of(pipeline: &str, order: &OrderPolicy, gathered: &StateCollector, limit: usize) -> Self {
        let keys = gathered.keys.iter().filter(|(_, of_key)| of_key.holds());
        let mut keys: Vec<_> = keys
            .map(|(at, of_key)| (of_key.since(), at, of_key))
            .collect();
        keys.sort_unstable_by_key(|(since, at, _)| (*since, *at));
        let counts = matches!(order.guard, Guard::Contiguous(_));
        let line = |(since, (key, partition), of_key): &(
            Option<Timestamp>,
            &(Vec<u8>, Partition),
            &CollectedKey,
        )| {
            let clock = clock_of(&gathered.clocks, *partition);
            let due = of_key
                .held
                .values()
                .map(|held| held.due)
                .min()
                .filter(|_| counts);
            HeldKeyRow {
                key: gathered.shown(key),
                key_base64: key_format::base64(key),
                partition: partition.0,
                held: of_key.held.len(),
                waiting: of_key
                    .blockers
                    .aside
                    .iter()
                    .map(|run| run.size_hint().0)
                    .fold(of_key.blockers.waiting.len(), usize::saturating_add),
                since: since.map_or(0, Timestamp::as_millis),
                gap_left_ms: due.map(|due| millis(due.saturating_sub(clock))),
            }
        };
        Self {
            pipeline: pipeline.to_owned(),
            keys: keys.iter().take(limit).map(line).collect(),
            left_off: keys.len().saturating_sub(limit),
        }
    }

    fn print_text(&self, file: FileFlag<'_>, out: &mut dyn Write) -> io::Result<()> {
        if self.keys.is_empty() && self.left_off == 0 {
            return writeln!(
                out,
                "nothing is held, and no key is blocked by a record in a tier"
            );
        }
        for HeldKeyRow {
            key,
            partition,
            held,
            waiting,
            since,
            gap_left_ms,
            ..
        } in &self.keys
        {
            let since = Timestamp::from_millis(*since).to_rfc3339();
            let gap = gap_left_ms.map(|left| lasting(Duration::from_millis(left)));
            let gap = gap.map(|gap| format!("  gap {gap}")).unwrap_or_default();
            writeln!(
                out,
                "task {partition}  held {held}  waiting {waiting}  since {since}{gap}  `{key}`"
            )?;
        }
        if self.left_off > 0 {
            writeln!(out, "{} more not shown: raise --limit", self.left_off)?;
        }
        writeln!(
            out,
            "next: redrive versions KEY --pipeline {}{file} shows why",
            self.pipeline
        )
    }
}

#[cfg(test)]
mod tests;
