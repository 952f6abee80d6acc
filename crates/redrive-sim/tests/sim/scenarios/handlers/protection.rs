//! A handler that is down or over its quota gets few calls that it cannot serve.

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
    let hows = [&QUICK_FAILURES[..], &[How::Hang]].concat();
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
        let run = run(row);
        let start = row.outage_start();
        let rate = run.calls_per_second(start + 30 * SECOND..start + 60 * SECOND);
        let resumed = run.time_for(50, start + 120 * SECOND);
        let dead = run.good_dead_letters();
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
            row.in_partition_order(),
            Scenario { workers: 3, ..row },
        ]);
    }
    // Each of the six variants with one of the two low quotas.
    let is_in_gate = |index| [0, 2, 5, 19, 21, 22].contains(&index);
    let mut before = part.of(REJECTED_BEFORE, is_in_gate).into_iter();
    check(part.of(rows, is_in_gate), |row| {
        let run = run_for(row, 300);
        let before = before.next().unwrap();
        let rejected = run.failed_calls();
        let accepted = run.successful_calls();
        // If first attempts take every token, the rejected records look bad until a retry succeeds.
        let has_settled = row.how == How::RetryAfter && run.failed_percent_from(100 * SECOND) < 5.0;
        (
            // Before the first 429, the limit can pass 64.
            (rejected <= before + 100 || has_settled) && accepted * 100 >= row.records / 2 * 85,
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
    fn the_remaining_rows_with_a_quota_hold() {
        super::check_quotas(Part::Remaining);
    }
}
