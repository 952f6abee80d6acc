//! Measures whether a worker's turns end so fast that deferring records would only slow it down.

use std::time::Duration;

use redrive_core::time::Monotonic;

/// The pace of a fast worker: 10,000 records/s. It passes the copier's lead within 5 s. A slower one
/// has the CPU time to read each record twice.
const TIME_PER_TURN: Duration = Duration::from_micros(100);

/// A worker is fast until it is this far behind that pace. That outlasts a slow commit, and the rise
/// of the concurrency limit at the start of a backlog.
const TOLERANCE: Duration = Duration::from_millis(500);

/// A worker that has become fast makes up for at most this much.
const MAX_BEHIND: Duration = Duration::from_millis(600);

#[derive(Debug, Default)]
pub(super) struct Pace {
    behind: Duration,
    /// Since when records wait for their turns, as far as that time is not in `behind`.
    waiting_since: Option<Monotonic>,
}

impl Pace {
    pub(super) fn is_fast(&self, now: Monotonic) -> bool {
        self.behind_at(now) < TOLERANCE
    }

    /// Only the time counts in which records wait.
    pub(super) fn set_waiting(&mut self, records: usize, now: Monotonic) {
        if (records > 0) != self.waiting_since.is_some() {
            self.behind = self.behind_at(now);
            self.waiting_since = (records > 0).then_some(now);
        }
    }

    pub(super) fn on_turn_ended(&mut self, now: Monotonic) {
        self.behind = self.behind_at(now).saturating_sub(TIME_PER_TURN);
        self.waiting_since = self.waiting_since.and(Some(now));
    }

    fn behind_at(&self, now: Monotonic) -> Duration {
        let waited = self.waiting_since.map(|since| now.since(since));
        (self.behind + waited.unwrap_or_default()).min(MAX_BEHIND)
    }
}
