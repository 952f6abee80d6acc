//! Events for a lane whose topic is deleted or recreated.

use tracing::error;
use tracing::{info, warn};

use crate::Telemetry;
use crate::blocked::BlockedBy;
use crate::event::TelemetryEvent;
use redrive_core::record::position::{Lane, Offset, Partition};
use redrive_core::time::Monotonic;
use redrive_core::worker::event::Part;

/// The topic of a lane was deleted.
#[derive(Clone, Copy, Debug)]
pub struct LaneTopicDeleted {
    /// The affected lane.
    pub lane: Lane,
    /// The cause to report if the missing topic blocks tasks.
    pub blocks: Option<BlockedBy>,
    /// The time of the event.
    pub now: Monotonic,
}

impl TelemetryEvent for LaneTopicDeleted {
    fn tell(self, t: &Telemetry) {
        t.advance(self.now);
        let pipeline = &t.pipeline;
        let worker = t.worker;
        let lane = t.label_of(self.lane);
        let Some(by) = self.blocks else {
            info!(
                pipeline,
                worker, lane, "lane topic was deleted; continuing without it"
            );
            return;
        };
        t.blocked_clock().block_worker(by);
        error!(
            pipeline,
            worker,
            lane,
            "lane topic was deleted with its unread records; the lane resumes when the topic \
             exists again"
        );
    }
}

/// The topic of a lane exists again.
#[derive(Clone, Copy, Debug)]
pub struct LaneTopicAvailable {
    /// The affected lane.
    pub lane: Lane,
    /// The cause that was reported if the missing topic blocked tasks.
    pub blocked: Option<BlockedBy>,
    /// The time of the event.
    pub now: Monotonic,
}

impl TelemetryEvent for LaneTopicAvailable {
    fn tell(self, t: &Telemetry) {
        t.advance(self.now);
        if let Some(by) = self.blocked {
            t.blocked_clock().unblock_worker(by);
        }
        info!(
            pipeline = t.pipeline,
            worker = t.worker,
            lane = t.label_of(self.lane),
            "lane topic exists again"
        );
    }
}

/// A lane's topic was recreated, so the lane restarts from the earliest offset.
#[derive(Clone, Copy, Debug)]
pub struct LaneTopicRecreated {
    /// The task's partition.
    pub partition: Partition,
    /// The affected lane.
    pub lane: Lane,
    /// The lane's position in the old topic.
    pub left: Offset,
}

impl TelemetryEvent for LaneTopicRecreated {
    fn tell(self, t: &Telemetry) {
        let Self {
            partition,
            lane,
            left,
        } = self;
        error!(
            pipeline = t.pipeline,
            worker = t.worker,
            lane = t.label_of(lane),
            %partition,
            %left,
            "lane topic was recreated: records of the old topic from this offset on are lost; \
             restarting from the earliest offset"
        );
    }
}

/// A task starts or stops waiting at an offset past the log end. Counts the time as blocked.
#[derive(Clone, Copy, Debug)]
pub enum LaneOutOfRange {
    Began(Partition, BlockedBy, Monotonic),
    Ended(Partition, BlockedBy, Monotonic),
}

impl TelemetryEvent for LaneOutOfRange {
    fn tell(self, t: &Telemetry) {
        match self {
            Self::Began(partition, by, now) => {
                t.advance(now);
                t.blocked_clock().block(Part::Records, by, &[partition]);
            }
            Self::Ended(partition, by, now) => {
                t.advance(now);
                t.blocked_clock().unblock(Part::Records, by, &[partition]);
            }
        }
    }
}

/// The source was recreated, and default ids consist of topic, partition and offset only.
#[derive(Clone, Copy, Debug)]
pub struct IdsRepeat {
    pub partition: Partition,
}

impl TelemetryEvent for IdsRepeat {
    fn tell(self, t: &Telemetry) {
        warn!(
            pipeline = t.pipeline,
            worker = t.worker,
            partition = %self.partition,
            "the source topic was recreated, so new records get the idempotency keys of old ones and a deduplicating handler \
             may drop them; set `identity.default-id = \"unique\"`"
        );
    }
}
