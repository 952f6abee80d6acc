//! What the runtime passes to the engine.

use std::num::NonZeroU32;
use std::sync::Arc;

use redrive_core::config::limits::{Limits, PartitionCounts};
use redrive_core::config::tenant::TenantLimits;
use redrive_core::failure::outcome::{Outcome, VerifyResult};
use redrive_core::record::Record;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::{Epoch, Lane, Offset, Partition};
use redrive_core::retry::job::JobStatus;
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::deferred::DeferredLoad;
use redrive_core::state::source_scan::SourceScan;
use redrive_core::worker::batch::BatchResult;
use redrive_core::worker::event::{TransactionId, TransactionResult};
use redrive_core::worker::isolation::IsolationGrant;
use redrive_core::worker::read::{
    ExpiredKeys, FoundEnd, FoundRecord, LoadedCases, LoadedHeld, RestoredTask, RetryScan,
    TaskRestore,
};

#[cfg(doc)]
use crate::output::Output;

/// One input of a worker's engine. A response carries the epoch of its request, and is ignored if
/// the task was removed or assigned again since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The group assigned these source partitions to this worker.
    Assigned(Vec<Partition>),
    /// Response to [`Output::Restore`].
    Restored(RestoredTask),
    /// The group is revoking these partitions and waits for an [`Output::Release`] for each.
    Revoked(Vec<Partition>),
    /// These partitions already belong to another member. The runtime must invalidate their epochs
    /// for the transactor before it sends this input.
    Lost(Vec<Partition>),
    /// Response to [`Output::Fetch`]: between one record and the requested number, in offset order.
    Fetched {
        partition: Partition,
        epoch: Epoch,
        lane: Lane,
        records: Vec<Record>,
        /// The offsets of those that the filter excludes.
        filtered: Vec<Offset>,
    },
    /// A lane with a pending fetch advanced without returning records. Every offset before `next`
    /// was delivered, was deleted, or is not a data record (such as a transaction marker). Follows
    /// all earlier [`Input::Fetched`] of the lane.
    Passed {
        partition: Partition,
        epoch: Epoch,
        lane: Lane,
        /// The offset that the lane will read next.
        next: Offset,
    },
    /// Records were deleted before they were read. The lane has [passed](Input::Passed) them.
    Deleted {
        partition: Partition,
        epoch: Epoch,
        lane: Lane,
        offsets: std::ops::Range<Offset>,
    },
    /// Source records were deleted before they were copied. The task stores the loss as its own. 0 means
    /// that a tool may have skipped some.
    LostUncopied { partition: Partition, records: u64 },
    /// A lane's topic was deleted, so its offsets cannot be committed.
    TopicDeleted { lane: Lane },
    /// A lane's topic exists again.
    TopicAvailable { lane: Lane },
    /// A lane's topic was deleted and recreated, which invalidates all positions.
    TopicRecreated,
    /// The source's partition count has changed, or is the response to [`Output::CountPartitions`].
    SourcePartitions {
        count: NonZeroU32,
        asked_by: Option<TaskRestore>,
    },
    /// Response to [`Output::FindEnd`].
    EndOffset(FoundEnd),
    /// Response to [`Output::LoadHeld`].
    HeldLoaded(LoadedHeld),
    /// Response to [`Output::LoadDeferred`]. Its records are decoded like those of the source.
    DeferredLoaded(Box<DeferredLoad>),
    /// Response to [`Output::LoadCases`].
    CasesLoaded(LoadedCases),
    /// Response to [`Output::ReadRecord`].
    RecordRead(FoundRecord),
    /// The broker acknowledged the held records of the open transaction. Precedes the transaction's
    /// result.
    Stored {
        transaction: TransactionId,
        /// Indexes into its writes, with the offsets that the broker reported.
        offsets: Vec<(usize, Offset)>,
    },
    /// Response to [`Output::ScanExpiry`].
    ExpiryScanned(ExpiredKeys),
    /// Response to [`Output::ScanSource`].
    SourceScanned(Box<SourceScan>),
    /// Response to [`Output::ScanRetries`].
    RetriesScanned(Box<RetryScan>),
    /// Responses to [`Output::Handle`]. Each task advances once for all of them.
    Handled(Vec<(DeliveryId, Outcome)>),
    /// Response to [`Output::Batch`].
    BatchEnded(BatchResult),
    /// Response to [`Output::Verify`].
    Verified {
        delivery: DeliveryId,
        finding: VerifyResult,
    },
    /// Response to [`Output::Job`]. If the filter turns out to exclude the record, a request is
    /// answered like [`Output::Handle`], and a poll like [`Output::Verify`].
    JobAnswered {
        delivery: DeliveryId,
        status: JobStatus,
    },
    /// Response to [`Output::Handle`] for a record that the filter turns out to exclude.
    ExecutionExcluded(DeliveryId),
    /// Response to [`Output::Verify`] for such a record.
    VerificationExcluded(DeliveryId),
    /// The limits changed.
    Limits(Box<Limits>),
    /// The limits of the tenants changed.
    TenantLimits(Arc<TenantLimits>),
    /// The partition counts over which the limits are divided. Sent before the first assignment and
    /// on every change.
    PartitionCounts(PartitionCounts),
    /// This worker's access to the process-wide isolation lock changed.
    Isolation(IsolationGrant),
    /// Response to [`Output::Transact`].
    Transacted {
        transaction: TransactionId,
        result: TransactionResult,
    },
    /// Response to [`Output::ReadBack`].
    ReadBack {
        transaction: TransactionId,
        /// The committed mark of each of its tasks, or `None` if nothing is committed.
        marks: Vec<(Partition, Option<CommitMark>)>,
    },
    /// Time has passed.
    Tick,
    /// Shut down gracefully: finish running calls, commit, and release all partitions.
    /// It carries the results of reading each lane once more. Their positions go into the last
    /// commit, and their records are not started.
    Shutdown(Vec<Self>),
}
