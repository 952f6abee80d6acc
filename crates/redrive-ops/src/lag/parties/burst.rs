//! Finds the tenants and source topics whose records were rejected in a burst. Heartbeats count
//! cases only by state, so a burst is what links open dead letters to a party.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{MIN_FAILURES, Subject, subject_or_unknown};
use crate::lag::calls::{WINDOW, is_rejection, millis, sum, summarise};
use crate::lag::heartbeat::FailureSummary;
use redrive_core::time::Monotonic;
use redrive_core::worker::calls::{CallCounts, FailureKind};
use redrive_core::worker::party::Party;

/// A heartbeat is written every second, so it has only the latest bursts.
const MAX_REPORTED: usize = 4;

/// A party's latest burst in one worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Burst {
    #[serde(deserialize_with = "subject_or_unknown")]
    pub(crate) subject: Subject,
    /// Milliseconds since its first rejection.
    pub(crate) age: u64,
    /// Its last rejection, with the count of the whole burst.
    pub(crate) last: FailureSummary,
}

#[derive(Debug, Default)]
pub(in crate::lag) struct BurstHistory {
    runs: BTreeMap<Party, Run>,
    /// The latest runs that were long enough. They stay, because their cases may.
    bursts: BTreeMap<Party, Run>,
}

/// Rejections of one party, each within [`WINDOW`] of the previous one.
#[derive(Clone, Debug)]
struct Run {
    first: Monotonic,
    last: Monotonic,
    count: u64,
    /// The rejections of all parties since `first`.
    total: u64,
    /// With its detail and its server.
    example: (FailureKind, String, Option<Box<str>>),
}

impl BurstHistory {
    /// Takes the calls since the previous sample.
    pub(in crate::lag) fn record(&mut self, counts: &CallCounts, now: Monotonic) {
        let rejections = || counts.failed.iter().filter(|(kind, _)| is_rejection(kind));
        let Some((usual, failures)) = rejections().max_by_key(|(_, failures)| failures.count)
        else {
            return;
        };
        let total = sum(rejections().map(|(_, failures)| failures.count));
        let retried =
            sum(counts.failed.values().map(|failures| failures.count)).saturating_sub(total);
        self.runs.retain(|_, run| now.since(run.last) < WINDOW);
        self.runs.values_mut().for_each(|run| run.total += total);
        for (party, calls) in &counts.parties.calls {
            // A sample has the kind of only the first failure of a party.
            let own = calls
                .example
                .as_ref()
                .filter(|failure| is_rejection(&failure.kind));
            let count = own.map_or(calls.failed.saturating_sub(retried), |_| calls.failed);
            let count = count.min(total);
            if count == 0 || matches!(party, Party::Server(_)) {
                continue;
            }
            let example = match own {
                Some(failure) => (
                    failure.kind.clone(),
                    failure.detail.clone(),
                    failure.server.clone(),
                ),
                None if count == total => (
                    usual.clone(),
                    failures.detail.clone(),
                    failures.server.clone(),
                ),
                // The text may be that of another party.
                None => (usual.clone(), String::new(), None),
            };
            let earlier = self.runs.get(party);
            let run = Run {
                first: earlier.map_or(now, |run| run.first),
                last: now,
                count: earlier.map_or(0, |run| run.count) + count,
                total: earlier.map_or(total, |run| run.total),
                example,
            };
            if run.count >= MIN_FAILURES && run.stands_out() {
                self.bursts.insert(party.clone(), run.clone());
            }
            self.runs.insert(party.clone(), run);
        }
        self.runs.retain(|_, run| run.stands_out());
        let mut bursts = Vec::from_iter(std::mem::take(&mut self.bursts));
        bursts.sort_by_key(|(_, run)| Reverse(run.last));
        self.bursts.extend(bursts.into_iter().take(MAX_REPORTED));
    }

    /// `url` must be redacted.
    pub(in crate::lag) fn summary(&self, url: Option<&str>, now: Monotonic) -> Vec<Burst> {
        let burst = |(party, run): (&Party, &Run)| {
            let (kind, detail, server) = &run.example;
            Burst {
                subject: party.into(),
                age: millis(now.since(run.first)),
                last: summarise(
                    kind,
                    (detail, server.as_deref()),
                    run.count,
                    millis(now.since(run.last)),
                    url,
                ),
            }
        };
        self.bursts.iter().map(burst).collect()
    }
}

impl Run {
    /// Whether the party has more than twice as many rejections as all others.
    const fn stands_out(&self) -> bool {
        self.count > self.total.saturating_sub(self.count).saturating_mul(2)
    }
}
