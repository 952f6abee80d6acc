//! The latency between a retry's due time and its handler call.

use std::time::Duration;

use crate::fixture::{Plan, TestPipeline};
use crate::ledger::Start;
use crate::size;
use crate::stopwatch::assert_within;

/// The batch size and interval. They give 200 records per second, which leaves the machine idle.
const AT_ONCE: usize = 10;
const EVERY: Duration = Duration::from_millis(50);

/// The latency of each retry in milliseconds, in ascending order.
fn lateness(delay: &str) -> Vec<i64> {
    let scene = TestPipeline::set(delay);
    let process = scene.run(0);
    // Keep the startup time out of the measurement.
    scene.send(1, |_| Plan::Succeeds);
    scene.drain();
    let count = size::records(400);
    for _ in 0..count / AT_ONCE {
        scene.send(AT_ONCE, |_| Plan::FailsOnce);
        std::thread::sleep(EVERY);
    }
    scene.drain();
    assert_eq!(process.end().code(), Some(0));

    let late = |start: &Start| Some(start.at - start.due?);
    let mut late: Vec<i64> = scene.handler().starts().iter().filter_map(late).collect();
    late.sort_unstable();
    assert_eq!(late.len(), count, "each waited once");
    assert!(scene.audit().is_clean());
    late
}

#[test]
fn waiting_records_are_not_early() {
    for delay in ["1s", "5s"] {
        let late = lateness(delay);
        let at = |part: usize| late[(late.len() - 1) * part / 1_000];
        let first = at(0);
        let middle = at(500);
        let high = at(990);
        let last = at(1_000);
        println!(
            "{} records after {delay}: late by {middle} ms (median), {high} ms (p99), {last} ms (most)",
            late.len()
        );
        assert!(first >= 0, "early by {} ms", -first);
        assert_within(
            "the p99 of the lateness",
            Duration::from_millis(high.unsigned_abs()).as_secs_f64(),
            2.0,
        );
    }
}
