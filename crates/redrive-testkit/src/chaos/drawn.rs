//! Rounds whose settings and operator actions come from the plan of a swarm seed of the simulation.

mod actions;
mod consumer;
mod journal;
mod operator;
mod reports;
mod rest;
mod settings;
mod tools;
mod workload;

use std::collections::BTreeMap;

use redrive_core::config::limits::BreakerRule;
use redrive_core::config::policy::{self, Policy};
use redrive_ledger::{Guard, Order, Rules};
use redrive_sim::plan::Plan;
use redrive_sim::versions::VERSION;

pub(super) use consumer::{ConsumerPipeline, OwnConsumer};
pub(super) use journal::Journal;
pub(super) use operator::Operator;
pub use redrive_sim::swarm::{FIRST_RECORDED_SEED, FIRST_SEED};
pub use reports::Mismatches;
pub(super) use rest::Rest;
pub(super) use settings::{EVENT_ID, OPERATION_ID};
pub(super) use tools::Tools;
pub(super) use workload::Workload;

use super::load::VERSIONS_PER_KEY;
use crate::random::{Random, mix};

/// Separates the draw of `sources` from the plan's, so that it changes no other choice of a seed.
const SOURCES_STREAM: u64 = u64::from_be_bytes(*b"\0sources");

/// The plan of a swarm seed.
#[derive(Clone, Debug)]
pub struct Drawn {
    plan: Plan,
}

impl Drawn {
    pub fn new(seed: u64) -> Self {
        let plan = Plan::new(seed);
        Self {
            plan: plan.with_jobs().unwrap_or(plan),
        }
    }

    /// Whether the pipeline has `handler.http.accepted`.
    pub fn has_jobs(&self) -> bool {
        self.policy().jobs.is_some()
    }

    /// Whether the pipeline has `sources`, as one in three does.
    pub fn has_sources(&self) -> bool {
        Random::new(mix(self.plan.seed ^ SOURCES_STREAM)).below(3) == 0
    }

    fn policy(&self) -> &Policy {
        &self.plan.policy
    }

    /// Whether the settings promise that each row of the handler ends at its newest version.
    pub fn keeps_rows_in_order(&self) -> bool {
        self.policy().order.keeps_state()
    }

    /// Whether later records of a key continue after its dead letter, and overtake it.
    fn has_default_order(&self) -> bool {
        self.policy().order.mode == policy::OrderMode::Key
    }

    /// Whether records can be dropped as stale.
    pub(super) fn drops_records(&self) -> bool {
        matches!(self.policy().order.mode, policy::OrderMode::Latest(_))
    }

    /// Whether a key can have more records behind it than it may hold.
    fn holds_few(&self) -> bool {
        let order = &self.policy().order;
        order.holds() && !order.is_strict() && order.held.per_key < VERSIONS_PER_KEY
    }

    pub(super) fn workload(&self) -> Workload {
        Workload::of(self)
    }

    /// Adds the promises of the drawn settings to the ledger's rules.
    pub(super) fn amend(&self, rules: &mut Rules) {
        let policy = self.policy();
        if self.keeps_rows_in_order() {
            rules.order = Order::All;
        }
        // A key's versions rise with its offsets, so the header also stands for `version = "offset"`.
        rules.guard = match policy.order.mode {
            policy::OrderMode::None | policy::OrderMode::Key | policy::OrderMode::Strict => {
                Guard::None
            }
            policy::OrderMode::Latest(_) => Guard::Latest(VERSION.to_owned()),
            policy::OrderMode::Contiguous(_) => Guard::Contiguous(VERSION.to_owned()),
        };
        let has_thresholds = policy
            .limits
            .breaker
            .is_some_and(|breaker| breaker.rule == BreakerRule::Thresholds);
        rules.may_keep_attempt =
            policy.tenants.is_some() || has_thresholds || self.holds_few() || self.has_jobs();
    }

    /// The expected outcomes by dead-letter reason. `None` counts outputs.
    pub(super) fn ends(&self, sent: usize, stale: usize) -> BTreeMap<Option<&'static str>, usize> {
        let workload = self.workload();
        let invalid = (0..sent)
            .filter(|number| workload.is_invalid(*number))
            .count();
        let outputs = sent.saturating_sub(invalid + stale);
        BTreeMap::from([(None, outputs), (Some("http-422"), invalid)])
    }
}
