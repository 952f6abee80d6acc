//! The released methods of a policy that have a lane or a target.

use std::time::Duration;

use super::event::Target;
use super::position::Lane;
use crate::outcome::OutputName;
use crate::policy::{Outputs, Policy};
use crate::position::TopicName;

impl Policy {
    /// Returns a lane's topic. The held lane maps to the source topic.
    pub fn topic(&self, lane: Lane) -> &TopicName {
        self.topic_of(lane.into())
    }

    /// The lanes of a task that are read from a topic, in the order of [`Lane::index`].
    pub fn lanes(&self) -> impl Iterator<Item = Lane> + use<> {
        self.topic_lanes().map(Lane::from)
    }

    /// All lanes of a task, in the order of [`Lane::index`].
    pub fn all_lanes(&self) -> impl Iterator<Item = Lane> + use<> {
        self.task_lanes().map(Lane::from)
    }

    /// Returns a tier's delay, or `None` for other lanes.
    pub fn lane_delay(&self, lane: Lane) -> Option<Duration> {
        self.delay_of(lane.into())
    }

    /// Returns whether tasks must wait if the lane's topic is missing.
    ///
    /// They do not wait for the control or replay topic, since nobody can write to a missing one,
    /// or for a draining tier, which may be deleted.
    pub fn needs(&self, lane: Lane) -> bool {
        self.requires(lane.into())
    }

    /// Returns the lane name used in headers, logs and metrics: `source`, `control`, `held`,
    /// `replay` or `retry.5s`.
    pub fn word(&self, lane: Lane) -> String {
        self.name_of(lane.into())
    }
}

impl Outputs {
    /// Resolves an output name. Returns `None` if the topology has no such output.
    pub fn target(&self, name: &OutputName) -> Option<Target> {
        self.target_of(name).map(Target::from)
    }

    /// Returns the topic of a target, or `None` if the target is not an output.
    pub fn topic(&self, target: Target) -> Option<&TopicName> {
        self.topic_of(target.into())
    }
}
