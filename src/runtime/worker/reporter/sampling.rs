//! When workers sample their status. All workers of a process do so at the same ticks of its clock, so that
//! one request carries their heartbeats.

use std::time::Duration;

use redrive_core::time::Monotonic;
use redrive_ops::lag::heartbeat;

/// How often blocked time is counted and the worker's status is sampled.
pub(super) const SAMPLE_INTERVAL: Duration = heartbeat::EVERY;

/// The tick that a sample at `now` stands for. One that is shortly before a tick replaces that tick's
/// sample, because two samples in close succession would show no progress.
pub(super) fn tick_of(now: Monotonic) -> Monotonic {
    let elapsed = now.since(Monotonic::from_start(Duration::ZERO)) + SAMPLE_INTERVAL / 4;
    let past_tick = elapsed.as_nanos() % SAMPLE_INTERVAL.as_nanos();
    let past_tick = Duration::from_nanos(u64::try_from(past_tick).unwrap_or(0));
    Monotonic::from_start(elapsed - past_tick)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_at_any_time_are_followed_by_one_at_a_common_tick() {
        let at = |millis| Monotonic::from_start(Duration::from_millis(millis));
        for (sampled, tick) in [
            (7_000, 7_000),
            (7_003, 7_000),
            (7_700, 7_000),
            (7_990, 8_000),
        ] {
            assert_eq!(tick_of(at(sampled)), at(tick));
        }
    }
}
