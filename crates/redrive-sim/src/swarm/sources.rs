//! The plans that run again with `sources`. Their source lane is then the input topic.

use std::sync::Arc;

use redrive_core::config::policy::OrderKey;
use redrive_core::config::sources::{Placement, Sources, TopicList, TopicPattern};

use crate::plan::Plan;
use crate::random::Random;

/// The start of the name of every source topic.
pub const PREFIX: &str = "db.";

/// The checker tells a version's offset from its base only below 1,000, and one input partition may
/// get all records of two phases, with transaction markers and aborted copies between them.
const MOST_WITH_OFFSETS: usize = 120;

impl Plan {
    /// The same plan with `sources`, for some swarm seeds. Uses its own random stream.
    pub fn with_sources(&self) -> Option<Self> {
        let mut random = Random::new(self.seed ^ 0x50_07ce);
        if self.swarm.is_none() || !random.chance(30) {
            return None;
        }
        let mut plan = self.clone();
        let policy = Arc::make_mut(&mut plan.policy);
        if policy.order.key == OrderKey::Record
            && !policy.order.is_strict()
            && Random::new(self.seed ^ 0x7a_10e5).chance(30)
        {
            policy.order.key = OrderKey::Value("/id".parse().ok()?);
        }
        let follows_partitions = policy.order.key != OrderKey::Record
            || policy
                .tenants
                .as_ref()
                .is_some_and(|tenants| tenants.is_partitioned);
        policy.sources = self.sources(match follows_partitions {
            true => Placement::SourcePartition,
            false => Placement::Key,
        });
        if policy.order.uses_offsets() {
            plan.records = plan
                .records
                .min(MOST_WITH_OFFSETS / plan.partitions as usize);
        } else if random.chance(15) {
            // A backlog that exceeds the copier's lead.
            plan.records = 240 / plan.partitions as usize;
            plan.out_of_order.as_mut()?.first_arrival = plan.faults_end * 9 / 10;
        }
        plan.redraw_update();
        Some(plan)
    }

    pub(super) fn sources(&self, placement: Placement) -> Option<Arc<Sources>> {
        let list = TopicList {
            include: vec![TopicPattern::new(&format!("{PREFIX}*"))],
            exclude: Vec::new(),
        };
        Some(Arc::new(Sources {
            partitions: (self.partitions as u32).try_into().ok()?,
            placement,
            ..Sources::new(list, "shop.orders.sources")
        }))
    }

    pub fn placement(&self) -> Option<Placement> {
        Some(self.policy.sources.as_ref()?.placement)
    }
}
