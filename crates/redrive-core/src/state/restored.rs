//! The offsets and state that a worker restores for an assigned task.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::policy::OrderPolicy;
use crate::config::tenant::Tenant;
use crate::record::position::{InitialPartitionCount, Lane, Offset, TopicId};
use crate::state::case_floor::CaseFloor;
use crate::state::commit_mark::{CommitMark, ResumeState};
use crate::state::finished::RestoredFinished;
use crate::state::job_slots::StoredJobSlots;
use crate::state::loss::Lost;
use crate::state::repartition::PlacementCheck;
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
    /// The `read_committed` end offset of each lane, in the same order.
    pub ends: Vec<Offset>,
    /// The pause recorded in the state topic.
    pub pause: Option<Pause>,
    /// The tier records to skip, as recorded in the state topic.
    pub withdrawn: Withdrawn,
    /// Whether the task has run before but the group no longer has its commit mark.
    pub is_mark_missing: bool,
    /// The number of offsets deleted unread before the lanes' start offsets. `Some(0)` means that
    /// the number is unknown.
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
    /// Whether retries may wait that the order state does not know. See [`has_unordered_retries`].
    pub has_unordered_retries: bool,
    /// For a new task, the tenants that are paused in the others.
    pub inherited_tenant_pauses: BTreeSet<Tenant>,
    /// The tiers whose records the task counts.
    pub tier_counts: BTreeMap<Lane, TierCount>,
}

impl Restored {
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

/// Whether a new record could overtake a waiting retry of its key, because that retry is older than
/// `park` or `version = "offset"`. Other guards find the version in the retry itself.
///
/// `had_offset_guard` is what the task's last owner has stored about that guard, if anything.
pub fn has_unordered_retries(
    order: &OrderPolicy,
    mark: Option<CommitMark>,
    keys: Option<&Keys>,
    had_offset_guard: Option<bool>,
) -> bool {
    let is_unfinished = mark.is_some_and(|mark| mark.has_unordered_retries);
    let has_not_held = mark.is_some_and(|mark| mark.resume == ResumeState::On);
    let lacks_versions = |offsets: &OffsetState| {
        offsets.stored.is_none() && offsets.has_history || had_offset_guard == Some(false)
    };
    let offsets = keys.and_then(|keys| keys.offsets.as_ref());
    order.parks() && (is_unfinished || has_not_held)
        || offsets.is_some_and(|offsets| is_unfinished || lacks_versions(offsets))
}

/// What a task does when it starts with the present order settings. `topics plan` predicts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrderStart {
    /// The settings know every retry.
    Unchanged,
    /// They are new, and the task reads its source at once.
    Safe,
    /// The task reads no source record before the waiting retries have had their next attempt.
    AwaitsRetries,
}

impl OrderStart {
    /// The arguments are those of [`has_unordered_retries`], and the unread offsets of each tier, which
    /// are looked up only if they matter.
    pub fn predict<E>(
        order: &OrderPolicy,
        mark: Option<CommitMark>,
        keys: Option<&Keys>,
        had_offset_guard: Option<bool>,
        unread: impl Iterator<Item = Result<u64, E>>,
    ) -> Result<Self, E> {
        if !has_unordered_retries(order, mark, keys, had_offset_guard) {
            return Ok(Self::Unchanged);
        }
        // The retries of a paused or failing tenant wait in the state topic.
        if mark.and_then(|mark| mark.deferred?.stored_due).is_some() {
            return Ok(Self::AwaitsRetries);
        }
        for offsets in unread {
            if offsets? > 0 {
                return Ok(Self::AwaitsRetries);
            }
        }
        Ok(Self::Safe)
    }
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
    /// the log start.
    Fresh(Offset),
    /// The group has no offset, and the state topic only has a lower bound. Records between `from`
    /// and `to` may already have been handled. Only the control lane is read until an operator
    /// accepts that.
    Stale {
        /// The last recorded position.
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
