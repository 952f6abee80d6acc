//! `redrive versions KEY…`: what is applied of these keys, and what is held behind them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use serde::Serialize;

use super::gather::{AppliedVersion, Gathered, HeldAt, OfKey, Wanted};
use super::keys::KeyDecoder;
use super::{Common, why, words};
use crate::cli::check::Output;
use crate::cli::file_flag::FileFlag;
use redrive_core::guard::Version;
use redrive_core::policy::{Guard, OrderPolicy};
use redrive_core::position::Partition;
use redrive_core::state::{Blocker, DeadPredecessor};
use redrive_core::time::lasting;
use redrive_core::time::{Timestamp, in_words};
use redrive_kafka::ops::state_log::StateLog;
use redrive_topology::model::Topology;

/// So many held records of a key are told in text.
const TOLD: usize = 20;

/// Prints what is known of keys: exit code 1 where nothing is known of one.
pub(super) fn run(
    keys: &[String],
    common: &Common,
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
    let mut gathered = Gathered::new(Wanted::Keys(wanted.clone()));
    super::warn_of_open_transactions(topology, pipeline);
    log.read(|logged| gathered.take(logged))?;
    decoder.add_decoded(&mut gathered);
    let shown = Shown::of(&pipeline.name, &pipeline.policy.order, &wanted, &gathered);
    match common.output {
        Output::Text => shown.in_text(file, out)?,
        Output::Json => {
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

/// What is known of the keys that were asked for.
#[derive(Debug, Serialize)]
struct Shown {
    pipeline: String,
    keys: Vec<ShownKey>,
    unknown: Vec<UnknownKey>,
    #[serde(skip_serializing_if = "Option::is_none")]
    forget_after: Option<String>,
}

/// A key of which nothing is known.
#[derive(Debug, Serialize)]
struct UnknownKey {
    key: String,
    key_base64: String,
}

/// One key in one task.
#[derive(Debug, Serialize)]
struct ShownKey {
    key: String,
    key_base64: String,
    partition: i32,
    applied: Option<ShownApplied>,
    /// From when on it may be forgotten.
    #[serde(skip_serializing_if = "Option::is_none")]
    kept_until: Option<i64>,
    waiting: Vec<ShownOrigin>,
    /// Runs of versions, first and last, that wait in a tier for want of room.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    aside: Vec<(i64, i64)>,
    dead: Option<ShownOrigin>,
    held: Vec<ShownHeld>,
    unreadable: Vec<String>,
    /// What lets it go on without what is missing.
    #[serde(skip)]
    skip: Option<String>,
}

#[derive(Debug, Serialize)]
struct ShownApplied {
    /// `None` where a count has begun and nothing of it is applied.
    version: Option<i64>,
    first: Option<i64>,
    at: i64,
    origin: String,
    #[serde(skip)]
    when: String,
}

#[derive(Debug, Serialize)]
struct ShownOrigin {
    origin: String,
    version: Option<i64>,
}

#[derive(Debug, Serialize)]
struct ShownHeld {
    place: i64,
    version: Option<i64>,
    origin: Option<String>,
    since: i64,
    why: String,
    /// Of processing time, at most: the clock of the task is noted every minute.
    gap_left_ms: Option<u64>,
    #[serde(skip)]
    when: String,
}

impl Shown {
    fn of(
        pipeline: &str,
        order: &OrderPolicy,
        wanted: &BTreeSet<Vec<u8>>,
        gathered: &Gathered,
    ) -> Self {
        let known: BTreeSet<&Vec<u8>> = gathered.keys.keys().map(|(key, _)| key).collect();
        let unknown = wanted.iter().filter(|key| !known.contains(key));
        let unknown = unknown.map(|key| UnknownKey {
            key: words::shown(key),
            key_base64: words::base64(key),
        });
        let keys = gathered.keys.iter();
        let keys = keys.map(|((key, partition), of_key)| {
            ShownKey::of(order, (key, *partition), of_key, gathered)
        });
        Self {
            pipeline: pipeline.to_owned(),
            keys: keys.collect(),
            unknown: unknown.collect(),
            forget_after: order.forget_after.map(in_words),
        }
    }

    fn in_text(&self, file: FileFlag<'_>, out: &mut dyn Write) -> io::Result<()> {
        for key in &self.keys {
            key.in_text(&self.pipeline, file, out)?;
        }
        let forgets = self
            .forget_after
            .as_ref()
            .map(|after| format!("; keys are forgotten after {after}"));
        for UnknownKey { key, .. } in &self.unknown {
            writeln!(
                out,
                "`{key}`  nothing is known of it{}",
                forgets.as_deref().unwrap_or_default()
            )?;
        }
        if !self.unknown.is_empty() {
            writeln!(
                out,
                "next: look at the spelling; --base64 takes keys that are not text, and `redrive versions ls --held \
                 --pipeline {}{file}` lists keys that wait",
                self.pipeline
            )?;
        }
        Ok(())
    }
}

/// What the clock of a task showed when it was noted last.
pub(super) fn clock_of(clocks: &BTreeMap<Partition, Duration>, partition: Partition) -> Duration {
    clocks.get(&partition).copied().unwrap_or_default()
}

impl ShownKey {
    fn of(
        order: &OrderPolicy,
        (key, partition): (&[u8], Partition),
        of_key: &OfKey,
        gathered: &Gathered,
    ) -> Self {
        let clock = clock_of(&gathered.clocks, partition);
        let origin =
            |origin: &redrive_core::position::Origin, version: Option<Version>| ShownOrigin {
                origin: origin.to_string(),
                version: version.map(|version| version.0),
            };
        let waiting = of_key.blockers.waiting.iter();
        let dead = of_key.blockers.dead.as_ref();
        Self {
            key: gathered.shown(key),
            key_base64: words::base64(key),
            partition: partition.0,
            applied: of_key.applied.as_ref().map(ShownApplied::of),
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
                .map(|(place, held)| ShownHeld::of(order, of_key, (*place, held), clock))
                .collect(),
            unreadable: of_key.unreadable.values().cloned().collect(),
            skip: why::skips_to(order, of_key)
                .map(|to| format!("redrive versions skip {} --to {to}", words::argument(key))),
        }
    }

    fn in_text(&self, pipeline: &str, file: FileFlag<'_>, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "`{}`  task {}", self.key, self.partition)?;
        match &self.applied {
            None => writeln!(out, "  applied  nothing")?,
            Some(ShownApplied {
                version: Some(version),
                first,
                origin,
                when,
                ..
            }) => {
                let count = first
                    .map(|first| format!("; its count began with {first}"))
                    .unwrap_or_default();
                writeln!(
                    out,
                    "  applied  version {version} at {when} by {origin}{count}"
                )?;
            }
            // With a record that has no effect yet, or with a skip.
            Some(ShownApplied {
                version: None,
                first,
                origin,
                when,
                ..
            }) => {
                let first = first.unwrap_or_default();
                writeln!(
                    out,
                    "  applied  nothing since its count began with {first} at {when} by {origin}"
                )?;
            }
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
        for ShownOrigin {
            origin,
            version: of,
        } in &self.waiting
        {
            writeln!(out, "  waits    {}{origin}, in a tier", version(*of))?;
        }
        for run in &self.aside {
            writeln!(
                out,
                "  aside    {}, in a tier until there is room behind the key",
                why::run_in_words(*run)
            )?;
        }
        if let Some(ShownOrigin {
            origin,
            version: of,
        }) = &self.dead
        {
            writeln!(out, "  dead     {}dead letter {origin}#1", version(*of))?;
        }
        for held in self.held.iter().take(TOLD) {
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
                Some(0) => writeln!(out, "           its gap may be over")?,
                Some(left) => {
                    let left = lasting(Duration::from_millis(left));
                    writeln!(
                        out,
                        "           its gap is over after at most {left} of processing time"
                    )?;
                }
                None => {}
            }
        }
        if let Some(more) = self.held.len().checked_sub(TOLD).filter(|more| *more > 0) {
            writeln!(out, "  held     {more} more, which --output json lists")?;
        }
        if let Some(skip) = &self.skip {
            writeln!(
                out,
                "  next: `{skip} --pipeline {pipeline}{file}` would let it go on without what is missing"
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

impl ShownApplied {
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

impl ShownHeld {
    fn of(
        order: &OrderPolicy,
        of_key: &OfKey,
        (place, held): (i64, &HeldAt),
        clock: Duration,
    ) -> Self {
        let counts = matches!(order.guard, Guard::Contiguous(_));
        let since: Timestamp = held.since;
        Self {
            place,
            version: counts.then_some(place),
            origin: held.origin.as_ref().map(ToString::to_string),
            since: since.as_millis(),
            why: why::held(order, of_key, place),
            gap_left_ms: counts.then(|| millis(held.due.saturating_sub(clock))),
            when: since.to_rfc3339(),
        }
    }
}

/// A duration in milliseconds.
pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
