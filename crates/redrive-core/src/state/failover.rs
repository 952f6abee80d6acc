//! Plans where a task continues on a mirror, from what the mirror proves about each source record.
//!
//! A record is finished if it is before the [cut](crate::state::write_log::Cut) of its task, or has a
//! dead letter. Any other is handled again, and so are the later successes of its key. The rest become
//! [finished offsets](FinishedOffsets). The applied versions are then made to agree.
//!
//! No repeat undoes what an operator has decided: a corrected record and a skipped version are never
//! read again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::config::policy::{First, OrderMode, OrderPolicy};
use crate::record::position::{Offset, OffsetRange};
use crate::state::finished::FinishedOffsets;
use crate::state::guard::{SourcePosition, Version};
use crate::state::{Applied, StoredAttempts};
use crate::time::Timestamp;

pub use skips::Skips;

mod skips;
mod writes;

/// How far the clocks of producers and workers may differ.
pub const CLOCK_SKEW: Duration = Duration::from_secs(300);

/// The entry of this many ranges of finished offsets stays well below 1 MB.
const MOST_RANGES: usize = 50_000;

/// What the mirror shows of a record's result, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Proof {
    Missing,
    /// It is before the cut of its task, or its case is recovered.
    Finished,
    /// The filter excludes it.
    Filtered,
    /// It has a dead letter, or gets one in place of a repeat.
    Failed,
    /// It has succeeded with the value of an edit, so its own value must not be sent.
    Corrected,
}

/// A record of the mirror's source.
#[derive(Clone, Debug)]
pub struct MirroredRecord {
    pub offset: Offset,
    pub timestamp: Timestamp,
    /// The order key.
    pub key: Option<Bytes>,
    /// The record key, if it differs from the order key.
    pub record_key: Option<Bytes>,
    /// `None` unless a guard reads it from the record.
    pub version: Option<Version>,
    /// The [fingerprint](crate::state::guard::fingerprint) of the value.
    pub fingerprint: u64,
    pub proof: Proof,
}

/// What the mirror has of one task.
#[derive(Debug)]
pub struct MirroredTask<'a> {
    /// The range of the source that was read. Earlier records are finished.
    pub log: OffsetRange,
    /// Its records, in order.
    pub records: Vec<MirroredRecord>,
    /// The mirrored guard state, by order key.
    pub applied: BTreeMap<&'a [u8], Applied<'a>>,
    /// The values of the mirrored attempts entries, by order key.
    pub attempts: BTreeMap<&'a [u8], &'a [u8]>,
    /// The skipped versions, by order key.
    pub skips: BTreeMap<&'a [u8], &'a Skips>,
    /// When the last mirrored checkpoint was written.
    pub checkpointed_at: Option<Timestamp>,
    /// The operator has stated that the mirror has everything before this time.
    pub since: Option<Timestamp>,
}

/// Where a task continues.
#[derive(Debug, Default)]
pub struct TaskPlan {
    pub resume: Option<Offset>,
    pub finished: FinishedOffsets,
    /// The records that are read again.
    pub repeats: BTreeSet<Offset>,
    /// Their order keys.
    pub repeated_keys: BTreeSet<Bytes>,
    /// The corrected records that would have to follow repeats of their keys. Each needs a dead letter
    /// with its corrected value.
    pub displaced: BTreeSet<Offset>,
    /// The new value of each key's [`Applied`] entry. `None` deletes it.
    pub applied: BTreeMap<Bytes, Option<Bytes>>,
    /// The new value of each attempts entry that stays and has a floor.
    pub attempts: BTreeMap<Bytes, Bytes>,
    /// The number of keys whose mirrored version is lowered or deleted.
    pub lowered: usize,
    /// The number of those that start again before a skip, and so need that skip again.
    pub skips_undone: usize,
}

/// The records of one key, and its mirrored version.
struct KeyHistory<'a> {
    order: &'a OrderPolicy,
    records: Vec<&'a MirroredRecord>,
    stored: Option<Applied<'a>>,
    skips: Option<&'a Skips>,
}

impl MirroredTask<'_> {
    /// `resume` is `None` if no record is read again.
    pub fn plan(mut self, order: &OrderPolicy, now: Timestamp) -> TaskPlan {
        let mut plan = self.plan_all(order, now);
        // A record with a dead letter is repeated only if those alone need too many ranges.
        for strongest in [Proof::Filtered, Proof::Failed, Proof::Corrected] {
            let ranges = plan.finished.ranges();
            let spared = self
                .records
                .iter()
                .filter(|record| record.proof > strongest);
            let room = MOST_RANGES.saturating_sub(spared.count());
            let Some(limit) = ranges.get(MOST_RANGES).and(ranges.get(room)) else {
                break;
            };
            for record in &mut self.records {
                if record.offset >= limit.start && record.proof <= strongest {
                    record.proof = Proof::Missing;
                }
            }
            plan = self.plan_all(order, now);
        }
        plan
    }

    fn plan_all(&self, order: &OrderPolicy, now: Timestamp) -> TaskPlan {
        let mut plan = TaskPlan::default();
        let has_versions = order.is_guarded() && !order.uses_offsets();
        let mut keys: BTreeMap<&[u8], Vec<&MirroredRecord>> = BTreeMap::new();
        keys.extend(
            self.applied
                .keys()
                .chain(self.attempts.keys())
                .map(|key| (*key, Vec::new())),
        );
        for record in &self.records {
            match &record.key {
                Some(key) => keys.entry(key).or_default().push(record),
                None if record.proof == Proof::Missing => drop(plan.repeats.insert(record.offset)),
                None => {}
            }
        }
        let times = || self.records.iter().map(|record| record.timestamp);
        let oldest = times().min().map(|oldest| oldest.minus(CLOCK_SKEW));
        let newest = times().max().or(self.checkpointed_at);
        // A version that was applied from then on may be of a record that the mirror lacks.
        let unsure_from = newest
            .map(|newest| newest.minus(CLOCK_SKEW))
            .max(self.since);
        for (key, records) in keys {
            let stored = self.applied.get(key).copied();
            let history = KeyHistory {
                order,
                records,
                stored,
                skips: self.skips.get(key).copied(),
            };
            let before = stored.filter(|stored| Some(stored.at) < oldest);
            let unproven = history.unproven(before);
            let repeats = history.repeats(&unproven);
            if !repeats.is_empty() {
                plan.repeated_keys.insert(Bytes::copy_from_slice(key));
            }
            if has_versions {
                if repeats.is_empty()
                    && let Some(attempts) = self.attempts.get(key)
                    && let Some(value) = history.attempts(attempts, &self.log)
                {
                    plan.attempts.insert(Bytes::copy_from_slice(key), value);
                }
                let version = history.applied_version(&unproven, &repeats, unsure_from);
                let entry = version.and_then(|version| history.entry(version, &self.log, now));
                plan.lowered += usize::from(
                    entry.map(|entry| entry.version) < stored.map(|stored| stored.version),
                );
                let skip = |entry: Option<Applied<'_>>| entry?.skipped_from;
                plan.skips_undone += usize::from(skip(stored).is_some() && skip(entry).is_none());
                if entry != stored {
                    let value = entry.map(|entry| entry.to_bytes());
                    plan.applied.insert(Bytes::copy_from_slice(key), value);
                }
            }
            let records = history.records.iter();
            for record in records.filter(|record| repeats.contains(&record.offset)) {
                if record.proof == Proof::Corrected {
                    plan.displaced.insert(record.offset);
                } else {
                    plan.repeats.insert(record.offset);
                }
            }
        }
        let ends = plan.repeats.iter().skip(1).chain([&self.log.to]);
        let between = plan.repeats.iter().zip(ends);
        plan.finished = between.map(|(repeat, end)| repeat.next()..*end).collect();
        plan.resume = plan.repeats.first().copied();
        plan
    }
}

impl<'a> KeyHistory<'a> {
    const fn is_contiguous(&self) -> bool {
        self.order.mode.is_contiguous()
    }

    /// Whether the record's version was applied, if the record is finished.
    fn has_succeeded(&self, record: &MirroredRecord) -> bool {
        match record.proof {
            _ if self.is_skipped(record) => false,
            Proof::Finished | Proof::Corrected => true,
            Proof::Filtered => self.is_contiguous(),
            Proof::Missing | Proof::Failed => false,
        }
    }

    fn is_skipped(&self, record: &MirroredRecord) -> bool {
        let known = self.skips.zip(record.version);
        known.is_some_and(|(skips, version)| skips.contains(version))
    }

    fn first_version(&self) -> Option<Version> {
        let OrderMode::Contiguous(rules) = &self.order.mode else {
            return None;
        };
        match rules.first {
            First::At(first) => Some(first),
            First::Any => self.stored.and_then(|stored| stored.first),
        }
    }

    /// The records that have no result, and that the guard has no reason to drop. `before` was
    /// applied before the first record was written.
    fn unproven(&self, before: Option<Applied<'_>>) -> Vec<&'a MirroredRecord> {
        let is_latest = matches!(self.order.mode, OrderMode::Latest(_));
        let overtakes = is_latest && !self.order.parks();
        let finished = || {
            self.records
                .iter()
                .filter(|record| matches!(record.proof, Proof::Finished | Proof::Corrected))
        };
        let highest = finished().filter_map(|record| record.version).max();
        let last = finished().map(|record| record.offset).max();
        let unversioned = finished().filter(|record| record.version.is_none());
        let last_unversioned = unversioned.map(|record| record.offset).max();
        let reached = highest.max(self.stored.map(|stored| stored.version));

        let before = before.map(|before| (before.version, before.fingerprint));
        let mut succeeded: BTreeMap<Version, u64> = before.into_iter().collect();
        let mut unproven = Vec::new();
        for &record in &self.records {
            let offset = Some(record.offset);
            let version = record.version;
            let is_overtaken = match version {
                Some(_) => highest > version || last_unversioned > offset,
                None => last > offset,
            };
            let is_dropped = version.is_some_and(|version| {
                if is_latest {
                    succeeded
                        .last_key_value()
                        .is_some_and(|(newest, _)| *newest > version)
                        || succeeded.get(&version) == Some(&record.fingerprint)
                } else {
                    succeeded.contains_key(&version)
                        || before.is_some_and(|(applied, _)| version <= applied)
                        || Some(version) < self.first_version()
                }
            });
            let lacks_result = record.proof == Proof::Missing
                // It must pass the guard to count, and may have been held.
                || record.proof == Proof::Filtered && self.is_contiguous() && version > reached;
            if lacks_result {
                let is_explained =
                    is_dropped || self.is_skipped(record) || overtakes && is_overtaken;
                if !is_explained {
                    unproven.push(record);
                }
            } else if self.has_succeeded(record) {
                succeeded.extend(version.map(|version| (version, record.fingerprint)));
            }
        }
        unproven
    }

    /// Adds the successes that follow an unproven record, so that the key ends at its newest one.
    fn repeats(&self, unproven: &[&MirroredRecord]) -> BTreeSet<Offset> {
        let first = unproven.first().map(|record| record.offset);
        let lowest = unproven.iter().filter_map(|record| record.version).min();
        let unversioned = self.first_unversioned(unproven);
        let follows = |record: &MirroredRecord| match record.version {
            Some(version) => {
                lowest.is_some_and(|lowest| version >= lowest)
                    || unversioned.is_some_and(|first| record.offset > first)
            }
            None => first.is_some_and(|first| record.offset > first),
        };
        let later = self
            .records
            .iter()
            .filter(|record| self.has_succeeded(record) && follows(record));
        // The guard makes dead letters of these. They change no version, so nothing follows them.
        let rejected = self
            .records
            .iter()
            .filter(|record| record.proof == Proof::Missing && self.precedes_sequence(record));
        let all = later.chain(unproven).chain(rejected);
        all.map(|record| record.offset).collect()
    }

    /// Whether a record is older than the versions that a contiguous guard knows as applied or skipped.
    fn precedes_sequence(&self, record: &MirroredRecord) -> bool {
        let skipped_from = self.stored.and_then(|stored| stored.skipped_from);
        let start = skipped_from
            .or(self.stored_first())
            .or(self.first_version());
        self.is_contiguous() && record.version.is_some_and(|version| Some(version) < start)
    }

    /// After a switch from another guard, the sequence starts at the applied version.
    fn stored_first(&self) -> Option<Version> {
        self.stored
            .map(|stored| stored.first.unwrap_or(stored.version))
    }

    /// Under `latest`, a tombstone without a version takes the one after its predecessor's.
    fn first_unversioned(&self, unproven: &[&MirroredRecord]) -> Option<Offset> {
        if self.is_contiguous() {
            return None;
        }
        let found = unproven.iter().find(|record| record.version.is_none());
        found.map(|record| record.offset)
    }

    /// The highest version that suppresses no record without a result. It includes the skipped versions
    /// that follow it.
    fn applied_version(
        &self,
        unproven: &[&MirroredRecord],
        repeats: &BTreeSet<Offset>,
        unsure_from: Option<Timestamp>,
    ) -> Option<Version> {
        let records = || self.records.iter();
        let finished = records().filter(|record| !repeats.contains(&record.offset));
        let succeeded = finished.filter(|record| self.has_succeeded(record));
        let proven = succeeded.filter_map(|record| record.version).max();
        let mut kept = self.stored.map(|stored| stored.version);
        if self
            .stored
            .zip(unsure_from)
            .is_some_and(|(stored, from)| stored.at >= from)
        {
            kept = kept.min(records().filter_map(|record| record.version).max());
        }
        if let Some(lowest) = unproven.iter().filter_map(|record| record.version).min() {
            kept = kept.min(lowest.before());
        }
        if self.first_unversioned(unproven).is_some() {
            return proven;
        }
        let version = proven.max(kept);
        let start = self.stored.and_then(|stored| stored.skipped_from);
        let next = version.and_then(Version::next).max(start);
        let skipped = self.skips.zip(next);
        version.max(skipped.and_then(|(skips, next)| skips.end_from(next)))
    }

    /// The attempts entry with its floor at an offset of the mirror. That is 0 if its record was not read.
    fn attempts(&self, value: &[u8], log: &OffsetRange) -> Option<Bytes> {
        let mut stored = StoredAttempts::read(value)?;
        let floor = stored.attempts.floor.as_mut()?;
        let is_tombstone = floor.position.is_tombstone();
        let last_of = |version| {
            self.records
                .iter()
                .rfind(|record| record.version == version)
        };
        // The record of a tombstone does not show the version that it was given.
        let mut record = last_of(Some(floor.version));
        if record.is_none() && is_tombstone {
            record = last_of(None);
        }
        let offset = record.map_or(Offset(0), |record| record.offset);
        floor.position =
            SourcePosition::new((log.topic.as_str(), log.partition, offset), is_tombstone);
        Some(stored.to_bytes())
    }

    /// The entry for `version`, with an offset of the mirror. That is 0 if its record was not read.
    fn entry(&self, version: Version, log: &'a OffsetRange, now: Timestamp) -> Option<Applied<'a>> {
        let of_version = self
            .records
            .iter()
            .filter(|record| record.version == Some(version));
        let record = of_version
            .max_by_key(|record| (self.has_succeeded(record), record.proof))
            .copied();
        let same = self.stored.filter(|stored| stored.version == version);
        let first = self.is_contiguous().then(|| {
            let succeeded = self
                .records
                .iter()
                .filter(|record| self.has_succeeded(record));
            let lowest = succeeded.filter_map(|record| record.version).min();
            let kept = self
                .stored_first()
                .filter(|first| first.before() <= Some(version));
            kept.or(self.first_version()).or(lowest).unwrap_or(version)
        });
        if first.and_then(Version::before) > Some(version) {
            return None;
        }
        let fingerprint = same.map(|stored| stored.fingerprint);
        let record_key = record.and_then(|record| record.record_key.as_deref());
        Some(Applied {
            version,
            first,
            skipped_from: self
                .stored
                .filter(|stored| first.is_some() && stored.first == first)
                .and_then(|stored| stored.skipped_from),
            fingerprint: fingerprint
                .or(record.map(|record| record.fingerprint))
                .unwrap_or(0),
            at: same.map_or(now, |stored| stored.at),
            topic: log.topic.as_str(),
            partition: log.partition,
            offset: record.map_or(Offset(0), |record| record.offset),
            record_key: record_key.or(self.stored.and_then(|stored| stored.record_key)),
        })
    }
}

#[cfg(test)]
mod tests;
