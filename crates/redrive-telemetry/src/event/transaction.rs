//! Events for transactions and transactional producers.

use std::time::Duration;

use tracing::{debug, error, warn};

use crate::Telemetry;
use crate::event::TelemetryEvent;
use redrive_core::record::position::{Lane, Partition};
use redrive_core::worker::event::TransactionResult;

/// A transaction finished.
#[derive(Clone, Copy, Debug)]
pub struct TransactionEnded<'a> {
    /// How the transaction ended.
    pub result: &'a TransactionResult,
    /// The number of consumed records in the transaction.
    pub records: usize,
    /// The duration of the transaction.
    pub took: Duration,
}

impl TelemetryEvent for TransactionEnded<'_> {
    fn tell(self, t: &Telemetry) {
        let series = &t.series.transactions;
        series.seconds.observe(self.took.as_secs_f64());
        let records = self.records;
        let took = self.took;
        match self.result {
            TransactionResult::Committed => {
                series.committed.inc();
                series
                    .records
                    .observe(f64::from(u32::try_from(records).unwrap_or(u32::MAX)));
                debug!(
                    pipeline = t.pipeline,
                    worker = t.worker,
                    records,
                    ?took,
                    "transaction committed"
                );
            }
            TransactionResult::Aborted(cause) => {
                series.aborted.inc();
                let detail = cause.detail();
                warn!(
                    pipeline = t.pipeline,
                    worker = t.worker,
                    records,
                    ?took,
                    detail,
                    hint = super::acl_hint(detail),
                    "transaction aborted"
                );
            }
            TransactionResult::Fenced {
                after,
                slot: _,
                generation: _,
            } => {
                series.fenced.inc();
                warn!(
                    pipeline = t.pipeline,
                    worker = t.worker,
                    records,
                    ?after,
                    "transaction fenced"
                );
            }
            TransactionResult::Unknown => {
                series.unknown.inc();
                warn!(
                    pipeline = t.pipeline,
                    worker = t.worker,
                    records,
                    ?took,
                    "transaction outcome unknown; reading it back from the broker"
                );
            }
        }
    }
}

/// A transaction has been open far longer than the transaction timeout.
#[derive(Clone, Copy, Debug)]
pub struct TransactionLate {
    /// The time since the transaction was built.
    pub age: Duration,
}

impl TelemetryEvent for TransactionLate {
    fn tell(self, t: &Telemetry) {
        warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            age = ?self.age,
            "a long-running transaction is blocking all tasks of the worker: the coordinator is \
             not responding, or a Kafka client call hangs, in which case /live will fail"
        );
    }
}

/// What became of a transaction that Kafka has, or may have, committed only in part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TearResult {
    /// Its worker has committed the rest.
    Repaired,
    /// Its worker could not commit the rest.
    Unrepaired,
    /// The next owner of a task has found it.
    Blocked,
    /// It is unknown what one of its partitions did.
    Unchecked,
}

impl TearResult {
    /// All variants.
    pub const ALL: [Self; 4] = [
        Self::Repaired,
        Self::Unrepaired,
        Self::Blocked,
        Self::Unchecked,
    ];

    /// Returns the metric label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Repaired => "repaired",
            Self::Unrepaired => "unrepaired",
            Self::Blocked => "blocked",
            Self::Unchecked => "unchecked",
        }
    }
}

/// The check of a transaction has found a tear, or could not rule one out.
#[derive(Clone, Copy, Debug)]
pub struct TransactionTorn<'a> {
    /// What became of the transaction.
    pub result: TearResult,
    /// What its partitions did, or why that is unknown.
    pub detail: &'a str,
}

impl TelemetryEvent for TransactionTorn<'_> {
    fn tell(self, t: &Telemetry) {
        let Self { result, detail } = self;
        let pipeline = &t.pipeline;
        let torn = &t.metrics.families().torn_transactions;
        torn.with_label_values(&[pipeline, result.as_str()]).inc();
        let worker = &t.worker;
        match result {
            TearResult::Repaired => warn!(pipeline, worker, detail, "repaired a torn transaction"),
            TearResult::Unrepaired => error!(
                pipeline,
                worker,
                detail,
                "cannot repair a torn transaction; its committed records may be written twice, and \
                 its aborted ones may be missing"
            ),
            TearResult::Blocked => error!(pipeline, worker, detail, "found a torn transaction"),
            TearResult::Unchecked => warn!(
                pipeline,
                worker, detail, "cannot check whether a transaction is torn; trusting its offsets"
            ),
        }
    }
}

/// A task cannot start, because its last transaction is torn.
#[derive(Clone, Copy, Debug)]
pub struct LastCommitTorn<'a> {
    /// The task's partition.
    pub partition: Partition,
    /// The number of records whose results may be missing.
    pub records: usize,
    /// What Kafka did, and the source range.
    pub detail: &'a str,
}

impl TelemetryEvent for LastCommitTorn<'_> {
    fn tell(self, t: &Telemetry) {
        let records = u64::try_from(self.records).unwrap_or(u64::MAX);
        t.count_lost(Lane::Source, self.partition, records);
        t.emit(TransactionTorn {
            result: TearResult::Blocked,
            detail: self.detail,
        });
    }
}

/// The reason why a producer was recreated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecreateCause {
    /// The broker fenced the producer.
    Fenced,
    /// The outcome of a commit was unknown.
    Unknown,
    /// An error left the producer unusable.
    Error,
}

impl RecreateCause {
    /// All variants.
    pub const ALL: [Self; 3] = [Self::Fenced, Self::Unknown, Self::Error];

    /// Returns the metric label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Fenced => "fenced",
            Self::Unknown => "unknown",
            Self::Error => "error",
        }
    }
}

/// A producer was recreated with the same transactional id.
#[derive(Clone, Copy, Debug)]
pub struct ProducerRecreated<'a> {
    /// Why the producer was recreated.
    pub cause: RecreateCause,
    /// The Kafka client's error message.
    pub detail: &'a str,
}

impl TelemetryEvent for ProducerRecreated<'_> {
    fn tell(self, t: &Telemetry) {
        let cause = self.cause.as_str();
        t.metrics
            .families()
            .producer_reinits
            .with_label_values(&[&t.pipeline, cause])
            .inc();
        warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            cause,
            detail = self.detail,
            "producer recreated"
        );
    }
}
