//! Checks R10 on a snapshot of all committed records, recounted from the logs: in = emitted +
//! dropped + dead + waiting, and requested = applied.

use std::collections::BTreeMap;

use redrive_core::record::position::Lane;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::lineage::RecordOrigin;
use super::{Checker, State, broken};

/// Where a source record is found in the logs.
#[derive(Clone, Copy, Debug, Default)]
struct Occurrences {
    outputs: usize,
    waiting: usize,
    dead: usize,
    stale: usize,
}

impl Checker {
    /// Counts every log from its start.
    pub(crate) fn check_conservation(&self, cluster: &Cluster) -> Result<(), Breach> {
        let mut found: BTreeMap<RecordOrigin, Occurrences> = BTreeMap::new();
        let tiers = cluster
            .lanes()
            .filter(|lane| matches!(lane, Lane::Replay | Lane::Tier(_)))
            .map(Topic::from);
        for topic in [Topic::Output, Topic::StaleOutput, Topic::DeadLetter]
            .into_iter()
            .chain(tiers)
        {
            for partition in 0..cluster.partitions() {
                let place = TopicPartition { topic, partition };
                let from = self.committed.get(&place).copied().unwrap_or(0);
                let log = cluster.log(place);
                let counted = log.data(from, log.end()).filter(|(offset, stored)| {
                    // A record that an operator sent counts once it is accepted.
                    let is_sent = topic == Topic::Replay && stored.by.is_none();
                    let has_left = matches!(topic, Topic::Replay | Topic::Tier(_))
                        && (self.is_committed(place, *offset)
                            || self.withdrawn.contains(&(place, *offset)));
                    cluster.counts(stored.by) && !is_sent && !has_left
                });
                for origin in counted.filter_map(|(_, stored)| stored.origin) {
                    let found = found.entry(origin).or_default();
                    match topic {
                        Topic::Output => found.outputs += 1,
                        Topic::StaleOutput => found.stale += 1,
                        Topic::DeadLetter => found.dead += 1,
                        Topic::Tier(_) | Topic::Replay => found.waiting += 1,
                        Topic::Source
                        | Topic::Control
                        | Topic::State
                        | Topic::Cases
                        | Topic::Audit => {}
                    }
                }
            }
        }
        for root in self.held_in_logs(cluster) {
            found.entry(root).or_default().waiting += 1;
        }
        for root in &self.deferrals.listed {
            found.entry(*root).or_default().waiting += 1;
        }
        for (source, history) in &self.histories {
            let is_in = self.is_committed(source.place, source.offset);
            let mut found = found.get(source).copied().unwrap_or_default();
            found.dead -= history.earlier.dead;
            found.stale -= history.earlier.stale;
            found.outputs -= history.earlier.outputs;
            let aside = found.stale == 0 || found.stale == 1 && history.state == State::Dropped;
            let holds = aside
                && match (is_in, found.outputs, found.waiting, found.dead) {
                    (false, 0, 0, 0) | (true, 0, 1, 0) | (true, 0, 0, 1) => true,
                    // Its offset was reset.
                    (false, 0, 1, 0) => history.state == State::Deferred,
                    (true, 0, 0, 0) if history.state == State::Dropped => true,
                    (true, 0, 0, 0) => history.outputs == 0 && history.state == State::Emitted,
                    (true, outputs, 0, 0) => outputs == history.outputs,
                    _ => false,
                };
            if !holds {
                let detail = format!("{source:?} is consumed: {is_in}, and found as {found:?}");
                return broken(Invariant::EVERY_RECORD_ACCOUNTED_FOR, detail);
            }
        }
        self.check_request_totals(cluster)
    }
}
