//! Starts the checks from a cluster that an earlier phase of the run has left.

use redrive_core::record::position::Lane;
use redrive_core::worker::invariant::Breach;

use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, TopicPartition};
use super::super::held_records::count;
use super::super::lineage::RecordOrigin;
use super::super::plan::Plan;
use super::{Checker, State};

impl Checker {
    /// Takes the source's records, and the transaction that has written all state and offsets.
    pub(crate) fn inherit(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
        plan: &Plan,
    ) -> Result<(), Breach> {
        self.take_deferrals(cluster, serial);
        self.advance(cluster, serial, plan.starts_at())?;
        self.notes(cluster, serial)?;
        if count(&plan.policy.order).is_some() {
            self.take_counts(cluster, serial)?;
        }
        self.inherit_versions(cluster, serial)?;
        self.inherit_troubled_keys(cluster, serial);
        for partition in 0..plan.partitions {
            let place = TopicPartition::lane(Lane::Source, partition);
            for (offset, stored) in cluster.log(place).data(0, i64::MAX) {
                let root = RecordOrigin { place, offset };
                self.root_written(root, plan, plan.starts_at());
                self.note_if_uncopied(root, &stored.record);
                if self.is_committed(place, offset) {
                    self.finish(root, State::Dropped);
                    self.inherited.insert(root);
                }
            }
        }
        Ok(())
    }
}
