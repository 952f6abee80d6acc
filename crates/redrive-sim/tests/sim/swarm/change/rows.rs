//! The handler's rows in a run with a change, whichever task writes them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use redrive_core::config::policy::OrderPolicy;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::envelope::Envelope;
use redrive_core::state::failover::Proof;
use redrive_core::time::Timestamp;

use crate::cluster::{Topic, TopicPartition};
use crate::lineage::{RecordOrigin, origin_of};
use crate::model::{Finding, found};
use crate::swarm::interruption::MirroredRoots;
use crate::world::World;

#[derive(Default)]
pub(crate) struct Rows {
    /// The order in which the source records were written.
    serials: BTreeMap<RecordOrigin, i64>,
    /// The timestamps of the records whose keys several producers write.
    shared: BTreeMap<RecordOrigin, Timestamp>,
    /// The records that were written while every process had the order setting.
    ordered: BTreeSet<RecordOrigin>,
    /// The calls that may have taken effect, in their order.
    writes: BTreeMap<Bytes, Vec<Write>>,
    pub(crate) calls: u64,
    written: i64,
    /// The records that were finished before a failover, and are not read again.
    inherited: BTreeSet<RecordOrigin>,
    /// Those of them whose success the mirror shows.
    inherited_successes: BTreeSet<RecordOrigin>,
}

#[derive(Clone, Copy, Debug)]
struct Write {
    root: RecordOrigin,
    /// The record's own version, or else its place among all source records.
    age: Option<i64>,
    /// Its `Redrive-Version`.
    version: Option<i64>,
}

impl Rows {
    pub(super) fn on_written(&mut self, root: RecordOrigin, is_ordered: bool) {
        self.serials.insert(root, self.written);
        self.written += 1;
        self.ordered.extend(is_ordered.then_some(root));
    }

    pub(super) fn on_shared_key(&mut self, root: RecordOrigin, at: Timestamp) {
        self.shared.insert(root, at);
    }

    /// What still counts after a failover. `finished` has the mirrored records that are not read again.
    pub(super) fn on_mirror(
        &self,
        old: &World,
        mirrored: &MirroredRoots,
        finished: BTreeSet<RecordOrigin>,
    ) -> Result<Self, Finding> {
        let succeeded = succeeded(old)?;
        let mut rows = Self {
            written: self.written,
            inherited: finished,
            ..Self::default()
        };
        let mut kept = BTreeMap::new();
        for (origin, (root, proof)) in mirrored {
            rows.serials.insert(*root, self.serials[origin]);
            rows.ordered.insert(*root);
            rows.shared
                .extend(self.shared.get(origin).map(|at| (*root, *at)));
            if *proof == Proof::Finished
                && rows.inherited.contains(root)
                && succeeded.contains(origin)
            {
                kept.insert(*origin, *root);
            }
        }
        for (key, writes) in &self.writes {
            let moved = |write: &Write| {
                Some(Write {
                    root: *kept.get(&write.root)?,
                    ..*write
                })
            };
            rows.writes
                .insert(key.clone(), writes.iter().filter_map(moved).collect());
        }
        rows.inherited_successes = kept.into_values().collect();
        Ok(rows)
    }

    /// The source records that must get their fates in this phase.
    pub(super) fn to_be_read(&self) -> impl Iterator<Item = RecordOrigin> {
        self.serials
            .keys()
            .copied()
            .filter(|root| !self.inherited.contains(root))
    }

    /// Without a guard, no record takes effect after the committed call of a newer one of its key.
    pub(super) fn check_order(&self, world: &World) -> Result<(), Finding> {
        if world.plan.policy.order.is_guarded() {
            return Ok(());
        }
        let mut succeeded = succeeded(world)?;
        succeeded.extend(&self.inherited_successes);
        for (key, writes) in &self.writes {
            for (index, write) in writes.iter().enumerate() {
                let later = &writes[index + 1..];
                let is_older =
                    |other: &&Write| other.age < write.age && !self.are_concurrent(other, write);
                if succeeded.contains(&write.root)
                    && let Some(older) = later.iter().find(is_older)
                    && later.iter().all(|other| other.root != write.root)
                {
                    return found("changed", format!("{key:?} gets {older:?} after {write:?}"));
                }
            }
        }
        Ok(())
    }

    /// Two producers that write to different partitions in the same millisecond give no order.
    fn are_concurrent(&self, one: &Write, other: &Write) -> bool {
        let at = |write: &Write| self.shared.get(&write.root);
        one.root.place != other.root.place && at(one).is_some() && at(one) == at(other)
    }

    /// Takes a call of the task's rightful owner.
    pub(crate) fn on_call(&mut self, order: &OrderPolicy, envelope: &Envelope, outcome: &Outcome) {
        self.calls += 1;
        let takes_effect = match outcome {
            Outcome::Done(_) => true,
            Outcome::Failed(failure) => !failure.had_no_effect(),
        };
        let root = RecordOrigin::of(envelope);
        let version = envelope.version.map(|version| version.0);
        let age = if order.versions().is_empty() {
            Some(self.serials[&root])
        } else {
            version
        };
        if let Some(key) = envelope
            .key
            .clone()
            .filter(|key| takes_effect && !key.is_empty())
        {
            let write = Write { root, age, version };
            self.writes.entry(key).or_default().push(write);
        }
    }

    /// No row is older than an ordered record whose output is committed. That holds for a handler that
    /// overwrites, and for one that writes only higher versions.
    pub(super) fn check(&self, world: &World) -> Result<(), Finding> {
        let mut succeeded = if world.resets_under_load() {
            world.succeeded_after_reset()?
        } else {
            succeeded(world)?
        };
        succeeded.extend(&self.inherited_successes);
        // A stopped key ends the run, possibly before the records of an undone commit have been repeated.
        if world.changes.needs_operator && world.tears_commits() {
            succeeded.retain(|root| {
                let committed = world.cluster.committed(root.place);
                committed.is_some_and(|committed| root.offset < committed.offset)
            });
        }
        for (key, writes) in &self.writes {
            let counts = |write: &&Write| {
                self.ordered.contains(&write.root) && succeeded.contains(&write.root)
            };
            let Some(newest) = writes.iter().filter(counts).max_by_key(|write| write.age) else {
                continue;
            };
            let highest = writes.iter().max_by_key(|write| write.version);
            let rows = writes.last().into_iter().chain(highest);
            if let Some(row) = rows
                .min_by_key(|write| write.age)
                .filter(|row| row.age < newest.age && !self.are_concurrent(row, newest))
            {
                return found(
                    "changed",
                    format!("{key:?} ends with {row:?}, not {newest:?}"),
                );
            }
        }
        Ok(())
    }
}

/// The records with outputs. Those of one record must be in one transaction, unless that can be torn.
fn succeeded(world: &World) -> Result<BTreeSet<RecordOrigin>, Finding> {
    let mut writers = BTreeMap::new();
    for partition in 0..world.plan.partitions {
        let topic = Topic::Output;
        let log = world.cluster.log(TopicPartition { topic, partition });
        for (_, stored) in log.data(0, log.end()) {
            let root = origin_of(&stored.record).expect("an output");
            if world.cluster.counts(stored.by)
                && *writers.entry(root).or_insert(stored.by) != stored.by
                && !world.tears_commits()
            {
                return found("changed", format!("{root:?} has its outputs twice"));
            }
        }
    }
    Ok(writers.into_keys().collect())
}
