//! The clock that times gaps: how long a task has been processing. It stops while the task is
//! paused, is blocked or waits for an operator, and the next owner resumes it.

use std::time::Duration;

use redrive_core::time::Monotonic;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GapClock {
    accumulated: Duration,
    /// When it was last started; `None` while it is stopped.
    since: Option<Monotonic>,
}

impl GapClock {
    pub(super) const fn stopped_at(accumulated: Duration) -> Self {
        Self {
            accumulated,
            since: None,
        }
    }

    pub(crate) fn elapsed(&self, now: Monotonic) -> Duration {
        self.accumulated
            .saturating_add(self.since.map(|since| now.since(since)).unwrap_or_default())
    }

    /// Starts or stops the clock. Returns whether that is a change.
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

    /// When it will reach `due`; `None` while it is stopped.
    pub(crate) fn instant_of(&self, due: Duration) -> Option<Monotonic> {
        Some(self.since?.plus(due.saturating_sub(self.accumulated)))
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.since.is_some()
    }
}
