//! `redrive versions KEY…`: shows the applied and attempted versions and the held records of keys.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use serde::Serialize;

use super::collect::{AppliedVersion, CollectedKey, HeldRecordInfo, KeySelection, StateCollector};
use super::keys::KeyDecoder;
use super::{VersionsCommonArgs, hold_reason, key_format};
use crate::cli::check::OutputFormat;
use crate::cli::file_flag::FileFlag;
use redrive_core::guard::Version;
use redrive_core::policy::{Guard, OrderPolicy};
use redrive_core::position::Partition;
use redrive_core::state::{Blocker, DeadPredecessor};
use redrive_core::time::lasting;
use redrive_core::time::{Timestamp, format_duration};
use redrive_kafka::ops::state_log::StateLog;
use redrive_topology::model::Topology;

/// Maximum number of held records, and of failed versions, per key in text output.
const MAX_HELD_SHOWN: usize = 20;

/// Prints the state of the keys. The exit code is 1 if any key has no state.
pub(super) fn run(
    keys: &[String],
    common: &VersionsCommonArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let pipeline = common.pipeline(topology)?;
    let (log, mut decoder) = (
        StateLog::open(&topology.kafka, pipeline)?,
        KeyDecoder::open(topology, pipeline)?,
    );
    let wanted = decoder.resolve(keys, common, &log)?;
    let mut gathered = StateCollector::new(KeySelection::Keys(wanted.clone()));
    gathered.uses_offsets = pipeline.policy.order.uses_offsets();
    super::warn_of_open_transactions(topology, pipeline);
    log.read(|logged| gathered.take(logged))?;
    decoder.add_decoded(&mut gathered);
    let shown = KeysReport::of(&pipeline.name, &pipeline.policy.order, &wanted, &gathered);
    match common.output {
        OutputFormat::Text => shown.print_text(file, out)?,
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

/// The state of the requested keys.
#[derive(Debug, Serialize)]
struct KeysReport {
    pipeline: String,
    keys: Vec<KeyReport>,
    unknown: Vec<UnknownKey>,
    #[serde(skip_serializing_if = "Option::is_none")]
    forget_after: Option<String>,
    #[serde(skip)]
    uses_offsets: bool,
}

/// A key without state.
#[derive(Debug, Serialize)]
struct UnknownKey {
    key: String,
    key_base64: String,
}

/// One key in one task.
#[derive(Debug, Serialize)]
struct KeyReport {
    key: String,
    key_base64: String,
    partition: i32,
    applied: Option<AppliedReport>,
    /// A version above the applied one that may have taken effect. Older versions are stale.
    attempted_version: Option<i64>,
    /// With offsets, the versions that have failed and that no later record has replaced.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unresolved: Vec<i64>,
    /// The earliest time at which the key's state can expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    kept_until: Option<i64>,
    waiting: Vec<OriginReport>,
    /// Inclusive ranges of versions that wait in a tier because the held-record limit was reached.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    aside: Vec<(i64, i64)>,
    dead: Option<OriginReport>,
    held: Vec<HeldReport>,
    unreadable: Vec<String>,
    /// The command that skips the missing versions.
    #[serde(skip)]
    skip: Option<String>,
}

#[derive(Debug, Serialize)]
struct AppliedReport {
    /// `None` if the sequence has started but no version is applied yet.
    version: Option<i64>,
    first: Option<i64>,
    at: i64,
    origin: String,
    #[serde(skip)]
    when: String,
}

#[derive(Debug, Serialize)]
struct OriginReport {
    origin: String,
    version: Option<i64>,
}

#[derive(Debug, Serialize)]
struct HeldReport {
    place: i64,
    version: Option<i64>,
    origin: Option<String>,
    since: i64,
    why: String,
    /// Processing time left. An upper bound, since the task's clock is recorded once a minute.
    gap_left_ms: Option<u64>,
    #[serde(skip)]
    when: String,
}

impl KeysReport {
    fn of(
        pipeline: &str,
        order: &OrderPolicy,
        wanted: &BTreeSet<Vec<u8>>,
        gathered: &StateCollector,
    ) -> Self {
        let known: BTreeSet<&Vec<u8>> = gathered.keys.keys().map(|(key, _)| key).collect();
        let unknown = wanted.iter().filter(|key| !known.contains(key));
        let unknown = unknown.map(|key| UnknownKey {
            key: gathered.shown(key),
            key_base64: key_format::base64(key),
        });
        let keys = gathered.keys.iter();
        let keys = keys.map(|((key, partition), of_key)| {
            KeyReport::of(order, (key, *partition), of_key, gathered)
        });
        Self {
            pipeline: pipeline.to_owned(),
            keys: keys.collect(),
            unknown: unknown.collect(),
            forget_after: order.forget_after.map(format_duration),
            uses_offsets: order.uses_offsets(),
        }
    }

    fn print_text(&self, file: FileFlag<'_>, out: &mut dyn Write) -> io::Result<()> {
        for key in &self.keys {
            key.print_text(self, file, out)?;
        }
        let forgets = self
            .forget_after
            .as_ref()
            .map(|after| format!("; keys are forgotten after {after}"));
        for UnknownKey { key, .. } in &self.unknown {
            writeln!(
                out,
                "`{key}`  no state found{}",
                forgets.as_deref().unwrap_or_default()
            )?;
        }
        if self.uses_offsets && !self.unknown.is_empty() {
            writeln!(
                out,
                "next: with `version = \"offset\"`, only a key with a failed record has state; \
                 `redrive trace --key KEY --pipeline {}{file}` shows the records of any key",
                self.pipeline
            )?;
        } else if !self.unknown.is_empty() {
            writeln!(
                out,
                "next: check the spelling; --base64 takes keys that are not text, and `redrive versions ls --held \
                 --pipeline {}{file}` lists keys that wait",
                self.pipeline
            )?;
        }
        Ok(())
    }
}

/// The task's last recorded processing time.
pub(super) fn clock_of(clocks: &BTreeMap<Partition, Duration>, partition: Partition) -> Duration {
    clocks.get(&partition).copied().unwrap_or_default()
}

impl KeyReport {
    fn of(
        order: &OrderPolicy,
        (key, partition): (&[u8], Partition),
        of_key: &CollectedKey,
        gathered: &StateCollector,
    ) -> Self {
        let clock = clock_of(&gathered.clocks, partition);
        let origin =
            |origin: &redrive_core::position::Origin, version: Option<Version>| OriginReport {
                origin: origin.to_string(),
                version: version.map(|version| version.0),
            };
        let applied = of_key.applied.as_ref().map(|applied| applied.version);
        let attempted = of_key
            .attempted
            .filter(|version| matches!(order.guard, Guard::Latest(_)) && Some(*version) > applied);
        let waiting = of_key.blockers.waiting.iter();
        let dead = of_key.blockers.dead.as_ref();
        Self {
            key: gathered.shown(key),
            key_base64: key_format::base64(key),
            partition: partition.0,
            applied: of_key.applied.as_ref().map(AppliedReport::of),
            attempted_version: attempted.map(|version| version.0),
            unresolved: of_key.unresolved.iter().map(|it| it.0).collect(),
            kept_until: of_key
                .applied
                .as_ref()
                .and_then(|applied| Some(applied.at.plus(order.forget_after?).as_millis())),
            waiting: waiting
                .map(
                    |Blocker {
                         origin: of,
                         version,
                     }| origin(of, *version),
                )
                .collect(),
            aside: of_key
                .blockers
                .aside
                .iter()
                .map(|run| (*run.start(), *run.end()))
                .collect(),
            dead: dead.map(
                |DeadPredecessor {
                     origin: of,
                     version,
                     ..
                 }| origin(of, *version),
            ),
            held: of_key
                .held
                .iter()
                .map(|(place, held)| HeldReport::of(order, of_key, (*place, held), clock))
                .collect(),
            unreadable: of_key.unreadable.values().cloned().collect(),
            skip: hold_reason::skips_to(order, of_key).map(|to| {
                format!(
                    "redrive versions skip {} --to {to}",
                    key_format::argument(key)
                )
            }),
        }
    }

    fn print_text(
        &self,
        report: &KeysReport,
        file: FileFlag<'_>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let pipeline = &report.pipeline;
        writeln!(out, "`{}`  task {}", self.key, self.partition)?;
        match &self.applied {
            None if report.uses_offsets => {}
            None => writeln!(out, "  applied  nothing")?,
            Some(AppliedReport {
                version: Some(version),
                first,
                origin,
                when,
                ..
            }) => {
                let count = first
                    .map(|first| format!("; its sequence started at {first}"))
                    .unwrap_or_default();
                writeln!(
                    out,
                    "  applied  version {version} at {when} by {origin}{count}"
                )?;
            }
            // The sequence was started by a skip, or by a record that is not applied yet.
            Some(AppliedReport {
                version: None,
                first,
                origin,
                when,
                ..
            }) => {
                let first = first.unwrap_or_default();
                writeln!(
                    out,
                    "  applied  nothing since its sequence started at {first} at {when} by {origin}"
                )?;
            }
        }
        if let Some(version) = self.attempted_version {
            writeln!(
                out,
                "  attempted  version {version} may have taken effect, so older versions are stale"
            )?;
        }
        for version in self.unresolved.iter().take(MAX_HELD_SHOWN) {
            writeln!(
                out,
                "  failed   version {version}, in a tier or a dead letter"
            )?;
        }
        if let Some(until) = self.kept_until.map(Timestamp::from_millis) {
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
        } in &self.waiting
        {
            writeln!(out, "  waits    {}{origin}, in a tier", version(*of))?;
        }
        for run in &self.aside {
            writeln!(
                out,
                "  aside    {}, in a tier because the held-record limit was reached",
                hold_reason::format_range(*run)
            )?;
        }
        if let Some(OriginReport {
            origin,
            version: of,
        }) = &self.dead
        {
            writeln!(out, "  dead     {}dead letter {origin}#1", version(*of))?;
        }
        for held in self.held.iter().take(MAX_HELD_SHOWN) {
            let what = held.version.map_or_else(
                || format!("place {}", held.place),
                |version| format!("version {version}"),
            );
            let origin = held.origin.as_deref().unwrap_or_default();
            writeln!(
                out,
                "  held     {what} ({origin}) since {}: {}",
                held.when, held.why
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
        if let Some(more) = self
            .held
            .len()
            .checked_sub(MAX_HELD_SHOWN)
            .filter(|more| *more > 0)
        {
            writeln!(out, "  held     {more} more, which --output json lists")?;
        }
        if let Some(skip) = &self.skip {
            writeln!(
                out,
                "  next: `{skip} --pipeline {pipeline}{file}` would skip the missing versions"
            )?;
        }
        for problem in &self.unreadable {
            writeln!(out, "  unreadable  {problem}")?;
        }
        if !self.unreadable.is_empty() {
            writeln!(
                out,
                "  next: redrive versions verify --pipeline {pipeline}{file}"
            )?;
        }
        Ok(())
    }
}

impl AppliedReport {
    fn of(applied: &AppliedVersion) -> Self {
        let AppliedVersion {
            version,
            first,
            at,
            origin,
        } = applied;
        let is_applied = first.is_none_or(|first| *version >= first);
        Self {
            version: is_applied.then_some(version.0),
            first: first.map(|first| first.0),
            at: at.as_millis(),
            origin: origin.to_string(),
            when: at.to_rfc3339(),
        }
    }
}

impl HeldReport {
    fn of(
        order: &OrderPolicy,
        of_key: &CollectedKey,
        (place, held): (i64, &HeldRecordInfo),
        clock: Duration,
    ) -> Self {
        let counts = matches!(order.guard, Guard::Contiguous(_));
        let since: Timestamp = held.since;
        Self {
            place,
            version: counts.then_some(place),
            origin: held.origin.as_ref().map(ToString::to_string),
            since: since.as_millis(),
            why: hold_reason::held(order, of_key, place),
            gap_left_ms: counts.then(|| millis(held.due.saturating_sub(clock))),
            when: since.to_rfc3339(),
        }
    }
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
