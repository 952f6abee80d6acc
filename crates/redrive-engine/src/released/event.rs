//! The released forms of [`Input`](crate::Input) and [`Output`](crate::Output).

use redrive_core::config::limits::{Limits, PartitionCounts};
use redrive_core::failure::outcome::{Outcome, VerifyResult};
use redrive_core::operator::case::CaseIndex;
use redrive_core::record::Record;
use redrive_core::record::position::{Epoch, Offset, Partition};
use redrive_core::released::envelope::DeliveryId;
use redrive_core::released::event::{
    Delivery, Report, Restored, StopReason, Transaction, TransactionResult,
};
use redrive_core::released::expiry::ExpiryScan;
use redrive_core::released::position::{CommitMark, Lane};
use redrive_core::state::expiry::ExpiryScanResult;
use redrive_core::worker::event::TransactionId;
use redrive_core::worker::isolation::IsolationGrant;

/// An input to the engine. A worker's events are handled one at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The group assigned these source partitions to this worker.
    Assigned(Vec<Partition>),
    /// Response to [`Action::Restore`].
    Restored {
        /// The task's partition.
        partition: Partition,
        /// The epoch of the action.
        epoch: Epoch,
        /// The task's committed offsets and state.
        found: Box<Restored>,
    },
    /// The group is revoking these partitions and waits for an [`Action::GiveBack`] for each.
    Revoked(Vec<Partition>),
    /// These partitions already belong to another member. The runtime must invalidate their epochs
    /// for the transactor before it sends this event.
    Lost(Vec<Partition>),
    /// Response to [`Action::Fetch`]: between one record and the requested number, in offset order.
    Fetched {
        /// The task's partition.
        partition: Partition,
        /// The epoch of the action.
        epoch: Epoch,
        /// The lane.
        lane: Lane,
        /// The records.
        records: Vec<Record>,
    },
    /// A lane with a pending fetch advanced without returning records. Every offset before `next`
    /// was delivered, was deleted, or is not a data record (such as a transaction marker). Follows
    /// all earlier [`Event::Fetched`] events of the lane.
    Passed {
        /// The task's partition.
        partition: Partition,
        /// The epoch of the action.
        epoch: Epoch,
        /// The lane.
        lane: Lane,
        /// The offset that the lane will read next.
        next: Offset,
    },
    /// Records were deleted before they were read. The lane has [passed](Event::Passed) them.
    Deleted {
        /// The task's partition.
        partition: Partition,
        /// The task's epoch.
        epoch: Epoch,
        /// The lane.
        lane: Lane,
        /// The deleted offsets.
        offsets: std::ops::Range<Offset>,
    },
    /// A lane's topic was deleted, so its offsets cannot be committed.
    Absent {
        /// The lane. All tasks are affected.
        lane: Lane,
    },
    /// A lane's topic exists again.
    Present {
        /// The lane. All tasks are affected.
        lane: Lane,
    },
    /// Response to [`Action::FindEnd`].
    End {
        /// The task's partition.
        partition: Partition,
        /// The epoch of the action.
        epoch: Epoch,
        /// The lane.
        lane: Lane,
        /// The end offset, including records of open transactions.
        end: Offset,
    },
    /// Response to [`Action::Recall`].
    Recalled {
        /// The task's partition.
        partition: Partition,
        /// The epoch of the action.
        epoch: Epoch,
        /// The requested entries that still exist.
        entries: Vec<Record>,
    },
    /// Response to [`Action::ReadCases`].
    Cases {
        /// The task's partition.
        partition: Partition,
        /// The epoch of the action.
        epoch: Epoch,
        /// The task's cases.
        docket: Box<CaseIndex>,
    },
    /// Response to [`Action::Seek`].
    Sought {
        /// The requested position.
        at: DeliveryId,
        /// The committed record at that position, if any.
        record: Option<Box<Record>>,
    },
    /// The broker acknowledged the held records of the open transaction. Precedes the transaction's
    /// result.
    Stored {
        /// The transaction.
        transaction: TransactionId,
        /// Indexes into [`Transaction::writes`], with the offsets that the broker reported.
        offsets: Vec<(usize, Offset)>,
    },
    /// Response to [`Action::Sweep`].
    Swept {
        /// The task's partition.
        partition: Partition,
        /// The epoch of the action.
        epoch: Epoch,
        /// The expired keys.
        found: ExpiryScanResult,
    },
    /// Response to [`Action::Handle`].
    Handled {
        /// The delivery.
        delivery: DeliveryId,
        /// The handler's result.
        outcome: Outcome,
    },
    /// Response to [`Action::Verify`].
    Verified {
        /// The delivery.
        delivery: DeliveryId,
        /// The handler's result.
        finding: VerifyResult,
    },
    /// The limits changed.
    Limits(Box<Limits>),
    /// The partition counts over which the limits are divided. Sent before the first assignment and
    /// on every change.
    Spread(PartitionCounts),
    /// This worker's access to the process-wide isolation lock changed.
    Floor(IsolationGrant),
    /// Response to [`Action::Transact`].
    Transacted {
        /// The transaction.
        transaction: TransactionId,
        /// How it ended.
        result: TransactionResult,
    },
    /// Response to [`Action::ReadBack`].
    ReadBack {
        /// The transaction whose result is unknown.
        transaction: TransactionId,
        /// The committed mark of each of its tasks, or `None` if nothing is committed.
        marks: Vec<(Partition, Option<CommitMark>)>,
    },
    /// Time has passed.
    Tick,
    /// Shut down gracefully: finish running calls, commit, and release all partitions.
    Drain,
}

/// An output of the engine. The runtime executes actions in the order in which it polls them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Load a task's committed offsets and state in the background, waiting for pending
    /// transactions.
    Restore {
        /// The task's partition.
        partition: Partition,
        /// The task's new epoch, which the transactor accepts from now on.
        epoch: Epoch,
    },
    /// Start reading a task's lanes.
    Open {
        /// The task's partition.
        partition: Partition,
        /// The task's epoch.
        epoch: Epoch,
        /// The start offset of each lane.
        lanes: Vec<(Lane, Offset)>,
    },
    /// Look up the current end offset of a lane.
    FindEnd {
        /// The lane.
        lane: Lane,
        /// The task's partition.
        partition: Partition,
        /// The task's epoch.
        epoch: Epoch,
    },
    /// Deliver up to `most` records of a lane once there are any. At most one fetch is pending per
    /// lane.
    Fetch {
        /// The task's partition.
        partition: Partition,
        /// The task's epoch.
        epoch: Epoch,
        /// The lane.
        lane: Lane,
        /// The maximum number of records.
        most: usize,
    },
    /// Re-read committed entries from a task's state partition. At most one is pending per task.
    Recall {
        /// The task's partition.
        partition: Partition,
        /// The task's epoch.
        epoch: Epoch,
        /// The offsets of the entries, ascending. Never empty.
        offsets: Vec<Offset>,
    },
    /// Load, in the background, all cases that earlier owners of the task wrote.
    ReadCases {
        /// The task's partition.
        partition: Partition,
        /// The task's epoch.
        epoch: Epoch,
    },
    /// Read a single record of a tier by offset. At most one is pending per task.
    Seek {
        /// The task's partition.
        partition: Partition,
        /// The task's epoch.
        epoch: Epoch,
        /// The tier.
        lane: Lane,
        /// The record's offset.
        offset: Offset,
    },
    /// Restore the task again from the state topic, because a re-read entry is missing.
    BeginAnew {
        /// The task's partition.
        partition: Partition,
        /// The task's epoch.
        epoch: Epoch,
        /// The offset of the missing entry.
        missing: Offset,
    },
    /// Scan for expired keys in the background. At most one scan is pending per task.
    Sweep(Box<ExpiryScan>),
    /// Call the handler once.
    Handle(Delivery),
    /// Ask the handler whether an earlier call took effect.
    Verify(Delivery),
    /// Execute a transaction. At most one is open per worker.
    Transact(Box<Transaction>),
    /// Resolve a commit whose result is unknown: create a new producer with the same transactional
    /// id, **then** fetch the stable committed marks of these tasks. No [`Action::Transact`]
    /// follows until the response arrives.
    ReadBack {
        /// The transaction whose result is unknown.
        transaction: TransactionId,
        /// The transaction's tasks.
        partitions: Vec<Partition>,
    },
    /// Stop reading a task's lanes and invalidate its epoch. Complete the revocation once this is
    /// done for all revoked partitions.
    GiveBack {
        /// The task's partition.
        partition: Partition,
        /// The task's epoch.
        epoch: Epoch,
    },
    /// Update logs, metrics and readiness.
    Report(Report),
    /// Stop the worker. This is the last action.
    Stop(StopReason),
}
