//! Checks the backlogs that operators give up. No record that was held when the request was written
//! is handled, and none that arrives after its commit becomes a dead letter `predecessor-dead`.

use std::collections::{BTreeMap, BTreeSet};

use redrive_core::operator::control::Command;
use redrive_core::record::position::Lane;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::exemption::Exemption;
use super::super::lineage::{self, RecordOrigin};
use super::super::versions::order_key;
use super::versions::TaskKey;
use super::{Checker, broken};

#[derive(Debug, Default)]
pub(super) struct Backlogs {
    /// For each key, the end of its source partition when its last request was committed.
    ends: BTreeMap<TaskKey, i64>,
    /// The held records of each key when a request for it was written.
    seen: BTreeMap<TaskKey, BTreeSet<(RecordOrigin, i64)>>,
    /// Those whose request is applied, until they have their fates.
    doomed: BTreeSet<RecordOrigin>,
}

impl Checker {
    pub(super) fn backlog_requested(&mut self, key: TaskKey) {
        let held = self.holds.of_key(&key).collect();
        self.backlogs.seen.entry(key).or_insert(held);
    }

    /// Whether the key of a record was stopped by a rejected output, when its call may have begun.
    fn may_have_been_called(&self, cluster: &Cluster, root: RecordOrigin) -> bool {
        let key = self.task_key(cluster, root).map(|(_, key)| key);
        self.may_be_reevaluated(cluster, root.place, key)
    }

    /// Checks a transaction whose fates are taken.
    pub(super) fn check_backlogs(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
    ) -> Result<(), Breach> {
        for (partition, command) in self.applied_requests(cluster, serial) {
            if let Command::DeadLetterBacklog { key, .. } = command {
                let key = (partition, key.to_vec());
                let seen = self.backlogs.seen.remove(&key).unwrap_or_default();
                let held = self.holds.of_key(&key).filter(|held| seen.contains(held));
                self.backlogs.doomed.extend(held.map(|(root, _)| root));
                let source = cluster.log(TopicPartition::lane(Lane::Source, partition));
                self.backlogs.ends.insert(key, source.end());
            }
        }
        for (.., output) in cluster.written(serial, Topic::Output) {
            if let Some(root) = output
                .origin
                .filter(|root| self.backlogs.doomed.contains(root))
                && !Exemption::RejectedOutput.covers(self.may_have_been_called(cluster, root))
            {
                let detail = format!("{root:?} is handled although it was given up");
                return broken(Invariant::ONE_FATE_PER_RECORD, detail);
            }
        }
        for (place, _, letter) in cluster.written(serial, Topic::DeadLetter) {
            let root = letter.origin.expect("it is judged");
            let text = |name| lineage::text(&letter.record.headers, name);
            if text("redrive-reason") != Some("predecessor-dead") {
                continue;
            }
            let original = cluster.log(root.place).at(root.offset);
            // With `sources`, only the copy of another producer's record names the topic in its key.
            let keyed = if root.place.topic == Topic::Source {
                original
            } else {
                None
            };
            let key = order_key(&self.policy.order, &keyed.unwrap_or(letter).record);
            let Some(key) = key else {
                continue;
            };
            let end = self.backlogs.ends.get(&(place.partition, key));
            let is_later = |end: &i64| {
                root.place.topic == Topic::Source
                    && root.offset >= *end
                    && text("redrive-replay-id").is_none()
            };
            // A request of an earlier phase is not known.
            if end.is_none_or(is_later) && self.journal.inherited.is_empty() {
                let detail = format!("{root:?} is given up, but the requests reach to {end:?}");
                return broken(Invariant::ONE_FATE_PER_RECORD, detail);
            }
        }
        let consumed = &self.holds.consumed;
        self.backlogs.doomed.retain(|root| !consumed.contains(root));
        Ok(())
    }
}
