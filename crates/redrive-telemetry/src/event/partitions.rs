//! Events for source partitions that the internal topics do not have yet.

use tracing::{error, info};

use crate::Telemetry;
use crate::blocked::BlockedBy;
use redrive_core::record::position::Partition;
use redrive_core::time::Monotonic;
use redrive_core::worker::event::Part;

/// The command that adds the missing partitions to the internal topics.
pub const APPLY: &str = "redrive topics apply";

/// A task is blocked because the source topic has more partitions than the internal topics.
/// `detail` has the affected topics and their partition counts.
pub fn too_few(t: &Telemetry, partition: Partition, detail: &str, now: Monotonic) {
    t.blocked_at(now)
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

/// The internal topics now have enough partitions, and the task resumes.
pub fn added(t: &Telemetry, partition: Partition, now: Monotonic) {
    t.blocked_at(now)
        .unblock(Part::Records, BlockedBy::Partitions, &[partition]);
    let pipeline = &t.pipeline;
    let worker = t.worker;
    info!(pipeline, worker, %partition, "the internal topics have as many partitions as the source: task resumed");
}
