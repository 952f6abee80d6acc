//! Events for the task lifecycle and for fetching.

use std::time::Duration;

use tracing::error;
use tracing::{info, warn};

use crate::Telemetry;
use crate::event::{Partitions, TelemetryEvent};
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
#[derive(Clone, Copy, Debug)]
pub struct RebalanceSeen<'a> {
    /// The kind of change.
    pub kind: Rebalance,
    /// The affected partitions.
    pub partitions: &'a [Partition],
}

impl TelemetryEvent for RebalanceSeen<'_> {
    fn tell(self, t: &Telemetry) {
        t.metrics
            .families()
            .rebalances
            .with_label_values(&[&t.pipeline, self.kind.as_str()])
            .inc();
        if self.kind == Rebalance::Assigned {
            self.partitions.iter().for_each(|task| t.start_lost(*task));
        }
        let kind = self.kind.as_str();
        let partitions = Partitions(self.partitions);
        match self.kind {
            Rebalance::Assigned | Rebalance::Revoked => {
                info!(pipeline = t.pipeline, worker = t.worker, kind, %partitions, "rebalance");
            }
            Rebalance::Lost => warn!(
                pipeline = t.pipeline,
                worker = t.worker,
                kind,
                %partitions,
                "partitions lost; their new owner reprocesses the uncommitted records"
            ),
        }
    }
}

/// A task was restored and has started consuming its lanes.
#[derive(Clone, Copy, Debug)]
pub struct TaskRestored {
    /// The task's partition.
    pub partition: Partition,
    /// The time since the assignment.
    pub took: Duration,
}

impl TelemetryEvent for TaskRestored {
    fn tell(self, t: &Telemetry) {
        t.series.restore.observe(self.took.as_secs_f64());
        let Self { partition, took } = self;
        info!(pipeline = t.pipeline, worker = t.worker, %partition, ?took, "task restored");
    }
}

/// Progress of a slow state restore.
#[derive(Clone, Copy, Debug)]
pub struct TaskRestoreProgress {
    /// The task's partition.
    pub partition: Partition,
    /// The next offset to read from the state topic.
    pub next: Offset,
    /// The offset at which the restore ends.
    pub end: Offset,
}

impl TelemetryEvent for TaskRestoreProgress {
    fn tell(self, t: &Telemetry) {
        let Self {
            partition,
            next,
            end,
        } = self;
        info!(pipeline = t.pipeline, worker = t.worker, %partition, %next, %end, "restoring task state");
    }
}

/// A guarded pipeline has no state for a task that has already consumed records.
#[derive(Clone, Copy, Debug)]
pub struct VersionsUnknown {
    /// The task's partition.
    pub partition: Partition,
    /// The source offset at which the task resumes.
    pub next: Offset,
}

impl TelemetryEvent for VersionsUnknown {
    fn tell(self, t: &Telemetry) {
        let Self { partition, next } = self;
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
}

/// A task has been waiting a long time for the start offsets of its lanes.
#[derive(Clone, Copy, Debug)]
pub struct TaskRestoreStalled<'a> {
    /// The task's partition.
    pub partition: Partition,
    /// The Kafka client's error message.
    pub detail: &'a str,
}

impl TelemetryEvent for TaskRestoreStalled<'_> {
    fn tell(self, t: &Telemetry) {
        let Self { partition, detail } = self;
        warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            %partition,
            detail,
            hint = super::acl_hint(detail),
            "task restore is waiting: cannot fetch its offsets or state from the brokers; retrying"
        );
    }
}

/// A task was revoked or lost.
#[derive(Clone, Copy, Debug)]
pub struct TaskLeft {
    /// The task's partition.
    pub partition: Partition,
}

impl TelemetryEvent for TaskLeft {
    fn tell(self, t: &Telemetry) {
        t.forget(self.partition);
        t.blocked_clock().forget(self.partition);
        info!(pipeline = t.pipeline, worker = t.worker, partition = %self.partition, "task left");
    }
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
}

impl TaskState {
    /// All variants.
    pub const ALL: [Self; 3] = [Self::Restoring, Self::Running, Self::Leaving];

    /// Returns the metric label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Restoring => "restoring",
            Self::Running => "running",
            Self::Leaving => "leaving",
        }
    }
}

/// The worker's current number of tasks in one state.
#[derive(Clone, Copy, Debug)]
pub struct TasksCounted {
    /// The state that was counted.
    pub state: TaskState,
    /// The number of tasks.
    pub count: usize,
}

impl TelemetryEvent for TasksCounted {
    fn tell(self, t: &Telemetry) {
        t.series.tasks.set(self.state, self.count);
    }
}

/// Records were read from a lane.
#[derive(Clone, Copy, Debug)]
pub struct RecordsFetched {
    /// The lane that was read.
    pub lane: Lane,
    /// The total size of the keys, values and headers.
    pub bytes: usize,
}

impl TelemetryEvent for RecordsFetched {
    fn tell(self, t: &Telemetry) {
        if let Some(lane) = t.lane(self.lane) {
            lane.bytes
                .inc_by(u64::try_from(self.bytes).unwrap_or(u64::MAX));
        }
    }
}

/// Retention deleted records before they were consumed. The task skips them.
#[derive(Clone, Copy, Debug)]
pub struct RecordsLost {
    /// The task's partition.
    pub partition: Partition,
    /// The affected lane.
    pub lane: Lane,
    /// The first deleted offset.
    pub from: Offset,
    /// The first available offset.
    pub to: Offset,
    /// The number of offsets in the range that were not finished out of order.
    pub count: u64,
}

impl TelemetryEvent for RecordsLost {
    fn tell(self, t: &Telemetry) {
        let Self {
            partition,
            lane,
            from,
            to,
            count,
        } = self;
        t.count_lost(lane, partition, count);
        error!(
            pipeline = t.pipeline,
            worker = t.worker,
            lane = t.label_of(lane),
            %partition,
            %from,
            %to,
            count,
            "records were deleted before they were read: offsets `from` (inclusive) to `to` \
             (exclusive)"
        );
    }
}

/// A lane's position is past the log end offset, because the topic was recreated or truncated.
#[derive(Clone, Copy, Debug)]
pub struct LanePastLogEnd {
    /// The task's partition.
    pub partition: Partition,
    /// The affected lane.
    pub lane: Lane,
    /// The next offset to read.
    pub next: Offset,
    /// The log end offset.
    pub end: Offset,
}

impl TelemetryEvent for LanePastLogEnd {
    fn tell(self, t: &Telemetry) {
        let Self {
            partition,
            lane,
            next,
            end,
        } = self;
        error!(
            pipeline = t.pipeline,
            worker = t.worker,
            lane = t.label_of(lane),
            %partition,
            %next,
            %end,
            "lane offset is past the log end: the topic was recreated or truncated; the task \
             waits until the group's offset is in range; if that does not happen, stop all \
             workers and reset the offset"
        );
    }
}
