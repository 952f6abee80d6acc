//! A handler that queues the calls beyond its slots is kept busy, and its queue stays short.

use std::ops::Range;

use super::check;
use super::run::run_for;
use super::scenario::Traffic::Backlog;
use super::scenario::{How, Scenario, Who};
use crate::scenarios::{MS, SECOND};

/// The capacity falls after this many seconds.
const FALL: u64 = 30;

/// A backlog that lasts for the run, also for a worker with more than its share of the calls.
fn row(who: Who, workers: usize, work: u64) -> Scenario {
    let slot_seconds = match who {
        Who::Slots(slots) => slots * 45,
        Who::FallingSlots(slots, _) => slots * 40,
        _ => unreachable!(),
    };
    Scenario {
        records: slot_seconds * 1_000 / work as usize * workers.min(2),
        workers,
        partitions: 5,
        latency: work * MS,
        ..Scenario::new(who, How::Hang, Backlog)
    }
}

fn is_busy_with_a_short_queue(row: Scenario) -> (bool, String) {
    let (slots, seconds): (usize, Range<u64>) = match row.who {
        Who::Slots(slots) => (slots, 30..45),
        Who::FallingSlots(slots, at) => (slots / 10, at + 60..at + 90),
        _ => unreachable!(),
    };
    let run = run_for(row, seconds.end);
    let period = seconds.start * SECOND..seconds.end * SECOND;
    let mean_count = |from: fn(&super::handler::Work) -> u64| {
        let within = run.work.iter().map(|work| {
            let end = work.ended_at.min(period.end);
            end.saturating_sub(from(work).max(period.start))
        });
        within.sum::<u64>() as f64 / (period.end - period.start) as f64
    };
    let busy = mean_count(|work| work.started_at) / slots as f64;
    let per_worker = mean_count(|work| work.arrived_at) / row.workers as f64;
    let calls = run.work.iter();
    let mut queued: Vec<f64> = calls
        .filter(|work| period.contains(&work.arrived_at))
        .map(|work| {
            (work.started_at - work.arrived_at) as f64 / (work.ended_at - work.started_at) as f64
        })
        .collect();
    queued.sort_by(f64::total_cmp);
    let queued = queued[queued.len() / 2];
    let timeouts = run.failed_calls();
    (
        busy >= 0.85 && (queued <= 3.0 || per_worker < 1.5) && timeouts == 0,
        format!(
            "{busy:.2} busy, queued for {queued:.1} times the work, {per_worker:.1} calls per worker, {timeouts} timeouts"
        ),
    )
}

#[test]
fn handlers_with_1_4_and_50_slots_are_busy_within_30_s() {
    let rows = [(1, 20), (4, 20), (4, 100), (50, 200)].into_iter();
    let rows = rows.flat_map(|(slots, work)| [1, 5].map(|of| row(Who::Slots(slots), of, work)));
    check(rows, is_busy_with_a_short_queue);
}

#[test]
fn handlers_with_12_slots_of_60_ms_or_400_of_1_s_are_busy_within_30_s() {
    let rows = [row(Who::Slots(12), 1, 60), row(Who::Slots(400), 1, 1_000)];
    check(rows, is_busy_with_a_short_queue);
}

#[test]
fn the_calls_follow_a_capacity_that_falls_from_50_to_5() {
    let rows = [1, 5].map(|workers| row(Who::FallingSlots(50, FALL), workers, 100));
    check(rows, is_busy_with_a_short_queue);
}

#[test]
fn a_written_concurrency_is_a_ceiling_that_the_window_does_not_lower() {
    let most_calls = |settings| {
        let row = Scenario {
            records: 6_000,
            partitions: 1,
            latency: 500 * MS,
            settings,
            ..Scenario::new(Who::Keys(0), How::Hang, Backlog)
        };
        run_for(row, 20).most_in_flight
    };
    let settings = [
        "handler.http.concurrency = 64",
        "handler.http.concurrency = 500",
        "handler.http.adaptive-concurrency = false",
        "handler.http.adaptive-concurrency = false\nhandler.http.concurrency = 2000",
        "workers.window = 256",
    ];
    assert_eq!(settings.map(most_calls), [64, 500, 64, 2_000, 192]);
}

mod full {
    use super::*;

    #[test]
    fn a_handler_with_2000_slots_is_busy_within_30_s_and_after_it_falls_to_200() {
        let whos = [Who::Slots(2_000), Who::FallingSlots(2_000, FALL)].into_iter();
        let rows = whos.flat_map(|who| [1, 5].map(|workers| row(who, workers, 500)));
        check(rows, is_busy_with_a_short_queue);
    }
}
