//! Runs a calm plan again without each setting that only schedules work. The result must be the
//! same, and neither tenants nor the default order may make a healthy key wait.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::options::{BreakerCounts, CommitOrder};
use redrive_core::config::policy::{OrderMode, TombstoneVersion};
use redrive_core::config::tenant::Tenant;
use redrive_core::failure::outcome::Cause;
use redrive_core::operator::control::{self, Command};

use redrive_core::record::Record;
use redrive_sim::swarm::burst::Burst;

use super::actions::Action;
use super::tenants::tenant_in;
use crate::coverage::Situation;
use crate::exemption::Exemption;
use crate::lineage::RecordOrigin;
use crate::model::{Call, Fate, Finding, Journal, Line, found};
use crate::plan::Plan;
use crate::planted_bugs::Bug;
use crate::run::{Failure, Passed, drive_plan};
use crate::source::planned_failure;
use crate::versions::{order_key, rules, version_of};

/// How much later a healthy key may be with tenants than without.
pub(super) const MAX_DELAY: Duration = Duration::from_secs(2);

/// How many tenants can start to hang at about the same time, according to `docs/reference/tenants.md`.
const MAX_NEW_HANGS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Setting {
    Tenants,
    Rate,
    Batches,
    Pauses,
    Breaker,
    Memory,
    Workers,
    /// It only schedules work if no record is replayed.
    DefaultOrder,
}

impl Setting {
    const ALL: [Self; 8] = [
        Self::Tenants,
        Self::Rate,
        Self::Batches,
        Self::Pauses,
        Self::Breaker,
        Self::Memory,
        Self::Workers,
        Self::DefaultOrder,
    ];

    /// `None` if the plan does not have this setting.
    fn removed_from(self, plan: &Plan) -> Option<Plan> {
        let mut plan = plan.clone();
        let policy = Arc::make_mut(&mut plan.policy);
        let had_it = match self {
            Self::Tenants => {
                plan.swarm.as_mut()?.actions.clear();
                policy.tenants.take().is_some()
            }
            Self::Rate => policy.limits.rate.take().is_some(),
            Self::Batches => policy.batch.take().is_some(),
            Self::Pauses => {
                let had_pauses = has_pauses(&plan);
                plan.requests.clear();
                had_pauses
            }
            Self::Breaker => {
                policy.limits.flood = None;
                policy.breaker_counts = BreakerCounts::Failures;
                policy.limits.breaker.take().is_some()
            }
            Self::Memory => plan.out_of_order.as_mut()?.memory_bytes.take().is_some(),
            Self::Workers => std::mem::replace(&mut plan.workers, 1) > 1,
            Self::DefaultOrder => {
                std::mem::replace(&mut policy.order.mode, OrderMode::None) == OrderMode::Key
            }
        };
        had_it.then_some(plan)
    }
}

fn has_pauses(plan: &Plan) -> bool {
    let mut commands = plan
        .requests
        .iter()
        .map(|(.., request)| control::read(request).1);
    commands.any(|command| matches!(command, Ok(Command::Pause)))
}

pub(crate) fn check(
    plan: &Plan,
    passed: &mut Passed,
    bug: Option<Bug>,
    lines: Option<usize>,
) -> Result<(), Failure> {
    for setting in Setting::ALL {
        let Some(other) = setting.removed_from(plan) else {
            continue;
        };
        let mut without = drive_plan(other, bug, lines)
            .map_err(|failure| failure.named(&format!("without {setting:?}")))?;
        if plan.policy.sources.is_some() {
            without.journal = without
                .journal
                .at_positions_of(&passed.journal, &plan.policy.order);
        }
        let mut checked = check_same_result(plan, &passed.journal, &without.journal);
        // A late rebalance delays the records of one run only.
        let first_arrival = plan.out_of_order.as_ref().map(|calls| calls.first_arrival);
        let is_settled =
            Some(passed.journal.last_opened.max(without.journal.last_opened)) < first_arrival;
        let situation = match setting {
            Setting::Tenants => Some("isolation"),
            Setting::DefaultOrder => Some("beside blocked keys"),
            _ => None,
        };
        if let Some(situation) = situation
            && !Exemption::RunsNotComparable.covers(!is_settled)
            && !Exemption::Saturated.covers(!is_below_saturation(plan) || !has_job_slots(plan))
        {
            passed.reached.insert(Situation::Swarm(situation));
            checked =
                checked.and_then(|()| check_isolation(plan, &passed.journal, &without.journal));
        }
        checked.map_err(|finding| {
            passed
                .failure(plan.seed, finding)
                .named(&format!("with and without {setting:?}"))
        })?;
    }
    Ok(())
}

/// Whether nothing but jobs can delay a call.
pub(super) fn is_unhindered(plan: &Plan) -> bool {
    plan.is_calm()
        && plan.swarm.as_ref().is_some_and(|swarm| swarm.failing == 0)
        && plan.policy.tenants.is_none()
        && is_below_saturation(plan)
}

/// While slots are free, open jobs do not delay the first record of another key.
pub(crate) fn check_beside_jobs(
    plan: &Plan,
    passed: &Passed,
    without: &Journal,
) -> Result<(), Failure> {
    let with = &passed.journal;

    let first_arrival = plan.out_of_order.as_ref().map(|calls| calls.first_arrival);
    let is_comparable = with.records == without.records && Some(with.last_opened) < first_arrival;
    if !plan.is_calm()
        || Exemption::Saturated.covers(!is_unhindered(plan) || !has_job_slots(plan))
        || Exemption::RunsNotComparable.covers(!is_comparable)
    {
        return Ok(());
    }
    check_first_calls(plan, with, without).map_err(|finding| passed.failure(plan.seed, finding))
}

/// The first record of each key is called about as early as in the other run.
pub(crate) fn check_first_calls(
    plan: &Plan,
    with: &Journal,
    without: &Journal,
) -> Result<(), Finding> {
    for (root, _) in with.lines(&plan.policy.order).map(|line| line[0]) {
        let called =
            |journal: &Journal| Some(journal.calls.iter().find(|call| call.root == root)?.at);
        if let Some((at, usual)) = called(with).zip(called(without))
            && at > usual + MAX_DELAY
            && !Exemption::FirstCallsHang.covers(awaits_first_success(plan, with, usual..at))
            && !Exemption::BehindHangingCall.covers(follows_hanging_call(
                plan,
                with,
                root,
                usual..at,
            ))
        {
            return found(
                "isolation",
                format!("{root:?} is called at {at:?} and {usual:?}"),
            );
        }
    }
    Ok(())
}

/// Whether a record arrives behind a hanging call, which partition commit order makes it wait for. Its
/// topic cannot show that the handler works meanwhile, so the circuit breaker may open too.
fn follows_hanging_call(
    plan: &Plan,
    journal: &Journal,
    root: RecordOrigin,
    delay: Range<Duration>,
) -> bool {
    let timeout = plan.policy.handler_timeout;
    // A handler whose calls have all hung gets eight calls per timeout for the other topics.
    let margin = if plan.policy.adaptive_concurrency && !has_succeeded_before(journal, delay.end) {
        MAX_DELAY + timeout / 8
    } else {
        MAX_DELAY
    };
    let hangs = |call: &Call| {
        let end = call.at + timeout;
        let has_just_ended = (end..end + margin).contains(&delay.end);
        call.has_failed && (has_just_ended || journal.has_opened_breaker && end > delay.start)
    };
    let is_earlier = |call: &&Call| call.root.place == root.place && call.root < root;
    plan.policy.commit_order == CommitOrder::Partition
        && plan.burst() == Some(Burst::Hanging)
        && journal.calls.iter().filter(is_earlier).any(hangs)
}

/// Whether a delay beside hanging calls lasts no longer than the limit takes to rise without a success.
fn awaits_first_success(plan: &Plan, journal: &Journal, delay: Range<Duration>) -> bool {
    let policy = &plan.policy;
    let rise = Duration::from_secs(policy.concurrency.unwrap_or(0) as u64);
    plan.burst() == Some(Burst::Hanging)
        && policy.adaptive_concurrency
        && delay.end < delay.start + rise
        && (plan.workers > 1 || !has_succeeded_before(journal, delay.end))
}

fn has_succeeded_before(journal: &Journal, at: Duration) -> bool {
    let is_early_success = |call: &Call| !call.has_failed && call.at + MAX_DELAY < at;
    journal.calls.iter().any(is_early_success)
}

/// Whether a delay is that of a first success beside tenants that hang, each of which takes a second.
fn follows_first_hangs(plan: &Plan, journal: &Journal, delay: Range<Duration>) -> bool {
    let outage = plan.tenants().and_then(|tenants| tenants.outage.as_ref());
    let rise = Duration::from_secs(MAX_NEW_HANGS as u64);
    outage.is_some_and(|outage| outage.cause == Cause::TimedOut)
        && plan.policy.adaptive_concurrency
        && delay.end < delay.start + rise
        && !has_succeeded_before(journal, delay.end)
}

fn check_same_result(plan: &Plan, with: &Journal, without: &Journal) -> Result<(), Finding> {
    let contents = |journal: &Journal| -> Vec<_> {
        let records = journal.lines(&plan.policy.order).flatten();
        records
            .map(|(root, record)| {
                (
                    root,
                    record.timestamp,
                    record.key.clone(),
                    record.value.clone(),
                )
            })
            .collect()
    };
    assert!(contents(with) == contents(without), "the sources differ");
    let fate = |journal: &Journal, root: RecordOrigin| {
        let ending = journal.endings.iter().find(|ending| ending.root == root);
        ending.map(|ending| ending.fate.clone())
    };
    for line in with.lines(&plan.policy.order) {
        let determined = determined(plan, &line, without);
        for &(root, record) in &line {
            let with = fate(with, root);
            let without = fate(without, root);
            // The handler rejects a record that always fails, if an outage keeps it from being exhausted.
            let last = planned_failure(plan, root, (&record.headers, record.timestamp), u32::MAX);
            let is_dead = |fate: &Option<Fate>| matches!(fate, Some(Fate::Dead(reason)) if reason == "exhausted" || reason == "http-422");
            let is_same = with == without || last.is_some() && is_dead(&with) && is_dead(&without);
            if !is_same && !Exemption::FateOfRace.covers(!determined.contains(&root)) {
                return found(
                    "scheduling",
                    format!("{root:?} is {with:?} and {without:?}"),
                );
            }
        }
    }
    Ok(())
}

/// The records of a key whose fate does not depend on when a retry is due or a gap times out.
fn determined(plan: &Plan, line: &Line<'_>, without: &Journal) -> Vec<RecordOrigin> {
    let order = &plan.policy.order;
    let fails = |(root, record): &(RecordOrigin, &Record)| {
        planned_failure(plan, *root, (&record.headers, record.timestamp), 1).is_some()
    };
    let gap = Fate::Dead("version-gap".to_owned());
    let has_gap = without
        .endings_of(line)
        .iter()
        .any(|ending| ending.fate == gap);
    if let Some(timeout) = order.gap_timeout() {
        // A version that arrives about when its gap times out may be in time or not.
        let is_close = |(index, (_, early)): (usize, &(RecordOrigin, &Record))| {
            line[index..].iter().any(|(_, late)| {
                version_of(late) < version_of(early)
                    && late.timestamp.since(early.timestamp) > timeout / 2
            })
        };
        if has_gap || line.iter().any(fails) || line.iter().enumerate().any(is_close) {
            return Vec::new();
        }
        // Either of two records with the same version may be the one that is applied.
        let count = |of| {
            line.iter()
                .filter(|(_, record)| version_of(record) == version_of(of))
                .count()
        };
        return line
            .iter()
            .filter(|(_, record)| count(record) == 1)
            .map(|(root, _)| *root)
            .collect();
    }
    if !line.iter().any(fails) || !order.is_guarded() {
        return line.iter().map(|(root, _)| *root).collect();
    }
    if rules(order).is_none_or(|rules| rules.tombstone == TombstoneVersion::Next) {
        return Vec::new();
    }
    // The newest version decides what the handler ends with.
    let newest = line
        .iter()
        .filter_map(|(_, record)| version_of(record))
        .max();
    let newest = line
        .iter()
        .filter(|(_, record)| version_of(record) == newest);
    let newest: Vec<_> = newest.map(|(root, _)| *root).collect();
    if newest.len() == 1 {
        newest
    } else {
        Vec::new()
    }
}

/// Whether the handler's capacity and the limits in `docs/reference/tenants.md` leave room for every healthy key.
fn is_below_saturation(plan: &Plan) -> bool {
    let policy = &plan.policy;
    let calls = plan.out_of_order.as_ref().expect("a swarm seed");
    let outage = plan.tenants().and_then(|tenants| tenants.outage.as_ref());
    let hangs = outage.is_some_and(|outage| outage.cause == Cause::TimedOut);
    let has_slots = policy
        .concurrency
        .is_some_and(|limit| limit * 4 <= policy.flow.window * 3);
    // The real limit has room for a short queue behind each call. A lowered one may not.
    let has_queue_room = calls.limits.queued >= policy.flow.window * policy.deferral.long_queue;
    policy.limits.rate.is_none()
        && policy.limits.flood.is_none()
        && policy.concurrency.is_none_or(|limit| limit > 4)
        && policy.flow.window > 4
        && policy
            .batch
            .is_none_or(|batch| batch.max_wait < MAX_DELAY / 10)
        && policy.deferral.tenants > 40
        && calls.memory_bytes.is_none()
        && !has_pauses(plan)
        && (!hangs || has_slots && has_queue_room && !plan.features.routes)
}

/// Whether each task has a slot for every record.
fn has_job_slots(plan: &Plan) -> bool {
    let records = plan.records * plan.partitions as usize;
    plan.policy
        .jobs
        .is_none_or(|jobs| jobs.max_open as usize > records * 3)
}

fn check_isolation(plan: &Plan, with: &Journal, without: &Journal) -> Result<(), Finding> {
    let troubled = troubled_tenants(plan, with);
    let first_calls = |journal: &Journal| -> BTreeMap<_, _> {
        let calls = journal.calls.iter().rev();
        calls
            .map(|call| ((call.root, call.attempt), call.at))
            .collect()
    };
    let times = first_calls(with);
    let usual = first_calls(without);
    let saturated = saturated_by_new_hangs(plan, with);
    let stops_its_key = |root: &RecordOrigin| {
        let mut endings = with.endings.iter().filter(|ending| ending.root == *root);
        plan.policy.order.is_strict() && endings.any(|ending| matches!(ending.fate, Fate::Dead(_)))
    };

    // A record without a key waits for no other.
    let order = &plan.policy.order;
    let keyless = with.records.iter();
    let keyless = keyless.filter(|(_, record)| order_key(order, record).is_none());
    let keyless = keyless.map(|(root, record)| vec![(*root, record)]);
    for line in with.lines(order).chain(keyless) {
        let is_troubled = line
            .iter()
            .any(|(_, record)| troubled.contains(&tenant_in(&record.headers)));
        // A job waits in a tier as a retry does.
        let has_failure = plan.policy.jobs.is_some()
            || line
                .iter()
                .any(|(root, _)| with.failed.contains(root) || stops_its_key(root));

        // Versions without room to be held pass through the first tier even without tenants. The
        // number of rounds depends on which of them finds room, and all higher versions wait.
        let is_contiguous = plan.policy.order.gap_timeout().is_some();
        let lowest_aside = line
            .iter()
            .filter(|(root, _)| {
                is_contiguous
                    && (lacks_room(plan, *root, with, without)
                        || overflows_behind_gap(plan, &line, *root, with, without))
            })
            .filter_map(|(_, record)| version_of(record))
            .min();
        for (root, record) in &line {
            for (call, at) in times.range((*root, 0)..=(*root, 2)) {
                let is_late = |usual: &&Duration| {
                    let had_no_slot = saturated
                        .iter()
                        .any(|period| *usual <= period.end() && at >= period.start());
                    *at > **usual + MAX_DELAY
                        && !Exemption::TroubledTenant.covers(is_troubled)
                        && !Exemption::DelayBehindRetry.covers(has_failure && *root != line[0].0)
                        && !Exemption::NoRoomToHold
                            .covers(lowest_aside.is_some() && version_of(record) >= lowest_aside)
                        && !Exemption::ManyNewHangs.covers(had_no_slot)
                        && !Exemption::FirstCallsHang.covers(follows_first_hangs(
                            plan,
                            with,
                            **usual..*at,
                        ))
                };
                if let Some(usual) = usual.get(call).filter(is_late) {
                    return found(
                        "isolation",
                        format!("{call:?} is called at {at:?} and {usual:?}"),
                    );
                }
            }
        }
    }
    Ok(())
}

/// The periods in which hanging calls may hold all slots of a worker, because too many tenants have
/// started to hang and have had no timeout yet.
fn saturated_by_new_hangs(plan: &Plan, journal: &Journal) -> Vec<RangeInclusive<Duration>> {
    let timeout = plan.policy.handler_timeout;
    let mut hangs = Vec::new();
    let mut first_hangs: BTreeMap<Tenant, Duration> = BTreeMap::new();
    for call in &journal.calls {
        let record = &journal.records[&call.root];
        let failure = planned_failure(
            plan,
            call.root,
            (&record.headers, record.timestamp),
            call.attempt,
        );
        if failure.is_some_and(|(cause, _)| cause == Cause::TimedOut) {
            let tenant = tenant_in(&record.headers);
            hangs.push(call.at);
            first_hangs.entry(tenant).or_insert(call.at);
        }
    }
    let mut periods = Vec::new();
    for &now in &hangs {
        let is_in_flight = |at: &&Duration| (**at..**at + timeout).contains(&now);
        let calls = hangs.iter().filter(is_in_flight).count();
        let new_hangs = first_hangs.values().filter(is_in_flight).count();
        if new_hangs > MAX_NEW_HANGS && plan.policy.concurrency.is_some_and(|limit| calls >= limit)
        {
            periods.push(now..=now + timeout);
        }
    }
    periods
}

/// Whether a record has no room to be held, for a reason other than tenants.
fn lacks_room(plan: &Plan, root: RecordOrigin, with: &Journal, without: &Journal) -> bool {
    // All keys share the worker's limit. If both runs exceed it, timing decides which key has room.
    // The records of one fetch are all held if there was room before it.
    let is_shared = plan.policy.order.held.per_worker < with.records.len();
    let overflows_too = |at: &Duration| {
        let mut times = without.put_aside.values().chain(&without.held_beyond_limit);
        times.any(|time| time.abs_diff(*at) <= MAX_DELAY)
    };
    without.put_aside.contains_key(&root)
        || is_shared && with.put_aside.get(&root).is_some_and(overflows_too)
}

/// Whether a record exceeds `held-per-key` behind a gap that its key also has without tenants.
/// A few milliseconds then decide how many versions are evaluated before the held ones have left.
fn overflows_behind_gap(
    plan: &Plan,
    line: &Line<'_>,
    root: RecordOrigin,
    with: &Journal,
    without: &Journal,
) -> bool {
    let Some(&at) = with.put_aside.get(&root) else {
        return false;
    };
    let version = version_of(&with.records[&root]);
    let lower_held = |journal: &Journal| {
        line.iter()
            .filter(|(_, record)| version_of(record) < version)
            .filter_map(|(lower, _)| journal.held.get(lower))
            .filter(|since| since.abs_diff(at) <= MAX_DELAY)
            .count()
    };
    lower_held(with) >= plan.policy.order.held.per_key && lower_held(without) > 0
}

/// The tenants that are limited, paused or failing.
fn troubled_tenants(plan: &Plan, journal: &Journal) -> BTreeSet<Tenant> {
    let Some((limits, tenants)) = plan.policy.tenants.as_ref().zip(plan.tenants()) else {
        return BTreeSet::new();
    };
    let all = journal
        .records
        .values()
        .map(|record| tenant_in(&record.headers));
    let mut troubled: BTreeSet<_> = all
        .filter(|tenant| {
            limits.of(tenant).rate.is_some()
                || limits.of(tenant).concurrency.is_some()
                || tenants.outage_of(tenant).is_some()
        })
        .collect();
    for (_, action) in plan.swarm.iter().flat_map(|swarm| &swarm.actions) {
        if let Action::PauseTenant(tenant) = action {
            troubled.insert(tenant.clone());
        }
    }
    // Each worker sees only some of a tenant's calls, so any five failures may open a breaker.
    let mut failures: BTreeMap<Tenant, u32> = BTreeMap::new();
    for call in journal.calls.iter().filter(|call| call.has_failed) {
        let tenant = tenant_in(&journal.records[&call.root].headers);
        *failures.entry(tenant).or_default() += 1;
    }
    troubled.extend(
        failures
            .into_iter()
            .filter(|(_, count)| *count >= 5)
            .map(|(tenant, _)| tenant),
    );
    troubled
}
