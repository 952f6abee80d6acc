//! Finished offsets in the state topic.
//!
//! A lane's entry has its finished offsets at some earlier commit. It is written before the first
//! of them counts, with every checkpoint of the lane, and when the offset metadata is full. Its key
//! is that of a position.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{BadFinishedOffsets, FinishedField, FinishedOffsets};
use crate::record::position::{Lane, Offset};
use crate::state::deferred::RestoredDeferrals;
use crate::state::{PositionAccuracy, position_key, position_name, put_or_remove, value_of};

/// Precedes the lane's name in the key.
const PREFIX: &str = "finished:";

/// The format byte. The text form of the offsets follows.
const FORMAT: u8 = 2;

/// The entries of one partition of the state topic, by lane name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FinishedEntries(BTreeMap<String, Result<FinishedOffsets, BadFinishedOffsets>>);

/// The finished offsets of an assigned task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoredFinished {
    pub lanes: BTreeMap<Lane, FinishedOffsets>,
    /// The entries by lane name, including those of tiers that the topology lacks.
    pub entries: BTreeMap<String, FinishedOffsets>,
    /// The committed source offsets whose records still wait for their tenants.
    pub deferrals: Box<RestoredDeferrals>,
}

/// The key and the value of a lane's entry. Without offsets, it is a tombstone.
pub fn finished_entry(lane: &str, offsets: &FinishedOffsets) -> (Bytes, Option<Bytes>) {
    let value = || value_of(FORMAT, offsets.to_string());
    (
        position_key(&format!("{PREFIX}{lane}")),
        (!offsets.is_empty()).then(value),
    )
}

impl FinishedEntries {
    /// Applies one record of the state topic, ignoring other kinds.
    pub fn take(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        if let Some(lane) = key.and_then(lane_in) {
            self.set(lane, value);
        }
    }

    /// Applies the value of a lane's entry.
    pub fn set(&mut self, lane: &str, value: Option<&[u8]>) {
        let read = |value: &[u8]| {
            let text = value.strip_prefix(&[FORMAT]).map(str::from_utf8);
            text.and_then(Result::ok)
                .ok_or(BadFinishedOffsets::Unreadable)?
                .parse()
        };
        put_or_remove(&mut self.0, lane.to_owned(), value.map(read));
    }

    /// The entries by lane name. An unreadable one is empty.
    pub fn lanes(&self) -> BTreeMap<String, FinishedOffsets> {
        let entries = self.0.clone().into_iter();
        entries
            .map(|(lane, entry)| (lane, entry.unwrap_or_default()))
            .collect()
    }

    /// Without an entry, a lane has no finished offsets.
    pub fn has_entry(&self, lane: &str) -> bool {
        self.0.contains_key(lane)
    }

    /// The finished offsets of a lane for which the group has committed `offset` with `metadata`.
    /// Another client's metadata has none.
    pub fn at_commit(
        &self,
        lane: &str,
        offset: Offset,
        metadata: &str,
    ) -> Result<FinishedOffsets, BadFinishedOffsets> {
        let field = FinishedField::read(metadata)?;
        if field.is_complete() {
            return Ok(field.listed);
        }
        let stored = self.at_checkpoint(lane, offset)?;
        let all: FinishedOffsets = stored
            .ranges_from(offset)
            .chain(field.listed.ranges)
            .collect();
        match (field.count, all.count()) {
            (expected, found) if expected == found => Ok(all),
            (expected, found) => Err(BadFinishedOffsets::Incomplete { expected, found }),
        }
    }

    /// The finished offsets of a lane that resumes from a checkpoint.
    ///
    /// After a lower bound, all records are repeated. Skipping some would reorder a key:
    ///
    /// 1. a lane is checkpointed, and then commits a record of a key;
    /// 2. it commits the key's next record out of order, and writes its entry;
    /// 3. the offsets expire. The next owner repeats the first record and skips the second.
    pub fn at_position(
        &self,
        lane: &str,
        offset: Offset,
        standing: PositionAccuracy,
    ) -> Result<FinishedOffsets, BadFinishedOffsets> {
        match standing {
            PositionAccuracy::Exact => self.at_checkpoint(lane, offset),
            PositionAccuracy::AtLeast => Ok(FinishedOffsets::default()),
        }
    }

    /// The offsets from `offset` on that the entry of a lane lists.
    pub fn at_checkpoint(
        &self,
        lane: &str,
        offset: Offset,
    ) -> Result<FinishedOffsets, BadFinishedOffsets> {
        match self.0.get(lane) {
            None => Ok(FinishedOffsets::default()),
            Some(Ok(stored)) => Ok(stored.ranges_from(offset).collect()),
            Some(Err(bad)) => Err(bad.clone()),
        }
    }
}

pub(crate) fn lane_in(key: &[u8]) -> Option<&str> {
    position_name(key)?.strip_prefix(PREFIX)
}
