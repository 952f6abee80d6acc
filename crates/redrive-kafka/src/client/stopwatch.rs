//! Measures timeouts of Kafka calls and the age of transactions. Never used for decisions about
//! records.

use std::time::{Duration, Instant};

/// A monotonic timer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MonotonicTimer(Instant);

impl MonotonicTimer {
    #[expect(
        clippy::disallowed_methods,
        reason = "only used for broker timeouts, never to decide a record's fate"
    )]
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn elapsed(self) -> Duration {
        self.0.elapsed()
    }

    /// Returns the remainder of `bound`, or `None` once it has elapsed.
    pub(crate) fn remaining_of(self, bound: Duration) -> Option<Duration> {
        bound
            .checked_sub(self.elapsed())
            .filter(|left| !left.is_zero())
    }
}
