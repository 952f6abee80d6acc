//! Deferred records: due records that wait for their tenant after their offsets are committed.
//!
//! Each has a *position* in the list of its task, which orders the records of its key. A source
//! record's position is its offset. It stays in the source, and the state topic lists it in a
//! [chunk](Chunk). Any other record has a position in a [`Section`] before or after those, and its
//! *body* is stored in the state topic. The source's offset metadata [counts them all](DeferredSummary).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::config::tenant::Tenant;
use crate::record::Record;
use crate::record::position::{Epoch, Offset, Partition};
use crate::state::guard::fingerprint;
use crate::state::{field, put_or_remove};
use crate::time::Timestamp;

pub use backlog::BackloggedTopics;
pub(crate) use body::stored_record;
pub use body::{Body, body_entry, body_key, body_position, read_body};
pub use chunk::{Chunk, ChunkId};
pub(crate) use entry::entry_of;
pub use entry::{
    DeferredEntry, SourceId, StoredDeferrals, chunk_entry, is_deferral_key, journal_entry,
    journal_key, paused_entry,
};

mod backlog;
mod body;
mod chunk;
mod entry;

/// Takes the place of a tier's name where operators name a stored retry or replay.
pub const DEFERRED_LANE: &str = "deferred";
/// The same for a deferred source record.
pub const SOURCE_LANE: &str = "source";

/// The memory of a [`Body`] in its map, and of its position while it waits for a load.
const BODY_BYTES: usize = 64;
/// The memory of a tenant's name and count, and of its backlog in the engine.
const TENANT_BYTES: usize = 400;

/// A range of positions. They are stored, so the ranges must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// Retries, replays and records that were called. They are older than the source records.
    Front,
    Source,
    /// Replays that must follow the source records of their key.
    Back,
}

impl Section {
    /// The front and the back have this many positions each. All positions fit into 48 bits.
    pub const NUMBERS: i64 = 1 << 46;

    pub const fn of(position: Offset) -> Self {
        if position.0 < Self::Source.start().0 {
            Self::Front
        } else if position.0 < Self::Back.start().0 {
            Self::Source
        } else {
            Self::Back
        }
    }

    pub const fn start(self) -> Offset {
        Offset(match self {
            Self::Front => -Self::NUMBERS,
            Self::Source => 0,
            Self::Back => 2 * Self::NUMBERS,
        })
    }

    /// The position with this number in the section.
    pub const fn position(self, number: Offset) -> Offset {
        Offset(self.start().0.saturating_add(number.0))
    }

    /// The inverse of [`Self::position`].
    pub const fn number(position: Offset) -> Offset {
        Offset(position.0.saturating_sub(Self::of(position).start().0))
    }
}

/// A 48-bit hash of an order key. It is stored, so it must never change. A collision only makes a
/// record wait behind that of another key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyDigest([u8; 6]);

impl KeyDigest {
    pub fn of(key: &[u8]) -> Self {
        Self::of_fingerprint(fingerprint(Some(key)))
    }

    pub(crate) fn of_fingerprint(fingerprint: u64) -> Self {
        let [a, b, c, d, e, f, ..] = fingerprint.to_be_bytes();
        // All zeros is stored for a null key.
        Self([a, b, c, d, e, f].max([0, 0, 0, 0, 0, 1]))
    }
}

/// What is stored about a deferred record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deferred<'a> {
    /// Its position.
    pub offset: Offset,
    pub tenant: &'a Tenant,
    /// `None` for a null key, which has no order.
    pub key: Option<KeyDigest>,
}

/// The deferred records of one task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeferredRecords {
    /// None is empty. Only those of source records are written, since a body names its tenant and key.
    chunks: BTreeMap<ChunkId, Chunk>,
    /// By position.
    bodies: BTreeMap<Offset, Body>,
    /// The earliest due time of the bodies of each chunk, so that a commit need not visit them all.
    earliest_due: BTreeMap<ChunkId, Timestamp>,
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
    pub fn bytes(&self) -> usize {
        self.bytes + self.bodies.len() * BODY_BYTES + self.counts.len() * TENANT_BYTES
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

    /// The source records, in offset order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Deferred<'_>> + Clone {
        let chunks = self.chunks.range(ChunkId::OF_SOURCE);
        chunks.flat_map(|(id, chunk)| chunk.iter(*id))
    }

    /// The records from this position on.
    pub fn iter_from(&self, from: Offset) -> impl Iterator<Item = Deferred<'_>> {
        let chunks = self.chunks.range(ChunkId::of(from)..);
        let records = chunks.flat_map(|(id, chunk)| chunk.iter(*id));
        records.skip_while(move |record| record.offset < from)
    }

    /// The records of all sections, in the order of their positions.
    pub fn iter_all(&self) -> impl DoubleEndedIterator<Item = Deferred<'_>> {
        self.chunks.iter().flat_map(|(id, chunk)| chunk.iter(*id))
    }

    /// The bodies in the state topic, by position.
    pub const fn bodies(&self) -> &BTreeMap<Offset, Body> {
        &self.bodies
    }

    /// Notes the body of a record, or that it has none. Its chunk must be [set](Self::set) afterwards.
    pub fn set_body(&mut self, position: Offset, body: Option<Body>) {
        put_or_remove(&mut self.bodies, position, body);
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
        let due = self.earliest_due_in(id, &chunk, &BTreeMap::new());
        put_or_remove(&mut self.earliest_due, id, due);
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

    /// The summary once these chunks are replaced, bodies with these due times are `written` for
    /// their records, and the source is committed up to `committed`.
    pub fn summary_after(
        &self,
        changed: &BTreeMap<ChunkId, Chunk>,
        written: &BTreeMap<Offset, Timestamp>,
        committed: Offset,
    ) -> Option<DeferredSummary> {
        let size = |chunk: &Chunk| u64::try_from(chunk.len()).unwrap_or_default();
        let removed: u64 = changed
            .keys()
            .filter_map(|id| self.chunk(*id))
            .map(size)
            .sum();
        let first = |(id, chunk): (&ChunkId, &Chunk)| Some(chunk.iter(*id).next()?.offset);
        let mut kept = self
            .chunks
            .range(ChunkId::OF_SOURCE)
            .filter(|(id, _)| !changed.contains_key(id));
        let first_changed = changed.range(ChunkId::OF_SOURCE).find_map(first);
        let firsts = [kept.find_map(first), first_changed];
        let count = self.len - removed + changed.values().map(size).sum::<u64>();
        let kept_due = self
            .earliest_due
            .iter()
            .filter(|(id, _)| !changed.contains_key(id));
        let changed_due = changed
            .iter()
            .filter_map(|(id, chunk)| self.earliest_due_in(*id, chunk, written));
        (count > 0).then(|| DeferredSummary {
            count,
            first: firsts.into_iter().flatten().min().unwrap_or(committed),
            stored_due: kept_due.map(|(_, due)| *due).chain(changed_due).min(),
        })
    }

    fn earliest_due_in(
        &self,
        id: ChunkId,
        chunk: &Chunk,
        written: &BTreeMap<Offset, Timestamp>,
    ) -> Option<Timestamp> {
        let kept = self.bodies.range(id.positions());
        kept.filter(|(position, _)| !written.contains_key(position))
            .map(|(position, body)| (position, &body.due))
            .chain(written.range(id.positions()))
            // The producer of a tombstone may have omitted its timestamp.
            .filter(|(position, due)| due.as_millis() > 0 && chunk.get(**position).is_some())
            .map(|(_, due)| *due)
            .min()
    }
}

/// The words `deferred=<count>@<first offset>` and `stored-due=<time>` of the source's offset metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeferredSummary {
    pub count: u64,
    /// The first source record. If none is deferred, the source's committed offset.
    pub first: Offset,
    /// The earliest [due time](Body::due) of the records that have a body.
    pub stored_due: Option<Timestamp>,
}

impl DeferredSummary {
    /// Reads it from offset metadata. `None` if no record is deferred.
    pub fn read(metadata: &str) -> Option<Self> {
        let words = metadata.strip_prefix("2 ")?;
        let (count, first) = field(words, "deferred=")?.split_once('@')?;
        let stored_due = field(words, "stored-due=").and_then(|millis| millis.parse().ok());
        Some(Self {
            count: count.parse().ok()?,
            first: Offset(first.parse().ok()?),
            stored_due: stored_due.map(Timestamp::from_millis),
        })
    }
}

impl fmt::Display for DeferredSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "deferred={}@{}", self.count, self.first)?;
        self.stored_due
            .map_or(Ok(()), |due| write!(f, " stored-due={due}"))
    }
}

/// The deferred records and the paused tenants of an assigned task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoredDeferrals {
    pub records: DeferredRecords,
    pub paused: BTreeSet<Tenant>,
    /// Chunks whose offsets refer to another topic than the source. They must be deleted.
    pub obsolete: BTreeSet<ChunkId>,
    /// The positions of bodies that no chunk lists any more. They must be deleted.
    pub obsolete_bodies: Vec<Offset>,
    /// The number of journal entries of each chunk that has any.
    pub journals: BTreeMap<ChunkId, u16>,
    /// The records of the obsolete chunks, and the counted ones that the state topic lacks.
    pub lost: u64,
    /// As the offset metadata has them.
    pub backlogged: BackloggedTopics,
}

/// The topic that a load reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadFrom {
    Source,
    State,
}

/// A read of deferred records, and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeferredLoad {
    pub partition: Partition,
    pub epoch: Epoch,
    pub from: LoadFrom,
    /// Ascending. Afterwards, those that were not reached. Without any, it only finds `log_start`.
    pub offsets: Vec<Offset>,
    /// The read ends once its records have this size.
    pub max_bytes: usize,
    /// Each has its position as its offset.
    pub records: Vec<Record>,
    /// The positions of the records that the filter excludes.
    pub filtered: Vec<Offset>,
    /// Offsets that compaction has removed.
    pub compacted: Vec<Offset>,
    /// The topic's log start offset, if the read has found it. All earlier records are lost.
    pub log_start: Option<Offset>,
}

impl DeferredLoad {
    pub const RECORD_OVERHEAD: usize = 512;

    pub fn new(
        partition: Partition,
        epoch: Epoch,
        (from, offsets): (LoadFrom, Vec<Offset>),
        max_bytes: usize,
    ) -> Self {
        Self {
            partition,
            epoch,
            from,
            offsets,
            max_bytes,
            records: Vec::new(),
            filtered: Vec::new(),
            compacted: Vec::new(),
            log_start: None,
        }
    }

    /// Adds the record at one of the offsets.
    pub fn add(&mut self, record: Record) {
        self.records.extend(match self.from {
            LoadFrom::Source => Some(record),
            LoadFrom::State => read_body(record),
        });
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
