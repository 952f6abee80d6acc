//! Deferred records: source records that wait for their tenant after their offsets are committed.
//!
//! They stay in the source topic. The state topic lists their offsets, tenants and key hashes in
//! [chunks](Chunk), and the source's offset metadata [counts them](DeferredSummary).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::config::tenant::Tenant;
use crate::record::Record;
use crate::record::position::{Epoch, Offset, Partition};
use crate::state::guard::fingerprint;

pub use chunk::{Chunk, ChunkId};
pub(crate) use entry::entry_of;
pub use entry::{SourceId, StoredDeferrals, chunk_entry, is_deferral_key, paused_entry};

mod chunk;
mod entry;

/// A 48-bit hash of an order key. It is stored, so it must never change. A collision only makes a
/// record wait behind that of another key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyDigest([u8; 6]);

impl KeyDigest {
    pub fn of(key: &[u8]) -> Self {
        let [a, b, c, d, e, f, ..] = fingerprint(Some(key)).to_be_bytes();
        // All zeros is stored for a null key.
        Self([a, b, c, d, e, f].max([0, 0, 0, 0, 0, 1]))
    }
}

/// What is stored about a deferred record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deferred<'a> {
    pub offset: Offset,
    pub tenant: &'a Tenant,
    /// `None` for a null key, which has no order.
    pub key: Option<KeyDigest>,
}

/// The deferred records of one task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeferredRecords {
    /// None is empty.
    chunks: BTreeMap<ChunkId, Chunk>,
    /// The number of records of each tenant. The chunks share these names.
    counts: BTreeMap<Tenant, u64>,
    len: u64,
    bytes: usize,
}

impl DeferredRecords {
    pub const fn len(&self) -> u64 {
        self.len
    }

    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Estimates their memory, including the engine's index of their keys.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    pub const fn counts(&self) -> &BTreeMap<Tenant, u64> {
        &self.counts
    }

    pub fn chunk(&self, id: ChunkId) -> Option<&Chunk> {
        self.chunks.get(&id)
    }

    pub fn get(&self, offset: Offset) -> Option<Deferred<'_>> {
        self.chunk(ChunkId::of(offset))?.get(offset)
    }

    /// In offset order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Deferred<'_>> {
        self.chunks.iter().flat_map(|(id, chunk)| chunk.iter(*id))
    }

    /// The first record of a tenant from this offset on.
    pub fn next_of(&self, tenant: &Tenant, from: Offset) -> Option<Offset> {
        let mut chunks = self.chunks.range(ChunkId::of(from)..);
        chunks.find_map(|(id, chunk)| chunk.next_of(*id, tenant, from))
    }

    /// Replaces a chunk. An empty one removes it.
    pub fn set(&mut self, id: ChunkId, mut chunk: Chunk) {
        for (tenant, count) in chunk.counts_mut() {
            if let Some((shared, _)) = self.counts.get_key_value(tenant) {
                tenant.clone_from(shared);
            }
            *self.counts.entry(tenant.clone()).or_default() += count;
            self.len += count;
        }
        self.bytes += chunk.bytes();
        let old = if chunk.is_empty() {
            self.chunks.remove(&id)
        } else {
            self.chunks.insert(id, chunk)
        };
        let Some(mut old) = old else { return };
        self.bytes -= old.bytes();
        for (tenant, count) in old.counts_mut() {
            self.len -= count;
            match self.counts.get_mut(tenant) {
                Some(left) if *left > count => *left -= count,
                Some(_) | None => drop(self.counts.remove(tenant)),
            }
        }
    }

    /// The summary once these chunks are replaced.
    pub fn summary_after(&self, changed: &BTreeMap<ChunkId, Chunk>) -> Option<DeferredSummary> {
        let size = |chunk: &Chunk| u64::try_from(chunk.len()).unwrap_or_default();
        let removed: u64 = changed
            .keys()
            .filter_map(|id| self.chunk(*id))
            .map(size)
            .sum();
        let first = |(id, chunk): (&ChunkId, &Chunk)| Some(chunk.iter(*id).next()?.offset);
        let mut kept = self
            .chunks
            .iter()
            .filter(|(id, _)| !changed.contains_key(id));
        let firsts = [kept.find_map(first), changed.iter().find_map(first)];
        Some(DeferredSummary {
            count: self.len - removed + changed.values().map(size).sum::<u64>(),
            first: firsts.into_iter().flatten().min()?,
        })
    }
}

/// The word `deferred=<count>@<first offset>` of the source's offset metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeferredSummary {
    pub count: u64,
    pub first: Offset,
}

impl DeferredSummary {
    /// Reads it from offset metadata. `None` if no record is deferred.
    pub fn read(metadata: &str) -> Option<Self> {
        let mut words = metadata.strip_prefix("2 ")?.split(' ');
        let word = words.find_map(|word| word.strip_prefix("deferred="))?;
        let (count, first) = word.split_once('@')?;
        Some(Self {
            count: count.parse().ok()?,
            first: Offset(first.parse().ok()?),
        })
    }
}

impl fmt::Display for DeferredSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "deferred={}@{}", self.count, self.first)
    }
}

/// The deferred records and the paused tenants of an assigned task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoredDeferrals {
    pub records: DeferredRecords,
    pub paused: BTreeSet<Tenant>,
    /// Chunks whose offsets refer to another topic than the source. They must be deleted.
    pub obsolete: BTreeSet<ChunkId>,
    /// The records of those chunks, and the counted ones that the state topic lacks.
    pub lost: u64,
}

/// A read of deferred records from the source, and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeferredLoad {
    pub partition: Partition,
    pub epoch: Epoch,
    /// Ascending. Afterwards, those that were not reached. Without any, it only finds `log_start`.
    pub offsets: Vec<Offset>,
    /// The read ends once its records have this size.
    pub max_bytes: usize,
    pub records: Vec<Record>,
    /// The offsets of the records that the filter excludes.
    pub filtered: Vec<Offset>,
    /// Offsets that compaction has removed.
    pub compacted: Vec<Offset>,
    /// The source's log start offset, if the read has found it. All earlier records are lost.
    pub log_start: Option<Offset>,
}

impl DeferredLoad {
    pub const RECORD_OVERHEAD: usize = 512;

    pub const fn new(
        partition: Partition,
        epoch: Epoch,
        offsets: Vec<Offset>,
        max_bytes: usize,
    ) -> Self {
        Self {
            partition,
            epoch,
            offsets,
            max_bytes,
            records: Vec::new(),
            filtered: Vec::new(),
            compacted: Vec::new(),
            log_start: None,
        }
    }

    /// What a record counts against `max_bytes`: about the memory of its envelope.
    pub fn weight(record: &Record) -> usize {
        let values = record.headers.iter().map(|header| &header.value);
        let parts = values.chain([&record.key, &record.value]).flatten();
        Self::RECORD_OVERHEAD + parts.map(|bytes| bytes.len()).sum::<usize>()
    }
}

#[cfg(test)]
mod tests;
