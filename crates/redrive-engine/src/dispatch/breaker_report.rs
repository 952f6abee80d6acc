//! Reports the changes of the state of a worker's circuit breakers.

use redrive_core::time::{Monotonic, Timestamp};
use redrive_core::worker::breaker::BreakerState;
use redrive_core::worker::event::Report;

use super::destination::Destinations;
use crate::context::Context;

#[derive(Debug, Default)]
pub(super) struct BreakerReport {
    /// The state that was last reported, and when.
    state: BreakerState,
    reported_at: Option<Timestamp>,
    /// When a breaker that has just opened is reported.
    due_at: Option<Monotonic>,
}

impl BreakerReport {
    pub(super) fn update(&mut self, destinations: &Destinations, cx: &mut Context<'_>) {
        let state = destinations.state();
        let open = destinations
            .iter()
            .filter(|destination| destination.breaker.state().is_open());
        self.due_at = open
            .map(|destination| destination.breaker.unreported_until(cx.now.mono))
            .min()
            .flatten();
        if self.due_at.is_none() && std::mem::replace(&mut self.state, state) != state {
            self.reported_at = Some(cx.now.wall);
            cx.outbox.report(Report::Breaker(state));
        }
    }

    pub(super) const fn state(&self) -> BreakerState {
        self.state
    }

    pub(super) const fn reported_at(&self) -> Option<Timestamp> {
        self.reported_at
    }

    pub(super) const fn next_deadline(&self) -> Option<Monotonic> {
        self.due_at
    }
}
