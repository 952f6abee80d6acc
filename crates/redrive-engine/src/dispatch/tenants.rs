//! Divides the handler's slots among the tenants of a worker.
//!
//! A record that owns its key waits here for its tenant's *turn*, and then enters the call queues.
//! The next turn goes to the tenant that holds the fewest slots for its weight, and among equals to
//! the one that has used the least slot time. So a tenant with slow calls gets fewer of them.
//! A healthy tenant that holds no slot passes the others, which may be many and all fail.
//!
//! With `sources` and no `tenants` table, each source topic is a tenant. Its records may belong to many
//! customers, so it has neither a circuit breaker nor a `Retry-After` of its own. With neither key, no
//! tenant is ever active.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use redrive_core::config::limits::{Rate, Share, Shares};
use redrive_core::config::policy::Policy;
use redrive_core::config::tenant::{Tenant, TenantLimits, TenantStatus};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::{Lane, Partition};
use redrive_core::time::{Monotonic, Now};

use self::activity::{Activity, FailedCall};
use self::evidence::{Evidence, Standing};
use self::hanging::HangingSlots;
use self::pace::Pace;
use self::ranking::{Group, Listing, Ranking};
use super::breaker::Signal;
use super::concurrency::{Load, Purpose};
use super::health::Health;
use super::queue::share_of;
use super::rate::TokenBucket;
use super::whole;
use crate::call::TenantSlots;
use crate::delivery::ActiveDelivery;

mod activity;
mod evidence;
mod hanging;
mod pace;
mod ranking;

/// A tenant may hold this many slots for each one that it leaves free. Alone, it gets 7 of 8.
const SLOTS_PER_FREE_SLOT: usize = 7;

/// One slot in this many is left to tenants that hold none, in case several others hang.
const SLOTS_PER_RESERVED_SLOT: usize = 16;

/// Healthy tenants pass the others at most this many times in a row, so that those still get turns.
const MAX_PASSES: usize = 3;

/// The longest interval between the probes of a tenant, if the pipeline has no breaker.
const PROBE_EVERY: Duration = Duration::from_secs(5);

/// An idle tenant is known to be healthy for this long, as long as its failures are counted.
const HEALTH_LASTS: Duration = Duration::from_secs(60);

/// How often waiting records, backlogs and idle tenants are checked.
pub(super) const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

/// A record that would wait longer than this for its tenant's limits is deferred.
const MAX_WAIT: Duration = Duration::from_millis(250);

/// An idle tenant is remembered for at least this long.
const MIN_REMEMBERED: Duration = Duration::from_secs(1);

/// A tenant that fills the window is deferred once its records wait this long. A faster handler gets
/// past its burst about as soon as deferring would.
const BURST_WAIT: Duration = Duration::from_millis(10);

/// Beyond this many tenants, the idle ones lose their health and their count of failures.
const MAX_REMEMBERED: usize = 10_000;

/// Beyond this many, they also lose their rate and breaker. They take about 30 MB.
const MAX_LIMITED: usize = 50_000;

#[derive(Debug)]
pub(crate) struct Tenants {
    limits: Arc<TenantLimits>,
    are_used: bool,
    are_topics: bool,
    /// The worker's fraction of each rate and concurrency.
    share: f64,
    active: HashMap<Tenant, Activity, FixedState>,
    ranking: Ranking,
    /// The turns of healthy tenants since another tenant had one.
    passes: usize,
    /// The slot time of the tenant that had the last turn. An idle tenant earns no credit.
    used: Duration,
    slots: usize,
    waiting: usize,
    /// Whether a tenant has been in the call queues without a call in flight since they were last empty.
    has_queued_newcomer: bool,
    evidence: Evidence,
    hanging: HangingSlots,
    pace: Pace,
}

/// A worker's part of the limits of one tenant.
#[derive(Clone, Copy, Debug)]
struct WorkerLimit {
    weight: u32,
    /// Per second.
    rate: Option<f64>,
    concurrency: Option<usize>,
}

/// The slots of a worker. Each call has room for `per_call` records.
#[derive(Clone, Copy, Debug)]
pub(super) struct Capacity {
    pub(super) slots: usize,
    pub(super) per_call: usize,
    /// The size of a task's window.
    pub(super) window: usize,
    /// The most deferred records of a tenant that are loaded at a time.
    pub(super) load_size: usize,
}

/// How a further record of a tenant would fare in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Congestion {
    None,
    /// It would wait too long, or keep other tenants out.
    Congested,
    /// It is the next probe, which goes before the backlog.
    Probe,
    /// The worker gets past it soon, at its current [`Pace`].
    Fast,
}

/// How many of its deferred records in one task a tenant can use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    pub(crate) to_load: usize,
    /// What its limits allow before the next sweep, less those that wait for their turn.
    pub(crate) to_admit: usize,
}

impl Demand {
    pub(super) const NONE: Self = Self::up_to(0);

    pub(super) const fn up_to(records: usize) -> Self {
        Self {
            to_load: records,
            to_admit: records,
        }
    }
}

impl Tenants {
    pub(super) fn new(policy: &Policy, seed: u64) -> Self {
        Self {
            limits: policy.tenants.clone().unwrap_or_default(),
            are_used: policy.has_turns(),
            are_topics: policy.topics_take_turns(),
            share: 1.0,
            active: HashMap::with_hasher(FixedState::with_seed(seed)),
            ranking: Ranking::default(),
            passes: 0,
            used: Duration::ZERO,
            slots: 0,
            waiting: 0,
            has_queued_newcomer: false,
            evidence: Evidence::default(),
            hanging: HangingSlots::new(policy.handler_timeout),
            pace: Pace::default(),
        }
    }

    /// Whether records take turns at all.
    pub(super) const fn are_used(&self) -> bool {
        self.are_used
    }

    pub(super) const fn are_topics(&self) -> bool {
        self.are_topics
    }

    /// Whether the failures of some records of a tenant stop its others.
    pub(super) fn has_breaker(&self, tenant: &Tenant) -> bool {
        self.are_used && is_named(tenant) && !self.are_topics
    }

    pub(crate) fn set_limits(&mut self, limits: Arc<TenantLimits>) {
        self.limits = limits;
    }

    /// Applies the limits. The worker has these fractions of its site, and of the partitions.
    pub(super) fn rescale(&mut self, site: f64, partitions: f64, now: Monotonic) {
        self.share = site
            * if self.limits.is_partitioned {
                1.0
            } else {
                partitions
            };
        for tenant in self.active.keys().cloned().collect::<Vec<_>>() {
            let limit = self.limit_of(&tenant);
            self.update(&tenant, now, |activity| {
                activity.weight = limit.weight;
                activity.concurrency = limit.concurrency;
                activity.bucket.set_rate(limit.rate, now);
            });
        }
    }

    /// Starts the turn of a record at once, if no other is due and the tenant's limits allow it.
    pub(super) fn try_turn(
        &mut self,
        tenant: &Tenant,
        capacity: Capacity,
        now: Monotonic,
    ) -> Option<TenantSlots> {
        let is_free = |activity: &Activity| {
            activity.waiting() == 0
                && activity.calls_until(now, now) > 0
                && self.has_slot(activity, capacity, now)
        };
        let is_first = self.pick(capacity, now).is_none();
        (is_first && self.active.get(tenant).is_none_or(is_free))
            .then(|| self.start(tenant, capacity, now))
    }

    pub(super) fn wait(&mut self, tenant: &Tenant, id: DeliveryId, now: Monotonic) {
        self.update(tenant, now, |activity| {
            activity
                .queues
                .of_mut(share_of(id.lane))
                .push_back((id, now));
        });
    }

    /// Takes the record whose turn is next, if its tenant may have another slot.
    pub(super) fn next(
        &mut self,
        weights: &Shares,
        capacity: Capacity,
        now: Monotonic,
    ) -> Option<(Tenant, DeliveryId)> {
        self.unblock(capacity, now);
        let (tenant, next) = self.pick(capacity, now)?;
        let tenant = tenant.clone();
        self.used = next.used;
        let next = self.update(&tenant, now, |Activity { queues, shares, .. }| {
            let share = shares.next(weights, |share| !queues.of(share).is_empty())?;
            queues.of_mut(share).pop_front()
        });
        Some((tenant, next?.0))
    }

    /// Starts the turn of a record that no longer waits here.
    pub(super) fn start(
        &mut self,
        tenant: &Tenant,
        capacity: Capacity,
        now: Monotonic,
    ) -> TenantSlots {
        let (slots, held, is_healthy) = self.update(tenant, now, |activity| {
            let slots = slots_of_next(activity, capacity);
            activity.slots += slots;
            activity.calls += 1;
            activity.scheduled_at = None;
            activity.bucket.take(now);
            (slots, activity.slots, activity.is_healthy)
        });
        self.passes = if is_healthy {
            self.passes.saturating_add(1)
        } else {
            0
        };
        self.has_queued_newcomer |= slots == held;
        TenantSlots {
            slots,
            since: now,
            beside: held - slots,
            called_at: now,
            shares_failure: false,
        }
    }

    /// Whether the next turn goes to a tenant that holds no slot.
    pub(super) fn next_holds_no_slot(&self) -> bool {
        self.ranking.firsts().any(|(rank, _)| rank.share == 0)
    }

    /// Whether such a tenant is next, and none is in the call queues.
    pub(super) fn awaits_newcomer(&self) -> bool {
        !self.has_queued_newcomer && self.next_holds_no_slot()
    }

    /// The tenants that have no call in flight, given the tenant of each record in the call queues.
    pub(super) fn newcomers<'a>(
        &self,
        queued: impl Iterator<Item = &'a Tenant>,
    ) -> BTreeSet<&'a Tenant> {
        let mut counts: BTreeMap<&Tenant, usize> = BTreeMap::new();
        for tenant in queued {
            *counts.entry(tenant).or_default() += 1;
        }
        counts
            .into_iter()
            .filter(|(tenant, count)| {
                self.active
                    .get(*tenant)
                    .is_some_and(|activity| activity.calls == *count)
            })
            .map(|(tenant, _)| tenant)
            .collect()
    }

    /// The calls of a tenant in the call queues have ended since its turn.
    pub(super) const fn on_queued_newcomer(&mut self) {
        self.has_queued_newcomer = true;
    }

    /// Gives the next turn to a healthy tenant that holds no slot. Returns `false` if none waits.
    pub(super) fn prefer_healthy(&mut self) -> bool {
        let is_waiting = self.ranking.first_without_slot(Group::Healthy).is_some();
        if is_waiting {
            self.passes = 0;
        }
        is_waiting
    }

    /// The number of records that wait for their turn.
    pub(crate) const fn waiting(&self) -> usize {
        self.waiting
    }

    /// Whether a tenant is stopped or hangs.
    pub(crate) fn is_failing(&self, tenant: &Tenant, now: Monotonic) -> bool {
        self.is_stopped(tenant, now) || self.hangs(tenant)
    }

    fn hangs(&self, tenant: &Tenant) -> bool {
        self.active.get(tenant).map(Activity::group) == Some(Group::Hanging)
    }

    pub(super) fn is_healthy(&self, tenant: &Tenant) -> bool {
        self.active
            .get(tenant)
            .is_some_and(|activity| activity.is_healthy)
    }

    /// Whether a tenant with a record in the call queues has no recent result, and no call in flight.
    pub(super) fn is_untried(&self, tenant: &Tenant) -> bool {
        self.active
            .get(tenant)
            .is_some_and(|activity| activity.calls == 1 && activity.standing() == Standing::Unknown)
    }

    /// A call of this tenant probes the pipeline's breaker. Another would add no information.
    pub(super) fn use_as_probe(&mut self, tenant: &Tenant, now: Monotonic) {
        self.update(tenant, now, |activity| activity.is_healthy = false);
    }

    /// Every record that has had its turn has left the call queues.
    pub(super) const fn on_queues_empty(&mut self) {
        self.has_queued_newcomer = false;
    }

    /// `WaitingTenant` if a tenant with no call in flight is in the call queues, or has the next turn.
    pub(super) fn purpose(&self) -> Purpose {
        if self.has_queued_newcomer || self.next_holds_no_slot() {
            Purpose::WaitingTenant
        } else {
            Purpose::Work
        }
    }

    /// Frees the slots of a record, if it holds any.
    pub(crate) fn end_turn(&mut self, record: &mut ActiveDelivery, now: Monotonic) {
        let turn = &mut record.turn;
        let slots = std::mem::take(&mut turn.slots);
        if slots > 0 {
            let time = now
                .since(turn.since)
                .saturating_mul(slots.try_into().unwrap_or(1));
            self.update(&record.tenant, now, |activity| {
                activity.slots -= slots;
                activity.calls -= 1;
                activity.used += time / activity.weight;
                activity.ended_at = now;
            });
            self.pace.on_turn_ended(now);
        }
    }

    /// A turn has led to no execution, so a hanging tenant keeps its time. Otherwise the record would
    /// be deferred until the next one, and could lose that in the same way.
    pub(super) fn keep_schedule(&mut self, tenant: &Tenant, now: Monotonic) {
        if self.hangs(tenant) {
            self.update(tenant, now, |activity| {
                activity.scheduled_at = activity.scheduled_at.or(Some(now));
            });
        }
    }

    /// A turn has led to no call. With a low rate, its record would otherwise be deferred until the next
    /// token, and could lose that in the same way.
    pub(super) fn refund_turn(&mut self, tenant: &Tenant, now: Monotonic) {
        self.update(tenant, now, |activity| activity.bucket.refund());
        self.keep_schedule(tenant, now);
    }

    /// Whether a failure is the tenant's own, and says nothing about the handler.
    pub(super) fn fails_alone(&self, tenant: &Tenant, now: Monotonic) -> bool {
        // If only the pipeline's breaker can stop its calls, an old response is not enough.
        self.evidence.has_other_responded(tenant)
            && (self.has_breaker(tenant) || self.evidence.serves_healthy(now))
    }

    /// What a call says about the load of the handler, apart from the tenant's own failures.
    pub(super) fn load_for_all(&self, load: Load, tenant: &Tenant, now: Monotonic) -> Load {
        let is_own = self.fails_alone(tenant, now);
        let is_rejection = matches!(load, Load::Unavailable | Load::Throttled);
        if is_rejection && (is_own || self.evidence.rejects_by_tenant(now)) {
            // It has taken a slot like any other response, so the limit may have to grow.
            Load::Error
        } else if is_own && load == Load::TimedOut {
            Load::NoInformation
        } else {
            load
        }
    }

    /// Passes what a call says about the handler to the breaker of its tenant.
    pub(super) fn record_signal(
        &mut self,
        record: &ActiveDelivery,
        signal: Signal,
        probe_every: Option<Duration>,
        now: Now,
    ) {
        if !self.are_used {
            return;
        }
        let probe_every = probe_every.unwrap_or(PROBE_EVERY);
        let tenant = &record.tenant;
        let has_failed = record.symptom.is_failure();
        let started = record.turn.called_at;
        let call = FailedCall {
            started,
            has_hung: self.has_hung(record.turn, now.mono),
            responded_from: self.evidence.responded_from(),
        };
        let has_breaker = self.has_breaker(tenant);
        let standing = self.update(tenant, now.mono, |activity| {
            let before = activity.standing();
            activity.record_call(signal, started, now.mono);
            if has_breaker && (has_failed || activity.health.is_some()) {
                activity
                    .health
                    .get_or_insert_default()
                    .record(record, record.turn.beside, now);
            }
            // A 500 stops a tenant only if most of its keys fail.
            let may_stop = has_breaker && (signal.is_failure() || activity.is_failing());
            // Records without a tenant have nothing in common, so one says nothing about the next.
            match (is_named(tenant), has_failed) {
                (true, true) => {
                    activity.record_failure(call, now.mono, may_stop.then_some(probe_every));
                }
                (true, false) => activity.record_response(started),
                (false, _) => {}
            }
            match activity.group() {
                Group::Hanging => activity.standing(),
                Group::Healthy | Group::Other => before,
            }
        });
        if has_failed {
            self.evidence.record_failure(tenant, standing, now.mono);
        } else {
            self.evidence
                .record_response(tenant, standing, started, now.mono);
        }
    }

    pub(super) fn has_hung(&self, turn: TenantSlots, now: Monotonic) -> bool {
        !turn.shares_failure && self.hanging.is_hang(now.since(turn.called_at))
    }

    /// Applies a `Retry-After` to the tenant of a record, unless other tenants share the failure.
    pub(super) fn retry_after(&mut self, record: &ActiveDelivery, wait: Duration, now: Monotonic) {
        let tenant = &record.tenant;
        if self.has_breaker(tenant) && !record.turn.shares_failure {
            self.update(tenant, now, |activity| activity.retry_after(wait, now));
        }
    }

    /// A batch with a record of this tenant has an unknown outcome.
    pub(super) fn suspect(&mut self, tenant: &Tenant, now: Monotonic) {
        self.update(tenant, now, |activity| activity.is_suspect = true);
    }

    /// An operator has resumed a tenant, which also closes its breaker.
    pub(crate) fn resume(&mut self, tenant: &Tenant, now: Monotonic) {
        self.update(tenant, now, Activity::reset);
    }

    pub(crate) fn is_stopped(&self, tenant: &Tenant, now: Monotonic) -> bool {
        self.active
            .get(tenant)
            .is_some_and(|activity| activity.is_stopped(now))
    }

    /// The estimate of a tenant, if it blames the failures on the tenant and not on its records.
    pub(super) fn failing_health(&mut self, tenant: &Tenant) -> Option<&mut Health> {
        let health = self.active.get_mut(tenant)?.health.as_deref_mut();
        health.filter(|health| health.spares_attempts())
    }

    pub(super) fn congestion(
        &self,
        tenant: &Tenant,
        capacity: Capacity,
        now: Monotonic,
    ) -> Congestion {
        match self.active.get(tenant) {
            Some(activity) if activity.is_open() => {
                if activity.calls_until(now, now) > activity.waiting() {
                    Congestion::Probe
                } else {
                    Congestion::Congested
                }
            }
            Some(activity) if self.has_excess(activity, 1, capacity, now) => Congestion::Congested,
            Some(_) if self.is_fast(now) => Congestion::Fast,
            Some(_) | None => Congestion::None,
        }
    }

    pub(super) fn demand(
        &self,
        tenant: &Tenant,
        partition: Partition,
        capacity: Capacity,
        now: Monotonic,
    ) -> Demand {
        let Some(activity) = self.active.get(tenant) else {
            // Its first record makes it active.
            return Demand {
                to_admit: 1,
                ..Demand::up_to(capacity.per_call)
            };
        };
        let soon = now.plus(SWEEP_INTERVAL * 2);
        if activity.awaits_new_record(now) {
            return Demand::NONE;
        }
        let queue = activity.queues.of(Share::New).iter();
        let waiting = queue.filter(|(id, _)| id.partition == partition && id.lane == Lane::Held);
        let calls = activity.calls_until(now, soon);
        Demand {
            to_load: activity
                .calls_until(now, now.plus(Duration::from_secs(2)))
                .min(capacity.load_size),
            to_admit: calls.min(capacity.per_call).saturating_sub(waiting.count()),
        }
    }

    pub(super) fn has_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// Forgets idle tenants, and takes out the records that have waited too long and `can_evict`.
    ///
    /// A record that `is_verified` stays for the next token. It would be verified again when it is
    /// loaded, and so lose every token of a stopped tenant to a verification.
    pub(super) fn sweep(
        &mut self,
        capacity: Capacity,
        now: Monotonic,
        can_evict: impl Fn(DeliveryId) -> bool,
        is_verified: impl Fn(DeliveryId) -> bool,
    ) -> Vec<DeliveryId> {
        let count = self.active.len();
        self.active.retain(|_, activity| {
            !activity.is_idle()
                || count <= MAX_LIMITED && activity.is_limited(now)
                || count <= MAX_REMEMBERED
                    && (activity.status(now).failures > 0
                        || activity.is_healthy && now.since(activity.ended_at) < HEALTH_LASTS
                        || now.since(activity.ended_at) < MIN_REMEMBERED)
        });
        let is_behind = |activity: &Activity| {
            activity.waited(now) >= MAX_WAIT && self.has_excess(activity, 0, capacity, now)
        };
        let behind = self
            .active
            .iter()
            .filter(|(_, activity)| is_behind(activity));
        let awaits_turn = |activity: &Activity| {
            activity.slots == 0
                && matches!(activity.listing, Some(Listing::Turns(_)))
                && self.has_slot(activity, capacity, now)
        };
        let behind: BTreeMap<_, _> = behind
            .map(|(tenant, activity)| (tenant.clone(), awaits_turn(activity)))
            .collect();
        let mut leaving = Vec::new();
        for (tenant, keeps_rank) in behind {
            self.update(&tenant, now, |activity| {
                let is_stopped = activity.is_stopped(now);
                let has_resumed = activity.resumes_at() <= now;
                for share in Share::ALL {
                    // One retry or replay stays, or a backlog would take every token before it.
                    // A tenant with no waiting record would lose its rank to those that came later.
                    let mut stays = !is_stopped && (share != Share::New || keeps_rank);
                    activity.queues.of_mut(share).retain(|(id, since)| {
                        let leaves = !std::mem::take(&mut stays)
                            && match id.lane {
                                Lane::Source | Lane::Control | Lane::Tier(_) | Lane::Replay => {
                                    now.since(*since) >= MAX_WAIT
                                }
                                Lane::Held => is_stopped && !(has_resumed && is_verified(*id)),
                            }
                            && can_evict(*id);
                        if leaves {
                            leaving.push(*id);
                        }
                        !leaves
                    });
                }
            });
        }
        leaving
    }

    /// Takes out the waiting records of a task: all of them, or those of one tenant.
    pub(super) fn take_waiting(
        &mut self,
        partition: Partition,
        tenant: Option<&Tenant>,
        now: Monotonic,
    ) -> Vec<DeliveryId> {
        let tenants: Vec<_> = match tenant {
            Some(tenant) => vec![tenant.clone()],
            None => self.active.keys().cloned().collect(),
        };
        let mut taken = Vec::new();
        for tenant in tenants {
            self.update(&tenant, now, |activity| {
                for share in Share::ALL {
                    activity.queues.of_mut(share).retain(|(id, _)| {
                        if id.partition == partition {
                            taken.push(*id);
                        }
                        id.partition != partition
                    });
                }
            });
        }
        taken
    }

    /// Gives the tenants whose wait has ended their rank among the turns, and the hanging ones that
    /// find no room a time for their next call.
    pub(super) fn unblock(&mut self, capacity: Capacity, now: Monotonic) {
        while let Some(tenant) = self.ranking.unblocked(now).cloned() {
            self.update(&tenant, now, |_| ());
        }
        while let Some(tenant) = self.ranking.first_without_slot(Group::Hanging)
            && self
                .active
                .get(tenant)
                .is_some_and(|activity| !self.has_slot(activity, capacity, now))
        {
            let tenant = tenant.clone();
            let at = self.hanging.schedule(capacity, now);
            self.update(&tenant, now, |activity| activity.scheduled_at = Some(at));
        }
    }

    /// When something may change without another event.
    pub(super) fn next_deadline(&self) -> Option<Monotonic> {
        self.ranking.next_unblocking()
    }

    pub(super) fn statuses(&self, now: Monotonic) -> impl Iterator<Item = (&Tenant, TenantStatus)> {
        self.active
            .iter()
            .map(move |(tenant, activity)| (tenant, activity.status(now)))
    }

    /// Whether a tenant, with `more` records, has more than it should keep in memory.
    fn has_excess(
        &self,
        activity: &Activity,
        more: usize,
        capacity: Capacity,
        now: Monotonic,
    ) -> bool {
        let waiting = activity.waiting();
        let waited = activity.waited(now);
        let is_limited = waiting + more > activity.calls_until(now, now.plus(MAX_WAIT));
        let is_burst =
            waited >= BURST_WAIT && waiting * 8 >= capacity.window && waiting * 4 >= self.waiting;
        let hangs = waited.min(now.since(activity.ended_at)) >= MAX_WAIT
            && !self.has_slot(activity, capacity, now);
        // Many busy topics fill the window together, and a quiet one would wait for the lead of each.
        let is_overloaded = self.are_topics
            && waited >= MAX_WAIT
            && waiting > capacity.per_call
            && self.waiting * 4 >= capacity.window;
        is_limited || hangs || (is_burst || is_overloaded) && !self.is_fast(now)
    }

    /// Whether any record is reached soon without deferring others. That takes the copier's limit on
    /// how many can precede it.
    fn is_fast(&self, now: Monotonic) -> bool {
        self.are_topics && self.pace.is_fast(now)
    }

    /// The tenant whose turn is next, if one may have another slot.
    fn pick(&self, capacity: Capacity, now: Monotonic) -> Option<(&Tenant, &Activity)> {
        let candidates = self.ranking.firsts().filter_map(|(rank, tenant)| {
            let activity = self.active.get(tenant)?;
            let passes =
                rank.group == Group::Healthy && activity.slots == 0 && self.passes < MAX_PASSES;
            self.has_slot(activity, capacity, now).then_some((
                (!passes, rank.share, rank.used, rank.number),
                (tenant, activity),
            ))
        });
        Some(candidates.min_by_key(|(order, _)| *order)?.1)
    }

    /// Whether a tenant may hold another slot. Unless it hangs, it may always hold one.
    fn has_slot(&self, activity: &Activity, capacity: Capacity, now: Monotonic) -> bool {
        let more = slots_of_next(activity, capacity);
        let weight = activity.weight;
        let left = capacity.slots.saturating_sub(self.slots + more);
        let most = left
            .saturating_mul(weight.try_into().unwrap_or(1))
            .saturating_mul(SLOTS_PER_FREE_SLOT);
        let is_fair = activity.slots == 0
            || activity.slots + more <= most && left >= capacity.slots / SLOTS_PER_RESERVED_SLOT;
        is_fair
            && activity
                .concurrency
                .is_none_or(|most| activity.calls < most)
            && (activity.group() != Group::Hanging
                || self.hanging.has_room(activity.scheduled_at, capacity, now))
    }

    fn limit_of(&self, tenant: &Tenant) -> WorkerLimit {
        let limit = self.limits.of(tenant);
        let per_second = |rate: Rate| f64::from(rate.count) / rate.per.as_secs_f64();
        // A share such as 1/49 is not exact, and must not round a whole result down.
        let part = |calls: u32| whole(f64::from(calls) * self.share + 1e-9);
        WorkerLimit {
            weight: limit.weight.max(1),
            rate: limit.rate.map(|rate| per_second(rate) * self.share),
            concurrency: limit.concurrency.map(|calls| part(calls).max(1)),
        }
    }

    /// Changes a tenant, and keeps the totals and its listing up to date.
    fn update<T: Default>(
        &mut self,
        tenant: &Tenant,
        now: Monotonic,
        change: impl FnOnce(&mut Activity) -> T,
    ) -> T {
        let Some(activity) = self.active.get_mut(tenant) else {
            if !self.are_used {
                return T::default();
            }
            let limit = self.limit_of(tenant);
            let bucket = TokenBucket::full(limit.rate, now);
            let activity = Activity::new(limit.weight, limit.concurrency, bucket);
            self.active.insert(tenant.clone(), activity);
            return self.update(tenant, now, change);
        };
        if activity.listing.is_none() {
            activity.used = activity.used.max(self.used);
        }
        self.slots -= activity.slots;
        self.waiting -= activity.waiting();
        self.hanging.taken -= activity.hanging_slots();
        let result = change(activity);
        self.hanging.taken += activity.hanging_slots();
        self.slots += activity.slots;
        self.waiting += activity.waiting();
        self.pace.set_waiting(self.waiting, now);
        self.ranking.update(tenant, activity, now);
        result
    }
}

/// The slots that the next record of a tenant takes.
const fn slots_of_next(activity: &Activity, capacity: Capacity) -> usize {
    if activity.is_suspect {
        capacity.per_call
    } else {
        1
    }
}

fn is_named(tenant: &Tenant) -> bool {
    !tenant.as_str().is_empty()
}
