//! The heartbeat that a worker publishes every second: JSON under the key
//! `<pipeline>/<instance>/<thread>`, and a tombstone on shutdown.
//!
//! Missing fields take their default and unknown fields are ignored, so versions can be mixed.
//! Times are epoch milliseconds on the worker's clock.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};
use utoipa::ToSchema;

use crate::lag::calls::millis;
use crate::lag::estimate::{self, LatencySummary};
use crate::lag::memory::Memory;
use crate::lag::parties::PartySummary;
use crate::lag::stops::StopSummary;
use crate::lag::tenants::TenantSummary;
use crate::lag::wait_reasons::{self, WaitReasons};
use redrive_core::config::limits::Share;
use redrive_core::state::Pause;
use redrive_core::time::Timestamp;
use redrive_core::worker::breaker::BreakerState;
use redrive_core::worker::estimate::HandlerHealth;
use redrive_core::worker::gauge::{self, Gauges};
use redrive_core::worker::status::Stats;
use redrive_telemetry::latency::Durations;
use redrive_telemetry::notice::Notice;

/// The heartbeat interval.
pub const EVERY: Duration = Duration::from_secs(1);

/// A task that is this many milliseconds behind its source no longer reads records as they arrive.
const BACKLOG_MILLIS: i64 = 30_000;

/// The status of one worker.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Heartbeat {
    pub at: i64,
    /// Changes on restart, when the counters reset.
    pub writer: u64,
    pub breaker: String,
    pub open: bool,
    /// Whether a circuit breaker is configured.
    pub has_breaker: Option<bool>,
    pub since: Option<i64>,
    /// The name of a [`HandlerHealth`]. Releases up to 0.6.0 write and read only `outage`.
    #[serde(skip_serializing_if = "is_default")]
    pub health: String,
    /// Whether the health is [`HandlerHealth::Failing`].
    #[serde(skip_serializing_if = "is_default")]
    pub outage: bool,
    /// The name of a [`Bound`](redrive_core::config::limits::Bound).
    #[serde(skip_serializing_if = "is_default")]
    pub concurrency_bound: Option<String>,
    pub calls: Calls,
    #[serde(flatten)]
    pub gauges: Gauges,
    #[serde(skip_serializing_if = "is_default")]
    pub hung: Option<HungCalls>,
    pub recent: Option<CallSummary>,
    #[serde(skip_serializing_if = "is_default")]
    pub stale: StaleSummary,
    /// Whether the process has seen the backlog grow for five minutes. A one-off reader cannot
    /// observe that.
    pub saw_growth: bool,
    /// The causes that block the whole worker.
    pub blocked: Vec<String>,
    /// The mean lateness since the last heartbeat, in seconds by lane.
    pub lateness: BTreeMap<String, f64>,
    pub tasks: BTreeMap<i32, TaskHeartbeat>,
    /// Only from the first worker of a process.
    #[serde(skip_serializing_if = "is_default")]
    pub totals: Option<Totals>,
    #[serde(skip_serializing_if = "is_default")]
    pub tenants: Option<TenantSummary>,
    /// As text, so that a reader also shows the kinds of a later release.
    #[serde(skip_serializing_if = "is_default")]
    pub data_warnings: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub parties: Vec<PartySummary>,
    /// The host of the worker's process.
    #[serde(skip_serializing_if = "is_default")]
    pub host: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub wait_reasons: WaitReasons,
    #[serde(skip_serializing_if = "is_default")]
    pub stopped_keys: StopSummary,
    #[serde(skip_serializing_if = "is_default")]
    pub memory: Option<Memory>,
    /// The dead letters of the last ten minutes, by reason.
    #[serde(skip_serializing_if = "is_default")]
    pub dead_letters: BTreeMap<String, u64>,
    /// The current errors and missing ACLs.
    #[serde(skip_serializing_if = "is_default")]
    pub notices: Vec<Notice>,
}

/// See [`redrive_telemetry::Totals`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Totals {
    /// When the counters started.
    pub(crate) since: i64,
    pub(crate) succeeded: u64,
    pub(crate) retried: u64,
    pub(crate) dead: u64,
    pub(crate) dropped: u64,
    pub(crate) durations: Durations,
}

impl Totals {
    pub fn new(since: Timestamp, totals: redrive_telemetry::Totals) -> Self {
        Self {
            since: since.as_millis(),
            succeeded: totals.succeeded,
            retried: totals.retried,
            dead: totals.dead,
            dropped: totals.dropped,
            durations: totals.durations,
        }
    }

    pub(super) const fn outcomes(&self) -> [u64; 4] {
        [self.succeeded, self.retried, self.dead, self.dropped]
    }
}

/// A live worker.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct WorkerReport {
    /// `<instance>/<thread>`.
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    pub tasks: Vec<i32>,
    /// `closed`, `closing`, or why it is open.
    pub breaker: String,
    pub open: bool,
    /// Whether no circuit breaker is configured. `breaker` is then `closed`.
    pub breaker_off: bool,
    pub since: Option<i64>,
    /// How its latest calls for different keys have ended: `up`, `doubtful` (a few, of which most fail),
    /// `rejecting` (most fail permanently) or `failing`.
    #[serde(serialize_with = "estimate::serialize_health")]
    #[schema(value_type = String)]
    pub health: HandlerHealth,
    /// Present if `health` is `failing`.
    #[serde(skip_serializing_if = "is_default")]
    #[schema(required = false)]
    pub outage: bool,
    /// The OpenAPI document takes these fields from the table of gauges.
    #[serde(flatten, serialize_with = "serialize_reported")]
    #[schema(ignore)]
    pub gauges: Gauges,
    /// What keeps `concurrency_limit` from rising: `demand`, `capacity`, `rejections`, `concurrency`,
    /// `window`, `memory` or `open-files`. `None` unless the worker reports it.
    pub concurrency_bound: Option<String>,
    /// `None` unless the worker reports hung calls.
    pub hung: Option<HungCalls>,
    #[serde(flatten)]
    pub calls: Calls,
    /// With the time of the heartbeat.
    #[serde(skip)]
    pub(super) totals: Option<(i64, Totals)>,
    /// See [`CallSummary::age`].
    #[serde(skip)]
    pub(super) call_age: Option<u64>,
}

impl WorkerReport {
    pub fn new(name: &str, tasks: Vec<i32>, heartbeat: &Heartbeat) -> Self {
        let health = if heartbeat.outage {
            HandlerHealth::Failing
        } else {
            estimate::health_named(&heartbeat.health).unwrap_or_default()
        };
        Self {
            name: name.to_owned(),
            host: heartbeat.host.clone(),
            tasks,
            breaker: heartbeat.breaker.clone(),
            open: heartbeat.open,
            // An unreadable token opens the breaker even if none is configured.
            breaker_off: heartbeat.has_breaker == Some(false)
                && heartbeat.breaker == BreakerState::Closed.as_str(),
            since: heartbeat.since,
            health,
            outage: heartbeat.outage,
            gauges: heartbeat.gauges,
            concurrency_bound: heartbeat.concurrency_bound.clone(),
            hung: heartbeat.hung,
            calls: heartbeat.calls.clone(),
            totals: Some(heartbeat.at).zip(heartbeat.totals.clone()),
            call_age: heartbeat.recent.as_ref().and_then(|recent| recent.age),
        }
    }
}

/// The calls of a worker that have been running for 10 seconds or more. A batch is one call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct HungCalls {
    #[schema(required)]
    pub calls: usize,
    #[schema(required)]
    pub oldest_seconds: f64,
    /// Whether they leave no room for another call.
    #[schema(required)]
    pub all_slots: bool,
}

/// The calls of one worker, or of all.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Calls {
    /// Calls per second. `None` if a worker has no limit.
    pub rate: Option<f64>,
    pub tokens: Option<f64>,
    /// By `new`, `retry`, `replay`.
    pub shares: BTreeMap<String, ShareUsage>,
}

/// The calls for new records, for retries or for replays.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShareUsage {
    pub calls: u64,
    pub per_second: f64,
}

/// Takes the values of the whole worker, without its tasks.
impl From<&Stats> for Heartbeat {
    fn from(stats: &Stats) -> Self {
        let status = &stats.worker;
        let used = |share: Share| {
            let calls = *status.calls.of(share);
            let per_second = *status.recent.of(share);
            (share.as_str().to_owned(), ShareUsage { calls, per_second })
        };
        let handler = status.handler;
        let mut gauges = stats.gauges;
        gauges.concurrency_limit = handler
            .limit
            .map(|limit| limit.calls)
            .or(gauges.concurrency_limit);
        Self {
            breaker: status.breaker.as_str().to_owned(),
            open: status.breaker.is_open(),
            has_breaker: stats.gauges.breaker_configured.map(|value| value != 0),
            since: status.since.map(Timestamp::as_millis),
            health: estimate::health_name(handler.health).to_owned(),
            outage: handler.health == HandlerHealth::Failing,
            concurrency_bound: handler.limit.map(|limit| limit.bound.as_str().to_owned()),
            recent: Some(CallSummary {
                latency: handler.latency.map(LatencySummary::from),
                ..CallSummary::default()
            }),
            calls: Calls {
                rate: status.rate,
                tokens: status.rate.and(Some(status.tokens)),
                shares: Share::ALL.map(used).into(),
            },
            gauges,
            wait_reasons: wait_reasons::named(&stats.waiting),
            stopped_keys: StopSummary::from(&stats.stopped),
            ..Self::default()
        }
    }
}

/// The recent calls of a worker; see [`crate::lag::calls::CallHistory`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CallSummary {
    pub(crate) succeeded: u64,
    pub(crate) failed: u64,
    /// The dead letters without a call. The failures of a party include them.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) uncalled: u64,
    /// Failures since the last success.
    pub(crate) consecutive_failures: u64,
    /// Milliseconds since the last of these calls. It is an age so that clock skew does not matter.
    pub(crate) age: Option<u64>,
    /// The most frequent kinds among the latest failures.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) failures: Vec<FailureSummary>,
    /// Milliseconds since the last success.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) success_age: Option<u64>,
    /// The latest failure that is not retried.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) rejection: Option<FailureSummary>,
    /// The latest bursts of such failures.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) bursts: Vec<super::parties::burst::Burst>,
    /// From the worker's estimate, not from its history.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) latency: Option<LatencySummary>,
}

/// One kind of failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FailureSummary {
    pub(crate) class: String,
    pub(crate) reason: String,
    pub(crate) status: Option<u16>,
    pub(crate) count: u64,
    /// Milliseconds since the last one.
    pub(crate) age: u64,
    /// The HTTP client's error. A 0.5.0 worker also sends the handler's text.
    pub(crate) detail: String,
    /// Without credentials and query.
    pub(crate) url: Option<String>,
}

/// The records that a worker has dropped as stale since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StaleSummary {
    pub(crate) source: Option<DropSummary>,
    pub(crate) retries: Option<DropSummary>,
}

/// One kind of stale record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DropSummary {
    pub(crate) count: u64,
    /// Milliseconds since the last one.
    pub(crate) age: u64,
}

/// The status of one task; see [`redrive_core::worker::status::TaskStatus`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskHeartbeat {
    pub progress: Progress,
    /// Milliseconds for which `progress` has not changed without a known cause.
    pub stood: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub restoring: bool,
    /// Whether the task, or its source, waits for the next round of a growth.
    #[serde(skip_serializing_if = "is_default")]
    pub growing: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub on_trial: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub pause: Option<PauseSummary>,
    #[serde(skip_serializing_if = "is_default")]
    pub blocked: Vec<String>,
    /// The command that an operator must run to unblock the task.
    #[serde(skip_serializing_if = "is_default")]
    pub asks: Option<String>,
    /// The source topic for which the task's copier waits for an operator.
    #[serde(skip_serializing_if = "is_default")]
    pub blocking_topic: Option<String>,
    /// By lane.
    #[serde(skip_serializing_if = "is_default")]
    pub heads: BTreeMap<String, HeadSummary>,
    #[serde(skip_serializing_if = "is_default")]
    pub keys: Option<KeySummary>,
    /// `None` until the cases are loaded.
    pub cases: Option<CaseSummary>,
}

/// What a task has committed since it was assigned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The source offset.
    pub offset: i64,
    /// The number of source records.
    pub taken: u64,
    pub completed: u64,
    pub dead: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PauseSummary {
    pub at: Option<i64>,
    pub by: Option<String>,
    pub ticket: Option<String>,
}

impl From<Pause> for PauseSummary {
    fn from(Pause { by, at, ticket }: Pause) -> Self {
        let at = at.map(Timestamp::as_millis);
        Self { at, by, ticket }
    }
}

/// See [`redrive_core::worker::status::Head`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HeadSummary {
    pub offset: i64,
    pub stamp: i64,
    pub due: i64,
    pub queued: bool,
    /// Milliseconds for which this record has been the head without a known cause.
    pub stood: u64,
    /// The expedited and cancelled records that the lane has not reached.
    #[serde(skip_serializing_if = "is_default")]
    pub withdrawn: u64,
}

/// See [`redrive_core::operator::case::Tally`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CaseSummary {
    /// By state name: the count, and when the oldest case was opened.
    #[serde(skip_serializing_if = "is_default")]
    pub states: BTreeMap<String, (u64, i64)>,
    /// The oldest cases that hold only a payload reference: source timestamp, state name and count.
    #[serde(skip_serializing_if = "is_default")]
    pub references: Vec<(i64, String, u64)>,
    /// Set if the dead letter topic has a limited retention, although open cases must not expire.
    #[serde(skip_serializing_if = "is_default")]
    pub letters: Option<LetterRetention>,
}

/// See [`redrive_kafka::admin::trimming::ExpiringLetters`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LetterRetention {
    pub seconds: u64,
    pub renewed_before: Option<i64>,
}

impl CaseSummary {
    /// Keeps a heartbeat small, since it covers all tasks of a worker.
    pub const MOST_REFERENCES: usize = 16;
}

/// See [`redrive_core::worker::status::KeyStatus`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeySummary {
    pub versions: usize,
    pub held: usize,
    pub oldest_held: Option<i64>,
    /// Milliseconds for which this worker has held the oldest record.
    pub held_for: Option<u64>,
}

impl TaskHeartbeat {
    /// Continues [`KeySummary::held_for`] from the heartbeat sent `ago`. A record's timestamp cannot
    /// give it, because a record of a backlog is already old when it is held.
    fn held_for(&self, earlier: &Self, ago: u64, now: i64) -> Option<u64> {
        let before = earlier.keys?;
        // Without a backlog, two records were held as far apart as their timestamps are.
        let apart = self.keys?.oldest_held?.abs_diff(before.oldest_held?);
        let has_backlog = self
            .heads
            .get("source")
            .is_some_and(|head| now.saturating_sub(head.stamp) > BACKLOG_MILLIS);
        let held_for = before.held_for?.saturating_add(ago).saturating_sub(apart);
        (apart == 0 || !has_backlog).then_some(held_for)
    }
}

impl Heartbeat {
    /// Adds the summary of the worker's call history. The latency stays that of its estimate.
    pub fn set_calls(&mut self, calls: CallSummary) {
        let latency = self.recent.as_ref().and_then(|recent| recent.latency);
        self.recent = Some(CallSummary { latency, ..calls });
    }

    /// Whether the task is neither paused, blocked nor stopped by the circuit breaker.
    pub(crate) fn works_on(&self, task: &TaskHeartbeat) -> bool {
        !self.open && self.blocked.is_empty() && task.blocked.is_empty() && task.pause.is_none()
    }

    /// Updates how long tasks, heads and held records have not advanced, from the heartbeat sent
    /// `ago`. This lets a one-off reader detect a stall.
    pub fn follow(&mut self, before: &Self, ago: Duration) {
        let ago = millis(ago);
        for (partition, task) in &mut self.tasks {
            let earlier = before.tasks.get(partition);
            let held_for = earlier.and_then(|earlier| task.held_for(earlier, ago, self.at));
            if let Some(keys) = &mut task.keys {
                keys.held_for = held_for.or(Some(0));
            }
            let Some(earlier) = earlier.filter(|task| before.works_on(task)) else {
                continue;
            };
            task.stood = if task.progress == earlier.progress {
                earlier.stood.saturating_add(ago)
            } else {
                0
            };
            for (lane, head) in &mut task.heads {
                let same = earlier
                    .heads
                    .get(lane)
                    .filter(|was| was.offset == head.offset && was.due <= before.at && !was.queued);
                head.stood = same.map_or(0, |was| was.stood.saturating_add(ago));
            }
        }
    }
}

/// Unlike a heartbeat, a report has `null` for a gauge without a value.
fn serialize_reported<S: Serializer>(gauges: &Gauges, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(gauge::reported().map(|(gauge, _)| (gauge.name, (gauge.value)(gauges))))
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod stored_format_tests;
