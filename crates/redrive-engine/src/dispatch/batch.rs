//! Forms batches from the call queues, and hands their results to each record.
//!
//! Records stay in the call queues until their batch is sent. So every limit and precondition of a
//! call is checked when the call starts, and not when the record began to wait. Batches cannot
//! be combined with routes, so there is one destination.

use std::collections::{BTreeMap, VecDeque};
use std::hash::BuildHasher;
use std::time::Duration;

use bytes::Bytes;
use hashbrown::HashSet;
use redrive_core::config::batch::BatchLimits;
use redrive_core::config::limits::{Share, Shares};
use redrive_core::config::policy::{OrderKey, OrderPolicy, Policy};
use redrive_core::failure::classify::classify;
use redrive_core::failure::outcome::{Cause, Failure, Outcome};
use redrive_core::record::class::{Class, Reason};
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::position::Partition;
use redrive_core::retry::{self, Step};
use redrive_core::time::Monotonic;
use redrive_core::worker::batch::{self, Batch, BatchId};
use redrive_core::worker::breaker::BreakerState;
use redrive_core::worker::event::Delivery;

use super::attempt::FailingKeys;
use super::complete::load_of;
use super::concurrency::{ConcurrencyLimiter, Load};
use super::limits::WorkerLimits;
use super::queue::{self, End};
use super::scheduler::Scheduler;
use crate::call::{ConcurrencyPermit, DestinationId};
use crate::context::Context;
use crate::delivery::{ActiveDelivery, DeliveryStage};
use crate::outbox::Timer;
use crate::task::Task;
use crate::tasks::Tasks;

pub(super) const DESTINATION: DestinationId = DestinationId(0);

/// The longest `Retry-After` for which the halves of a batch keep their keys and wait in memory.
const MAX_SPLIT_WAIT: Duration = Duration::from_secs(10);

/// How many queued records are checked for deferred ones of their keys. A batch that is already
/// larger is worth its wait.
const CHECKED_FOR_BACKLOG: usize = 64;

/// The batches of a worker.
#[derive(Debug)]
pub(super) struct Batches {
    limits: BatchLimits,
    last_id: BatchId,
    /// Batches that the runtime has not taken yet.
    unsent: VecDeque<Batch>,
    in_flight: BTreeMap<BatchId, BatchCall>,
    /// The records of all batches in flight.
    records: usize,
    /// The queue whose first record did not fit into the last batch. It starts the next one.
    carried: Option<(Partition, Share)>,
    /// When the queued records have waited for `max-wait`.
    due_at: Option<Monotonic>,
}

#[derive(Debug)]
struct BatchCall {
    /// The task of each record that this worker still owns.
    partitions: Vec<Partition>,
    permit: Option<ConcurrencyPermit>,
}

/// Whether the queued records should be sent.
pub(super) enum Readiness {
    NotDue,
    /// A batch of this many records is due.
    Due {
        records: usize,
    },
    /// A scheduled queue has no waiting record, which forming a batch corrects.
    NoWaitingRecord,
}

/// What the records of a batch have so far.
#[derive(Default)]
pub(super) struct Contents {
    ids: HashSet<Bytes>,
    /// Hashes of the order keys. A key is unique within a task, but can be in several partitions.
    keys: HashSet<u64>,
    bytes: usize,
}

impl Contents {
    /// Returns whether the record shares no id and no key with an earlier one.
    pub(super) fn add(&mut self, envelope: &Envelope, order: &OrderPolicy) -> bool {
        self.bytes += batch::estimated_size(envelope);
        let ids: Vec<_> = batch::ids(envelope).collect();
        let has_new_ids = ids.iter().all(|id| !self.ids.contains(id));
        self.ids.extend(ids);
        let key = if order.key == OrderKey::Partition {
            None
        } else {
            order.key_of(envelope)
        };
        let hash = key.map(|key| self.keys.hasher().hash_one(key));
        hash.is_none_or(|hash| self.keys.insert(hash)) && has_new_ids
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Batches {
    pub(super) fn new(limits: BatchLimits) -> Self {
        Self {
            limits,
            last_id: BatchId::default(),
            unsent: VecDeque::new(),
            in_flight: BTreeMap::new(),
            records: 0,
            carried: None,
            due_at: None,
        }
    }

    /// The number of calls that carry this many records in flight.
    pub(super) fn calls(&self, records: usize) -> usize {
        records.saturating_sub(self.records) + self.in_flight.len()
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// The runtime cancels the task's batches. One with records of other tasks still reports its end.
    /// Returns the permits of the others.
    pub(super) fn remove_task(&mut self, partition: Partition) -> Vec<ConcurrencyPermit> {
        let cancelled = self.in_flight.extract_if(.., |_, call| {
            call.partitions.retain(|other| *other != partition);
            call.partitions.is_empty()
        });
        let permits = cancelled.filter_map(|(_, call)| call.permit).collect();
        let calls = self.in_flight.values();
        self.records = calls.map(|call| call.partitions.len()).sum();
        permits
    }

    pub(super) const fn limits(&self) -> BatchLimits {
        self.limits
    }

    pub(super) const fn next_deadline(&self) -> Option<Monotonic> {
        self.due_at
    }

    pub(super) const fn clear_deadline(&mut self) {
        self.due_at = None;
    }

    /// Sets the deadline of a batch that is not due. `in_flight` counts the worker's records.
    pub(super) fn readiness(
        &mut self,
        scheduler: &Scheduler,
        tasks: &Tasks,
        in_flight: usize,
        cx: &Context<'_>,
    ) -> Readiness {
        let limits = self.limits;
        let now = cx.now.mono;
        let mut queued = 0;
        let mut due_at = now.plus(limits.max_wait);
        for (partition, share) in scheduler.iter() {
            let first = tasks
                .get(partition)
                .and_then(|task| Some((task, task.waiting(task.dispatch.first(share)?)?)));
            let Some((task, first)) = first else {
                return Readiness::NoWaitingRecord;
            };
            let queue = task.dispatch.queued.of(DESTINATION, share);
            queued += queue.len();
            let gains_nothing = due_at <= now
                || queued >= limits.max_records
                || largest_batch(first, cx.policy) < limits.max_records
                || task.wind_down.is_some()
                || in_flight == 0
                    && (has_backlog(task, queue, cx.policy) || cx.memory.is_exhausted());
            due_at = due_at.min(if gains_nothing {
                now
            } else {
                first.queued_at.plus(limits.max_wait)
            });
            if queued >= limits.max_records {
                break;
            }
        }
        if due_at > now {
            self.due_at = Some(due_at);
            return Readiness::NotDue;
        }
        Readiness::Due {
            records: queued.min(limits.max_records),
        }
    }

    /// The queue that supplies the next record of a batch.
    pub(super) fn next_queue(
        &mut self,
        scheduler: &mut Scheduler,
        shares: &Shares,
        breaker: BreakerState,
    ) -> Option<(Partition, Share)> {
        let is_allowed = |(_, share): &(_, Share)| *share == Share::New || !breaker.is_open();
        let carried = self.carried.take().filter(is_allowed);
        carried.or_else(|| scheduler.next(shares, breaker).filter(is_allowed))
    }

    /// The first record of this queue did not fit, so it starts the next batch.
    pub(super) const fn carry_over(&mut self, partition: Partition, share: Share) {
        self.carried = Some((partition, share));
    }

    /// Makes one call for records whose executions have begun. `in_flight` counts the worker's
    /// records, including these.
    pub(super) fn send(
        &mut self,
        deliveries: Vec<Delivery>,
        in_flight: usize,
        failing_keys: &FailingKeys,
        limiter: Option<&mut ConcurrencyLimiter>,
        now: Monotonic,
    ) {
        if deliveries.is_empty() {
            return;
        }
        self.records += deliveries.len();
        let calls = self.calls(in_flight);
        let attempts = deliveries
            .iter()
            .map(|delivery| failing_keys.attempt(delivery.id.lane, None));
        let attempt = attempts.min().unwrap_or_default();
        let permit = limiter.map(|limiter| limiter.start(attempt, calls, now));
        let partitions = deliveries.iter().map(|delivery| delivery.id.partition);
        let partitions = partitions.collect();
        self.last_id.0 += 1;
        let id = self.last_id;
        self.in_flight.insert(id, BatchCall { partitions, permit });
        self.unsent.push_back(Batch { id, deliveries });
    }

    pub(super) fn pop_unsent(&mut self) -> Option<Batch> {
        self.unsent.pop_front()
    }

    /// Returns the permit of a batch, unless all its tasks were removed.
    pub(super) fn end(&mut self, id: BatchId) -> Option<ConcurrencyPermit> {
        let call = self.in_flight.remove(&id)?;
        self.records -= call.partitions.len();
        call.permit
    }
}

/// Returns a record to the front of its call queue, or dispatches it again after a wait.
pub(super) fn requeue(
    task: &mut Task,
    id: DeliveryId,
    pending: Box<ActiveDelivery>,
    wait: Option<Duration>,
    cx: &mut Context<'_>,
) -> Option<()> {
    *task.stage_mut(id)? = DeliveryStage::Backoff(pending);
    match wait {
        Some(wait) => cx
            .outbox
            .set_timer(cx.now.mono.plus(wait), Timer::Execution(id)),
        None => queue::push(task, id, DESTINATION, End::Front)?,
    }
    Some(())
}

/// Whether records wait behind their keys. They can only join a batch once this one has ended.
fn has_backlog(task: &Task, queue: &VecDeque<DeliveryId>, policy: &Policy) -> bool {
    let mut keys = queue
        .iter()
        .take(CHECKED_FOR_BACKLOG)
        .filter_map(|id| policy.order.key_of(&task.waiting(*id)?.envelope));
    task.lanes.iter().any(|lane| lane.window.behind_key() > 0)
        || task.deferral.has_keys() && keys.any(|key| task.deferral.has_backlog(key))
}

/// The most records of a batch that this one may be part of. After an unknown outcome it is sent
/// alone: a batch that is too slow, or a record that crashes the handler, would otherwise use up
/// the attempts of all its records.
pub(super) fn largest_batch(pending: &ActiveDelivery, policy: &Policy) -> usize {
    let life = &pending.envelope.life;
    // A later failure, such as a failed connection, must not hide the unknown outcome.
    let earlier = life
        .history
        .entries()
        .iter()
        .map(|entry| entry.verdict.class);
    let mut classes = earlier.chain(life.last_failure.as_ref().map(|last| last.class));
    // A batch is not halved after a long `Retry-After`, so those records are alone in the last tier.
    let is_rejected = life
        .last_failure
        .as_ref()
        .is_some_and(|last| last.class == Class::Throttled || last.reason == Reason::Http(503));
    let has_waited = pending
        .due
        .zip(life.history.entries().last())
        .is_some_and(|(due, failure)| due.since(failure.last) > MAX_SPLIT_WAIT);
    let is_last =
        usize::try_from(life.attempt).is_ok_and(|attempt| attempt >= policy.schedule.delays.len());
    if pending.turn.is_whole_call()
        || is_rejected && has_waited && is_last
        || classes.any(|class| class == Class::Unknown)
    {
        1
    } else {
        pending.largest_batch.unwrap_or(usize::MAX)
    }
}

/// A batch counts as a failed call only if all of its records have failed.
pub(super) fn load_of_batch(outcomes: &[(DeliveryId, Outcome)]) -> Load {
    let loads = outcomes.iter().map(|(_, outcome)| load_of(outcome));
    let most_telling =
        loads.min_by_key(|load| (*load != Load::Success, *load == Load::NoInformation));
    most_telling.unwrap_or(Load::NoInformation)
}

/// Whether a record is sent again in a smaller batch, after a failure that another record of its
/// batch may have caused.
///
/// A status such as 503 is more likely an outage, so it counts as an attempt at first. Halving
/// starts with the first retry if a breaker limits its cost, and otherwise in the last tier.
pub(super) fn is_split(
    pending: &ActiveDelivery,
    failure: &Failure,
    limits: &WorkerLimits,
    cx: &Context<'_>,
) -> bool {
    let policy = cx.policy;
    let life = &pending.envelope.life;
    let now = cx.now.wall;
    if batch::is_split_after(&policy.failure.rules, failure) {
        return true;
    }
    let classified = classify(&policy.failure.rules, failure);
    let wait = retry::plausible_wait(policy, failure.retry_after).unwrap_or_default();
    let is_repeatable = matches!(failure.cause, Cause::Status { .. })
        && failure.had_no_effect()
        && wait <= MAX_SPLIT_WAIT
        && (wait.is_zero()
            || life
                .deadline_at
                .is_none_or(|deadline| now.plus(wait) <= deadline));
    let attempt = life.attempt.saturating_add(1);
    let next = retry::after_failure(policy, &classified, attempt, life, now);
    if classified.verdict.class == Class::Unknown {
        // Its next attempt would be alone, if it had one.
        return wait <= MAX_SPLIT_WAIT && next == Step::DeadLetter(Reason::Exhausted);
    }
    let counted = if limits.has_breaker() {
        1
    } else {
        policy.schedule.tiers().count()
    };
    is_repeatable
        && (matches!(next, Step::DeadLetter(_))
            || usize::try_from(life.attempt).is_ok_and(|attempt| attempt >= counted))
}
