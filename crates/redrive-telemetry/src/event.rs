//! What happens, as events that log and count together.
//!
//! ERROR: data at risk, or a person must act. WARN: unexpected, recovered. INFO: life cycle. Nothing per record above
//! DEBUG; failures are summarised at WARN. Field names are fixed: `pipeline`, `worker`, `partition`, `partitions`, `lane`, `target`, `detail`, ….

use std::fmt;

use crate::Telemetry;
use redrive_core::position::Partition;

mod calls;
mod corrupt;
mod delivery;
mod lane;
mod limits;
mod partitions;
mod process;
mod registry;
mod report;
mod state;
mod task;
mod transaction;
mod worker;

pub use super::client::{ClientSampled, RoundTrips};
pub use calls::LimitsSampled;
pub use corrupt::CorruptBatch;
pub use delivery::{ExecutionEnded, ExecutionStarted};
pub use lane::IdsRepeat;
pub use lane::{LaneBack, LaneRemade, LaneVanished};
pub use limits::{Reloaded, WorkerSampled};
pub use partitions::{APPLY, PartitionsFollowed, TooFewPartitions};
pub use process::TopicWarning;
pub use process::{Operated, Probed, Published};
pub use registry::{SchemasAwaited, SchemasSettled};
pub use report::Reported;
pub use state::{HeldMissing, StateUnusable, StateUsable, SweepFailed};
pub use task::{
    LaneBehindEnd, Rebalance, RebalanceSeen, RecordsFetched, RecordsLost, TaskLeft, TaskRestored,
    TaskRestores, TaskState, TaskWaits, TasksCounted, VersionsUnknown,
};
pub use transaction::{ProducerRemade, RemakeCause, TransactionEnded, TransactionLate};
pub use worker::PartitionsUnassigned;
pub use worker::{
    AccessRefused, BrokerFound, BrokerLost, FatalError, MemberNameGiven, MemberNameTaken,
    TimePassed, WorkerStarted, WorkerStopped,
};

/// Something that is logged and counted by [`Telemetry::emit`].
pub trait TelemetryEvent {
    /// Logs and counts it.
    fn tell(self, telemetry: &Telemetry);
}

/// Partitions in a log line: `3, 7`.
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
