//! One record crashes the handler. With one worker, no other record becomes a dead letter. Workers do
//! not coordinate, so with several a crash can cut the last attempt of another worker's record.

use super::measurement::Measurement;
use super::run::{run_for, run_to_end};
use super::scenario::Traffic::Backlog;
use super::scenario::{Calls, How, Scenario, Who};
use super::{SHORT_TIERS, check, mean, sample};
use crate::scenarios::MS;

/// The attempts of a record in the longest retry schedule of the rows.
const ATTEMPTS: usize = 4;

fn rows(workers: usize) -> Vec<Scenario> {
    let mut rows = Vec::new();
    // Behind a TCP proxy, calls are cut while the handler restarts.
    for how in [How::NoConnection, How::Cut] {
        let row = Scenario {
            records: 1_000,
            latency: 200 * MS,
            workers,
            ..Scenario::new(Who::Crash, how, Backlog)
        };
        rows.extend([
            row,
            Scenario {
                tiers: SHORT_TIERS,
                ..row
            },
            Scenario {
                calls: Calls::Batched,
                ..row
            },
        ]);
    }
    rows
}

/// Every record has ended, and each crash has cost each other worker at most one good record.
fn holds(row: Scenario, run: &Measurement) -> bool {
    let results = run.succeeded_at.iter().flatten().count();
    results + run.dead_letters.len() == row.records
        && run.dead_letters.len() == run.good_dead_letters() + 1
        && run.good_dead_letters() <= (row.workers - 1) * ATTEMPTS
}

fn judge(row: Scenario) -> (bool, String) {
    let run = run_to_end(row);
    let figures = format!(
        "p99 {:.2} s, dead letters {:?}",
        run.delay(99),
        run.dead_letters
    );
    (holds(row, &run), figures)
}

#[test]
fn only_the_record_that_crashes_the_handler_becomes_a_dead_letter() {
    check(rows(1), judge);
}

#[test]
fn few_good_records_become_dead_letters_with_three_workers() {
    check(rows(3), judge);
}

#[test]
fn a_record_that_crashes_the_handler_is_exhausted_by_the_tiers_of_its_rule() {
    let settings = "failure = [{ stage = 'send', class = 'transient', tiers = ['5s'] }]";
    let row = Scenario {
        records: 1,
        settings,
        ..Scenario::new(Who::Crash, How::NoConnection, Backlog)
    };
    assert_eq!(run_for(row, 60).dead_letters, [0]);
}

mod full {
    use super::*;

    #[test]
    fn no_good_record_becomes_a_dead_letter_with_one_worker_over_30_seeds() {
        // Every retry is a last attempt, and is due as the restart ends.
        let one_tier = Scenario {
            records: 200,
            latency: 200 * MS,
            tiers: r#"["1s"]"#,
            ..Scenario::new(Who::Crash, How::Cut, Backlog)
        };
        check(
            rows(1).into_iter().chain([one_tier]).flat_map(sample),
            judge,
        );
    }

    #[test]
    fn good_dead_letters_with_three_workers_are_bounded_over_30_seeds() {
        check(rows(3), |row| {
            let most = match (row.tiers, row.how) {
                (SHORT_TIERS, How::Cut) => 2.2,
                (SHORT_TIERS, _) => 0.8,
                _ => 0.2,
            };
            let runs: Vec<_> = sample(row).map(run_to_end).collect();
            let dead: Vec<_> = runs.iter().map(Measurement::good_dead_letters).collect();
            let mean = mean(dead.iter().map(|count| *count as f64));
            (
                mean <= most && runs.iter().all(|run| holds(row, run)),
                format!("{mean:.2} good dead letters, the mean of {dead:?}"),
            )
        });
    }
}
