//! The servers that a worker calls, each with its own estimate: its health, which the circuit breaker
//! follows, and its concurrency limit.

use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use redrive_core::config::policy::{Policy, USUAL_CONCURRENCY};
use redrive_core::record::envelope::Envelope;
use redrive_core::state::recovery::ServerSet;
use redrive_core::time::{Monotonic, Now};
use redrive_core::worker::breaker::{BreakerState, Trip};
use redrive_core::worker::estimate::{ConcurrencyLimit, HandlerEstimate};

use super::breaker::{Breaker, Signal};
use super::concurrency::{ConcurrencyLimiter, NextCall, Purpose};
use super::health::Health;
use super::scheduler::Scheduler;
use crate::call::{CallKind, DestinationId, DestinationTicket};
use crate::delivery::ActiveDelivery;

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
    pub(super) health: Health,
    /// `None` for a built-in handler.
    pub(super) limiter: Option<ConcurrencyLimiter>,
    pub(super) scheduler: Scheduler,
    /// Records whose calls are in flight.
    pub(super) in_flight: usize,
    /// When a call last started, and when one last showed that the server is up.
    pub(super) called_at: Monotonic,
    pub(super) responded_at: Monotonic,
    /// When the latest call began that has hung, and kept a slot of its source topic.
    pub(super) hangs_since: Monotonic,
}

impl Destination {
    /// Whether the next call of a single record would be an extra one, beyond the concurrency limit.
    pub(super) fn is_at_limit(&self, now: Monotonic) -> bool {
        let limiter = self.limiter.as_ref();
        limiter.is_some_and(|limiter| limiter.is_full(self.in_flight, now))
    }

    /// Passes the result of a call to the circuit breaker with `update`.
    fn update_breaker(&mut self, now: Monotonic, update: impl FnOnce(&mut Breaker)) {
        let was_down =
            self.breaker.sends_only_probes() && self.breaker.open_for(now) >= Some(OUTAGE);
        update(&mut self.breaker);
        self.breaker.follow(&self.health, now);
        if !self.breaker.sends_only_probes() {
            self.scheduler.end_probing();
        }
        if let Some(limiter) = &mut self.limiter
            && was_down
            && !self.breaker.sends_only_probes()
        {
            limiter.restart();
        }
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
        let memory = policy.memory_bytes.unwrap_or(usize::MAX) / count.unwrap_or(1);
        let destination = |_| Destination {
            breaker: Breaker::new(policy.breaker_counts),
            health: Health::default(),
            limiter: ceiling.map(|ceiling| ConcurrencyLimiter::new(ceiling, memory, policy)),
            scheduler: Scheduler::default(),
            in_flight: 0,
            called_at: Monotonic::default(),
            responded_at: Monotonic::default(),
            hangs_since: Monotonic::default(),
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

    /// The most calls in flight before a concurrency limit changes.
    pub(super) fn reach(&self) -> Option<usize> {
        self.iter()
            .map(|destination| Some(destination.limiter.as_ref()?.reach()))
            .sum()
    }

    /// The calls that the tenants divide. One tenant alone can still reach the concurrency limit.
    pub(super) fn tenant_slots(&self) -> Option<usize> {
        let slots = |limiter: &ConcurrencyLimiter| {
            let wanted = (limiter.limit().calls * 5 / 4).max(USUAL_CONCURRENCY);
            wanted.min(limiter.ceiling().calls)
        };
        let limiters = self.iter().flat_map(|destination| &destination.limiter);
        limiters.map(slots).max()
    }

    pub(super) fn estimate(&self, policy: &Policy, now: Now) -> HandlerEstimate {
        let limiters = || self.iter().flat_map(|destination| &destination.limiter);
        let limits = || limiters().map(ConcurrencyLimiter::limit);
        let calls = limits().map(|limit| limit.calls).sum::<usize>();
        let calls = calls.min(policy.concurrency.unwrap_or(calls));
        let health = |destination: &Destination| destination.health.summary(now.wall);
        let latencies = limiters().filter_map(|limiter| limiter.latency(now.mono));
        HandlerEstimate {
            health: self.iter().map(health).max().unwrap_or_default(),
            latency: latencies.max_by_key(|latency| (latency.slow_for, latency.recent)),
            limit: limits()
                .max_by_key(|limit| limit.calls)
                .map(|highest| ConcurrencyLimit { calls, ..highest }),
        }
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

    /// The destinations that are failing, and not just for a moment.
    pub(super) fn in_outage(&self, now: Monotonic) -> ServerSet {
        let is_lasting = |destination: &Destination| {
            destination.health.is_failing() && destination.breaker.unreported_until(now).is_none()
        };
        let failing = self.ids().filter(|id| is_lasting(self.get(*id)));
        failing.map(|id| id.0).collect()
    }

    pub(super) fn inherit_outage(&mut self, servers: ServerSet, now: Now) {
        for id in self.ids().filter(|id| servers.contains(id.0)) {
            self.get_mut(id).health.inherit_failure(now);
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
        if breaker.ramp_step().is_some_and(|(most, _)| calls >= most) {
            return NextCall::Later;
        }
        let Some(limiter) = &destination.limiter else {
            return NextCall::Now;
        };
        let next = limiter.next_call(calls, purpose, now);
        if breaker.sends_only_probes() {
            // The call is a probe too. Either purpose can allow it first.
            next.min(limiter.next_call(calls, Purpose::Probe, now))
        } else {
            next
        }
    }

    pub(super) fn record_start(
        &mut self,
        record: &ActiveDelivery,
        kind: CallKind,
        now: Monotonic,
    ) -> DestinationTicket {
        let is_first = kind != CallKind::Retry && record.executions == 0;
        let destination = self.get_mut(record.destination);
        destination.called_at = now;
        let number = destination.health.run.start(is_first.then_some(kind));
        let beside = destination.in_flight;
        let breaker = self.breaker_id(record.destination);
        DestinationTicket {
            breaker,
            generation: self.get_mut(breaker).breaker.record_start(kind, now),
            number,
            kind,
            beside,
            is_first,
            is_shared: false,
        }
    }

    /// The call of a record has ended or was lost.
    pub(super) fn record_end(&mut self, record: &ActiveDelivery) {
        let destination = self.get_mut(record.destination);
        destination.in_flight -= 1;
        destination.health.run.end(record.call.number);
    }

    /// Learns from the call of a record.
    pub(super) fn record_result(&mut self, record: &ActiveDelivery, signal: Signal, now: Now) {
        let call = record.call;
        let destination = self.get_mut(record.destination);
        if !signal.is_failure() {
            destination.responded_at = now.mono;
        }
        if !call.is_shared {
            let health = &mut destination.health;
            health.record(record, call.beside, now);
            if record.symptom.is_failure() {
                health.run.fail(call, record.retry_at, now.mono);
            } else {
                health.run.respond(call, now.mono);
            }
        }
        let has_hung =
            record.symptom.is_failure() && now.mono.since(record.turn.called_at) >= SILENCE;
        self.get_mut(call.breaker)
            .update_breaker(now.mono, |breaker| {
                breaker.record_signal(call.generation, signal, now.mono);
                // Probes that hang would otherwise take every slot that becomes free.
                if has_hung && call.kind == CallKind::Retry && breaker.passes_first_attempts() {
                    breaker.use_probe(now.mono);
                }
            });
    }

    /// Most calls to a destination time out, so too few end for any count.
    pub(super) fn record_unresponsive(&mut self, id: DestinationId, now: Monotonic) {
        let destination = self.get_mut(id);
        destination.health.run.declare_outage(now);
        destination.update_breaker(now, |breaker| {
            if !breaker.state().is_open() {
                breaker.open(Trip::Failing, now);
            }
        });
    }

    pub(super) fn probe_again(&mut self, call: DestinationTicket, now: Monotonic) {
        self.get_mut(call.breaker)
            .breaker
            .probe_again(call.generation, now);
    }

    pub(super) fn is_probe(&self, call: DestinationTicket) -> bool {
        self.get(call.breaker).breaker.is_probe(call.generation)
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
