//! Checkpoints the position of each lane in the state topic, in case the group's offsets expire
//! or a tool replaces them.
//!
//! [`PositionAccuracy::Exact`] is a promise: whatever moves the lane writes a new checkpoint in the
//! same transaction. So an owner that finds an exact checkpoint and no offsets neither repeats nor
//! misses a record. Without the promise:
//!
//! 1. a lane has an exact checkpoint at 100, and its owner continues to 200 without another;
//! 2. the owner is killed, and the group's offsets expire;
//! 3. the next owner silently starts at 100 again.
//!
//! That would cost a write in every commit. So a checkpoint is exact only if its lane is idle, if its
//! task leaves, or while the lane waits for slow calls. The finished offsets behind those would
//! otherwise be only in the offset metadata, which a tool erases.

use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::PositionAccuracy;
use redrive_core::state::finished::FinishedOffsets;
use redrive_core::state::{LanePosition, position_key};
use redrive_core::worker::event::{Part, Target};

use crate::context::Context;
use crate::control::lost_offsets;
use crate::lane::{self, CHECKPOINT_INTERVAL, Checkpointed, LaneState, LaneTopicState};
use crate::outbox::Timer;
use crate::state::commit::CommitState;
use crate::task::Task;
use crate::write::KeyValue;

/// The checkpoint of one lane in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Checkpoint {
    pub(super) lane: Lane,
    offset: Offset,
    accuracy: PositionAccuracy,
}

impl Checkpoint {
    pub(super) fn entry(self, commit: &CommitState, cx: &Context<'_>) -> KeyValue {
        let position = LanePosition {
            offset: self.offset,
            standing: self.accuracy,
            at: cx.now.wall,
            founding: commit.initial_partitions,
            topic: cx.policy.topic_of(self.lane).clone(),
            id: commit.topic_id(self.lane),
        };
        let key = position_key(&cx.policy.name_of(self.lane));
        (key, Some(position.to_bytes()))
    }
}

/// Whether a task has something to checkpoint, and can.
pub(crate) fn is_needed(task: &Task) -> bool {
    task.commit.has_started()
        && task.can_write_state()
        && (task.order.is_clock_save_due() || !all_exact(&task.lanes))
}

/// Sets the timer of a task whose checkpoints are not exact.
pub(crate) fn schedule(task: &mut Task, cx: &mut Context<'_>) {
    if task.commit.has_started() && !task.commit.checkpoint_timer_set && !all_exact(&task.lanes) {
        task.commit.checkpoint_timer_set = true;
        let timer = Timer::Checkpoint(task.id());
        cx.outbox
            .set_timer(cx.now.mono.plus(CHECKPOINT_INTERVAL), timer);
    }
}

pub(crate) fn on_timer(task: &mut Task, cx: &mut Context<'_>) {
    task.commit.checkpoint_timer_set = false;
    if is_needed(task) {
        task.commit.request_checkpoint();
        cx.commit_queue.request_if_changed(task.partition);
    }
    schedule(task, cx);
}

/// The checkpoints of a transaction that takes `counts` records of the lanes.
pub(super) fn plan(
    task: &Task,
    counts: &[usize],
    probe: Option<Target>,
    cx: &Context<'_>,
) -> Vec<Checkpoint> {
    let now = cx.now.mono;
    let probes = probe == Some(Target::State);
    if lost_offsets::has_lost_offsets_after(task, counts) || (!probes && !task.can_write_state()) {
        return Vec::new();
    }
    // Held records are in the state topic themselves.
    let lanes = || {
        task.lanes()
            .zip(counts.iter().copied())
            .filter(|((lane, _), _)| *lane != Lane::Held)
    };
    let is_due = probes || task.commit.checkpoint_due;
    let waits_for_slow_calls = |state: &LaneState, count: usize| {
        // A long list would be written again in every transaction.
        let is_short = |finished: FinishedOffsets| {
            finished.encoded_len() <= cx.policy.out_of_order.metadata_bytes
        };
        count > 0
            && state
                .finished_behind_slow_calls(count, now)
                .is_some_and(is_short)
    };
    let takes_all = || {
        task.commit.backoff(Part::Records).is_some()
            || task.ready_count() == counts.iter().sum::<usize>()
    };
    let is_last = task.is_revoking() && task.dispatch.in_flight() == 0 && takes_all();
    let moves_exact_lane = lanes().any(|((_, state), count)| {
        count > 0
            && matches!(
                state.checkpointed,
                Checkpointed::Unknown | Checkpointed::Exact
            )
    });
    lanes()
        .filter(|((_, state), _)| state.presence == LaneTopicState::Present)
        .filter_map(|((lane, state), count)| {
            let is_slow = waits_for_slow_calls(state, count);
            if !is_due && !moves_exact_lane && !is_slow {
                return None;
            }
            let is_exact = is_slow || is_due && (is_last || state.is_idle_after(count, now));
            let accuracy = if is_exact {
                PositionAccuracy::Exact
            } else {
                PositionAccuracy::AtLeast
            };
            let has_changed =
                match (state.checkpointed, accuracy) {
                    (Checkpointed::Unknown, _) => is_due || count > 0,
                    (Checkpointed::Exact, _)
                    | (Checkpointed::AtLeast, PositionAccuracy::AtLeast) => count > 0,
                    (Checkpointed::AtLeast, PositionAccuracy::Exact)
                    | (Checkpointed::Behind, _) => true,
                };
            has_changed.then(|| Checkpoint {
                lane,
                offset: state.offset_after(count),
                accuracy,
            })
        })
        .collect()
}

pub(super) fn on_committed(
    commit: &mut CommitState,
    lanes: &mut [LaneState],
    counts: &[usize],
    checkpoints: &[Checkpoint],
) {
    if !checkpoints.is_empty() {
        commit.checkpoint_due = false;
    }
    for (index, (lane, count)) in lanes.iter_mut().zip(counts).enumerate() {
        let written = checkpoints
            .iter()
            .find(|written| written.lane.index() == index);
        lane.checkpointed = match (written.map(|written| written.accuracy), lane.checkpointed) {
            (Some(PositionAccuracy::Exact), _) => Checkpointed::Exact,
            (Some(PositionAccuracy::AtLeast), _) => Checkpointed::AtLeast,
            (None, Checkpointed::AtLeast) if *count > 0 => Checkpointed::Behind,
            (None, known) => known,
        };
    }
}

fn all_exact(lanes: &[LaneState]) -> bool {
    lane::enumerate(lanes).all(|(lane, state)| {
        lane == Lane::Held
            || state.checkpointed == Checkpointed::Exact
            || state.presence == LaneTopicState::Absent
    })
}
