//! The tenants of a plan, and what the simulated runtime does for them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::limits::Rate;
use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::{OrderKey, Policy};
use redrive_core::config::tenant::{TENANT_HEADER, Tenant, TenantLimit, TenantLimits};
use redrive_core::failure::outcome::Cause;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::state::deferred::{
    Chunk, ChunkId, Deferred, DeferredLoad, LoadFrom, RestoredDeferrals, Section,
};
use redrive_core::state::guard::fingerprint;
use redrive_engine::Input;

use crate::cluster::{Topic, TopicPartition};
use crate::lineage;
use crate::out_of_order::CommitOrders;
use crate::plan::Plan;
use crate::planted_bugs::Bug;
use crate::random::{Random, mix};
use crate::world::{WorkerStep, World};

/// The header that names a record's tenant.
const CUSTOMER: &str = "customer";

#[derive(Clone, Debug)]
pub(crate) struct Tenants {
    pub(crate) count: u64,
    /// Percent of the records that do not have the usual tenant of their key.
    strays: u64,
    pub(crate) outage: Option<Outage>,
    /// Processes that start from this time on have no `tenants` table.
    pub(crate) removed_at: Option<Duration>,
}

/// A period in which some tenants fail.
#[derive(Clone, Debug)]
pub(crate) struct Outage {
    /// The tenants with a lower number fail.
    tenants: u64,
    pub(crate) cause: Cause,
    pub(crate) retry_after: Option<Duration>,
    pub(crate) during: Range<Duration>,
}

pub(crate) fn name(number: u64) -> Tenant {
    Tenant::from(format!("t{number}").as_str())
}

pub(crate) fn tenant_in(headers: &[Header]) -> Tenant {
    Tenant::from(lineage::text(headers, CUSTOMER).unwrap_or_default())
}

impl Tenants {
    /// Adds a `tenants` table to the policy, unless its order excludes one.
    pub(super) fn draw(
        plan: &mut Plan,
        policy: &mut Policy,
        is_calm: bool,
        random: &mut Random,
    ) -> Option<Self> {
        if policy.order.key == OrderKey::Partition {
            return None;
        }
        plan.out_of_order.as_mut()?.orders = CommitOrders::All(CommitOrder::Key);
        let (count, end) = (*random.pick(&[2, 5, 5, 40]), plan.faults_end);
        plan.keys = plan.keys.max(count);
        policy.tenants = Some(draw_limits(random));
        policy.deferral = super::lowered_thresholds(random);
        let from = random.time(Duration::ZERO, end / 2);
        let (cause, retry_after) = match random.below(6) {
            // A batch times out as a whole, which its other records cannot foresee.
            0 | 1 if !(is_calm && policy.batch.is_some()) => (Cause::TimedOut, None),
            2 => (Cause::status(429), Some(random.millis(1_000, 60_000))),
            3 => (Cause::status(500), None),
            _ => (Cause::status(503), None),
        };
        let outage = Outage {
            tenants: *random.pick(&[1, 1, count * 3 / 4]),
            cause,
            retry_after,
            during: from..random.time(from, end),
        };
        Some(Self {
            count,
            strays: *random.pick(&[0, 0, 10]),
            outage: random.chance(60).then_some(outage),
            removed_at: (!is_calm && random.chance(15)).then(|| random.time(end / 2, end)),
        })
    }

    /// Gives a source record its tenant. Most tombstones have none.
    pub(crate) fn assign(&self, record: &mut Record, random: &mut Random) {
        let mut number = mix(fingerprint(record.key.as_deref())) % self.count;
        if random.chance(self.strays) {
            number = random.below(self.count);
        }
        if record.value.is_some() || self.strays == 0 {
            record.headers.push(Header {
                name: HeaderName::from_static(CUSTOMER),
                value: Some(Bytes::from(name(number).to_string())),
            });
        }
    }

    /// The outage that includes a tenant.
    pub(crate) fn outage_of(&self, tenant: &Tenant) -> Option<&Outage> {
        let number: u64 = tenant.as_str().strip_prefix('t')?.parse().ok()?;
        self.outage.as_ref().filter(|it| number < it.tenants)
    }
}

pub(super) fn draw_limits(random: &mut Random) -> Arc<TenantLimits> {
    let mut limit = |percent, weights: &[u32]| TenantLimit {
        rate: random.chance(percent).then(|| Rate {
            count: *random.pick(&[1, 2, 20]),
            per: Duration::from_secs(1),
        }),
        weight: *random.pick(weights),
        concurrency: None,
    };
    let mut default = limit(25, &[1]);
    let mut overrides = [0, 1].map(|number| (name(number), limit(40, &[1, 1, 4])));
    overrides[1].1.concurrency = Some(overrides[1].1.weight / 2).filter(|it| *it > 0);
    // Taken from a copy of the stream, so that the other draws stay as they are.
    default.concurrency = *random
        .clone()
        .pick(&[None, None, None, None, Some(1), Some(3)]);
    Arc::new(TenantLimits {
        default,
        overrides: overrides
            .into_iter()
            .filter(|_| random.chance(50))
            .collect(),
        is_partitioned: random.chance(20),
        are_names_masked: random.chance(20),
    })
}

/// Adds the tenant to fetched records, as the codec does.
pub(crate) fn add_headers(input: &mut Input, bug: Option<Bug>) {
    let records = match input {
        Input::Fetched { lane, records, .. } if *lane != Lane::Control => records,
        Input::DeferredLoaded(load) => &mut load.records,
        Input::Shutdown(reads) => return reads.iter_mut().for_each(|it| add_headers(it, bug)),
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
        let (mut bytes, most) = (0, if is_disturbed { 3 } else { usize::MAX });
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
