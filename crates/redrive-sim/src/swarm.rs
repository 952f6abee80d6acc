//! Swarm testing: each seed draws its own subset of all settings, faults and operator actions.
//!
//! A feature that is always on hides the bugs that need it off, and the other way round. Most
//! settings keep their defaults. Thresholds are lowered, and pauses outlast deadlines
//! and expiry, so that short runs reach every limit.

pub mod actions;
pub mod burst;
pub mod change;
pub mod growth;
pub mod handlers;
pub mod interruption;
pub mod rename;
pub mod reset;
pub mod sources;
pub mod strict;
pub mod tenants;

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use redrive_core::config::options::{BreakerCounts, CommitOrder, DefaultId, DeferralLimits};
use redrive_core::config::policy::{Policy, TombstoneVersion, UnknownOutcome};
use redrive_core::state::repartition::Partitioner;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

use self::actions::Action;
use self::burst::Burst;
use self::tenants::Tenants;
use super::out_of_order::{CommitOrders, SlowCalls};
use super::plan::{Fault, Plan, Update};
use super::random::Random;
use super::{batches, failure_policy, versions};

/// A header that the mirror adds to the source records of a pipeline with content ids.
pub const MIRROR_HEADER: &str = "__mskmr";
/// The header in which the simulated copier names a failure's position in the input topic.
pub const POSITION_HEADER: &str = "input-position";
/// The headers that differ between a record and its mirrored copy.
const SIMULATED_HEADERS: [&str; 2] = [MIRROR_HEADER, POSITION_HEADER];

pub const FIRST_SEED: u64 = 5_000_000_001;
/// The swarm seeds from here to [`FIRST_SEED`] draw the default order no more often than the fixed plans
/// do. Regression seeds and planted bugs depend on that.
pub const FIRST_RECORDED_SEED: u64 = 2_000_000_001;

/// With a short `forget-after`, operators find no dead letter that is older.
pub const SHORT_RETENTION: Duration = Duration::from_secs(10);
const SHORT_DEADLINE: Duration = Duration::from_secs(20);

/// The part of a plan that only these seeds have.
#[derive(Clone, Debug)]
pub struct Swarm {
    /// Nothing is injected, and the result of a call depends only on its record and its attempt.
    /// Such a run can be compared with others.
    pub is_calm: bool,
    /// Percent of the records that may fail on their own.
    pub failing: u64,
    /// Percent of the records that become dead letters until they are replayed.
    pub doomed: u64,
    /// Whether `forget-after` acts within the run.
    pub forgets: bool,
    pub tenants: Option<Tenants>,
    pub actions: Vec<(Duration, Action)>,
    pub burst: Option<Burst>,
    /// Places the keys if the source grows. Otherwise each partition has keys of its own.
    pub partitioner: Option<Partitioner>,
    pub starts_at: Duration,
    pub change: Option<change::Change>,
}

/// The name under which every simulated pipeline first runs.
const FIRST_NAME: &str = "orders";

static DEFAULTS: LazyLock<Policy> = LazyLock::new(|| compile(FIRST_NAME, ""));

/// The policy of a pipeline with the required keys and `line`.
fn compile(name: &str, line: &str) -> Policy {
    let text = format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = ['localhost:9092']\n\
         [pipeline.{name}]\nsource = 'orders'\nstart = 'earliest'\n\
         handler.http.url = 'http://localhost:8080'\nretry.tiers = ['5s']\n{line}"
    );
    let topology = Topology::compile(&text, "topology.toml", &Process);
    let mut topology = topology.unwrap_or_else(|problems| panic!("{problems}"));
    topology.pipelines.remove(0).policy
}

pub fn add(mut plan: Plan) -> Plan {
    if plan.seed < FIRST_RECORDED_SEED {
        return plan;
    }
    let random = &mut Random::new(plan.seed ^ 0x5a43);
    let mut policy = draw_policy(&plan, random);
    draw_workload(&mut plan, random);
    let is_calm = random.chance(35);
    let mut swarm = Swarm {
        is_calm,
        failing: *random.pick(&[0, 10, 10, if is_calm { 30 } else { 100 }]),
        doomed: 0,
        forgets: false,
        tenants: None,
        actions: Vec::new(),
        burst: None,
        partitioner: None,
        starts_at: Duration::ZERO,
        change: None,
    };
    if is_calm {
        remove_chance(&mut plan, &mut policy);
    } else {
        thin_out_faults(&mut plan, random);
        swarm.forgets = draw_expiry(&mut policy, random);
        if plan.features.default_order && plan.features.operators {
            swarm.doomed = *random.pick(&[0, 20, 60]);
        }
    }
    if random.chance(70) {
        swarm.tenants = Tenants::draw(&mut plan, &mut policy, is_calm, random);
    }
    if swarm.tenants.is_none() {
        // A generator of its own leaves the seed's other draws as they are.
        policy.deferral = lowered_thresholds(&mut Random::new(plan.seed ^ 0xde_fe22));
    }
    if is_calm && swarm.tenants.is_some() && random.chance(60) {
        leave_capacity(&mut plan, &mut policy, random);
    }
    swarm.actions = actions::draw(&plan, &swarm, random);
    reset::vary(plan.seed, &mut swarm.actions);
    plan.update = plan
        .update
        .take()
        .filter(|_| !is_calm)
        .and_then(|_| Update::draw(plan.seed, &policy, plan.faults_end));
    let removal = swarm
        .tenants
        .as_ref()
        .and_then(|tenants| tenants.removed_at);
    for at in plan
        .update
        .iter()
        .map(|update| update.at)
        .chain(removal)
        .collect::<Vec<_>>()
    {
        plan.faults.extend(Fault::rolling_restart(plan.workers, at));
    }
    Plan {
        policy: Arc::new(policy),
        swarm: Some(swarm),
        ..plan
    }
}

/// Gives most of the plan's settings their defaults back.
fn draw_policy(plan: &Plan, random: &mut Random) -> Policy {
    let mut policy = Policy::clone(&plan.policy);
    failure_policy::derive_settings(&mut policy);
    macro_rules! mostly_default {
        ($($($field:ident).+),*) => {$(
            if random.chance(60) {
                policy.$($field).+.clone_from(&DEFAULTS.$($field).+);
            }
        )*};
    }
    mostly_default! {
        identity, default_id, in_place, deadline, handler_timeout, concurrency, adaptive_concurrency,
        order.held, failure.crash_limit, flow.window, flow.batch, flow.commit_interval, flow.drain,
        flow.recommit
    }
    policy.adaptive_commit_interval = policy.flow.commit_interval == DEFAULTS.flow.commit_interval;
    if !policy.verifies() {
        mostly_default!(unknown);
    }
    if random.chance(60) {
        policy.limits.breaker = DEFAULTS.limits.breaker;
        policy.breaker_counts = DEFAULTS.breaker_counts;
    }
    if policy.limits.breaker.is_none() {
        policy.breaker_counts = BreakerCounts::Failures;
    }
    policy.in_place.cap = *random.pick(&[DEFAULTS.in_place.cap, Duration::from_millis(200)]);
    policy.batch = plan.features.batches.then(|| batches::limits(plan.seed));
    // A generator of its own leaves the seed's other draws as they are.
    if let DefaultId::Unique { scope } = policy.default_id.clone()
        && Random::new(plan.seed ^ 0xc0_47e7).chance(40)
    {
        policy.default_id = DefaultId::Content {
            scope,
            ignored: SIMULATED_HEADERS.map(str::to_owned).into(),
        };
    }
    policy
}

fn draw_workload(plan: &mut Plan, random: &mut Random) {
    plan.records = *random.pick(&[20, 40, 40, 120]);
    let calls = plan.out_of_order.as_mut().expect("a feature of every seed");
    match random.below(10) {
        0 => calls.orders = CommitOrders::All(CommitOrder::Partition),
        1..=5 => calls.orders = CommitOrders::All(DEFAULTS.commit_order),
        _ => {}
    }
    if random.chance(60) {
        calls.slow_calls = SlowCalls::Percent(0);
    }
    calls.undisturbed = random.chance(50);
}

/// Keeps some kinds of faults, and a part of the faults of those kinds.
fn thin_out_faults(plan: &mut Plan, random: &mut Random) {
    let percent = *random.pick(&[0, 20, 50, 100]);
    let mut kinds = HashMap::new();
    plan.faults.retain(|(_, fault)| {
        let kind = kinds.entry(std::mem::discriminant(fault));
        let is_rare = matches!(fault, Fault::OffsetsExpire(_) | Fault::Retention);
        *kind.or_insert_with(|| random.chance(60)) && (is_rare || random.chance(percent))
    });
}

/// Returns whether keys are forgotten within the run.
fn draw_expiry(policy: &mut Policy, random: &mut Random) -> bool {
    // A tombstone that takes the next version would start again at the first one.
    let can_forget = versions::rules(&policy.order)
        .is_some_and(|rules| rules.tombstone == TombstoneVersion::DeadLetter);
    let forgets = can_forget && random.chance(50);
    if forgets {
        policy.deadline = SHORT_DEADLINE;
        policy.due = None;
        policy.order.forget_after = Some(SHORT_DEADLINE + SHORT_RETENTION * 2);
    }
    forgets
}

/// Removes everything that makes a fate depend on time or on luck.
fn remove_chance(plan: &mut Plan, policy: &mut Policy) {
    plan.faults.clear();
    plan.slow = 0;
    plan.external_records = 0;
    plan.features.operators = false;
    plan.features.poison_pills = false;
    let calls = plan.out_of_order.as_mut().expect("a feature of every seed");
    calls.slow_calls = SlowCalls::Percent(0);
    calls.undisturbed = true;
    if !matches!(calls.orders, CommitOrders::All(_)) {
        calls.orders = CommitOrders::All(DEFAULTS.commit_order);
    }
    // The workers have joined by then.
    calls.first_arrival = Duration::from_secs(10);
    policy.deadline = DEFAULTS.deadline;
    policy.unknown = UnknownOutcome::Retry;
    policy.due = None;
    policy.failure.expires_after = None;
}

/// Removes the limits that all tenants share, so that the isolation can be checked. Backlogs and
/// tiers grow, so that waiting for another key would take long enough to be noticed.
fn leave_capacity(plan: &mut Plan, policy: &mut Policy, random: &mut Random) {
    plan.requests.clear();
    plan.records = *random.pick(&[60, 200]);
    plan.out_of_order
        .as_mut()
        .expect("a feature of every seed")
        .memory_bytes = None;
    policy.limits.rate = None;
    policy.limits.flood = None;
    policy.batch = None;
    policy.adaptive_window = false;
    (policy.flow.window, policy.concurrency) = *random.pick(&[(256, Some(64)), (16, Some(12))]);
    policy.deferral.tenants = DEFAULTS.deferral.tenants;
    if let Some(limits) = &mut policy.tenants {
        Arc::make_mut(limits).default = Default::default();
    }
    let factor = *random.pick(&[1, 20]);
    policy
        .schedule
        .delays
        .iter_mut()
        .for_each(|delay| *delay *= factor);
}

fn lowered_thresholds(random: &mut Random) -> DeferralLimits {
    let usual = DeferralLimits::default();
    DeferralLimits {
        tenants: *random.pick(&[usual.tenants, usual.tenants, usual.tenants, 2]),
        load_size: *random.pick(&[usual.load_size, 2, 8]),
        load_span: *random.pick(&[usual.load_span, 10]),
        short_backlog: *random.pick(&[usual.short_backlog, 4, 16]),
        long_queue: *random.pick(&[usual.long_queue, 2]),
        parked: *random.pick(&[usual.parked, 2, 8]),
        topic_backlog: 6,
    }
}

impl Plan {
    /// Gives the rolling update the settings of a changed policy.
    fn redraw_update(&mut self) {
        let redraw = |_| Update::draw(self.seed, &self.policy, self.faults_end);
        self.update = self.update.take().and_then(redraw);
    }

    pub fn is_calm(&self) -> bool {
        self.swarm.as_ref().is_some_and(|swarm| swarm.is_calm)
    }

    pub fn forgets(&self) -> bool {
        self.swarm.as_ref().is_some_and(|swarm| swarm.forgets)
    }

    /// The tenants of the records, whether or not the pipeline has a `tenants` table.
    pub fn tenants(&self) -> Option<&Tenants> {
        self.swarm.as_ref()?.tenants.as_ref()
    }
}
