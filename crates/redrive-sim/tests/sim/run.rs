//! Runs one seed, or many seeds on two threads.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use redrive_core::operator::control::Command;
use redrive_core::worker::invariant::{Breach, Invariant};
use redrive_sim::swarm::interruption::Interruption;

use super::coverage::{Reached, Situation};
use super::exemption::Uses;
use super::model::{Finding, Journal};
use super::plan::Plan;
use super::planted_bugs::Bug;
use super::swarm::sources::burst;
use super::swarm::{change, comparison, interruption};
use super::world::{LagUnit, World};

/// The most steps of a swarm seed in which no record gets its fate. The others may take ten times as
/// many. The total has no bound, because slow progress is no stall.
const MAX_STEPS: u64 = 300_000;

/// How a run failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    Broken(Invariant),
    /// A record did not get its fate, or the workers did not shut down gracefully.
    Stalled,
    /// A source record was committed later than the plan allows.
    Delayed,
    /// The result fails this check of the model, of a comparison or of the reports.
    Wrong(&'static str),
    Panicked,
}

impl fmt::Display for FailureKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broken(id) => write!(f, "{id:?}"),
            Self::Wrong(check) => f.write_str(check),
            Self::Stalled | Self::Delayed | Self::Panicked => write!(f, "{self:?}"),
        }
    }
}

/// A failed run.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) seed: u64,
    pub(crate) kind: FailureKind,
    pub(crate) detail: String,
    pub(crate) trace: String,
}

impl Failure {
    /// Says which of a seed's runs has failed.
    pub(crate) fn named(self, run: &str) -> Self {
        Self {
            detail: format!("{run}: {}", self.detail),
            ..self
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            seed,
            kind,
            detail,
            trace,
        } = self;
        writeln!(f, "{trace}")?;
        writeln!(f, "seed {seed}: {kind}: {detail}")?;
        write!(
            f,
            "hint: REDRIVE_SIM_SEED={seed} runs it alone and shows every step"
        )
    }
}

/// The statistics of one run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) faults: u64,
    pub(crate) commits: u64,
    pub(crate) aborts: u64,
    pub(crate) handled: u64,
    pub(crate) records: u64,
    /// Poison pills found, healthy records left behind as suspects, and healthy records left behind
    /// twice.
    pub(crate) lethal: usize,
    pub(crate) accused: usize,
    pub(crate) condemned: usize,
}

/// A successful run.
#[derive(Clone, Debug)]
pub(crate) struct Passed {
    pub(crate) hash: u64,
    pub(crate) steps: u64,
    pub(crate) counts: Counts,
    pub(crate) reached: Reached,
    pub(crate) duplicates_exited: usize,
    pub(crate) journal: Journal,
    pub(crate) trace: String,
}

impl Passed {
    /// The failure of a later check of this run.
    pub(crate) fn failure(&self, seed: u64, finding: Finding) -> Failure {
        Failure {
            seed,
            kind: FailureKind::Wrong(finding.check),
            detail: finding.detail,
            trace: self.trace.clone(),
        }
    }
}

/// Runs one seed. `lines` is how much of its trace a failure shows.
pub(crate) fn run(seed: u64, bug: Option<Bug>, lines: Option<usize>) -> Result<Passed, Failure> {
    let plan = Plan::new(seed);
    let strict = plan.with_strict_order();
    let mut passed = run_variants(plan, bug, lines)?;
    if let Some(plan) = strict {
        let strict = run_variants(plan, bug, lines).map_err(|failure| failure.named("strict"))?;
        passed.reached.extend(strict.reached);
    }
    Ok(passed)
}

/// Runs a plan, and again with each interruption, source and handler that its seed draws.
fn run_variants(plan: Plan, bug: Option<Bug>, lines: Option<usize>) -> Result<Passed, Failure> {
    let mut passed = drive_plan(plan.clone(), bug, lines)?;
    if plan.is_calm() {
        comparison::check(&plan, &mut passed, bug, lines)?;
    }
    passed.reached.extend(interrupt(&plan, bug, lines)?);
    // The checks that find the other bugs do not judge a run with a change.
    let is_judged = matches!(
        bug,
        None | Some(Bug::MovedKeysRead | Bug::EarlierRetriesIgnored)
    );
    if let Some(plan) = plan.with_change().filter(|_| is_judged) {
        let changed =
            change::run(plan, bug, lines).map_err(|failure| failure.named("with a change"))?;
        passed.reached.extend(changed.reached);
    }
    let is_judged = matches!(
        bug,
        None | Some(Bug::TearNotRepaired | Bug::TearNotChecked | Bug::TornStateKept)
    );
    if let Some(plan) = plan.with_tears().filter(|_| is_judged) {
        let torn = change::run(plan, bug, lines).map_err(|failure| failure.named("with tears"))?;
        passed.reached.extend(torn.reached);
    }
    if bug.is_none()
        && let Some(plan) = plan.with_reset()
    {
        let reset =
            change::run(plan, bug, lines).map_err(|failure| failure.named("with a reset"))?;
        passed.reached.extend(reset.reached);
    }
    let jobs = plan.with_jobs();
    for (name, other) in [
        ("sources", plan.with_sources()),
        ("a consumer", plan.with_consumer()),
        (
            "jobs and sources",
            jobs.as_ref().and_then(Plan::with_sources),
        ),
        ("jobs", jobs),
    ] {
        let Some(plan) = other else { continue };
        let named = |failure: Failure| failure.named(&format!("with {name}"));
        let interrupted = interrupt(&plan, bug, lines);
        let mut whole = drive_plan(plan.clone(), bug, lines).map_err(named)?;
        if plan.is_calm() && plan.policy.consumer.is_none() {
            comparison::check(&plan, &mut whole, bug, lines).map_err(named)?;
            burst::check(&plan, &mut whole, bug, lines).map_err(named)?;
        }
        if name == "jobs" {
            comparison::check_beside_jobs(&plan, &whole, &passed.journal).map_err(named)?;
        }
        passed.reached.extend(whole.reached);
        passed.reached.extend(interrupted.map_err(named)?);
    }
    Ok(passed)
}

/// Runs a plan in two phases, if its seed has an event between them.
fn interrupt(plan: &Plan, bug: Option<Bug>, lines: Option<usize>) -> Result<Reached, Failure> {
    match Interruption::draw(plan) {
        Some(event) => Ok(interruption::run(&event, bug, lines)?.reached),
        None => Ok(Reached::new()),
    }
}

/// Runs one plan.
pub(crate) fn drive_plan(
    plan: Plan,
    bug: Option<Bug>,
    lines: Option<usize>,
) -> Result<Passed, Failure> {
    run_world(&mut World::new(plan, bug, lines), drive)
}

/// Reports how `steps` end, also if they panic.
pub(crate) fn run_world(
    world: &mut World,
    steps: impl FnOnce(&mut World) -> Result<(), End>,
) -> Result<Passed, Failure> {
    let seed = world.plan.seed;
    let ended = catch_unwind(AssertUnwindSafe(|| steps(world)));
    let (kind, detail) = match ended {
        Ok(Ok(())) => {
            let hash = world.trace.hash();
            let steps = world.trace.steps();
            for (root, times) in world.checker.suspects() {
                let is_lethal = super::source::is_lethal(&world.plan, root);
                world.counts.lethal += usize::from(is_lethal && times > 1);
                world.counts.accused += usize::from(!is_lethal);
                world.counts.condemned += usize::from(!is_lethal && times > 1);
            }
            let duplicates_exited = world.duplicates_exited;
            world.reached.append(&mut world.checker.reached);
            return Ok(Passed {
                hash,
                steps,
                counts: world.counts,
                journal: world.checker.journal(&world.cluster),
                trace: world.trace.tail(),
                reached: std::mem::take(&mut world.reached),
                duplicates_exited,
            });
        }
        Ok(Err((kind, detail))) => (kind, detail),
        Err(panic) => (FailureKind::Panicked, panic_text(panic.as_ref())),
    };
    Err(Failure {
        seed,
        kind,
        detail,
        trace: world.trace.tail(),
    })
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
        .unwrap_or_default()
}

pub(crate) type End = (FailureKind, String);

pub(crate) fn drive(world: &mut World) -> Result<(), End> {
    let patience = world.plan.faults_end + world.plan.settle_timeout();
    advance(world, patience, World::is_quiet)?;
    if world.plan.swarm.is_some() {
        check_result(world)?;
    }
    as_end(world.checker.check_superseded(&world.cluster))?;
    as_end(world.checker.check_healthy_keys(&world.cluster))?;
    if world.plan.is_calm() {
        return Ok(());
    }
    // Every record has its fate. Next, only responses can be written.
    world.block_all_tasks();
    let patience = world.now + Duration::from_secs(600);
    advance(world, patience, World::is_answered)?;
    world.unblock_all_tasks();
    let patience = world.now + world.plan.settle_timeout();
    advance(world, patience, World::is_quiet)?;
    as_end(world.checker.check_handler_data())?;
    as_end(world.checker.check_superseded(&world.cluster))?;
    if world.plan.out_of_order.is_some() {
        rest(world)?;
    }
    // Shut down all workers gracefully.
    world.close();
    let patience = world.now + Duration::from_secs(120);
    advance(world, patience, World::is_closed)?;
    if world.plan.out_of_order.is_some() {
        as_end(world.checker.check_no_entries_remain(&world.cluster))?;
    }
    Ok(())
}

/// Checks the result against the model, and the reports against the checker's counts.
fn check_result(world: &mut World) -> Result<(), End> {
    as_end(world.checker.check_handler_data())?;
    let journal = world.checker.journal(&world.cluster);
    journal.check(&world.plan.policy).map_err(wrong)?;
    let patience = world.now + world.plan.settle_timeout();
    advance(world, patience, |world| {
        world.is_at_rest() && world.is_quiet()
    })?;
    world.check_reports();
    world.checker.check_slots_freed().map_err(wrong)?;
    advance(world, patience, |world| !world.checker.has_job_slots())?;
    if !world.plan.is_calm() {
        // Later than any worker's clock.
        let seen = world.wall(0).plus(Duration::from_secs(3_600));
        world.ask_all_tasks(&Command::AcknowledgeLoss(seen));
        advance(world, patience, World::is_quiet)?;
    }
    world.finding.take().map(wrong).map_or(Ok(()), Err)
}

pub(crate) fn wrong(finding: Finding) -> End {
    (FailureKind::Wrong(finding.check), finding.detail)
}

/// Waits until every task has an owner. Some plans then stay idle, and must have freed everything.
fn rest(world: &mut World) -> Result<(), End> {
    let patience = world.now + Duration::from_secs(7_200);
    advance(world, patience, |world| {
        world.is_stable() && world.is_quiet()
    })?;
    if !world
        .plan
        .out_of_order
        .as_ref()
        .is_some_and(|plan| plan.idles)
    {
        return Ok(());
    }
    // A little more than the interval of checkpoints.
    let until = world.now + Duration::from_secs(65);
    advance(world, patience, |world| world.is_idle_until(until))?;
    as_end(world.checker.check_no_entries_remain(&world.cluster))?;
    (0..world.slots.len()).try_for_each(|slot| as_end(world.check_memory_released(slot)))
}

pub(crate) fn as_end(checked: Result<(), Breach>) -> Result<(), End> {
    checked.map_err(|breach| (FailureKind::Broken(breach.id), breach.to_string()))
}

pub(crate) fn advance(
    world: &mut World,
    until: Duration,
    done: impl Fn(&World) -> bool,
) -> Result<(), End> {
    // Early versions without room to be held take steps for as long as an earlier one waits.
    let may_cycle = world.plan.policy.order.mode.is_contiguous();
    let is_short = world.plan.swarm.is_some() && !may_cycle;
    let max_steps = MAX_STEPS * if is_short { 1 } else { 10 };
    let mut progressed_at = world.trace.steps();
    while !done(world) {
        let unfinished = world.checker.unfinished_count();
        let calls = world.changes.rows.calls;
        let goes_on = world.step();
        // The checker follows no fates in a run with a change.
        if world.checker.unfinished_count() < unfinished || world.changes.rows.calls > calls {
            progressed_at = world.trace.steps();
        }
        if let Some(breach) = world.breach.take() {
            return Err((FailureKind::Broken(breach.id), breach.to_string()));
        }
        if let Some(finding) = world.finding.take() {
            return Err(wrong(finding));
        }
        let delay = world.checker.longest_delay;
        if world
            .plan
            .out_of_order
            .as_ref()
            .and_then(|plan| plan.max_delay)
            .is_some_and(|most| delay > most)
        {
            return Err((FailureKind::Delayed, format!("a commit took {delay:?}")));
        }
        if !goes_on || world.now > until || world.trace.steps() - progressed_at > max_steps {
            let why = if !goes_on {
                "no steps are scheduled"
            } else if world.now > until {
                "too much time"
            } else {
                "too many steps without a fate"
            };
            let open = world.checker.unfinished();
            let lag = world.lag(LagUnit::Offsets);
            return Err((
                FailureKind::Stalled,
                format!("{why}, lag {lag}, without a fate: {open:?}"),
            ));
        }
    }
    Ok(())
}

/// The statistics of many runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) seeds: u64,
    pub(crate) steps: u64,
    pub(crate) counts: Counts,
    pub(crate) fewest_faults: u64,
    /// How many seeds have reached each situation.
    pub(crate) reached: BTreeMap<Situation, u64>,
    /// The trace hash of each seed.
    pub(crate) hashes: BTreeMap<u64, u64>,
    exemptions: Uses,
}

impl Totals {
    fn add(&mut self, seed: u64, passed: &Passed) {
        self.hashes.insert(seed, passed.hash);
        for situation in &passed.reached {
            *self.reached.entry(*situation).or_default() += 1;
        }
        let Counts {
            faults,
            commits,
            aborts,
            handled,
            records,
            lethal,
            accused,
            condemned,
        } = passed.counts;
        self.fewest_faults = if self.seeds == 0 {
            faults
        } else {
            self.fewest_faults.min(faults)
        };
        self.seeds += 1;
        self.steps += passed.steps;
        self.counts.faults += faults;
        self.counts.commits += commits;
        self.counts.aborts += aborts;
        self.counts.handled += handled;
        self.counts.records += records;
        self.counts.lethal += lethal;
        self.counts.accused += accused;
        self.counts.condemned += condemned;
    }
}

/// Runs seeds on two threads. Returns the failures in ascending order.
pub(crate) fn run_all(seeds: &[u64]) -> (Totals, Vec<Failure>) {
    let next = AtomicUsize::new(0);
    let state = Mutex::new((Totals::default(), Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = run(seed, None, None);
                    let (totals, failures) = &mut *state.lock().unwrap();
                    totals.exemptions.add(Uses::take());
                    match result {
                        Ok(passed) => totals.add(seed, &passed),
                        Err(failure) => failures.push(failure),
                    }
                }
            });
        }
    });
    let (totals, mut failures) = state.into_inner().unwrap();
    // Writes to stderr directly, because the test runner captures the output of passing tests.
    let summary = format!("{} seeds, {}\n", seeds.len(), totals.exemptions);
    let _ = std::io::stderr().write_all(summary.as_bytes());
    failures.sort_by_key(|failure| failure.seed);
    (totals, failures)
}
