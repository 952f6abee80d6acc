//! Collects the inputs of the lag report: offsets from the brokers and heartbeats from the workers.

use std::ops::Range;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError};

use crate::client::Clocks;
use crate::lag::cache::HeartbeatCache;
use crate::lag::history::Histories;
use crate::lag::interval::{self, Interval};
use crate::lag::report::{Lag, PipelineLag, Upcoming};
use crate::lag::retries;
use crate::lag::tracker::{PipelineSample, Tracker};
use crate::lag::workers::LiveWorkers;
use crate::lag::{consumer, heartbeat};
use redrive_core::time::Timestamp;
use redrive_kafka::admin::offsets::OffsetFetcher;
use redrive_kafka::client::error::AdminError;
use redrive_kafka::concurrent;
use redrive_kafka::operator::heartbeat::{HeartbeatConsumer, Written};
use redrive_topology::model::{Kafka, Pipeline, Topology};

/// The interval for polling heartbeats.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The checks of a team's own consumer open connections and read topics.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The upper bounds of the timeline buckets in seconds, about as fine as retry schedules.
const TIMELINE: [u64; 10] = [10, 30, 60, 120, 300, 600, 1200, 1800, 2700, 3600];

/// How much a report includes, and how soon it is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// The numbers, for scrapers alone. An idle app is then refreshed less often.
    Unwatched,
    Numbers,
    /// Costs one more request for each bucket in which records may be due.
    Timeline,
}

/// Produces periodic lag reports for the pipelines of one app.
pub struct Collector {
    app: String,
    kafka: Kafka,
    pipelines: Vec<(OffsetFetcher, Tracker)>,
    subscriber: HeartbeatConsumer,
    board: HeartbeatCache,
    /// Receives the histories on the heartbeat topic.
    pub(super) histories: Histories,
    pub(super) clocks: Clocks,
    /// `None` before the first refresh.
    interval: Option<Interval>,
}

impl Collector {
    /// Creates the clients. Any workers of this process post their heartbeats to `board`.
    pub fn open(
        topology: &Topology,
        pipelines: &[Pipeline],
        board: HeartbeatCache,
        clocks: Clocks,
    ) -> Result<Self, AdminError> {
        let pipelines = OffsetFetcher::open_all(topology, pipelines)?
            .into_iter()
            .map(|fetcher| (fetcher, Tracker::default()))
            .collect();
        Ok(Self {
            app: topology.app.clone(),
            kafka: topology.kafka.clone(),
            histories: Histories::default(),
            pipelines,
            subscriber: HeartbeatConsumer::open(topology)?,
            board,
            clocks,
            interval: None,
        })
    }

    /// Waits for the refresh interval and builds a report. Returns `None` once the sender of `stop`
    /// is dropped.
    pub fn next(&mut self, stop: &Receiver<()>, detail: impl Fn() -> Detail) -> Option<Lag> {
        self.subscriber.begin();
        let previous = self.interval;
        let time = || match previous {
            Some(interval) => interval.of(detail()),
            None => heartbeat::EVERY + POLL_INTERVAL,
        };
        self.poll_heartbeats(time, stop)?;
        let lag = self.refresh(detail());
        // Rates need two samples, and a missing heartbeat may only be late.
        if previous.is_none() && !lag.pipelines.iter().all(is_conclusive) {
            self.poll_heartbeats(|| interval::SHORTEST, stop)?;
            return Some(self.refresh(detail()));
        }
        Some(lag)
    }

    fn poll_heartbeats(&mut self, time: impl Fn() -> Duration, stop: &Receiver<()>) -> Option<()> {
        let began = (self.clocks)().mono;
        while stop.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let now = (self.clocks)().mono;
            self.subscriber.read(|key, value, written| {
                let is_heartbeat = self
                    .pipelines
                    .iter()
                    .any(|(gauge, _)| key.starts_with(gauge.pipeline().stored_name().as_bytes()));
                match written {
                    Written::JustNow if is_heartbeat => self.board.ingest(key, value, now),
                    Written::JustNow => {
                        self.histories.ingest(key, value, now);
                    }
                    Written::Earlier if is_heartbeat => self.board.recall(key, value, now),
                    Written::Earlier => {}
                }
            });
            if now.since(began) >= time() {
                return Some(());
            }
        }
        None
    }

    /// Refreshes many pipelines at once, because each can wait for a broker timeout.
    fn refresh(&mut self, detail: Detail) -> Lag {
        let look = Refresh {
            kafka: &self.kafka,
            board: &self.board,
            clocks: &self.clocks,
            subscriber_error: self.subscriber.trouble(),
            detail,
        };
        let pipelines = concurrent::map(&mut self.pipelines, |(gauge, tracker)| {
            look.at(gauge, tracker)
        });
        let interval = Interval::after(self.interval, &pipelines, (self.clocks)().mono);
        self.interval = Some(interval);
        Lag::new(
            self.app.clone(),
            interval.of(detail).as_secs_f64(),
            pipelines,
        )
    }
}

/// Whether a second sample would add nothing.
fn is_conclusive(lag: &PipelineLag) -> bool {
    let may_lack_heartbeat = lag.exit_code != 0 && lag.evidence.is_halted;
    lag.total
        .is_none_or(|total| total.due == 0 && total.uncommitted == 0 && !may_lack_heartbeat)
}

/// One refresh.
struct Refresh<'a> {
    kafka: &'a Kafka,
    board: &'a HeartbeatCache,
    clocks: &'a Clocks,
    subscriber_error: Option<String>,
    detail: Detail,
}

impl Refresh<'_> {
    fn at(&self, gauge: &mut OffsetFetcher, tracker: &mut Tracker) -> PipelineLag {
        let began = (self.clocks)();
        // Read heartbeats before offsets. A later head could be past records that the offsets still
        // count.
        let name = gauge.pipeline().stored_name();
        let live = self.board.live(name, began.mono);
        let departed = self.board.departed(name, began.mono);
        let mut now = began;
        let read = gauge.read(|| {
            now = (self.clocks)();
            now.wall
        });
        let trouble = read
            .as_ref()
            .err()
            .map(|error| error.to_string().replace("\nhint: ", "; "))
            .or_else(|| self.subscriber_error.clone());
        let is_due = |at| now.mono.since(at) >= CHECK_INTERVAL;
        if read.is_ok() && tracker.checked_at.is_none_or(is_due) {
            tracker.checked_at = Some(now.mono);
            tracker.concerns = consumer::concerns(self.kafka, gauge.pipeline(), now.wall);
        }
        let is_refused = matches!(read, Err(AdminError::Authentication { .. }));
        let sample = PipelineSample {
            pipeline: gauge.pipeline(),
            now,
            reading: &read.unwrap_or_default(),
            live_workers: LiveWorkers::of(&live),
            departed,
            trouble,
        };
        tracker
            .sources
            .follow(&sample, |wanted| gauge.source_details(wanted));
        let mut lag = tracker.assess(&sample, |wanted| {
            gauge.peek(wanted, sample.reading.tasks().count())
        });
        if sample.live_workers.reads_beyond(gauge.pipeline()) {
            gauge.discover_tiers();
        }
        self.board.note(lag.stored_name(), tracker.learnt.clone());
        lag.evidence.is_refused = is_refused;
        if self.detail == Detail::Timeline && lag.total.is_some() {
            lag.timeline = timeline(gauge, tracker, now.wall);
        }
        lag.took_seconds = (self.clocks)().mono.since(began.mono).as_secs_f64();
        lag
    }
}

fn timeline(gauge: &OffsetFetcher, tracker: &Tracker, now: Timestamp) -> Option<Vec<Upcoming>> {
    let mut waiting = Vec::from_iter(tracker.waiting());
    let upcoming = |within_seconds| {
        let until = now.plus(Duration::from_secs(within_seconds));
        let begun = waiting.iter().filter(|range| range.first_due < Some(until));
        let ids = Vec::from_iter(begun.map(|range| range.id));
        let later = gauge.first_due_from(&ids, until)?;
        let mut records = 0_u64;
        waiting.retain_mut(|range| {
            // Transaction markers before the first record wait with it, whatever their timestamps.
            if range.first_due >= Some(until) {
                return true;
            }
            let Range { start, end } = range.offsets;
            let reached = later.get(&range.id).copied().unwrap_or(end);
            let due = retries::share(range.records, reached.since(start), end.since(start));
            records = records.saturating_add(due.saturating_sub(range.counted));
            range.counted = due.max(range.counted);
            range.counted < range.records
        });
        Some(Upcoming {
            within_seconds,
            records,
        })
    };
    TIMELINE.into_iter().map(upcoming).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lag::report::LagNumbers;

    #[test]
    fn a_critical_problem_needs_a_second_sample_only_for_a_rate_or_a_missing_heartbeat() {
        let is_conclusive_with = |due, is_halted| {
            let mut lag = PipelineLag {
                total: Some(LagNumbers {
                    due,
                    ..LagNumbers::default()
                }),
                exit_code: 1,
                ..PipelineLag::default()
            };
            lag.evidence.is_halted = is_halted;
            is_conclusive(&lag)
        };
        assert!(is_conclusive_with(0, false));
        assert!(!is_conclusive_with(1, false));
        assert!(!is_conclusive_with(0, true));
    }
}
