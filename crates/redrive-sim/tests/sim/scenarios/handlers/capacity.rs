//! A handler that rejects calls beyond its capacity is kept busy, and rejects few calls.

use super::run::run_for;
use super::scenario::Traffic::{Backlog, PerSecond};
use super::scenario::{Calls, How, Scenario, Who};
use super::{Part, check, mean, sample};
use crate::scenarios::{MS, SECOND};

/// The figures of one run, or their means.
#[derive(Clone, Copy)]
struct Usage {
    /// The fraction of the capacity.
    used: f64,
    /// The percentage of the calls after 30 s.
    rejected: f64,
    /// The same after 100 s.
    rejected_later: f64,
}

impl Usage {
    fn measure(row: Scenario) -> Self {
        let Who::Capacity(capacity) = row.who else {
            unreachable!()
        };
        let run = run_for(
            row,
            (3_000 * row.latency / capacity as u64 / SECOND).max(120),
        );
        let busy = run.successful_calls() as u64 * row.latency;
        Self {
            used: busy as f64 / (capacity as u64 * run.ended_at) as f64,
            rejected: run.failed_percent_from(30 * SECOND),
            rejected_later: run.failed_percent_from(100 * SECOND),
        }
    }

    /// The bounds for each run. The rows whose runs differ widely also have [`mean_bounds`].
    fn holds(self, row: Scenario) -> bool {
        let (least_used, most_rejected) = match (row.workers, row.who, row.latency / MS) {
            // Mild overload is confirmed by retries, and `Retry-After` puts those in the tier of 1 min.
            (1, ..) if row.how == How::RetryAfter => (0.9, 15.0),
            (1, ..) => (0.9, 5.0),
            (_, Who::Capacity(1), _) => (0.3, 60.0),
            (_, Who::Capacity(4), _) => (0.6, 40.0),
            (_, Who::Capacity(16), 1_000) => (0.85, 15.0),
            _ => (0.9, 10.0),
        };
        self.used >= least_used
            && self.rejected < most_rejected
            && (row.workers > 1 || self.rejected_later < 5.0)
    }

    fn figures(self) -> String {
        format!(
            "{:.2} of the capacity, {:.1} % rejected after 30 s, {:.1} % after 100 s",
            self.used, self.rejected, self.rejected_later
        )
    }
}

/// The lowest mean of [`Usage::used`], and the highest of [`Usage::rejected`].
///
/// Chance decides how workers share a few slots. They may each settle on whole slots. Or they pause
/// between calls, collide at random, and respond to those rejections with longer pauses.
fn mean_bounds(row: Scenario) -> Option<(f64, f64)> {
    match (row.workers, row.who, row.latency / MS) {
        (1, Who::Capacity(4), 500) if row.how == How::RetryAfter => Some((0.95, 10.5)),
        (3, Who::Capacity(1), _) => Some((0.64, 32.0)),
        (3, Who::Capacity(4), _) => Some((0.87, 8.0)),
        // Several workers start with one call each, and need about 10 s to reach this capacity.
        (3, Who::Capacity(16), 1_000) => Some((0.9, 7.0)),
        _ => None,
    }
}

fn rows() -> Vec<Scenario> {
    let mut rows = Vec::new();
    for (capacity, latency) in [(1, 50), (4, 50), (16, 50), (40, 200), (4, 500), (16, 1_000)] {
        let row = Scenario {
            latency: latency * MS,
            records: (capacity * 140_000 / latency as usize).max(6_000),
            ..Scenario::new(Who::Capacity(capacity), How::Status(429), Backlog)
        };
        rows.extend([
            row,
            Scenario {
                how: How::Status(503),
                failure_latency: row.latency / 2,
                ..row
            },
            Scenario {
                traffic: PerSecond(capacity as u64 * 1_400 / latency),
                how: How::RetryAfter,
                ..row
            },
            row.in_partition_order(),
            Scenario {
                workers: 3,
                // One worker may take nearly all slots, and must not run out of records.
                records: row.records * 3,
                ..row
            },
        ]);
    }
    rows.push(Scenario {
        calls: Calls::Batched,
        records: 400_000,
        latency: 500 * MS,
        ..rows[5]
    });
    rows
}

#[test]
fn a_handler_with_a_capacity_is_kept_busy_with_few_rejections() {
    check_capacities(Part::Gate);
}

fn check_capacities(part: Part) {
    // Each of the five variants with one of the capacities that take few records.
    let rows = part.of(rows(), |index| [0, 6, 22, 23, 29].contains(&index));
    check(rows, |row| {
        let usage = Usage::measure(row);
        (usage.holds(row), usage.figures())
    });
}

#[test]
fn a_handler_with_a_capacity_is_kept_busy_with_batches() {
    let row = Scenario {
        calls: Calls::Batched,
        records: 26_000,
        latency: 1_000 * MS,
        ..Scenario::new(Who::Capacity(2), How::Status(429), Backlog)
    };
    let run = run_for(row, 120);
    let calls = run.successful_calls();
    let rejected = run.failed_percent_from(30 * SECOND);
    assert!(
        calls * 10 >= 2 * 120 * 9 && rejected < 10.0,
        "{calls} calls, {rejected:.1} % rejected"
    );
}

/// A worker removes its limit as futile while other clients take what it leaves. The next limit must
/// not aim at the rejection ratio of that time.
#[test]
fn a_limit_returns_in_full_if_its_removal_overloads_the_handler() {
    let row = Scenario {
        records: 8_000,
        ..Scenario::new(Who::ContendedCapacity(4, 50), How::Status(429), Backlog)
    };
    check([row], |row| {
        let rejected = run_for(row, 70).failed_percent_from(55 * SECOND);
        (rejected < 10.0, format!("{rejected:.1} % rejected"))
    });
}

mod full {
    use super::*;

    #[test]
    fn the_remaining_rows_with_a_capacity_hold() {
        check_capacities(Part::Remaining);
    }

    #[test]
    fn usage_and_rejections_are_bounded_over_30_seeds() {
        let rows = rows().into_iter().filter(|row| mean_bounds(*row).is_some());
        check(rows, |row| {
            let (least_used, most_rejected) = mean_bounds(row).unwrap();
            let runs: Vec<_> = sample(row).map(Usage::measure).collect();
            let mean = Usage {
                used: mean(runs.iter().map(|run| run.used)),
                rejected: mean(runs.iter().map(|run| run.rejected)),
                rejected_later: mean(runs.iter().map(|run| run.rejected_later)),
            };
            let worst = runs.iter().fold(mean, |worst, run| Usage {
                used: worst.used.min(run.used),
                rejected: worst.rejected.max(run.rejected),
                rejected_later: worst.rejected_later.max(run.rejected_later),
            });
            (
                mean.used >= least_used && mean.rejected < most_rejected && worst.holds(row),
                format!("mean {}; worst {}", mean.figures(), worst.figures()),
            )
        });
    }
}
