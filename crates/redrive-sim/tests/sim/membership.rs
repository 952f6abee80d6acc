//! Group membership over time: joins, rebalances, revocations, lost partitions and leaves.

use std::time::Duration;

use redrive_core::record::position::{Epoch, Partition};
use redrive_engine::Input;

use super::cluster::group::{AssignmentStrategy, MemberId, Membership, Phase};
use super::coverage::Situation;
use super::plan::{REBALANCE_TIMEOUT, SESSION_TIMEOUT};
use super::planted_bugs::Bug;
use super::world::{Step, WorkerStep, World};

impl World {
    pub(crate) fn enter_group(&mut self, slot: usize) {
        if self.slots[slot].membership.is_some() || self.slots[slot].draining {
            return;
        }
        if self.stalled_until > self.now {
            let wait = self.latency();
            return self.worker_after(slot, wait, WorkerStep::Enter);
        }
        let member = self.cluster.group.enter(self.slots[slot].process());
        self.slots[slot].membership = Some(Membership {
            member,
            generation: 0,
        });
        self.log_line(format_args!("w{slot} enters the group as {member:?}"));
        self.begin_rebalance();
        self.join_group(slot, member);
    }

    /// Starts a rebalance. Members notice it with their next heartbeat.
    pub(crate) fn begin_rebalance(&mut self) {
        // A member whose sync is interrupted joins again. With faults, it hangs until it is expelled.
        if self.plan.is_calm() && self.cluster.group.phase() == Phase::Completing {
            for worker in &mut self.slots {
                worker.awaits_news = false;
            }
        }

        if !self.cluster.group.prepare() {
            return self.complete_if_joined();
        }
        let generation = self.cluster.group.generation();
        self.log_line(format_args!(
            "group rebalances after generation {generation}"
        ));
        self.after(REBALANCE_TIMEOUT, Step::RebalanceTimeout(generation));
        let members: Vec<_> = self.cluster.group.members().collect();
        for (member, process) in members {
            let wait = self.delay(1, 400);
            let slot = process.slot;
            let life = process.life;
            self.after(
                wait,
                Step::Worker {
                    slot,
                    life,
                    step: WorkerStep::Join(member),
                },
            );
        }
        self.complete_if_joined();
    }

    pub(crate) fn join_group(&mut self, slot: usize, member: MemberId) {
        let worker = &self.slots[slot];
        let is_me = worker
            .membership
            .is_some_and(|membership| membership.member == member);
        let is_free = worker.revoking.is_empty() && !worker.awaits_news;
        if !is_me || !is_free || self.cluster.group.phase() != Phase::Preparing {
            return;
        }
        if self.stalled_until > self.now {
            let wait = self.latency();
            return self.worker_after(slot, wait, WorkerStep::Join(member));
        }
        self.cluster.group.join(member);
        if self.cluster.group.knows(member) {
            self.slots[slot].awaits_news = true;
        }
        self.complete_if_joined();
    }

    fn complete_if_joined(&mut self) {
        if self.cluster.group.phase() != Phase::Preparing || !self.cluster.group.all_joined() {
            return;
        }
        // The workers of a script start together, and the group waits for all of them.
        let is_forming = self.script.is_some() && self.cluster.group.generation() == 0;
        if is_forming && self.cluster.group.members().count() < self.plan.workers {
            return;
        }
        let shuffle = std::mem::replace(&mut self.shuffle, AssignmentStrategy::Sticky);
        self.cluster.group.complete(&mut self.random, shuffle);
        let generation = self.cluster.group.generation();
        let wait = self.delay(1, 100);
        self.after(wait, Step::LeaderSyncs(generation));
    }

    pub(crate) fn leader_syncs(&mut self, generation: u32) {
        if self.cluster.group.phase() != Phase::Completing
            || self.cluster.group.generation() != generation
        {
            return;
        }
        self.cluster.group.stabilise();
        let members: Vec<_> = self.cluster.group.members().collect();
        for (member, process) in members {
            let wait = self.delay(0, 50);
            let slot = process.slot;
            let life = process.life;
            self.after(
                wait,
                Step::Worker {
                    slot,
                    life,
                    step: WorkerStep::News(member),
                },
            );
        }
    }

    pub(crate) fn receive_assignment(&mut self, slot: usize, member: MemberId) {
        let is_me = self.slots[slot]
            .membership
            .is_some_and(|membership| membership.member == member);
        if !is_me || !self.slots[slot].awaits_news {
            return;
        }
        let Some(news) = self.cluster.group.assignment_change(member) else {
            return;
        };
        let generation = news.generation;
        self.log_line(format_args!(
            "w{slot} receives generation {generation}: -{:?} +{:?}",
            news.revoked, news.added
        ));
        let worker = &mut self.slots[slot];
        worker.awaits_news = false;
        worker.membership = Some(Membership { member, generation });
        worker.assigned.extend(&news.added);
        let held = news.revoked;
        if self.bug == Some(Bug::NoWaitForGiveBack) && !held.is_empty() {
            // The engine is notified, but the runtime does not wait for it.
            self.slots[slot]
                .assigned
                .retain(|partition| !held.contains(partition));
            self.slots[slot].adding = news.added;
            self.all_given_back(slot);
            let partitions = held.into_iter().map(Partition).collect();
            let wait = self.delay(1, 300);
            let event = Box::new(Input::Revoked(partitions));
            return self.worker_after(slot, wait, WorkerStep::Deliver(event));
        }
        worker.revoking = held.iter().copied().collect();
        worker.adding = news.added;
        if held.is_empty() {
            self.all_given_back(slot);
        } else {
            self.feed(
                slot,
                Input::Revoked(held.into_iter().map(Partition).collect()),
            );
        }
    }

    pub(crate) fn give_back(&mut self, slot: usize, partition: Partition, epoch: Epoch) {
        let worker = &mut self.slots[slot];
        // A task that was already released may be released again, with any epoch.
        let known = worker.epochs.remove(&partition.0);
        assert!(
            known.is_none_or(|known| known == epoch),
            "the released epoch is not current"
        );
        worker.readers.retain(|(known, _), _| *known != partition.0);
        let in_hand = worker.job.iter().flat_map(|job| &job.transaction.tasks);
        let is_held = known.is_some()
            && in_hand
                .into_iter()
                .any(|task| task.partition == partition && task.epoch == epoch);
        let process = self.slots[slot].process();
        let checked = self
            .checker
            .given_back(partition.0, is_held, process, self.now);
        self.check(checked);
        if self
            .checker
            .is_handling(self.slots[slot].process(), partition, epoch)
        {
            self.reached.insert(Situation::GivenBackWhileRunning);
        }
        let worker = &mut self.slots[slot];
        if worker.revoking.remove(&partition.0) {
            worker.assigned.remove(&partition.0);
            if worker.revoking.is_empty() {
                self.all_given_back(slot);
            }
        }
    }

    /// Runs when all revoked tasks are released: assigns the added partitions and lets the group
    /// assign the rest.
    fn all_given_back(&mut self, slot: usize) {
        let Some(membership) = self.slots[slot].membership else {
            return;
        };
        let member = membership.member;
        let added = std::mem::take(&mut self.slots[slot].adding);
        if !added.is_empty() {
            let event = Input::Assigned(added.into_iter().map(Partition).collect());
            self.worker_after(slot, Duration::ZERO, WorkerStep::Deliver(Box::new(event)));
        }
        if self.cluster.group.release_revoked(member) {
            self.begin_rebalance();
        }
        let wait = self.delay(0, 20);
        self.worker_after(slot, wait, WorkerStep::Join(member));
    }

    /// The client learns from a heartbeat that the group no longer knows it.
    pub(crate) fn heartbeat(&mut self, slot: usize, member: MemberId) {
        let is_me = self.slots[slot]
            .membership
            .is_some_and(|membership| membership.member == member);
        if is_me && !self.cluster.group.knows(member) {
            self.lose_all(slot);
        }
    }

    /// The client loses its membership. Epochs are invalidated before the engine is notified.
    pub(crate) fn lose_all(&mut self, slot: usize) {
        let worker = &mut self.slots[slot];
        worker.membership = None;
        worker.awaits_news = false;
        worker.revoking.clear();
        // The engine never learns of assignments that were still pending.
        let untold = std::mem::take(&mut worker.adding);
        let told = std::mem::take(&mut worker.assigned);
        let lost: Vec<Partition> = told
            .into_iter()
            .filter(|partition| !untold.contains(partition))
            .map(Partition)
            .collect();
        worker.epochs.clear();
        worker.readers.clear();
        self.log_line(format_args!("w{slot} has lost its membership"));
        if !lost.is_empty() {
            self.worker_after(
                slot,
                Duration::ZERO,
                WorkerStep::Deliver(Box::new(Input::Lost(lost))),
            );
        }
        let wait = self.delay(1, 500);
        self.worker_after(slot, wait, WorkerStep::Enter);
    }

    /// Evicts a member. Its client notices after `notice`.
    pub(crate) fn evict(&mut self, member: MemberId, notice: Duration) {
        let found = self.cluster.group.members().find(|(id, _)| *id == member);
        let Some((_, process)) = found else { return };
        let slot = process.slot;
        let life = process.life;
        self.after(
            notice,
            Step::Worker {
                slot,
                life,
                step: WorkerStep::Heartbeat(member),
            },
        );
        self.remove_member(member, "expelled");
    }

    pub(crate) fn remove_member(&mut self, member: MemberId, how: &str) {
        if self.cluster.group.remove(member) {
            self.log_line(format_args!("{member:?} {how}"));
            self.begin_rebalance();
        }
    }

    /// Checks whether the member's session has expired.
    pub(crate) fn session_check(&mut self, member: MemberId) {
        let found = self.cluster.group.members().find(|(id, _)| *id == member);
        let Some((_, process)) = found else { return };
        let worker = &self.slots[process.slot];
        let is_dead = worker.life != process.life || worker.machine.is_none();
        let is_silent = worker
            .silent_since
            .is_some_and(|since| self.now >= since + SESSION_TIMEOUT)
            && worker.paused_until > self.now;
        if is_dead || is_silent {
            let notice = self.random.millis(1, 1_000);
            self.evict(member, notice);
        }
    }

    pub(crate) fn rebalance_timeout(&mut self, generation: u32) {
        let group = &self.cluster.group;
        if group.phase() != Phase::Preparing || group.generation() != generation {
            return;
        }
        for member in group.missing() {
            let notice = self.random.millis(1, 1_000);
            self.evict(member, notice);
        }
    }
}
