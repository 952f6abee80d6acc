//! What is shown of an app: the one form behind command line, page, `/lag` and `/metrics`.
//!
//! Counts of lanes are spans of offsets, in which the ends of transactions count. Times are milliseconds since 1970, and
//! `*_seconds` are as of [`PipelineLag::at`]. `None`, in JSON `null`, says that something is not known or does not apply.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::lag::incident::IncidentKind;
use crate::lag::state::State;

/// All pipelines of an app.
#[derive(Clone, Debug, Serialize)]
pub struct Lag {
    pub(crate) app: String,
    /// The next one follows about so much later.
    pub(crate) refresh_seconds: f64,
    pub pipelines: Vec<PipelineLag>,
}

impl Lag {
    /// Removes what must not be served without a login: the handler's text and URL.
    pub(super) fn redacted(mut self) -> Self {
        for pipeline in &mut self.pipelines {
            pipeline
                .failure
                .iter_mut()
                .for_each(|failure| (failure.detail, failure.url) = (None, None));
            pipeline
                .incident
                .iter_mut()
                .for_each(|incident| incident.check_url = None);
        }
        self
    }

    /// Room for it in any form. What is not written of that is never resident, unlike what a buffer leaves behind that grows.
    pub(crate) fn buffer(&self) -> Vec<u8> {
        const PER_PARTITION: usize = 1024;
        Vec::with_capacity(
            self.pipelines
                .iter()
                .flat_map(|it| &it.lanes)
                .map(|lane| lane.partitions.len() * PER_PARTITION)
                .sum(),
        )
    }
}

/// One pipeline at one moment.
#[derive(Clone, Debug, Default, Serialize)]
pub struct PipelineLag {
    pub pipeline: String,
    pub group: String,
    pub at: i64,
    /// How long it took to ask the brokers.
    pub took_seconds: f64,
    pub state: State,
    pub reason: String,
    /// 0 unless a person is needed.
    pub exit_code: u8,
    /// The command to type, without its `-f`.
    pub next: String,
    /// Every state that holds, `state` first: a pause does not hide that retention runs out.
    pub findings: Vec<Finding>,
    /// Failing calls or open dead letters. They change neither `state` nor `exit_code`.
    pub incident: Option<Incident>,
    /// Whether `exit_code` is not 0, or there is an incident.
    pub needs_attention: bool,
    /// Whether calls fail and none of the recent ones succeeded.
    pub nothing_succeeds: bool,
    /// `None` unless a worker reports its calls.
    pub recent_calls: Option<RecentCalls>,
    /// The most frequent recent failure.
    pub failure: Option<RecentFailure>,
    /// The partitions of its source.
    pub tasks: usize,
    /// Of all lanes; `None` where the brokers could not be asked, and then there are no lanes.
    pub total: Option<Numbers>,
    /// The source, the tiers by their delay, the replay lane, the control lane.
    pub lanes: Vec<LaneLag>,
    pub held: Vec<Held>,
    /// `None` unless the owners of all tasks have told theirs.
    pub cases: Option<Cases>,
    /// Losses that workers have passed, and nobody has acknowledged.
    pub losses: Vec<Loss>,
    /// `None` without workers, and until they were heard twice.
    pub forecast: Option<Forecast>,
    /// When what waits is due. Asked for only while a page is open.
    pub timeline: Option<Vec<Upcoming>>,
    pub paused: Vec<Paused>,
    pub blocked: Vec<Blocked>,
    pub restoring: Vec<i32>,
    /// Tasks whose records are handled one at a time, to find a lethal one.
    pub on_trial: Vec<i32>,
    pub workers: Vec<Worker>,
    /// The calls of all workers.
    pub together: Option<Calls>,
}

impl PipelineLag {
    /// Offsets that were deleted unread and are not acknowledged, whether a worker has passed them or not.
    pub(crate) fn lost(&self) -> u64 {
        self.losses
            .iter()
            .map(|loss| loss.records)
            .fold(self.total.unwrap_or_default().lost, u64::saturating_add)
    }

    /// Whether most of its recent calls fail.
    pub fn is_failing(&self) -> bool {
        self.incident
            .as_ref()
            .is_some_and(|incident| incident.kind == IncidentKind::Failing)
    }

    pub fn held_records(&self) -> usize {
        self.held
            .iter()
            .map(|held| held.records)
            .fold(0, usize::saturating_add)
    }

    pub(super) fn paused_tasks(&self) -> usize {
        self.paused.iter().map(|paused| paused.tasks.len()).sum()
    }
}

/// A state that holds, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub state: State,
    pub reason: String,
    pub(crate) needs_person: bool,
    pub(crate) next: String,
}

/// A problem that lag does not show.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Incident {
    pub kind: IncidentKind,
    /// Never has the handler's text.
    pub reason: String,
    /// The command to type, without its `-f`.
    pub next: String,
    /// Whether it is more urgent than the state, and is shown in its place.
    pub primary: bool,
    /// The handler's URL, if the next step is to check the handler. Only on the command line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_url: Option<String>,
}

/// The calls of the last 30 seconds. If the last calls failed, they are those of the 30 seconds before the last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct RecentCalls {
    pub(crate) succeeded: u64,
    /// Includes failed verifications, and records that were dead-lettered without a call.
    pub(crate) failed: u64,
    /// Failures since the last success, however long ago that was.
    pub(crate) consecutive_failures: u64,
    /// Since the last of them; `None` if there are none.
    pub(crate) age_seconds: Option<f64>,
}

/// The most frequent kind of failure in the 30 seconds before the latest failure.
#[derive(Clone, Debug, PartialEq, Serialize)]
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
    /// The handler's or the client's text, masked. Only on the command line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The handler's URL without credentials and query. Only on the command line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

/// Of one partition of a lane; of several, the sum of their counts and the worst of the rest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Numbers {
    pub due: u64,
    pub waiting: u64,
    /// Behind the first record of an open transaction.
    pub uncommitted: u64,
    /// Deleted unread, and not yet passed by a worker.
    pub lost: u64,
    /// High watermark − committed.
    pub classic: u64,
    /// For how long the first record without a fate has been due; 0 where none is.
    pub due_lag_seconds: Option<f64>,
    /// Until the first one is due, where any waits; 0 where it is.
    pub next_due_seconds: Option<f64>,
    /// Committed − log start.
    pub retention_margin: i64,
    /// Until retention may delete the first one; negative once it may.
    pub expires_in_seconds: Option<f64>,
    /// For how long records have been due without a commit.
    pub stalled_seconds: f64,
    /// For how long one open transaction has held the last stable offset.
    pub pinned_seconds: f64,
}

/// One lane.
#[derive(Clone, Debug, Default, Serialize)]
pub struct LaneLag {
    /// `source`, `retry.5s`, `control`.
    pub lane: String,
    pub topic: String,
    /// Of a tier.
    pub delay_seconds: Option<f64>,
    /// `None`: without a limit of time, or not ours to know.
    pub retention_seconds: Option<f64>,
    /// Handler start − due: the mean of the last second, of the worker where that is worst.
    pub lateness_seconds: Option<f64>,
    #[serde(flatten)]
    pub numbers: Numbers,
    pub partitions: Vec<PartitionLag>,
}

/// One partition of a lane.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct PartitionLag {
    pub partition: i32,
    /// S.
    pub log_start: i64,
    /// C; `None` where the group has no offset.
    pub committed: Option<i64>,
    /// L.
    pub last_stable: i64,
    /// H.
    pub high_watermark: i64,
    #[serde(flatten)]
    pub numbers: Numbers,
}

/// What a task keeps of keys.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Held {
    pub(crate) partition: i32,
    /// Held behind their keys.
    pub(crate) records: usize,
    /// The age of the oldest of them by its timestamp in the source; 0 where there is none. Only a worker knows.
    pub oldest_seconds: Option<f64>,
    /// Keys with a version. Only a worker knows.
    pub(crate) version_keys: Option<usize>,
}

/// The cases of a pipeline.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Cases {
    /// How many there are in each state, by its word; all states are there.
    pub states: BTreeMap<&'static str, u64>,
    /// The age of the oldest of each unfinished state that has any, up to a minute too high.
    pub oldest_seconds: BTreeMap<&'static str, f64>,
    /// Until retention may delete the first dead letter that awaits a person, or the source record that one refers to.
    pub(crate) evidence_expires_seconds: Option<f64>,
    pub(crate) owner: Option<String>,
    pub(crate) runbook: Option<String>,
}

/// What a task has lost.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Loss {
    pub partition: i32,
    /// What a topic held that was made anew is not among them: nobody knows.
    pub records: u64,
    /// When it last did.
    pub at: i64,
}

/// How fast records come and go, over about ten seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Forecast {
    /// λ.
    pub arrivals_per_second: f64,
    /// μ: successes.
    pub completions_per_second: f64,
    pub dead_letters_per_second: f64,
    /// Whether all that was due one refresh ago is committed: then there is nothing to forecast.
    pub keeps_up: bool,
    /// T of the slowest partition; `None` where one does not drain.
    pub drain_seconds: Option<u64>,
}

/// What is due in a span of the next hour, which begins where the one before ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Upcoming {
    pub(crate) within_seconds: u64,
    pub(crate) records: u64,
}

/// Tasks that one request has paused.
#[derive(Clone, Debug, Serialize)]
pub struct Paused {
    pub tasks: Vec<i32>,
    pub by: Option<String>,
    pub at: Option<i64>,
    pub ticket: Option<String>,
}

/// Tasks with one trouble.
#[derive(Clone, Debug, Serialize)]
pub struct Blocked {
    pub tasks: Vec<i32>,
    /// As in `redrive_blocked_seconds_total`, or `no-worker`.
    pub(crate) by: String,
    pub why: String,
}

/// A worker that lives.
#[derive(Clone, Debug, Serialize)]
pub struct Worker {
    /// `<instance>/<thread>`.
    pub name: String,
    pub tasks: Vec<i32>,
    /// `closed`, `closing`, or why it is open.
    pub breaker: String,
    pub open: bool,
    /// Whether no circuit breaker is configured. `breaker` is then `closed`.
    pub breaker_off: bool,
    pub since: Option<i64>,
    /// The current limit on concurrent calls; `None` if the handler has none.
    pub concurrency_limit: Option<usize>,
    #[serde(flatten)]
    pub calls: Calls,
}

/// The calls of one worker, or of all.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Calls {
    /// Per second; `None` where a worker has no limit.
    pub rate: Option<f64>,
    pub tokens: Option<f64>,
    /// By `new`, `retry`, `replay`.
    pub shares: BTreeMap<String, Used>,
}

/// The calls of one share.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Used {
    pub calls: u64,
    pub per_second: f64,
}
