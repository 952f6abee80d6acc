//! Records that fail neither delay good records nor use up their attempts.

use super::run::{run, run_for};
use super::scenario::Traffic::{Backlog, PerSecond};
use super::scenario::{Calls, How, Scenario, WARM_UP, Who};
use super::{Part, QUICK_FAILURES, SHORT_TIERS, check, table};
use crate::scenarios::MS;

/// The circuit breaker and adaptive concurrency add at most this many seconds to the p99 delay.
fn adds_at_most(seconds: f64) -> impl Fn(Scenario) -> (bool, String) {
    move |row| {
        let on = run(row);
        let off = run(row.unprotected());
        let added = on.delay(99) - off.delay(99);
        let dead = on.good_dead_letters();
        let figures = format!(
            "p99 {added:+7.2} s over {:7.2}, failed calls {} ({} off), good dead letters {dead} ({} off)",
            off.delay(99),
            on.failed_calls(),
            off.failed_calls(),
            off.good_dead_letters(),
        );
        (added <= seconds && dead == 0, figures)
    }
}

fn all_succeed_within(seconds: f64) -> impl Fn(Scenario) -> (bool, String) {
    move |row| {
        let run = run(row);
        let delay = run.delay(100);
        let dead = run.good_dead_letters();
        let figures = format!(
            "longest delay {delay:.2} s, failed calls {}, good dead letters {dead}",
            run.failed_calls()
        );
        (delay <= seconds && dead == 0, figures)
    }
}

fn check_failing_keys(part: Part) {
    let rows = table(&[1, 10, 60].map(Who::Keys), &QUICK_FAILURES);
    // Each failure has three or six rows, so a step of 13 rotates through them.
    check(part.of(rows, |index| index % 13 == 0), adds_at_most(2.0));
}

#[test]
fn up_to_60_percent_of_the_keys_fail() {
    check_failing_keys(Part::Gate);
}

/// In the other rows with hangs, those take all slots even without the two mechanisms.
#[test]
fn keys_hang_and_slots_are_left() {
    check_hanging_keys(Part::Gate);
}

fn check_hanging_keys(part: Part) {
    let mut rows = table(&[1, 10, 60].map(Who::Keys), &[How::Hang]);
    rows.retain(|row| row.who == Who::Keys(1) || row.traffic == PerSecond(1));
    check(part.of(rows, |index| index % 3 == 0), adds_at_most(2.0));
}

#[test]
fn a_burst_of_300_records_fails() {
    check_bursts(Part::Gate);
}

fn check_bursts(part: Part) {
    let rows = table(&[Who::Burst(300)], &QUICK_FAILURES);
    check(part.of(rows, |index| index % 5 == 0), adds_at_most(15.0));
}

#[test]
fn good_records_pass_a_burst_that_is_longer_than_the_window() {
    let rows = [(300, 1), (300, 12), (10_000, 1)].map(|(burst, partitions)| Scenario {
        records: burst + 100,
        partitions,
        ..Scenario::new(Who::Burst(burst), How::RetryAfter, Backlog)
    });
    check(rows, all_succeed_within(15.0));
}

#[test]
fn a_handler_that_fails_once_for_each_record_gets_all_of_them() {
    let row = Scenario {
        // In order, the retries of one key would run one after another.
        defaults: "order = 'none'",
        records: 200,
        tiers: SHORT_TIERS,
        ..Scenario::new(Who::FirstAttempts, How::Status(503), Backlog)
    };
    check(
        [200, 50, 10, 1].map(|keys| Scenario { keys, ..row }),
        all_succeed_within(20.0),
    );
}

#[test]
fn a_random_third_of_the_calls_is_rejected() {
    let row = Scenario {
        latency: 200 * MS,
        ..Scenario::new(Who::Calls(33), How::Status(429), PerSecond(60))
    };
    check([row, row.in_partition_order()], |row| {
        let run = run_for(row, 90);
        let delay = run.delay_until(&run.first_called_at, 99);
        (
            delay < 2.0,
            format!("p99 until the first call {delay:.2} s"),
        )
    });
}

#[test]
fn a_few_hung_calls_do_not_stop_a_quiet_pipeline() {
    let rows =
        [(3, PerSecond(10)), (10, PerSecond(10)), (3, Backlog)].map(|(hung, traffic)| Scenario {
            records: WARM_UP + hung + 10,
            ..Scenario::new(Who::Burst(hung), How::Hang, traffic)
        });
    check(rows, all_succeed_within(3.0));
}

#[test]
fn the_server_of_one_route_is_down() {
    check_routes(Part::Gate);
}

fn check_routes(part: Part) {
    let mut rows = table(&[Who::Route], &QUICK_FAILURES);
    rows.extend(table(&[Who::Route], &[How::Hang]));
    check(part.of(rows, |index| index % 4 == 1), adds_at_most(2.0));
}

#[test]
fn records_of_a_failing_route_are_deferred_if_they_would_hold_up_others() {
    check_waiting_routes(Part::Gate);
}

fn check_waiting_routes(part: Part) {
    let row = Scenario {
        records: 23_000,
        partitions: 1,
        ..Scenario::new(Who::RouteFor(210), How::Status(503), PerSecond(100))
    };
    check(
        part.of(
            [
                row,
                Scenario {
                    records: 1_000,
                    settings: "workers.commit-order = 'partition'",
                    ..row
                },
            ],
            |index| index == 1,
        ),
        |row| {
            let run = run(row);
            let healthy = (0..row.records).filter(|record| !row.is_routed(*record));
            let delay = healthy
                .map(|record| run.succeeded_at[record].unwrap() - row.produced_at(record))
                .max()
                .unwrap()
                / MS;
            let copies = run.retry_copies;
            let failed = run.failed_calls();
            let all = run.delay(100);
            let holds = delay < 1_000
                && failed < 200
                && copies <= failed
                && all < 300.0
                && run.dead_letters.is_empty();
            (
                holds,
                format!(
                    "healthy within {delay} ms, all within {all:.0} s, failed calls {failed}, copies {copies}"
                ),
            )
        },
    );
}

#[test]
fn records_that_wait_for_a_failing_route_keep_the_order_of_their_keys() {
    check_order_of_routes(Part::Gate);
}

fn check_order_of_routes(part: Part) {
    let row = Scenario {
        records: 1_000,
        keys: 100,
        partitions: 1,
        settings: "workers.commit-order = 'partition'",
        ..Scenario::new(Who::RouteFor(6), How::Status(503), PerSecond(100))
    };
    let long_outage = Scenario {
        who: Who::RouteFor(210),
        records: 23_000,
        settings: "",
        ..row
    };
    check(part.of([row, long_outage], |index| index == 0), |row| {
        let first_calls = run(row).first_called_at;
        let pairs = first_calls.iter().zip(&first_calls[row.keys..]);
        let overtaken = pairs.filter(|(first, next)| first.unwrap() > next.unwrap());
        let overtaken = overtaken.count();
        (overtaken == 0, format!("overtaken {overtaken}"))
    });
}

#[test]
fn a_breaker_that_closes_at_once_is_not_reported() {
    let reports = |who| run_for(Scenario::new(who, How::Status(503), Backlog), 4).breaker_reports;
    assert_eq!([Who::Burst(30), Who::Everyone(60)].map(reports), [0, 1]);
}

#[test]
fn failing_keys_with_many_records_do_not_look_like_an_outage() {
    let rows = [10, 100].map(|keys| Scenario {
        keys,
        ..Scenario::new(Who::Keys(60), How::Status(503), Backlog)
    });
    check(rows, adds_at_most(2.0));
}

#[test]
fn an_explicit_threshold_opens_the_breaker_although_other_records_succeed() {
    let row = Scenario {
        settings: "limits.breaker.failing = '50%'",
        ..Scenario::new(Who::Keys(60), How::Status(503), PerSecond(100))
    };
    assert!(run_for(row, 40).calls.len() < row.records / 2);
}

#[test]
fn the_retries_of_many_cut_calls_are_not_all_sent_alone() {
    let row = Scenario {
        tiers: r#"["5s"]"#,
        ..Scenario::new(Who::FirstAttempts, How::Cut, Backlog)
    };
    check([row.unprotected()], all_succeed_within(40.0));
}

#[test]
fn a_route_that_hangs_does_not_stop_another_under_a_rate_limit() {
    let row = Scenario {
        records: 200,
        settings: "limits.rate = '20/s'\nhandler.http.concurrency = 4",
        ..Scenario::new(Who::Route, How::Hang, Backlog)
    };
    check([row], all_succeed_within(10.0));
}

#[test]
fn no_record_is_exhausted_by_another_in_its_batch() {
    let mut rows = Vec::new();
    for how in [401, 404, 409, 429, 500, 502, 503]
        .map(How::Status)
        .into_iter()
        .chain([How::RetryAfter])
    {
        let row = Scenario {
            records: 100,
            calls: Calls::AllOrNothing,
            ..Scenario::new(Who::Burst(1), how, Backlog)
        };
        rows.extend([
            row,
            Scenario { tiers: "[]", ..row },
            Scenario {
                settings: "retry.last-tier-repeats = 'until-deadline'\n\
                           retry.transient-statuses = []\nretry.unknown = 'dead-letter'",
                tiers: SHORT_TIERS,
                ..row.in_partition_order()
            },
        ]);
    }
    // Those settings never repeat a call whose outcome is unknown.
    rows.retain(|row| row.settings.is_empty() || row.how != How::Status(502));
    check(rows, |row| {
        all_succeed_within(if row.how == How::RetryAfter {
            150.0
        } else {
            10.0
        })(row)
    });
}

#[test]
fn a_batch_waits_out_a_long_retry_after_in_the_tiers() {
    let row = Scenario {
        records: 100,
        partitions: 1,
        calls: Calls::AllOrNothing,
        ..Scenario::new(Who::Burst(1), How::LongRetryAfter, Backlog)
    };
    let run = run(row.unprotected());
    assert_eq!(
        (
            run.retry_copies,
            run.good_dead_letters(),
            run.successful_calls()
        ),
        (300, 0, 99)
    );
}

mod full {
    use super::Part;

    #[test]
    fn the_remaining_rows_with_failing_keys_hold() {
        super::check_failing_keys(Part::Remaining);
    }

    #[test]
    fn the_remaining_rows_with_hanging_keys_hold() {
        super::check_hanging_keys(Part::Remaining);
    }

    #[test]
    fn the_remaining_rows_with_a_burst_hold() {
        super::check_bursts(Part::Remaining);
    }

    #[test]
    fn the_remaining_rows_with_a_route_that_is_down_hold() {
        super::check_routes(Part::Remaining);
    }

    #[test]
    fn the_remaining_rows_with_a_route_whose_records_are_deferred_hold() {
        super::check_waiting_routes(Part::Remaining);
    }

    #[test]
    fn a_long_outage_of_a_route_keeps_the_order_of_each_key() {
        super::check_order_of_routes(Part::Remaining);
    }
}

/// The rest of the table, which `make soak` runs.
mod soak {
    use super::*;

    #[test]
    fn one_customer_exceeds_its_own_quota() {
        let mut rows = Vec::new();
        for who in [
            (20, 5),
            (50, 2),
            (50, 10),
            (50, 30),
            (60, 20),
            (50, 36),
            (50, 40),
            (50, 42),
            (50, 47),
            (20, 12),
            (20, 16),
            (35, 25),
        ]
        .map(|(percent, rate)| Who::CustomerQuota(percent, rate))
        {
            let row = Scenario {
                records: 15_000,
                ..Scenario::new(who, How::Status(429), PerSecond(100))
            };
            rows.extend([
                row,
                Scenario { keys: 200, ..row },
                Scenario {
                    how: How::RetryAfter,
                    ..row
                },
            ]);
        }
        check(rows, |row| {
            // Until a retry is due, a customer that is a little over its quota looks like overload.
            let is_close = matches!(row.who, Who::CustomerQuota(percent, rate) if rate * 2 > percent)
                && row.how == How::RetryAfter;
            adds_at_most(if is_close { 15.0 } else { 2.0 })(row)
        });
    }

    #[test]
    fn keys_are_rejected_at_other_rates_and_latencies() {
        let mut rows = Vec::new();
        for who in [Who::Keys(33), Who::Keys(60), Who::Runs(10), Who::Runs(60)] {
            for traffic in [PerSecond(5), PerSecond(20), PerSecond(100), Backlog] {
                for (latency, failure) in [(2, 2), (200, 2), (200, 200)] {
                    let latency = latency * MS;
                    let failure_latency = failure * MS;
                    rows.push(Scenario {
                        latency,
                        failure_latency,
                        ..Scenario::new(who, How::Status(429), traffic)
                    });
                }
                let row = Scenario::new(who, How::Status(503), traffic);
                rows.extend([Scenario { keys: 100, ..row }, row.in_partition_order()]);
            }
        }
        // A run of 60 is a burst.
        check(rows, |row| {
            adds_at_most(if row.who == Who::Runs(60) { 15.0 } else { 2.0 })(row)
        });
    }

    #[test]
    fn ninety_percent_of_the_keys_fail() {
        check(table(&[Who::Keys(90)], &QUICK_FAILURES), adds_at_most(60.0));
    }

    /// That looks like an outage until the first retry is due.
    #[test]
    fn all_first_attempts_fail() {
        check(table(&[Who::FirstAttempts], &QUICK_FAILURES), |row| {
            adds_at_most(if row.how == How::RetryAfter {
                150.0
            } else {
                30.0
            })(row)
        });
    }

    #[test]
    fn hung_calls_that_take_all_slots_cause_no_good_dead_letter() {
        let whos = [
            Who::Keys(10),
            Who::Keys(60),
            Who::Keys(90),
            Who::Burst(300),
            Who::FirstAttempts,
        ];
        check(table(&whos, &[How::Hang]), adds_at_most(f64::INFINITY));
    }
}
