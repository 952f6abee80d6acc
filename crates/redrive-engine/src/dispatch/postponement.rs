//! Defers the records of a failing destination that would hold up those of others, and recalls them:
//! a few for each probe, and all when the destination works again.

use std::collections::BTreeMap;
use std::time::Duration;

use redrive_core::config::limits::Share;
use redrive_core::time::Monotonic;

use super::destination::Destinations;
use super::overflow::{Decision, Waiter};
use super::queue::{self, QueuePosition};
use super::{Completion, Dispatcher, skip};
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

impl Dispatcher {
    /// Defers a record of a destination that takes no call now, if it holds up those of another.
    pub(super) fn postpone(
        &mut self,
        to: DestinationId,
        tasks: &mut Tasks,
        cx: &mut Context<'_>,
    ) -> Option<Completion> {
        let at = self.next_to_postpone(to, tasks, cx)?;
        let task = tasks.get_mut(at.partition)?;
        let id = queue::remove(task, at)?;
        cx.outbox.mark_dirty(at.partition);
        let completion = skip::defer(task, id, cx)?;
        let Completion { pending, fate, .. } = &completion;
        if let Some(position) = fate.deferred_at(pending.read_from, &pending.envelope) {
            let before = task.deferral.bytes();
            task.deferral.postponed.insert(position, to);
            cx.memory.resize_deferred(before, task.deferral.bytes());
            self.postponements.0.entry(to).or_insert(Recall {
                at: cx.now.mono,
                count: 1,
                next_at: cx.now.mono.plus(RECALL_INTERVAL),
            });
        }
        Some(completion)
    }

    fn next_to_postpone(
        &mut self,
        to: DestinationId,
        tasks: &Tasks,
        cx: &Context<'_>,
    ) -> Option<QueuePosition> {
        if !self.destinations.is_down_alone(to) {
            return None;
        }
        let breaker = self.destinations.breaker(to);
        let allows_first_attempts = breaker.passes_first_attempts();
        for (partition, share) in self.destinations.get(to).scheduler.iter() {
            if allows_first_attempts && share == Share::New {
                continue;
            }
            let Some(task) = tasks.get(partition) else {
                continue;
            };
            let Some(&id) = task.dispatch.queued.of(to, share).front() else {
                continue;
            };
            match self.decide(task, Waiter::Call(id, to), cx) {
                Decision::Defer(_) => return Some(QueuePosition::front(to, partition, share)),
                Decision::Pause(Some(until)) => self.wakeup.no_later_than(until),
                Decision::Pause(None) | Decision::Stay => {}
            }
        }
        None
    }
}

impl Postponements {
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
            if !destinations.is_down(to) {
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
