//! A token bucket that limits the rate of a job.

use std::time::Duration;

use redrive_core::forecast::approximate;
use redrive_core::time::Monotonic;

/// A delayed job catches up for at most this long. Its own transactions and reads take less.
const MAX_CATCH_UP: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Throttle {
    tokens: f64,
    filled: Monotonic,
}

impl Throttle {
    /// Allows the first record immediately.
    pub(super) const fn new(now: Monotonic) -> Self {
        Self {
            tokens: 1.0,
            filled: now,
        }
    }

    /// The number of records that may be sent now at `rate` per second, up to `most`.
    pub(super) fn allows(&mut self, rate: Option<f64>, most: u64, now: Monotonic) -> u64 {
        let passed = now
            .since(std::mem::replace(&mut self.filled, now))
            .as_secs_f64();
        let Some(rate) = rate else { return most };
        // The extra token keeps fractions from being lost at a low rate.
        self.tokens = (self.tokens + rate * passed).min(rate * MAX_CATCH_UP.as_secs_f64() + 1.0);
        Duration::try_from_secs_f64(self.tokens)
            .map_or(0, |whole| whole.as_secs())
            .min(most)
    }

    pub(super) fn took(&mut self, records: u64) {
        self.tokens = (self.tokens - approximate(records)).max(0.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(rate: f64, every: Duration, turns: u32) -> u64 {
        let mut pace = Throttle::new(Monotonic::default());
        let turn = |turn| {
            let allowed = pace.allows(Some(rate), u64::MAX, Monotonic::from_start(every * turn));
            pace.took(allowed);
            allowed
        };
        (1..=turns).map(turn).sum()
    }

    #[test]
    fn the_rate_holds_for_any_polling_interval() {
        for (rate, expected) in [(0.2, 20.0), (7.0, 700.0), (1_234.0, 123_400.0)] {
            let sent = approximate(sent(rate, Duration::from_millis(125), 800));
            assert!((sent - expected).abs() <= 1.0, "{sent} at {rate}");
        }
    }

    #[test]
    fn catching_up_after_a_stall_is_limited() {
        assert_eq!(sent(100.0, Duration::from_secs(60), 1), 51);
    }
}
