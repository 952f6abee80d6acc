//! The recent calls of each tenant, server and source topic, summed over the heartbeats of all workers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};

use crate::lag::calls::sum;
use crate::lag::consumer::Concern;
use crate::lag::dead_letters::{self, Reasons};
use crate::lag::estimate::LatencySummary;
use crate::lag::heartbeat::{FailureSummary, Heartbeat};
use crate::lag::memory::Memory;
use crate::lag::problems::Severity;
use crate::lag::report::{PipelineLag, RecentFailure};
use redrive_core::config::policy::Policy;
use redrive_core::worker::party::Party;
use redrive_telemetry::notice::Notice;

pub(super) mod burst;
mod failing;
pub mod history;
mod shares;

pub(super) use failing::{FailingParty, failing, rest_fails};

/// As for a tenant's circuit breaker. At an error rate of 2%, it happens once in 300 million calls.
const MIN_FAILURES: u64 = 5;

/// The party that a summary is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Subject {
    Server(usize),
    Topic(String),
    Tenant(String),
    /// A key is record data, so a heartbeat does not say which.
    Key,
    /// A kind of a later release.
    #[default]
    Unknown,
}

/// An unknown kind must not make the whole heartbeat unreadable.
fn subject_or_unknown<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Subject, D::Error> {
    let value = serde_json::Value::deserialize(deserializer)?;
    Ok(serde_json::from_value(value).unwrap_or_default())
}

impl From<&Party> for Subject {
    fn from(party: &Party) -> Self {
        match party {
            Party::Server(index) => Self::Server(*index),
            Party::Topic(topic) => Self::Topic(topic.to_string()),
            Party::Tenant(tenant) => Self::Tenant(tenant.to_string()),
        }
    }
}

/// The calls of one party in the last 30 seconds: in one worker, or in all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartySummary {
    #[serde(deserialize_with = "subject_or_unknown")]
    pub(crate) subject: Subject,
    pub(crate) succeeded: u64,
    pub(crate) failed: u64,
    /// For a key, the attempts of the record that blocks it.
    pub(crate) consecutive_failures: u64,
    /// Milliseconds since the first failure or hung call after its last success.
    pub(crate) failing_for: Option<u64>,
    pub(crate) hung: usize,
    /// The age of the oldest hung call, in milliseconds.
    pub(crate) hung_for: u64,
    /// The records behind a key.
    pub(crate) held: usize,
    /// For a key, when the record that blocks it first failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) since: Option<i64>,
    pub(crate) example: Option<FailureSummary>,
    /// All successes and failures of the workers that report it.
    #[serde(skip)]
    calls_of_workers: (u64, u64),
}

impl PartySummary {
    pub(super) const fn mostly_fails(&self) -> bool {
        self.failed >= MIN_FAILURES && self.failed > self.succeeded
    }

    fn is_down(&self) -> bool {
        self.failing_for.is_some() && (self.consecutive_failures >= MIN_FAILURES || self.hung > 0)
    }

    pub(super) fn is_suspect(&self) -> bool {
        self.mostly_fails() || self.is_down()
    }

    fn add(&mut self, other: &Self) {
        if other.failed > self.failed || self.example.is_none() {
            self.example.clone_from(&other.example);
        }
        self.succeeded = self.succeeded.saturating_add(other.succeeded);
        self.failed = self.failed.saturating_add(other.failed);
        self.consecutive_failures = self
            .consecutive_failures
            .saturating_add(other.consecutive_failures);
        // A success in any worker shows that the party is not down.
        self.failing_for = self
            .failing_for
            .zip(other.failing_for)
            .map(|(one, other)| one.max(other));
        let (succeeded, failed) = &mut self.calls_of_workers;
        *succeeded = succeeded.saturating_add(other.calls_of_workers.0);
        *failed = failed.saturating_add(other.calls_of_workers.1);
        self.hung = self.hung.saturating_add(other.hung);
        self.hung_for = self.hung_for.max(other.hung_for);
    }
}

/// What the detectors need beyond the numbers of a report. It has names and the handler's texts, so only
/// [`problems`](crate::lag::problems) shows it.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    pub(super) parties: Vec<PartySummary>,
    /// The key whose blocker has failed most often.
    pub(super) key: Option<PartySummary>,
    /// Milliseconds since the last success of any worker.
    pub(super) success_age: Option<u64>,
    /// The report's `failure` before it was redacted.
    pub(super) failure: Option<RecentFailure>,
    /// The source topic that blocks the copier's task.
    pub(super) blocking_topic: Option<String>,
    /// The latest failure that is not retried.
    pub(super) rejection: Option<FailureSummary>,
    /// The records that have recently become dead letters without a call.
    pub(super) uncalled: u64,
    /// The bursts of dead letters in each worker.
    pub(super) bursts: Vec<burst::Burst>,
    /// The latency of the worker whose calls have been slow for the longest.
    pub(super) slow: Option<LatencySummary>,
    /// The dead letters that the workers have recently committed.
    pub(super) dead_letters: Reasons,
    pub(super) memory: Memory,
    /// The errors and missing ACLs of all workers, the oldest first.
    pub(super) notices: Vec<Notice>,
    /// Whether the problems may be served without a login.
    pub(super) is_public: bool,
    /// Whether held records share the memory limit of deferred ones.
    pub(super) is_strict: bool,
    /// Whether records are also held behind one that only waits for its due time.
    pub(super) delays_hold_keys: bool,
    /// The delay of the first tier, if records wait behind a retry.
    pub(super) first_retry: Option<Duration>,
    /// Set if most calls or polls fail, or if records become dead letters without a call.
    pub(super) most_fail: Option<Severity>,
    pub(super) concerns: Vec<Concern>,
    pub(super) data_warnings: BTreeSet<String>,
    /// Whether the brokers did not return the offsets.
    pub(super) is_unreachable: bool,
    /// Whether they rejected the login.
    pub(super) is_refused: bool,
    /// Why offsets or heartbeats are missing.
    pub(super) unknown: Option<String>,
    /// Whether the backlog has grown for five minutes.
    pub(super) has_grown: bool,
    /// The tasks that wait for the next round of a growth of the source.
    pub(super) awaiting_round: Vec<i32>,
    /// Whether some task is known not to be working, so that growth is expected.
    pub(super) is_halted: bool,
    /// Whether retention can ever delete a part of the backlog.
    pub(super) can_expire: bool,
    /// Whether the brokers did not report the retention.
    pub(super) lacks_retention: bool,
    /// Whether the group's offsets were committed on another cluster.
    pub(super) has_foreign_offsets: bool,
    /// The seconds that a slow handler adds to the thresholds of `BEHIND` and `STALLED`.
    pub(super) long_call: f64,
}

impl Evidence {
    pub(super) fn of(heartbeats: &[&Heartbeat], policy: &Policy) -> Self {
        let workers = || heartbeats.iter().copied();
        let calls = || workers().filter_map(|worker| worker.recent.as_ref());
        let mut notices = Vec::from_iter(workers().flat_map(|worker| worker.notices.clone()));
        notices.sort_by_key(|notice| notice.since);
        let mut parties: BTreeMap<&Subject, PartySummary> = BTreeMap::new();
        for worker in workers() {
            let calls_of_workers = worker.recent.as_ref().map_or((0, 0), |recent| {
                let failed = recent.failed.saturating_add(recent.uncalled);
                (recent.succeeded, failed)
            });
            let is_party =
                |party: &&PartySummary| !matches!(party.subject, Subject::Key | Subject::Unknown);
            for party in worker.parties.iter().filter(is_party) {
                let own = PartySummary {
                    calls_of_workers,
                    ..party.clone()
                };
                parties
                    .entry(&party.subject)
                    .and_modify(|all| all.add(&own))
                    .or_insert(own);
            }
        }
        let reported = workers().flat_map(|worker| &worker.parties);
        let keys = reported.filter(|party| party.subject == Subject::Key);
        let rejections = calls().filter_map(|recent| recent.rejection.as_ref());
        let first_tier = policy.schedule.delays.first().copied();
        let latencies = calls().filter_map(|recent| recent.latency);
        Self {
            slow: latencies
                .filter(|latency| latency.slow_for.is_some())
                .max_by_key(|latency| latency.slow_for),
            parties: parties.into_values().collect(),
            key: keys.max_by_key(|key| key.consecutive_failures).cloned(),
            bursts: calls().flat_map(|recent| recent.bursts.clone()).collect(),
            success_age: calls().filter_map(|recent| recent.success_age).min(),
            rejection: rejections.min_by_key(|rejection| rejection.age).cloned(),
            uncalled: sum(calls().map(|recent| recent.uncalled)),
            notices,
            data_warnings: workers()
                .flat_map(|worker| worker.data_warnings.clone())
                .collect(),
            dead_letters: dead_letters::total(workers().map(|worker| &worker.dead_letters)),
            is_strict: policy.order.is_strict(),
            delays_hold_keys: policy.order.is_strict() && policy.due.is_some(),
            first_retry: if policy.order.parks() {
                first_tier
            } else {
                None
            },
            ..Self::default()
        }
    }

    /// The parties that fail, each with when that began.
    pub(super) fn failing(&self) -> impl Iterator<Item = (&PartySummary, i64)> {
        self.memory.failing_parties.iter().filter_map(|party| {
            let mut summaries = self.parties.iter();
            let summary = summaries.find(|summary| summary.subject == party.subject)?;
            Some((summary, party.since))
        })
    }
}

/// The backlog of a tenant, if the workers report it.
pub(super) fn deferred(lag: &PipelineLag, subject: &Subject) -> Option<u64> {
    let Subject::Tenant(name) = subject else {
        return None;
    };
    let mut all = lag.tenants.iter().flat_map(|tenants| &tenants.all);
    Some(all.find(|tenant| tenant.tenant.as_str() == name)?.deferred)
}
