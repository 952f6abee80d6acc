//! Deferred records and paused tenants in the state topic.
//!
//! The entries have the keys of held records, and formats that no held record has.
//!
//! A chunk's *journal* has the changes since its entry was written, so that a transaction that changes
//! few records of a large chunk writes little.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};

use super::body::{self, Body, UNIX_EPOCH, body_position};
use super::{
    Chunk, ChunkId, Deferred, DeferredRecords, DeferredSummary, RestoredDeferrals, Section,
};
use crate::config::tenant::Tenant;
use crate::record::position::{Offset, TopicId, TopicName};
use crate::state::guard::fingerprint;
use crate::state::{PartReader, StateEntry, held_key, key_of, put_part};

/// Takes the place of the order key. The position is the id of a chunk, [`PAUSED`] or [`MARKER`].
const NAME: &[u8] = b"\0redrive: deferred records";
const PAUSED: i64 = -1;
const MARKER: i64 = -2;
const FORMAT: u8 = 2;
/// The format of the marker, of journal entries and of bodies.
pub(super) const NEW_FORMAT: u8 = 3;
/// The kind of a journal entry. Its key is short, because it may be written for a single record.
const JOURNAL: &[u8] = b"j";

/// An entry of the list of deferred records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeferredEntry {
    Chunk(ChunkId),
    /// The entry with this index in the journal of a chunk.
    Journal(ChunkId, u16),
    /// The record at this position.
    Body(Offset),
    /// Versions 0.4.0 and 0.5.0 write it to stop 0.3.0. It says nothing about the records.
    Marker,
}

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

pub fn journal_key(id: ChunkId, index: u16) -> Bytes {
    key_of(&[
        JOURNAL,
        &[&id.0.to_be_bytes()[..], &index.to_be_bytes()].concat(),
    ])
}

/// The key and the value of the journal entry that turns `old` into `new`.
pub fn journal_entry(id: ChunkId, index: u16, old: &Chunk, new: &Chunk) -> (Bytes, Option<Bytes>) {
    let mut value = BytesMut::from(&[NEW_FORMAT][..]);
    new.write_changes(old, id, &mut value);
    (journal_key(id, index), Some(value.freeze()))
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
    entry_of(key).is_some()
}

/// The entries of one partition of the state topic.
#[derive(Clone, Debug, Default)]
pub struct StoredDeferrals {
    records: DeferredRecords,
    /// The chunks that bodies make up. They join `records` at the end, since each has many entries.
    of_bodies: BTreeMap<ChunkId, Chunk>,
    sources: BTreeMap<ChunkId, SourceId>,
    journals: BTreeSet<(ChunkId, u16)>,
    paused: BTreeSet<Tenant>,
    /// The keys of the entries that cannot be read.
    unreadable: BTreeSet<Vec<u8>>,
}

impl StoredDeferrals {
    /// Applies the record at this offset of the state topic, ignoring other kinds.
    pub fn take(&mut self, offset: Offset, key: Option<&[u8]>, value: Option<&[u8]>) {
        let key = key.unwrap_or_default();
        let applied = match entry_of(key) {
            Some(StateEntry::Deferred(entry)) => self.apply(entry, offset, value),
            Some(_) => self.set_paused(value),
            None => return,
        };
        if applied.is_some() {
            self.unreadable.remove(key);
        } else {
            self.unreadable.insert(key.to_vec());
        }
    }

    pub fn is_readable(&self) -> bool {
        self.unreadable.is_empty()
    }

    pub fn is_empty(&self) -> bool {
        !self.has_records() && self.paused.is_empty() && self.is_readable()
    }

    pub fn has_records(&self) -> bool {
        !self.records.is_empty() || !self.of_bodies.is_empty()
    }

    /// Whether some records are in a topic with another name.
    pub fn has_other_source(&self, name: &TopicName) -> bool {
        let source = SourceId::new(name, None);
        self.sources.values().any(|of| !of.matches(source))
    }

    /// Compares the entries with the current source, and with the count in its offset metadata.
    pub fn restore(self, source: SourceId, counted: Option<DeferredSummary>) -> RestoredDeferrals {
        let mut records = self.records;
        for (id, mut chunk) in self.of_bodies {
            chunk.compact();
            records.set(id, chunk);
        }
        // The body of a tombstone may have followed the entry of its chunk.
        let tombstones = records
            .bodies()
            .range(Section::Source.start()..Section::Back.start());
        let with_bodies: BTreeSet<_> = tombstones.map(|(at, _)| ChunkId::of(*at)).collect();
        for id in with_bodies {
            records.set(id, records.chunk(id).cloned().unwrap_or_default());
        }
        let expected = counted
            .map_or(0, |summary| summary.count)
            .max(records.len());
        let others = self
            .sources
            .into_iter()
            .filter(|(_, of)| !of.matches(source));
        let obsolete: BTreeSet<_> = others.map(|(id, _)| id).collect();
        for id in &obsolete {
            records.set(*id, Chunk::default());
        }
        let bodies = records.bodies().keys().copied();
        let obsolete_bodies: Vec<_> = bodies
            .filter(|offset| records.get(*offset).is_none())
            .collect();
        for position in &obsolete_bodies {
            records.set_body(*position, None);
        }
        let length = |(id, index): (ChunkId, u16)| (id, index.saturating_add(1));
        RestoredDeferrals {
            obsolete_bodies,
            journals: self.journals.into_iter().map(length).collect(),
            lost: expected - records.len(),
            records,
            paused: self.paused,
            obsolete,
            ..RestoredDeferrals::default()
        }
    }

    fn apply(&mut self, entry: DeferredEntry, at: Offset, value: Option<&[u8]>) -> Option<()> {
        match (entry, value) {
            (DeferredEntry::Chunk(id), None) => {
                self.records.set(id, Chunk::default());
                self.sources.remove(&id);
            }
            (DeferredEntry::Chunk(id), Some(value)) => {
                let mut rest = PartReader::of_format(value, FORMAT)?;
                let source = SourceId {
                    name: u64::from_be_bytes(rest.array()?),
                    id: rest.part()?.try_into().ok().map(TopicId),
                };
                self.records.set(id, Chunk::read(rest)?);
                self.sources.insert(id, source);
            }
            // The transaction that deletes a journal also writes its chunk.
            (DeferredEntry::Journal(id, index), None) => drop(self.journals.remove(&(id, index))),
            (DeferredEntry::Journal(id, index), Some(value)) => {
                let rest = PartReader::of_format(value, NEW_FORMAT)?;
                self.journals.insert((id, index));
                // Compaction may have removed the chunk, if a later entry replaces it.
                if let Some(mut chunk) = self.records.chunk(id).cloned() {
                    chunk.apply_changes(id, rest)?;
                    self.records.set(id, chunk);
                }
            }
            (DeferredEntry::Body(position), _) => self.set_body(position, at, value)?,
            (DeferredEntry::Marker, None | Some([NEW_FORMAT])) => {}
            (DeferredEntry::Marker, Some(_)) => return None,
        }
        Some(())
    }

    fn set_body(&mut self, position: Offset, at: Offset, value: Option<&[u8]>) -> Option<()> {
        let body = match value {
            Some(value) => Some(body::parse(value)?),
            None => None,
        };
        let due = body.as_ref().map(|(.., held)| UNIX_EPOCH.plus(held.due));
        self.records
            .set_body(position, due.map(|due| Body { at, due }));
        if Section::of(position) != Section::Source {
            let id = ChunkId::of(position);
            let chunk = self.of_bodies.entry(id).or_default();
            match &body {
                Some((tenant, key, _)) => chunk.insert(Deferred {
                    offset: position,
                    tenant,
                    key: *key,
                }),
                None => chunk.remove(position),
            }
            if chunk.is_empty() {
                self.of_bodies.remove(&id);
            }
        }
        Some(())
    }

    fn set_paused(&mut self, value: Option<&[u8]>) -> Option<()> {
        let mut rest = PartReader(value.unwrap_or(&[FORMAT]).strip_prefix(&[FORMAT])?);
        self.paused.clear();
        while !rest.0.is_empty() {
            self.paused.insert(Tenant::new(rest.part()?));
        }
        Some(())
    }
}

pub(crate) fn entry_of(key: &[u8]) -> Option<StateEntry<'static>> {
    let entry = match position_under(NAME, key) {
        Some(PAUSED) => return Some(StateEntry::PausedTenants),
        Some(MARKER) => DeferredEntry::Marker,
        Some(id) => DeferredEntry::Chunk(ChunkId(id)),
        None => body_position(key)
            .map(DeferredEntry::Body)
            .or_else(|| journal_in(key))?,
    };
    Some(StateEntry::Deferred(entry))
}

/// The position in the key of a held record with this order key.
pub(super) fn position_under(name: &[u8], key: &[u8]) -> Option<i64> {
    let mut rest = PartReader::of_kind(key, b"h")?;
    rest.part().filter(|found| *found == name)?;
    Some(i64::from_be_bytes(rest.part()?.try_into().ok()?))
}

fn journal_in(key: &[u8]) -> Option<DeferredEntry> {
    let mut rest = PartReader::of_kind(key, JOURNAL)?;
    let mut rest = PartReader(rest.part()?);
    let id = ChunkId(rest.i64()?);
    Some(DeferredEntry::Journal(
        id,
        u16::from_be_bytes(rest.array()?),
    ))
}
