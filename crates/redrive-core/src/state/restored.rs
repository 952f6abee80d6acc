//! The offsets and state that a worker restores for an assigned task.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::policy::OrderPolicy;
use crate::config::tenant::Tenant;
use crate::record::position::{InitialPartitionCount, Lane, Offset, TopicId};
use crate::state::case_floor::CaseFloor;
use crate::state::commit_mark::{CommitMark, Parking};
use crate::state::finished::RestoredFinished;
use crate::state::job_slots::StoredJobSlots;
use crate::state::loss::Lost;
use crate::state::repartition::{Growth, PlacementCheck};
use crate::state::returns::StoredReturns;
use crate::state::tail::OrderEpoch;
use crate::state::tier_counts::TierCount;
use crate::state::{Keys, OffsetState, Pause, Withdrawn};
use crate::time::Timestamp;

/// A task's offsets and state, as read from Kafka on assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restored {
    /// The mark at the source partition's committed offset.
    pub mark: Option<CommitMark>,
    /// The source's partition count at first start. Every commit carries it forward.
    pub initial_partitions: InitialPartitionCount,
    /// The start of each lane, in the order of [`crate::config::policy::Policy::topic_lanes`].
    pub lanes: Vec<LaneStart>,
    /// The topic id of each lane, in the same order, if the broker reported one.
    pub topics: Vec<Option<TopicId>>,
    /// The per-key state, if the pipeline has a guard or parks records.
    pub keys: Option<Box<Keys>>,
    /// The `read_committed` end offset of each lane, in the same order. For a lane that the task must scan,
    /// it is the high watermark.
    pub ends: Vec<Offset>,
    /// The pause recorded in the state topic.
    pub pause: Option<Pause>,
    /// The tier records to skip, as recorded in the state topic.
    pub withdrawn: Withdrawn,
    /// Whether the task has run before but the group no longer has its commit mark.
    pub is_mark_missing: bool,
    /// The number of unread offsets before the lanes' start offsets, which were deleted or which a
    /// tool has skipped. `Some(0)` means that the number is unknown.
    pub deleted: Option<u64>,
    /// The offsets that earlier owners have finished out of order, or deferred.
    pub finished: RestoredFinished,
    /// The slots of the jobs that may be open.
    pub job_slots: StoredJobSlots,
    /// The number that new cases exceed after a failover.
    pub case_floor: Option<CaseFloor>,
    /// The unacknowledged loss that the state topic records.
    pub stored_loss: Option<Lost>,
    /// The records of the returns to a team's own consumer.
    pub returns: StoredReturns,
    /// Present if the task must stop at the records of other tasks' keys.
    pub placement: Option<PlacementCheck>,
    /// Whether the task must scan its tiers before it starts. See [`has_unordered_retries`].
    pub has_unordered_retries: bool,
    /// For a new task, the tenants that are paused in the others.
    pub inherited_tenant_pauses: BTreeSet<Tenant>,
    /// The tiers whose records the task counts.
    pub tier_counts: BTreeMap<Lane, TierCount>,
}

impl Restored {
    /// The check of the task's source records. Call it before the keys are taken.
    pub fn take_placement(&mut self) -> Option<PlacementCheck> {
        let check = self.placement.take()?;
        let Some((keys, placed)) = self
            .keys
            .as_deref()
            .and_then(|keys| Some((keys, keys.placed?)))
        else {
            return Some(check);
        };
        let start = self.lanes.first().map_or(Offset(0), |lane| lane.offset());
        let is_reset = match self.mark {
            Some(mark) => mark.growth == Growth::Unplaced && !keys.has_grown,
            None => keys.has_run && placed.is_undone_by_reset_to(start),
        };
        let is_mirror = placed.is_of_other_source(self.topics.first().copied().flatten());
        Some(if is_reset || is_mirror {
            check.unplaced()
        } else {
            check
        })
    }

    /// The epoch in which the task tracks overtaken dead letters. It is a new one unless the last owner
    /// has tracked them too, and the source's offsets have kept their meaning.
    pub fn order_epoch(&self, keys: &Keys, now: Timestamp) -> OrderEpoch {
        let last = self.mark.and_then(|mark| mark.order_epoch);
        let marked_source = self.mark.and_then(|mark| mark.topic);
        let source = self.topics.first().copied().flatten();
        let continues = matches!(self.lanes.first(), Some(LaneStart::Committed(_)))
            && marked_source
                .zip(source)
                .is_none_or(|(old, new)| old == new)
            && !keys.has_grown;
        match last {
            Some(epoch) if continues => epoch,
            Some(_) | None => {
                let stored = keys.tails.values().map(|tail| tail.epoch).max();
                OrderEpoch::after(last.max(stored), now)
            }
        }
    }
}

/// Whether the order state may not match the retries that wait, because the last owner had other order
/// settings or is unknown. Guards with versions from the record find them in the retry itself.
///
/// `had_offset_guard` is what the task's last owner has stored about that guard, if anything.
pub fn has_unordered_retries(
    order: &OrderPolicy,
    mark: Option<CommitMark>,
    keys: Option<&Keys>,
    had_offset_guard: Option<bool>,
) -> bool {
    let lacks_blockers = order.parks() && mark.and_then(|mark| mark.parking) != Parking::of(order);
    let lacks_versions = |offsets: &OffsetState| {
        offsets.has_history && (offsets.stored.is_none() || mark.is_none())
            || had_offset_guard == Some(false)
            || mark.is_some_and(|mark| mark.has_unordered_retries)
    };
    let offsets = keys.and_then(|keys| keys.offsets.as_ref());
    lacks_blockers || offsets.is_some_and(lacks_versions)
}

/// Where a lane resumes after an assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaneStart {
    /// At the group's committed offset.
    Committed(Offset),
    /// At an offset that the runtime resolved, which is committed before anything is read.
    ///
    /// Without a committed offset, it comes from `start` (source), the log start (tiers) or an
    /// exact position in the state topic. If the committed offset is before the log start, it is
    /// the log start. An offset that a tool has set for a task that has run is committed again too.
    Fresh(Offset),
    /// The group has no offset or one from a tool, and the state topic only has a lower bound. Records
    /// between `from` and `to` may already have been handled. Only the control lane is read until an
    /// operator accepts that.
    Stale {
        /// The last recorded position, or the tool's offset.
        from: Offset,
        /// The current end offset.
        to: Offset,
    },
    /// The lane's topic was deleted, and the task continues without it. The runtime restores the
    /// task again when the topic reappears.
    Absent,
}

impl LaneStart {
    /// The offset of the next record to read.
    pub const fn offset(self) -> Offset {
        match self {
            Self::Committed(offset) | Self::Fresh(offset) | Self::Stale { from: offset, .. } => {
                offset
            }
            Self::Absent => Offset(0),
        }
    }
}
