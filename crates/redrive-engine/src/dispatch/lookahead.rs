//! Gets past the records that wait for a failing destination by reading ahead. When there is no room
//! for that, they are [postponed](super::postponement).

use std::time::Duration;

use redrive_core::time::Monotonic;

use super::concurrency::NextCall;
use super::destination::Destinations;
use crate::call::DestinationId;
use crate::outbox::Outbox;
use crate::state::dispatch::Lookahead;
use crate::tasks::Tasks;

/// How long the records of other destinations wait for one that does not respond.
pub(super) const RESPONSE_WAIT: Duration = Duration::from_millis(250);

/// Decides the [`Lookahead`] of all tasks of a worker. `idle` is the
/// result of [`next_call_to_idle_destination`].
pub(super) fn update(
    current: &mut Lookahead,
    idle: Option<NextCall>,
    destinations: &Destinations,
    tasks: &mut Tasks,
    outbox: &mut Outbox,
) {
    let lookahead = if idle == Some(NextCall::Now) {
        Lookahead::All
    } else if destinations
        .ids()
        .any(|to| destinations.breaker(to).is_failing())
    {
        Lookahead::Source
    } else {
        Lookahead::None
    };
    if std::mem::replace(current, lookahead) != lookahead {
        for task in tasks.iter_mut() {
            task.dispatch.set_lookahead(lookahead);
            if lookahead != Lookahead::None && !task.dispatch.queued.is_empty() {
                outbox.mark_dirty(task.partition);
            }
        }
    }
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
