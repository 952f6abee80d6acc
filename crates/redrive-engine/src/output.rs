//! What the engine asks the runtime to do.

use std::ops::Range;
use std::sync::Arc;

use redrive_core::operator::control::CopyLimit;
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::headers::job::JobLocation;
use redrive_core::record::position::{Epoch, Lane, Offset, Partition};
use redrive_core::state::deferred::DeferredLoad;
use redrive_core::state::expiry::ExpiryScan;
use redrive_core::state::source_scan::SourceScan;
use redrive_core::worker::batch::Batch;
use redrive_core::worker::event::{Delivery, Report, StopReason, Transaction, TransactionId};
use redrive_core::worker::fate::FateCounts;
use redrive_core::worker::read::{CaseLoad, EndLookup, HeldLoad, RetryScan, TaskRestore};

use crate::delivery::Disposition;

/// One output of a worker's engine. The runtime executes outputs in the order in which it polls them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Load a task's committed offsets and state in the background, waiting for pending
    /// transactions. The transactor accepts the new epoch from now on.
    Restore(TaskRestore),
    /// Start reading a task's lanes.
    Open {
        partition: Partition,
        epoch: Epoch,
        /// The start offset of each lane.
        lanes: Vec<(Lane, Offset)>,
    },
    /// Look up the current end offset of a lane.
    FindEnd(EndLookup),
    /// Look up the source's partition count, with a request that starts after this output.
    CountPartitions(TaskRestore),
    /// Report why a task does not read its source, or that it does again.
    SourceWaits {
        partition: Partition,
        wait: Option<SourceWait>,
    },
    /// Pass a limit of `topics grow` to the copier.
    CopyUntil(CopyLimit),
    /// Deliver up to `most` records of a lane once there are any. At most one fetch is pending per
    /// lane.
    Fetch {
        partition: Partition,
        epoch: Epoch,
        lane: Lane,
        most: usize,
    },
    /// Re-read committed entries from a task's state partition. At most one is pending per task.
    LoadHeld(HeldLoad),
    /// Read deferred records from the source or the state topic. At most one load is pending per task.
    LoadDeferred(Box<DeferredLoad>),
    /// Report that retention has deleted `count` deferred records among these source offsets.
    DeferredLost {
        partition: Partition,
        offsets: Range<Offset>,
        count: u64,
    },
    /// Load, in the background, all cases that earlier owners of the task wrote.
    LoadCases(CaseLoad),
    /// Read a single record of a tier by offset. At most one is pending per task.
    ReadRecord(DeliveryId),
    /// Restore the task again from the state topic, because a re-read entry is missing.
    HeldMissing {
        partition: Partition,
        epoch: Epoch,
        /// The offset of the missing entry.
        missing: Offset,
    },
    /// Scan for expired keys in the background. At most one scan is pending per task.
    ScanExpiry(Box<ExpiryScan>),
    /// Read a range of the source in the background. At most one scan is pending per task.
    ScanSource(Box<SourceScan>),
    /// Read the first records of a range of a lane in the background. At most one scan is pending per task.
    ScanRetries(Box<RetryScan>),
    /// Call the handler once.
    Handle(Delivery),
    /// Call the handler once for several records. The runtime may cancel the call only when all of
    /// its tasks are closed.
    Batch(Batch),
    /// Ask the handler whether an earlier call took effect.
    Verify(Delivery),
    /// Poll the record's open job. Without a location, call the handler, which may open one. In a
    /// pipeline with jobs, this replaces [`Output::Handle`].
    Job {
        call: Delivery,
        poll: Option<JobLocation>,
    },
    /// Execute a transaction. At most one is open per worker.
    Transact(Box<Transaction>),
    /// Resolve a commit whose result is unknown: create a new producer with the same transactional
    /// id, **then** fetch the stable committed marks of these tasks. No [`Output::Transact`]
    /// follows until the response arrives.
    ReadBack {
        transaction: TransactionId,
        partitions: Vec<Partition>,
    },
    /// Stop reading a task's lanes and invalidate its epoch. Complete the revocation once this is
    /// done for all revoked partitions.
    Release {
        partition: Partition,
        epoch: Epoch,
    },
    /// The task's positions are invalid. Once no revocation is in progress, close its lanes. If the
    /// worker still owns the task, send the engine a loss and a new assignment of it.
    Restart(Partition),
    /// Report the task as blocked until it is closed. It has failed a consistency check, and neither
    /// calls nor commits any more.
    Block {
        partition: Partition,
        /// The cause and the remedy.
        detail: String,
    },
    Committed(Committed),
    /// Update logs, metrics and readiness.
    Report(Report),
    /// Stop the worker. This is the last output.
    Stop(StopReason),
}

/// The records whose fates one transaction has committed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Committed {
    pub counts: FateCounts,
    /// Those of `counts` that were stored retries or replays. They count in the held lane.
    pub stored: FateCounts,
    /// By task and lane. Empty without [`reports_records`](crate::EngineConfig::reports_records).
    pub records: Vec<(DeliveryId, Arc<Envelope>, Disposition)>,
}

/// Why the next source record of a task waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceWait {
    /// The source has gained partitions, and the record's key may be in another task.
    Grown,
    /// The record at this offset is not where the producers' partitioner puts it.
    Misplaced(Offset),
}
