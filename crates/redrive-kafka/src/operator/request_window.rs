//! Limits the unanswered requests of a task.
//!
//! A task processes its requests in order, so a pause waits for all that were written before it.
//! The limit is the number that the task has answered in the last [`QUEUE_TIME`]. That keeps the
//! wait short whatever the size of the records, the load of the worker and its version.

use std::collections::VecDeque;
use std::time::Duration;

/// A quarter of the 2 s within which a pause takes effect.
const QUEUE_TIME: Duration = Duration::from_millis(500);
/// The requests that all tasks together may have beyond that. Even a slow worker answers
/// this many within [`QUEUE_TIME`].
const INITIAL: usize = 32;
/// With many tasks, each still gets this many.
const INITIAL_PER_TASK: usize = 4;
/// Larger transactions gain little.
const MAX: usize = 2_000;

#[derive(Debug)]
pub(super) struct RequestWindow {
    initial: usize,
    unanswered: usize,
    /// When the recent responses arrived.
    responses: VecDeque<Duration>,
}

impl RequestWindow {
    /// The window of one of this many tasks, which may all have the same worker.
    pub(super) fn new(tasks: usize) -> Self {
        Self {
            initial: (INITIAL / tasks.max(1)).max(INITIAL_PER_TASK),
            unanswered: 0,
            responses: VecDeque::new(),
        }
    }

    /// How many more requests may be sent.
    pub(super) fn room(&mut self, now: Duration) -> usize {
        let old = self.responses.partition_point(|at| *at + QUEUE_TIME < now);
        self.responses.drain(..old);
        let limit = (self.initial + self.responses.len()).min(MAX);
        limit.saturating_sub(self.unanswered)
    }

    pub(super) const fn on_sent(&mut self, count: usize) {
        self.unanswered += count;
    }

    pub(super) fn on_response(&mut self, now: Duration) {
        self.unanswered = self.unanswered.saturating_sub(1);
        self.responses.push_back(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_of_any_speed_stays_busy_and_has_little_more_than_a_second_of_requests() {
        for per_second in [60, 1_000, 20_000] {
            let mut window = RequestWindow::new(1);
            let mut answered = 0;
            for now in (0..200).map(|commit| Duration::from_millis(50) * commit) {
                let count = window.unanswered.min(per_second / 20);
                (0..count).for_each(|_| window.on_response(now));
                answered += count;
                let room = window.room(now);
                window.on_sent(room);
                assert!(window.unanswered <= per_second * 6 / 5, "{per_second}");
            }
            assert!(answered >= per_second * 9, "{answered} at {per_second}/s");
        }
    }
}
