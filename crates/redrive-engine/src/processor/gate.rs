//! The gate before the handler: which record has the next call, within concurrency, rate, shares and breaker.
//!
//! A lane with a record at the gate takes on no further one. So what has to wait stays in Kafka, holds no key that a record of
//! another share needs, and leaves nothing half done when the worker stops.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::Processor;
use crate::breaker::Breaker;
use crate::budget::{Bucket, Rota, Usage};
use crate::lane::Disposition;
use crate::limiter::{Limiter, Load, Ticket, Verdict};
use redrive_core::breaker::{BreakerState, Trip};
use redrive_core::class::Reason;
use redrive_core::envelope::{DeliveryId, Envelope};
use redrive_core::event::{Action, Report};
use redrive_core::limits::{ByShare, Limits, PartitionCounts, Rate, Share};
use redrive_core::options::Options;
use redrive_core::policy::Policy;
use redrive_core::position::{Lane, Partition};
use redrive_core::time::{Monotonic, Now, Timestamp};

/// No worker's part of `flood` is smaller: a few bad records in one partition are no flood (design, failure.md).
const LEAST_FLOOD: u32 = 5;

/// What the tasks of a worker share.
#[derive(Debug, Default)]
pub(super) struct Gate {
    pub(super) limits: Limits,
    pub(super) spread: PartitionCounts,
    pub(super) bucket: Bucket,
    pub(super) breaker: Breaker,
    /// `None` if the concurrency limit is fixed.
    pub(super) limiter: Option<Limiter>,
    pub(super) usage: Usage,
    /// When the breaker came into the state that people were told.
    pub(super) since: Option<Timestamp>,
    told: BreakerState,
    /// Whether records wait behind an open breaker. One that has nothing to probe with stays open, and holds nobody up.
    pub(super) holds_back: bool,
    /// When a record that waits for a token or a probe can go.
    pub(super) opens_at: Option<Monotonic>,
    /// The tasks that have a record at the gate and may call.
    lines: ByShare<BTreeSet<Partition>>,
    /// Which of them was served last.
    served: ByShare<Option<Partition>>,
    rota: Rota,
}

impl Gate {
    pub(super) fn new(policy: &Policy, options: &Options) -> Self {
        // The limiter judges latency by the timeout.
        let ceiling = policy
            .concurrency
            .filter(|_| options.adaptive_concurrency && !policy.handler_timeout.is_zero());
        Self {
            limits: policy.limits.clone(),
            breaker: Breaker::new(options.breaker_counts),
            limiter: ceiling.map(|ceiling| Limiter::new(ceiling, policy.handler_timeout)),
            ..Self::default()
        }
    }

    /// An execution has ended.
    pub(super) fn adapt(&mut self, ticket: Ticket, load: Load, now: Monotonic) {
        let verdict = self
            .limiter
            .as_mut()
            .map(|limiter| limiter.end(ticket, load, now));
        // With one call per timeout, the breaker would never see its minimum number of calls.
        if verdict == Some(Verdict::Unresponsive)
            && self.limits.breaker.is_some()
            && self.has_line()
            && !self.breaker.state().is_open()
        {
            self.breaker.open(Trip::Failing, now);
        }
    }

    /// When something may change without another event.
    pub(super) fn wakes_at(&self) -> Option<Monotonic> {
        self.opens_at
            .into_iter()
            .chain(self.breaker.step().map(|(_, until)| until))
            .min()
    }

    /// A task has gone, and its calls with it.
    pub(super) fn forget(&mut self, partition: Partition) {
        for share in Share::ALL {
            self.lines.of_mut(share).remove(&partition);
        }
    }

    /// Until when breaker or rate let no call begin.
    pub(super) fn shut_until(&self, now: Monotonic) -> Option<Monotonic> {
        self.breaker
            .shut_until(now)
            .max(self.bucket.empty_until(now))
    }

    pub(super) fn has_line(&self) -> bool {
        Share::ALL
            .into_iter()
            .any(|share| !self.lines.of(share).is_empty())
    }

    pub(super) fn has_new_records(&self) -> bool {
        !self.lines.new.is_empty()
    }

    fn next_in_line(&mut self) -> Option<(Partition, Share)> {
        let wants = |share| !self.lines.of(share).is_empty();
        let share = if self.breaker.state() == BreakerState::Closed {
            self.rota.next(&self.limits.shares, wants)?
        } else {
            // New records first: one that has failed before may fail by itself, and says little of the dependency.
            Share::ALL.into_iter().find(|share| wants(*share))?
        };
        let (line, served) = (self.lines.of(share), self.served.of_mut(share));
        let behind = (
            served.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        );
        *served = line.range(behind).next().or(line.first()).copied();
        Some(((*served)?, share))
    }
}

impl Processor {
    /// A record has the turn of its key and wants its next call.
    pub(super) fn execute(&mut self, id: DeliveryId, now: Now) {
        if !self.gate.has_line()
            && self.gate.shut_until(now.mono).is_none()
            && self.could_call(id, now)
        {
            return self.call(id, now);
        }
        let Some(task) = self
            .tasks
            .get_mut(&id.partition)
            .filter(|task| task.executes())
        else {
            return;
        };
        task.at_gate.of_mut(share_of(id.lane)).push_back(id);
        task.lane(id.lane)
            .into_iter()
            .for_each(|lane| lane.at_gate += 1);
        self.touched.insert(id.partition);
    }

    /// Whether nothing but rate, probe and those in line stand between a record and its call. One that is to end without a call
    /// goes through the line too: here it would hand its key on, as deep in the stack as the window is long.
    pub(super) fn could_call(&self, id: DeliveryId, now: Now) -> bool {
        self.has_place()
            && self
                .tasks
                .get(&id.partition)
                .is_some_and(|task| self.may_call(task, now))
            && self.ends_uncalled(id, now).is_none()
    }

    /// Puts a task into the lines in which it has records, or takes it out.
    pub(super) fn line_up(&mut self, partition: Partition, now: Now) {
        let Some(task) = self.tasks.get(&partition) else {
            return;
        };
        for share in Share::ALL {
            if !task.at_gate.of(share).is_empty() && self.may_call(task, now) {
                self.gate.lines.of_mut(share).insert(partition);
            } else {
                self.gate.lines.of_mut(share).remove(&partition);
            }
        }
    }

    /// Lets one record through if one can go, once all tasks are lined up. Its task is touched.
    pub(super) fn let_through(&mut self, now: Now) {
        self.gate.opens_at = None;
        self.see_to_breaker(now);
        self.see_to_trials(now);
        if !self.touched.is_empty() || !self.gate.has_line() || !self.has_place() {
            return;
        }
        self.gate.opens_at = self.gate.shut_until(now.mono);
        if self.gate.opens_at.is_none()
            && let Some((partition, share)) = self.gate.next_in_line()
        {
            self.touched.insert(partition);
            // Its claim may have run out in line.
            if self
                .tasks
                .get(&partition)
                .is_some_and(|task| self.may_call(task, now))
            {
                self.let_first_through(partition, share, now);
            }
        }
    }

    pub(super) fn let_first_through(&mut self, partition: Partition, share: Share, now: Now) {
        let Some(task) = self.tasks.get_mut(&partition) else {
            return;
        };
        let Some(id) = task.at_gate.of_mut(share).pop_front() else {
            return;
        };
        task.lane(id.lane)
            .into_iter()
            .for_each(|lane| lane.at_gate -= 1);
        self.touched.insert(partition);
        match self.ends_uncalled(id, now) {
            Some((reason, detail)) => self.end_uncalled(id, reason, detail, now),
            None => self.call(id, now),
        }
    }

    /// Works out the worker's part of the limits, after they or its tasks have changed.
    pub(super) fn apportion(&mut self, now: Now) {
        let tasks = self.tasks.values().filter(|task| task.executes()).count();
        let tasks = u32::try_from(tasks).unwrap_or(u32::MAX);
        let Gate {
            limits,
            spread,
            bucket,
            breaker,
            ..
        } = &mut self.gate;
        let all = |partitions: u32| partitions.max(tasks).max(1);
        let part = limits.site_share.as_f64() * f64::from(tasks) / f64::from(all(spread.group));
        bucket.fill_at(
            limits
                .rate
                .map(|rate| f64::from(rate.count) / rate.per.as_secs_f64() * part),
            now.mono,
        );
        let flood = limits.flood.map(|Rate { count, per }| {
            let part = u64::from(count) * u64::from(tasks) / u64::from(all(spread.pipeline));
            Rate {
                count: u32::try_from(part).unwrap_or(count).max(LEAST_FLOOD),
                per,
            }
        });
        breaker.go_by(limits.breaker, flood, now.mono);
    }

    /// Whether nothing more is going to be settled soon, so that a transaction has nothing to wait for.
    pub(super) const fn is_idle(&self) -> bool {
        self.running == 0 && self.gate.opens_at.is_none()
    }

    /// Whether one more call may be under way.
    fn has_place(&self) -> bool {
        let step = self.gate.breaker.step().map(|(step, _)| step);
        !self.trials.hold_others()
            && self
                .concurrency_limit()
                .into_iter()
                .chain(step)
                .all(|most| self.running < most)
    }

    /// Tells of a change of the breaker, and stops the clocks of gaps while records wait behind it.
    fn see_to_breaker(&mut self, now: Now) {
        self.gate.breaker.tick(now.mono);
        let state = self.gate.breaker.state();
        if std::mem::replace(&mut self.gate.told, state) != state {
            self.gate.since = Some(now.wall);
            self.actions
                .push_back(Action::Report(Report::Breaker(state)));
        }
        let holds_back = state.is_open() && self.gate.has_line();
        if std::mem::replace(&mut self.gate.holds_back, holds_back) != holds_back {
            for partition in self.tasks().collect::<Vec<_>>() {
                self.set_clock(partition, now);
                self.touched.insert(partition);
            }
        }
    }
}

pub(super) const fn share_of(lane: Lane) -> Share {
    match lane {
        Lane::Source | Lane::Held | Lane::Control => Share::New,
        Lane::Tier(_) => Share::Retry,
        Lane::Replay => Share::Replay,
    }
}

/// Whether a fate counts for the flood: a dead letter, but for those that the order of a key or the age of a record asks for.
/// Stopping would only make more of those. Nor does what an operator has caused: a replay has thresholds of its own.
pub(super) const fn floods(envelope: &Envelope, fate: &Disposition) -> bool {
    let Disposition::DeadLetter(verdict) = fate else {
        return false;
    };
    envelope.life.replay.is_none()
        && !matches!(
            verdict.reason,
            Reason::Cancelled
                | Reason::VersionConflict
                | Reason::VersionGap
                | Reason::PredecessorDead
                | Reason::Expired
        )
}
