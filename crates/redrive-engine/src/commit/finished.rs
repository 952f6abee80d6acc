//! Stores the [finished offsets](redrive_core::state::finished) of a task's lanes with each commit.
//!
//! They go into the offset metadata. If they do not fit, the metadata lists only what the lane's
//! state entry lacks, so a long list is not written again in every transaction.

use std::collections::BTreeMap;

use redrive_core::config::policy::Policy;
use redrive_core::record::position::Lane;
use redrive_core::state::finished::{
    FinishedField, FinishedOffsets, RestoredFinished, TaskFinished, finished_entry,
};

use super::checkpoint::Checkpoint;
use crate::context::Context;
use crate::lane::{Checkpointed, LaneState, LaneTopicState};
use crate::state::commit::{CommitState, StoredEntries};
use crate::task::Task;
use crate::write::KeyValue;

/// The finished offsets of one task in a transaction.
#[derive(Debug, Default)]
pub(super) struct FinishedPlan {
    /// The lanes that have any.
    lanes: BTreeMap<Lane, FinishedOffsets>,
    /// The lanes whose entries are written, or deleted if they have none.
    entries: Vec<Lane>,
    /// What the offset metadata lists.
    fields: TaskFinished,
    /// Whether an entry stays in the state topic.
    keeps_entry: bool,
}

impl FinishedPlan {
    /// Plans a transaction that takes `counts` records of the lanes. `max_bytes` is the room for a
    /// list in the offset metadata.
    pub(super) fn new(
        task: &Task,
        counts: &[usize],
        checkpoints: &[Checkpoint],
        max_bytes: usize,
        cx: &Context<'_>,
    ) -> Self {
        let entries = &task.commit.finished_entries;
        let mut plan = Self::default();
        for ((lane, state), count) in task.lanes().zip(counts.iter().copied()) {
            let finished = state.finished_after(count);
            let stored = entries.lanes.get(&lane);
            // Held records are finished by the tombstones of their own entries.
            if lane != Lane::Held && state.presence == LaneTopicState::Present {
                let room = cx.policy.out_of_order.metadata_bytes.min(max_bytes);
                let listed = listed(&finished, stored, room);
                let is_checkpointed = checkpoints.iter().any(|written| written.lane == lane);
                let changes_entry = match stored {
                    None => !finished.is_empty() && (count > 0 || task.can_write_state()),
                    Some(stored) => is_checkpointed && (finished.is_empty() || *stored != finished),
                };
                if changes_entry || listed.is_none() {
                    plan.entries.push(lane);
                }
                if !finished.is_empty() {
                    let count = finished.count();
                    let listed = listed.unwrap_or_default();
                    plan.fields.insert(lane, FinishedField { count, listed });
                }
            }
            if !finished.is_empty() {
                plan.lanes.insert(lane, finished);
            }
        }
        let mut stored = entries.lanes.keys();
        plan.keeps_entry =
            entries.has_unread_tier || stored.any(|lane| !plan.entries.contains(lane));
        plan
    }

    pub(super) fn of(&self, lane: Lane) -> Option<&FinishedOffsets> {
        self.lanes.get(&lane)
    }

    pub(super) const fn fields(&self) -> &TaskFinished {
        &self.fields
    }

    /// Whether the commit mark needs format 2.
    pub(super) fn has_entries(&self) -> bool {
        self.keeps_entry || !self.fields.is_empty()
    }

    pub(super) fn entries(&self, policy: &Policy) -> impl Iterator<Item = KeyValue> {
        let none = FinishedOffsets::default();
        self.entries.iter().map(move |lane| {
            finished_entry(&policy.name_of(*lane), self.of(*lane).unwrap_or(&none))
        })
    }

    pub(super) fn on_committed(&self, commit: &mut CommitState, lanes: &mut [LaneState]) {
        let stored = &mut commit.finished_entries.lanes;
        for lane in &self.entries {
            match self.of(*lane) {
                Some(offsets) => stored.insert(*lane, offsets.clone()),
                None => stored.remove(lane),
            };
        }
        // The last gap can close without a record, by compaction or retention. Another checkpoint
        // is needed to delete the entry.
        for lane in stored.keys().filter(|lane| self.of(**lane).is_none()) {
            if let Some(state) = lanes.get_mut(lane.index())
                && state.checkpointed == Checkpointed::Exact
            {
                state.checkpointed = Checkpointed::Unknown;
            }
        }
    }
}

/// Passes the finished offsets that earlier owners have committed to the lanes.
pub(crate) fn restore(task: &mut Task, restored: RestoredFinished, cx: &Context<'_>) {
    let RestoredFinished {
        lanes, mut entries, ..
    } = restored;
    for (lane, finished) in &lanes {
        if let Some(state) = task.lane_mut(*lane) {
            state.restore_finished(finished);
        }
    }
    let mut stored = BTreeMap::new();
    for (lane, state) in task.lanes().filter(|(lane, _)| *lane != Lane::Held) {
        let Some(entry) = entries.remove(&cx.policy.name_of(lane)) else {
            continue;
        };
        // If an operator has reset the lane's offset, the entry lists records that are not finished.
        let ahead: FinishedOffsets = entry.ranges_from(state.committed).collect();
        let is_valid = ahead.added_to(&state.finished).is_empty();
        stored.insert(
            lane,
            if is_valid {
                entry
            } else {
                FinishedOffsets::default()
            },
        );
    }
    task.commit.finished_entries = StoredEntries {
        lanes: stored,
        has_unread_tier: !entries.is_empty(),
    };
}

/// What the offset metadata lists: all finished offsets, or those that the entry lacks. `None` if
/// neither fits, so that the entry must be written.
fn listed(
    finished: &FinishedOffsets,
    stored: Option<&FinishedOffsets>,
    max_bytes: usize,
) -> Option<FinishedOffsets> {
    let fits = |listed: &FinishedOffsets| listed.encoded_len() <= max_bytes;
    if fits(finished) {
        return Some(finished.clone());
    }
    Some(finished.added_to(stored?)).filter(fits)
}
