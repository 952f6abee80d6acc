//! The plans that run again with another kind of handler. Each keeps every setting that `check`
//! allows beside it, and uses its own random stream.

use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::jobs::JobLimits;
use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::{OrderMode, OwnConsumer, UnknownOutcome};
use redrive_core::config::sources::Placement;

use super::actions::Action;
use crate::out_of_order::CommitOrders;
use crate::plan::Plan;
use crate::random::Random;

/// The group of the team's own consumer.
pub const GROUP: &str = "billing";

impl Plan {
    /// The same plan with `handler.consumer`, for some swarm seeds.
    pub fn with_consumer(&self) -> Option<Self> {
        let mut plan = self.clone();
        let swarm = plan.swarm.as_mut()?;
        if self.policy.order.is_strict() || !Random::new(self.seed ^ 0xc0_25e2).chance(20) {
            return None;
        }
        swarm.tenants = None;
        swarm.forgets = false;
        swarm.actions.retain(|(_, action)| {
            matches!(
                action,
                Action::Resend(_) | Action::Reset(_) | Action::Retention
            )
        });
        let features = &mut plan.features;
        features.batches = false;
        features.routes = false;
        features.poison_pills = false;
        // Each record fails several times.
        plan.records = plan.records.min(20);
        let policy = Arc::make_mut(&mut plan.policy);
        let group = GROUP.to_owned();
        // Without the index of its message, a failure can be equal to another in every way.
        let index = self.seed.is_multiple_of(2).then_some("message");
        let ignored = super::SIMULATED_HEADERS.into_iter().chain(index);
        policy.consumer = Some(OwnConsumer {
            group,
            ignored_headers: ignored.map(str::to_owned).collect(),
        });
        policy.sources = self.sources(Placement::Failure);
        policy.tenants = None;
        policy.due = None;
        policy.batch = None;
        policy.order = OrderMode::None.into();
        policy.in_place.executions = 1;
        if policy.verifies() {
            policy.unknown = UnknownOutcome::Retry;
        }
        plan.redraw_update();
        Some(plan)
    }

    /// The same plan with `handler.http.accepted`, for some swarm seeds.
    pub fn with_jobs(&self) -> Option<Self> {
        let mut random = Random::new(self.seed ^ 0x10_b5);
        let order = &self.policy.order;
        let is_allowed = match order.mode {
            OrderMode::None | OrderMode::Key | OrderMode::Strict => true,
            OrderMode::Latest(_) => order.parks(),
            OrderMode::Contiguous(_) => false,
        };
        if self.swarm.is_none() || !is_allowed || !random.chance(40) {
            return None;
        }
        let mut plan = self.clone();
        plan.features.batches = false;
        plan.records = plan.records.min(40);
        plan.out_of_order.as_mut()?.orders = CommitOrders::All(CommitOrder::Key);
        let policy = Arc::make_mut(&mut plan.policy);
        let max_open = self.partitions as u32 + *random.pick(&[0, 1, 4, 10, 1_000]);
        policy.jobs = Some(JobLimits { max_open });
        policy.batch = None;
        if !self.is_calm() {
            // An endless job and the slot of a lost record last this long.
            policy.deadline = policy.deadline.min(Duration::from_secs(200));
        }
        plan.redraw_update();
        Some(plan)
    }
}
