//! The simulated handlers and the producer of the source records.

use std::time::Duration;

use redrive_core::failure::outcome::{Cause, Outcome};
use redrive_core::record::Record;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::Lane;
use redrive_core::worker::event::Delivery;
use redrive_engine::Input;

use super::cluster::transactions::TxnEnd;
use super::cluster::{Topic, TopicPartition};
use super::coverage::Situation;
use super::exemption::Exemption;
use super::held_records;
use super::lineage::RecordOrigin;
use super::planted_bugs::Bug;
use super::source;
use super::world::{Step, WorkerStep, World};

/// The steps after which a swarm seed with contiguous versions gets no more long `Retry-After`.
const LONG_RUN_STEPS: u64 = 300_000;

/// How often a record that always fails repeats its last attempt in an outage.
const EXTRA_ROUNDS: u32 = 5;

impl World {
    pub(crate) fn handle(&mut self, slot: usize, delivery: Delivery) {
        let process = self.slots[slot].process();
        let id = delivery.id;
        if self.bug == Some(Bug::CallNotPassedOn) && id.lane == Lane::Source && id.offset.0 % 7 == 0
        {
            let started =
                self.checker
                    .handler_starts(&self.cluster, &self.slots[slot], &delivery, self.now);
            self.check(started);
            let outcome = Box::new(source::failed(Cause::status(500), None));
            return self.worker_after(slot, Duration::ZERO, WorkerStep::HandlerEnds(id, outcome));
        }
        let (outcome, takes) = self.handler_response(&delivery);
        if !self.begin_execution(slot, &delivery, &outcome) {
            return self.crash_in_call(slot, takes);
        }
        if self.bug == Some(Bug::AnswerBeforeEnd) {
            let event = Input::Handled(vec![(id, outcome.clone())]);
            self.checker.on_handler_response(process, id, &outcome);
            self.worker_after(slot, takes / 4, WorkerStep::Deliver(Box::new(event)));
        }
        self.worker_after(slot, takes, WorkerStep::HandlerEnds(id, Box::new(outcome)));
    }

    /// A poison pill ends the process.
    pub(crate) fn crash_in_call(&mut self, slot: usize, takes: Duration) {
        if let Some(plan) = &self.plan.out_of_order
            && !plan.crash_delay.is_zero()
        {
            let delay = self.random.time(Duration::ZERO, plan.crash_delay);
            self.reached.insert(Situation::OutOfOrder("delayed crash"));
            return self.worker_after(slot, delay, WorkerStep::Crash);
        }
        self.end_process(slot);
        self.after(takes, Step::Start(slot));
    }

    /// The outcome of an execution, and its latency.
    pub(crate) fn handler_response(&mut self, delivery: &Delivery) -> (Outcome, Duration) {
        if self.plan.policy.consumer.is_some() {
            let checked = self.begin_return(delivery);
            self.judge(checked);
            return (Outcome::Done(Vec::new()), self.random.millis(0, 1));
        }
        let (mut outcome, takes) = source::answer(
            &self.plan,
            self.mood.0,
            delivery,
            self.now,
            &mut self.random,
        );
        if let Some(failure) = self.far_retry(delivery) {
            return (failure, takes);
        }
        if matches!(outcome, Outcome::Failed(_)) && self.has_outlasted_schedule(delivery) {
            return (source::failed(Cause::status(422), None), takes);
        }
        if let Outcome::Failed(failure) = &mut outcome
            && let Some(longest) = self.longest_retry_after()
        {
            failure.retry_after = failure.retry_after.map(|wait| wait.min(longest));
        }
        (outcome, takes)
    }

    /// Records whose failures may be an outage would repeat their last tier for a day.
    /// The handler rejects them after some rounds instead.
    fn has_outlasted_schedule(&self, delivery: &Delivery) -> bool {
        let policy = &self.plan.policy;
        let most = (policy.schedule.most_attempts() + EXTRA_ROUNDS) * policy.in_place.executions;
        policy.limits.breaker.is_some()
            && self.now > self.plan.faults_end
            && delivery.envelope.life.executions >= most
    }

    /// Each version of a key may get a long `Retry-After`, one after another. Meanwhile the versions
    /// without room to be held keep passing through the first tier, which can take millions of steps.
    fn longest_retry_after(&self) -> Option<Duration> {
        let policy = &self.plan.policy;
        let is_long = self.plan.swarm.is_some()
            && held_records::count(&policy.order).is_some()
            && self.now > self.plan.faults_end
            && self.trace.steps() > LONG_RUN_STEPS;
        policy.schedule.delays.first().copied().filter(|_| is_long)
    }

    /// Checks an execution that will have this outcome. Returns false if it crashes the process.
    pub(crate) fn begin_execution(
        &mut self,
        slot: usize,
        delivery: &Delivery,
        outcome: &Outcome,
    ) -> bool {
        self.counts.handled += 1;
        let started =
            self.checker
                .handler_starts(&self.cluster, &self.slots[slot], delivery, self.now);
        self.check(started);
        let id = delivery.id;
        let caller = (self.slots[slot].process(), id.partition.0, id.epoch);
        self.checker.note_call(caller, delivery, outcome, self.now);
        if self.tears_commits() {
            self.changes.tears.on_call(&delivery.envelope);
        }
        if self.plan.change().is_some() && self.checker.is_owner(caller) {
            let order = &self.plan.policy.order;
            self.changes
                .rows
                .on_call(order, &delivery.envelope, outcome);
        }
        let applied = self
            .checker
            .apply_to_handler_data(&self.cluster, caller, delivery, outcome);
        self.check(applied);
        let in_turn = self
            .checker
            .check_strict_call(&self.cluster, caller, delivery, outcome);
        self.check(in_turn);
        if !Exemption::DeploymentChanged.covers(self.plan.change().is_some()) {
            let checker = &mut self.checker;
            let in_order = checker
                .check_key_not_blocked(&self.cluster, caller, delivery)
                .and_then(|()| {
                    checker.check_overtaking_call(&self.cluster, caller, delivery, outcome)
                });
            self.check(in_order);
        }
        !self.plan.has_failure_policy() || self.survives(slot, delivery, outcome)
    }

    pub(crate) fn handler_ends(&mut self, slot: usize, delivery: DeliveryId, outcome: Outcome) {
        let process = self.slots[slot].process();
        self.checker
            .on_handler_response(process, delivery, &outcome);
        self.checker.handler_ends(process, delivery);
        if self.bug != Some(Bug::AnswerBeforeEnd) {
            self.feed(slot, Input::Handled(vec![(delivery, outcome)]));
        }
    }

    pub(crate) fn write_source(&mut self, place: TopicPartition, mut record: Record) {
        if place.topic == Topic::Source && self.plan.policy.consumer.is_some() {
            return self.fail_first(record);
        }
        if place.topic == Topic::Source && self.sources.is_some() {
            return self.write_to_sources(record, None);
        }
        if held_records::count(&self.plan.policy.order).is_some() {
            // A key that moves keeps its counter.
            let partition = self.plan.partitioner().map_or(place.partition, |_| 0);
            self.counters
                .0
                .add(partition, &mut record, &mut self.counters.1);
        }
        if self.plan.change().is_some() {
            return self.write_during_change(place, record);
        }
        // Now and then the producer is transactional, and its transaction may be aborted.
        if place.topic == Topic::Source && !self.plan.is_calm() && self.random.chance(15) {
            let serial = self.cluster.begin_foreign(vec![(place, record)]);
            let ending = if self.random.chance(40) {
                TxnEnd::Aborted
            } else {
                TxnEnd::Committed
            };
            let wait = self.random.millis(0, 200);
            if ending == TxnEnd::Committed {
                let (place, offset) = self.cluster.transactions.of(serial).writes[0];
                self.checker
                    .root_written(RecordOrigin { place, offset }, &self.plan, self.now);
            }
            self.after(wait, Step::ForeignEnds(serial, ending));
        } else {
            let offset = self.cluster.append_plain(place, record);
            self.checker
                .root_written(RecordOrigin { place, offset }, &self.plan, self.now);
        }
        self.counts.records += 1;
    }
}
