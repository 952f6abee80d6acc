//! One partition's log: data, control markers and the last stable offset.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::record::Record;
use redrive_core::record::position::Offset;

use super::transactions::{TxnEnd, TxnNumber};
use crate::lineage::{self, RecordOrigin};

/// A stored record, with metadata that only the simulation has.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) record: Record,
    /// The transaction that wrote it, or `None` for a non-transactional write.
    pub(crate) by: Option<TxnNumber>,
    /// The source record of a copy or an output.
    pub(crate) origin: Option<RecordOrigin>,
}

/// The entry at an offset.
#[derive(Clone, Debug)]
pub(crate) enum Entry {
    Data(Box<Stored>),
    /// A transaction marker. It takes an offset, and consumers never see it.
    Marker,
}

/// Which records a reader sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    Committed,
    /// Only a planted bug uses this level.
    Uncommitted,
}

/// The log of one partition. Offsets are dense, markers included.
#[derive(Debug, Default)]
pub(crate) struct Log {
    entries: Vec<Entry>,
    /// The log start offset. Earlier entries are kept for the checker.
    start: i64,
    /// The records that compaction has removed. They too are kept for the checker.
    compacted: BTreeSet<i64>,
    /// First offset of each transaction whose marker is not written yet.
    open: BTreeMap<TxnNumber, i64>,
}

impl Log {
    pub(crate) fn start(&self) -> i64 {
        self.start
    }

    /// Raises the log start offset, at most to the last stable offset.
    pub(super) fn delete_before(&mut self, offset: i64) {
        self.start = self.start.max(offset.min(self.last_stable()));
    }

    pub(super) fn compact(&mut self, offset: i64) {
        self.compacted.insert(offset);
    }

    pub(crate) fn is_compacted(&self, offset: i64) -> bool {
        self.compacted.contains(&offset)
    }

    pub(crate) fn end(&self) -> i64 {
        self.entries.len() as i64
    }

    /// Appends a record and returns its offset.
    pub(crate) fn append(&mut self, mut record: Record, by: Option<TxnNumber>) -> i64 {
        let offset = self.end();
        record.offset = Offset(offset);
        let origin = lineage::origin_of(&record);
        self.entries
            .push(Entry::Data(Box::new(Stored { record, by, origin })));
        if let Some(serial) = by {
            self.open.entry(serial).or_insert(offset);
        }
        offset
    }

    /// Makes the records of an open transaction those of another one.
    pub(super) fn reassign(&mut self, from: TxnNumber, to: TxnNumber) {
        let Some(first) = self.open.remove(&from) else {
            return;
        };
        self.open.insert(to, first);
        for entry in &mut self.entries[first as usize..] {
            if let Entry::Data(stored) = entry
                && stored.by == Some(from)
            {
                stored.by = Some(to);
            }
        }
    }

    /// Writes the marker that ends a transaction here.
    pub(crate) fn mark(&mut self, serial: TxnNumber) {
        self.open.remove(&serial);
        self.entries.push(Entry::Marker);
    }

    /// Raises the end offset without adding records.
    pub(super) fn pad(&mut self, end: i64) {
        self.entries.resize(end as usize, Entry::Marker);
    }

    /// The last stable offset. `read_committed` consumers see nothing from here on.
    pub(crate) fn last_stable(&self) -> i64 {
        self.open.values().copied().min().unwrap_or(self.end())
    }

    pub(crate) fn at(&self, offset: i64) -> Option<&Stored> {
        match self.entries.get(usize::try_from(offset).ok()?)? {
            Entry::Data(stored) => Some(stored),
            Entry::Marker => None,
        }
    }

    /// The records from `from` up to `to`, including those of open and aborted transactions.
    pub(crate) fn data(&self, from: i64, to: i64) -> impl Iterator<Item = (i64, &Stored)> {
        (from.max(0)..to.min(self.end())).filter_map(|offset| Some((offset, self.at(offset)?)))
    }

    /// Up to `most` visible records, starting at `from`.
    pub(crate) fn read(
        &self,
        from: i64,
        most: usize,
        isolation: Isolation,
        ending: impl Fn(TxnNumber) -> TxnEnd,
    ) -> Vec<Record> {
        let end = match isolation {
            Isolation::Committed => self.last_stable(),
            Isolation::Uncommitted => self.end(),
        };
        let seen = self
            .data(from, end)
            .filter(|(offset, _)| !self.is_compacted(*offset))
            .filter(|(_, stored)| match (isolation, stored.by) {
                (Isolation::Uncommitted, _) | (_, None) => true,
                (Isolation::Committed, Some(serial)) => ending(serial) == TxnEnd::Committed,
            });
        seen.take(most)
            .map(|(_, stored)| stored.record.clone())
            .collect()
    }
}
