//! Deferred records and paused tenants in the state topic.
//!
//! The entries have the keys of held records, and a format that versions 0.1.0 and 0.2.0 do not know.
//! So those versions stop at them with an error, instead of skipping the records.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};

use super::{Chunk, ChunkId, DeferredRecords, DeferredSummary, RestoredDeferrals};
use crate::config::tenant::Tenant;
use crate::record::position::{TopicId, TopicName};
use crate::state::guard::fingerprint;
use crate::state::{PartReader, StateEntry, held_key, put_part};

/// Takes the place of the order key. The position is the id of a chunk, or [`PAUSED`].
const NAME: &[u8] = b"\0redrive: deferred records";
const PAUSED: i64 = -1;
const FORMAT: u8 = 2;

/// The topic that the offsets of a chunk refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceId {
    name: u64,
    id: Option<TopicId>,
}

impl SourceId {
    pub fn new(name: &TopicName, id: Option<TopicId>) -> Self {
        let name = fingerprint(Some(name.as_str().as_bytes()));
        Self { name, id }
    }

    fn matches(self, other: Self) -> bool {
        self.name == other.name && self.id.zip(other.id).is_none_or(|(a, b)| a == b)
    }
}

/// The key and the value of a chunk's entry. An empty chunk is a tombstone.
pub fn chunk_entry(id: ChunkId, chunk: &Chunk, source: SourceId) -> (Bytes, Option<Bytes>) {
    let value = (!chunk.is_empty()).then(|| {
        let mut value = BytesMut::with_capacity(64 + chunk.len() * 10);
        value.put_u8(FORMAT);
        value.put_u64(source.name);
        put_part(&mut value, source.id.as_ref().map_or(&[], |id| &id.0));
        chunk.write(&mut value);
        value.freeze()
    });
    (held_key(NAME, id.0), value)
}

/// The key and the value of the entry that lists the paused tenants.
pub fn paused_entry(tenants: &BTreeSet<Tenant>) -> (Bytes, Option<Bytes>) {
    let value = (!tenants.is_empty()).then(|| {
        let mut value = BytesMut::from(&[FORMAT][..]);
        for tenant in tenants {
            put_part(&mut value, tenant.as_str().as_bytes());
        }
        value.freeze()
    });
    (held_key(NAME, PAUSED), value)
}

pub fn is_deferral_key(key: &[u8]) -> bool {
    position_in(key).is_some()
}

/// The entries of one partition of the state topic.
#[derive(Clone, Debug, Default)]
pub struct StoredDeferrals {
    records: DeferredRecords,
    sources: BTreeMap<ChunkId, SourceId>,
    paused: BTreeSet<Tenant>,
    unreadable: BTreeSet<i64>,
}

impl StoredDeferrals {
    /// Applies one record of the state topic, ignoring other kinds.
    pub fn take(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        if let Some(position) = key.and_then(position_in) {
            self.set(position, value);
        }
    }

    /// Applies the value of a [`StateEntry::Deferred`].
    pub fn set_chunk(&mut self, id: ChunkId, value: Option<&[u8]>) {
        self.set(id.0, value);
    }

    /// Applies the value of [`StateEntry::PausedTenants`].
    pub fn set_paused(&mut self, value: Option<&[u8]>) {
        self.set(PAUSED, value);
    }

    fn set(&mut self, position: i64, value: Option<&[u8]>) {
        if self.apply(position, value).is_some() {
            self.unreadable.remove(&position);
        } else {
            self.unreadable.insert(position);
        }
    }

    pub fn is_readable(&self) -> bool {
        self.unreadable.is_empty()
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.paused.is_empty() && self.is_readable()
    }

    pub const fn has_records(&self) -> bool {
        !self.records.is_empty()
    }

    /// Whether some records are in a topic with another name.
    pub fn has_other_source(&self, name: &TopicName) -> bool {
        let source = SourceId::new(name, None);
        self.sources.values().any(|of| !of.matches(source))
    }

    /// Compares the entries with the current source, and with the count in its offset metadata.
    pub fn restore(self, source: SourceId, counted: Option<DeferredSummary>) -> RestoredDeferrals {
        let mut records = self.records;
        let expected = counted.map_or(0, |it| it.count).max(records.len());
        let others = self
            .sources
            .into_iter()
            .filter(|(_, of)| !of.matches(source));
        let obsolete: BTreeSet<_> = others.map(|(id, _)| id).collect();
        for id in &obsolete {
            records.set(*id, Chunk::default());
        }
        RestoredDeferrals {
            lost: expected - records.len(),
            records,
            paused: self.paused,
            obsolete,
        }
    }

    fn apply(&mut self, position: i64, value: Option<&[u8]>) -> Option<()> {
        let mut rest = PartReader(value.unwrap_or(&[FORMAT]).strip_prefix(&[FORMAT])?);
        let id = ChunkId(position);
        if position == PAUSED {
            self.paused.clear();
            while !rest.0.is_empty() {
                self.paused.insert(Tenant::new(rest.part()?));
            }
        } else if value.is_none() {
            self.records.set(id, Chunk::default());
            self.sources.remove(&id);
        } else {
            let source = SourceId {
                name: u64::from_be_bytes(rest.array()?),
                id: rest.part()?.try_into().ok().map(TopicId),
            };
            self.records.set(id, Chunk::read(rest)?);
            self.sources.insert(id, source);
        }
        Some(())
    }
}

pub(crate) fn entry_of(key: &[u8]) -> Option<StateEntry<'static>> {
    Some(match position_in(key)? {
        PAUSED => StateEntry::PausedTenants,
        id => StateEntry::Deferred(ChunkId(id)),
    })
}

fn position_in(key: &[u8]) -> Option<i64> {
    let mut rest = PartReader(key);
    rest.part().filter(|kind| *kind == b"h")?;
    rest.part().filter(|name| *name == NAME)?;
    Some(i64::from_be_bytes(rest.part()?.try_into().ok()?))
}
