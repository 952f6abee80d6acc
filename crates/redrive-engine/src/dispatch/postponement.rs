//! Defers the records of a failing destination that would hold up those of others, and recalls them:
//! a few for each probe, and all when the destination works again.

use std::collections::BTreeMap;
use std::time::Duration;

use redrive_core::config::limits::Share;
use redrive_core::config::policy::OrderKey;
use redrive_core::time::Monotonic;

use super::destination::Destinations;
use super::lookahead::RESPONSE_WAIT;
use super::queue::{self, QueuePosition};
use super::{Completion, Wakeup, skip, turns};
use crate::call::DestinationId;
use crate::context::Context;
use crate::task::Task;
use crate::tasks::Tasks;

/// The shortest interval between the recalls for probes. Each costs a load per task.
const RECALL_INTERVAL: Duration = Duration::from_secs(1);

/// The destinations that may have postponed records.
#[derive(Debug, Default)]
pub(super) struct Postponements(BTreeMap<DestinationId, Recall>);

/// The latest recall for a probe.
#[derive(Debug)]
struct Recall {
    at: Monotonic,
    /// The records per task.
    count: usize,
    next_at: Monotonic,
}

impl Postponements {
    /// Defers a record of a failing destination, if it could hold up those of another.
    pub(super) fn postpone(
        &mut self,
        destinations: &Destinations,
        to: DestinationId,
        tasks: &mut Tasks,
        wakeup: &mut Wakeup,
        cx: &mut Context<'_>,
    ) -> Option<Completion> {
        let breaker = destinations.breaker(to);
        let now = cx.now.mono;
        let is_up = |other| !destinations.breaker(other).state().is_open();
        let can_pass = !matches!(cx.policy.order.key, OrderKey::Partition);
        if !breaker.is_failing() || !destinations.ids().any(is_up) || !can_pass {
            return None;
        }
        let destination = destinations.get(to);
        let probe_due = destination.called_at.plus(RESPONSE_WAIT);
        if destination.in_flight > 0 && now < probe_due {
            wakeup.no_later_than(probe_due);
            return None;
        }
        let allows_first_attempts = breaker.passes_first_attempts(now);
        let (partition, share) = destination
            .scheduler
            .iter()
            .filter(|(_, share)| !(allows_first_attempts && *share == Share::New))
            .find(|(partition, share)| {
                tasks.get(*partition).is_some_and(|task| {
                    let first = task.dispatch.queued.of(to, *share).front();
                    first.is_some_and(|id| {
                        task.is_blocked_by_call_queue(id.lane, cx)
                            && turns::can_leave(task, *id, cx)
                    })
                })
            })?;
        let task = tasks.get_mut(partition)?;
        let id = queue::remove(task, QueuePosition::front(to, partition, share))?;
        cx.outbox.mark_dirty(partition);
        let completion = skip::defer(task, id, cx)?;
        let Completion { pending, fate, .. } = &completion;
        if let Some(position) = fate.deferred_at(pending.read_from, &pending.envelope) {
            let before = task.deferral.bytes();
            task.deferral.postponed.insert(position, to);
            cx.memory.resize_deferred(before, task.deferral.bytes());
            self.0.entry(to).or_insert(Recall {
                at: now,
                count: 1,
                next_at: now.plus(RECALL_INTERVAL),
            });
        }
        Some(completion)
    }

    /// Lets the tasks load the postponed records that a destination can take.
    pub(super) fn recall(
        &mut self,
        destinations: &Destinations,
        tasks: &mut Tasks,
        cx: &mut Context<'_>,
    ) {
        let now = cx.now.mono;
        self.0.retain(|&to, latest| {
            let breaker = destinations.breaker(to);
            let destination = destinations.get(to);
            if !breaker.is_failing() {
                return recall_from_all(tasks, to, usize::MAX, cx);
            }
            let earliest = latest.at.plus(RECALL_INTERVAL);
            latest.next_at = earliest.max(breaker.blocked_until(now).unwrap_or(earliest));
            if now < latest.next_at {
                return true;
            }
            // The recalled records may wait for their keys or tenants, so others must be tried.
            let lacks_probe = destination.called_at < latest.at
                && destination.in_flight == 0
                && destination.scheduler.is_empty();
            let count = if lacks_probe {
                latest.count.saturating_mul(2)
            } else {
                1
            };
            *latest = Recall {
                at: now,
                count,
                next_at: now.plus(RECALL_INTERVAL),
            };
            recall_from_all(tasks, to, count, cx)
        });
    }

    pub(super) fn next_deadline(&self) -> Option<Monotonic> {
        self.0.values().map(|recall| recall.next_at).min()
    }
}

/// Recalls up to `count` records of each task. Returns whether any stay postponed.
fn recall_from_all(
    tasks: &mut Tasks,
    to: DestinationId,
    count: usize,
    cx: &mut Context<'_>,
) -> bool {
    let has_postponed = |task: &Task| task.deferral.postponed.has_any(to);
    for task in tasks.iter_mut().filter(|task| has_postponed(task)) {
        let before = task.deferral.bytes();
        task.deferral.recall(to, count);
        cx.memory.resize_deferred(before, task.deferral.bytes());
        cx.outbox.mark_dirty(task.partition);
    }
    tasks.iter().any(has_postponed)
}
