//! Fault injection, and the start and end of a process.

use std::time::Duration;

use redrive_core::config::limits::PartitionCounts;
use redrive_core::record::position::WriterId;
use redrive_core::worker::event::AbortCause;
use redrive_engine::Input;

use super::cluster::group::AssignmentStrategy;
use super::coverage::{Situation, word};
use super::engine::SimEngine;
use super::offset_expiry::OffsetChange;
use super::plan::{Fault, MicroStep, SESSION_TIMEOUT, WorkerFault};
use super::planted_bugs::Bug;
use super::random::mix;
use super::source::HandlerHealth;
use super::transactor::TxnStage;
use super::world::{Faults, Step, WorkerStep, World};

/// Whether a step continues after a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterFault {
    GoesOn,
    /// Continues after this delay.
    Later(Duration),
    Dead,
}

impl World {
    pub(crate) fn start(&mut self, slot: usize) {
        if self.slots[slot].machine.is_some() || self.closing || self.in_outage {
            return;
        }
        let life = self.slots[slot].life + 1;
        let writer = WriterId(mix(self.plan.seed
            ^ ((slot as u64) << 32)
            ^ u64::from(life)));
        let mut machine = SimEngine::new(
            &self.plan,
            self.now,
            writer,
            self.script
                .as_ref()
                .and_then(|script| script.borrow().routing()),
            self.bug,
        );
        if self.plan.policy.tenants.is_some() && machine.process_policy.tenants.is_none() {
            self.reached.insert(Situation::Swarm("table removed"));
            self.checker.table_removed();
        }
        let mut others = self.slots.iter().flat_map(|slot| &slot.machine);
        if others.any(|other| other.process_policy.name != machine.process_policy.name) {
            self.reached.insert(Situation::Swarm("two names at once"));
        }
        let all = if self.bug == Some(Bug::RateNotSplit) {
            0
        } else {
            self.plan.partitions as u32
        };
        machine.handle(
            Input::PartitionCounts(PartitionCounts {
                pipeline: all,
                group: all,
            }),
            self.slots[slot].clocks(self.now),
        );
        let worker = &mut self.slots[slot];
        worker.life = life;
        worker.born = self.now;
        worker.machine = Some(machine);
        self.log_line(format_args!("w{slot} starts, incarnation {life}"));
        for turn in 0..2 {
            self.fence(slot, turn);
        }
        let wait = self.latency();
        self.worker_after(slot, wait, WorkerStep::Initialised);
    }

    /// Joins the group once both producers are initialised.
    pub(crate) fn initialised(&mut self, slot: usize) {
        let ids = [self.slots[slot].id(0), self.slots[slot].id(1)];
        let settled = ids
            .iter()
            .all(|id| self.cluster.transactions.is_settled(*id));
        let (wait, step) = if settled {
            (self.latency(), WorkerStep::Enter)
        } else {
            (Duration::from_millis(20), WorkerStep::Initialised)
        };
        self.worker_after(slot, wait, step);
    }

    /// Ends the process. Unless it has left the group, the group notices when its session expires.
    pub(crate) fn end_process(&mut self, slot: usize) {
        if let Some(membership) = self.slots[slot].membership {
            self.after(SESSION_TIMEOUT, Step::SessionCheck(membership.member));
        }
        let process = self.slots[slot].process();
        self.checker.process_ends(process, self.now);
        let inputs = self.slots[slot]
            .machine
            .iter()
            .flat_map(|machine| &machine.inputs);
        self.reached
            .extend(inputs.map(|name| Situation::Input(name)));
        self.slots[slot].die();
    }

    pub(crate) fn inject_fault(&mut self, fault: Fault) {
        self.log_line(format_args!("fault: {fault:?}"));
        match fault {
            // These are counted when they fire.
            Fault::Now { .. } | Fault::At { .. } | Fault::Drain { .. } => {}
            Fault::Rebalance
            | Fault::Retention
            | Fault::Notice(..)
            | Fault::OffsetsExpire(_)
            | Fault::Unwritable { .. }
            | Fault::Refuse { .. }
            | Fault::Stall { .. }
            | Fault::ClockJump { .. }
            | Fault::HandlerDown { .. }
            | Fault::HandlerHangs { .. } => self.counts.faults += 1,
        }
        match fault {
            Fault::Now { slot, strike } => {
                let _ = self.strike(slot, strike);
            }
            Fault::At {
                slot,
                micro,
                strike,
            } => self.slots[slot].armed.push((micro, strike)),
            Fault::Drain { slot, restart } => self.drain(slot, restart),
            Fault::Rebalance => {
                self.shuffle = AssignmentStrategy::Anew;
                self.begin_rebalance();
            }
            Fault::Unwritable { target, lasts } => {
                let until = self.now + lasts;
                self.unwritable.insert(target, until);
                self.schedule(until, Step::Writable(target));
            }
            Fault::Refuse { target, lasts } => {
                let until = self.now + lasts;
                self.refused.insert(target, until);
                self.schedule(until, Step::Accepted(target));
            }
            Fault::Stall { lasts } => self.stalled_until = self.stalled_until.max(self.now + lasts),
            Fault::ClockJump { slot, millis } => {
                let skew = self.slots[slot].skew() + millis;
                let at = self.now;
                self.slots[slot].skews.push((at, skew));
            }
            Fault::OffsetsExpire(shutdown) => self.begin_outage(shutdown, OffsetChange::Expiry),
            Fault::Notice(slot, notice) => self.notify(slot, notice),
            Fault::Retention => self.apply_retention(),
            Fault::HandlerDown { lasts } => self.set_handler_health(HandlerHealth::Down, lasts),
            Fault::HandlerHangs { lasts } => self.set_handler_health(HandlerHealth::Hanging, lasts),
        }
    }

    fn set_handler_health(&mut self, mood: HandlerHealth, lasts: Duration) {
        self.mood = (mood, self.now + lasts);
        self.after(lasts, Step::Mood);
    }

    pub(crate) fn drain(&mut self, slot: usize, restart: Duration) {
        if self.slots[slot].machine.is_none() || self.slots[slot].draining {
            return;
        }
        self.slots[slot].draining = true;
        self.counts.faults += u64::from(!self.closing);
        self.slots[slot].restart = restart;
        self.worker_after(slot, Duration::ZERO, WorkerStep::Shutdown);
    }

    /// Fires the fault that is armed for this micro-step. Returns true if the step does not
    /// continue now. The step runs again if the process survives.
    pub(crate) fn holds(
        &mut self,
        slot: usize,
        micro: MicroStep,
        again: impl FnOnce() -> WorkerStep,
    ) -> bool {
        match self.struck(slot, micro) {
            AfterFault::GoesOn => false,
            AfterFault::Later(wait) => {
                self.worker_after(slot, wait, again());
                true
            }
            AfterFault::Dead => true,
        }
    }

    pub(crate) fn struck(&mut self, slot: usize, micro: MicroStep) -> AfterFault {
        let armed = &mut self.slots[slot].armed;
        let Some(index) = armed.iter().position(|(at, _)| *at == micro) else {
            return AfterFault::GoesOn;
        };
        let (_, strike) = armed.remove(index);
        self.log_line(format_args!(
            "w{slot} gets a fault before {micro:?}: {strike:?}"
        ));
        self.reached.insert(Situation::Struck(micro, word(strike)));
        self.strike(slot, strike)
    }

    fn strike(&mut self, slot: usize, strike: WorkerFault) -> AfterFault {
        if self.slots[slot].machine.is_none() {
            return AfterFault::GoesOn;
        }
        self.counts.faults += 1;
        match strike {
            WorkerFault::Crash(restart) => {
                self.end_process(slot);
                self.after(restart, Step::Start(slot));
                return AfterFault::Dead;
            }
            WorkerFault::Pause(lasts) => {
                let until = self.now + lasts;
                let worker = &mut self.slots[slot];
                worker.paused_until = worker.paused_until.max(until);
                worker.silent_since = Some(self.now);
                if let Some(membership) = worker.membership {
                    self.after(SESSION_TIMEOUT, Step::SessionCheck(membership.member));
                }
                return AfterFault::Later(Duration::ZERO);
            }
            WorkerFault::Delay(lasts) => return AfterFault::Later(lasts),
            WorkerFault::Expel(notice) => {
                if let Some(membership) = self.slots[slot].membership {
                    self.evict(membership.member, notice);
                }
                return self.lag_behind(notice);
            }
            WorkerFault::SelfLoss(notice) => {
                if let Some(membership) = self.slots[slot].membership {
                    self.lose_all(slot);
                    self.after(notice, Step::LeaveArrives(membership.member));
                }
                return self.lag_behind(notice / 8);
            }
            WorkerFault::Twin => {
                for turn in 0..2 {
                    // The duplicate instance holds the new epochs, so this worker's producers are
                    // fenced.
                    let ours = self.slots[slot].producers[turn];
                    self.fence(slot, turn);
                    self.slots[slot].producers[turn] = ours;
                }
            }
            WorkerFault::Verdict(lost) => self.slots[slot].lose_verdict = Some(lost),
            WorkerFault::Passing => {
                let detail = "a broker moved".to_owned();
                let job = self.slots[slot].job.as_mut();
                if let Some(job) =
                    job.filter(|job| !matches!(job.stage, TxnStage::Abort(_) | TxnStage::Sent))
                {
                    job.stage = TxnStage::Abort(AbortCause::Transient { detail });
                }
            }
        }
        AfterFault::GoesOn
    }

    /// The step either waits until the worker has noticed the fault, or continues immediately.
    fn lag_behind(&mut self, notice: Duration) -> AfterFault {
        if self.random.chance(50) {
            AfterFault::Later(notice + self.random.millis(0, 1_500))
        } else {
            AfterFault::GoesOn
        }
    }

    /// Stops injecting faults.
    pub(crate) fn end_faults(&mut self) {
        self.log_line(format_args!("faults end"));
        self.faults = Faults::Over;
        self.stalled_until = self.now;
        self.mood = (HandlerHealth::Well, self.now);
        self.unwritable.clear();
        self.refused.clear();
        for slot in 0..self.slots.len() {
            let worker = &mut self.slots[slot];
            worker.armed.clear();
            worker.lose_verdict = None;
        }
    }
}
