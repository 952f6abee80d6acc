//! Plans with a filter, missing topics and reloaded limits.

use super::plan::{Fault, Plan};
use super::random::Random;
use super::topic::Topic;
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset, TierIndex};
use std::sync::Arc;
use std::time::Duration;

pub const FIRST_SEED: u64 = 62_500_001;

/// What a worker's background threads report. The topics keep their records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    TopicMissing(Lane, Duration),
    TopicRecreated,
    Reload,
}

pub fn add(mut plan: Plan) -> Plan {
    if !plan.features.runtime_inputs {
        return plan;
    }
    let mut random = Random::new(plan.seed ^ 0x1297);
    for _ in 0..24 {
        // A pipeline that holds records would rightly report the copies in a missing topic as lost.
        let lanes = [Lane::Control, Lane::Replay, Lane::Tier(TierIndex(0))];
        let lane = if plan.policy.order.holds() {
            Lane::Control
        } else {
            *random.pick(&lanes)
        };
        let missing = Notice::TopicMissing(lane, random.millis(10, 5_000));
        let notice = *random.pick(&[missing, Notice::TopicRecreated, Notice::Reload]);
        let fault = Fault::Notice(random.index(plan.workers), notice);
        plan.faults
            .push((random.time(Duration::ZERO, plan.faults_end), fault));
    }
    if plan.policy.order.is_guarded() {
        // Longer than a run, so the checker fails if a scan makes a task forget a key.
        Arc::make_mut(&mut plan.policy).order.forget_after = Some(Duration::from_secs(30 * 86_400));
    }
    plan
}

impl Plan {
    /// Whether the filter excludes a record. The checks of the guards expect every version, and the
    /// offset of a copy differs between compared runs.
    pub fn excludes(&self, topic: Topic, offset: i64) -> bool {
        self.features.runtime_inputs
            && !(self.is_calm() && self.policy.sources.is_some())
            && !self.policy.order.is_guarded()
            && topic == Topic::Source
            && offset % 5 == 2
    }

    pub fn filtered(&self, lane: Lane, records: &[Record]) -> Vec<Offset> {
        let offsets = records.iter().map(|record| record.offset);
        offsets
            .filter(|offset| self.excludes(lane.into(), offset.0))
            .collect()
    }
}
