//! Events for tasks that wait for the schema registry.

use tracing::{info, warn};

use crate::Telemetry;
use crate::blocked::BlockedBy;
use redrive_core::record::position::Partition;
use redrive_core::time::Monotonic;
use redrive_core::worker::event::Part;

/// Tasks are blocked until the registry returns a schema.
/// `detail` is the registry's error for one of the tasks.
pub fn schemas_awaited(t: &Telemetry, partitions: &[Partition], detail: &str, now: Monotonic) {
    t.blocked_at(now)
        .block(Part::Records, BlockedBy::Registry, partitions);
    let pipeline = &t.pipeline;
    let worker = t.worker;
    let partitions = super::Partitions(partitions);
    warn!(pipeline, worker, %partitions, detail, "tasks wait for the schema registry; retrying");
}

/// Tasks are no longer waiting for the registry.
pub fn schemas_resolved(t: &Telemetry, partitions: &[Partition], now: Monotonic) {
    t.blocked_at(now)
        .unblock(Part::Records, BlockedBy::Registry, partitions);
    let pipeline = &t.pipeline;
    let worker = t.worker;
    let partitions = super::Partitions(partitions);
    info!(pipeline, worker, %partitions, "tasks no longer wait for the schema registry");
}
