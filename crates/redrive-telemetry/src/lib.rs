//! Logs, metrics and spans.
//!
//! This crate defines the metric names, log messages and log fields. Other crates call a function of
//! [`event`], which both logs and counts. Telemetry never affects processing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::blocked::BlockedClock;
use crate::change_log::ChangeLog;
use crate::guard::GuardSeries;
use crate::metrics::Metrics;
use crate::notice::{Notice, Notices, OF_PROCESS, Subject};
use crate::series::{LaneSeries, WorkerSeries};
use redrive_core::operator::wording::Wording;
use redrive_core::record::position::{Lane, OffsetRange, Partition, TopicName};
use redrive_core::time::{Monotonic, Now};
use redrive_core::worker::event::Dropped;
use redrive_topology::model::{HandlerSpec, Pipeline};

pub mod blocked;
pub mod cause;
mod change_log;
mod client;
pub mod copier_log;
pub mod event;
pub mod failure_log;
mod guard;
pub mod latency;
pub mod meter;
pub mod metrics;
pub mod notice;
mod series;
pub mod span;
pub mod stale_log;
pub mod tenant_check;

/// The telemetry handle of one worker, shared between the worker's threads.
///
/// Metric series are resolved once, so counting a record is a single addition.
#[derive(Debug)]
pub struct Telemetry {
    wording: Wording,
    metrics: Metrics,
    pipeline: String,
    worker: usize,
    handler_url: Option<String>,
    stale_hint: String,
    lanes: Vec<LaneSeries>,
    topic_lanes: BTreeMap<Lane, TopicName>,
    series: WorkerSeries,
    guard: Option<GuardSeries>,
    blocked: Mutex<BlockedClock>,
    changes: Mutex<ChangeLog>,
    notices: Notices,
    /// The partitions and lanes that have a `lost_records_total` series.
    lost: Mutex<BTreeSet<(Partition, Lane)>>,
}

/// The committed records of a pipeline by outcome, and its handler calls, since the process started.
#[derive(Clone, Debug)]
pub struct Totals {
    pub succeeded: u64,
    pub retried: u64,
    pub dead: u64,
    /// Filtered, stale or duplicate.
    pub dropped: u64,
    /// The calls that were sent.
    pub durations: latency::Durations,
}

impl Telemetry {
    /// Creates the handle for worker number `worker` of `pipeline`.
    pub fn for_worker(metrics: &Metrics, pipeline: &Pipeline, worker: usize) -> Self {
        let lanes = pipeline
            .policy
            .task_lanes()
            .map(|lane| pipeline.label_of(lane));
        let wording = Wording::of(&pipeline.policy);
        Self {
            wording,
            metrics: metrics.clone(),
            pipeline: pipeline.name.clone(),
            worker,
            handler_url: match &pipeline.handler {
                HandlerSpec::Http(http) => Some(cause::redact_url(&http.url.to_string())),
                HandlerSpec::Passthrough(_) | HandlerSpec::Rust { .. } => None,
            },
            stale_hint: stale_log::hint(pipeline),
            lanes: lanes
                .map(|label| LaneSeries::new(metrics, &pipeline.name, label, wording))
                .collect(),
            series: WorkerSeries::new(metrics, &pipeline.name, wording),
            guard: GuardSeries::new(metrics, pipeline),
            blocked: Mutex::new(BlockedClock::default()),
            changes: Mutex::default(),
            notices: Notices::default(),
            topic_lanes: pipeline
                .policy
                .topic_lanes()
                .map(|lane| (lane, pipeline.topic_of(lane).clone()))
                .collect(),
            lost: Mutex::new(BTreeSet::new()),
        }
    }

    /// Returns the command with which an operator accepts that `ranges` may be processed again.
    pub fn resume_command(&self, ranges: &[OffsetRange]) -> String {
        let ranges = ranges
            .iter()
            .map(OffsetRange::to_string)
            .collect::<Vec<_>>()
            .join(" ");
        format!("redrive resume {} --accept-repeats {ranges}", self.pipeline)
    }

    /// The URL of an HTTP handler, without credentials and query.
    pub fn handler_url(&self) -> Option<&str> {
        self.handler_url.as_deref()
    }

    /// Returns, per lane, the number of deliveries in this process that had a due time, and their
    /// total lateness in seconds.
    pub fn lateness(&self) -> impl Iterator<Item = (&str, (u64, f64))> {
        self.lanes.iter().map(|lane| {
            (
                lane.label.as_str(),
                (
                    lane.lateness.get_sample_count(),
                    lane.lateness.get_sample_sum(),
                ),
            )
        })
    }

    /// Returns the pipeline's counters in this process. Its workers share them, so only the first
    /// one gets them.
    pub fn totals(&self) -> Option<Totals> {
        let sum = |count: fn(&LaneSeries) -> u64| self.lanes.iter().map(count).sum();
        (self.worker == 0).then(|| Totals {
            succeeded: sum(|lane| lane.emitted.get()),
            retried: sum(|lane| lane.retried.get()),
            dead: sum(|lane| lane.dead.get()),
            dropped: sum(|lane| {
                let [stale, duplicate] = [Dropped::Stale, Dropped::Duplicate];
                lane.filtered.get() + lane.dropped(stale).get() + lane.dropped(duplicate).get()
            }),
            durations: latency::durations(&self.series.executions.sent),
        })
    }

    /// Returns the current errors and missing ACLs of this worker and its process.
    pub fn notices(&self, now: Now) -> Vec<Notice> {
        let causes = self.blocked_clock().causes();
        let is_blocking = |name: &str| causes.iter().any(|by| by.as_str() == name);
        self.notices
            .end_if(|notice| notice.subject == Subject::Blocked && !is_blocking(&notice.name));
        [OF_PROCESS.current(now), self.notices.current(now)].concat()
    }

    /// Adds the blocked time up to `now` to the metrics.
    fn advance(&self, now: Monotonic) {
        let family = &self.metrics.families().blocked;
        for (by, time) in self.blocked_clock().advance(now) {
            let counter = family.with_label_values(&[self.pipeline.as_str(), by.as_str()]);
            counter.inc_by(time.as_secs_f64());
        }
    }

    /// Returns the clock for a change at `now`, after counting the time before it.
    fn blocked_at(&self, now: Monotonic) -> MutexGuard<'_, BlockedClock> {
        self.advance(now);
        self.blocked_clock()
    }

    fn blocked_clock(&self) -> MutexGuard<'_, BlockedClock> {
        self.blocked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the series of a lane, or `None` if the pipeline has no such lane.
    fn lane(&self, lane: Lane) -> Option<&LaneSeries> {
        self.lanes.get(lane.index())
    }

    /// Returns the label of a lane in logs and metrics.
    pub fn label_of(&self, lane: Lane) -> &str {
        self.lane(lane).map_or("none", |series| &series.label)
    }

    /// Starts the series of a task at 0, so that `increase` sees its first loss.
    fn start_lost(&self, partition: Partition) {
        for lane in self.topic_lanes.keys() {
            self.count_lost(*lane, partition, 0);
        }
    }

    /// Counts records that were deleted before they were read.
    fn count_lost(&self, lane: Lane, partition: Partition, count: u64) {
        let number = partition.to_string();
        let labels = [self.pipeline.as_str(), self.label_of(lane), &number];
        self.metrics
            .families()
            .lost
            .with_label_values(&labels)
            .inc_by(count);
        self.lost
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert((partition, lane));
    }

    /// Removes the series of a revoked partition, so that this process does not export stale
    /// values.
    fn forget(&self, partition: Partition) {
        let mut lost = self.lost.lock().unwrap_or_else(PoisonError::into_inner);
        lost.retain(|(of, lane)| {
            if *of == partition {
                let number = partition.to_string();
                let labels = [self.pipeline.as_str(), self.label_of(*lane), &number];
                let _ = self.metrics.families().lost.remove_label_values(&labels);
            }
            *of != partition
        });
    }
}
