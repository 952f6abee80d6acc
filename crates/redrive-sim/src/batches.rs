//! The limits of a batch.

use super::random::Random;
use redrive_core::config::batch::BatchLimits;
use std::time::Duration;

/// The first seed with batches. Seeds at the same distance from the first seed of any other kind
/// have them too.
pub const FIRST_SEED: u64 = 125_000_001;

pub fn limits(seed: u64) -> BatchLimits {
    let mut random = Random::new(seed ^ 0xba7c4);
    BatchLimits {
        max_records: *random.pick(&[2, 5, 100]),
        max_bytes: *random.pick(&[3_000, 1 << 20]),
        max_wait: Duration::from_millis(*random.pick(&[0, 10, 500, 3_000])),
    }
}
