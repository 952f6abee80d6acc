//! Events that stop all workers and change the cluster. Each splits a run into two phases.

use std::time::Duration;

use redrive_core::config::sources::Placement;
use redrive_core::state::repartition::Partitioner;

use crate::plan::Plan;
use crate::random::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The cluster is lost at this time, and the workers continue on its mirror.
    Failover(Duration),
    /// The drained pipeline's topics get this many more partitions.
    Growth(i32),
    /// The drained pipeline's state topic is recreated. The group keeps its offsets.
    StateLoss,
}

#[derive(Clone, Debug)]
pub struct Interruption {
    pub event: Event,
    /// The plan of the first phase.
    pub plan: Plan,
    downtime: Duration,
}

impl Interruption {
    /// Uses its own random stream, so the rest of the plan does not change.
    pub fn draw(plan: &Plan) -> Option<Self> {
        let random = &mut Random::new(plan.seed ^ 0xfa11_07e2);
        let order = &plan.policy.order;
        // A guard that has forgotten a key rightly accepts its old versions.
        let forgets_versions = plan.forgets() && !order.uses_offsets();
        if plan.is_calm() || forgets_versions || !random.chance(40) {
            return None;
        }
        let keeps_state = order.keeps_state() || plan.policy.consumer.is_some();
        let placement = plan.placement();
        let mut plan = plan.clone();
        let swarm = plan.swarm.as_mut()?;
        let event = match random.below(5) {
            0 if keeps_state => Event::StateLoss,
            // Only a hash of the key says where it moves.
            1 if keeps_state && placement != Some(Placement::SourcePartition) => {
                swarm.partitioner = Some(Partitioner::Java);
                Event::Growth(random.between(1, 2) as i32)
            }
            _ => Event::Failover(random.time(plan.faults_end / 4, plan.faults_end)),
        };
        Some(Self {
            event,
            plan,
            downtime: Duration::from_secs(*random.pick(&[30, 600])),
        })
    }

    /// A failover at this time.
    pub fn failover(plan: Plan, at: Duration) -> Self {
        Self {
            event: Event::Failover(at),
            plan,
            downtime: Duration::from_secs(30),
        }
    }

    /// The plan of the second phase: the same faults and actions again, with new records.
    pub fn next_plan(&self, stopped_at: Duration) -> Plan {
        let mut plan = self.plan.clone();
        let start = stopped_at + self.downtime;
        if let Event::Growth(added) = self.event {
            plan.partitions += added;
        }
        plan.update = None;
        plan.has_history = false;
        plan.faults_end += start;
        plan.faults.iter_mut().for_each(|(at, _)| *at += start);
        plan.requests.iter_mut().for_each(|(at, ..)| *at += start);
        let calls = plan.out_of_order.as_mut().expect("a feature of every seed");
        calls.first_arrival = start;
        let swarm = plan.swarm.as_mut().expect("a swarm seed");
        swarm.starts_at = start;
        swarm.actions.iter_mut().for_each(|(at, _)| *at += start);
        if let Some(outage) = swarm
            .tenants
            .as_mut()
            .and_then(|tenants| tenants.outage.as_mut())
        {
            outage.during = outage.during.start + start..outage.during.end + start;
        }
        plan
    }
}

impl Plan {
    /// Zero unless this is the second phase of a run.
    pub fn starts_at(&self) -> Duration {
        self.swarm
            .as_ref()
            .map_or(Duration::ZERO, |swarm| swarm.starts_at)
    }

    pub fn partitioner(&self) -> Option<Partitioner> {
        self.swarm.as_ref()?.partitioner
    }

    /// `None` if the producer may choose any partition.
    pub fn partition_of(&self, key: Option<&[u8]>) -> Option<i32> {
        let count = (self.partitions as u32).try_into().ok()?;
        Some(self.partitioner()?.place(key?, count)?.0)
    }
}
