//! Tasks that wait for schemas.

use tracing::{info, warn};

use crate::Telemetry;
use crate::blocked::BlockedBy;
use crate::event::TelemetryEvent;
use redrive_core::event::Part;
use redrive_core::position::Partition;
use redrive_core::time::Monotonic;

/// The registry has not given a schema that these tasks need.
#[derive(Clone, Copy, Debug)]
pub struct SchemasAwaited<'a> {
    /// The tasks.
    pub partitions: &'a [Partition],
    /// What the registry has said to one of them.
    pub detail: &'a str,
    /// When it was seen.
    pub now: Monotonic,
}

impl TelemetryEvent for SchemasAwaited<'_> {
    fn tell(self, t: &Telemetry) {
        let Self {
            partitions,
            detail,
            now,
        } = self;
        t.pass(now);
        t.blocked_clock()
            .block(Part::Records, BlockedBy::Registry, partitions);
        let (pipeline, worker, partitions) = (&t.pipeline, t.worker, super::Partitions(partitions));
        warn!(pipeline, worker, %partitions, detail, "tasks wait for the schema registry, which is asked again");
    }
}

/// They wait no longer.
#[derive(Clone, Copy, Debug)]
pub struct SchemasSettled<'a> {
    /// The tasks.
    pub partitions: &'a [Partition],
    /// When it was seen.
    pub now: Monotonic,
}

impl TelemetryEvent for SchemasSettled<'_> {
    fn tell(self, t: &Telemetry) {
        t.pass(self.now);
        t.blocked_clock()
            .unblock(Part::Records, BlockedBy::Registry, self.partitions);
        let (pipeline, worker, partitions) =
            (&t.pipeline, t.worker, super::Partitions(self.partitions));
        info!(pipeline, worker, %partitions, "tasks no longer wait for the schema registry");
    }
}
