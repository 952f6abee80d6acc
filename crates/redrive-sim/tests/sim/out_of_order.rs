//! Seeds that commit out of order: their slow calls, and the state at rest.

use bytes::Bytes;
use redrive_core::record::position::Lane;
use redrive_core::worker::invariant::{Breach, Invariant};
use redrive_core::worker::status::MemoryUse;

use super::checker::broken;
use super::cluster::group::Phase;
use super::lineage::RecordOrigin;
use super::source::temper;
use super::world::World;

pub(crate) use redrive_sim::out_of_order::{CommitOrders, FIRST_SEED, OutOfOrder, SlowCalls};

pub(crate) const HOT_KEY: Bytes = Bytes::from_static(b"key-0");

pub(crate) fn is_slow(
    plan: &OutOfOrder,
    seed: u64,
    source: RecordOrigin,
    key: Option<&Bytes>,
) -> bool {
    match plan.slow_calls {
        SlowCalls::Percent(percent) => temper(seed, source, 5) % 100 < percent,
        SlowCalls::OfHotKey => key == Some(&HOT_KEY),
    }
}

impl World {
    /// Whether every task is open on its owner, and no worker is about to stop or to rebalance.
    pub(crate) fn is_stable(&self) -> bool {
        let is_open = |partition| {
            self.cluster.group.owner(partition).is_some_and(|owner| {
                let worker = &self.slots[owner.slot];
                worker.process() == owner && worker.readers.contains_key(&(partition, Lane::Source))
            })
        };
        let is_steady = |worker: &super::slot::Slot| {
            let member = worker.membership.map(|membership| membership.member);
            member.is_some_and(|member| self.cluster.group.knows(member))
                && !worker.draining
                && !worker.awaits_news
                && worker.revoking.is_empty()
                && worker.job.is_none()
                && worker.inbox.is_empty()
                && worker.paused_until <= self.now
        };
        self.cluster.group.phase() == Phase::Stable
            && self.slots.iter().all(is_steady)
            && (0..self.plan.partitions).all(is_open)
    }

    /// Checks that a worker with nothing to do has released all the memory of its records.
    pub(crate) fn check_memory_released(&self, slot: usize) -> Result<(), Breach> {
        let machine = self.slots[slot].machine.as_ref();
        // Keys can stay stopped, or end in dead letters.
        let of_records = |used| MemoryUse { keys: 0, ..used };
        match machine.map(|machine| of_records(machine.memory_use())) {
            Some(used) if used != Default::default() => broken(
                Invariant::EVERY_RECORD_ACCOUNTED_FOR,
                format!("w{slot} is idle with {used:?}"),
            ),
            Some(_) | None => Ok(()),
        }
    }
}
