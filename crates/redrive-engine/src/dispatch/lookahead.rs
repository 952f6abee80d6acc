//! Gets past the records that wait for a failing destination: by reading ahead, and by moving them
//! to a tier when there is no room for that.

use std::time::Duration;

use redrive_core::config::limits::Share;
use redrive_core::failure::retry;
use redrive_core::time::Monotonic;
use redrive_core::worker::breaker::{BreakerState, Trip};

use super::concurrency::NextCall;
use super::destination::Destinations;
use super::queue::{self, QueuePosition};
use super::{Completion, Wakeup, skip};
use crate::call::DestinationId;
use crate::context::Context;
use crate::outbox::Outbox;
use crate::state::dispatch::Lookahead;
use crate::tasks::Tasks;

/// How long the records of other destinations wait for one that does not respond.
const RESPONSE_WAIT: Duration = Duration::from_millis(250);

/// Decides the [`Lookahead`] of all tasks of a worker.
#[derive(Debug, Default)]
pub(super) struct LookaheadSelector {
    current: Lookahead,
}

impl LookaheadSelector {
    pub(super) const fn current(&self) -> Lookahead {
        self.current
    }

    /// `idle` is the result of [`next_call_to_idle_destination`].
    pub(super) fn update(
        &mut self,
        idle: Option<NextCall>,
        destinations: &Destinations,
        tasks: &mut Tasks,
        outbox: &mut Outbox,
    ) {
        let lookahead = if idle == Some(NextCall::Now) {
            Lookahead::All
        } else if destinations.state() == BreakerState::Open(Trip::Failing) {
            Lookahead::Source
        } else {
            Lookahead::None
        };
        if std::mem::replace(&mut self.current, lookahead) != lookahead {
            for task in tasks.iter_mut() {
                task.dispatch.set_lookahead(lookahead);
                if lookahead != Lookahead::None && !task.dispatch.queued.is_empty() {
                    outbox.mark_dirty(task.partition);
                }
            }
        }
    }
}

/// Moves a record of a failing destination to a tier, if it could hold up those of another.
pub(super) fn postpone(
    destinations: &Destinations,
    to: DestinationId,
    tasks: &mut Tasks,
    wakeup: &mut Wakeup,
    cx: &mut Context<'_>,
) -> Option<Completion> {
    let (breaker, now) = (destinations.breaker(to), cx.now.mono);
    let is_up = |other| !destinations.breaker(other).state().is_open();
    if !breaker.is_failing() || !destinations.ids().any(is_up) {
        return None;
    }
    let destination = destinations.get(to);
    let probe_due = destination.called_at.plus(RESPONSE_WAIT);
    if destination.in_flight > 0 && now < probe_due {
        wakeup.no_later_than(probe_due);
        return None;
    }
    let allows_first_attempts = breaker.passes_first_attempts(now);
    // The longer the outage, the less often its records are written again.
    let tier = retry::hop(
        &cx.policy.schedule,
        breaker.open_for(destination.failed_at)?,
    )?;
    let (partition, share) = destinations
        .get(to)
        .scheduler
        .iter()
        .filter(|(_, share)| !(allows_first_attempts && *share == Share::New))
        .find(|(partition, share)| {
            tasks.get(*partition).is_some_and(|task| {
                let first = task.dispatch.queued.of(to, *share).front();
                first.is_some_and(|id| task.is_blocked_by_call_queue(id.lane, cx))
            })
        })?;
    let task = tasks.get_mut(partition)?;
    let id = queue::remove(task, QueuePosition::front(to, partition, share))?;
    cx.outbox.mark_dirty(id.partition);
    skip::postpone(task, id, tier, cx)
}

/// If records wait for one destination, returns when an idle one can take a call. `next_call` says
/// when the limits allow one.
pub(super) fn next_call_to_idle_destination(
    all: &Destinations,
    next_call: impl Fn(DestinationId) -> NextCall,
    now: Monotonic,
) -> Option<NextCall> {
    if all.len() < 2 {
        return None;
    }
    let busy = all
        .iter()
        .filter(|destination| !destination.scheduler.is_empty());
    let stuck_at = busy
        .map(|destination| destination.responded_at.plus(RESPONSE_WAIT))
        .min()?;
    let idle = all
        .ids()
        .filter(|to| all.get(*to).scheduler.is_empty() && !all.breaker(*to).state().is_open());
    let next_idle_call = |to| {
        // One that has never had a record may be an unused `url`, and is no reason to read ahead
        // of a destination that responds.
        let is_unused = all.get(to).called_at == Monotonic::default();
        let until = (is_unused && stuck_at > now).then_some(stuck_at);
        next_call(to).max(NextCall::after(until))
    };
    idle.map(next_idle_call).min()
}
