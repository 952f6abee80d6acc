//! Compares shares of failed calls, allowing for chance.

use redrive_core::worker::forecast::approximate;

/// Some calls, and how many of them failed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Tally {
    pub(super) calls: f64,
    pub(super) failed: f64,
}

impl Tally {
    pub(super) fn new(succeeded: u64, failed: u64) -> Self {
        Self {
            calls: approximate(succeeded.saturating_add(failed)),
            failed: approximate(failed),
        }
    }

    pub(super) fn share(self) -> f64 {
        if self.calls > 0.0 {
            self.failed / self.calls
        } else {
            0.0
        }
    }

    /// The counts of a part can be a heartbeat newer than those of the whole.
    pub(super) fn without(self, part: Self) -> Self {
        let calls = (self.calls - part.calls).max(0.0);
        Self {
            calls,
            failed: (self.failed - part.failed).clamp(0.0, calls),
        }
    }

    /// By how many standard deviations its share exceeds that of `other`: the two-proportion z-test.
    pub(super) fn deviations_above(self, other: Self) -> f64 {
        if self.calls <= 0.0 || other.calls <= 0.0 {
            return 0.0;
        }
        let pooled = (self.failed + other.failed) / (self.calls + other.calls);
        let variance = pooled * (1.0 - pooled) * (self.calls.recip() + other.calls.recip());
        if variance > 0.0 {
            (self.share() - other.share()) / variance.sqrt()
        } else {
            0.0
        }
    }
}
