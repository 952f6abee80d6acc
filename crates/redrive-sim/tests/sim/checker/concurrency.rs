//! Checks that no worker has more calls of a tenant in flight than its part of `tenants.concurrency` (R12).
//!
//! Calls can outlast a reload or a rebalance. So the limit of a worker is the highest that it has
//! had, for all partitions that it has owned.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use redrive_core::config::tenant::{Tenant, TenantLimits};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::Partition;
use redrive_core::worker::event::Delivery;
use redrive_core::worker::invariant::{Breach, Invariant};
use redrive_engine::{Input, Output};

use super::super::cluster::group::Process;
use super::super::exemption::Exemption;
use super::super::slot::Slot;
use super::super::swarm::tenants::tenant_in;
use super::broken;

#[derive(Debug)]
pub(crate) struct TenantCalls {
    partitions: usize,
    workers: BTreeMap<Process, Worker>,
}

#[derive(Debug, Default)]
struct Worker {
    reloaded: Vec<Arc<TenantLimits>>,
    owned: BTreeSet<Partition>,
    /// Those of them that it does not own now.
    dropped: BTreeSet<Partition>,
    in_flight: Vec<(DeliveryId, Tenant)>,
}

impl TenantCalls {
    pub(super) const fn new(partitions: usize) -> Self {
        Self {
            partitions,
            workers: BTreeMap::new(),
        }
    }

    pub(crate) fn on_input(&mut self, process: Process, input: &Input) {
        match input {
            Input::TenantLimits(limits) => self.of(process).reloaded.push(Arc::clone(limits)),
            Input::Assigned(partitions) => {
                let worker = self.of(process);
                worker.owned.extend(partitions);
                worker
                    .dropped
                    .retain(|partition| !partitions.contains(partition));
            }
            Input::Lost(partitions) => self.cancel(process, partitions),
            _ => {}
        }
    }

    pub(crate) fn on_output(&mut self, process: Process, output: &Output) {
        if let Output::Release { partition, .. } | Output::Restart(partition) = output {
            self.cancel(process, &[*partition]);
        }
    }

    pub(super) fn start(&mut self, slot: &Slot, call: &Delivery) -> Result<(), Breach> {
        let machine = slot
            .machine
            .as_ref()
            .filter(|machine| machine.process_policy.tenants.is_some());
        let Some(first) = machine.and_then(|machine| machine.policy().tenants.as_ref()) else {
            return Ok(());
        };
        let partitions = self.partitions;
        let worker = self.of(slot.process());
        // The runtime drops a call that was queued before the loss of its task.
        if worker.dropped.contains(&call.id.partition) {
            return Ok(());
        }
        let tenant = tenant_in(&call.envelope.foreign);
        let part = |limits: &Arc<TenantLimits>| match limits.of(&tenant).concurrency {
            None => usize::MAX,
            Some(calls) if limits.is_partitioned => calls as usize,
            Some(calls) => (calls as usize * worker.owned.len() / partitions).max(1),
        };
        let most = worker
            .reloaded
            .iter()
            .map(part)
            .fold(part(first), usize::max);
        let calls = worker.in_flight.iter().filter(|(_, of)| *of == tenant);
        let calls = calls.count();
        let current = part(worker.reloaded.last().unwrap_or(first));
        if calls >= current && !Exemption::CallsOutlastLimit.covers(calls < most) {
            let detail = format!("{:?} is called beside {most} calls of {tenant:?}", call.id);
            return broken(Invariant::WITHIN_RATE_LIMIT, detail);
        }
        worker.in_flight.push((call.id, tenant));
        Ok(())
    }

    pub(super) fn end(&mut self, process: Process, id: DeliveryId) {
        self.of(process)
            .in_flight
            .retain(|(in_flight, _)| *in_flight != id);
    }

    /// The runtime cancels the calls of the tasks that a worker drops.
    fn cancel(&mut self, process: Process, partitions: &[Partition]) {
        let worker = self.of(process);
        worker.dropped.extend(partitions);
        let calls = &mut worker.in_flight;
        calls.retain(|(id, _)| !partitions.contains(&id.partition));
    }

    fn of(&mut self, process: Process) -> &mut Worker {
        self.workers.entry(process).or_default()
    }
}
