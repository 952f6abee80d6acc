//! A handler that is down or overloaded gets few calls that it cannot serve.

use super::run::{run, run_for};
use super::scenario::Traffic::{Backlog, PerSecond};
use super::scenario::{Calls, How, Scenario, Who};
use super::{Part, QUICK_FAILURES, check, table};
use crate::scenarios::{MS, SECOND};

#[test]
fn an_outage_gets_few_calls_and_processing_resumes_after_it() {
    check_outages(Part::Gate);
}

fn check_outages(part: Part) {
    // A 500 shows that the handler is up.
    let hows = QUICK_FAILURES.map(|how| {
        if how == How::Status(500) {
            How::Hang
        } else {
            how
        }
    });
    let rows = table(&[Who::Everyone(120)], &hows);
    // Each failure has six rows, so a step of seven rotates through them.
    check(part.of(rows, |index| index % 7 == 0), |row| {
        let row = match (row.traffic, row.calls) {
            (Backlog, Calls::Batched) => Scenario {
                records: 12_000,
                ..row
            },
            _ => row,
        };
        let (run, start) = (run(row), row.outage_start());
        let rate = run.calls_per_second(start + 30 * SECOND..start + 60 * SECOND);
        let (resumed, dead) = (
            run.time_for(50, start + 120 * SECOND),
            run.good_dead_letters(),
        );
        let figures = format!(
            "{rate:.2} calls/s, 50 results after {resumed:.2} s, failed calls {}, dead letters {dead}",
            run.failed_calls()
        );
        (rate <= 2.0 && resumed <= 10.0 && dead == 0, figures)
    });
}

#[test]
fn the_probes_of_an_outage_of_hours_exhaust_no_record() {
    let row = Scenario {
        tiers: r#"["1s", "2s"]"#,
        ..Scenario::new(Who::Everyone(7_200), How::Status(503), Backlog)
    };
    assert_eq!(run_for(row, 7_230).successful_calls(), row.records);
}

#[test]
fn a_handler_with_a_capacity_is_kept_busy_with_few_rejections() {
    check_capacities(Part::Gate);
}

fn check_capacities(part: Part) {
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
            Scenario { edition: 1, ..row },
            Scenario {
                workers: 3,
                records: row.records * 2,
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
    // Each of the five variants with one of the capacities that take few records.
    check(
        part.of(rows, |index| [0, 6, 22, 23, 29].contains(&index)),
        |row| {
            let Who::Capacity(capacity) = row.who else {
                unreachable!()
            };
            let run = run_for(
                row,
                (3_000 * row.latency / capacity as u64 / SECOND).max(120),
            );
            let used = (run.successful_calls() as u64 * row.latency) as f64
                / (capacity as u64 * run.ended_at) as f64;
            let (overall, rejected) = (
                run.failed_percent_from(0),
                run.failed_percent_from(30 * SECOND),
            );
            (
                // Workers that share a few slots leave some of them idle.
                used >= if row.workers * 2 > capacity && row.workers > 1 {
                    0.8
                } else {
                    0.9
                } && rejected < 10.0,
                format!(
                    "{used:.2} of the capacity, {rejected:.1} % rejected after 30 s, {overall:.1} % in all"
                ),
            )
        },
    );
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
    let (calls, rejected) = (run.successful_calls(), run.failed_percent_from(30 * SECOND));
    assert!(
        calls * 10 >= 2 * 120 * 9 && rejected < 10.0,
        "{calls} calls, {rejected:.1} % rejected"
    );
}

/// A worker may remove its limit as futile, because the others take what it leaves.
#[test]
fn a_limit_returns_in_full_if_its_removal_overloads_the_handler() {
    for (capacity, records, seed) in [(4, 22_400, 1), (1, 12_000, 2)] {
        let row = Scenario {
            workers: 3,
            records,
            seed,
            ..Scenario::new(Who::Capacity(capacity), How::Status(429), Backlog)
        };
        let rejected = run_for(row, 150).failed_percent_from(100 * SECOND);
        assert!(rejected < 20.0, "{row}: {rejected:.1} % rejected");
    }
}

#[test]
fn a_handler_with_a_quota_rejects_no_more_calls_than_with_version_0_2() {
    check_quotas(Part::Gate);
}

fn check_quotas(part: Part) {
    let mut rows = Vec::new();
    for (who, rate) in [
        (Who::Quota(5), 5),
        (Who::Quota(50), 50),
        (Who::WindowQuota(50, 1), 50),
        (Who::WindowQuota(600, 60), 10),
    ] {
        let row = Scenario {
            records: rate as usize * 600,
            ..Scenario::new(who, How::Status(429), Backlog)
        };
        rows.extend([
            row,
            Scenario {
                traffic: PerSecond(rate * 2),
                how: How::RetryAfter,
                ..row
            },
            Scenario {
                latency: 5 * MS,
                ..row
            },
            Scenario {
                latency: 100 * MS,
                failure_latency: 80 * MS,
                ..row
            },
            Scenario { edition: 1, ..row },
            Scenario { workers: 3, ..row },
        ]);
    }
    // Each of the six variants with one of the two low quotas.
    let is_in_gate = |index| [0, 2, 5, 19, 21, 22].contains(&index);
    let mut before = part.of(REJECTED_BEFORE, is_in_gate).into_iter();
    check(part.of(rows, is_in_gate), |row| {
        let (run, before) = (run_for(row, 300), before.next().unwrap());
        let (rejected, accepted) = (run.failed_calls(), run.successful_calls());
        (
            rejected <= before && accepted * 100 >= row.records / 2 * 85,
            format!(
                "rejected {rejected} ({before} before), accepted {accepted} of {}",
                row.records / 2
            ),
        )
    });
}

/// The rejected calls in those rows with the circuit breaker and the limiter of version 0.2.0.
const REJECTED_BEFORE: [usize; 24] = [
    1261, 1271, 1993, 1114, 8733, 3262, 5105, 5055, 10493, 5349, 5262, 9838, 6321, 6180, 10415,
    3358, 47537, 10283, 975, 559, 779, 554, 15600, 1719,
];

mod full {
    use super::Part;

    #[test]
    fn the_remaining_rows_with_an_outage_hold() {
        super::check_outages(Part::Remaining);
    }

    #[test]
    fn the_remaining_rows_with_a_capacity_hold() {
        super::check_capacities(Part::Remaining);
    }

    #[test]
    fn the_remaining_rows_with_a_quota_hold() {
        super::check_quotas(Part::Remaining);
    }
}
