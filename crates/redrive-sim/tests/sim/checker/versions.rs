//! Checks the guard from the logs alone: R5 (no key's version decreases), and which records may be
//! dropped or quarantined (R1).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redrive_core::config::policy::{Equal, Latest, TombstoneVersion};
use redrive_core::record::Record;
use redrive_core::state::guard::{Version, fingerprint};
use redrive_core::state::{GuardKey, StoredAttempts};
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::exemption::Exemption;
use super::super::held_records::{self, count};
use super::super::lineage::{self, RecordOrigin};
use super::super::model::Pass;
use super::super::versions::{applied_in, order_key, rules, version_of_copy, without_base};
use super::copies::{Consumed, same_bytes};
use super::withdrawn::is_cancelled;
use super::{Checker, State, broken};

/// A partition and a key.
pub(super) type TaskKey = (i32, Vec<u8>);

/// The applied versions of each key, read from the logs.
#[derive(Debug, Default)]
pub(super) struct Versions {
    /// According to the state topic.
    newest: BTreeMap<TaskKey, AppliedVersion>,
    /// According to the output: the fingerprints of each version's values.
    applied: BTreeMap<TaskKey, BTreeMap<i64, BTreeSet<u64>>>,
    /// Version ranges that contain emitted tombstones whose assigned version is in no log.
    counted_on: BTreeMap<TaskKey, Vec<(i64, i64)>>,
    /// The last output of each key: its version and its source record.
    emitted: BTreeMap<TaskKey, (i64, RecordOrigin)>,
    /// With offsets as versions, the source offsets that are applied and not rewound since.
    standing: BTreeMap<TaskKey, BTreeSet<i64>>,
    /// The floor of each key that has had an attempts entry.
    floors: BTreeMap<TaskKey, Option<i64>>,
    /// The floors that `forget-after` has deleted. A record may be dropped before, and committed after.
    forgotten_floors: BTreeMap<TaskKey, i64>,
    /// The floors that the run began with.
    inherited_floors: BTreeMap<TaskKey, Option<i64>>,
    /// The keys whose last source record before the run was stale.
    inherited_late: BTreeSet<TaskKey>,
    /// The highest version of each key that was dropped only because of its floor.
    superseded: BTreeMap<TaskKey, i64>,
    /// The highest version of each key that became a dead letter.
    dead: BTreeMap<TaskKey, i64>,
    /// The highest version of each key that was attempted, and then compacted while it was deferred.
    compacted: BTreeMap<TaskKey, i64>,
    /// The records that the current transaction quarantines as conflicts, and those that it diverts
    /// as stale.
    conflicts: BTreeSet<RecordOrigin>,
    aside: BTreeSet<RecordOrigin>,
}

/// The applied version of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct AppliedVersion {
    version: i64,
    fingerprint: u64,
    /// The record that was applied.
    origin: RecordOrigin,
}

/// The ordering data of a consumed record.
struct OrderingInfo {
    key: TaskKey,
    version: Option<i64>,
    fingerprint: u64,
    is_tombstone: bool,
}

impl Versions {
    /// The attempted version of a key in the state topic.
    pub(super) fn floor(&self, key: &TaskKey) -> Option<i64> {
        *self.floors.get(key)?
    }

    /// With offsets as versions, the records from this offset on get new, higher versions.
    pub(super) fn rewind(&mut self, partition: i32, from: i64) {
        for (key, offsets) in &mut self.standing {
            offsets.retain(|offset| key.0 != partition || *offset < from);
        }
        self.emitted
            .retain(|key, (offset, _)| key.0 != partition || *offset < from);
    }

    /// Whether a version is known to have been applied with a value that satisfies `value`.
    fn was_applied(&self, key: &TaskKey, version: i64, value: impl Fn(u64) -> bool) -> bool {
        let values = self
            .applied
            .get(key)
            .and_then(|versions| versions.get(&version));
        let mut between = self.counted_on.get(key).into_iter().flatten();
        values.is_some_and(|values| values.iter().any(|applied| value(*applied)))
            || Exemption::AssignedVersion
                .covers(between.any(|(from, to)| *from < version && version < *to))
    }
}

impl Checker {
    /// Checks the guard's decisions in a committed transaction. The records in `dropped` had no
    /// effect.
    pub(super) fn versions(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
        consumed: &[Consumed],
    ) -> Result<(), Breach> {
        let policy = self.policy.clone();
        let Some(rules) = rules(&policy.order) else {
            return Ok(());
        };
        let mut before = self.newest_before(cluster, serial)?;
        if policy.order.uses_offsets() {
            assert!(before.is_empty(), "offsets need no applied versions");
            before = self.newest_emitted_before(cluster, consumed);
            self.check_offsets_rise(cluster, consumed)?;
        }
        self.check_entries_have_effects(cluster, before.keys(), consumed)?;
        self.take_emitted(cluster, &before, consumed);
        self.take_unapplied(cluster, serial);
        let conflicts = std::mem::take(&mut self.versions.conflicts);
        let aside = std::mem::take(&mut self.versions.aside);
        for record in consumed {
            let OrderingInfo {
                key,
                version,
                fingerprint,
                is_tombstone,
            } = self.known_of(cluster, record);
            let state = self.histories[&record.source].state;
            let now = self.versions.newest.get(&key).copied();
            let source = record.source;
            let history = &self.histories[&source];
            let is_repeated = policy.order.uses_offsets()
                && history.was_repeated
                && history.pass != Pass::Rewound;
            match (state, version) {
                // `check_offsets_rise` has judged it.
                (State::Emitted, Some(_)) if policy.order.uses_offsets() => {}
                (State::Dropped, _)
                    if Exemption::RepeatSuperseded
                        .covers(is_repeated && self.has_later_record(cluster, record)) => {}
                (State::Emitted, Some(version)) => {
                    let was = before.get(&key).copied().unwrap_or(now);
                    let newer = match was {
                        None => true,
                        Some(was) if rules.equal == Equal::Apply => version >= was.version,
                        Some(was) => version > was.version,
                    };
                    if !newer || now.is_none_or(|now| now.version < version) {
                        let detail = format!(
                            "{source:?}, version {version}, is applied after {was:?}: {now:?}"
                        );
                        return broken(Invariant::VERSION_NEVER_DECREASES, detail);
                    }
                }
                (State::Dropped, Some(version)) => {
                    let is_aside = aside.contains(&source);
                    let justified = self.may_drop(rules, &key, version, fingerprint, is_aside);
                    if !justified {
                        let detail =
                            format!("{source:?}, version {version}, is dropped for {now:?}");
                        return broken(Invariant::ONE_FATE_PER_RECORD, detail);
                    }
                }
                (State::Emitted, None)
                    if is_tombstone && rules.tombstone == TombstoneVersion::Next => {}
                (State::Dropped, None)
                    if Exemption::UnplaceableTombstone
                        .covers(self.is_unplaceable_tombstone(cluster, record)) => {}
                (State::Emitted | State::Dropped, None) => {
                    return broken(
                        Invariant::VERSION_NEVER_DECREASES,
                        format!("{source:?} has no version and is {state:?}"),
                    );
                }
                (State::Dead, Some(version)) if conflicts.contains(&source) => {
                    if !self
                        .versions
                        .was_applied(&key, version, |applied| applied != fingerprint)
                    {
                        let applied = self
                            .versions
                            .applied
                            .get(&key)
                            .and_then(|known| known.get(&version));
                        let detail = format!(
                            "{source:?} is not a conflict: version {version} is {applied:?}"
                        );
                        return broken(Invariant::ONE_FATE_PER_RECORD, detail);
                    }
                }
                (State::Unread | State::Deferred | State::Waiting(..) | State::Dead, _) => {}
            }
        }
        self.check_output_order(cluster, serial, rules.equal)
    }

    /// Whether a record is stale or a duplicate, and has a stale output exactly if it needs one.
    fn may_drop(
        &mut self,
        rules: &Latest,
        key: &TaskKey,
        version: i64,
        fingerprint: u64,
        is_aside: bool,
    ) -> bool {
        let now = self.versions.newest.get(key).copied();
        let mut is_stale = now.is_some_and(|now| now.version > version);
        if !is_stale && self.versions.floors.get(key) > Some(&Some(version)) {
            let highest = self.versions.superseded.entry(key.clone());
            let highest = highest.or_insert(version);
            *highest = version.max(*highest);
            is_stale = true;
        }
        is_stale |= self.versions.forgotten_floors.get(key) > Some(&version);
        let same = |applied| applied == fingerprint || rules.equal == Equal::Drop;
        let is_duplicate = now.is_some_and(|now| now.version >= version)
            && self.versions.was_applied(key, version, same);
        match (rules.stale_output.is_some(), is_aside) {
            (true, true) => is_stale,
            (true, false) => is_duplicate,
            (false, false) => is_stale || is_duplicate,
            (false, true) => false,
        }
    }

    /// R5 with offsets as versions: no record is applied after a later one of its key. Only a resend
    /// applies the last one again.
    fn check_offsets_rise(
        &mut self,
        cluster: &Cluster,
        consumed: &[Consumed],
    ) -> Result<(), Breach> {
        let mut emitted: Vec<_> = consumed
            .iter()
            .filter(|record| self.histories[&record.source].state == State::Emitted)
            .collect();
        emitted.sort_by_key(|record| record.source);
        for record in emitted {
            let source = record.source;
            let key = self.known_of(cluster, record).key;
            let applied = self.versions.standing.entry(key).or_default();
            let lowest_newer = source.offset + i64::from(self.histories[&source].was_repeated);
            if let Some(newer) = applied.range(lowest_newer..).next() {
                let detail = format!("{source:?} is applied after offset {newer} of its key");
                return broken(Invariant::VERSION_NEVER_DECREASES, detail);
            }
            applied.insert(source.offset);
        }
        Ok(())
    }

    /// Tracks the applied versions and the floors that a run begins with.
    pub(super) fn inherit_versions(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
    ) -> Result<(), Breach> {
        self.newest_before(cluster, serial)?;
        for (key, newest) in &self.versions.newest {
            let applied = BTreeMap::from([(newest.version, BTreeSet::from([newest.fingerprint]))]);
            self.versions.applied.insert(key.clone(), applied);
            self.journal.applied.insert(key.clone(), newest.version);
        }
        self.take_unapplied(cluster, serial);
        self.versions.inherited_floors = self.versions.floors.clone();
        for (place, _, stored) in cluster.written(serial, Topic::State) {
            let Record { key, value, .. } = &stored.record;
            if let (Some(GuardKey::Late(key)), Some(_)) =
                (key.as_deref().and_then(GuardKey::read), value)
            {
                self.versions
                    .inherited_late
                    .insert((place.partition, key.to_vec()));
            }
        }
        Ok(())
    }

    /// R1: a record is dropped only in favour of a newer one that is applied or is a dead letter.
    pub(crate) fn check_superseded(&self, cluster: &Cluster) -> Result<(), Breach> {
        for (key, version) in &self.versions.superseded {
            let applied = self.versions.newest.get(key).map(|newest| newest.version);
            let dead = self.versions.dead.get(key).copied();
            let compacted = self.versions.compacted.get(key).copied();
            let source = TopicPartition {
                topic: Topic::Source,
                partition: key.0,
            };
            let supersedes = |lost: &Record| {
                order_key(&self.policy.order, lost).as_ref() == Some(&key.1)
                    && version_of_copy(lost).map_or(lost.value.is_none(), |its| its > *version)
            };
            let mut lost = self
                .loss
                .offsets(source)
                .filter_map(|offset| cluster.log(source).at(offset));
            if applied.max(dead) <= Some(*version)
                && !Exemption::DroppedForDeletedRecord.covers(
                    compacted > Some(*version) || lost.any(|stored| supersedes(&stored.record)),
                )
            {
                let detail = format!("version {version} of {key:?} is dropped, and none follows");
                return broken(Invariant::ONE_FATE_PER_RECORD, detail);
            }
        }
        Ok(())
    }

    /// Tracks a deferred record that compaction has removed, if the floor of its key covers it.
    pub(super) fn note_compacted_floor(&mut self, cluster: &Cluster, root: RecordOrigin) {
        let Some(stored) = cluster.log(root.place).at(root.offset) else {
            return;
        };
        let key = order_key(&self.policy.order, &stored.record);
        let Some((key, version)) = key.zip(version_of_copy(&stored.record)) else {
            return;
        };
        let key = (root.place.partition, key);
        if self.versions.floors.get(&key) >= Some(&Some(version)) {
            let highest = self.versions.compacted.entry(key).or_insert(version);
            *highest = version.max(*highest);
        }
    }

    /// Tracks the floors and the dead letters that the transaction writes.
    fn take_unapplied(&mut self, cluster: &Cluster, serial: TxnNumber) {
        for (place, _, stored) in cluster.written(serial, Topic::State) {
            let Record { key, value, .. } = &stored.record;
            if let Some(GuardKey::Attempts(key)) = key.as_deref().and_then(GuardKey::read) {
                let entry = value
                    .as_ref()
                    .map(|value| StoredAttempts::read(value).unwrap());
                let floor = entry.and_then(|entry| Some(entry.attempts.floor?.version.0));
                let floor = floor.map(|floor| without_base(&self.policy.order, floor));
                let key = (place.partition, key.to_vec());
                let before = self.versions.floors.insert(key.clone(), floor).flatten();
                if let Some(before) = before.filter(|_| self.forgets && value.is_none()) {
                    self.versions.forgotten_floors.insert(key, before);
                }
            }
        }
        for (place, _, stored) in cluster.written(serial, Topic::DeadLetter) {
            let key = order_key(&self.policy.order, &stored.record);
            if let Some((key, version)) = key.zip(version_of_copy(&stored.record)) {
                let highest = self
                    .versions
                    .dead
                    .entry((place.partition, key))
                    .or_insert(version);
                *highest = version.max(*highest);
            }
        }
    }

    fn has_later_record(&self, cluster: &Cluster, record: &Consumed) -> bool {
        let key = self.known_of(cluster, record).key.1;
        let log = cluster.log(record.source.place);
        log.data(record.source.offset + 1, log.end())
            .any(|(_, stored)| {
                cluster.counts(stored.by)
                    && order_key(&self.policy.order, &stored.record).as_ref() == Some(&key)
            })
    }

    /// The source records of a record's key, if tombstones take the next version.
    fn neighbours<'a>(&self, cluster: &'a Cluster, record: &Consumed) -> Vec<(i64, &'a Record)> {
        let order = &self.policy.order;
        if rules(order).is_none_or(|rules| rules.tombstone != TombstoneVersion::Next) {
            return Vec::new();
        }
        let key = self.known_of(cluster, record).key.1;
        let log = cluster.log(record.source.place);
        log.data(0, log.end())
            .filter(|(_, stored)| cluster.counts(stored.by))
            .map(|(offset, stored)| (offset, &stored.record))
            .filter(|(_, other)| order_key(order, other).as_ref() == Some(&key))
            .collect()
    }

    /// Whether a record that is delivered again has a later tombstone in the source. Nothing orders
    /// a replay and a tombstone from before its key was moved.
    fn precedes_tombstone(&self, cluster: &Cluster, record: &Consumed) -> bool {
        let deletes = |(offset, other): &(i64, &Record)| {
            *offset > record.source.offset && other.value.is_none()
        };
        let newest = self
            .versions
            .newest
            .get(&self.known_of(cluster, record).key);
        let is_moved_tombstone = |applied: &AppliedVersion| {
            applied.origin.place != record.source.place && applied.fingerprint == fingerprint(None)
        };
        let neighbours = self.neighbours(cluster, record);
        let is_unordered = !neighbours.is_empty()
            && self.histories[&record.source].is_replayed()
            && newest.is_some_and(is_moved_tombstone);
        record.place.topic != Topic::Source && (neighbours.iter().any(deletes) || is_unordered)
    }

    /// Whether a tombstone is replayed or overtaken, or its key has had a failure or versions that do
    /// not rise faster than tombstones take them.
    fn is_unplaceable_tombstone(&self, cluster: &Cluster, record: &Consumed) -> bool {
        let known = self.known_of(cluster, record);
        let all = self.neighbours(cluster, record);
        let mut newest = None;
        // A scheduled tombstone also follows the records that were dropped while it waited.
        let has_waited =
            record.place.topic != Topic::Source && self.is_scheduled(cluster, record.source);
        let is_dropped = |offset| {
            self.histories
                .get(&RecordOrigin {
                    offset,
                    ..record.source
                })
                .is_some_and(|history| history.state == State::Dropped)
        };
        let mut earlier = all.iter().filter(|(offset, _)| {
            *offset < record.source.offset || has_waited && is_dropped(*offset)
        });
        let follows_stale = earlier.any(|(_, other)| {
            let assigned = other
                .value
                .is_none()
                .then(|| newest.map_or(0, |newest| newest + 1));
            let version = version_of_copy(other).or(assigned);
            newest = newest.max(version);
            version.is_some() && version < newest
        });
        let applied = self.versions.newest.get(&known.key);
        let is_overtaken = record.place.topic != Topic::Source
            && applied.is_some_and(|applied| applied.origin.offset > record.source.offset);
        // An inherited floor precedes every new tombstone. It can only make a record stale.
        let has_failed = self.versions.floors.get(&known.key).is_some_and(|floor| {
            let is_stale = |(offset, other): &(i64, &Record)| {
                *offset < record.source.offset
                    && version_of_copy(other).is_some_and(|version| Some(version) < *floor)
            };
            self.versions.inherited_floors.get(&known.key) != Some(floor)
                || all.iter().any(is_stale)
        });
        known.is_tombstone
            && !all.is_empty()
            && (follows_stale
                || self.versions.inherited_late.contains(&known.key)
                || is_overtaken
                || self.histories[&record.source].is_replayed()
                || has_failed)
    }

    /// Tracks the versions that the transaction applies, and returns the previous versions of those
    /// keys.
    fn newest_before(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
    ) -> Result<BTreeMap<TaskKey, Option<AppliedVersion>>, Breach> {
        let mut before = BTreeMap::new();
        for (place, _, stored) in cluster.written(serial, Topic::State) {
            let Some((key, applied)) = applied_in(&stored.record) else {
                continue;
            };
            // The checker remembers it, so that an older record after the expiry is found.
            if applied.is_none() && Exemption::KeyForgotten.covers(self.forgets) {
                continue;
            }
            let Some(applied) = applied else {
                return broken(
                    Invariant::VERSION_NEVER_DECREASES,
                    format!("the applied version of {key:?} is forgotten"),
                );
            };
            let Version(version) = applied.version;
            let Some(origin) =
                RecordOrigin::new(applied.topic, applied.partition.0.into(), applied.offset.0)
            else {
                return broken(
                    Invariant::VERSION_NEVER_DECREASES,
                    format!("the applied version of {key:?} has no origin"),
                );
            };
            let newest = AppliedVersion {
                version,
                fingerprint: applied.fingerprint,
                origin,
            };
            let key = (place.partition, key);
            let was = self.versions.newest.insert(key.clone(), newest);
            if was.is_some_and(|was| was.version > version) {
                return broken(
                    Invariant::VERSION_NEVER_DECREASES,
                    format!("{key:?} goes from {was:?} to {newest:?}"),
                );
            }
            if before.insert(key.clone(), was).is_some() {
                return broken(
                    Invariant::VERSION_NEVER_DECREASES,
                    format!("{key:?} is written twice by {serial:?}"),
                );
            }
        }
        Ok(before)
    }

    /// Like [`Self::newest_before`], where the state topic has no applied versions.
    fn newest_emitted_before(
        &mut self,
        cluster: &Cluster,
        consumed: &[Consumed],
    ) -> BTreeMap<TaskKey, Option<AppliedVersion>> {
        let mut before = BTreeMap::new();
        for record in consumed {
            let OrderingInfo {
                key, fingerprint, ..
            } = self.known_of(cluster, record);
            let origin = record.source;
            let version = record.source.offset;
            let was = self.versions.newest.get(&key).copied();
            if self.histories[&origin].state == State::Emitted
                && was.is_none_or(|applied| applied.version < version)
            {
                before.entry(key.clone()).or_insert(was);
                self.versions.newest.insert(
                    key,
                    AppliedVersion {
                        version,
                        fingerprint,
                        origin,
                    },
                );
            }
        }
        before
    }

    /// R5: every version stored as applied has an effect in the same transaction.
    fn check_entries_have_effects<'a>(
        &self,
        cluster: &Cluster,
        keys: impl Iterator<Item = &'a TaskKey>,
        consumed: &[Consumed],
    ) -> Result<(), Breach> {
        for key in keys {
            let entry = self.versions.newest[key];
            let is_backed = |record: &&Consumed| {
                let known = self.known_of(cluster, record);
                (known.key == *key && record.source == entry.origin)
                    && self.histories[&record.source].state == State::Emitted
                    && known.fingerprint == entry.fingerprint
                    && known.version.is_none_or(|version| version == entry.version)
            };
            if !consumed.iter().any(|record| is_backed(&record)) {
                return broken(
                    Invariant::VERSION_NEVER_DECREASES,
                    format!("{entry:?} of {key:?} is not what was emitted"),
                );
            }
        }
        Ok(())
    }

    /// Tracks the transaction's outputs.
    fn take_emitted(
        &mut self,
        cluster: &Cluster,
        before: &BTreeMap<TaskKey, Option<AppliedVersion>>,
        consumed: &[Consumed],
    ) {
        for record in consumed
            .iter()
            .filter(|record| self.histories[&record.source].state == State::Emitted)
        {
            let OrderingInfo {
                key,
                version,
                fingerprint,
                ..
            } = self.known_of(cluster, record);
            let newest = self.versions.newest.get(&key).copied();
            let told = newest.filter(|newest| newest.origin == record.source);
            match (version.or(told.map(|newest| newest.version)), newest) {
                (Some(version), _) => {
                    let versions = self.versions.applied.entry(key).or_default();
                    versions.entry(version).or_default().insert(fingerprint);
                }
                (None, Some(newest)) => {
                    let was = before
                        .get(&key)
                        .copied()
                        .flatten()
                        .map_or(i64::MIN, |was| was.version);
                    self.versions
                        .counted_on
                        .entry(key)
                        .or_default()
                        .push((was, newest.version));
                }
                (None, None) => {}
            }
        }
    }

    fn known_of(&self, cluster: &Cluster, record: &Consumed) -> OrderingInfo {
        let Consumed { place, offset, .. } = record;
        let stored = &held_records::stored(cluster, *place, *offset)
            .expect("it was consumed")
            .record;
        let key = order_key(&self.policy.order, stored).unwrap_or_default();
        OrderingInfo {
            key: (place.partition, key),
            version: version_of_copy(stored),
            fingerprint: fingerprint(stored.value.as_deref()),
            is_tombstone: stored.value.is_none(),
        }
    }

    /// Checks that the versions in the output of a key never decrease.
    fn check_output_order(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
        equal: Equal,
    ) -> Result<(), Breach> {
        for root in cluster
            .written(serial, Topic::Output)
            .filter_map(|(.., stored)| stored.origin)
        {
            let Some(original) = cluster.log(root.place).at(root.offset) else {
                continue;
            };
            let Some(version) = version_of_copy(&original.record) else {
                continue;
            };
            let key = order_key(&self.policy.order, &original.record).unwrap_or_default();
            let key = (root.place.partition, key);
            let last: Option<(i64, RecordOrigin)> =
                self.versions.emitted.insert(key, (version, root));
            let falls = last.is_some_and(|(last, by)| {
                last > version || last == version && by != root && equal != Equal::Apply
            });
            if falls {
                let detail = format!("the output of {root:?}, version {version}, follows {last:?}");
                return broken(Invariant::VERSION_NEVER_DECREASES, detail);
            }
        }
        Ok(())
    }

    /// Whether the handler's response allows a record to end without effect.
    pub(super) fn may_be_dropped(&self, record: &Consumed) -> bool {
        let order = &self.policy.order;
        // `check_overtaken` judges it.
        (order.is_guarded() || order.stops_overtaken_replays()) && record.answer.is_none()
    }

    /// R7: a stale copy has the bytes of its source record and is marked as stale.
    pub(super) fn stale_copied(
        &mut self,
        cluster: &Cluster,
        record: &Consumed,
        (place, offset): (TopicPartition, i64),
    ) -> Result<(), Breach> {
        let source = record.source;
        self.versions.aside.insert(source);
        self.histories
            .entry(source)
            .and_modify(|history| history.ends.stale += 1);
        let copy = cluster.log(place).at(offset);
        let (Some(original), Some(copy)) = (cluster.log(source.place).at(source.offset), copy)
        else {
            return broken(
                Invariant::COPIES_PRESERVE_RECORD,
                format!("{source:?} is not a source record"),
            );
        };
        let told = lineage::number(&copy.record.headers, "redrive-version");
        let told = told.map(|version| without_base(&self.policy.order, version));
        let known = self.known_of(cluster, record);
        if told.is_none() || told != known.version {
            let detail = format!(
                "{source:?}, version {:?}, is diverted as stale with {told:?}",
                known.version
            );
            return broken(Invariant::COPIES_PRESERVE_RECORD, detail);
        }
        same_bytes(
            original,
            &copy.record.key,
            &copy.record.value,
            &copy.record.headers,
        )
    }

    /// R1: the reason on a dead letter of the guard is true. Conflicts are checked at the end of
    /// the transaction.
    pub(super) fn quarantined(
        &mut self,
        cluster: &Cluster,
        record: &Consumed,
        reason: &str,
        now: Duration,
    ) -> Result<(), Breach> {
        let OrderingInfo {
            version,
            is_tombstone,
            ..
        } = self.known_of(cluster, record);
        let stored =
            held_records::stored(cluster, record.place, record.offset).expect("it was consumed");
        let policy = self.policy.clone();
        let rules = rules(&policy.order);
        let holds = match reason {
            "no-key" => {
                policy.order.needs_key() && order_key(&policy.order, &stored.record).is_none()
            }
            // The state may not cover a copy any more, and the source may not show its place.
            "no-version" if policy.order.uses_offsets() => {
                record.place.topic != Topic::Source
                    && Exemption::UncoveredCopy.covers(
                        self.forgets
                            || self.moved.contains(&record.place.partition)
                            || self.histories[&record.source].is_replayed(),
                    )
            }
            "no-version" if count(&policy.order).is_some() => version.is_none(),
            "version-conflict" if count(&policy.order).is_some() => version.is_some(),
            "version-before-first" => count(&policy.order)
                .is_some_and(|rules| self.is_before_first(cluster, record, rules)),
            "cancelled" => is_cancelled(&stored),
            "version-gap" => count(&policy.order)
                .is_some_and(|rules| self.check_gap_expired(cluster, record, rules, now)),
            "no-version" => {
                version.is_none()
                    && rules.is_some_and(|rules| {
                        !is_tombstone
                            || rules.tombstone == TombstoneVersion::DeadLetter
                            || Exemption::UnplaceableTombstone
                                .covers(self.is_unplaceable_tombstone(cluster, record))
                    })
            }
            "version-conflict"
                if Exemption::RetryBeforeTombstone
                    .covers(self.precedes_tombstone(cluster, record)) =>
            {
                true
            }
            "version-conflict" => {
                self.versions.conflicts.insert(record.source);
                rules.is_some_and(|rules| rules.equal == Equal::Conflict) && version.is_some()
            }
            _ => true,
        };
        if holds && (reason == "cancelled" || !is_cancelled(&stored)) {
            return Ok(());
        }
        let of = lineage::text(&stored.record.headers, "redrive-event-id");
        broken(
            Invariant::ONE_FATE_PER_RECORD,
            format!(
                "{:?} {of:?} is not a valid dead letter for `{reason}`",
                record.source
            ),
        )
    }
}
