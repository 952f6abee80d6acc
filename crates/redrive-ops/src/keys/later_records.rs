//! The held records of a key that a report only counts. A stopped key can have a million.

use std::collections::BTreeMap;
use std::time::Duration;

use redrive_core::record::headers::held_fate::HeldFate;
use redrive_core::record::position::Origin;
use redrive_core::state::compact::CompactMap;
use redrive_core::time::Timestamp;

use super::collect::HeldRecordInfo;

/// They are kept packed, because they move up when the ones before them are released.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct LaterRecords {
    by_rank: CompactMap<u64, ((Timestamp, Duration), Origin)>,
    /// Few records have one.
    fates: BTreeMap<i64, HeldFate>,
}

impl LaterRecords {
    pub(super) const fn len(&self) -> usize {
        self.by_rank.len()
    }

    pub(super) fn insert(&mut self, position: i64, record: HeldRecordInfo) {
        let times = (record.since, record.due);
        self.by_rank
            .insert(&rank(position), &(times, record.origin));
        self.fates.extend(record.fate.map(|fate| (position, fate)));
    }

    pub(super) fn remove(&mut self, position: i64) -> Option<HeldRecordInfo> {
        let ((since, due), origin) = self.by_rank.remove(&rank(position))?;
        let fate = self.fates.remove(&position);
        Some(HeldRecordInfo {
            since,
            due,
            origin,
            fate,
        })
    }

    pub(super) fn pop_first(&mut self) -> Option<(i64, HeldRecordInfo)> {
        let position = i64::MIN.wrapping_add_unsigned(self.by_rank.keys().next()?);
        Some((position, self.remove(position)?))
    }
}

/// A version can be negative, and only numbers from 0 keep their order in the map.
const fn rank(position: i64) -> u64 {
    position.abs_diff(i64::MIN)
}
