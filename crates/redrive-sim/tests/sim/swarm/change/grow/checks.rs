//! Checks that a growth delays no healthy key, and gives up no record.

use std::collections::BTreeSet;

use redrive_core::record::position::Lane;
use redrive_core::state::repartition::Progress;

use super::logs::ClusterLogs;
use crate::cluster::Topic;
use crate::coverage::Situation;
use crate::lineage::{self, RecordOrigin};
use crate::model::{Finding, found};
use crate::world::World;

impl World {
    /// Only keys with a retry or a dead letter have unfinished source records.
    pub(super) fn check_healthy_keys_continue(&mut self) -> Result<(), Finding> {
        let tiers = self
            .cluster
            .lanes()
            .filter(|lane| matches!(lane, Lane::Tier(_)));
        let mut failing = BTreeSet::new();
        for topic in tiers.map(Topic::from).chain([Topic::DeadLetter]) {
            let copies =
                (0..self.plan.partitions).flat_map(|task| self.committed_records(topic, task));
            failing.extend(copies.map(|copy| copy.key));
        }
        for (task, records) in (0..).zip(ClusterLogs::of(self).records) {
            for (record, progress) in records {
                if progress == Progress::Finished {
                    continue;
                }
                if !failing.contains(&record.key) {
                    let root = RecordOrigin::source(task, record.offset.0);
                    let detail =
                        format!("{:?} is healthy, and {root:?} is {progress:?}", record.key);
                    return found("isolation", detail);
                }
                self.reached
                    .insert(Situation::Swarm("grown beside a waiting key"));
            }
        }
        Ok(())
    }

    /// A record is overtaken only if its producers or a failover have caused that. Without a guard, which
    /// drops some, each record has been called or is a dead letter.
    pub(super) fn check_fates_of_growth(&self) -> Result<(), Finding> {
        let is_on_mirror = self.changes.growing.is_on_mirror;
        let shares_keys = self.plan.growth().expect("a growth").shares_keys;
        let mut dead = BTreeSet::new();
        for (_, letter) in self.dead_letters() {
            let reason = lineage::text(&letter.record.headers, "redrive-reason");
            if reason == Some("overtaken") && !shares_keys && !is_on_mirror {
                let detail = format!(
                    "{:?} is overtaken, but its key has one producer",
                    letter.origin
                );
                return found("fate", detail);
            }
            dead.extend(letter.origin);
        }
        if self.plan.policy.order.is_guarded() {
            return Ok(());
        }
        let calls = self.checker.journal(&self.cluster).calls;
        let called = BTreeSet::from_iter(calls.iter().map(|call| call.root));
        let has_fate = |root: &RecordOrigin| {
            called.contains(root)
                || dead.contains(root)
                || self.plan.excludes(Topic::Source, root.offset)
        };
        match self.changes.rows.to_be_read().find(|root| !has_fate(root)) {
            Some(root) => found("fate", format!("{root:?} has none")),
            None => Ok(()),
        }
    }
}
