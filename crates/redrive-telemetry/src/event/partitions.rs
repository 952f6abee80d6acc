//! Events for source partitions that the internal topics do not have yet.

use tracing::error;
use tracing::info;

use crate::Telemetry;
use crate::blocked::BlockedBy;
use crate::event::TelemetryEvent;
use redrive_core::record::position::Partition;
use redrive_core::time::Monotonic;
use redrive_core::worker::event::Part;

/// The command that adds the missing partitions to the internal topics.
pub const APPLY: &str = "redrive topics apply";

/// A task is blocked because the source topic has more partitions than the internal topics.
#[derive(Clone, Copy, Debug)]
pub struct TooFewPartitions<'a> {
    /// The task's partition.
    pub partition: Partition,
    /// The affected topics and their partition counts.
    pub detail: &'a str,
    /// The time of the event.
    pub now: Monotonic,
}

impl TelemetryEvent for TooFewPartitions<'_> {
    fn tell(self, t: &Telemetry) {
        let Self {
            partition,
            detail,
            now,
        } = self;
        t.advance(now);
        t.blocked_clock()
            .block(Part::Records, BlockedBy::Partitions, &[partition]);
        error!(
            pipeline = t.pipeline,
            worker = t.worker,
            %partition,
            detail,
            hint = APPLY,
            "the source has more partitions than the internal topics: this task waits until \
             partitions are added; other tasks continue"
        );
    }
}

/// The internal topics now have enough partitions, and the task resumes.
#[derive(Clone, Copy, Debug)]
pub struct PartitionsAdded {
    /// The task's partition.
    pub partition: Partition,
    /// The time of the event.
    pub now: Monotonic,
}

impl TelemetryEvent for PartitionsAdded {
    fn tell(self, t: &Telemetry) {
        t.advance(self.now);
        t.blocked_clock()
            .unblock(Part::Records, BlockedBy::Partitions, &[self.partition]);
        let pipeline = &t.pipeline;
        let worker = t.worker;
        let partition = self.partition;
        info!(pipeline, worker, %partition, "the internal topics have as many partitions as the source: task resumed");
    }
}
