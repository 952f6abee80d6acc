//! Simulates the handler calls of a worker: 10 a second for 6 tenants, 4 topics and 4 servers. 2% of
//! them fail with a 500, whatever else happens.

use std::time::Duration;

use serde_json::json;

use crate::lag::calls::CallHistory;
use crate::lag::calls::hung_calls;
use crate::lag::heartbeat::{EVERY, Heartbeat};
use crate::lag::parties::history::PartyHistory;
use redrive_core::record::class::{Class, Reason};
use redrive_core::record::position::TopicName;
use redrive_core::state::guard::KeyHash;
use redrive_core::time::{Monotonic, Timestamp};
use redrive_core::worker::calls::{CallCounts, FailureKind};
use redrive_core::worker::estimate::{HandlerEstimate, HandlerHealth, Latency};
use redrive_core::worker::party::{ExampleFailure, HUNG_AFTER, Party};
use redrive_core::worker::status::Stats;

const USUAL_LATENCY: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Traffic {
    random: Random,
    /// The calls a second, and the percentage of them that fail, instead of 10 and 2.
    load: Option<(u64, u64)>,
    /// Instead of [`USUAL_LATENCY`].
    pub(super) latency: Option<Duration>,
    /// `all` or a name, the percentage of its calls, and their status. Without one, they hang.
    pub(super) faults: Vec<(String, u64, Option<u16>)>,
    /// The attempt of a record that fails next, with 4 records behind its key.
    pub(super) blocker: Option<u32>,
    /// When that record first failed.
    pub(super) blocked_since: Option<Timestamp>,
    running: Vec<(Monotonic, [Party; 3])>,
    estimate: HandlerEstimate,
    calls: CallHistory,
    parties: PartyHistory,
}

/// Knuth's linear congruential generator.
#[derive(Default)]
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }
}

impl Traffic {
    pub(super) fn set_load(&mut self, calls: u64, noise: u64, seed: u64) {
        self.load = Some((calls, noise));
        self.random = Random(seed);
    }

    pub(super) fn second(&mut self, worker: &mut Heartbeat, timeout: Duration, now: Monotonic) {
        let mut counts = CallCounts::default();
        for _ in 0..self.load.map_or(10, |(calls, _)| calls) {
            self.call(&mut counts, now);
        }
        for (_, parties) in self
            .running
            .extract_if(.., |(at, _)| now.since(*at) >= timeout)
        {
            fail(&mut counts, parties, &failure(None, "timed out"));
        }
        if let Some(attempt) = self.blocker.take() {
            let failure = ExampleFailure {
                attempt,
                since: self.blocked_since,
                ..failure(Some(423), "locked")
            };
            counts.parties.add_key_failure(KeyHash::MIN, failure);
        }
        self.estimate(&counts, worker);
        self.parties.record(counts.parties.clone(), now);
        self.calls.record(counts, now);
        let running = || {
            self.running
                .iter()
                .map(|(at, parties)| (now.since(*at), parties))
        };
        let slow = running().filter(|(age, _)| *age >= HUNG_AFTER);
        let slow = slow
            .flat_map(|(age, parties)| parties.clone().map(|party| (party, age)))
            .collect();
        worker.hung = hung_calls(running().map(|(age, _)| age), Some(1_000), timeout);
        self.parties.observe(slow, timeout, |_| 4, now);
        let url = Some("http://billing/pay");
        worker.set_calls(self.calls.summary(url, now));
        worker.parties = self.parties.summary(url, now);
        let private = || serde_json::from_value(json!({ "names": "private" })).unwrap();
        worker.tenants.get_or_insert_with(private);
    }

    /// Stands in for the engine's estimate, and looks only at the last second.
    fn estimate(&mut self, counts: &CallCounts, worker: &mut Heartbeat) {
        let failed: u64 = counts.failed.values().map(|failures| failures.count).sum();
        let is_rejected = counts
            .failed
            .keys()
            .any(|kind| kind.class == Class::Permanent);
        self.estimate.health = match failed {
            _ if counts.succeeded > failed => HandlerHealth::Up,
            0..5 => self.estimate.health,
            _ if is_rejected => HandlerHealth::Rejecting,
            _ => HandlerHealth::Failing,
        };
        let recent = self.latency.unwrap_or(USUAL_LATENCY);
        let slow_for = self.estimate.latency.and_then(|latency| latency.slow_for);
        self.estimate.latency = Some(Latency {
            recent,
            usual: Some(USUAL_LATENCY),
            slow_for: (recent > 3 * USUAL_LATENCY).then(|| slow_for.unwrap_or_default() + EVERY),
        });
        let mut stats = Stats::default();
        stats.worker.handler = self.estimate;
        let sent = Heartbeat::from(&stats);
        worker.health = sent.health;
        worker.outage = sent.outage;
        worker.recent = sent.recent;
    }

    fn call(&mut self, counts: &mut CallCounts, now: Monotonic) {
        let [tenant, topic, server, noise] = [6, 4, 4, 100].map(|end| self.random.below(end));
        let names = [
            format!("tenant-{tenant}"),
            format!("topic-{topic}"),
            format!("server-{server}"),
        ];
        let parties = [
            Party::Tenant(names[0].as_str().into()),
            Party::Topic(TopicName::new(&names[1])),
            Party::Server(server.try_into().unwrap()),
        ];
        let mut faults = self.faults.iter();
        let fault = faults.find(|(who, share, _)| {
            (who == "all" || names.contains(who)) && self.random.below(100) < *share
        });
        let routed = |status| ExampleFailure {
            server: Some(names[2].as_str().into()),
            ..failure(status, &format!("route to {}: secret", names[2]))
        };
        match fault.map(|(.., status)| *status) {
            Some(None) => self.running.push((now, parties)),
            Some(status) => fail(counts, parties, &routed(status)),
            None if noise < self.load.map_or(2, |(_, noise)| noise) => {
                fail(counts, parties, &routed(Some(500)))
            }
            None => {
                counts.succeeded += 1;
                for party in parties {
                    counts.parties.add_success(party);
                }
            }
        }
    }
}

fn failure(status: Option<u16>, detail: &str) -> ExampleFailure {
    ExampleFailure {
        kind: FailureKind {
            class: if status == Some(422) {
                Class::Permanent
            } else {
                Class::Transient
            },
            reason: status.map_or(Reason::Timeout, Reason::Http),
            status,
        },
        detail: detail.to_owned(),
        server: None,
        attempt: 1,
        since: None,
    }
}

fn fail(counts: &mut CallCounts, parties: [Party; 3], failure: &ExampleFailure) {
    counts.add_failure(
        failure.kind.clone(),
        &failure.detail,
        None,
        failure.server.as_deref(),
    );
    for party in parties {
        counts.parties.add_failure(party, failure);
    }
}
