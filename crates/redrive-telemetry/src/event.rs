//! Telemetry events. Each event writes its log lines and updates its metrics.
//!
//! ERROR means that data is at risk or an operator must act. WARN is an unexpected condition that
//! redrive recovers from. INFO covers the lifecycle. Per-record lines are at most DEBUG, and
//! failures are summarised at WARN.
//!
//! Field names are stable: `pipeline`, `worker`, `partition`, `partitions`, `lane`, `target`,
//! `detail` and so on.

use std::fmt;

use crate::Telemetry;
use redrive_core::record::position::Partition;

mod acl;
mod calls;
mod connection;
mod corrupt;
mod data_warning;
mod delivery;
mod lane;
mod limits;
mod memory;
mod partitions;
mod process;
mod registry;
mod report;
mod resume;
mod stale;
mod state;
mod task;
mod transaction;
mod worker;

pub use super::client::{ClientSampled, RoundTrips};
pub use acl::acl_hint;
pub use calls::BatchSent;
pub use connection::{ConsumerFailed, OutsideGroup};
pub use corrupt::CorruptBatch;
pub use delivery::{ExecutionEnded, ExecutionStarted};
pub use lane::{IdsRepeat, LaneOutOfRange};
pub use lane::{LaneTopicAvailable, LaneTopicDeleted, LaneTopicRecreated};
pub use limits::{Reloaded, StatsSampled, WorkerSampled};
pub use memory::{BudgetOrigin, MemoryBudgeted};
pub use partitions::{APPLY, PartitionsAdded, TooFewPartitions};
pub use process::TopicWarning;
pub use process::{AdminEvent, HeartbeatEvent, ReadinessProbed, TokensEvent};
pub use registry::{SchemasAwaited, SchemasResolved};
pub use report::{EngineReported, FatesCommitted};
pub use resume::{ResumeWarning, SourcesUnchecked};
pub use state::{ExpiryScanFailed, HeldMissing, StateUnusable, StateUsable};
pub use task::{
    LanePastLogEnd, Rebalance, RebalanceSeen, RecordsFetched, RecordsLost, TaskLeft,
    TaskRestoreProgress, TaskRestoreStalled, TaskRestored, TaskState, TasksCounted,
    VersionsUnknown,
};
pub use transaction::{
    LastCommitTorn, ProducerRecreated, RecreateCause, TearResult, TransactionEnded,
    TransactionLate, TransactionTorn,
};
pub use worker::{
    AccessRefused, BrokerReachable, BrokersUnreachable, FatalError, InstanceIdAcquired,
    InstanceIdInUse, TimePassed, WorkerStarted, WorkerStopped,
};
pub use worker::{MembershipEnded, PartitionsUnassigned};

/// An event that [`Telemetry::emit`] logs and counts.
pub trait TelemetryEvent {
    /// Logs the event and updates its metrics.
    fn tell(self, telemetry: &Telemetry);
}

/// Formats partitions for a log line, as in `3, 7`.
struct Partitions<'a>(&'a [Partition]);

impl fmt::Display for Partitions<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, partition) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            write!(f, "{separator}{partition}")?;
        }
        Ok(())
    }
}
