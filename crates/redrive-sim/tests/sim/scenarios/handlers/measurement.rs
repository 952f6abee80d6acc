//! What the handler and the dead letter topic have seen in one run.

use std::ops::Range;

use super::handler::Work;
use super::scenario::Scenario;
use crate::scenarios::SECOND;

pub(crate) struct Measurement {
    scenario: Scenario,
    /// When each call started, and whether any of its records succeeded.
    pub(crate) calls: Vec<(u64, bool)>,
    pub(crate) first_called_at: Vec<Option<u64>>,
    pub(crate) succeeded_at: Vec<Option<u64>>,
    pub(crate) dead_letters: Vec<usize>,
    pub(crate) retry_copies: usize,
    pub(crate) breaker_reports: usize,
    pub(crate) most_in_flight: usize,
    pub(crate) ended_at: u64,
    pub(crate) work: Vec<Work>,
}

impl Measurement {
    pub(crate) fn new(scenario: Scenario) -> Self {
        Self {
            scenario,
            calls: Vec::new(),
            first_called_at: vec![None; scenario.records],
            succeeded_at: vec![None; scenario.records],
            dead_letters: Vec::new(),
            retry_copies: 0,
            breaker_reports: 0,
            most_in_flight: 0,
            ended_at: 0,
            work: Vec::new(),
        }
    }

    /// A percentile of the seconds from producing a good record to its success.
    pub(crate) fn delay(&self, percentile: usize) -> f64 {
        self.delay_until(&self.succeeded_at, percentile)
    }

    /// A record without a time counts as delayed until the end of the run.
    pub(crate) fn delay_until(&self, times: &[Option<u64>], percentile: usize) -> f64 {
        let scenario = &self.scenario;
        let good = (0..scenario.records).filter(|record| !scenario.is_bad(*record));
        let delay = |record: usize| {
            let until = times[record].unwrap_or(self.ended_at);
            until.saturating_sub(scenario.produced_at(record))
        };
        let mut delays: Vec<u64> = good.map(delay).collect();
        delays.sort_unstable();
        seconds(delays[(delays.len() * percentile).div_ceil(100) - 1])
    }

    pub(crate) fn good_dead_letters(&self) -> usize {
        let dead = self.dead_letters.iter();
        dead.filter(|record| !self.scenario.is_bad(**record))
            .count()
    }

    pub(crate) fn failed_calls(&self) -> usize {
        self.calls.iter().filter(|(_, success)| !success).count()
    }

    pub(crate) fn successful_calls(&self) -> usize {
        self.calls.len() - self.failed_calls()
    }

    pub(crate) fn failed_percent_from(&self, time: u64) -> f64 {
        let calls = || self.calls.iter().filter(|(at, _)| *at >= time);
        100.0 * calls().filter(|(_, success)| !success).count() as f64 / calls().count() as f64
    }

    pub(crate) fn calls_per_second(&self, period: Range<u64>) -> f64 {
        let calls = self.calls.iter().filter(|(at, _)| period.contains(at));
        calls.count() as f64 / seconds(period.end - period.start)
    }

    /// The seconds from `time` until this many further records have succeeded.
    pub(crate) fn time_for(&self, records: usize, time: u64) -> f64 {
        let times = self.succeeded_at.iter().flatten();
        let mut later: Vec<u64> = times.filter_map(|at| at.checked_sub(time)).collect();
        later.sort_unstable();
        later
            .get(records - 1)
            .copied()
            .map_or(f64::INFINITY, seconds)
    }
}

pub(crate) fn seconds(time: u64) -> f64 {
    time as f64 / SECOND as f64
}
