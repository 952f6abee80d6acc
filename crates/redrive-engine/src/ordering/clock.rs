//! How long a task has processed: the clock by which gaps end. It stands while the task is stopped, blocked, or waits for a
//! person, and goes on where it stood in its next owner.

use std::time::Duration;

use redrive_core::time::Monotonic;

/// The clock of a task.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GapClock {
    accumulated: Duration,
    /// Since when it runs.
    since: Option<Monotonic>,
}

impl GapClock {
    /// One that stands at `ran`.
    pub(crate) const fn stopped_at(accumulated: Duration) -> Self {
        Self {
            accumulated,
            since: None,
        }
    }

    /// What it shows.
    pub(crate) fn elapsed(&self, now: Monotonic) -> Duration {
        self.accumulated
            .saturating_add(self.since.map(|since| now.since(since)).unwrap_or_default())
    }

    /// Lets it run, or stand. Says whether that is a change.
    pub(crate) fn set_running(&mut self, runs: bool, now: Monotonic) -> bool {
        if self.since.is_some() == runs {
            return false;
        }
        *self = Self {
            accumulated: self.elapsed(now),
            since: runs.then_some(now),
        };
        true
    }

    /// When it will show `due`; `None` while it stands.
    pub(crate) fn instant_of(&self, due: Duration) -> Option<Monotonic> {
        Some(self.since?.plus(due.saturating_sub(self.accumulated)))
    }

    /// Whether it runs.
    pub(crate) const fn is_running(&self) -> bool {
        self.since.is_some()
    }
}
