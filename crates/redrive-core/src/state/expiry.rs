//! Scans the state topic for keys whose latest entry has expired.
//!
//! Memory holds neither the keys nor their ages, so both come from the log. A scan reads to the end
//! and keeps as many expired keys as fit. The next scan starts at the first one that did not fit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::config::policy::Policy;
use crate::record::Record;
use crate::record::headers::input::Copied;
use crate::record::position::{Epoch, Lane, Offset, Partition};
use crate::state::commit_mark::CommitMark;
use crate::state::guard::Version;
use crate::state::repartition::Growth;
use crate::state::{StateEntry, StoredAttempts};
use crate::time::Timestamp;

/// The approximate map overhead per key, in bytes.
const PER_KEY: usize = 80;

/// A request to scan a task's state partition. The scan must see everything committed before the
/// request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiryScan {
    /// The task's partition.
    pub partition: Partition,
    /// The task's epoch.
    pub epoch: Epoch,
    /// The start offset.
    pub from: Offset,
    /// When the scan was requested.
    pub at: Timestamp,
    /// The age at which an entry expires.
    pub age: Duration,
    /// The first offset without a fate in the source, the replay topic and each tier.
    pub lanes: Vec<(Lane, Offset)>,
}

/// The result of a scan. Empty if the scan failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiryScanResult {
    /// The expired order keys and their versions.
    pub old: BTreeMap<Bytes, Version>,
    /// The offset of the first expired entry that did not fit.
    pub more: Option<Offset>,
}

/// Collects the expired keys during a scan.
#[derive(Debug)]
pub struct ExpiryFilter {
    at: Timestamp,
    age: Duration,
    kept: BTreeSet<Bytes>,
    room: usize,
    used: usize,
    found: ExpiryScanResult,
}

impl ExpiryScan {
    /// Creates a filter that keeps about `room` bytes of keys.
    ///
    /// `backlog` has the [`arrival`] of the first record of each of [`Self::lanes`], and the timestamp
    /// of the first record of each [`unplaced`] partition. If [`counts_uncopied`], it has that of the
    /// first uncopied record of each source partition. Ages are measured at the earliest of them, so
    /// that records delayed by downtime see the versions that they would have seen without it.
    pub fn filter(&self, backlog: &[Timestamp], room: usize) -> ExpiryFilter {
        let at = backlog.iter().copied().fold(self.at, Timestamp::min);
        ExpiryFilter {
            at,
            age: self.age,
            kept: BTreeSet::new(),
            room,
            used: 0,
            found: ExpiryScanResult::default(),
        }
    }
}

/// When a record of a lane has arrived. A copy has arrived with its source record, however late the
/// copier was.
pub fn arrival(policy: &Policy, lane: Lane, record: &Record) -> Timestamp {
    let is_copy = policy.sources.is_some() && lane == Lane::Source;
    match Copied::read(&record.headers) {
        Ok(copied) if is_copy => copied.timestamp,
        Ok(_) | Err(_) => record.timestamp,
    }
}

/// Whether a record that is not copied yet may have an old version. With offsets, it is the newest.
pub fn counts_uncopied(policy: &Policy) -> bool {
    policy.sources.is_some() && !policy.order.uses_offsets()
}

/// The added source partitions whose keys may still have their versions in another task. `marks` has
/// the tasks with a source offset.
pub fn unplaced(
    partitions: usize,
    marks: &BTreeMap<Partition, Option<CommitMark>>,
) -> Vec<Partition> {
    let initial = marks.values().flatten().map(|mark| mark.initial_partitions);
    let initial = initial.max().unwrap_or_default().0.cast_signed();
    let is_unplaced = |partition: &Partition| {
        marks
            .get(partition)
            .is_none_or(|mark| mark.is_some_and(|mark| mark.growth != Growth::Settled))
    };
    let all = (0..).take(partitions);
    let added = all.filter(|number| *number >= initial).map(Partition);
    added.filter(is_unplaced).collect()
}

impl ExpiryFilter {
    /// Exempts these order keys.
    #[must_use]
    pub fn keeping(self, kept: BTreeSet<Bytes>) -> Self {
        Self { kept, ..self }
    }

    /// Processes the next committed record of the partition.
    pub fn take(&mut self, offset: Offset, key: Option<&[u8]>, value: Option<&[u8]>) {
        let entry = StateEntry::read(key, value);
        if let Ok(StateEntry::Applied { key, applied }) = entry {
            self.track(
                offset,
                key,
                applied.map(|applied| (applied.version, applied.at)),
            );
        } else if let Ok(StateEntry::Attempts(key)) = entry
            && let Some(stored) = value.and_then(StoredAttempts::read)
        {
            // The same transaction may have applied a higher version.
            let applied = self.found.old.get(key).copied();
            let version = applied.max(stored.attempts.highest());
            self.track(offset, key, version.zip(Some(stored.at)));
        }
    }

    /// A key was written with this version at this time, or was deleted.
    fn track(&mut self, offset: Offset, key: &[u8], written: Option<(Version, Timestamp)>) {
        let weight = key.len().saturating_add(PER_KEY);
        if self.found.old.remove(key).is_some() {
            self.used = self.used.saturating_sub(weight);
        }
        let has_expired = |at: Timestamp| self.at.since(at) >= self.age && !self.kept.contains(key);
        let Some((version, _)) = written.filter(|(_, at)| has_expired(*at)) else {
            return;
        };
        if self.used < self.room {
            self.used = self.used.saturating_add(weight);
            self.found.old.insert(Bytes::copy_from_slice(key), version);
        } else {
            self.found.more.get_or_insert(offset);
        }
    }

    /// Returns the result. Call this at the end of the partition.
    pub fn end(self) -> ExpiryScanResult {
        self.found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::position::InitialPartitionCount;

    #[test]
    fn an_added_partition_is_a_backlog_until_its_keys_have_moved() {
        let tasks = [
            (0, Growth::Moving),
            (2, Growth::Settled),
            (3, Growth::Moving),
        ];
        let marks = tasks.map(|(task, growth)| {
            let mark = CommitMark {
                initial_partitions: InitialPartitionCount(2),
                growth,
                ..CommitMark::default()
            };
            (Partition(task), Some(mark))
        });
        assert_eq!(unplaced(5, &marks.into()), [3, 4].map(Partition));
    }
}
