//! Handles lanes whose topics are deleted or recreated.

use crate::runtime::worker::Worker;
use redrive_core::event::Event;
use redrive_core::position::Lane;
use redrive_kafka::consumer::reader::LaneId;
use redrive_telemetry::blocked::unread;

impl Worker {
    /// The lane's topic was deleted.
    pub(super) fn vanished(&mut self, lane: Lane) {
        let policy = &self.settings.transactor.pipeline.policy;
        let keeps_state = policy.order.keeps_state();
        self.reporter.vanished(lane, unread(policy, lane));
        self.due.push_back(Event::Absent { lane });
        if keeps_state {
            // Its settled records could block others with the same key, or be committed long after
            // them if the topic returns.
            self.schedule_restart(lane);
        }
    }

    /// The lane's topic exists again.
    pub(super) fn back(&mut self, lane: Lane) {
        let policy = &self.settings.transactor.pipeline.policy;
        let needed = policy.needs(lane);
        self.reporter.back(lane, unread(policy, lane));
        self.due.push_back(Event::Present { lane });
        if !needed {
            // Tasks restored while it was missing have no position in it.
            self.schedule_restart(lane);
        }
    }

    /// Schedules a restart of all tasks because of this lane.
    pub(super) fn schedule_restart(&mut self, lane: Lane) {
        let tasks: Vec<_> = self.processor.tasks().collect();
        self.lanes_to_restart.extend(
            tasks
                .into_iter()
                .map(|partition| LaneId { partition, lane }),
        );
    }
}
