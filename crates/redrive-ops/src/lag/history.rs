//! The last 24 hours of each pipeline, for the console's charts.
//!
//! Every process builds the history from its own lag reports, which cover all workers. The
//! processes exchange it on the heartbeat topic, so that a restarted one can fill what it has
//! missed. Its size is fixed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::lag::report::Lag;
use crate::lock::locked;
use redrive_core::time::Monotonic;

pub(super) mod exchange;
mod refill;
mod sample;
mod series;

use sample::Sampler;
use series::{Interval, Series};

/// No pipeline name starts with `#`, so no release takes these records for heartbeats.
const KEY_PREFIX: &str = "#history/";

/// A process publishes its history when none has been published for this long.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(60);

/// The charts of a pipeline, summed over all its workers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub(crate) struct History {
    /// In steps of 10 seconds.
    hour: Series,
    /// In steps of 5 minutes.
    day: Series,
}

/// The history of every pipeline that has a report, by its stored name. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Histories(Arc<Mutex<BTreeMap<String, Recorder>>>);

#[derive(Debug)]
struct Recorder {
    history: History,
    sampler: Sampler,
    /// The current steps of `hour` and `day`.
    intervals: [Interval; 2],
    publish_at: Monotonic,
}

impl Histories {
    pub(crate) fn of(&self, pipeline: &str) -> Option<History> {
        Some(locked(&self.0).get(pipeline)?.history.clone())
    }

    pub(super) fn record(&self, lag: &Lag, now: Monotonic) {
        let mut all = locked(&self.0);
        for report in &lag.pipelines {
            let new = || Recorder {
                history: History {
                    hour: Series::empty(10, 360, report.at),
                    day: Series::empty(300, 288, report.at),
                },
                sampler: Sampler::default(),
                intervals: Default::default(),
                publish_at: now.plus(PUBLISH_INTERVAL),
            };
            let recorder = all
                .entry(report.stored_name().to_owned())
                .or_insert_with(new);
            let sample = recorder.sampler.sample(report);
            let History { hour, day } = &mut recorder.history;
            let [of_hour, of_day] = &mut recorder.intervals;
            hour.add(&sample, of_hour);
            day.add(&sample, of_day);
            day.average_rates_of(hour);
        }
    }

    /// Fills gaps from a record of the heartbeat topic, which may hold any bytes. Returns whether it
    /// was the history of a known pipeline.
    pub(super) fn ingest(&self, key: &[u8], value: Option<&[u8]>, now: Monotonic) -> bool {
        let Some((pipeline, value)) = pipeline_of(key).zip(value) else {
            return false;
        };
        let mut all = locked(&self.0);
        let Some(recorder) = all.get_mut(pipeline) else {
            return false;
        };
        let Ok(other) = serde_json::from_slice::<History>(value) else {
            return false;
        };
        recorder.history.hour.fill_from(other.hour);
        recorder.history.day.fill_from(other.day);
        recorder.publish_at = now.plus(PUBLISH_INTERVAL);
        true
    }

    /// The keys and values to publish at `now`, or all of them without a time.
    fn take_due(&self, now: Option<Monotonic>) -> Vec<(String, Vec<u8>)> {
        let record = |(pipeline, recorder): (&String, &mut Recorder)| {
            match now {
                Some(now) if now < recorder.publish_at => return None,
                Some(now) => recorder.publish_at = now.plus(PUBLISH_INTERVAL),
                None => {}
            }
            let value = serde_json::to_vec(&recorder.history).ok()?;
            Some((format!("{KEY_PREFIX}{pipeline}"), value))
        };
        locked(&self.0).iter_mut().filter_map(record).collect()
    }
}

fn pipeline_of(key: &[u8]) -> Option<&str> {
    str::from_utf8(key.strip_prefix(KEY_PREFIX.as_bytes())?).ok()
}

#[cfg(test)]
mod tests;
