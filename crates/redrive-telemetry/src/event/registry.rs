//! Events for tasks that wait for the schema registry.

use tracing::{info, warn};

use crate::Telemetry;
use crate::blocked::BlockedBy;
use crate::event::TelemetryEvent;
use redrive_core::record::position::Partition;
use redrive_core::time::Monotonic;
use redrive_core::worker::event::Part;

/// Tasks are blocked until the registry returns a schema.
#[derive(Clone, Copy, Debug)]
pub struct SchemasAwaited<'a> {
    /// The tasks' partitions.
    pub partitions: &'a [Partition],
    /// The registry's error for one of the tasks.
    pub detail: &'a str,
    /// The time of the event.
    pub now: Monotonic,
}

impl TelemetryEvent for SchemasAwaited<'_> {
    fn tell(self, t: &Telemetry) {
        let Self {
            partitions,
            detail,
            now,
        } = self;
        t.advance(now);
        t.blocked_clock()
            .block(Part::Records, BlockedBy::Registry, partitions);
        let pipeline = &t.pipeline;
        let worker = t.worker;
        let partitions = super::Partitions(partitions);
        warn!(pipeline, worker, %partitions, detail, "tasks wait for the schema registry; retrying");
    }
}

/// Tasks are no longer waiting for the registry.
#[derive(Clone, Copy, Debug)]
pub struct SchemasResolved<'a> {
    /// The tasks' partitions.
    pub partitions: &'a [Partition],
    /// The time of the event.
    pub now: Monotonic,
}

impl TelemetryEvent for SchemasResolved<'_> {
    fn tell(self, t: &Telemetry) {
        t.advance(self.now);
        t.blocked_clock()
            .unblock(Part::Records, BlockedBy::Registry, self.partitions);
        let pipeline = &t.pipeline;
        let worker = t.worker;
        let partitions = super::Partitions(self.partitions);
        info!(pipeline, worker, %partitions, "tasks no longer wait for the schema registry");
    }
}
