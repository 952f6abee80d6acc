//! The deferred records within one range of positions.

use std::ops::Range;

use bytes::{BufMut, BytesMut};

use super::{Deferred, KeyDigest, Section};
use crate::config::tenant::Tenant;
use crate::record::position::Offset;
use crate::state::{PartReader, put_part};

/// The offsets of a chunk. With as many tenants of the longest name, its entry stays below the
/// 64 KiB that every state topic accepts.
const SPAN: i64 = 512;

/// The memory of a record: 10 bytes here, and about 21 in the engine's index of keys.
const RECORD_BYTES: usize = 31;
/// The memory of an empty chunk in its map.
const CHUNK_BYTES: usize = 128;

/// An offset divided by the span of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChunkId(pub(super) i64);

impl ChunkId {
    /// The chunks of source records.
    pub const OF_SOURCE: Range<Self> =
        Self::of(Section::Source.start())..Self::of(Section::Back.start());

    pub const fn of(offset: Offset) -> Self {
        Self(offset.0.div_euclid(SPAN))
    }

    pub(super) const fn positions(self) -> Range<Offset> {
        let first = self.0.saturating_mul(SPAN);
        Offset(first)..Offset(first.saturating_add(SPAN))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chunk {
    tenants: Vec<Tenant>,
    /// Ascending.
    records: Vec<Listed>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Listed {
    /// Its offset within the chunk.
    at: u16,
    /// An index into the chunk's tenants.
    tenant: u16,
    key: [u8; 6],
}

impl Chunk {
    pub const fn len(&self) -> usize {
        self.records.len()
    }

    pub const fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Adds a record, unless its offset is listed.
    pub fn insert(&mut self, record: Deferred<'_>) {
        let Err(index) = self.search(record.offset) else {
            return;
        };
        let known = self
            .tenants
            .iter()
            .position(|tenant| tenant == record.tenant);
        let tenant = known.unwrap_or_else(|| {
            self.tenants.push(record.tenant.clone());
            self.tenants.len() - 1
        });
        let listed = Listed {
            at: within(record.offset),
            tenant: u16::try_from(tenant).unwrap_or_default(),
            key: record.key.map_or([0; 6], |key| key.0),
        };
        self.records.insert(index, listed);
    }

    pub fn remove(&mut self, offset: Offset) {
        if let Ok(index) = self.search(offset) {
            self.records.remove(index);
        }
    }

    /// Drops the tenants without records, and the spare capacity.
    pub fn compact(&mut self) {
        let mut old: Vec<_> = self
            .tenants
            .drain(..)
            .map(|tenant| (tenant, None))
            .collect();
        for record in &mut self.records {
            if let Some((tenant, index)) = old.get_mut(usize::from(record.tenant)) {
                record.tenant = *index.get_or_insert_with(|| {
                    self.tenants.push(tenant.clone());
                    u16::try_from(self.tenants.len() - 1).unwrap_or_default()
                });
            }
        }
        self.tenants.shrink_to_fit();
        self.records.shrink_to_fit();
    }

    /// About the size of its entry, without the part that every entry has.
    pub fn stored_bytes(&self) -> usize {
        let names = self
            .tenants
            .iter()
            .skip(1)
            .map(|tenant| 4 + tenant.as_str().len());
        names.sum::<usize>() + self.records.len() * size_of::<Listed>()
    }

    /// How many records only one of the two chunks has.
    pub fn changes_since(&self, old: &Self) -> usize {
        self.missing_in(old).count() + old.missing_in(self).count()
    }

    /// Appends the number of removed records, 2 bytes for each, and the added ones as a chunk.
    pub(super) fn write_changes(&self, old: &Self, id: ChunkId, to: &mut BytesMut) {
        to.put_u16(u16::try_from(old.missing_in(self).count()).unwrap_or_default());
        old.missing_in(self)
            .for_each(|listed| to.put_u16(listed.at));
        let mut added = Self::default();
        let records = self
            .missing_in(old)
            .filter_map(|listed| self.expand(id, listed));
        records.for_each(|record| added.insert(record));
        added.write(to);
    }

    pub(super) fn apply_changes(&mut self, id: ChunkId, mut rest: PartReader<'_>) -> Option<()> {
        for _ in 0..u16::from_be_bytes(rest.array()?) {
            self.remove(Offset(u16::from_be_bytes(rest.array()?).into()));
        }
        Self::read(rest)?
            .iter(id)
            .for_each(|record| self.insert(record));
        self.compact();
        Some(())
    }

    pub(super) fn get(&self, offset: Offset) -> Option<Deferred<'_>> {
        let listed = self.records.get(self.search(offset).ok()?)?;
        self.expand(ChunkId::of(offset), listed)
    }

    pub(super) fn iter(
        &self,
        id: ChunkId,
    ) -> impl DoubleEndedIterator<Item = Deferred<'_>> + Clone {
        self.records
            .iter()
            .filter_map(move |listed| self.expand(id, listed))
    }

    pub(super) fn next_of(&self, id: ChunkId, tenant: &Tenant, from: Offset) -> Option<Offset> {
        let tenant = self.tenants.iter().position(|known| known == tenant)?;
        let start = self
            .records
            .partition_point(|listed| listed.offset(id) < from);
        let mut rest = self.records.iter().skip(start);
        Some(
            rest.find(|listed| usize::from(listed.tenant) == tenant)?
                .offset(id),
        )
    }

    /// The tenants that have records, each with their number.
    pub(super) fn counts_mut(&mut self) -> impl Iterator<Item = (&mut Tenant, u64)> {
        let mut counts = vec![0; self.tenants.len()];
        for record in &self.records {
            if let Some(count) = counts.get_mut(usize::from(record.tenant)) {
                *count += 1;
            }
        }
        let counted = self.tenants.iter_mut().zip(counts);
        counted.filter(|(_, count)| *count > 0)
    }

    pub(super) const fn bytes(&self) -> usize {
        match self.records.len() {
            0 => 0,
            len => CHUNK_BYTES + self.tenants.len() * size_of::<Tenant>() + len * RECORD_BYTES,
        }
    }

    /// Appends the number of tenants, their names as parts, and 10 bytes for each record.
    pub(super) fn write(&self, to: &mut BytesMut) {
        to.put_u16(u16::try_from(self.tenants.len()).unwrap_or_default());
        for tenant in &self.tenants {
            put_part(to, tenant.as_str().as_bytes());
        }
        for record in &self.records {
            to.put_u16(record.at);
            to.put_u16(record.tenant);
            to.put_slice(&record.key);
        }
    }

    pub(super) fn read(mut rest: PartReader<'_>) -> Option<Self> {
        let count = u16::from_be_bytes(rest.array()?);
        let tenants = (0..count).map(|_| rest.part().map(Tenant::new));
        let tenants = tenants.collect::<Option<_>>()?;
        let mut records: Vec<Listed> = Vec::with_capacity(rest.0.len() / size_of::<Listed>());
        while !rest.0.is_empty() {
            let at = u16::from_be_bytes(rest.array()?);
            let tenant = u16::from_be_bytes(rest.array()?);
            let key = rest.array()?;
            let is_next = records.last().is_none_or(|last| last.at < at);
            if !is_next || i64::from(at) >= SPAN || tenant >= count {
                return None;
            }
            records.push(Listed { at, tenant, key });
        }
        Some(Self { tenants, records })
    }

    fn missing_in<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Listed> {
        let mut others = other.records.iter().map(|listed| listed.at).peekable();
        self.records.iter().filter(move |record| {
            while others.next_if(|at| *at < record.at).is_some() {}
            others.peek() != Some(&record.at)
        })
    }

    fn search(&self, offset: Offset) -> Result<usize, usize> {
        self.records
            .binary_search_by_key(&within(offset), |listed| listed.at)
    }

    fn expand(&self, id: ChunkId, listed: &Listed) -> Option<Deferred<'_>> {
        Some(Deferred {
            offset: listed.offset(id),
            tenant: self.tenants.get(usize::from(listed.tenant))?,
            key: (listed.key != [0; 6]).then_some(KeyDigest(listed.key)),
        })
    }
}

impl Listed {
    fn offset(self, id: ChunkId) -> Offset {
        Offset(id.0.saturating_mul(SPAN).saturating_add(self.at.into()))
    }
}

fn within(offset: Offset) -> u16 {
    u16::try_from(offset.0.rem_euclid(SPAN)).unwrap_or_default()
}
