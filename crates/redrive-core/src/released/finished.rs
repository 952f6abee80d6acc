//! The released forms of finished offsets.

use std::collections::BTreeMap;

use super::event::TaskCommit;
use super::keys;
use super::position::Lane;
use crate::record::position::Partition;
use crate::state::deferred::{DeferredSummary, RestoredDeferrals};
use crate::state::finished::{self as internal, FinishedField, FinishedOffsets};
use crate::worker::event;

/// The finished offsets of an assigned task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoredFinished {
    pub lanes: BTreeMap<Lane, FinishedOffsets>,
    /// The entries by lane name, including those of tiers that the topology lacks.
    pub entries: BTreeMap<String, FinishedOffsets>,
    /// The committed source offsets whose records still wait for their tenants.
    pub deferrals: Box<RestoredDeferrals>,
}

twin! { struct RestoredFinished = internal::RestoredFinished { lanes: keys, entries, deferrals } }

/// The part of a transaction's offset metadata that [`TaskCommit`] has no field for. It lists only
/// the tasks whose commit mark has format 2.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetMetadata(
    pub BTreeMap<Partition, TaskFinished>,
    /// Those of them that have deferred records.
    pub BTreeMap<Partition, DeferredSummary>,
);

/// The lanes of a task that have finished offsets.
pub type TaskFinished = BTreeMap<Lane, FinishedField>;

impl OffsetMetadata {
    /// The metadata to commit with the offset of a lane.
    pub fn of(&self, task: &TaskCommit, lane: Lane) -> String {
        let mut task = task.clone().into();
        apply_metadata(self, &mut task);
        task.metadata(lane.into())
    }
}

/// Returns what the conversion of a transaction to its released form drops.
pub fn metadata_of(transaction: &event::Transaction) -> OffsetMetadata {
    let mut metadata = OffsetMetadata::default();
    for task in transaction
        .tasks
        .iter()
        .filter(|task| task.mark.has_entries)
    {
        metadata
            .0
            .insert(task.partition, keys(task.finished.clone()));
        metadata
            .1
            .extend(task.mark.deferred.map(|it| (task.partition, it)));
    }
    metadata
}

/// The inverse of [`metadata_of`], for one task.
pub fn apply_metadata(metadata: &OffsetMetadata, task: &mut event::TaskCommit) {
    if let Some(lanes) = metadata.0.get(&task.partition) {
        task.finished = keys(lanes.clone());
        task.mark.has_entries = true;
        task.mark.deferred = metadata.1.get(&task.partition).copied();
    }
}
