//! Estimates the time to drain a backlog: `T = B / (μ − λ)`.

use std::time::Duration;

/// A backlog with its arrival and completion rates.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Backlog {
    /// B: the number of records that are due.
    pub records: u64,
    /// λ: arrivals per second.
    pub arrivals: f64,
    /// μ: first-time successes per second. Failures, hops and drops do not count, or an outage
    /// would look like progress.
    pub completions: f64,
}

impl Backlog {
    /// Sums the partitions, capping the completion rate at `downstream`.
    pub fn together(partitions: &[Self], downstream: Option<f64>) -> Self {
        let completions: f64 = partitions
            .iter()
            .map(|partition| partition.completions)
            .sum();
        Self {
            records: partitions
                .iter()
                .map(|partition| partition.records)
                .fold(0, u64::saturating_add),
            arrivals: partitions.iter().map(|partition| partition.arrivals).sum(),
            completions: downstream.map_or(completions, |most| completions.min(most)),
        }
    }

    /// Returns μ − λ: how many records per second the backlog shrinks by.
    pub fn net(self) -> f64 {
        self.completions - self.arrivals
    }

    /// Returns T, rounded up to seconds, or `None` if the backlog is not shrinking. Zero only for
    /// an empty backlog.
    pub fn drains_in(self) -> Option<Duration> {
        let net = Some(self.net()).filter(|net| net.is_finite() && *net > 0.0)?;
        Duration::try_from_secs_f64((approximate(self.records) / net).ceil()).ok()
    }
}

/// Returns the time until the slowest partition is drained. Returns `None` if one never drains or
/// the list is empty.
pub fn forecast(partitions: &[Backlog], downstream: Option<f64>) -> Option<Duration> {
    let together = Backlog::together(partitions, downstream).drains_in()?;
    let mut behind = partitions.iter().filter(|partition| partition.records > 0);
    behind.try_fold(together, |slowest, partition| {
        Some(slowest.max(partition.drains_in()?))
    })
}

/// Returns `count` per second, or `None` if `time` is zero.
pub fn per_second(count: u64, time: Duration) -> Option<f64> {
    (!time.is_zero()).then(|| approximate(count) / time.as_secs_f64())
}

/// Converts a count to a float.
#[expect(
    clippy::as_conversions,
    reason = "exact up to 2^53, and an estimate anyway"
)]
pub const fn approximate(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn vectors(name: &str) -> Vec<Value> {
        let all: Value =
            serde_json::from_str(include_str!("../../../../tests/vectors/backlog.json")).unwrap();
        all[name]
            .as_array()
            .filter(|cases| !cases.is_empty())
            .unwrap()
            .clone()
    }

    const fn backlog(records: u64, arrivals: f64, completions: f64) -> Backlog {
        Backlog {
            records,
            arrivals,
            completions,
        }
    }

    #[test]
    fn the_forecast_matches_the_test_vectors() {
        for case in vectors("cases") {
            let [lambda, mu, net] =
                ["lambda", "mu", "net"].map(|name| case[name].as_f64().unwrap());
            let backlog = backlog(case["backlog"].as_u64().unwrap(), lambda, mu);
            let seconds = case["seconds"].as_u64().map(Duration::from_secs);
            assert_eq!(
                (backlog.net(), forecast(&[backlog], None)),
                (net, seconds),
                "{case}"
            );
        }
    }

    #[test]
    fn the_capacity_matches_the_test_vectors() {
        for case in vectors("capacity") {
            let one = backlog(1, 0.0, case["per_partition"].as_f64().unwrap());
            let all = vec![one; case["partitions"].as_u64().unwrap().try_into().unwrap()];
            assert_eq!(
                case["capacity"],
                Backlog::together(&all, case["downstream"].as_f64()).completions
            );
        }
    }

    #[test]
    fn the_slowest_partition_decides_unless_the_downstream_rate_is_slower() {
        let quick = backlog(100, 0.0, 100.0);
        let hot = backlog(900, 90.0, 100.0);
        let idle = backlog(0, 0.0, 0.0);
        assert_eq!(
            forecast(&[quick, hot, idle], None),
            Some(Duration::from_secs(90))
        );
        assert_eq!(
            forecast(&[quick, hot], Some(95.0)),
            Some(Duration::from_secs(200))
        );
        assert_eq!(forecast(&[quick, backlog(1, 5.0, 5.0)], None), None);
    }

    #[test]
    fn the_drain_time_is_never_zero_or_infinite() {
        assert_eq!(
            backlog(1, 0.0, 1e30).drains_in(),
            Some(Duration::from_secs(1))
        );
        for completions in [f64::MIN_POSITIVE, f64::INFINITY, f64::NAN] {
            assert_eq!(backlog(u64::MAX, 0.0, completions).drains_in(), None);
        }
    }
}
