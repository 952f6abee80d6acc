//! What a task's transactions have committed, and the write backoffs that block the next ones.

use std::collections::BTreeMap;

use redrive_core::record::position::{InitialPartitionCount, Lane, Sequence, TopicId};
use redrive_core::state::finished::FinishedOffsets;
use redrive_core::worker::event::{Part, Restored};

use self::backoff::{Backoffs, WriteBackoff};
use crate::delivery::Disposition;

pub(crate) mod backoff;

/// The committer's state in one task.
#[derive(Debug, Default)]
pub(crate) struct CommitState {
    /// The highest sequence number that a transaction of this task has used.
    pub(crate) sequence: Sequence,
    pub(crate) initial_partitions: InitialPartitionCount,
    /// The topic id of each lane, by [`Lane::index`], if the broker reported one.
    pub(crate) topic_ids: Vec<Option<TopicId>>,
    /// The start of the task is committed, so there are positions to checkpoint.
    started: bool,
    /// The next transaction writes a checkpoint.
    pub(crate) checkpoint_due: bool,
    pub(crate) checkpoint_timer_set: bool,
    /// The commit mark lacks a count that the restore has found.
    pub(crate) mark_outdated: bool,
    pub(crate) finished_entries: StoredEntries,
    pub(crate) backoffs: Backoffs,
    /// Successes that this owner has committed.
    completed: u64,
    /// Dead letters that this owner has committed.
    dead_letters: u64,
}

impl CommitState {
    pub(crate) fn restore(&mut self, found: &Restored) {
        self.sequence = found.mark.map(|mark| mark.sequence).unwrap_or_default();
        self.initial_partitions = found.initial_partitions;
        self.topic_ids.clone_from(&found.topics);
        if !self.topic_ids.is_empty() {
            // The held lane has no topic.
            self.topic_ids
                .insert(Lane::Held.index().min(self.topic_ids.len()), None);
        }
    }

    pub(crate) const fn has_started(&self) -> bool {
        self.started
    }

    pub(crate) const fn mark_started(&mut self) {
        self.started = true;
    }

    pub(crate) const fn request_checkpoint(&mut self) {
        self.checkpoint_due = true;
    }

    /// Makes the task repeat an aborted commit, even if nothing else has changed.
    pub(crate) const fn invalidate_mark(&mut self) {
        self.mark_outdated = true;
    }

    /// The unwritable target that blocks a part of the task.
    pub(crate) fn backoff(&self, part: Part) -> Option<WriteBackoff> {
        self.backoffs.effective(part)
    }

    pub(crate) fn is_state_topic_blocked(&self) -> bool {
        self.backoffs.blocks_state_topic()
    }

    pub(crate) const fn completed(&self) -> u64 {
        self.completed
    }

    pub(crate) const fn dead_letters(&self) -> u64 {
        self.dead_letters
    }

    pub(crate) fn topic_id(&self, lane: Lane) -> Option<TopicId> {
        self.topic_ids.get(lane.index()).copied().flatten()
    }

    pub(crate) fn count_committed(&mut self, fate: &Disposition) {
        self.completed += u64::from(fate.is_success());
        self.dead_letters += u64::from(matches!(fate, Disposition::DeadLetter(_)));
    }
}

/// The entries of a task's lanes in the state topic.
#[derive(Debug, Default)]
pub(crate) struct StoredEntries {
    pub(crate) lanes: BTreeMap<Lane, FinishedOffsets>,
    /// A tier that this worker does not read has an entry.
    pub(crate) has_unread_tier: bool,
}
