//! Record batches that fail their CRC check or cannot be decompressed.

use tracing::error;
use tracing::info;

use crate::Telemetry;
use crate::blocked::BlockedBy;
use crate::event::TelemetryEvent;
use redrive_core::record::position::{Lane, Partition};
use redrive_core::time::Monotonic;

/// A lane has stopped at a corrupt batch, or has passed it.
#[derive(Clone, Copy, Debug)]
pub struct CorruptBatch<'a> {
    pub partition: Partition,
    pub lane: Lane,
    pub by: BlockedBy,
    /// Names the topic, partition and offset; `None` once the lane has resumed.
    pub detail: Option<&'a str>,
    pub now: Monotonic,
}

impl TelemetryEvent for CorruptBatch<'_> {
    fn tell(self, t: &Telemetry) {
        let Self {
            partition,
            lane,
            by,
            detail,
            now,
        } = self;
        t.advance(now);
        let pipeline = &t.pipeline;
        let worker = t.worker;
        let part = lane.part();
        let lane = t.label_of(lane);
        if let Some(detail) = detail {
            t.blocked_clock().block(part, by, &[partition]);
            error!(pipeline, worker, %partition, lane, detail, "corrupt record batch; the partition is not read further");
        } else {
            t.blocked_clock().unblock(part, by, &[partition]);
            info!(pipeline, worker, %partition, lane, "the partition no longer waits at a corrupt record batch");
        }
    }
}
