//! One row of the table: who fails, how, and under which traffic.

use std::fmt;

use crate::random::mix;
use crate::scenarios::{MS, SECOND, latency_seed};

const TIERS: &str = r#"["5s", "1m", "10m"]"#;

/// The first records of every run succeed, unless it starts with a backlog.
pub(crate) const WARM_UP: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Who {
    /// All calls, for this many seconds after the warm-up.
    Everyone(u64),
    /// All calls from the start, for this many seconds.
    EveryoneAtOnce(u64),
    /// This percentage of the keys, on every attempt.
    Keys(u64),
    /// This many consecutive records out of every 100, on every attempt.
    Runs(usize),
    /// This percentage of the calls, whatever their record.
    Calls(u64),
    /// This many consecutive records after the warm-up, on every attempt.
    Burst(usize),
    FirstAttempts,
    /// The first record of each key, on every attempt.
    FirstOfEachKey,
    /// This percentage of the keys, and at least one, for this many seconds after the warm-up.
    KeysFor(u64, u64),
    /// Four of five records, for this many seconds from the start.
    MostRecordsFor(u64),
    /// The server of one route, which gets 60 % of the records.
    Route,
    /// The same, for this many seconds.
    RouteFor(u64),
    /// Calls beyond this many concurrent ones.
    Capacity(usize),
    /// The same, and a random 40 % of the calls for this many seconds, as beside other clients.
    ContendedCapacity(usize, u64),
    /// Calls beyond this many per second, counted by a token bucket that holds one second.
    Quota(u64),
    /// Calls beyond this many in each fixed window of this many seconds.
    WindowQuota(u64, u64),
    /// The calls of a customer with this percentage of the keys, beyond this many per second.
    CustomerQuota(u64, u64),
    /// One record crashes the handler, which cuts all calls and restarts after a second.
    Crash,
    /// Nobody. The handler works on this many calls at once, and queues the others. Its latency has a
    /// long tail.
    Slots(usize),
    /// The same, with a tenth of the slots after this many seconds.
    FallingSlots(usize, u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum How {
    NoConnection,
    Hang,
    Cut,
    Status(u16),
    /// 429 with `Retry-After: 10`.
    RetryAfter,
    /// 429 with `Retry-After: 60`.
    LongRetryAfter,
    /// 429 with a `Retry-After` that names the end of the window of [`Who::WindowQuota`].
    UntilNextWindow,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    PerSecond(u64),
    /// The warm-up at once, and then a record every so many seconds.
    Every(u64),
    /// All records exist when the worker starts.
    Backlog,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Calls {
    Single,
    /// A status is reported for each record. Other failures hit the whole batch.
    Batched,
    /// Any failure of a record fails its whole batch.
    AllOrNothing,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    pub(crate) who: Who,
    pub(crate) how: How,
    pub(crate) traffic: Traffic,
    pub(crate) calls: Calls,
    pub(crate) records: usize,
    pub(crate) keys: usize,
    pub(crate) workers: usize,
    pub(crate) partitions: usize,
    /// The first worker is killed after this many seconds, and starts again a minute later.
    pub(crate) killed_after: Option<u64>,
    /// The mean time of a successful call. Each takes 0.75 to 1.25 times that.
    pub(crate) latency: u64,
    pub(crate) failure_latency: u64,
    /// The keys of `[defaults]`.
    pub(crate) defaults: &'static str,
    pub(crate) tiers: &'static str,
    /// Further keys of the pipeline.
    pub(crate) settings: &'static str,
    /// Determines the failing keys, the handler's latencies and the workers' jitter.
    pub(crate) seed: u64,
    /// Determines Kafka's latencies.
    pub(crate) latency_seed: u64,
}

impl Scenario {
    pub(crate) fn new(who: Who, how: How, traffic: Traffic) -> Self {
        Self {
            who,
            how,
            traffic,
            calls: Calls::Single,
            records: match traffic {
                Traffic::Every(_) => WARM_UP + 24,
                Traffic::PerSecond(..10) => 420,
                Traffic::PerSecond(_) | Traffic::Backlog => 4_000,
            },
            keys: usize::MAX,
            workers: 1,
            partitions: 3,
            killed_after: None,
            latency: 50 * MS,
            failure_latency: 2 * MS,
            defaults: "",
            tiers: TIERS,
            settings: "",
            seed: 0,
            latency_seed: latency_seed(),
        }
    }

    /// The same without the circuit breaker and adaptive concurrency.
    pub(crate) const fn unprotected(self) -> Self {
        Self {
            settings: "limits.breaker = 'off'\nhandler.http.adaptive-concurrency = false",
            ..self
        }
    }

    /// The same with commits in partition order, a short timeout and no circuit breaker.
    pub(crate) const fn in_partition_order(self) -> Self {
        Self {
            defaults: "workers.commit-order = 'partition'\nhandler.http.timeout = '5s'\nlimits.breaker = 'off'",
            ..self
        }
    }

    pub(crate) fn topology(&self) -> String {
        let defaults = self.defaults;
        let tiers = self.tiers;
        let settings = self.settings;
        let batch = match self.calls {
            Calls::Single => "",
            Calls::Batched | Calls::AllOrNothing => "handler.http.batch = { max-records = 100 }",
        };
        format!(
            "edition = 2\napp = 'shop'\nkafka.bootstrap = ['localhost:9092']\n[defaults]\n{defaults}\n\
             [pipeline.orders]\nsource = 'orders'\nstart = 'earliest'\nretry.deadline = '24h'\n\
             handler.http.url = 'http://localhost:8080'\nretry.tiers = {tiers}\n{batch}\n{settings}"
        )
    }

    pub(crate) const fn produced_at(&self, record: usize) -> u64 {
        match self.traffic {
            Traffic::PerSecond(rate) => record as u64 * SECOND / rate,
            Traffic::Every(seconds) => record.saturating_sub(WARM_UP - 1) as u64 * seconds * SECOND,
            Traffic::Backlog => 0,
        }
    }

    pub(crate) const fn key(&self, record: usize) -> usize {
        record % self.keys
    }

    /// Whether the record is one of those that fail. All others are good records.
    pub(crate) fn is_bad(&self, record: usize) -> bool {
        let first = match self.traffic {
            Traffic::PerSecond(_) | Traffic::Every(_) => WARM_UP,
            Traffic::Backlog => 0,
        };
        record >= first
            && match self.who {
                Who::Keys(percent) | Who::CustomerQuota(percent, _) => {
                    self.percentile(record) < percent
                }
                Who::Runs(length) => record % 100 >= 100 - length,
                Who::Route => self.is_routed(record),
                Who::Burst(length) => record < first + length,
                Who::FirstOfEachKey => record < first + self.keys,
                Who::Crash => record == self.records / 2,
                _ => false,
            }
    }

    /// Whether a good record fails if it is called at this time.
    pub(crate) fn is_down_for(&self, record: usize, now: u64) -> bool {
        match self.who {
            Who::RouteFor(seconds) => now < seconds * SECOND && self.is_routed(record),
            Who::MostRecordsFor(seconds) => now < seconds * SECOND && self.percent_of(record) < 80,
            Who::KeysFor(_, seconds) => {
                let start = self.outage_start();
                (start..start + seconds * SECOND).contains(&now) && self.is_affected(record)
            }
            _ => false,
        }
    }

    /// Whether the record's key fails under [`Who::KeysFor`]. The first record after the warm-up does.
    pub(crate) fn is_affected(&self, record: usize) -> bool {
        let Who::KeysFor(percent, _) = self.who else {
            return false;
        };
        // A step of 37 mixes the keys that fail with the others.
        let rank = (record + self.keys - WARM_UP % self.keys) * 37 % self.keys;
        rank as u64 * 100 < (self.keys as u64 * percent).saturating_sub(50).max(1)
    }

    /// Whether the record goes to the server that fails under [`Who::Route`].
    pub(crate) fn is_routed(&self, record: usize) -> bool {
        self.percentile(record) < 60
    }

    fn percentile(&self, record: usize) -> u64 {
        self.percent_of(self.key(record))
    }

    fn percent_of(&self, number: usize) -> u64 {
        mix(number as u64 ^ mix(self.seed)) % 100
    }

    /// When the outage of [`Who::Everyone`] starts. A backlog is in full flow by then.
    pub(crate) fn outage_start(&self) -> u64 {
        self.produced_at(WARM_UP).max(200 * MS)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let latency = self.latency / MS;
        let failure = self.failure_latency / MS;
        let keys = if self.keys < self.records {
            format!("{} keys ", self.keys)
        } else {
            String::new()
        };
        let tiers = if self.tiers == TIERS { "" } else { self.tiers };
        let defaults = self.defaults.replace('\n', ", ");
        f.pad(&format!(
            "{:?} {:?} {:?} {:?} {latency}/{failure}ms x{} {keys}{tiers} {defaults}",
            self.who, self.how, self.traffic, self.calls, self.workers
        ))
    }
}
