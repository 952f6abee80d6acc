//! Chooses a consumer's `fetch.wait.max.ms`.
//!
//! A partition whose queue is full is left out of a fetch, and is not refilled until that fetch
//! returns. So the wait must be short while records queue up. Otherwise a long one is better: a new
//! record ends it anyway, it takes less CPU, and a fetch is more often waiting at a distant broker.

use std::time::Duration;

use super::fetch_size::Read;
use super::{FEWEST_QUEUED, FEWEST_QUEUED_KBYTES};

/// The wait without queued records, in milliseconds, which is also librdkafka's default. The first
/// burst of records, or a newly assigned partition, can be delayed once by this much.
const IDLE_WAIT: usize = 500;

/// The wait gets long after this many samples with empty queues. Samples are a second apart.
const IDLE_SAMPLES: u8 = 5;

/// The wait of a worker that has read no record at all for [`DORMANT_AFTER`]. Every fetch lists every
/// partition, and hosted clusters bill those bytes.
const DORMANT_WAIT: usize = 2_500;
const DORMANT_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct FetchWait {
    /// The configured wait, in milliseconds.
    active: usize,
    quiet_samples: u8,
    /// The wait without queued records.
    idle: usize,
    dormant: usize,
}

impl FetchWait {
    /// Other requests wait behind a fetch. librdkafka wants a second of `socket_timeout` left for them.
    pub(super) fn new(active: usize, socket_timeout: Option<usize>) -> Self {
        let longest = socket_timeout.map_or(DORMANT_WAIT, |millis| millis.saturating_sub(1_000));
        Self {
            active,
            quiet_samples: 0,
            idle: IDLE_WAIT,
            dormant: longest.clamp(IDLE_WAIT, DORMANT_WAIT),
        }
    }

    pub(super) fn millis(&self) -> usize {
        if self.quiet_samples >= IDLE_SAMPLES {
            self.active.max(self.idle)
        } else {
            self.active
        }
    }

    /// Shortens the wait if the lane's queue may have been full, even if this read has emptied it.
    pub(super) const fn on_read(&mut self, read: Read) {
        let is_large = read.records >= FEWEST_QUEUED || read.bytes >= FEWEST_QUEUED_KBYTES * 1000;
        if read.queued > 0 || is_large {
            self.quiet_samples = 0;
        }
    }

    pub(super) fn on_sample(&mut self, queued_bytes: usize, without_records: Duration) {
        self.idle = if without_records >= DORMANT_AFTER {
            self.dormant
        } else {
            IDLE_WAIT
        };
        self.quiet_samples = match queued_bytes {
            0 => self.quiet_samples.saturating_add(1),
            _ => 0,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_samples(queued_bytes: usize) -> FetchWait {
        let mut wait = FetchWait::new(20, None);
        (0..IDLE_SAMPLES).for_each(|_| wait.on_sample(queued_bytes, Duration::ZERO));
        wait
    }

    #[test]
    fn the_wait_is_long_only_until_records_queue_up() {
        let after_read = |records, bytes, queued| {
            let mut wait = after_samples(0);
            wait.on_read(Read {
                records,
                bytes,
                queued,
                lag: queued,
            });
            wait.millis()
        };
        assert_eq!(after_read(1, 200, 0), IDLE_WAIT);
        assert_eq!(after_read(1, 200, 1), 20);
        assert_eq!(after_read(1, 400_000, 0), 20);
        assert_eq!(after_read(75, 15_000, 0), 20);
    }

    #[test]
    fn the_wait_is_longest_only_while_the_whole_worker_has_no_records() {
        let mut wait = after_samples(0);
        wait.on_sample(0, DORMANT_AFTER);
        assert_eq!(wait.millis(), DORMANT_WAIT);
        wait.on_sample(0, Duration::from_secs(1));
        assert_eq!(wait.millis(), IDLE_WAIT);
        wait.on_sample(1, DORMANT_AFTER);
        assert_eq!(wait.millis(), 20, "a retry is prefetched");
    }

    #[test]
    fn a_short_socket_timeout_limits_the_longest_wait() {
        for (socket_timeout, millis) in [(900, IDLE_WAIT), (2_000, 1_000), (60_000, DORMANT_WAIT)] {
            let mut wait = FetchWait::new(20, Some(socket_timeout));
            (0..IDLE_SAMPLES).for_each(|_| wait.on_sample(0, DORMANT_AFTER));
            assert_eq!(wait.millis(), millis);
        }
    }

    #[test]
    fn the_wait_stays_short_while_prefetched_records_are_not_due() {
        assert_eq!(after_samples(1).millis(), 20);
    }
}
