//! The simulated producers of a worker. They are fenced when another producer takes their id, and
//! reinitialised when work continues.

use std::time::Duration;

use redrive_core::worker::event::{Generation, Slot, TransactionResult};

use super::cluster::transactions::TxnEnd;
use super::plan::MicroStep;
use super::planted_bugs::Bug;
use super::transactor::TxnStage;
use super::world::{WorkerStep, World};

impl World {
    /// The producer is fenced and the commit was not sent. The producer is reinitialised when the
    /// engine continues.
    pub(crate) fn fenced(&mut self, slot: usize) {
        let after = self.now.saturating_sub(self.job(slot).begun);
        let turn = self.job(slot).turn;
        let formed_in = self
            .job(slot)
            .membership
            .map_or(0, |membership| membership.generation);
        let generation = Generation(i32::try_from(formed_in).unwrap_or(i32::MAX));
        let result = TransactionResult::Fenced {
            slot: [Slot::First, Slot::Second][turn],
            after,
            generation,
        };
        match self.bug {
            // The planted bug takes the id back regardless of the engine's decision.
            Some(Bug::TwinTakesIdBack) => self.fence(slot, turn),
            Some(_) | None => self.slots[slot].discarded[turn] = true,
        }
        self.worker_after(slot, Duration::ZERO, WorkerStep::Answer(result));
    }

    /// First half of reinitialising a producer.
    pub(crate) fn fence(&mut self, slot: usize, turn: usize) {
        let id = self.slots[slot].id(turn);
        let (epoch, aborted) = self.cluster.fence(id);
        self.slots[slot].producers[turn] = epoch;
        self.slots[slot].discarded[turn] = false;
        if let Some(serial) = aborted {
            self.ended(serial, TxnEnd::Aborted);
        }
    }

    /// Second half of reinitialising a producer: the waiting transaction begins once the id's
    /// previous transaction has ended.
    pub(crate) fn renewed(&mut self, slot: usize, turn: usize) {
        if self.holds(slot, MicroStep::Renew, || WorkerStep::Renewed(turn)) {
            return;
        }
        let id = self.slots[slot].id(turn);
        if !self.cluster.transactions.is_settled(id) {
            return self.worker_after(slot, Duration::from_millis(20), WorkerStep::Renewed(turn));
        }
        self.next_stage(slot, TxnStage::Begin);
    }
}
