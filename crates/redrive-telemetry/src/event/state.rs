//! Events for problems with a task's state.

use tracing::error;
use tracing::warn;

use crate::Telemetry;
use crate::blocked::BlockedBy;
use crate::event::TelemetryEvent;
use redrive_core::record::position::{Offset, Partition};
use redrive_core::time::Monotonic;
use redrive_core::worker::event::Part;

/// A scan for expired keys failed.
#[derive(Clone, Copy, Debug)]
pub struct ExpiryScanFailed<'a> {
    /// The task's partition.
    pub partition: Partition,
    /// The error message.
    pub detail: &'a str,
}

impl TelemetryEvent for ExpiryScanFailed<'_> {
    fn tell(self, t: &Telemetry) {
        let Self { partition, detail } = self;
        warn!(pipeline = t.pipeline, worker = t.worker, %partition, detail, "key expiry scan failed: expired keys remain until the next scan");
    }
}

/// A held record is missing from the state topic.
#[derive(Clone, Copy, Debug)]
pub struct HeldMissing {
    /// The task's partition.
    pub partition: Partition,
    /// The offset at which the record was written.
    pub offset: Offset,
}

impl TelemetryEvent for HeldMissing {
    fn tell(self, t: &Telemetry) {
        let Self { partition, offset } = self;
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
}

/// A task cannot use the contents of its state topic partition.
#[derive(Clone, Copy, Debug)]
pub struct StateUnusable<'a> {
    /// The task's partition.
    pub partition: Partition,
    /// The cause and the remedy.
    pub detail: &'a str,
    /// The time of the event.
    pub now: Monotonic,
}

impl TelemetryEvent for StateUnusable<'_> {
    fn tell(self, t: &Telemetry) {
        let Self {
            partition,
            detail,
            now,
        } = self;
        t.advance(now);
        t.blocked_clock()
            .block(Part::Records, BlockedBy::StateUnusable, &[partition]);
        error!(pipeline = t.pipeline, worker = t.worker, %partition, detail, "task blocked: its state is unusable");
    }
}

/// A task's state is usable.
#[derive(Clone, Copy, Debug)]
pub struct StateUsable {
    /// The task's partition.
    pub partition: Partition,
    /// The time of the event.
    pub now: Monotonic,
}

impl TelemetryEvent for StateUsable {
    fn tell(self, t: &Telemetry) {
        t.advance(self.now);
        t.blocked_clock()
            .unblock(Part::Records, BlockedBy::StateUnusable, &[self.partition]);
    }
}
