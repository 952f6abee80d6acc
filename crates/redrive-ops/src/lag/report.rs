//! The lag report of an app, shared by the command line, the web UI, `/lag` and `/metrics`.
//!
//! Tiers are counted in records, and other lanes in offsets, which include transaction markers. Times are
//! epoch milliseconds, and `*_seconds` are relative to [`PipelineLag::at`]. `None` (`null` in JSON) means
//! unknown or not applicable.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::lag::calls::sum;
pub use crate::lag::heartbeat::{Calls, HungCalls, ShareUsage, WorkerReport};
use crate::lag::jobs::OpenJobs;
use crate::lag::parties::Evidence;
use crate::lag::problems::{self, Problem};
use crate::lag::sources::SourcesLag;
use crate::lag::state::{self, PipelineState};
use crate::lag::stops::StoppedKeys;
use crate::lag::tenants::Tenants;
use redrive_core::operator::case::State;

/// All pipelines of an app.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Lag {
    pub(crate) app: String,
    /// The approximate time until the next report.
    pub(crate) refresh_seconds: f64,
    /// What is wrong and who is affected, over all pipelines, the most urgent first.
    pub problems: Vec<Problem>,
    pub pipelines: Vec<PipelineLag>,
}

impl Lag {
    pub(super) fn new(app: String, refresh_seconds: f64, pipelines: Vec<PipelineLag>) -> Self {
        let mut lag = Self {
            app,
            refresh_seconds,
            problems: Vec::new(),
            pipelines,
        };
        lag.assess();
        lag
    }

    /// Finds the problems and states anew, with the names that the pipelines show now.
    pub fn assess(&mut self) {
        self.pipelines.iter_mut().for_each(state::derive);
        self.problems = problems::rank(&self.pipelines);
    }

    pub(crate) fn pipeline(&self, name: &str) -> Option<&PipelineLag> {
        self.pipelines.iter().find(|lag| lag.pipeline == name)
    }

    pub(crate) fn names(&self) -> Vec<&str> {
        self.pipelines.iter().map(|lag| &*lag.pipeline).collect()
    }

    /// Removes what must not be served without a login: the handler's text and URL, and the names of
    /// tenants.
    pub(super) fn redacted(mut self) -> Self {
        for pipeline in &mut self.pipelines {
            pipeline.evidence.is_public = true;
            pipeline.tenants.iter_mut().for_each(Tenants::redact);
            if let Some(failure) = &mut pipeline.failure {
                pipeline.evidence.failure = Some(failure.clone());
                (failure.detail, failure.url) = (None, None);
            }
        }
        self.assess();
        self
    }

    /// A buffer large enough for any rendering. Unwritten capacity never becomes resident, unlike
    /// the allocations that a growing buffer leaves behind.
    pub(crate) fn buffer(&self) -> Vec<u8> {
        const PER_PARTITION: usize = 1024;
        Vec::with_capacity(
            self.pipelines
                .iter()
                .flat_map(|pipeline| &pipeline.lanes)
                .map(|lane| lane.partitions.len() * PER_PARTITION)
                .sum(),
        )
    }
}

/// One pipeline at one moment.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct PipelineLag {
    pub pipeline: String,
    pub group: String,
    /// Set if the handler is a consumer. Completed records are then only returned to this topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub return_to: Option<String>,
    pub at: i64,
    /// How long the broker requests took.
    pub took_seconds: f64,
    pub state: PipelineState,
    pub reason: String,
    /// 1 if it has a critical problem, and 2 if the brokers have rejected the login.
    pub exit_code: u8,
    /// The suggested command, without `-f`.
    pub next: String,
    /// The states of all its problems, `state` first.
    pub findings: Vec<Finding>,
    /// Whether calls fail and none of the recent ones succeeded.
    pub nothing_succeeds: bool,
    /// `None` unless a worker reports its calls.
    pub recent_calls: Option<RecentCalls>,
    /// The most frequent recent failure.
    pub failure: Option<RecentFailure>,
    /// `None` unless a worker reports stale records.
    pub stale: Option<StaleRecords>,
    /// `None` unless a worker reports tenants.
    pub tenants: Option<Tenants>,
    /// Set for a pipeline with `sources`, unless the broker requests failed. `source` in `lanes` is then
    /// its input topic.
    pub sources: Option<SourcesLag>,
    /// Set for a pipeline with `accepted`, unless the broker requests failed.
    pub jobs: Option<OpenJobs>,
    /// The number of source partitions.
    pub tasks: usize,
    /// The sum over all `lanes` and `sources`. `None` if the broker requests failed; `lanes` is then empty.
    pub total: Option<LagNumbers>,
    /// The source, the tiers by their delay, the replay topic, the control topic.
    pub lanes: Vec<LaneLag>,
    pub held: Vec<KeyStateReport>,
    /// `None` unless a worker reports a key that a dead letter has stopped.
    pub stopped_keys: Option<StoppedKeys>,
    /// The records that wait for a call outside the tiers, as the live workers count them. The keys are
    /// the place (`memory`, `held`, `deferred`), and then the reason (`predecessor`, `key`, `capacity`,
    /// `outage`, `job-slot`, `schema`, `pause`). Those without records are left out. The place `other`
    /// has the rest as `unread-or-in-call`, so all places except `held` add up to `total.due`.
    pub wait_reasons: BTreeMap<String, BTreeMap<String, u64>>,
    /// `None` unless the live workers know the cases of all tasks.
    pub cases: Option<Cases>,
    /// Unacknowledged losses that workers have skipped past.
    pub losses: Vec<LossReport>,
    /// `None` until every task owner has sent two heartbeats.
    pub forecast: Option<Forecast>,
    /// When the waiting records become due. Computed only while the web UI is open.
    pub timeline: Option<Vec<Upcoming>>,
    pub paused: Vec<Paused>,
    pub blocked: Vec<Blocked>,
    pub restoring: Vec<i32>,
    /// Tasks that wait for their keys to move, after the source has gained partitions.
    pub growing: Vec<i32>,
    /// Tasks that handle records one at a time to find a poison pill that crashes the process.
    pub on_trial: Vec<i32>,
    pub workers: Vec<WorkerReport>,
    /// The calls of all workers.
    pub together: Option<Calls>,
    /// The workers that this process has seen stop in the last hour, and that have not returned.
    pub departed_workers: Vec<DepartedWorker>,
    /// Handler calls per second. `None` without a worker.
    pub rate_per_second: Option<f64>,
    /// The share of `recent_calls` that failed, from 0 to 1. `None` if there are none.
    pub error_share: Option<f64>,
    /// The typical duration of a successful call, as the slowest worker estimates it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency_seconds: Option<f64>,
    #[serde(skip)]
    pub evidence: Evidence,
}

/// A worker that no longer sends heartbeats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DepartedWorker {
    pub(crate) name: String,
    pub(crate) host: Option<String>,
    /// The time of its last heartbeat.
    pub(crate) last_seen: i64,
    /// Whether it announced its shutdown.
    pub(crate) graceful: bool,
}

impl PipelineLag {
    /// The name in the keys of its heartbeats, which is also that in its group.
    pub(super) fn stored_name(&self) -> &str {
        let name = self.group.split_once('.').map(|(_, name)| name);
        name.unwrap_or(&self.pipeline)
    }

    /// The number of unacknowledged offsets that were deleted unread, whether or not a worker has
    /// skipped past them.
    pub(crate) fn lost(&self) -> u64 {
        let passed = sum(self.losses.iter().map(|loss| loss.records));
        passed.saturating_add(self.total.unwrap_or_default().lost)
    }

    /// Cases that an operator has neither closed nor replayed.
    pub(super) fn open_dead_letters(&self) -> u64 {
        let states = [State::Open, State::Claimed, State::EvidenceLost];
        sum(states.into_iter().map(|state| self.cases_in(state)))
    }

    pub(super) fn cases_in(&self, state: State) -> u64 {
        let count = |cases: &Cases| cases.states.get(state.as_str()).copied();
        self.cases.as_ref().and_then(count).unwrap_or(0)
    }

    /// A worker without tasks delays nothing, and sends no probe that could close its breaker.
    pub(super) fn open_breakers(&self) -> impl Iterator<Item = &WorkerReport> {
        let workers = self.workers.iter();
        workers.filter(|worker| worker.open && !worker.tasks.is_empty())
    }

    pub(super) fn hung_calls(&self) -> usize {
        let hung = self.workers.iter().filter_map(|worker| worker.hung);
        hung.map(|hung| hung.calls).fold(0, usize::saturating_add)
    }

    pub fn held_records(&self) -> usize {
        self.held
            .iter()
            .map(|held| held.records)
            .fold(0, usize::saturating_add)
    }

    pub(crate) fn paused_tasks(&self) -> usize {
        self.paused.iter().map(|paused| paused.tasks.len()).sum()
    }
}

/// The state of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct Finding {
    pub state: PipelineState,
    /// The same as `state`.
    pub label: PipelineState,
}

/// The calls of the last 30 seconds. If the last calls failed, they are those of the 30 seconds
/// before the last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, ToSchema)]
pub struct RecentCalls {
    pub(crate) succeeded: u64,
    /// Includes failed verifications, but no records that were dead-lettered without a call.
    pub(crate) failed: u64,
    /// Failures since the last success, however long ago that was.
    pub(crate) consecutive_failures: u64,
    /// Since the last of them; `None` if there are none.
    pub(crate) age_seconds: Option<f64>,
}

/// The most frequent kind of failure in the 30 seconds before the latest failure.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct RecentFailure {
    pub(crate) class: String,
    pub(crate) reason: String,
    /// The HTTP status, if there was a response.
    pub(crate) status: Option<u16>,
    pub count: u64,
    /// Since the last one.
    pub age_seconds: f64,
    /// Class, reason and status as text.
    pub summary: String,
    /// The usual explanation, in redrive's own words.
    pub hint: Option<&'static str>,
    /// The HTTP client's error, if there was no response. Never in the lag report of a listener.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The handler's URL without credentials and query. Never in the lag report of a listener.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

/// The records that the live workers have dropped as stale since they started.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct StaleRecords {
    /// Source records, including held ones.
    pub source: Option<StaleDrops>,
    /// Records from a tier or a replay.
    pub retries: Option<StaleDrops>,
    /// The next step, if source records were dropped.
    pub hint: Option<String>,
}

/// One kind of stale record.
#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
pub struct StaleDrops {
    pub count: u64,
    /// Since the last one.
    pub age_seconds: f64,
}

/// The lag of one partition of a topic. An aggregate has the sum of the counts and the worst of the
/// other values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, ToSchema)]
pub struct LagNumbers {
    pub due: u64,
    pub due_accuracy: Accuracy,
    /// The due records that are deferred. Their offsets are committed, so `classic` lacks them.
    pub deferred: u64,
    pub waiting: u64,
    pub waiting_accuracy: Accuracy,
    /// The offsets beyond the last stable offset.
    pub uncommitted: u64,
    /// Deleted unread, and not yet passed by a worker.
    pub lost: u64,
    /// The offsets above the committed one whose records are committed too. They are not due,
    /// waiting or lost.
    pub finished: u64,
    /// The expedited and cancelled records that would otherwise count as waiting. 0 if no worker
    /// reports them.
    pub withdrawn: u64,
    /// High watermark − committed. It includes `finished` and `withdrawn`.
    pub classic: u64,
    /// How long the first record without an outcome has been due. 0 if none is due.
    pub due_lag_seconds: Option<f64>,
    /// The time until the first record is due, if any is waiting. 0 if it is already due.
    pub next_due_seconds: Option<f64>,
    /// Committed − log start.
    pub retention_margin: i64,
    /// The time until retention may delete the first record. Negative after that.
    pub expires_in_seconds: Option<f64>,
    /// For how long records have been due without a commit.
    pub stalled_seconds: f64,
    /// For how long one open transaction has held the last stable offset.
    pub pinned_seconds: f64,
}

/// How a count relates to the number of records. A sum has the last of these that a part has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Accuracy {
    #[default]
    Exact,
    /// A range of offsets, which may include transaction markers and aborted records.
    AtMost,
    /// A part of a tier's exact total.
    Estimate,
}

#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct LaneLag {
    /// `source`, `retry.5s`, `control`.
    pub lane: String,
    pub topic: String,
    /// Set for a tier.
    pub delay_seconds: Option<f64>,
    /// `None` if retention is not time-based or cannot be read.
    pub retention_seconds: Option<f64>,
    /// Handler start − due time: the mean over the last second, for the worst worker.
    pub lateness_seconds: Option<f64>,
    /// `waiting`, if that is exact.
    pub waiting_records: Option<u64>,
    /// The due and waiting records of a tier, without the polls of open jobs. `None` unless all are counted.
    pub retries: Option<u64>,
    #[serde(flatten)]
    pub numbers: LagNumbers,
    pub partitions: Vec<PartitionLag>,
}

impl LaneLag {
    /// Sets its numbers from those of its partitions.
    pub(super) fn add_up(&mut self) {
        let numbers = self.partitions.iter().map(|partition| partition.numbers);
        self.numbers = numbers.reduce(LagNumbers::and).unwrap_or_default();
        let is_exact = self.numbers.waiting_accuracy == Accuracy::Exact;
        self.waiting_records = is_exact.then_some(self.numbers.waiting);
        self.retries = self
            .partitions
            .iter()
            .map(|partition| partition.retries)
            .sum();
    }
}

#[derive(Clone, Copy, Debug, Default, Serialize, ToSchema)]
pub struct PartitionLag {
    pub partition: i32,
    pub log_start: i64,
    /// `None` if the group has no offset.
    pub committed: Option<i64>,
    pub last_stable: i64,
    pub high_watermark: i64,
    /// As for its tier.
    pub retries: Option<u64>,
    /// `due_lag_seconds` without the deferred records.
    #[serde(skip)]
    pub undeferred_lag_seconds: Option<f64>,
    #[serde(flatten)]
    pub numbers: LagNumbers,
}

/// The per-key state of a task.
#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
pub struct KeyStateReport {
    pub(crate) partition: i32,
    /// The number of records held behind their keys.
    pub(crate) records: usize,
    /// The age of the oldest held record by its source timestamp, or 0. `None` without a worker.
    pub oldest_seconds: Option<f64>,
    /// The source timestamp of that record.
    #[serde(skip)]
    pub(crate) oldest_held: Option<i64>,
    /// For how long that record has been held, or 0. `None` unless a worker reports it.
    pub(crate) blocked_seconds: Option<f64>,
    /// The number of keys with a version. `None` without a worker.
    pub(crate) version_keys: Option<usize>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, ToSchema)]
pub struct Cases {
    /// The count by state name. Every state is present.
    pub states: BTreeMap<&'static str, u64>,
    /// The age of the oldest of each unfinished state that has any, up to a minute too high.
    pub oldest_seconds: BTreeMap<&'static str, f64>,
    /// The time until retention may delete the first dead letter that needs attention, or a source
    /// record that one refers to.
    pub(crate) evidence_expires_seconds: Option<f64>,
    pub(crate) owner: Option<String>,
    pub(crate) runbook: Option<String>,
}

impl Cases {
    /// The age of the oldest unfinished case.
    pub fn oldest(&self) -> Option<f64> {
        self.oldest_seconds.values().copied().reduce(f64::max)
    }
}

/// The records that a task has lost.
#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
pub struct LossReport {
    pub partition: i32,
    /// Excludes the records of a recreated topic, whose number is unknown.
    pub records: u64,
    /// The time of the latest loss.
    pub at: i64,
}

/// Arrival and completion rates over about ten seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, ToSchema)]
pub struct Forecast {
    pub arrivals_per_second: f64,
    /// Counts only successes.
    pub completions_per_second: f64,
    pub dead_letters_per_second: f64,
    /// Whether as many records are committed as were due at the previous refresh. There is then
    /// nothing to forecast.
    pub keeps_up: bool,
    /// The drain time of the slowest partition. `None` if one does not drain.
    pub drain_seconds: Option<u64>,
}

/// The records due in one bucket of the next hour. A bucket begins where the previous one ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct Upcoming {
    pub(crate) within_seconds: u64,
    pub(crate) records: u64,
}

/// Tasks that one request has paused.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Paused {
    pub tasks: Vec<i32>,
    pub by: Option<String>,
    pub at: Option<i64>,
    pub ticket: Option<String>,
}

/// Tasks that are blocked by the same cause.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Blocked {
    pub tasks: Vec<i32>,
    /// As in `redrive_blocked_seconds_total`, or `no-worker`.
    pub by: String,
    pub why: String,
}
