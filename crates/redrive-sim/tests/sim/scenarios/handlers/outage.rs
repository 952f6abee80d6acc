//! A handler that responds with 500 for longer than the tiers. The schedule takes 665 s.

use super::run::{run_for, run_to_end};
use super::scenario::Traffic::Backlog;
use super::scenario::{Calls, How, Scenario, Who};
use super::{SHORT_TIERS, check};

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
        Scenario { keys: 10, ..row },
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
fn the_bad_records_of_one_key_end_on_schedule() {
    let row = Scenario {
        keys: 1,
        tiers: SHORT_TIERS,
        ..failing(Who::Burst(20), 20)
    };
    assert_eq!(run_for(row, 100).dead_letters.len(), 20);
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
