//! Decides when a job sends and how many records, with a token bucket.

use std::time::Duration;

use crate::dlq::replay::job::{Job, JobState};
use redrive_core::time::Monotonic;
use redrive_core::worker::forecast::approximate;

/// A delayed job catches up for at most this long. Its own transactions and reads take less.
const MAX_CATCH_UP: Duration = Duration::from_millis(500);

/// The minimum gap between rate-limited batches that are not full, each of which is a transaction.
const MIN_GAP: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Throttle {
    tokens: f64,
    filled: Monotonic,
    sent_at: Option<Monotonic>,
}

impl Throttle {
    /// Allows the first record immediately.
    pub(super) const fn new(now: Monotonic) -> Self {
        Self {
            tokens: 1.0,
            filled: now,
            sent_at: None,
        }
    }

    /// The number of records that `job` sends now, up to `room`. A full batch has `batch` records.
    pub(super) fn next_batch(&mut self, job: &Job, room: u64, batch: u64, now: Monotonic) -> u64 {
        let is_running = job.state == JobState::Running;
        let allowed = self.allows(job.rate, if is_running { room } else { 0 }, now);
        let is_time = job.rate.is_none()
            || allowed == batch
            || self.sent_at.is_none_or(|at| now.since(at) >= MIN_GAP);
        if allowed == 0 || !is_time {
            return 0;
        }
        self.sent_at = Some(now);
        allowed
    }

    /// The number of records that may be sent now at `rate` per second, up to `most`.
    fn allows(&mut self, rate: Option<f64>, most: u64, now: Monotonic) -> u64 {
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
    fn a_job_sends_at_its_rate_follows_a_change_and_sends_nothing_while_paused() {
        const BATCH: u64 = 500;
        let mut pace = Throttle::new(Monotonic::default());
        let mut now = Duration::ZERO;
        let mut sent_in = |seconds, state, rate| {
            let job = Job {
                state,
                rate: Some(rate),
                ..Job::default()
            };
            let until = now + Duration::from_secs(seconds);
            let mut sent = 0;
            while now < until {
                let count = pace.next_batch(&job, BATCH, BATCH, Monotonic::from_start(now));
                pace.took(count);
                sent += count;
                // A transaction, or an empty poll for results.
                now += Duration::from_millis(if count > 0 { 40 } else { 20 });
            }
            sent
        };
        for (seconds, state, rate, expected) in [
            (20, JobState::Running, 50.0, 990..=1_001),
            (1, JobState::Running, 200.0, 180..=200),
            (20, JobState::Running, 200.0, 3_980..=4_020),
            (20, JobState::Paused, 200.0, 0..=0),
            // A resumed job catches up for half a second, not for the whole pause.
            (20, JobState::Running, 200.0, 4_000..=4_101),
            (20, JobState::Running, 5.0, 99..=103),
        ] {
            let sent = sent_in(seconds, state, rate);
            assert!(
                expected.contains(&sent),
                "{sent} in {seconds} s at {rate}/s, {state:?}"
            );
        }
    }

    #[test]
    fn catching_up_after_a_stall_is_limited() {
        assert_eq!(sent(100.0, Duration::from_secs(60), 1), 51);
    }
}
