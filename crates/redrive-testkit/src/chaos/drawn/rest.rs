//! Waits for a round to come to rest, and then checks `redrive lag`, `redrive trace` and
//! replays of overtaken cases.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use redrive_core::config::policy::OrderKey;
use redrive_core::config::tenant::Tenant;
use serde_json::Value;
use tokio::time::Instant;

use super::journal::{Journal, number_in};
use super::operator::Cli;
use super::reports::{self, Allowed, Fate, Known, Mismatches};
use super::{Drawn, Workload};
use crate::chaos::stage::RoundPipeline;
use crate::found::{self, FetchedRecord, Isolation, TopicReader};

/// A pipeline that is not at rest is stalled after this long without a new fate.
const STALLED: Duration = Duration::from_secs(60);
/// The time for the last retries to be deferred, and for the last commits and heartbeats.
const REPORTED_WITHIN: Duration = Duration::from_secs(20);
/// How many of a key's records a search shows.
const SHOWN: usize = 20;

/// The check of a round's reports.
pub(in crate::chaos) struct Rest<'a> {
    stage: &'a RoundPipeline,
    journal: &'a Journal,
    workload: Workload,
    allowed: Allowed,
    has_default_order: bool,
    cli: Cli,
    reader: TopicReader,
    /// Gets the last output of each command.
    folder: PathBuf,
}

impl<'a> Rest<'a> {
    pub(in crate::chaos) fn new(
        drawn: &Drawn,
        stage: &'a RoundPipeline,
        journal: &'a Journal,
        redrive: &Path,
        folder: &Path,
    ) -> Result<Self> {
        let policy = drawn.policy();
        // Only a partition's key has more records than a search shows. One of those that it leaves
        // out could have the same content id.
        let may_share_ids = policy.identity.event_id.is_some()
            || policy.default_id.is_content() && policy.order.key == OrderKey::Partition;
        Ok(Self {
            stage,
            journal,
            workload: drawn.workload(),
            allowed: Allowed {
                held: policy.order.holds(),
                in_tiers: policy.order.gap_timeout().is_some(),
                unknown_success: policy.order.is_guarded() && may_share_ids,
            },
            has_default_order: drawn.has_default_order(),
            cli: Cli::of(redrive, stage),
            reader: TopicReader::new(found::client(&stage.bootstrap), Isolation::Committed)?,
            folder: folder.to_owned(),
        })
    }

    /// Returns the mismatches and a summary, or an error if the pipeline does not come to rest.
    /// `when` names the check, and `tick` is called while it waits.
    pub(in crate::chaos) fn check(
        &mut self,
        when: &str,
        (sent, paused): (usize, Option<&Tenant>),
        mut tick: impl FnMut() -> Result<()>,
    ) -> Result<(Mismatches, String)> {
        let mut fewest_open = usize::MAX;
        let mut since = Instant::now();
        loop {
            tick()?;
            // The reader can report the outage of a node afterwards.
            let records = self.records(sent, paused);
            let open = records
                .iter()
                .flatten()
                .filter(|record| record.committed.is_none());
            if records.is_ok() && open.clone().count() < fewest_open {
                fewest_open = open.count();
                since = Instant::now();
            }
            let records = match records.and_then(at_rest) {
                Ok(records) => records,
                Err(error) if since.elapsed() > STALLED => {
                    self.json(when, &["lag"])?;
                    return Err(error.context(format!("no rest in the {when}")));
                }
                Err(_) => {
                    thread::sleep(Duration::from_millis(200));
                    continue;
                }
            };
            let is_last_try = since.elapsed() > REPORTED_WITHIN;
            let lag = self.json(when, &["lag"])?;
            let lag = lag
                .first()
                .and_then(|report| report.pointer("/pipelines/0"));
            let lag = reports::lag(lag.unwrap_or(&Value::Null), &records, self.allowed);
            if !lag.is_empty() && !is_last_try {
                continue;
            }
            let (trace, traced) = self.trace(when, &records)?;
            let mut found = Mismatches { lag, trace };
            // A record that waits for no paused tenant can still have ended meanwhile.
            if found.is_empty() || is_last_try && self.records(sent, paused)? == records {
                let waits = paused.is_none() || fewest_open > 0;
                ensure!(waits, "the paused tenant has no record in the {when}");
                for line in found.lag.iter_mut().chain(&mut found.trace) {
                    *line = format!("in the {when}, {line}");
                }
                let summary = format!("{fewest_open} records without a fate, {traced} traced");
                return Ok((found, format!("at rest in the {when}: {summary}")));
            }
            ensure!(since.elapsed() < STALLED, "calls go on in the {when}");
        }
    }

    /// Returns what is wrong with replays at the end of a round. A replay of the overtaken cases must
    /// send nothing, which the ledger checks too.
    pub(in crate::chaos) fn check_replays(&mut self, sent: usize) -> Result<Vec<String>> {
        if !self.has_default_order {
            return Ok(Vec::new());
        }
        let records = self.records(sent, None)?;
        let replay = [
            "dlq", "replay", "--by", "chaos", "--ticket", "CHAOS", "--all",
        ];
        let previews = self.json("end", &replay)?;
        let preview = previews.first().unwrap_or(&Value::Null);
        let mut found = reports::replay(preview, &records);
        if preview.pointer("/left_out/overtaken").is_some() {
            let only_overtaken = ["--overtaken", "--yes", "--pipeline", &self.cli.pipeline];
            let output = self.cli.run(&[&replay[..], &only_overtaken].concat())?;
            if output.status.success() {
                found.push(format!(
                    "a replay of overtaken cases has succeeded: {output:?}"
                ));
            }
        }
        Ok(found)
    }

    /// The source records by partition and offset.
    fn records(&mut self, sent: usize, paused: Option<&Tenant>) -> Result<Vec<Known>> {
        let number = |record: &FetchedRecord| record.value.as_deref().and_then(number_in);
        let mut fates = BTreeMap::new();
        let stale = self.stage.stale.as_deref();
        for (topic, fate) in [
            (self.stage.output()?, Fate::Output),
            (self.stage.dead_letters(), Fate::DeadLetter),
        ]
        .into_iter()
        .chain(stale.map(|topic| (topic, Fate::Stale)))
        {
            fates.extend(
                self.reader
                    .catch_up(topic)?
                    .map(|record| (number(record), fate)),
            );
        }
        // Read after the fates, so that it has the answer behind each of them.
        let answers = self.journal.read();
        let source = self.stage.source();
        let known = |record: &FetchedRecord| {
            let number = number(record)?;
            let mut origin = format!("{source}/{}/{}", record.partition, record.offset);
            let mut key = self.workload.key(number);
            if self.stage.pipeline.policy.sources.is_some() {
                // The ledger checks these headers against the source topics.
                let [topic, partition, offset] = ["topic", "partition", "offset"]
                    .map(|part| record.text(&format!("redrive-origin-{part}")));
                origin = format!("{topic}/{partition}/{offset}");
                key = format!("{topic}/{key}");
            }
            Some(Known {
                origin,
                key,
                is_paused: paused
                    .is_some_and(|tenant| tenant.as_str() == self.workload.tenant(number)),
                answers: answers.get(&number).copied().unwrap_or_default(),
                committed: fates.get(&Some(number)).copied(),
            })
        };
        let records: Vec<_> = self.reader.catch_up(source)?.filter_map(known).collect();
        let read = records.len();
        ensure!(read == sent, "the source has {read} of {sent} records");
        Ok(records)
    }

    /// Searches for one key of each kind of record. Returns the mismatches, and how many records
    /// were compared.
    fn trace(&self, when: &str, records: &[Known]) -> Result<(Vec<String>, usize)> {
        let kind = |record: &Known| match record.fate() {
            None => (None, record.answers.failures > 0, record.is_paused),
            Some(Fate::Output) => (record.fate(), record.answers.failures > 0, false),
            Some(Fate::DeadLetter | Fate::Stale) => (record.fate(), false, false),
        };
        let by_kind: BTreeMap<_, _> = records
            .iter()
            .map(|record| (kind(record), &record.key))
            .collect();
        let mut found = Vec::new();
        let mut traced = 0;
        let limit = SHOWN.to_string();
        let searches = thread::scope(|scope| {
            let keys: BTreeSet<_> = by_kind.into_values().collect();
            let cli = &self.cli;
            let folder = &self.folder;
            let limit = &limit;
            let start = |key| {
                let mut arguments = vec!["trace", "--limit", limit];
                match String::as_str(key).split_once('/') {
                    Some((topic, key)) => arguments.extend(["--source-topic", topic, "--key", key]),
                    None => arguments.extend(["--key", String::as_str(key)]),
                }
                (
                    key,
                    scope.spawn(move || json(cli, folder, when, &arguments)),
                )
            };
            let threads: Vec<_> = keys.into_iter().map(start).collect();
            let ended = threads
                .into_iter()
                .map(|(key, thread)| (key, thread.join()));
            ended.collect::<Vec<_>>()
        });
        for (key, lines) in searches {
            let lines = lines.map_err(|_| anyhow!("the thread of a search panicked"))??;
            let newest = records.iter().rev().filter(|record| record.key == *key);
            let newest: Vec<_> = newest.take(SHOWN).collect();
            found.extend(reports::trace(&lines, &newest, self.allowed));
            traced += newest.len();
        }
        Ok((found, traced))
    }

    fn json(&self, when: &str, arguments: &[&str]) -> Result<Vec<Value>> {
        json(&self.cli, &self.folder, when, arguments)
    }
}

/// Runs a command, and keeps its output. The exit code says nothing that the JSON does not.
fn json(cli: &Cli, folder: &Path, when: &str, arguments: &[&str]) -> Result<Vec<Value>> {
    let output = cli.run(&[arguments, &[&cli.pipeline, "--output", "json"]].concat())?;
    let file = format!("{when}-{}.log", arguments.last().unwrap_or(&""));
    std::fs::write(
        folder.join(file),
        [&*output.stdout, &output.stderr].concat(),
    )
    .context("keeping a report")?;
    let values = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let values: Result<_, _> = values.collect();
    values.with_context(|| format!("reading the JSON of `{}`", arguments.join(" ")))
}

/// Fails if a key has a record without a fate, and none of the paused tenant that could hold it up.
fn at_rest(records: Vec<Known>) -> Result<Vec<Known>> {
    let open = || records.iter().filter(|record| record.committed.is_none());
    let stopped: BTreeSet<_> = open()
        .filter(|record| record.is_paused)
        .map(|record| &record.key)
        .collect();
    let mut others = open().filter(|record| !stopped.contains(&record.key));
    if let Some(first) = others.next() {
        let more = others.count();
        return Err(anyhow!(
            "{first:?} and {more} more wait for no paused tenant"
        ));
    }
    Ok(records)
}
