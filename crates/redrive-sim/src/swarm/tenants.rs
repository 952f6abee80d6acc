//! The tenants of a plan.

use crate::out_of_order::CommitOrders;
use crate::plan::Plan;
use crate::random::{Random, mix};
use bytes::Bytes;
use redrive_core::config::limits::Rate;
use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::{OrderKey, Policy};
use redrive_core::config::tenant::{Tenant, TenantLimit, TenantLimits};
use redrive_core::failure::outcome::Cause;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::state::guard::fingerprint;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The header that names a record's tenant.
pub const CUSTOMER: &str = "customer";

#[derive(Clone, Debug)]
pub struct Tenants {
    pub count: u64,
    /// Percent of the records that do not have the usual tenant of their key.
    pub strays: u64,
    pub outage: Option<Outage>,
    /// Processes that start from this time on have no `tenants` table.
    pub removed_at: Option<Duration>,
}

/// A period in which some tenants fail.
#[derive(Clone, Debug)]
pub struct Outage {
    /// The tenants with a lower number fail.
    tenants: u64,
    pub cause: Cause,
    pub retry_after: Option<Duration>,
    pub during: Range<Duration>,
}

pub fn name(number: u64) -> Tenant {
    Tenant::from(format!("t{number}").as_str())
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
        let count = *random.pick(&[2, 5, 5, 40]);
        let end = plan.faults_end;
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
    pub fn assign(&self, record: &mut Record, random: &mut Random) {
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
    pub fn outage_of(&self, tenant: &Tenant) -> Option<&Outage> {
        let number: u64 = tenant.as_str().strip_prefix('t')?.parse().ok()?;
        self.outage
            .as_ref()
            .filter(|outage| number < outage.tenants)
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
    overrides[1].1.concurrency = Some(overrides[1].1.weight / 2).filter(|limit| *limit > 0);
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
