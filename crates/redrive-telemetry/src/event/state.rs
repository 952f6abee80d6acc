//! What goes wrong with the state of a task.

use tracing::error;
use tracing::warn;

use crate::Telemetry;
use crate::blocked::BlockedBy;
use crate::event::TelemetryEvent;
use redrive_core::event::Part;
use redrive_core::position::{Offset, Partition};
use redrive_core::time::Monotonic;

/// A search for keys to forget was given up.
#[derive(Clone, Copy, Debug)]
pub struct SweepFailed<'a> {
    /// The task.
    pub partition: Partition,
    /// Why.
    pub detail: &'a str,
}

impl TelemetryEvent for SweepFailed<'_> {
    fn tell(self, t: &Telemetry) {
        let Self { partition, detail } = self;
        warn!(pipeline = t.pipeline, worker = t.worker, %partition, detail, "a sweep failed: old keys stay until the next");
    }
}

/// A held record is not where it was written in the state topic.
#[derive(Clone, Copy, Debug)]
pub struct HeldMissing {
    /// The task.
    pub partition: Partition,
    /// Where its entry stood.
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
            hint = "if the state topic was cut or made anew, the records that it held are lost: send them to the source again",
            "a held record is not in the state topic any more: the task begins anew with what is there"
        );
    }
}

/// A task cannot go by what its partition of the state topic holds.
#[derive(Clone, Copy, Debug)]
pub struct StateUnusable<'a> {
    /// The task.
    pub partition: Partition,
    /// Why, and what to do.
    pub detail: &'a str,
    /// When it was seen.
    pub now: Monotonic,
}

impl TelemetryEvent for StateUnusable<'_> {
    fn tell(self, t: &Telemetry) {
        let Self {
            partition,
            detail,
            now,
        } = self;
        t.pass(now);
        t.blocked_clock()
            .block(Part::Records, BlockedBy::StateUnusable, &[partition]);
        error!(pipeline = t.pipeline, worker = t.worker, %partition, detail, "a task waits: it cannot go by its state");
    }
}

/// A task can go by its state.
#[derive(Clone, Copy, Debug)]
pub struct StateUsable {
    /// The task.
    pub partition: Partition,
    /// When it was seen.
    pub now: Monotonic,
}

impl TelemetryEvent for StateUsable {
    fn tell(self, t: &Telemetry) {
        t.pass(self.now);
        t.blocked_clock()
            .unblock(Part::Records, BlockedBy::StateUnusable, &[self.partition]);
    }
}
