//! A source that gains partitions under load.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::policy::OrderPolicy;
use redrive_core::state::guard::fingerprint;
use redrive_core::state::repartition::Partitioner;

use super::change::Change;
use crate::plan::Plan;
use crate::random::Random;

/// The source grows to the plan's partition count.
#[derive(Clone, Debug)]
pub struct Growth {
    pub at: Duration,
    pub from: i32,
    /// When each producer learns the new count.
    pub switches: Vec<Duration>,
    /// Whether several producers write one key, which then returns to its old partition.
    pub shares_keys: bool,
    /// When a worker first leads the growth.
    pub led_from: Duration,
    /// It may end before the last producer has switched.
    pub settle: Duration,
    pub leader_deaths: u64,
    pub operator: Operator,
    /// How long after the first round the cluster is lost.
    pub failover: Option<Duration>,
}

/// When dead letters are replayed, and stopped keys released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// Also during the rounds.
    Prompt,
    /// Once the faults are over.
    Late,
    /// Once the healthy keys must have finished. Until then, some retries are not due either.
    Absent,
}

impl Growth {
    pub(super) fn draw(plan: &Plan, at: Duration, random: &mut Random) -> Self {
        let producers = random.between(1, 3);
        let (most, patience) = if plan.seed.is_multiple_of(2) {
            let most = *random.pick(&[0, 2_000, 30_000, 30_000]);
            (most, *random.pick(&[1_000, 40_000]))
        } else {
            (*random.pick(&[0, 2_000, 30_000]), 40_000)
        };
        // A generator of its own leaves the seed's other draws as they are.
        let own = &mut Random::new(plan.seed ^ 0x62_0e7);
        let operator = if plan.is_calm() && own.chance(70) {
            Operator::Absent
        } else {
            *own.pick(&[Operator::Prompt, Operator::Prompt, Operator::Late])
        };
        // A simulated failover keeps no cases, which stopped keys need.
        let may_fail_over = !plan.is_calm() && !plan.policy.order.is_strict();
        Self {
            at,
            from: random.between(2, plan.partitions as u64 - 1) as i32,
            switches: (0..producers)
                .map(|_| at + random.millis(0, most))
                .collect(),
            // Such a key takes a round for each change of its partition.
            shares_keys: random.chance(20) && operator != Operator::Absent,
            led_from: at + random.millis(0, patience),
            settle: random.millis(0, patience / 4),
            leader_deaths: *own.pick(&[0, 1, 3]),
            operator,
            failover: (may_fail_over && own.chance(25)).then(|| own.millis(0, 40_000)),
        }
    }

    /// The longest time for which a producer keeps the old count.
    pub fn metadata_age(&self) -> Duration {
        let last = self.switches.iter().max();
        last.map_or(Duration::ZERO, |last| *last - self.at)
    }
}

impl Plan {
    pub fn growth(&self) -> Option<&Growth> {
        match self.change() {
            Some(Change::Growth(growth)) => Some(growth),
            _ => None,
        }
    }

    /// Where the producers put a key. `None` if they choose at random.
    pub fn place(&self, key: &[u8], partitions: NonZeroU32) -> Option<i32> {
        match self.partitioner()? {
            Partitioner::Custom => {
                Some((fingerprint(Some(key)) / 7 % u64::from(partitions.get())) as i32)
            }
            known => Some(known.place(key, partitions)?.0),
        }
    }

    /// Gives a plan with a growth any partitioner, and the capacity that its checks assume.
    pub(super) fn adapted_to_growth(mut self) -> Self {
        let Some(operator) = self.growth().map(|growth| growth.operator) else {
            return self;
        };
        let swarm = self.swarm.as_mut().expect("a swarm seed");
        let all = Partitioner::KNOWN.into_iter().chain([Partitioner::Custom]);
        swarm.partitioner = Some(*Random::new(self.seed ^ 0x9a27).pick(&Vec::from_iter(all)));
        if operator == Operator::Absent {
            swarm.tenants = None;
            let policy = Arc::make_mut(&mut self.policy);
            policy.tenants = None;
            policy.limits.rate = None;
            policy.limits.flood = None;
            policy.order.held = OrderPolicy::default().held;
            let calls = self.out_of_order.as_mut().expect("a feature of every seed");
            calls.memory_bytes = None;
        }
        self
    }
}
