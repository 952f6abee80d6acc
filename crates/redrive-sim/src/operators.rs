//! The faults of the plans with operators.

use super::plan::Fault;
use super::random::Random;
use redrive_core::worker::event::Target;
use std::time::Duration;

/// The first seed with operators. Seeds at the same distance from the first seed with a failure
/// policy have both.
pub const FIRST_SEED: u64 = 500_000_001;

/// Periods in which no record can be withdrawn from a tier.
pub fn faults(seed: u64, until: Duration) -> Vec<(Duration, Fault)> {
    let mut random = Random::new(seed ^ 0x09e7);
    let count = random.below(3);
    let fault = |_| {
        let lasts = random.millis(50, 10_000);
        (
            random.time(Duration::ZERO, until),
            Fault::Unwritable {
                target: Target::Replay,
                lasts,
            },
        )
    };
    (0..count).map(fault).collect()
}
