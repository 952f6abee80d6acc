//! Outages that look like bad records, and bad records that look like an outage. The schedule takes 665 s.

use super::check;
use super::run::{run_for, run_to_end, run_to_end_within};
use super::scenario::Traffic::{Backlog, Every, PerSecond};
use super::scenario::{Calls, How, Scenario, Who};
use crate::scenarios::SECOND;

fn failing(who: Who, records: usize) -> Scenario {
    Scenario {
        records,
        ..Scenario::new(who, How::Status(500), Backlog)
    }
}

fn all_succeed(row: Scenario) -> (bool, String) {
    let run = run_to_end(row);
    let results = run.succeeded_at.iter().flatten().count();
    (results == row.records, format!("{results} results"))
}

#[test]
fn all_good_records_succeed_after_an_outage_with_500() {
    let row = failing(Who::EveryoneAtOnce(2_000), 100);
    let rows = [
        row,
        Scenario { records: 7, ..row },
        Scenario { workers: 3, ..row },
        Scenario {
            calls: Calls::Batched,
            ..row
        },
        Scenario {
            who: Who::RouteFor(2_000),
            ..row
        },
    ];
    check(rows, all_succeed);
}

#[test]
fn the_next_owner_of_a_task_exhausts_no_record_during_an_outage() {
    // All records then wait for their last attempt.
    let row = Scenario {
        killed_after: Some(300),
        ..failing(Who::EveryoneAtOnce(2_000), 100)
    };
    check([row, Scenario { workers: 2, ..row }], all_succeed);
}

#[test]
fn a_few_bad_records_end_on_schedule() {
    for (bad, records) in [(1, 1), (5, 5), (5, 100)] {
        let run = run_for(failing(Who::Burst(bad), records), 680);
        assert_eq!(run.dead_letters.len(), bad, "of {records}");
    }
}

#[test]
fn a_rule_with_its_own_tiers_ends_the_records_of_several_keys() {
    let row = Scenario {
        how: How::Status(429),
        settings: "failure = [{ status = [429], class = 'throttled', tiers = ['5s'] }]",
        ..failing(Who::Burst(2), 2)
    };
    assert_eq!(run_for(row, 30).dead_letters.len(), 2);
}

#[test]
fn a_bad_record_in_every_key_costs_about_one_schedule() {
    let rows = [(1, 11), (6, 11), (8, 11), (8, 2), (30, 11), (100, 2)];
    let rows = rows.map(|(keys, each)| Scenario {
        keys,
        ..failing(Who::FirstOfEachKey, keys * each)
    });
    check(rows, |row| {
        let run = run_to_end(row);
        let delay = run.delay(100);
        let dead = run.dead_letters.len();
        // Beyond the first 20, the bad records are first called as probes.
        let probes = 10.0 * row.keys as f64;
        (
            delay < 680.0 + probes && dead == row.keys && run.good_dead_letters() == 0,
            format!("all within {delay:.0} s, {dead} dead letters"),
        )
    });
}

#[test]
fn a_day_of_500s_with_no_other_key_to_call_costs_a_few_dead_letters() {
    let rows = [1, 5, 10].map(|keys| Scenario {
        keys,
        ..failing(Who::EveryoneAtOnce(20 * 3_600), 200)
    });
    check(rows, |row| {
        let dead = run_to_end_within(row, 21 * 3_600).dead_letters.len();
        ((1..=8).contains(&dead), format!("{dead} dead letters"))
    });
}

#[test]
fn one_healthy_key_does_not_make_the_outage_of_a_few_others_cost_more() {
    let rows = [(5, 80), (8, 60)].map(|(keys, percent)| Scenario {
        keys,
        records: 1_500,
        ..Scenario::new(
            Who::KeysFor(percent, 6 * 3_600),
            How::Status(500),
            Every(15),
        )
    });
    check(rows, |row| {
        let dead = run_to_end_within(row, 8 * 3_600).dead_letters.len();
        (dead <= 12, format!("{dead} dead letters"))
    });
}

#[test]
fn an_outage_exhausts_nothing_although_every_fifth_record_succeeds() {
    let mut rows = Vec::new();
    for traffic in [Backlog, PerSecond(1), PerSecond(10)] {
        rows.extend([500, 503].map(|status| Scenario {
            records: 100,
            ..Scenario::new(Who::MostRecordsFor(2_000), How::Status(status), traffic)
        }));
    }
    check(rows, all_succeed);
}

#[test]
fn eight_hours_of_503_exhaust_no_record_of_a_quiet_topic() {
    let row = Scenario::new(Who::Everyone(8 * 3_600), How::Status(503), Every(1_200));
    let run = run_to_end_within(row, 9 * 3_600);
    assert_eq!(run.succeeded_at.iter().flatten().count(), row.records);
}

#[test]
fn an_outage_with_500_gets_as_few_calls_as_one_with_503() {
    let [with_500, with_503] = [500, 503].map(|status| {
        let row = Scenario {
            how: How::Status(status),
            tiers: r#"["1s", "8s"]"#,
            ..failing(Who::EveryoneAtOnce(120), 200)
        };
        let run = run_to_end(row);
        assert_eq!(run.dead_letters, [0; 0]);
        run.failed_calls().max(run.retry_copies)
    });
    assert!(
        with_500 <= with_503 + 5 && with_503 <= 80,
        "{with_500}, {with_503}"
    );
}

#[test]
fn the_keys_of_a_short_outage_with_500_resume_within_seconds() {
    let row = Scenario {
        keys: 30,
        ..failing(Who::EveryoneAtOnce(90), 90)
    };
    let resumed = run_to_end(row).time_for(90, 90 * SECOND);
    assert!(resumed <= 11.0, "{resumed} s");
}

#[test]
fn a_quota_that_names_its_renewal_gets_only_probes_until_then() {
    let rows = [(10, 5), (10, 30), (100, 10)].map(|(calls, seconds)| Scenario {
        records: calls as usize * 9,
        ..Scenario::new(
            Who::WindowQuota(calls, seconds),
            How::UntilNextWindow,
            Backlog,
        )
    });
    check(rows, |row| {
        let Who::WindowQuota(_, window) = row.who else {
            unreachable!()
        };
        let run = run_to_end(row);
        let refused = run.failed_calls();
        let windows = run.delay(90) / window as f64;
        (
            refused <= 9 * (10 + window as usize / 4) + row.records / 4 && windows < 10.0,
            format!(
                "{refused} refusals for {} successes in {windows:.1} windows",
                row.records
            ),
        )
    });
}

#[test]
fn an_outage_ends_its_records_at_their_deadline() {
    let row = Scenario {
        tiers: r#"["1h"]"#,
        ..failing(Who::Burst(30), 30)
    };
    let dead_after = |hours: u64| run_for(row, hours * 3_600).dead_letters.len();
    assert_eq!([dead_after(22), dead_after(24)], [0, 30]);
}

#[test]
fn without_a_circuit_breaker_an_outage_exhausts_every_record() {
    let row = failing(Who::EveryoneAtOnce(2_000), 100).unprotected();
    assert_eq!(run_for(row, 680).dead_letters.len(), 100);
}
