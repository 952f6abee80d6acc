//! Events for problems with a task's state.

use tracing::{error, warn};

use crate::Telemetry;
use crate::blocked::BlockedBy;
use redrive_core::record::position::{Offset, Partition};
use redrive_core::time::Monotonic;
use redrive_core::worker::event::Part;

/// A scan for expired keys failed.
pub fn expiry_scan_failed(t: &Telemetry, partition: Partition, detail: &str) {
    warn!(pipeline = t.pipeline, worker = t.worker, %partition, detail, "key expiry scan failed: expired keys remain until the next scan");
}

/// The worker may not trim these topics, or not raise their retention.
pub fn upkeep_lacks_acl(t: &Telemetry, operation: &str, topics: &str) {
    warn!(
        pipeline = t.pipeline,
        worker = t.worker,
        topics,
        hint = "grant what `redrive acls --role worker` lists",
        "the worker lacks the ACL {operation}: until it can trim these topics and raise their retention, \
         a long stop loses waiting records and open cases"
    );
}

/// Trimming a topic, raising its retention or renewing its open cases has failed.
pub fn upkeep_failed(t: &Telemetry, topic: &str, detail: &str) {
    warn!(
        pipeline = t.pipeline,
        worker = t.worker,
        topic,
        detail,
        "topic upkeep is incomplete: the next pass tries again"
    );
}

/// A held record is missing from the state topic.
/// It was written at `offset`.
pub fn held_missing(t: &Telemetry, partition: Partition, offset: Offset) {
    error!(
        pipeline = t.pipeline,
        worker = t.worker,
        %partition,
        %offset,
        hint = "if the state topic was truncated or recreated, its held records are lost: \
                send them to the source again",
        "a held record is missing from the state topic: restoring the task from the \
         remaining state"
    );
}

/// A task cannot use the contents of its state topic partition.
/// `detail` has the cause and the remedy.
pub fn unusable(t: &Telemetry, partition: Partition, detail: &str, now: Monotonic) {
    t.blocked_at(now)
        .block(Part::Records, BlockedBy::StateUnusable, &[partition]);
    error!(pipeline = t.pipeline, worker = t.worker, %partition, detail, "task blocked: its state is unusable");
}

/// A task's state is usable.
pub fn usable(t: &Telemetry, partition: Partition, now: Monotonic) {
    t.blocked_at(now)
        .unblock(Part::Records, BlockedBy::StateUnusable, &[partition]);
}
