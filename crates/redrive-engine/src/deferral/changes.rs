//! What a transaction changes about the deferred records and the paused tenants of a task.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use redrive_core::config::policy::OrderPolicy;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::deferred::{
    Body, Chunk, ChunkId, Deferred, DeferredSummary, KeyDigest, SourceId, body_key, paused_entry,
};
use redrive_core::time::Timestamp;

use super::journal::ChunkWrite;
use super::{Deferral, Stage, digest};
use crate::delivery::{ReadFrom, Settled};

/// Changes that no settled record stands for, and that no transaction has committed.
#[derive(Clone, Debug, Default)]
pub(super) struct Unwritten {
    /// Records that the source no longer has.
    missing: Vec<Offset>,
    /// How many of those were deleted, and not compacted.
    lost: usize,
    obsolete: BTreeSet<ChunkId>,
    obsolete_bodies: Vec<Offset>,
    pause_changes: usize,
}

impl Unwritten {
    pub(super) fn deleting(obsolete: BTreeSet<ChunkId>, obsolete_bodies: Vec<Offset>) -> Self {
        Self {
            obsolete,
            obsolete_bodies,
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
        self.missing.is_empty()
            && self.obsolete.is_empty()
            && self.obsolete_bodies.is_empty()
            && self.pause_changes == 0
    }
}

/// One task's changes in a transaction.
#[derive(Debug, Default)]
pub(crate) struct DeferralChanges {
    /// The changed chunks, as they are afterwards.
    chunks: BTreeMap<ChunkId, Chunk>,
    /// How those of source records are written.
    writes: BTreeMap<ChunkId, ChunkWrite>,
    /// The records that write a body, by position, and when they became due.
    bodies: BTreeMap<Offset, (DeliveryId, Timestamp)>,
    /// The records that are deferred, for the first time or again.
    added: Vec<Offset>,
    removed: Vec<Offset>,
    /// The source records that deferred ones may wait for.
    awaited: Vec<(KeyDigest, Offset)>,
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

    /// Plans a transaction that takes these records, and commits the source up to `committed`.
    pub(crate) fn plan<'a>(
        &self,
        taken: impl Iterator<Item = &'a Settled>,
        committed: Offset,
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
            if !self.uncommitted.is_empty()
                && settled.id.lane == Lane::Source
                && let Some(key) = digest(&settled.envelope, order)
            {
                changes.awaited.push((key, settled.id.offset));
            }
            let position = settled
                .fate
                .deferred_at(settled.read_from, &settled.envelope);
            let left = settled
                .read_from
                .deferred_at()
                .or_else(|| settled.cancelled_position());
            changes
                .removed
                .extend(left.filter(|at| Some(*at) != position));
            let Some(offset) = position else { continue };
            changes.added.push(offset);
            let has_body = settled.writes_body();
            if has_body {
                changes
                    .bodies
                    .insert(offset, (settled.id, settled.body_due()));
            }
            if has_body || settled.read_from != ReadFrom::Deferred(offset) {
                let chunk = chunks.entry(ChunkId::of(offset)).or_insert_with_key(stored);
                // The index of keys still lists a record that 0.5.0 has stored under an empty key.
                let listed = || self.stored.get(offset)?.key;
                chunk.insert(Deferred {
                    offset,
                    tenant: &settled.tenant,
                    key: digest(&settled.envelope, order).or_else(listed),
                });
            }
        }
        // From the end, so that fewer records move.
        for offset in changes.removed.iter().rev() {
            let chunk = chunks.entry(ChunkId::of(*offset));
            chunk.or_insert_with_key(stored).remove(*offset);
        }
        chunks.values_mut().for_each(Chunk::compact);
        let write = |(id, chunk): (&ChunkId, &Chunk)| {
            (*id, self.journals.plan(*id, self.stored.chunk(*id), chunk))
        };
        changes.writes = chunks.range(ChunkId::OF_SOURCE).map(write).collect();
        let written = changes.bodies.iter().map(|(at, (_, due))| (*at, *due));
        changes.summary = self
            .stored
            .summary_after(chunks, &written.collect(), committed);
        changes.has_entries = changes.summary.is_some() || !self.paused.is_empty();
        changes
    }

    /// The keys and values of the state entries that a transaction writes, apart from new bodies.
    pub(crate) fn entries(
        &self,
        changes: &DeferralChanges,
        source: SourceId,
    ) -> impl Iterator<Item = (Bytes, Option<Bytes>)> {
        let pauses = (changes.unwritten.pause_changes > 0).then(|| paused_entry(&self.paused));
        let chunks = changes.writes.iter().filter_map(move |(id, write)| {
            let chunks = (self.stored.chunk(*id), changes.chunks.get(id)?);
            Some(self.journals.entries((*id, *write), chunks, source))
        });
        // A record of a recreated source can have the offset of an obsolete body.
        let obsolete = changes.unwritten.obsolete_bodies.iter().copied();
        let obsolete = obsolete.filter(|at| !changes.bodies.contains_key(at));
        let bodies = self.deleted_bodies(changes).into_iter().chain(obsolete);
        chunks
            .flatten()
            .chain(bodies.map(|at| (body_key(at), None)))
            .chain(pauses)
    }

    /// `offsets` are those that the bodies have got in the state topic.
    pub(crate) fn on_committed(
        &mut self,
        changes: &DeferralChanges,
        offsets: &BTreeMap<DeliveryId, Offset>,
    ) {
        let written = &changes.unwritten;
        let left = &mut self.unwritten;
        left.missing.drain(..written.missing.len());
        left.lost -= written.lost;
        left.pause_changes -= written.pause_changes;
        left.obsolete.clear();
        left.obsolete_bodies.clear();
        self.journals.on_committed(&changes.writes);
        for (key, offset) in &changes.awaited {
            self.uncommitted.remove(*key, *offset);
        }

        let mut gaps = Vec::new();
        let mut reduced = BTreeSet::new();
        for (position, &(id, due)) in &changes.bodies {
            // Without its offset, the load misses the body, and a restore finds it.
            let at = offsets.get(&id).copied().unwrap_or(Offset(0));
            self.stored.set_body(*position, Some(Body { at, due }));
        }
        for offset in &changes.removed {
            self.picked.remove(offset);
            self.postponed.remove(*offset);
            self.stored.set_body(*offset, None);
            let record = self.stored.get(*offset);
            reduced.extend(record.map(|record| record.tenant.clone()));
            if let Some(key) = record.and_then(|record| record.key) {
                self.keys.remove(key, *offset);
                gaps.push((key, *offset));
            }
        }
        for (id, chunk) in &changes.chunks {
            self.stored.set(*id, chunk.clone());
        }
        for (key, offset) in gaps {
            self.check_successor(key, offset);
        }
        for offset in &changes.added {
            // A record that is read again after a rewind may be on its way already.
            if self
                .picked
                .get(offset)
                .is_none_or(|stage| *stage == Stage::DeferredAgain)
            {
                self.unpick(*offset);
            }
        }
        for tenant in reduced {
            if !self.stored.counts().contains_key(&tenant) {
                self.backlogs.remove(&tenant);
                self.rotation.on_drained(&tenant);
            }
        }
        self.mark_all_for_check();
    }

    fn deleted_bodies(&self, changes: &DeferralChanges) -> BTreeSet<Offset> {
        let removed = changes.removed.iter().copied();
        removed.filter(|at| self.body(*at).is_some()).collect()
    }
}
