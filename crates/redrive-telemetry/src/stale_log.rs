//! Counts the records that the guard drops as stale, and decides when they are logged.
//!
//! Pure: the time is an argument. [`crate::event`] writes the lines.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::failure_log::SUMMARY_INTERVAL;
use redrive_core::record::position::{Lane, Partition};
use redrive_core::time::Monotonic;
use redrive_core::worker::event::Dropped;
use redrive_core::worker::fate::{Fate, FateCounts};
use redrive_topology::model::Pipeline;

/// Where a stale record came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StaleKind {
    /// The source, directly or after being held. The producer's versions went back.
    Source,
    /// A tier or a replay, directly or after being stored. A newer version overtook the record, which is routine.
    Retry,
}

/// A line to log: the stale records of one kind since the previous line.
#[derive(Clone, Debug)]
pub struct StaleLogEntry {
    pub(crate) kind: StaleKind,
    pub(crate) count: u64,
    pub(crate) partitions: Vec<Partition>,
}

/// The stale records of one worker. Each kind has its own rate limit, so that routine lines never
/// delay a warning.
#[derive(Debug, Default)]
pub struct StaleLog(BTreeMap<StaleKind, Drops>);

#[derive(Debug, Default)]
struct Drops {
    total: u64,
    last_drop: Monotonic,
    last_line: Option<Monotonic>,
    unlogged: u64,
    unlogged_partitions: BTreeSet<Partition>,
}

impl StaleLog {
    /// Counts the stale records among committed fates. `stored` are those of them that were stored
    /// retries or replays.
    pub fn record(&mut self, fates: &FateCounts, stored: &FateCounts, now: Monotonic) {
        for (key @ (partition, lane, fate), count) in fates {
            if *fate != Fate::Drop(Dropped::Stale) {
                continue;
            }
            let retries = match lane {
                Lane::Source | Lane::Held => stored.get(key).copied().unwrap_or(0),
                Lane::Tier(_) | Lane::Replay | Lane::Control => *count,
            };
            let kinds = [
                (StaleKind::Source, count.saturating_sub(retries)),
                (StaleKind::Retry, retries),
            ];
            for (kind, count) in kinds.into_iter().filter(|(_, count)| *count > 0) {
                let drops = self.0.entry(kind).or_default();
                drops.total = drops.total.saturating_add(count);
                drops.last_drop = now;
                drops.unlogged = drops.unlogged.saturating_add(count);
                drops.unlogged_partitions.insert(*partition);
            }
        }
    }

    /// Returns the lines that the rate limit allows.
    pub fn poll(&mut self, now: Monotonic) -> Vec<StaleLogEntry> {
        self.take(SUMMARY_INTERVAL, now)
    }

    /// Returns the last lines of a worker that stops.
    pub fn flush(&mut self, now: Monotonic) -> Vec<StaleLogEntry> {
        self.take(Duration::ZERO, now)
    }

    /// Returns the number of records since the worker started, and when the last one was dropped.
    pub fn total(&self, kind: StaleKind) -> Option<(u64, Monotonic)> {
        self.0
            .get(&kind)
            .map(|drops| (drops.total, drops.last_drop))
    }

    fn take(&mut self, interval: Duration, now: Monotonic) -> Vec<StaleLogEntry> {
        let mut entries = Vec::new();
        for (kind, drops) in &mut self.0 {
            if drops.unlogged > 0 && drops.last_line.is_none_or(|at| now.since(at) >= interval) {
                drops.last_line = Some(now);
                entries.push(StaleLogEntry {
                    kind: *kind,
                    count: std::mem::take(&mut drops.unlogged),
                    partitions: Vec::from_iter(std::mem::take(&mut drops.unlogged_partitions)),
                });
            }
        }
        entries
    }
}

/// The usual causes of stale source records, and the next step.
pub fn hint(pipeline: &Pipeline) -> String {
    let find = match pipeline.policy.order.stale_output() {
        Some(topic) => format!("read the records in the `stale-output` topic `{topic}`"),
        None => "set `order.stale-output` to keep such records".to_owned(),
    };
    format!(
        "the source repeated or reordered records, or a recreated key restarted its versions; {find}, \
         and compare with `redrive versions KEY --pipeline {}`",
        pipeline.name
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_secs(second))
    }

    fn dropped(why: Dropped, lane: Lane, partition: i32) -> FateCounts {
        [((Partition(partition), lane, Fate::Drop(why)), 2)].into()
    }

    #[test]
    fn a_stored_retry_is_no_stale_source_record() {
        let mut log = StaleLog::default();
        let fates = dropped(Dropped::Stale, Lane::Held, 0);
        log.record(&fates, &fates, at(1));
        let totals = [StaleKind::Source, StaleKind::Retry].map(|kind| log.total(kind));
        assert_eq!(totals, [None, Some((2, at(1)))]);
    }

    #[test]
    fn each_kind_is_logged_at_once_and_then_summarised() {
        let mut log = StaleLog::default();
        let mut lines = Vec::new();
        for second in 0..200 {
            let fate = match second {
                0 | 1 => dropped(Dropped::Stale, Lane::Replay, 0),
                5..40 => dropped(Dropped::Stale, Lane::Source, 1),
                40 | 150 => dropped(Dropped::Stale, Lane::Held, 2),
                _ => dropped(Dropped::Duplicate, Lane::Source, 3),
            };
            log.record(&fate, &FateCounts::new(), at(second));
            lines.extend(log.poll(at(second)).into_iter().map(|entry| {
                let partitions =
                    Vec::from_iter(entry.partitions.iter().map(|partition| partition.0));
                format!("{second} {:?} {} {partitions:?}", entry.kind, entry.count)
            }));
        }
        let expected = [
            "0 Retry 2 [0]",
            "5 Source 2 [1]",
            "30 Retry 2 [0]",
            "35 Source 60 [1]",
            "65 Source 10 [1, 2]",
            "150 Source 2 [2]",
        ];
        assert_eq!(lines, expected);
        assert_eq!(log.total(StaleKind::Source), Some((74, at(150))));
    }
}
