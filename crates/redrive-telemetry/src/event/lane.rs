//! Events for a lane whose topic is deleted or recreated.

use tracing::{info, warn};

use crate::Telemetry;
use crate::blocked::BlockedBy;
use crate::notice::{Notice, raise};
use redrive_core::record::position::{Lane, Offset, Partition};
use redrive_core::time::Monotonic;
use redrive_core::worker::event::Part;

/// The topic of a lane was deleted.
/// `blocks` is the cause to report if the missing topic blocks tasks.
pub fn topic_deleted(t: &Telemetry, lane: Lane, blocks: Option<BlockedBy>, now: Monotonic) {
    t.advance(now);
    let pipeline = &t.pipeline;
    let worker = t.worker;
    let lane = t.label_of(lane);
    let Some(by) = blocks else {
        info!(
            pipeline,
            worker, lane, "topic was deleted; continuing without it"
        );
        return;
    };
    t.blocked_clock().block_worker(by);
    let notice = Notice::blocked(
        by,
        "topic was deleted with its unread records; reading resumes when the topic \
         exists again",
    );
    raise!(t.notices, notice; pipeline, worker, lane,);
}

/// The topic of a lane exists again.
/// `blocked` is the cause that was reported if the missing topic blocked tasks.
pub fn topic_available(t: &Telemetry, lane: Lane, blocked: Option<BlockedBy>, now: Monotonic) {
    t.advance(now);
    if let Some(by) = blocked {
        t.blocked_clock().unblock_worker(by);
    }
    info!(
        pipeline = t.pipeline,
        worker = t.worker,
        lane = t.label_of(lane),
        "topic exists again"
    );
}

/// A lane's topic was recreated, so the lane restarts from the earliest offset.
/// `left` is the lane's position in the old topic.
pub fn topic_recreated(t: &Telemetry, partition: Partition, lane: Lane, left: Offset) {
    let notice = Notice::loss(
        "topic was recreated: records of the old topic from this offset on are lost; \
         restarting from the earliest offset",
    );
    raise!(t.notices, notice; pipeline = t.pipeline, worker = t.worker, lane = t.label_of(lane), %partition, %left,);
}

/// A task starts waiting at an offset past the log end. Counts the time as blocked.
pub fn out_of_range(t: &Telemetry, partition: Partition, by: BlockedBy, now: Monotonic) {
    t.blocked_at(now).block(Part::Records, by, &[partition]);
}

/// A task's offset is no longer past the log end.
pub fn in_range(t: &Telemetry, partition: Partition, by: BlockedBy, now: Monotonic) {
    t.blocked_at(now).unblock(Part::Records, by, &[partition]);
}

/// The source was recreated, and default ids consist of topic, partition and offset only.
pub fn ids_repeat(t: &Telemetry, partition: Partition) {
    warn!(
        pipeline = t.pipeline,
        worker = t.worker,
        %partition,
        "the source topic was recreated, so new records get the idempotency keys of old ones and a deduplicating handler \
         may drop them; set `identity.default-id = \"unique\"`"
    );
}
