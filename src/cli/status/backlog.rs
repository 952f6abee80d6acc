//! The backlog of a source from one sample, and its forecast from two.

use std::collections::BTreeMap;

use serde::Serialize;

use super::Sample;
use crate::core::forecast::{Backlog, forecast, per_second};
use crate::core::position::{Offset, Partition};

/// What the tasks that answered have yet to commit of their source. In offsets: ends of transactions count.
#[derive(Debug, Default, Serialize)]
pub(super) struct Outlook {
    pub(super) records: u64,
    /// Those that are old enough to put the pipeline behind.
    pub(super) late: u64,
    pub(super) forecast: Option<Forecast>,
}

/// Of the partitions that do not keep up.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Forecast {
    pub(super) arrivals_per_second: f64,
    pub(super) completions_per_second: f64,
    /// `None`: one of them never drains.
    pub(super) drain_seconds: Option<u64>,
}

impl Outlook {
    /// `young` finds the first record that is not late, of each partition that has one.
    pub(super) fn of(
        sample: &Sample,
        young: impl FnOnce() -> Result<BTreeMap<Partition, Offset>, String>,
    ) -> Result<Self, String> {
        let (ends, young, mut outlook) = (sample.ends.as_ref()?, young()?, Self::default());
        for (task, heard) in sample.heard() {
            let Some(end) = ends.get(&task) else { continue };
            let late = young.get(&task).unwrap_or(end).min(end);
            outlook.records = outlook.records.saturating_add(span(heard.status.source, *end));
            outlook.late = outlook.late.saturating_add(span(heard.status.source, *late));
        }
        Ok(outlook)
    }
}

impl Forecast {
    /// `None` where all partitions keep up, or the samples cannot be compared since a task has moved.
    pub(super) fn between(first: &Sample, second: &Sample, rate: Option<f64>) -> Option<Self> {
        let mut partitions = Vec::new();
        for (task, before) in first.heard() {
            let end = |sample: &Sample| sample.ends.as_ref().ok()?.get(&task).copied();
            let after =
                second.tasks.get(&task)?.as_ref().ok().filter(|after| after.worker == before.worker)?;
            // One that keeps up completes just what arrives: what it has in flight would never seem to drain.
            if after.status.source < end(first)? {
                let completed = after.status.completed.checked_sub(before.status.completed)?;
                partitions.push(Backlog {
                    records: span(after.status.source, end(second)?),
                    arrivals: per_second(span(end(first)?, end(second)?), second.at.since(first.at))?,
                    completions: per_second(completed, after.at.since(before.at))?,
                });
            }
        }
        let together = Backlog::together(&partitions, rate);
        (!partitions.is_empty()).then(|| Self {
            arrivals_per_second: together.arrivals,
            completions_per_second: together.completions,
            drain_seconds: forecast(&partitions, rate).map(|time| time.as_secs()),
        })
    }
}

fn span(from: Offset, to: Offset) -> u64 {
    u64::try_from(to.0.saturating_sub(from.0)).unwrap_or(0)
}
