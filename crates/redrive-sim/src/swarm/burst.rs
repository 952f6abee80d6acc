//! The calm plans with `sources` that run again beside a burst, which must delay no other record.

use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::limits::Rate;

use crate::plan::Plan;
use crate::random::Random;

/// The copier's lead in such a plan, and the least in any calm plan.
pub const LEAD_RECORDS: u64 = 120;
const QUEUED: usize = 20;

/// Many records that one source topic gets at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Burst {
    /// They have one key, in a topic that has other keys too.
    HotKey,
    /// They exceed the rate limit, in a topic of their own.
    Import,
    /// Their first calls hang, in a topic of their own.
    Hanging,
}

impl Burst {
    /// Enough to keep the handler busy for more than 5 s.
    pub const fn records(self) -> usize {
        match self {
            Self::HotKey => 280,
            Self::Import => 200,
            Self::Hanging => 60,
        }
    }
}

impl Plan {
    /// This plan with room for a few records beside a burst, and that burst. The records arrive
    /// together. Uses its own random stream.
    pub fn beside_burst(&self) -> Option<(Self, Burst)> {
        if !self.is_calm() || self.policy.sources.is_none() || self.policy.consumer.is_some() {
            return None;
        }
        let mut random = Random::new(self.seed ^ 0xb0_2575);
        let burst = *random.pick(&[Burst::HotKey, Burst::Import, Burst::Hanging]);
        let mut plan = self.clone();
        let mut policy = Arc::unwrap_or_clone(plan.policy.clone());
        super::leave_capacity(&mut plan, &mut policy, &mut random);
        policy.adaptive_window = false;
        policy.flow.window = 16;
        policy.concurrency = Some(12);
        if let Some(jobs) = &mut policy.jobs {
            jobs.max_open = 1_000;
            // Polls are on time only with twice the concurrency, as `docs/reference/sources.md` says.
            policy.flow.window = 24;
        }
        if burst == Burst::Import {
            policy.limits.rate = Some(Rate {
                count: 20,
                per: Duration::from_secs(1),
            });
        }
        let swarm = plan.swarm.as_mut()?;
        swarm.actions.clear();
        // With tenants, topics do not take turns.
        if burst != Burst::HotKey {
            policy.tenants = None;
        }
        if let Some(tenants) = &mut swarm.tenants {
            tenants.outage = None;
        }
        if let Some(limits) = &mut policy.tenants {
            Arc::make_mut(limits).overrides.clear();
        }
        plan.records = 3;
        let calls = plan.out_of_order.as_mut()?;
        calls.limits.queued = QUEUED;
        calls.first_arrival = plan.faults_end - Duration::from_secs(1);
        plan.policy = Arc::new(policy);
        Some((plan, burst))
    }

    pub fn burst(&self) -> Option<Burst> {
        self.swarm.as_ref()?.burst
    }
}
