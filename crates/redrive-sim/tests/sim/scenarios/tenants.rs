//! What tenants get, with the policy of a compiled topology.

mod concurrency;
mod history;
mod isolation;
mod loss;
mod outage;
mod run;
mod waiting;

use std::rc::Rc;

use redrive_core::failure::outcome::{Cause, Failure, Outcome};

use crate::scenarios::{MS, SECOND};

/// A source record. Its number is its index in the plan.
#[derive(Clone, Copy, Debug)]
struct Produced {
    at: u64,
    partition: i32,
    key: Option<u32>,
    /// Counts the records of its key from 1.
    version: i64,
    /// `None` for a tombstone, which has no field to name one.
    tenant: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Response {
    /// After this many microseconds.
    Success(u64),
    Hang,
    Status(u16),
    /// 503 after this many microseconds.
    Unavailable(u64),
    /// 429 with this many seconds.
    RetryAfter(u64),
    /// The same, for the whole batch.
    BatchRetryAfter(u64),
}

impl Response {
    const USUAL: Self = Self::Success(10 * MS);

    /// The latency and the outcome.
    fn of(self, timeout: u64) -> (u64, Outcome) {
        let failure = |cause, seconds: Option<u64>| {
            Outcome::Failed(
                Failure::new(cause, "")
                    .with_retry_after(seconds.map(std::time::Duration::from_secs)),
            )
        };
        match self {
            Self::Success(latency) => (latency, Outcome::Done(Vec::new())),
            Self::Hang => (timeout, failure(Cause::TimedOut, None)),
            Self::Status(status) => (MS, failure(Cause::status(status), None)),
            Self::Unavailable(latency) => (latency, failure(Cause::status(503), None)),
            Self::RetryAfter(seconds) | Self::BatchRetryAfter(seconds) => {
                (MS, failure(Cause::status(429), Some(seconds)))
            }
        }
    }
}

/// What happens to a run apart from its records.
#[derive(Clone, Copy, Debug)]
enum Incident {
    Pause(u32),
    Resume(u32),
    Kill(usize),
    /// The next transaction of a worker is aborted.
    Abort(usize),
    /// The group revokes all tasks, and assigns them again.
    Revoke,
    /// Workers that start from now on have no `tenants` table.
    RemoveTable,
    /// Every worker reloads its `tenants` table, which now has these keys.
    Reload(&'static str),
    /// Retention deletes the source up to its committed offsets.
    Retention,
    /// Another client commits the same source offsets, without their metadata.
    ForeignCommit,
    /// Compaction removes the tombstones of the source.
    Compaction,
    /// An operator cancels every retry and replay that is stored in the state topic.
    CancelStored,
}

/// The response to a record at a time.
type Handler = dyn Fn(&Produced, u64) -> Response;

#[derive(Clone)]
struct Plan {
    seed: u64,
    /// Further keys of the pipeline.
    settings: String,
    /// Further keys of its `tenants` table. `None`: it has none.
    tenants: Option<String>,
    partitions: i32,
    workers: usize,
    memory: usize,
    records: Vec<Produced>,
    /// Whether a record is written to the replay lane instead of the source.
    is_resent: fn(&Produced) -> bool,
    /// Whether the state topic refuses stored retries and replays as too large.
    refuses_bodies: bool,
    handler: Rc<Handler>,
    incidents: Vec<(u64, Incident)>,
    /// Whether the records of a parked key may follow one that has not succeeded.
    has_dead_predecessor: bool,
    until: u64,
}

impl Plan {
    fn new(records: Vec<Produced>, handler: impl Fn(&Produced, u64) -> Response + 'static) -> Self {
        Self {
            seed: 1,
            settings: String::new(),
            tenants: Some(String::new()),
            partitions: records
                .iter()
                .map(|record| record.partition + 1)
                .max()
                .unwrap(),
            workers: 1,
            memory: 200 << 20,
            until: records.last().unwrap().at + 5 * SECOND,
            records,
            is_resent: |_| false,
            refuses_bodies: false,
            handler: Rc::new(handler),
            incidents: Vec::new(),
            has_dead_predecessor: false,
        }
    }

    fn topology(&self, tenants: Option<&str>) -> String {
        let tenants = tenants
            .map(|keys| format!("[pipeline.orders.tenants]\nkey.header = 'customer'\n{keys}"));
        let retry = if self.settings.contains("retry.tiers") {
            ""
        } else {
            "retry.deadline = '24h'\nretry.tiers = ['5s', '20s']"
        };
        format!(
            "edition = 2\napp = 'shop'\nkafka.bootstrap = ['localhost:9092']\n\
             [pipeline.orders]\nsource = 'orders'\nstart = 'earliest'\n\
             handler.http.url = 'http://localhost:8080'\n{retry}\n\
             retry.last-tier-repeats = 'until-deadline'\n{}\n{}",
            self.settings,
            tenants.unwrap_or_default()
        )
    }
}
