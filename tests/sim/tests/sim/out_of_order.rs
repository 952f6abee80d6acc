//! Seeds that commit out of order: their workload, the workers' options, and the state at rest.

use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::options::{CommitOrder, OutOfOrderLimits};
use redrive_core::config::policy::Policy;
use redrive_core::record::position::{Lane, WriterId};
use redrive_core::released::policy::{Options, split};
use redrive_core::worker::event::Target;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::checker::broken;
use super::cluster::group::Phase;
use super::failure_policy;
use super::lineage::RecordOrigin;
use super::offset_expiry::Shutdown;
use super::plan::{Fault, Plan, WorkerFault};
use super::random::{Random, mix};
use super::source::temper;
use super::world::World;

/// The first seed that commits out of order. Seeds at the same distance from the first seed with
/// operators or with a failure policy do so too.
pub(crate) const FIRST_SEED: u64 = 250_000_001;

pub(crate) const HOT_KEY: Bytes = Bytes::from_static(b"key-0");

/// The part of a plan that only these seeds have.
#[derive(Clone, Debug)]
pub(crate) struct OutOfOrder {
    pub(crate) orders: CommitOrders,
    pub(crate) limits: OutOfOrderLimits,
    pub(crate) memory_bytes: Option<usize>,
    /// Percent of the source records that have [`HOT_KEY`].
    pub(crate) hot: u64,
    pub(crate) slow_calls: SlowCalls,
    /// The longest slow call.
    pub(crate) tail: Duration,
    /// Source records arrive together, at multiples of this period.
    pub(crate) burst_period: Duration,
    /// No source record arrives before this time.
    pub(crate) first_arrival: Duration,
    /// How long a poison pill runs at most before it crashes the process.
    pub(crate) crash_delay: Duration,
    /// No record has a bad header name or is rejected, and transaction markers are never slow.
    pub(crate) undisturbed: bool,
    /// Whether the workers are idle for a while before they shut down.
    pub(crate) idles: bool,
    /// How soon a source record must be committed, unless it has the hot key.
    pub(crate) max_delay: Option<Duration>,
}

/// The commit order of each process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitOrders {
    All(CommitOrder),
    /// Every process draws its own.
    Mixed,
    /// Processes that start from this time on have the second order.
    Switched(CommitOrder, Duration, CommitOrder),
}

/// Which records have slow calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlowCalls {
    Percent(u64),
    OfHotKey,
}

/// Makes the plan commit out of order if it has that feature. Uses its own random stream.
pub(crate) fn add(mut plan: Plan) -> Plan {
    if !plan.features.out_of_order {
        return plan;
    }
    let mut random = Random::new(plan.seed ^ 0x0007_0f0d);
    let (seconds, end) = (Duration::from_secs, plan.faults_end);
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
    pub(crate) fn arrival(&self, at: Duration) -> Duration {
        let bursts = at.as_micros() / self.burst_period.as_micros();
        (self.burst_period * bursts as u32).max(self.first_arrival)
    }

    pub(crate) fn is_slow(&self, seed: u64, source: RecordOrigin, key: Option<&Bytes>) -> bool {
        match self.slow_calls {
            SlowCalls::Percent(percent) => temper(seed, source, 5) % 100 < percent,
            SlowCalls::OfHotKey => key == Some(&HOT_KEY),
        }
    }
}

impl Plan {
    pub(crate) fn is_undisturbed(&self) -> bool {
        self.out_of_order
            .as_ref()
            .is_some_and(|plan| plan.undisturbed)
    }

    /// The engine options of a process that starts now.
    pub(crate) fn options_at(&self, now: Duration, writer: WriterId) -> Options {
        let mut options = match self.swarm {
            Some(_) => split(Policy::clone(&self.policy)).1,
            None => failure_policy::options(&self.policy).with_batch(
                self.features
                    .batches
                    .then(|| super::batches::limits(self.seed)),
            ),
        };
        if self
            .tenants()
            .is_some_and(|it| it.removed_at.is_some_and(|at| at <= now))
        {
            options.tenants = None;
        }
        if let Some(plan) = &self.out_of_order {
            options.commit_order = match plan.orders {
                CommitOrders::All(order) => order,
                CommitOrders::Mixed if mix(writer.0).is_multiple_of(3) => CommitOrder::Partition,
                CommitOrders::Mixed => CommitOrder::Key,
                CommitOrders::Switched(before, at, _) if now < at => before,
                CommitOrders::Switched(_, _, after) => after,
            };
            options.out_of_order = plan.limits;
            options.memory_bytes = plan.memory_bytes;
        }
        options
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
        match machine.map(|machine| machine.memory_use()) {
            Some(used) if used != Default::default() => broken(
                Invariant::EVERY_RECORD_ACCOUNTED_FOR,
                format!("w{slot} is idle with {used:?}"),
            ),
            Some(_) | None => Ok(()),
        }
    }
}
