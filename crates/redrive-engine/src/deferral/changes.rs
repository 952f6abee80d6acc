//! What a transaction changes about the deferred records and the paused tenants of a task.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use redrive_core::config::policy::OrderPolicy;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::deferred::{
    Chunk, ChunkId, Deferred, DeferredSummary, SourceId, chunk_entry, paused_entry,
};

use super::{Deferral, Stage, digest};
use crate::delivery::{Disposition, ReadFrom, Settled};

/// Changes that no settled record stands for, and that no transaction has committed.
#[derive(Clone, Debug, Default)]
pub(super) struct Unwritten {
    /// Records that the source no longer has.
    missing: Vec<Offset>,
    /// How many of those were deleted, and not compacted.
    lost: usize,
    obsolete: BTreeSet<ChunkId>,
    pause_changes: usize,
}

impl Unwritten {
    pub(super) fn deleting(obsolete: BTreeSet<ChunkId>) -> Self {
        Self {
            obsolete,
            ..Self::default()
        }
    }

    pub(super) const fn change_pauses(&mut self) {
        self.pause_changes += 1;
    }

    pub(super) fn remove(&mut self, compacted: &[Offset], deleted: &[Offset]) {
        self.missing.extend(compacted.iter().chain(deleted));
        self.lost += deleted.len();
    }

    fn is_empty(&self) -> bool {
        self.missing.is_empty() && self.obsolete.is_empty() && self.pause_changes == 0
    }
}

/// One task's changes in a transaction.
#[derive(Debug, Default)]
pub(crate) struct DeferralChanges {
    /// The changed chunks, as they are afterwards.
    chunks: BTreeMap<ChunkId, Chunk>,
    /// The records that are deferred, for the first time or again.
    added: Vec<Offset>,
    removed: Vec<Offset>,
    unwritten: Unwritten,
    summary: Option<DeferredSummary>,
    has_entries: bool,
}

impl DeferralChanges {
    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.unwritten.is_empty()
    }

    /// The deferred records that it reports as lost.
    pub(crate) fn lost(&self) -> u64 {
        self.unwritten.lost.try_into().unwrap_or(u64::MAX)
    }

    pub(crate) const fn summary(&self) -> Option<DeferredSummary> {
        self.summary
    }

    /// Whether the next owner must read the state topic.
    pub(crate) const fn has_entries(&self) -> bool {
        self.has_entries
    }
}

impl Deferral {
    pub(crate) fn needs_commit(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// Plans a transaction that takes these records of the source and of the held lane.
    pub(crate) fn plan<'a>(
        &self,
        taken: impl Iterator<Item = &'a Settled>,
        order: &OrderPolicy,
    ) -> DeferralChanges {
        let mut changes = DeferralChanges {
            removed: self.unwritten.missing.clone(),
            unwritten: self.unwritten.clone(),
            ..DeferralChanges::default()
        };
        let stored = |id: &ChunkId| self.stored.chunk(*id).cloned().unwrap_or_default();
        let chunks = &mut changes.chunks;
        chunks.extend(self.unwritten.obsolete.iter().map(|id| (*id, stored(id))));
        for settled in taken {
            let offset = settled.envelope.origin.offset;
            if settled.fate == Disposition::Defer {
                changes.added.push(offset);
                if settled.id.lane == Lane::Source {
                    let chunk = chunks.entry(ChunkId::of(offset)).or_insert_with_key(stored);
                    chunk.insert(Deferred {
                        offset,
                        tenant: &settled.tenant,
                        key: digest(&settled.envelope, order),
                    });
                }
            } else if settled.read_from == ReadFrom::Deferred {
                changes.removed.push(offset);
            }
        }
        // From the end, so that fewer records move.
        for offset in changes.removed.iter().rev() {
            let chunk = chunks.entry(ChunkId::of(*offset));
            chunk.or_insert_with_key(stored).remove(*offset);
        }
        chunks.values_mut().for_each(Chunk::compact);
        changes.summary = self.stored.summary_after(chunks);
        changes.has_entries = changes.summary.is_some() || !self.paused.is_empty();
        changes
    }

    /// The keys and values of the state entries that a transaction writes.
    pub(crate) fn entries(
        &self,
        changes: &DeferralChanges,
        source: SourceId,
    ) -> impl Iterator<Item = (Bytes, Option<Bytes>)> {
        let pauses = (changes.unwritten.pause_changes > 0).then(|| paused_entry(&self.paused));
        let chunks = changes.chunks.iter();
        chunks
            .map(move |(id, chunk)| chunk_entry(*id, chunk, source))
            .chain(pauses)
    }

    pub(crate) fn on_committed(&mut self, changes: &DeferralChanges) {
        let (written, left) = (&changes.unwritten, &mut self.unwritten);
        left.missing.drain(..written.missing.len());
        left.lost -= written.lost;
        left.pause_changes -= written.pause_changes;
        left.obsolete.clear();

        let mut successors = Vec::new();
        for offset in &changes.removed {
            self.picked.remove(offset);
            if let Some(key) = self.stored.get(*offset).and_then(|record| record.key) {
                self.keys.remove(key, *offset);
                successors.extend(self.keys.after(key, *offset));
            }
        }
        for (id, chunk) in &changes.chunks {
            self.stored.set(*id, chunk.clone());
        }
        for offset in successors {
            if !self.picked.contains_key(&offset) {
                self.revisit(offset);
            }
            self.note_if_next(offset);
        }
        for offset in &changes.added {
            // A record that is read again after a rewind may be on its way already.
            if self
                .picked
                .get(offset)
                .is_none_or(|it| *it == Stage::DeferredAgain)
            {
                self.unpick(*offset);
            }
        }
        if !changes.removed.is_empty() {
            let counts = self.stored.counts();
            self.backlogs
                .retain(|tenant, _| counts.contains_key(tenant));
            self.tenants_to_check
                .retain(|tenant| counts.contains_key(tenant));
        }
        self.mark_all_for_check();
    }
}
