//! Chooses between rewriting a chunk of deferred source records and adding to its journal.

use std::collections::BTreeMap;

use bytes::Bytes;
use redrive_core::state::deferred::{
    Chunk, ChunkId, SourceId, chunk_entry, journal_entry, journal_key,
};

/// A chunk is rewritten once that costs at most this much for each change since its last entry. With
/// the journal entries and their tombstones, a record then costs less than 200 bytes.
const BYTES_PER_CHANGE: usize = 32;

/// The journals in the state topic.
#[derive(Debug, Default)]
pub(super) struct Journals(BTreeMap<ChunkId, Journal>);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Journal {
    entries: u16,
    /// The records that its entries add or remove.
    changes: usize,
}

/// How a transaction writes a chunk.
#[derive(Clone, Copy, Debug)]
pub(super) enum ChunkWrite {
    /// Its entry is replaced, and its journal is deleted.
    Whole,
    /// An entry is added, after which the journal is this.
    Journal(Journal),
}

impl Journals {
    pub(super) fn restore(lengths: &BTreeMap<ChunkId, u16>) -> Self {
        let journal = |(id, &entries): (&ChunkId, &u16)| {
            let changes = entries.into();
            (*id, Journal { entries, changes })
        };
        Self(lengths.iter().map(journal).collect())
    }

    pub(super) fn plan(&self, id: ChunkId, old: Option<&Chunk>, new: &Chunk) -> ChunkWrite {
        let (Some(old), journal) = (old, self.of(id)) else {
            return ChunkWrite::Whole;
        };
        let changes = journal.changes + new.changes_since(old).max(1);
        if new.stored_bytes() <= changes * BYTES_PER_CHANGE {
            return ChunkWrite::Whole;
        }
        let entries = journal.entries + 1;
        ChunkWrite::Journal(Journal { entries, changes })
    }

    /// The keys and values of the state entries that turn a chunk from `old` into `new`.
    pub(super) fn entries(
        &self,
        (id, write): (ChunkId, ChunkWrite),
        (old, new): (Option<&Chunk>, &Chunk),
        source: SourceId,
    ) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + use<> {
        let length = self.of(id).entries;
        let (entry, deleted) = match (write, old) {
            (ChunkWrite::Journal(_), Some(old)) => (journal_entry(id, length, old, new), 0),
            (ChunkWrite::Whole, _) | (_, None) => (chunk_entry(id, new, source), length),
        };
        let tombstones = (0..deleted).map(move |index| (journal_key(id, index), None));
        std::iter::once(entry).chain(tombstones)
    }

    pub(super) fn on_committed(&mut self, writes: &BTreeMap<ChunkId, ChunkWrite>) {
        for (id, write) in writes {
            match write {
                ChunkWrite::Whole => self.0.remove(id),
                ChunkWrite::Journal(journal) => self.0.insert(*id, *journal),
            };
        }
    }

    fn of(&self, id: ChunkId) -> Journal {
        self.0.get(&id).copied().unwrap_or_default()
    }
}
