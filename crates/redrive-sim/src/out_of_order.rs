//! Plans that commit out of order: their workload and the workers' options.

use super::failure_policy;
use super::plan::Shutdown;
use super::plan::{Fault, Plan, WorkerFault};
use super::random::{Random, mix};
use redrive_core::config::options::{CommitOrder, OutOfOrderLimits};
use redrive_core::config::policy::Policy;
use redrive_core::record::position::WriterId;
use redrive_core::worker::event::Target;
use std::time::Duration;

/// The first seed that commits out of order. Seeds at the same distance from the first seed with
/// operators or with a failure policy do so too.
pub const FIRST_SEED: u64 = 250_000_001;

/// The part of a plan that only these seeds have.
#[derive(Clone, Debug)]
pub struct OutOfOrder {
    pub orders: CommitOrders,
    pub limits: OutOfOrderLimits,
    pub memory_bytes: Option<usize>,
    /// Percent of the source records that have the hot key.
    pub hot: u64,
    pub slow_calls: SlowCalls,
    /// The longest slow call.
    pub tail: Duration,
    /// Source records arrive together, at multiples of this period.
    pub burst_period: Duration,
    /// No source record arrives before this time.
    pub first_arrival: Duration,
    /// How long a poison pill runs at most before it crashes the process.
    pub crash_delay: Duration,
    /// No record has a bad header name or is rejected, and transaction markers are never slow.
    pub undisturbed: bool,
    /// Whether the workers are idle for a while before they shut down.
    pub idles: bool,
    /// How soon a source record must be committed, unless it has the hot key.
    pub max_delay: Option<Duration>,
}

/// The commit order of each process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitOrders {
    All(CommitOrder),
    /// Every process draws its own.
    Mixed,
    /// Processes that start from this time on have the second order.
    Switched(CommitOrder, Duration, CommitOrder),
}

/// Which records have slow calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlowCalls {
    Percent(u64),
    OfHotKey,
}

/// Makes the plan commit out of order if it has that feature. Uses its own random stream.
pub fn add(mut plan: Plan) -> Plan {
    if !plan.features.out_of_order {
        return plan;
    }
    let mut random = Random::new(plan.seed ^ 0x0007_0f0d);
    let seconds = Duration::from_secs;
    let end = plan.faults_end;
    let switch = random.time(Duration::ZERO, end);
    let orders = match random.below(10) {
        0 | 1 => CommitOrders::Mixed,
        2 => CommitOrders::Switched(CommitOrder::Key, switch, CommitOrder::Partition),
        3 => CommitOrders::Switched(CommitOrder::Partition, switch, CommitOrder::Key),
        _ => CommitOrders::All(CommitOrder::Key),
    };
    if let CommitOrders::Switched(..) = orders {
        for slot in 0..plan.workers {
            let restart = Duration::from_millis(500);
            let fault = if random.chance(50) {
                Fault::Drain { slot, restart }
            } else {
                let strike = WorkerFault::Crash(restart);
                Fault::Now { slot, strike }
            };
            plan.faults.push((switch, fault));
        }
    }
    add_storage_faults(&mut plan, &mut random);
    plan.keys = *random.pick(&[3, 8, 40]);
    plan.out_of_order = Some(OutOfOrder {
        orders,
        limits: OutOfOrderLimits {
            metadata_bytes: *random.pick(&[0, 2, 4, 6, 1_024]),
            queued: *random.pick(&[0, 3, 20_000, 20_000]),
        },
        memory_bytes: *random.pick(&[None, None, None, Some(1), Some(8_000), Some(40_000)]),
        hot: *random.pick(&[0, 40, 70]),
        slow_calls: SlowCalls::Percent(*random.pick(&[3, 8, 20])),
        // The longest outlasts the interval of checkpoints.
        tail: seconds(*random.pick(&[3, 10, 30, 90])),
        burst_period: seconds(*random.pick(&[1, 7, 20, 60])),
        first_arrival: Duration::ZERO,
        crash_delay: seconds(*random.pick(&[0, 1, 8])),
        undisturbed: false,
        idles: random.chance(50),
        max_delay: None,
    });
    plan
}

fn add_storage_faults(plan: &mut Plan, random: &mut Random) {
    let kind = random.below(4);
    for _ in 0..random.between(2, 4) {
        let fault = match kind {
            0 => Fault::OffsetsExpire(*random.pick(&[Shutdown::Graceful, Shutdown::Killed])),
            1 => Fault::Retention,
            2 => Fault::Unwritable {
                target: Target::State,
                lasts: random.millis(50, 10_000),
            },
            _ => return,
        };
        let at = random.time(Duration::ZERO, plan.faults_end);
        plan.faults.push((at, fault));
    }
}

impl OutOfOrder {
    /// When a source record arrives that is drawn for this time.
    pub fn arrival(&self, at: Duration) -> Duration {
        let bursts = at.as_micros() / self.burst_period.as_micros();
        (self.burst_period * bursts as u32).max(self.first_arrival)
    }
}

impl Plan {
    pub fn is_undisturbed(&self) -> bool {
        self.out_of_order
            .as_ref()
            .is_some_and(|plan| plan.undisturbed)
    }

    /// [`Self::policy_at`] with the settings in which processes may differ.
    pub fn process_policy(&self, now: Duration, writer: WriterId) -> Policy {
        let mut policy = Policy::clone(&self.policy_at(now));
        if self.swarm.is_none() {
            failure_policy::derive_settings(&mut policy);
            policy.batch = self
                .features
                .batches
                .then(|| super::batches::limits(self.seed));
        }
        if self
            .tenants()
            .is_some_and(|tenants| tenants.removed_at.is_some_and(|at| at <= now))
        {
            policy.tenants = None;
        }
        if let Some(name) = self.new_name_at(now) {
            super::swarm::rename::rename(&mut policy, name);
        }
        if let Some(plan) = &self.out_of_order {
            policy.commit_order = match plan.orders {
                CommitOrders::All(order) => order,
                CommitOrders::Mixed if mix(writer.0).is_multiple_of(3) => CommitOrder::Partition,
                CommitOrders::Mixed => CommitOrder::Key,
                CommitOrders::Switched(before, at, _) if now < at => before,
                CommitOrders::Switched(_, _, after) => after,
            };
            policy.out_of_order = plan.limits;
            policy.memory_bytes = plan.memory_bytes;
        }
        policy
    }
}
