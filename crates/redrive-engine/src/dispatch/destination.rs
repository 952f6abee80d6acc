//! The servers that a worker calls, each with its own circuit breaker and concurrency limit.

use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use redrive_core::config::policy::Policy;
use redrive_core::record::envelope::Envelope;
use redrive_core::state::recovery::ServerSet;
use redrive_core::time::Monotonic;
use redrive_core::worker::breaker::{BreakerState, Trip};

use super::breaker::{Breaker, Signal};
use super::concurrency::{ConcurrencyLimiter, NextCall, Purpose};
use super::outage::Outage;
use super::scheduler::Scheduler;
use crate::call::{CallKind, DestinationId, DestinationTicket};

/// A breaker that was open for this long has seen an outage, and not just a few bad records.
const OUTAGE: Duration = Duration::from_secs(2);

/// A destination that has not responded for this long may be down for all records.
const SILENCE: Duration = Duration::from_secs(1);

/// Returns the index of a record's destination.
pub type Router = Box<dyn FnMut(&Envelope) -> usize + Send>;

pub(super) struct Destinations {
    /// Its breaker also opens for the causes that stop the whole worker: a flood, or no token.
    first: Destination,
    others: Vec<Destination>,
    /// Never locked. The mutex keeps the processor `Sync`.
    router: Option<Mutex<Router>>,
}

#[derive(Debug)]
pub(super) struct Destination {
    pub(super) breaker: Breaker,
    pub(super) outage: Outage,
    /// `None` if the concurrency limit is fixed.
    pub(super) limiter: Option<ConcurrencyLimiter>,
    pub(super) scheduler: Scheduler,
    /// Records whose calls are in flight.
    pub(super) in_flight: usize,
    /// When a call last started, and when one last showed that the server is up.
    pub(super) called_at: Monotonic,
    pub(super) responded_at: Monotonic,
    /// When the latest call began that has hung, and kept a slot of its source topic.
    pub(super) hangs_since: Monotonic,
    ceiling: Option<usize>,
}

impl Destination {
    /// Whether the next call of a single record would be an extra one, beyond the concurrency limit.
    pub(super) fn is_at_limit(&self) -> bool {
        let limiter = self.limiter.as_ref();
        limiter.is_some_and(|limiter| limiter.is_full(self.in_flight))
    }
}

impl Destinations {
    pub(super) fn new(policy: &Policy, routing: Option<(usize, Router)>) -> Self {
        let (count, router) = routing.filter(|(count, _)| *count > 1).unzip();
        // A destination whose calls hang leaves a quarter of the slots to the others.
        let reserved = |most: usize| count.map_or(0, |_| most.div_ceil(4));
        let ceiling = policy
            .concurrency
            .map(|most| (most - reserved(most)).max(1));
        // The limiter measures latency against the timeout.
        let adapts = policy.adaptive_concurrency && !policy.handler_timeout.is_zero();
        let destination = |_| Destination {
            breaker: Breaker::new(policy.breaker_counts),
            outage: Outage::default(),
            limiter: if adapts {
                ceiling.map(|ceiling| ConcurrencyLimiter::new(ceiling, policy.handler_timeout))
            } else {
                None
            },
            scheduler: Scheduler::default(),
            in_flight: 0,
            called_at: Monotonic::default(),
            responded_at: Monotonic::default(),
            hangs_since: Monotonic::default(),
            ceiling,
        };
        Self {
            first: destination(0),
            others: (1..count.unwrap_or(1)).map(destination).collect(),
            router: router.map(Mutex::new),
        }
    }

    pub(super) const fn len(&self) -> usize {
        1 + self.others.len()
    }

    /// The most calls that one destination may have in flight.
    pub(super) const fn ceiling(&self) -> Option<usize> {
        self.first.ceiling
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = DestinationId> + use<> {
        (0..self.len()).map(DestinationId)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Destination> {
        [&self.first].into_iter().chain(&self.others)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Destination> {
        [&mut self.first].into_iter().chain(&mut self.others)
    }

    pub(super) fn get(&self, id: DestinationId) -> &Destination {
        self.others.get(id.0.wrapping_sub(1)).unwrap_or(&self.first)
    }

    pub(super) fn get_mut(&mut self, id: DestinationId) -> &mut Destination {
        self.others
            .get_mut(id.0.wrapping_sub(1))
            .unwrap_or(&mut self.first)
    }

    pub(super) fn destination_of(&mut self, envelope: &Envelope) -> DestinationId {
        let router = self
            .router
            .as_mut()
            .map(|router| router.get_mut().unwrap_or_else(PoisonError::into_inner));
        DestinationId(
            router
                .map_or(0, |router| router(envelope))
                .min(self.others.len()),
        )
    }

    /// The breaker for floods and missing tokens.
    pub(super) const fn worker_breaker(&self) -> &Breaker {
        &self.first.breaker
    }

    pub(super) const fn worker_breaker_mut(&mut self) -> &mut Breaker {
        &mut self.first.breaker
    }

    /// The breaker that currently decides on the calls to a destination.
    pub(super) fn breaker(&self, id: DestinationId) -> &Breaker {
        &self.get(self.breaker_id(id)).breaker
    }

    /// The state of the breaker that allows the fewest calls.
    pub(super) fn state(&self) -> BreakerState {
        let states = self.iter().map(|destination| destination.breaker.state());
        let worst = states.min_by_key(|state| (!state.is_open(), *state == BreakerState::Closed));
        worst.unwrap_or_default()
    }

    /// The destinations whose [`Outage`] is ongoing.
    pub(super) fn in_outage(&self) -> ServerSet {
        let ongoing = self.ids().filter(|id| self.get(*id).outage.is_ongoing());
        ongoing.map(|id| id.0).collect()
    }

    pub(super) fn inherit_outage(&mut self, servers: ServerSet) {
        for id in self.ids().filter(|id| servers.contains(id.0)) {
            self.get_mut(id).outage.inherit();
        }
    }

    /// Whether a destination is failing, or has not responded since a call that has hung began.
    pub(super) fn is_down(&self, id: DestinationId) -> bool {
        let destination = self.get(id);
        self.breaker(id).is_failing() || destination.responded_at < destination.hangs_since
    }

    /// Whether a destination is down while another takes calls.
    pub(super) fn is_down_alone(&self, id: DestinationId) -> bool {
        let is_up = |other| other != id && !self.breaker(other).state().is_open();
        self.is_down(id) && self.ids().any(is_up)
    }

    /// Whether a destination is one of several, and has not responded lately. The responses of the
    /// others say nothing about it.
    pub(super) fn is_silent(&self, id: DestinationId, now: Monotonic) -> bool {
        self.len() > 1 && now.since(self.get(id).responded_at) >= SILENCE
    }

    pub(super) fn has_queued(&self) -> bool {
        self.iter()
            .any(|destination| !destination.scheduler.is_empty())
    }

    /// When the concurrency limits of a destination with this many calls in flight allow another.
    pub(super) fn next_call(
        &self,
        id: DestinationId,
        calls: usize,
        purpose: Purpose,
        now: Monotonic,
    ) -> NextCall {
        let destination = self.get(id);
        let breaker = self.breaker(id);
        let ramp = breaker.ramp_step().map(|(calls, _)| calls);
        if destination
            .ceiling
            .into_iter()
            .chain(ramp)
            .any(|most| calls >= most)
        {
            return NextCall::Later;
        }
        let Some(limiter) = &destination.limiter else {
            return NextCall::Now;
        };
        let next = limiter.next_call(calls, purpose, now);
        if breaker.is_failing() {
            // The call is a probe too. Either purpose can allow it first.
            next.min(limiter.next_call(calls, Purpose::Probe, now))
        } else {
            next
        }
    }

    pub(super) fn record_start(
        &mut self,
        id: DestinationId,
        attempt: CallKind,
        now: Monotonic,
    ) -> DestinationTicket {
        self.get_mut(id).called_at = now;
        let breaker = self.breaker_id(id);
        let ticket = self.get_mut(breaker).breaker.record_start(attempt, now);
        DestinationTicket { breaker, ticket }
    }

    pub(super) fn record_end(&mut self, call: DestinationTicket) {
        self.get_mut(call.breaker).breaker.record_end(call.ticket);
    }

    pub(super) fn record_signal(
        &mut self,
        call: DestinationTicket,
        signal: Signal,
        now: Monotonic,
    ) {
        let destination = self.get_mut(call.breaker);
        if !signal.is_failure() {
            destination.responded_at = now;
        }
        let was_down = destination.breaker.open_for(now) >= Some(OUTAGE);
        destination.breaker.record_signal(call.ticket, signal, now);
        if !destination.breaker.is_failing() {
            destination.scheduler.end_probing();
        }
        if was_down
            && destination.breaker.state() == BreakerState::Closed
            && let Some(limiter) = &mut destination.limiter
        {
            limiter.restart(destination.in_flight);
        }
    }

    pub(super) fn probe_again(&mut self, call: DestinationTicket, now: Monotonic) {
        self.get_mut(call.breaker)
            .breaker
            .probe_again(call.ticket, now);
    }

    pub(super) fn is_probe(&self, call: DestinationTicket) -> bool {
        self.get(call.breaker).breaker.is_probe(call.ticket)
    }

    /// Whether a flood has begun after this call did. Such a call must not add a dead letter, or all
    /// calls in flight would exceed the limit.
    pub(super) fn hit_dead_letter_limit_since(&self, call: DestinationTicket) -> bool {
        self.first.breaker.is_flooded()
            && !(call.breaker == DestinationId::default() && self.is_probe(call))
    }

    fn breaker_id(&self, id: DestinationId) -> DestinationId {
        match self.first.breaker.state() {
            BreakerState::Open(Trip::Flood | Trip::NoToken) => DestinationId::default(),
            BreakerState::Open(Trip::Failing) | BreakerState::Closing | BreakerState::Closed => id,
        }
    }
}

impl fmt::Debug for Destinations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
