//! The plans that run again with `guard = "strict"`. Each keeps every setting that `check` allows
//! beside it.

use std::sync::Arc;

use redrive_core::config::policy::{OrderMode, OrderPolicy};

use crate::plan::Plan;
use crate::random::Random;

impl Plan {
    /// The same plan with that guard, for some swarm seeds. Uses its own random stream.
    pub fn with_strict_order(&self) -> Option<Self> {
        let mut plan = self.clone();
        let swarm = plan.swarm.as_mut()?;
        if !Random::new(self.seed ^ 0x57_21c7).chance(20) {
            return None;
        }
        swarm.forgets = false;
        let policy = Arc::make_mut(&mut plan.policy);
        policy.order = OrderPolicy {
            key: policy.order.key.clone(),
            mode: OrderMode::Strict,
            held: policy.order.held,
            ..OrderPolicy::default()
        };
        policy.failure.expires_after = None;
        plan.redraw_update();
        Some(plan)
    }
}
