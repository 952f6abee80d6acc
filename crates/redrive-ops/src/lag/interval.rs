//! Chooses the time between two lag reports.

use std::time::Duration;

use crate::lag::collector::Detail;
use crate::lag::report::PipelineLag;
use redrive_core::time::Monotonic;

/// The interval spans at least two heartbeats and at most a typical scrape interval.
pub(super) const SHORTEST: Duration = Duration::from_secs(2);
const LONGEST: Duration = Duration::from_secs(15);

/// The cost of a refresh grows with the partitions for the client, and with the processes for the
/// brokers.
const PER_PARTITION: Duration = Duration::from_millis(6);
const PER_WORKER: Duration = Duration::from_millis(250);

/// After this time without work, a refresh is most of what an app sends to the brokers.
const DORMANT_AFTER: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
pub(super) struct Interval {
    usual: Duration,
    /// The time of the first report, or of the last one that had work.
    active_at: Monotonic,
    is_dormant: bool,
}

impl Interval {
    /// The interval after a report of these `pipelines`.
    pub(super) fn after(previous: Option<Self>, pipelines: &[PipelineLag], now: Monotonic) -> Self {
        let times = |each: Duration, count: usize| {
            each.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX))
        };
        let mut partitions = 0;
        let mut workers = 0;
        for lag in pipelines {
            partitions += lag.tasks * lag.lanes.len();
            partitions += lag.sources.as_ref().map_or(0, |sources| sources.partitions);
            workers = lag.workers.len().max(workers);
        }
        let active_at = match previous {
            Some(previous) if pipelines.iter().all(is_idle) => previous.active_at,
            Some(_) | None => now,
        };
        Self {
            usual: times(PER_PARTITION, partitions)
                .max(times(PER_WORKER, workers))
                .clamp(SHORTEST, LONGEST),
            active_at,
            is_dormant: now.since(active_at) >= DORMANT_AFTER,
        }
    }

    pub(super) const fn of(self, detail: Detail) -> Duration {
        match detail {
            Detail::Unwatched if self.is_dormant => LONGEST,
            Detail::Unwatched | Detail::Numbers | Detail::Timeline => self.usual,
        }
    }
}

/// Without a worker, an autoscaler waits for the first record to appear in a report.
fn is_idle(lag: &PipelineLag) -> bool {
    let calls = lag.recent_calls.unwrap_or_default();
    let has_no_records = lag
        .total
        .is_some_and(|total| (total.due, total.waiting, total.uncommitted) == (0, 0, 0));
    // The counts stay as they are after a last call that failed.
    let has_no_calls = (calls.succeeded, calls.failed) == (0, 0)
        || calls.age_seconds >= Some(DORMANT_AFTER.as_secs_f64());
    has_no_records && has_no_calls && lag.rate_per_second.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lag::report::{LagNumbers, RecentCalls};

    fn idle() -> PipelineLag {
        PipelineLag {
            total: Some(LagNumbers::default()),
            rate_per_second: Some(0.0),
            ..PipelineLag::default()
        }
    }

    fn after_seconds(seconds: u64, lag: PipelineLag) -> Interval {
        let start = Monotonic::default();
        let first = Interval::after(None, &[idle(), idle()], start);
        let now = start.plus(Duration::from_secs(seconds));
        Interval::after(Some(first), &[idle(), lag], now)
    }

    #[test]
    fn an_idle_app_is_refreshed_rarely_unless_it_is_watched() {
        assert_eq!(after_seconds(29, idle()).of(Detail::Unwatched), SHORTEST);
        let dormant = after_seconds(30, idle());
        assert_eq!(dormant.of(Detail::Unwatched), LONGEST);
        assert_eq!(dormant.of(Detail::Numbers), SHORTEST);
        assert_eq!(dormant.of(Detail::Timeline), SHORTEST);
    }

    #[test]
    fn a_last_call_that_failed_counts_only_while_it_is_recent() {
        for (age, interval) in [(29.0, SHORTEST), (30.0, LONGEST)] {
            let mut lag = idle();
            let calls = lag.recent_calls.insert(RecentCalls::default());
            (calls.failed, calls.age_seconds) = (1, Some(age));
            assert_eq!(after_seconds(60, lag).of(Detail::Unwatched), interval);
        }
    }

    #[test]
    fn one_pipeline_with_work_or_trouble_keeps_the_usual_interval() {
        let changes: [fn(&mut PipelineLag); 5] = [
            |lag| lag.total.as_mut().unwrap().due = 1,
            |lag| lag.total.as_mut().unwrap().waiting = 1,
            |lag| lag.recent_calls.insert(RecentCalls::default()).succeeded = 1,
            |lag| lag.total = None,
            |lag| lag.rate_per_second = None,
        ];
        for change in changes {
            let mut lag = idle();
            change(&mut lag);
            assert_eq!(after_seconds(60, lag).of(Detail::Unwatched), SHORTEST);
        }
    }
}
