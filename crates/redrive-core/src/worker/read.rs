//! The requests and results of background reads.
//!
//! The engine's outputs and inputs carry the same values that the readers take and return, so the
//! worker only forwards them. [`DeferredLoad`](crate::state::deferred::DeferredLoad) and
//! [`SourceScan`](crate::state::source_scan::SourceScan) are requests that the reader fills in and returns.

use std::ops::Range;

use crate::operator::case::CaseIndex;
use crate::record::Record;
use crate::record::envelope::DeliveryId;
use crate::record::position::{Epoch, Lane, Offset, Partition};
use crate::state::expiry::ExpiryScanResult;
use crate::worker::event::Restored;

/// A request for a task's committed offsets and state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskRestore {
    /// The task's partition.
    pub partition: Partition,
    /// The task's new epoch.
    pub epoch: Epoch,
}

/// The result of a [`TaskRestore`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredTask {
    /// The task's partition.
    pub partition: Partition,
    /// The task's epoch.
    pub epoch: Epoch,
    /// The task's committed offsets and state.
    pub found: Box<Restored>,
}

/// A request for the current end offset of a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndLookup {
    /// The lane.
    pub lane: Lane,
    /// The task's partition.
    pub partition: Partition,
    /// The task's epoch.
    pub epoch: Epoch,
}

/// The result of an [`EndLookup`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundEnd {
    /// The task's partition.
    pub partition: Partition,
    /// The task's epoch.
    pub epoch: Epoch,
    /// The lane.
    pub lane: Lane,
    /// The end offset, including records of open transactions.
    pub end: Offset,
}

/// A request for committed entries of a task's state partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldLoad {
    /// The task's partition.
    pub partition: Partition,
    /// The task's epoch.
    pub epoch: Epoch,
    /// The offsets of the entries, ascending. Never empty.
    pub offsets: Vec<Offset>,
}

/// The result of a [`HeldLoad`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedHeld {
    /// The task's partition.
    pub partition: Partition,
    /// The task's epoch.
    pub epoch: Epoch,
    /// The requested entries before the first missing one.
    pub entries: Vec<Record>,
}

/// A read of a task's waiting records after a change of its order settings, and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetryScan {
    pub partition: Partition,
    pub epoch: Epoch,
    /// A tier or the replay lane.
    pub lane: Lane,
    /// Afterwards, those that were not reached.
    pub offsets: Range<Offset>,
    /// In offset order. They are decoded if the order key is in the value.
    pub records: Vec<Record>,
}

/// A request for all cases that earlier owners of a task wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CaseLoad {
    /// The task's partition.
    pub partition: Partition,
    /// The task's epoch.
    pub epoch: Epoch,
}

/// The result of a [`CaseLoad`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedCases {
    /// The task's partition.
    pub partition: Partition,
    /// The task's epoch.
    pub epoch: Epoch,
    /// The cases.
    pub cases: Box<CaseIndex>,
}

/// The result of looking up a record of a tier by its [`DeliveryId`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundRecord {
    /// The position.
    pub at: DeliveryId,
    /// The committed record at that position, if any.
    pub record: Option<Box<Record>>,
}

/// The result of an [`ExpiryScan`](crate::state::expiry::ExpiryScan).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiredKeys {
    /// The task's partition.
    pub partition: Partition,
    /// The task's epoch.
    pub epoch: Epoch,
    /// Empty if the scan failed.
    pub found: ExpiryScanResult,
}
