//! The downstream system that the handlers call under a failure policy. It tracks what it has
//! applied and checks R11 to R14 on every call.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use redrive_core::failure::outcome::{Cause, Failure, Outcome, VerifyResult};
use redrive_core::operator::control::{self, Command};
use redrive_core::record::position::{Epoch, Lane};
use redrive_core::state::recovery::CrashEvidence;
use redrive_core::worker::event::{Delivery, Restored};
use redrive_core::worker::invariant::{Breach, Invariant};
use redrive_engine::Input;

use super::checker::{Ownership, broken};
use super::cluster::TopicPartition;
use super::cluster::log::Isolation;
use super::coverage::Situation;
use super::exemption::Exemption;
use super::lineage::RecordOrigin;
use super::planted_bugs::Bug;
use super::source;
use super::source::HandlerHealth;
use super::world::{WorkerStep, World};

/// The window over which the rate is measured.
const RATE_WINDOW: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Downstream {
    applied: BTreeSet<RecordOrigin>,
    /// Records called for by a zombie, a worker that lost their task and does not know yet. Nothing
    /// can prevent these calls from being repeated.
    zombie_calls: BTreeSet<RecordOrigin>,
    /// The latest owner of each task, and the end offset of its control lane when it was assigned.
    owners: BTreeMap<i32, (Ownership, i64)>,
    calls: VecDeque<Duration>,
}

impl Downstream {
    /// An operator repeats a record on purpose.
    pub(crate) fn forget(&mut self, root: RecordOrigin) {
        self.applied.remove(&root);
    }

    /// An operator repeats a partition from this record on, including the records that were applied
    /// and not committed.
    pub(crate) fn forget_from(&mut self, first: RecordOrigin) {
        self.applied
            .retain(|root| root.place != first.place || *root < first);
    }
}

fn root_of(delivery: &Delivery) -> RecordOrigin {
    RecordOrigin::of(&delivery.envelope)
}

impl World {
    /// Requests without a response are lost with a deleted control topic, so the worker's current
    /// tasks need not obey them. The simulated log keeps them, and they bind the next owners.
    pub(crate) fn forget_deleted_requests(&mut self, slot: usize, input: &Input) {
        if !matches!(input, Input::TopicDeleted { lane } if *lane == Lane::Control) {
            return;
        }
        let process = self.slots[slot].process();
        for (owner, asked_to) in self.dependency.owners.values_mut() {
            if owner.0 == process {
                Exemption::ControlTopicDeleted.count();
                *asked_to = 0;
            }
        }
    }

    /// Adds the data that a failure policy needs to a task's restored state.
    pub(crate) fn taken_over(
        &mut self,
        slot: usize,
        (partition, epoch): (i32, Epoch),
        found: &mut Restored,
    ) {
        let process = self.slots[slot].process();
        if self.cluster.group.owner(partition) == Some(process) {
            self.dependency.owners.insert(
                partition,
                (
                    (process, partition, epoch),
                    found.ends[Lane::Control.index()].0,
                ),
            );
        }
        let Some(mark) = &mut found.mark else { return };
        if let Some(suspect) = mark.recovery.suspect {
            self.checker
                .left_as_suspect(RecordOrigin::source(partition, suspect.0), mark);
        }
        match self.bug {
            Some(Bug::DoubtForgotten) => mark.recovery.in_doubt_count = 0,
            Some(Bug::DoubtOfOneWindow) => {
                let most = self.plan.policy.most_in_doubt().unwrap_or(0);
                mark.recovery.in_doubt_count = mark.recovery.in_doubt_count.min(most);
            }
            Some(Bug::PauseForgotten) => mark.paused = false,
            Some(Bug::CondemnedAtOnce) => {
                mark.recovery.crash_evidence = mark.recovery.suspect.map(CrashEvidence::CrashedOnce)
            }
            _ => {}
        }
    }

    /// Begins an execution that will have this outcome. Returns false if it crashes the process.
    pub(crate) fn survives(&mut self, slot: usize, delivery: &Delivery, outcome: &Outcome) -> bool {
        let root = root_of(delivery);
        self.called(slot, delivery);
        let id = delivery.id;
        let holding = (self.slots[slot].process(), id.partition.0, id.epoch);
        let earlier = self.checker.unverified.remove(&root);
        // A worker that hears of a definite failure knows that the call had no effect.
        if !matches!(outcome, Outcome::Failed(failure) if !matches!(failure.cause, Cause::Cut | Cause::TimedOut))
        {
            self.checker.unverified.insert(root, holding);
        }
        if self.plan.policy.verifies()
            && earlier.is_some_and(|earlier| earlier != holding)
            && !Exemption::ZombieCall.covers(self.dependency.zombie_calls.contains(&root))
        {
            let detail = format!("{root:?} is executed without verification after {earlier:?}");
            self.check(broken(Invariant::NO_REPEAT_WITH_VERIFY, detail));
        }
        if source::is_lethal(&self.plan, root) {
            return false;
        }
        let Downstream {
            applied,
            zombie_calls,
            ..
        } = &self.dependency;
        if self.plan.policy.verifies()
            && applied.contains(&root)
            && !Exemption::ZombieCall.covers(zombie_calls.contains(&root))
        {
            self.check(broken(
                Invariant::NO_REPEAT_WITH_VERIFY,
                format!("{root:?} is executed again, and was applied"),
            ));
        }
        let applies = match outcome {
            Outcome::Done(_) => true,
            Outcome::Failed(failure) => {
                matches!(failure.cause, Cause::Cut | Cause::TimedOut) && self.random.chance(50)
            }
        };
        self.dependency.applied.extend(applies.then_some(root));
        true
    }

    pub(crate) fn verify(&mut self, slot: usize, delivery: &Delivery) {
        let root = root_of(delivery);
        self.called(slot, delivery);
        self.checker.unverified.remove(&root);
        // Its version is stored as attempted, as for an execution.
        if self.tears_commits() {
            self.changes.tears.on_call(&delivery.envelope);
        }
        let silent = Failure::new(Cause::TimedOut, "");
        let luck = self.script.is_none().then(|| self.random.below(10));
        let (finding, word) = match luck {
            draw if draw == Some(0) || self.mood.0 != HandlerHealth::Well => {
                (VerifyResult::NoAnswer(silent), "no answer")
            }
            Some(1) => (VerifyResult::Pending, "pending"),
            _ if self.service.is_running(root, self.now) => (VerifyResult::Pending, "pending"),
            _ if self.dependency.applied.contains(&root) => (
                VerifyResult::Applied(source::done(&self.plan, root, delivery)),
                "applied",
            ),
            _ => (VerifyResult::NotApplied, "not applied"),
        };
        self.reached.insert(Situation::Found(word));
        self.checker
            .verified(self.slots[slot].process(), delivery, root, &finding);
        let takes = self.delay(1, 200);
        let event = Input::Verified {
            delivery: delivery.id,
            finding,
        };
        self.worker_after(slot, takes, WorkerStep::Deliver(Box::new(event)));
    }

    pub(crate) fn called(&mut self, slot: usize, delivery: &Delivery) {
        let partition = delivery.id.partition.0;
        let holding = (self.slots[slot].process(), partition, delivery.id.epoch);
        match self
            .dependency
            .owners
            .get(&partition)
            .copied()
            .filter(|(owner, _)| *owner == holding)
        {
            Some((_, asked_to)) => {
                let checked = self
                    .within_rate()
                    .and(self.not_paused(partition, asked_to))
                    .and(self.alone(slot, delivery));
                self.check(checked);
            }
            None => {
                Exemption::ZombieCall.count();
                self.dependency.zombie_calls.insert(root_of(delivery));
            }
        }
    }

    fn within_rate(&mut self) -> Result<(), Breach> {
        let Some(rate) = self.plan.policy.limits.rate else {
            return Ok(());
        };
        let calls = &mut self.dependency.calls;
        calls.retain(|at| self.now - *at < RATE_WINDOW);
        calls.push_back(self.now);
        let exact = f64::from(rate.count) * RATE_WINDOW.as_secs_f64();
        let most = exact * 1.05 + 2.0 * self.plan.workers as f64;
        let made = calls.len() as f64;
        if made > exact && !Exemption::RateBurst.covers(made <= most) {
            return broken(
                Invariant::WITHIN_RATE_LIMIT,
                format!("{} calls in {RATE_WINDOW:?} at {rate}", calls.len()),
            );
        }
        Ok(())
    }

    /// A pause applies once it has a response, or if it was requested before the task was assigned.
    /// It lasts until a resume is requested.
    fn not_paused(&self, partition: i32, asked_to: i64) -> Result<(), Breach> {
        let place = TopicPartition::lane(Lane::Control, partition);
        let known_to = self
            .cluster
            .committed(place)
            .map_or(0, |known| known.offset)
            .max(asked_to);
        for request in self
            .cluster
            .read(place, 0, usize::MAX, Isolation::Committed)
            .iter()
            .rev()
        {
            match control::read(request).1 {
                Ok(Command::Resume) => break,
                Ok(Command::Pause) if request.offset.0 < known_to => {
                    return broken(
                        Invariant::NO_CALL_WHILE_PAUSED,
                        format!(
                            "task {partition} calls the handler after the pause at {}",
                            request.offset
                        ),
                    );
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn alone(&self, slot: usize, delivery: &Delivery) -> Result<(), Breach> {
        if !self.checker.has_named_suspects() {
            return Ok(());
        }
        let worker = &self.slots[slot];
        for (partition, epoch) in &worker.epochs {
            let source = TopicPartition::lane(Lane::Source, *partition);
            let own = self.mark(*partition).filter(|mark| {
                self.checker
                    .has_formed((worker.process(), *partition, *epoch), mark)
            });
            let suspect = own
                .and_then(|mark| mark.recovery.suspect)
                .map(|offset| RecordOrigin::source(*partition, offset.0));
            if suspect.is_some_and(|suspect| suspect != root_of(delivery))
                && !Exemption::MarkInFlight.covers(self.cluster.has_pending_offsets(source))
            {
                return broken(
                    Invariant::LETHAL_ONLY_AFTER_TWO_CRASHES,
                    format!(
                        "{:?} is handled while {suspect:?} is a suspect",
                        delivery.id
                    ),
                );
            }
        }
        Ok(())
    }
}
