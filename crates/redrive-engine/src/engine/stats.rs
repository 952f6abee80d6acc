//! The statistics of a worker and of its tasks.

use std::time::Duration;

use redrive_core::config::policy::Policy;
use redrive_core::config::tenant::{Tenant, reported_tenants};
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::input::Copied;
use redrive_core::record::position::{Lane, Partition};
use redrive_core::state::guard::KeyHash;
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_core::worker::gauge::Gauges;
use redrive_core::worker::isolation::IsolationRequest;
use redrive_core::worker::party::{HUNG_AFTER, Party};
use redrive_core::worker::status::{
    Head, MemoryUse, Stats, StoppedKey, StoppedKeys, TaskStatus, WorkerStatus,
};
use redrive_core::worker::waiting::{WaitCounts, WaitPlace, WaitReason};

use super::Engine;
use crate::deferral;
use crate::delivery::DeliveryStage;
use crate::lane::LaneState;
use crate::task::{Task, TaskPhase};

impl Engine {
    /// Takes a snapshot, and resets the call counts. The cost does not depend on the number of
    /// admitted or held records, or of blocked keys. It counts the deferred records of parked keys.
    pub fn stats(&mut self, now: Now) -> Stats {
        let stopped = self.stopped_keys();
        let withdrawn = self.assignment.tasks.iter().flat_map(|task| {
            task.lanes().filter_map(|(lane, state)| {
                let count = task
                    .control
                    .withdrawn_from(lane, state.first_unadmitted())
                    .count();
                (count > 0).then_some(((task.partition, lane), count))
            })
        });
        let turns = &self.assignment.dispatcher.turns;
        let (tenants, unlisted_tenants) =
            reported_tenants(turns.statuses(&self.assignment.tasks, now.mono));
        let worker = self.worker_status(now);
        let concurrency_limit = worker.handler.limit.map(|limit| limit.calls);
        Stats {
            worker,
            gauges: Gauges {
                concurrency_limit,
                breaker_configured: Some(usize::from(self.assignment.dispatcher.has_breaker())),
            },
            memory: self.memory_use(),
            calls: self.assignment.dispatcher.take_call_counts(),
            tasks: self.task_statuses(now).collect(),
            withdrawn: withdrawn.collect(),
            tenants,
            unlisted_tenants,
            is_deferral_full: !self.shared.memory.has_room_for_deferred(),
            waiting: self.count_waiting(now.mono),
            tenant_pauses: self
                .assignment
                .tasks
                .iter()
                .flat_map(|task| task.deferral.pause_requests.clone())
                .collect(),
            stopped,
        }
    }

    /// The parties of each call that has run for [`HUNG_AFTER`] or more, with its age. It visits
    /// every open record.
    pub fn slow_calls(&self, now: Monotonic) -> Vec<(Party, Duration)> {
        let lanes = self.assignment.tasks.iter().flat_map(|task| &task.lanes);
        let mut calls = Vec::new();
        for entry in lanes.flat_map(|lane| lane.window.open()) {
            if let DeliveryStage::Running(pending) = &entry.stage
                && let Some(first) = pending.started_at
            {
                let age = now.since(first.max(pending.turn.called_at));
                if age >= HUNG_AFTER {
                    let parties = self
                        .assignment
                        .dispatcher
                        .parties_of(pending, &self.config.policy);
                    calls.extend(parties.map(|party| (party, age)));
                }
            }
        }
        calls
    }

    /// Notes that the dead letter topic has nothing older than these times. It changes only the counts of
    /// the tasks' cases.
    pub fn set_first_letters(&mut self, times: &[(Partition, Timestamp)]) {
        for (partition, time) in times {
            if let Some(task) = self.assignment.tasks.get_mut(*partition) {
                task.control.set_first_letter(*time);
            }
        }
    }

    /// The number of records that are held or deferred behind a key.
    pub fn held_behind(&self, key: KeyHash) -> usize {
        let tasks = self.assignment.tasks.iter();
        tasks.map(|task| task.waiting_behind(key)).sum()
    }

    pub(crate) fn worker_status(&self, now: Now) -> WorkerStatus {
        let dispatcher = &self.assignment.dispatcher;
        dispatcher.status(&self.assignment.tasks, &self.config.policy, now)
    }

    pub(crate) fn task_statuses(&self, now: Now) -> impl Iterator<Item = (Partition, TaskStatus)> {
        let tasks = self.assignment.tasks.iter();
        tasks.map(move |task| (task.partition, task_status(task, &self.config.policy, now)))
    }

    /// Whether enough records are settled to fill the next transaction. The runtime should stop
    /// fetching meanwhile: with many tasks, all their windows would fill up and wait.
    pub fn is_saturated(&self) -> bool {
        self.shared.commit_queue.is_saturated(&self.config.policy)
    }

    /// Returns the partitions of the tasks, in any phase.
    pub fn tasks(&self) -> impl Iterator<Item = Partition> + '_ {
        self.assignment.tasks.iter().map(|task| task.partition)
    }

    pub fn memory_use(&self) -> MemoryUse {
        let tasks = || self.assignment.tasks.iter();
        let lanes = tasks().flat_map(|task| &task.lanes);
        let held = |task: &Task| {
            let deferral = &task.deferral;
            task.order.held_bytes() + deferral.loaded_bytes() + deferral.bytes()
        };
        MemoryUse {
            buffered: lanes.map(LaneState::buffered_bytes).sum(),
            admitted: self.shared.memory.admitted(),
            held: tasks().map(held).sum(),
            keys: tasks()
                .map(|task| task.order.key_bytes() + task.deferral.parked_bytes())
                .sum(),
        }
    }

    /// Returns this worker's request to the
    /// [`IsolationLock`](redrive_core::worker::isolation::IsolationLock) of its process.
    pub fn isolation_request(&self) -> IsolationRequest {
        self.assignment.dispatcher.isolation_request()
    }

    fn stopped_keys(&mut self) -> StoppedKeys {
        let mut stopped = StoppedKeys::default();
        let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        for task in self.assignment.tasks.iter_mut() {
            stopped.waiting += count(task.order.held_behind_stops());
            let Some(stops) = task.order.stops_mut() else {
                continue;
            };
            let deferred = |key: &[u8]| task.deferral.count_of_key(key);
            stopped.count += count(stops.count());
            if task.deferral.has_keys() {
                stopped.waiting += stops.count_deferred(deferred);
            }
            for (hash, key, stop) in stops.oldest() {
                stopped.oldest.push(StoppedKey {
                    since: stop.since,
                    case: stop.case,
                    waiting: count(task.order.held_behind(hash)) + deferred(&key),
                    key,
                });
            }
        }
        stopped.oldest.sort_by_key(|key| key.since);
        stopped.oldest.truncate(StoppedKeys::LISTED);
        stopped
    }

    fn count_waiting(&self, now: Monotonic) -> WaitCounts {
        let mut counts = WaitCounts::default();
        let records = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        let tenants = &self.assignment.dispatcher.turns.tenants;
        let outage = self
            .shared
            .is_blocked_by_breaker
            .then_some(WaitReason::Outage);
        counts.add(
            WaitPlace::Memory,
            outage.unwrap_or(WaitReason::Capacity),
            records(tenants.waiting()),
        );
        for task in self.assignment.tasks.iter() {
            let stopped_by = task.control.pause().map(|_| WaitReason::Pause).or(outage);
            let uncalled = stopped_by.unwrap_or(WaitReason::Capacity);
            let suspended = task.dispatch.suspended_count();
            counts.add(WaitPlace::Memory, uncalled, records(suspended));
            for lane in &task.lanes {
                counts.add(WaitPlace::Memory, uncalled, records(lane.queued_calls));
                counts.add(
                    WaitPlace::Memory,
                    WaitReason::Key,
                    records(lane.window.behind_key()),
                );
                counts.add(
                    WaitPlace::Memory,
                    WaitReason::JobSlot,
                    records(lane.slot_waiters),
                );
            }
            let held = task.order.status().map_or(0, |keys| keys.held);
            counts.add(WaitPlace::Held, WaitReason::Predecessor, records(held));
            let tenant_stopped_by = |tenant: &Tenant| {
                if task.deferral.paused().contains(tenant) {
                    Some(WaitReason::Pause)
                } else if tenants.is_failing(tenant, now) {
                    stopped_by.or(Some(WaitReason::Outage))
                } else {
                    stopped_by.or(task
                        .dispatch
                        .awaits_job_slot()
                        .then_some(WaitReason::JobSlot))
                }
            };
            let is_key_owned =
                |envelope: &Envelope| task.order.is_owned(envelope, &self.config.policy.order);
            deferral::count_waiting(
                &task.deferral,
                tenant_stopped_by,
                is_key_owned,
                now,
                &mut counts,
            );
        }
        counts
    }
}

fn task_status(task: &Task, policy: &Policy, now: Now) -> TaskStatus {
    let topics = task.lanes().filter(|(lane, _)| *lane != Lane::Held);
    let heads = topics.filter_map(|(lane, state)| Some((lane, head(lane, state, policy, now)?)));
    let retained_since = policy.dead_letters.open_since(now.wall);
    TaskStatus {
        restoring: matches!(task.phase, TaskPhase::Restoring | TaskPhase::Starting),
        pause: task.control.pause().cloned(),
        is_isolated: task.dispatch.is_isolated(),
        source: task
            .lane(Lane::Source)
            .map(|source| (source.committed, source.committed_records)),
        completed: task.commit.completed(),
        dead_letters: task.commit.dead_letters(),
        heads: heads.collect(),
        cases: task
            .control
            .cases()
            .map(|cases| cases.tally(retained_since, now.wall)),
        keys: task.order.status(),
    }
}

/// When the head of the input topic was written to its source topic.
fn origin_timestamp(state: &LaneState) -> Option<Timestamp> {
    let Some(entry) = state.window.first_after(0) else {
        let copied = Copied::read(&state.buffered().front()?.record.headers);
        return Some(copied.ok()?.timestamp);
    };
    Some(entry.stage.envelope()?.origin_timestamp)
}

/// The oldest uncommitted record of a lane.
fn head(lane: Lane, state: &LaneState, policy: &Policy, now: Now) -> Option<Head> {
    let (offset, stamp, queued, delayed_until) = match state.window.first_after(0) {
        Some(entry) => {
            let queued = matches!(
                (&entry.stage, state.queued_calls),
                (DeliveryStage::Queued(_), _) | (DeliveryStage::Backoff(_), 1..)
            );
            (entry.offset, entry.timestamp, queued, None)
        }
        None => {
            let record = &state.buffered().front()?.record;
            (
                record.offset,
                record.timestamp,
                false,
                state.delayed_until(now.mono),
            )
        }
    };
    let delay = policy.delay_of(lane).unwrap_or_default();
    let due = match delayed_until {
        Some(until) => now.wall.plus(until.since(now.mono)),
        None if lane == Lane::Source && policy.sources.is_some() => {
            let written = origin_timestamp(state).filter(|written| written.as_millis() > 0);
            written
                .map_or(stamp, |written| written.min(stamp))
                .min(now.wall)
        }
        None => stamp.plus(delay).min(now.wall),
    };
    Some(Head {
        offset,
        stamp,
        due,
        queued,
    })
}
