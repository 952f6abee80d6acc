//! Events for the task lifecycle and for fetching.

use std::ops::Range;
use std::time::Duration;

use tracing::{info, warn};

use crate::Telemetry;
use crate::event::Partitions;
use crate::notice::{Notice, raise};
use redrive_core::record::position::{Lane, Offset, Partition};

/// The kind of a rebalance event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rebalance {
    /// Partitions were assigned to this worker.
    Assigned,
    /// Partitions were revoked gracefully.
    Revoked,
    /// Partitions were lost without a revocation.
    Lost,
}

impl Rebalance {
    /// All variants.
    pub const ALL: [Self; 3] = [Self::Assigned, Self::Revoked, Self::Lost];

    /// Returns the metric label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Assigned => "assigned",
            Self::Revoked => "revoked",
            Self::Lost => "lost",
        }
    }
}

/// The worker's partition assignment changed.
pub fn rebalance(t: &Telemetry, kind: Rebalance, partitions: &[Partition]) {
    t.metrics
        .families()
        .rebalances
        .with_label_values(&[&t.pipeline, kind.as_str()])
        .inc();
    if kind == Rebalance::Assigned {
        partitions.iter().for_each(|task| t.start_lost(*task));
    }
    let partitions = Partitions(partitions);
    match kind {
        Rebalance::Assigned | Rebalance::Revoked => {
            info!(pipeline = t.pipeline, worker = t.worker, kind = kind.as_str(), %partitions, "rebalance");
        }
        Rebalance::Lost => warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            kind = kind.as_str(),
            %partitions,
            "partitions lost; their new owner reprocesses the uncommitted records"
        ),
    }
}

/// A task was restored and has started consuming its lanes.
/// `took` is the time since the assignment.
pub fn restored(t: &Telemetry, partition: Partition, took: Duration) {
    t.series.restore.observe(took.as_secs_f64());
    info!(pipeline = t.pipeline, worker = t.worker, %partition, ?took, "task restored");
}

/// Progress of a slow state restore.
/// It reads the state topic from `next` to `end`.
pub fn restore_progress(t: &Telemetry, partition: Partition, next: Offset, end: Offset) {
    info!(pipeline = t.pipeline, worker = t.worker, %partition, %next, %end, "restoring task state");
}

/// A guarded pipeline has no state for a task that has already consumed records.
/// The task resumes at the source offset `next`.
pub fn versions_unknown(t: &Telemetry, partition: Partition, next: Offset) {
    warn!(
        pipeline = t.pipeline,
        worker = t.worker,
        %partition,
        %next,
        hint = "expected if nothing was applied yet, or all keys expired or moved during \
                repartitioning; if the guard was just enabled, records in retry tiers may be \
                applied after newer ones once; otherwise the state topic was lost",
        "the guard knows no version of any key of this task, although earlier source records \
         were consumed"
    );
}

/// A task has been waiting a long time for the start offsets of its lanes.
pub fn restore_stalled(t: &Telemetry, partition: Partition, detail: &str) {
    warn!(
        pipeline = t.pipeline,
        worker = t.worker,
        %partition,
        detail,
        hint = super::acl_hint(detail),
        "task restore is waiting: cannot fetch its offsets or state from the brokers; retrying"
    );
}

/// A task was revoked or lost.
pub fn left(t: &Telemetry, partition: Partition) {
    t.forget(partition);
    t.notices.end_of_task(partition, None);
    t.blocked_clock().forget(partition);
    info!(pipeline = t.pipeline, worker = t.worker, %partition, "task left");
}

/// The lifecycle state of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskState {
    /// The task is restoring its offsets and state.
    Restoring,
    /// The task is consuming, processing and committing records.
    Running,
    /// The task is finishing in-flight work before it is revoked.
    Leaving,
    /// The task, or its source, waits for the next round of a growth.
    Growing,
}

impl TaskState {
    /// All variants.
    pub const ALL: [Self; 4] = [Self::Restoring, Self::Running, Self::Leaving, Self::Growing];

    /// Returns the metric label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Restoring => "restoring",
            Self::Running => "running",
            Self::Leaving => "leaving",
            Self::Growing => "growing",
        }
    }
}

/// The worker's current number of tasks in one state.
pub fn counted(t: &Telemetry, state: TaskState, count: usize) {
    t.series.tasks.set(state, count);
}

/// Records were read from a lane.
/// `bytes` is the total size of their keys, values and headers.
pub fn fetched(t: &Telemetry, lane: Lane, bytes: usize) {
    if let Some(lane) = t.lane(lane) {
        lane.bytes.inc_by(u64::try_from(bytes).unwrap_or(u64::MAX));
    }
}

/// A task continues past records that it has not consumed.
/// `count` is the number of `offsets` that were not finished out of order.
pub fn records_lost(
    t: &Telemetry,
    partition: Partition,
    lane: Lane,
    offsets: Range<Offset>,
    count: u64,
    cause: LossCause,
) {
    t.count_lost(lane, partition, count);
    let what = match cause {
        LossCause::Deleted => "records were deleted before they were read",
        LossCause::Skipped => "a tool has moved the group's offset past unread records",
        LossCause::MaybeSkipped => {
            "a tool has set the group's offset after a crash, and may have moved it past unread records"
        }
    };
    raise!(
        t.notices, Notice::loss(format!("{what}: offsets `from` (inclusive) to `to` (exclusive)"));
        pipeline = t.pipeline,
        worker = t.worker,
        lane = t.label_of(lane),
        %partition,
        from = %offsets.start,
        to = %offsets.end,
        count,
    );
}

/// Why a lane passes offsets that it has not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossCause {
    Deleted,
    /// A tool has moved the group's offset past them.
    Skipped,
    /// They lie between a checkpoint that is only a lower bound, and an offset from a tool.
    MaybeSkipped,
}

/// A lane's position is past the log end offset, or has been.
pub fn past_log_end(
    t: &Telemetry,
    partition: Partition,
    lane: Lane,
    next: Offset,
    end: Offset,
    correction: Offset,
) {
    let message = format!(
        "offset is past the log end: a tool has set it too high, or the topic was truncated; \
         the task is blocked until you stop all workers and reset the offset to {correction}"
    );
    raise!(
        t.notices, Notice::blocked(lane.into(), message);
        pipeline = t.pipeline, worker = t.worker, lane = t.label_of(lane), %partition, %next, %end,
    );
}
