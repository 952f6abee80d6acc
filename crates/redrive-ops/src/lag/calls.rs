//! Recent handler calls: the history that a worker keeps for its heartbeat, and the sum over the
//! workers of a pipeline.
//!
//! Failures do not age out while nothing replaces them. The cause therefore stays visible after a
//! backlog has been dead-lettered, and between the probes of an open circuit breaker.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::lag::heartbeat::{CallSummary, FailureSummary};
use crate::lag::parties::burst::BurstHistory;
use crate::lag::report::{HungCalls, RecentCalls, RecentFailure};
use redrive_core::record::class::Class;
use redrive_core::time::{Monotonic, Timestamp};
use redrive_core::worker::calls::{CallCounts, FailureKind};
use redrive_core::worker::party::{ExampleFailure, HUNG_AFTER};
use redrive_telemetry::cause;

/// Calls within this time are recent.
pub(super) const WINDOW: Duration = Duration::from_secs(30);

/// A heartbeat is written every second, so it has only the most frequent kinds, and their details
/// are truncated.
const MAX_KINDS: usize = 3;
const MAX_DETAIL_CHARS: usize = 300;

/// The largest default timeout. A longer one declares that calls are slow.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// The recent calls of one worker, oldest first.
#[derive(Debug, Default)]
pub struct CallHistory {
    /// The last [`WINDOW`]. If the latest sample has only failures, the window ends there and not
    /// at the present.
    samples: VecDeque<CallSample>,
    /// The [`WINDOW`] that ends at the latest failure.
    failures: VecDeque<KeptFailure>,
    /// The dead letters without a call in the last [`WINDOW`].
    uncalled: VecDeque<(Monotonic, u64)>,
    consecutive_failures: u64,
    /// Whether a call other than a poll has failed since the last success.
    has_failed_request: bool,
    succeeded_at: Option<Monotonic>,
    /// The latest failure that is not retried. It explains dead letters long after other failures.
    rejection: Option<KeptFailure>,
    bursts: BurstHistory,
}

#[derive(Clone, Copy, Debug)]
struct CallSample {
    at: Monotonic,
    succeeded: u64,
    failed: u64,
}

/// Failures of one kind, with the time and the text of the latest.
#[derive(Clone, Debug)]
pub(super) struct KeptFailure {
    pub(super) at: Monotonic,
    pub(super) count: u64,
    pub(super) kind: FailureKind,
    pub(super) detail: String,
    pub(super) server: Option<Box<str>>,
}

impl CallHistory {
    /// Takes the calls since the previous sample.
    pub fn record(&mut self, counts: CallCounts, now: Monotonic) {
        let failed = sum(counts.failed.values().map(|failures| failures.count))
            .saturating_sub(counts.uncalled);
        self.has_failed_request =
            failed > counts.failed_polls || self.has_failed_request && counts.succeeded == 0;
        // Running polls show that a failed poll was an exception. They far outnumber requests, so
        // they must not hide the failures of those.
        let succeeded = if self.has_failed_request {
            counts.succeeded
        } else {
            counts.succeeded.saturating_add(counts.running_polls)
        };
        self.succeeded_at = (succeeded > 0).then_some(now).or(self.succeeded_at);
        self.uncalled.retain(|(at, _)| now.since(*at) < WINDOW);
        self.uncalled.push_back((now, counts.uncalled));
        let kept = counts
            .failed
            .into_iter()
            .map(|(kind, failures)| KeptFailure {
                at: now,
                count: failures.count,
                kind,
                detail: failures.detail,
                server: failures.server,
            });
        let kept = Vec::from_iter(kept);
        let rejections = kept.iter().filter(|failure| failure.is_rejection());
        if let Some(usual) = rejections.max_by_key(|failure| failure.count) {
            self.bursts.record(usual, &kept, &counts.parties);
            self.rejection = Some(usual.clone());
        }
        if succeeded > 0 || failed > 0 {
            self.samples.push_back(CallSample {
                at: now,
                succeeded,
                failed,
            });
            self.consecutive_failures = if succeeded > 0 {
                0
            } else {
                self.consecutive_failures.saturating_add(failed)
            };
        }
        let end = self
            .samples
            .back()
            .filter(|last| last.succeeded == 0)
            .map_or(now, |last| last.at);
        self.samples.retain(|sample| end.since(sample.at) < WINDOW);
        if !kept.is_empty() {
            self.failures
                .retain(|failure| now.since(failure.at) < WINDOW);
            self.failures.extend(kept);
        }
    }

    /// The part of a heartbeat that reports calls. `url` must be redacted.
    pub fn summary(&self, url: Option<&str>, now: Monotonic) -> CallSummary {
        let age = |at| millis(now.since(at));
        let summary = |failure: &KeptFailure| failure.summary(url, now);
        let failures = by_kind(self.failures.iter().cloned());
        CallSummary {
            succeeded: sum(self.samples.iter().map(|sample| sample.succeeded)),
            failed: sum(self.samples.iter().map(|sample| sample.failed)),
            uncalled: sum(self.uncalled.iter().map(|(_, count)| *count)),
            consecutive_failures: self.consecutive_failures,
            age: self.samples.back().map(|last| age(last.at)),
            failures: failures.iter().take(MAX_KINDS).map(summary).collect(),
            bursts: self.bursts.summary(url, now),
            latency: None,
            success_age: self.succeeded_at.map(age),
            rejection: self.rejection.as_ref().map(summary),
        }
    }
}

/// How long a call may take without any alert. Zero unless the handler's timeout was raised.
pub(super) fn long_call(timeout: Duration) -> Duration {
    if timeout > DEFAULT_TIMEOUT {
        timeout
    } else {
        Duration::ZERO
    }
}

/// Summarises the ages of a worker's running calls. `slots` is the ceiling of the concurrency limit,
/// because hung calls do not count against the adaptive limit below it.
pub fn hung_calls(
    ages: impl Iterator<Item = Duration>,
    slots: Option<usize>,
    timeout: Duration,
) -> Option<HungCalls> {
    let hung_after = HUNG_AFTER.max(long_call(timeout));
    let hung: Vec<_> = ages.filter(|age| *age >= hung_after).collect();
    Some(HungCalls {
        calls: hung.len(),
        oldest_seconds: hung.iter().max()?.as_secs_f64(),
        all_slots: slots.is_some_and(|slots| hung.len() >= slots),
    })
}

impl KeptFailure {
    pub(super) fn of(example: &ExampleFailure, count: u64, at: Monotonic) -> Self {
        Self {
            at,
            count,
            kind: example.kind.clone(),
            detail: example.detail.clone(),
            server: example.server.clone(),
        }
    }

    /// Whether the failure is not retried.
    pub(super) const fn is_rejection(&self) -> bool {
        matches!(self.kind.class, Class::Permanent | Class::Poison)
    }

    /// `url` is the handler's.
    pub(super) fn summary(&self, url: Option<&str>, now: Monotonic) -> FailureSummary {
        let Self { kind, detail, .. } = self;
        let shown = match cause::shown_detail(url, kind, detail) {
            Some(detail) => detail,
            // A problem tells polls from calls by this prefix.
            None if detail.starts_with("poll: ") => "poll: `redrive pending ls` shows the response",
            None => "",
        };
        FailureSummary {
            class: kind.class.as_str().to_owned(),
            reason: kind.reason.to_string(),
            status: kind.status,
            count: self.count,
            age: millis(now.since(self.at)),
            detail: shown.chars().take(MAX_DETAIL_CHARS).collect(),
            url: cause::called_url(url, &kind.reason, self.server.as_deref()).map(str::to_owned),
        }
    }
}

/// Sums failures that are in the order of their time. The most frequent kind comes first.
pub(super) fn by_kind(failures: impl Iterator<Item = KeptFailure>) -> Vec<KeptFailure> {
    let mut kinds: BTreeMap<_, KeptFailure> = BTreeMap::new();
    for mut failure in failures {
        let earlier = kinds.get(&failure.kind).map_or(0, |earlier| earlier.count);
        failure.count = failure.count.saturating_add(earlier);
        kinds.insert(failure.kind.clone(), failure);
    }
    let mut kinds = Vec::from_iter(kinds.into_values());
    kinds.sort_by_key(|failure| Reverse((failure.count, failure.at)));
    kinds
}

/// See [`cause::hint`].
pub(super) fn hint(failure: &FailureSummary) -> Option<&'static str> {
    cause::hint(
        &failure.reason.parse().ok()?,
        failure.status,
        failure.url.as_deref(),
    )
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn seconds(millis: u64) -> f64 {
    Duration::from_millis(millis).as_secs_f64()
}

/// The age of a time in a heartbeat, in seconds.
pub(super) fn age(millis: i64, now: Timestamp) -> f64 {
    now.since(Timestamp::from_millis(millis)).as_secs_f64()
}

/// The calls of all workers; `None` without a worker.
pub(super) fn total(workers: &[&CallSummary]) -> Option<RecentCalls> {
    let active = latest(workers.iter().copied(), |news| news.age);
    let of = |count: fn(&CallSummary) -> u64| sum(active.iter().map(|(_, news)| count(news)));
    let all_fail = active.iter().all(|(_, news)| news.consecutive_failures > 0);
    (!workers.is_empty()).then(|| RecentCalls {
        succeeded: of(|news| news.succeeded),
        failed: of(|news| news.failed),
        consecutive_failures: if all_fail {
            of(|news| news.consecutive_failures)
        } else {
            0
        },
        age_seconds: active.first().map(|(age, _)| seconds(*age)),
    })
}

/// The most frequent kind among the latest failures of all workers.
pub(super) fn most_frequent(workers: &[&CallSummary]) -> Option<RecentFailure> {
    let all = workers.iter().flat_map(|news| &news.failures);
    let mut kinds = BTreeMap::new();
    for (_, failure) in latest(all, |failure| Some(failure.age)) {
        let kind = (&failure.class, &failure.reason, failure.status);
        let (count, _) = kinds.entry(kind).or_insert((0_u64, failure));
        *count = count.saturating_add(failure.count);
    }
    let (count, last) = kinds
        .into_values()
        .max_by_key(|(count, last)| (*count, Reverse(last.age)))?;
    Some(RecentFailure {
        class: last.class.clone(),
        reason: last.reason.clone(),
        status: last.status,
        count,
        age_seconds: seconds(last.age),
        summary: cause::describe(&last.class, &last.reason, last.status),
        hint: hint(last),
        detail: Some(last.detail.clone()).filter(|detail| !detail.is_empty()),
        url: last.url.clone(),
    })
}

/// Keeps the items whose age in milliseconds is within [`WINDOW`] of the newest, newest first. The
/// old failures of an idle worker must not outweigh the present calls of another.
fn latest<T>(items: impl Iterator<Item = T>, age: impl Fn(&T) -> Option<u64>) -> Vec<(u64, T)> {
    let mut items = Vec::from_iter(items.filter_map(|item| Some((age(&item)?, item))));
    items.sort_by_key(|(age, _)| *age);
    let newest = items.first().map_or(0, |(age, _)| *age);
    items.retain(|(age, _)| Duration::from_millis(age - newest) < WINDOW);
    items
}

pub(super) fn sum(counts: impl Iterator<Item = u64>) -> u64 {
    counts.fold(0, u64::saturating_add)
}
