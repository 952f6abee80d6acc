//! What a worker tells of itself and of its tasks.

use super::Processor;
use crate::lane::{LaneState, Stage};
use crate::limiter::Limiter;
use crate::task::{Phase, Task};
use redrive_core::calls::CallCounts;
use redrive_core::position::{Lane, Partition};
use redrive_core::recovery::Standing;
use redrive_core::status::{Head, KeyStatus, TaskStatus, WorkerStatus};
use redrive_core::time::Now;

impl Processor {
    /// How this worker is.
    pub fn worker_status(&self, now: Now) -> WorkerStatus {
        let gate = &self.gate;
        WorkerStatus {
            breaker: gate.breaker.state(),
            since: gate.since,
            rate: gate.bucket.rate(),
            tokens: gate.bucket.tokens(now.mono),
            calls: gate.usage.total,
            recent: gate.usage.recent(now.mono),
            paused: self
                .tasks
                .values()
                .filter(|task| task.pause.is_some())
                .count(),
        }
    }

    /// How calls have ended since the last call of this method.
    pub fn take_call_counts(&mut self) -> CallCounts {
        std::mem::take(&mut self.calls)
    }

    /// The most calls that may be in flight now; `None` if the handler has no limit.
    pub fn concurrency_limit(&self) -> Option<usize> {
        self.gate
            .limiter
            .as_ref()
            .map(Limiter::limit)
            .or(self.policy.concurrency)
    }

    /// Whether a circuit breaker is configured.
    pub const fn has_breaker(&self) -> bool {
        self.gate.limits.breaker.is_some()
    }

    /// Whether idempotency keys are made of topic, partition and offset alone.
    pub fn ids_are_offsets(&self) -> bool {
        self.default_id == redrive_core::options::DefaultId::Origin
            && self.policy.identity == Default::default()
    }

    /// How each of its tasks is. Costs nothing per record.
    pub fn task_statuses(&self, now: Now) -> impl Iterator<Item = (Partition, TaskStatus)> {
        self.tasks
            .iter()
            .map(move |(partition, task)| (*partition, self.task_status(task, now)))
    }

    fn task_status(&self, task: &Task, now: Now) -> TaskStatus {
        let topics = task.lanes().filter(|(lane, _)| *lane != Lane::Held);
        TaskStatus {
            restoring: matches!(task.phase, Phase::Restoring | Phase::Starting),
            pause: task.pause.clone(),
            on_trial: task.tenure.standing == Standing::OnTrial,
            source: task
                .lanes
                .get(Lane::Source.index())
                .map(|source| (source.committed, source.done)),
            completed: task.completed,
            dead_letters: task.dead_letters,
            heads: topics
                .filter_map(|(lane, state)| Some((lane, self.head(lane, state, now)?)))
                .collect(),
            cases: task.casework.docket.as_ref().map(|docket| {
                docket.tally(now.wall.minus(self.policy.dead_letters.retention), now.wall)
            }),
            keys: task.guarded.as_deref().map(|guarded| KeyStatus {
                versions: guarded.applied.len(),
                held: guarded.held.count(),
                oldest_held: guarded.held.ages.oldest(),
            }),
        }
    }

    fn head(&self, lane: Lane, state: &LaneState, now: Now) -> Option<Head> {
        let delay = self.policy.lane_delay(lane).unwrap_or_default();
        let (offset, stamp, queued, release) = match state.window.front() {
            Some(entry) => (
                entry.offset,
                entry.stamp,
                matches!(
                    (&entry.stage, state.at_gate),
                    (Stage::Queued(_), _) | (Stage::Pausing(_), 1..)
                ),
                None,
            ),
            None => {
                let record = &state.unread.front()?.record;
                (
                    record.offset,
                    record.timestamp,
                    false,
                    state.held_until(now.mono),
                )
            }
        };
        let due = release.map_or(stamp.plus(delay).min(now.wall), |release| {
            now.wall.plus(release.since(now.mono))
        });
        Some(Head {
            offset,
            stamp,
            due,
            queued,
        })
    }
}
