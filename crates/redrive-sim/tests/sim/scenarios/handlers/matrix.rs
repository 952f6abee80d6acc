//! Crosses the number of keys, the traffic, the failure and its extent. The schedule takes 665 s.

use super::measurement::{Measurement, seconds};
use super::run::run_to_end_within;
use super::scenario::Traffic::{Backlog, Every, PerSecond};
use super::scenario::{How, Scenario, Traffic, WARM_UP, Who};
use super::{Part, check};
use crate::scenarios::SECOND;

/// The retry schedule, and its longest tier.
const SCHEDULE: f64 = 665.0;
const LAST_TIER: f64 = 600.0;

/// The most dead letters without evidence in the first hours of an outage.
const GUESSES: usize = 8;

/// The length of a temporary failure: three schedules, or 12 records of the slow traffic.
const fn duration(traffic: Traffic) -> u64 {
    match traffic {
        Every(seconds) => 12 * seconds + 60,
        PerSecond(_) | Backlog => 2_000,
    }
}

fn cells() -> Vec<Scenario> {
    let hows = [500, 503, 429].map(How::Status);
    let mut cells = Vec::new();
    for keys in [1, 8, 1_000] {
        for traffic in [Every(1_200), PerSecond(10), Backlog] {
            for how in hows.into_iter().chain([How::Hang, How::NoConnection]) {
                let keys_fail = [0, 20, 80, 100].map(|part| Who::KeysFor(part, duration(traffic)));
                // With one key, those are all the same.
                let keys_fail = keys_fail.into_iter().skip(if keys == 1 { 3 } else { 0 });
                for who in keys_fail.chain([Who::Burst(1)]) {
                    let row = Scenario::new(who, how, traffic);
                    let records = row.records.min(2_500);
                    cells.push(Scenario {
                        keys,
                        records,
                        ..row
                    });
                }
            }
        }
    }
    cells
}

/// Whether a bad record can cause this failure too.
fn is_ambiguous(how: How) -> bool {
    matches!(how, How::Status(500) | How::Hang)
}

/// The longest time from `since`, or from its arrival, to the success of one of these records.
fn longest_delay(run: &Measurement, row: Scenario, since: u64, of: impl Fn(usize) -> bool) -> f64 {
    let delays = (0..row.records).filter(|at| of(*at)).filter_map(|record| {
        let ready = row.produced_at(record).max(since);
        Some(run.succeeded_at[record]?.saturating_sub(ready))
    });
    seconds(delays.max().unwrap_or(0))
}

/// The time that the records need without any failure.
fn work_time(row: Scenario) -> f64 {
    seconds(row.latency * 2) * (row.records / row.keys.min(50)) as f64
}

/// Judges a cell in which one record always fails.
fn judge_bad_record(row: Scenario) -> (bool, String) {
    let run = run_to_end_within(row, 40 * 3_600);
    let bad = if row.traffic == Backlog { 0 } else { WARM_UP };
    let of_key = longest_delay(&run, row, 0, |record| row.key(record) == row.key(bad));
    let of_others = longest_delay(&run, row, 0, |record| row.key(record) != row.key(bad));
    // With 429, 503 or no connection, it may wait for its deadline.
    let (most_delay, most_copies) = match row.how {
        How::Status(500) => (SCHEDULE + 10.0, 3),
        How::Hang => (SCHEDULE + 250.0, 3),
        How::NoConnection => (86_400.0, 86_400 / 5),
        _ => (86_400.0, 150),
    };
    (
        run.dead_letters == [bad]
            && of_key <= most_delay + work_time(row)
            && of_others <= 3.0 + work_time(row)
            && run.retry_copies <= most_copies
            && run.failed_calls() <= (run.retry_copies + 1) * 3,
        format!(
            "{} dead, its key {of_key:.0} s, others {of_others:.0} s, {} failed calls, {} copies",
            run.dead_letters.len(),
            run.failed_calls(),
            run.retry_copies
        ),
    )
}

/// Some or all keys fail for a time. All records are good.
fn judge_failing_keys(row: Scenario, percent: u64) -> (bool, String) {
    let lasts = duration(row.traffic);
    let end = row.outage_start() + lasts * SECOND;
    let run = run_to_end_within(row, 40 * 3_600);
    let dead = run.dead_letters.len();
    let recovery = longest_delay(&run, row, end, |record| row.is_affected(record));
    let of_others = longest_delay(&run, row, 0, |record| !row.is_affected(record));
    let affected = Vec::from_iter((0..row.records).filter(|record| row.is_affected(*record)));
    let failing_keys = (0..row.keys).filter(|key| row.is_affected(*key)).count();
    // The later records of a failing key are held, so among many keys only the healthy ones get calls.
    let is_hidden = percent == 80 && row.keys > 8;
    let is_outage = percent >= 80 && row.keys > 1 && !is_hidden;
    let is_slow = matches!(row.traffic, Every(_));
    let most_dead = match (is_ambiguous(row.how), percent) {
        (false, _) => 0,
        (true, 100) if row.keys == 1_000 && !is_slow => 0,
        // A key with no later record then looks like one with a bad record.
        (true, 80) if is_hidden => {
            GUESSES + 2 * failing_keys - affected.len().min(2 * failing_keys)
        }
        (true, 80 | 100) => GUESSES,
        // While most keys succeed, they look like bad records.
        (true, _) => affected.len(),
    };
    // Records that have failed before the outage was evident have moved on to the last tier.
    let is_evident = is_outage && !is_slow;
    let most_recovery = if is_evident { 50.0 } else { LAST_TIER + 50.0 };
    // Each key fails once, except in a full outage. Then there is a probe every 5 s.
    let probes = lasts as usize / 5 + 100;
    let most_copies = match percent {
        100 if is_outage => probes + 64,
        _ if is_outage => probes + 2 * failing_keys,
        _ if row.how == How::NoConnection => failing_keys * probes,
        _ => probes + 6 * affected.len(),
    };
    let most_delay = if row.how == How::Hang { 100.0 } else { 10.0 };
    (
        dead <= most_dead
            && run.succeeded_at.iter().flatten().count() + dead == row.records
            && recovery <= most_recovery + work_time(row)
            && of_others <= most_delay + work_time(row)
            && run.retry_copies <= most_copies
            && run.failed_calls() <= most_copies * if is_outage { 2 } else { 3 },
        format!(
            "{dead} dead, recovery {recovery:.0} s, others {of_others:.0} s, {} failed calls, {} copies",
            run.failed_calls(),
            run.retry_copies
        ),
    )
}

fn check_cells(part: Part) {
    // A step of 11 rotates through the values of each dimension.
    check(part.of(cells(), |at| at % 11 == 0), judge);
}

fn judge(row: Scenario) -> (bool, String) {
    match row.who {
        Who::KeysFor(percent, _) => judge_failing_keys(row, percent),
        _ => judge_bad_record(row),
    }
}

#[test]
fn an_outage_costs_only_time_and_a_bad_record_one_schedule() {
    check_cells(Part::Gate);
}

mod full {
    use super::*;

    #[test]
    fn the_remaining_cells_hold() {
        check_cells(Part::Remaining);
    }

    /// With more than eight calls in flight, the estimate sees only a sample of them.
    #[test]
    fn an_outage_of_a_few_dozen_keys_costs_only_time() {
        let mut rows = cells();
        rows.retain(|row| {
            row.keys == 8
                && is_ambiguous(row.how)
                && matches!(row.who, Who::KeysFor(80 | 100, 2_000))
        });
        let rows = [12, 20, 30].map(|keys| rows.iter().map(move |row| Scenario { keys, ..*row }));
        check(rows.into_iter().flatten(), judge);
    }
}
