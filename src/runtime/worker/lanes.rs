//! Handles lanes whose topics are deleted or return.

use crate::runtime::worker::WorkerLoop;
use redrive_core::event::Event;
use redrive_core::position::Lane;
use redrive_telemetry::blocked::unread;

impl WorkerLoop {
    /// The lane's topic was deleted.
    pub(super) fn on_topic_deleted(&mut self, lane: Lane) {
        let policy = &self.settings.transactor.pipeline.policy;
        self.reporter.on_topic_deleted(lane, unread(policy, lane));
        self.due.push_back(Event::Absent { lane });
    }

    /// The lane's topic exists again.
    pub(super) fn on_topic_available(&mut self, lane: Lane) {
        let policy = &self.settings.transactor.pipeline.policy;
        self.reporter.on_topic_available(lane, unread(policy, lane));
        self.due.push_back(Event::Present { lane });
    }
}
