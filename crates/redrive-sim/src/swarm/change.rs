//! Changes to a running deployment: more source partitions, an order that is turned off or on, or a
//! broker that tears commits.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::options::{CommitOrder, OutOfOrderLimits};
use redrive_core::config::policy::{OrderKey, OrderMode, OrderPolicy, Policy};
use redrive_core::state::repartition::Partitioner;

use super::actions::Action;
use super::growth::Growth;
use super::reset::Reset;
use crate::out_of_order::{CommitOrders, SlowCalls};
use crate::plan::{Fault, Plan, Shutdown};
use crate::random::Random;

#[derive(Clone, Debug)]
pub enum Change {
    Growth(Growth),
    /// The processes that start during `off` have the policy `unordered`. All are restarted one at a time
    /// at both ends of it.
    Order {
        off: Range<Duration>,
        unordered: Arc<Policy>,
        /// Whether those are of 0.5.0, which refuses held records and leaves blockers as they are.
        is_released: bool,
    },
    /// This many percent of the commits get no result, and commit only in some partitions.
    Tears {
        percent: u64,
    },
    /// The plan's only action is a [`Reset`], which spares no record.
    Reset,
}

impl Plan {
    /// The same plan with a change, for some swarm seeds. It keeps the faults of workers, of the group
    /// and of the handler. Uses its own random stream.
    pub fn with_change(&self) -> Option<Self> {
        let random = &mut Random::new(self.seed ^ 0xc4_a26e);
        let order = &self.policy.order;
        // A guard that has forgotten a key rightly accepts its old versions.
        let has_keys = order.keeps_state() && order.key == OrderKey::Record && !self.forgets();
        if self.swarm.is_none() || !has_keys || !random.chance(50) {
            return None;
        }
        let mut plan = self.judged_by_rows();
        let at = random.time(plan.faults_end / 5, plan.faults_end * 3 / 4);
        let can_turn_on = !order.mode.is_contiguous();
        let change = if can_turn_on && random.chance(35) {
            plan.turn_on_order(at, random)
        } else {
            plan.partitions = random.between(3, 5) as i32;
            Change::Growth(Growth::draw(&plan, at, random))
        };
        Some(plan.changed(change, random)?.adapted_to_growth())
    }

    /// The same plan with torn commits, for some swarm seeds. Uses its own random stream.
    pub fn with_tears(&self) -> Option<Self> {
        let random = &mut Random::new(self.seed ^ 0x7ea2);
        if self.policy.order.key != OrderKey::Record || self.forgets() || !random.chance(50) {
            return None;
        }
        let percent = *random.pick(&[3, 10, 30]);
        self.judged_by_rows()
            .changed(Change::Tears { percent }, random)
    }

    /// The same plan with a reset under load, for some swarm seeds. Uses its own random stream.
    pub fn with_reset(&self) -> Option<Self> {
        let random = &mut Random::new(self.seed ^ 0x2e_5e7);
        let has_rows = self.policy.order.key == OrderKey::Record && !self.forgets();
        // With `verify`, a repeat of an applied record writes no row.
        if !has_rows || self.policy.verifies() || !random.chance(40) {
            return None;
        }
        let at = random.time(self.faults_end / 4, self.faults_end);
        let mut reset = Reset::draw(random);
        let mut plan = self.judged_by_rows().changed(Change::Reset, random)?;
        if !plan.is_calm() && random.chance(40) {
            // Only a kill leaves finished offsets behind, since a shutdown waits for the calls.
            reset.shutdown = Shutdown::Killed;
            plan.finish_out_of_order();
        }
        plan.swarm
            .as_mut()?
            .actions
            .push((at, Action::Reset(reset)));
        Some(plan)
    }

    /// Makes records finish behind slow calls for much of the run.
    fn finish_out_of_order(&mut self) {
        let calls = self.out_of_order.as_mut().expect("a feature of every seed");
        calls.orders = CommitOrders::All(CommitOrder::Key);
        calls.limits = OutOfOrderLimits::default();
        calls.slow_calls = SlowCalls::Percent(20);
        calls.tail = Duration::from_secs(30);
    }

    /// Leaves out what only the checker could follow.
    fn judged_by_rows(&self) -> Self {
        let mut plan = self.clone();
        plan.update = None;
        plan.has_history = false;
        plan.external_records = 0;
        plan.requests.clear();
        plan.features.operators = false;
        plan.faults.retain(|(_, fault)| {
            !matches!(
                fault,
                Fault::OffsetsExpire(_) | Fault::Retention | Fault::Refuse { .. }
            )
        });
        let policy = Arc::make_mut(&mut plan.policy);
        // A scheduled record joins its key late.
        policy.due = None;
        // Without room to be held, the many early versions of a calm plan pass through a tier for hours.
        if policy.order.mode.is_contiguous() && self.is_calm() {
            policy.order.held = OrderPolicy::default().held;
        }
        plan
    }

    fn changed(mut self, change: Change, random: &mut Random) -> Option<Self> {
        let swarm = self.swarm.as_mut()?;
        swarm.actions.clear();
        swarm.partitioner = Some(*random.pick(&[Partitioner::Java, Partitioner::Librdkafka]));
        swarm.change = Some(change);
        Some(self)
    }

    pub fn change(&self) -> Option<&Change> {
        self.swarm.as_ref()?.change.as_ref()
    }

    fn turn_on_order(&mut self, at: Duration, random: &mut Random) -> Change {
        self.restart_all(at, random);
        // A guard's versions would be out of date after a time without it.
        let mut off = Duration::ZERO..at;
        if !self.policy.order.is_guarded() && random.chance(60) {
            off.start = random.time(at / 4, at * 3 / 4);
            self.restart_all(off.start, random);
        }
        let unordered = Policy {
            order: OrderMode::None.into(),
            partial_rows: false,
            ..Policy::clone(&self.policy)
        };
        Change::Order {
            off,
            unordered: Arc::new(unordered),
            is_released: random.chance(50),
        }
    }

    fn restart_all(&mut self, at: Duration, random: &mut Random) {
        for slot in 0..self.workers {
            let restart = random.millis(0, 3_000);
            let stop_at = at + random.millis(1, 5_000);
            self.faults.push((stop_at, Fault::Drain { slot, restart }));
        }
    }
}
