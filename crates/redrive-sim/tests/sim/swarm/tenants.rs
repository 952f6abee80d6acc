//! What the simulated runtime does for tenants.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::tenant::{TENANT_HEADER, Tenant};
use redrive_core::record::Header;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::deferred::{
    Chunk, ChunkId, Deferred, DeferredLoad, LoadFrom, RestoredDeferrals, Section,
};
use redrive_engine::Input;
use redrive_sim::swarm::tenants::CUSTOMER;

use crate::cluster::{Topic, TopicPartition};
use crate::lineage;
use crate::planted_bugs::Bug;
use crate::world::{WorkerStep, World};

pub(crate) use redrive_sim::swarm::tenants::name;

pub(crate) fn tenant_in(headers: &[Header]) -> Tenant {
    Tenant::from(lineage::text(headers, CUSTOMER).unwrap_or_default())
}

/// Adds the tenant to fetched records, as the codec does.
pub(crate) fn add_headers(input: &mut Input, bug: Option<Bug>) {
    let records = match input {
        Input::Fetched { lane, records, .. } if *lane != Lane::Control => records,
        Input::DeferredLoaded(load) => &mut load.records,
        Input::Shutdown(reads) => {
            return reads.iter_mut().for_each(|input| add_headers(input, bug));
        }
        _ => return,
    };
    for record in records {
        let tenant = match bug {
            Some(Bug::TenantsMerged) => name(0),
            _ => tenant_in(&record.headers),
        };
        record.headers.push(Header {
            name: TENANT_HEADER,
            value: Some(Bytes::from(tenant.to_string())),
        });
    }
}

/// Applies a planted bug to what a task's new owner restores.
pub(crate) fn corrupt_restore(bug: Bug, found: &mut RestoredDeferrals) {
    if bug == Bug::TenantPauseForgotten {
        found.paused.clear();
    }
    if bug == Bug::DeferredKeysForgotten {
        let mut chunks: BTreeMap<ChunkId, Chunk> = BTreeMap::new();
        for record in found.records.iter_all() {
            let chunk = chunks.entry(ChunkId::of(record.offset)).or_default();
            chunk.insert(Deferred {
                key: None,
                ..record
            });
        }

        for (id, chunk) in chunks {
            found.records.set(id, chunk);
        }
    }
}

impl World {
    /// Reads deferred records from the source or the state topic. Unless the run is calm, that may be slow or partial.
    pub(crate) fn load_deferred(&mut self, slot: usize, mut load: Box<DeferredLoad>) {
        let topic = match load.from {
            LoadFrom::Source => Topic::Source,
            LoadFrom::State => Topic::State,
        };
        let place = TopicPartition {
            topic,
            partition: load.partition.0,
        };
        let holding = (self.slots[slot].process(), load.partition.0, load.epoch);
        let is_disturbed = !self.plan.is_calm() && self.random.chance(10);
        let mut bytes = 0;
        let most = if is_disturbed { 3 } else { usize::MAX };
        if load.offsets.is_empty() && self.bug != Some(Bug::DeferredLossUnreported) {
            load.log_start = Some(Offset(self.cluster.log(place).start()));
        }
        for offset in std::mem::take(&mut load.offsets) {
            let log = self.cluster.log(place);
            let record = log.at(offset.0).expect("a deferred record").record.clone();
            if bytes > load.max_bytes || load.records.len() >= most {
                load.offsets.push(offset);
            } else if topic == Topic::State {
                bytes += DeferredLoad::weight(&record);
                load.add(record);
                let position = load.records.last().expect("a stored record").offset;
                self.checker.deferred_loaded(holding, position.0);
            } else if offset.0 < log.start() && self.bug != Some(Bug::DeferredLossUnreported) {
                load.log_start = Some(Offset(log.start()));
            } else if offset.0 < log.start()
                || log.is_compacted(offset.0)
                || self.bug == Some(Bug::DeferredSkipped) && offset.0 % 7 == 0
            {
                load.compacted.push(offset);
            } else if self.bug == Some(Bug::DeferredCompacted) {
                self.cluster.compact(place, offset.0);
                load.compacted.push(offset);
            } else {
                self.checker.deferred_loaded(holding, offset.0);
                bytes += DeferredLoad::weight(&record);
                load.records.push(record);
            }
        }
        load.filtered = self.plan.filtered(Lane::Source, &load.records);
        load.filtered
            .retain(|position| Section::of(*position) == Section::Source);
        let wait = self.latency() + Duration::from_secs(is_disturbed.into());
        let event = Input::DeferredLoaded(load);
        self.worker_after(slot, wait, WorkerStep::Deliver(Box::new(event)));
    }
}
