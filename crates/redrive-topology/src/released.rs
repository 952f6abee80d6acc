//! The released methods of a pipeline that have a lane. Add nothing here.

use crate::model::Pipeline;
use redrive_core::position::TopicName;
use redrive_core::released::position::Lane;

impl Pipeline {
    /// Returns the label of a lane, such as `source`, `control` or `retry.5s`.
    pub fn lane_label(&self, lane: Lane) -> &str {
        self.label_of(lane.into())
    }

    /// The topic of a lane of this pipeline.
    pub fn lane_topic(&self, lane: Lane) -> &TopicName {
        self.topic_of(lane.into())
    }
}
