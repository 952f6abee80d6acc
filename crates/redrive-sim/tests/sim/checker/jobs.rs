//! Follows the slots of jobs in the state topic, and checks polls: R3 (never early).

use std::time::Duration;

use redrive_core::failure::outcome::VerifyResult;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::Lane;
use redrive_core::state::StateEntry;
use redrive_core::worker::event::Delivery;
use redrive_core::worker::invariant::Breach;

use super::super::cluster::log::Stored;
use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::exemption::Exemption;
use super::super::lineage::{self, RecordOrigin};
use super::super::model::{Fate, Finding, found};
use super::super::slot::Slot;
use super::{Checker, State};

pub(super) fn is_open_job(stored: &Stored) -> bool {
    lineage::text(&stored.record.headers, "redrive-job").is_some()
}

impl Checker {
    pub(crate) fn poll_starts(
        &mut self,
        cluster: &Cluster,
        slot: &Slot,
        call: &Delivery,
        now: Duration,
    ) -> Result<(), Breach> {
        let id = call.id;
        let root = RecordOrigin::of(&call.envelope);
        self.unverified.remove(&root);
        self.verified(slot.process(), call, root, &VerifyResult::Pending);
        let Lane::Tier(_) = id.lane else {
            return Ok(());
        };
        let place = TopicPartition::lane(id.lane, id.partition.0);
        let stored = cluster.log(place).at(id.offset.0).expect("it was fetched");
        let holding = (slot.process(), id.partition.0, id.epoch);
        self.never_early(slot, holding, id.lane, place, stored, now)
    }

    /// Whether the record of a call has its final fate. A replay begins only when it is consumed.
    pub(crate) fn has_ended(&self, root: RecordOrigin, call: DeliveryId) -> bool {
        let replays = TopicPartition::lane(Lane::Replay, call.partition.0);
        let state = self.histories[&root].state;
        matches!(state, State::Emitted | State::Dropped | State::Dead)
            && (call.lane != Lane::Replay || self.is_committed(replays, call.offset.0))
    }

    pub(crate) fn has_job_slots(&self) -> bool {
        !self.job_slots.is_empty()
    }

    /// Once every record has ended, only a lost one may still have a slot.
    pub(crate) fn check_slots_freed(&self) -> Result<(), Finding> {
        let has_lost = |task: i32| {
            let mut endings = self.journal.endings.iter();
            endings.any(|ending| {
                ending.root.place.partition == task
                    && matches!(ending.fate, Fate::Lost | Fate::Compacted)
            })
        };
        match self
            .job_slots
            .iter()
            .find(|(task, _)| !Exemption::SlotOfLostRecord.covers(has_lost(*task)))
        {
            Some((task, slot)) => found("job slot", format!("task {task} keeps {slot:?}")),
            None => Ok(()),
        }
    }

    pub(super) fn take_job_slots(&mut self, cluster: &Cluster, serial: TxnNumber) {
        for (place, _, stored) in cluster.written(serial, Topic::State) {
            let key = stored.record.key.as_deref();
            let value = stored.record.value.as_deref();
            if let Ok(StateEntry::JobSlot(id)) = StateEntry::read(key, value) {
                match value {
                    Some(_) => self.job_slots.insert((place.partition, id)),
                    None => self.job_slots.remove(&(place.partition, id)),
                };
            }
        }
    }
}
