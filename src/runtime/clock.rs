//! The runtime's source of wall-clock and monotonic time.

use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_ops::client::Clocks;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Instant,
    /// Added to the wall-clock time, in milliseconds.
    skew: i64,
}

impl Clock {
    /// Monotonic time is measured from this call.
    #[expect(
        clippy::disallowed_methods,
        reason = "this module is the source of time"
    )]
    pub(crate) fn start() -> Self {
        Self {
            start: Instant::now(),
            skew: skew(),
        }
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "this module is the source of time"
    )]
    pub(crate) fn now(self) -> Now {
        let wall = match SystemTime::now().duration_since(UNIX_EPOCH) {
            Ok(since) => i64::try_from(since.as_millis()).unwrap_or(i64::MAX),
            Err(before) => {
                i64::try_from(before.duration().as_millis()).map_or(i64::MIN, |millis| -millis)
            }
        };
        let wall = wall.saturating_add(self.skew);
        Now {
            wall: Timestamp::from_millis(wall),
            mono: self.mono(),
        }
    }

    /// This clock, in the form that operations take.
    pub(crate) fn shared(self) -> Clocks {
        Arc::new(move || self.now())
    }

    pub(crate) fn mono(self) -> Monotonic {
        Monotonic::from_start(self.start.elapsed())
    }
}

/// Wall-clock time at full resolution, for spans.
#[expect(
    clippy::disallowed_methods,
    reason = "this module is the source of time"
)]
pub(super) fn calendar() -> SystemTime {
    SystemTime::now()
}

#[cfg(not(feature = "broker-tests"))]
const fn skew() -> i64 {
    0
}

/// The clock skew that a test injects.
#[cfg(feature = "broker-tests")]
#[expect(
    clippy::disallowed_methods,
    reason = "test-only; not compiled into releases"
)]
fn skew() -> i64 {
    std::env::var("REDRIVE_CLOCK_SKEW_MS")
        .ok()
        .and_then(|skew| skew.parse().ok())
        .unwrap_or(0)
}
