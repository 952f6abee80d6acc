//! Decides when a worker looks for deleted dead letters. Only the topic shows that it was purged or
//! recreated, and only the worker counts the cases.

use std::time::Duration;

use redrive_core::operator::case::Tally;
use redrive_core::record::position::Partition;
use redrive_core::time::Monotonic;
use redrive_core::worker::status::Stats;

/// A check opens a client, and reads one batch of each partition.
const INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct LetterCheck {
    checked: Vec<Partition>,
    at: Option<Monotonic>,
}

impl LetterCheck {
    /// The tasks to check now: those with unfinished cases, at once if there is a new one among them.
    pub(super) fn due(&mut self, stats: &Stats, now: Monotonic) -> Option<Vec<Partition>> {
        let is_unfinished = |cases: &Tally| cases.states.keys().any(|state| !state.is_finished());
        let tasks = stats.tasks.iter();
        let tasks = tasks.filter(|(_, status)| status.cases.as_ref().is_some_and(is_unfinished));
        let tasks = Vec::from_iter(tasks.map(|(task, _)| *task));
        self.checked.retain(|task| tasks.contains(task));
        let is_old = self.at.is_none_or(|at| now.since(at) >= INTERVAL);
        if tasks.is_empty() || tasks == self.checked && !is_old {
            return None;
        }
        self.checked.clone_from(&tasks);
        self.at = Some(now);
        Some(tasks)
    }
}

#[cfg(test)]
mod tests {
    use redrive_core::operator::case::{Count, State};
    use redrive_core::time::Timestamp;
    use redrive_core::worker::status::TaskStatus;

    use super::*;

    fn stats(states: &[State]) -> Stats {
        let task = |(partition, state): (i32, &State)| {
            let count = Count {
                cases: 1,
                oldest: Timestamp::from_millis(0),
            };
            let cases = Some(Tally {
                states: [(*state, count)].into(),
                ..Tally::default()
            });
            let status = TaskStatus {
                cases,
                ..TaskStatus::default()
            };
            (Partition(partition), status)
        };
        Stats {
            tasks: (0..).zip(states).map(task).collect(),
            ..Stats::default()
        }
    }

    #[test]
    fn a_task_is_checked_when_it_gets_unfinished_cases_and_then_once_a_minute() {
        let mut check = LetterCheck::default();
        let mut due = |states: &[State], seconds| {
            let now = Monotonic::from_start(Duration::from_secs(seconds));
            check.due(&stats(states), now).map(|tasks| tasks.len())
        };
        assert_eq!(due(&[State::Recovered], 0), None);
        assert_eq!(due(&[State::Open], 1), Some(1));
        assert_eq!(due(&[State::Open], 60), None);
        assert_eq!(due(&[State::Open], 61), Some(1));
        assert_eq!(due(&[State::Open, State::Claimed], 62), Some(2));
    }
}
