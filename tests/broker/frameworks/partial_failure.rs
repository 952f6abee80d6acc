//! Some records fail in an Express handler that is otherwise healthy. With the README's topology,
//! they neither delay the other records nor use up their attempts.

use std::time::Duration;

use serde_json::json;

use super::app::{App, Framework};
use super::journal::Event;
use super::quickstart::{Pipeline, Quickstart, Worker, key_of, let_pass};
use crate::process::eventually;
use crate::size;
use crate::stopwatch::{Stopwatch, assert_within};

const SHORT_TIERS: &str = r#"["1s", "2s"]"#;
const FAST: Duration = Duration::from_millis(5);
/// Long enough for calls that start together to overlap.
const SLOW: Duration = Duration::from_millis(100);

#[test]
fn records_that_all_fail_once_succeed_on_their_retry() {
    let app = started(FAST);
    let pipeline = Quickstart::readme(&app.url())
        .set("retry", "tiers", SHORT_TIERS)
        .create();
    pipeline.send_with(200, &json!({ "simulate": "fail-once" }));
    let worker = pipeline.run(0);
    assert_within("200 retries succeed", await_accepted(&app, 200), 20.0);
    pipeline.assert_one_result_each([worker]);
}

#[test]
fn a_burst_of_throttled_records_does_not_delay_the_records_behind_it() {
    let app = started(FAST);
    let pipeline = Quickstart::readme(&app.url()).create();
    pipeline.send_with(300, &json!({ "simulate": "throttle" }));
    pipeline.send(100);
    let _worker = pipeline.run(0);
    let seconds = await_accepted(&app, 100);
    assert_within("100 records pass 300 throttled ones", seconds, 15.0);
    assert_only_results(&pipeline, 100);
}

#[test]
fn hung_calls_do_not_delay_other_keys_of_a_quiet_pipeline() {
    let app = started(FAST);
    // The hung calls never time out, so the others must pass them.
    let pipeline = Quickstart::readme(&app.url())
        .set("handler.http", "timeout", "'1h'")
        .create();
    let _worker = pipeline.run(0);
    for sent in 1..=20 {
        pipeline.send(1);
        await_accepted(&app, sent);
    }
    pipeline.send_with(3, &json!({ "simulate": "hang" }));
    eventually("a call hangs", || app.journal().count(Event::Called) > 20);
    let clock = Stopwatch::start();
    pipeline.send(10);
    await_accepted(&app, 30);
    assert_within("10 records pass 3 hung calls", clock.seconds(), 3.0);
    assert_eq!(app.journal().count(Event::Abandoned), 0, "timed-out calls");
    assert_only_results(&pipeline, 30);
}

#[test]
fn a_service_that_is_down_does_not_delay_the_route_to_another() {
    let healthy = started(FAST);
    let mut down = App::new(Framework::ExpressFailing, FAST);
    let routes = format!(
        "[{{ when.suffix.key = ['0', '2', '3', '5', '7', '8'], url = '{}' }}, {{ url = '{}' }}]",
        down.url(),
        healthy.url()
    );
    let pipeline = Quickstart::readme(&healthy.url())
        .set("retry", "tiers", SHORT_TIERS)
        .set("handler.http", "routes", &routes)
        .create();
    pipeline.send(1_000);
    let worker = pipeline.run(0);
    let seconds = await_accepted(&healthy, 400);

    assert_within("the healthy service gets its 400 records", seconds, 3.0);
    assert_only_results(&pipeline, 400);
    let server = format!("route to {}: ", down.url().split('/').nth(2).unwrap());
    eventually("the log names the server", || worker.has_logged(&server));
    if size::is_full() {
        down.start();
        pipeline.assert_one_result_each([worker]);
    }
}

#[test]
fn only_the_record_that_crashes_the_handler_becomes_a_dead_letter() {
    let mut app = started(SLOW);
    let pipeline = Quickstart::new(&app.url()).create();
    let crash = Crash::provoke(&app, &pipeline);
    supervise(&mut app, "every order has a fate", || {
        pipeline.fates() > crash.good
    });
    let dead: Vec<_> = pipeline
        .dead_letters()
        .into_iter()
        .map(|letter| String::from_utf8(letter.key.unwrap()).unwrap())
        .collect();
    assert_eq!(dead, [key_of(crash.culprit)]);
    assert_eq!(app.journal().accepted().len(), crash.good);
}

#[test]
fn a_record_that_crashes_the_handler_until_its_deadline_keeps_no_other_record_retrying() {
    let mut app = started(SLOW);
    let pipeline = Quickstart::readme(&app.url())
        .set("retry", "tiers", SHORT_TIERS)
        .set("retry", "last-tier-repeats", "'until-deadline'")
        .create();
    let crash = Crash::provoke(&app, &pipeline);
    supervise(&mut app, "every good order has a fate", || {
        pipeline.fates() >= crash.good
    });
    assert_eq!(app.journal().accepted().len(), crash.good);
    assert_only_results(&pipeline, crash.good);
}

/// An order that makes the handler's process exit on every call, the first time with other calls in
/// flight.
struct Crash {
    culprit: usize,
    /// The number of other orders.
    good: usize,
    _worker: Worker,
}

impl Crash {
    fn provoke(app: &App, pipeline: &Pipeline) -> Self {
        // The backlog raises the concurrency limit, though not always to 64 on a busy machine.
        let backlog = 300;
        let bystanders = size::either(15, 63);
        pipeline.send(backlog);
        let worker = pipeline.run(0);
        await_accepted(app, backlog);
        pipeline.send_with(1, &json!({ "simulate": "crash", "company": bystanders }));
        pipeline.send_with(bystanders, &json!({ "simulate": "bystander" }));
        Self {
            culprit: backlog,
            good: backlog + bystanders,
            _worker: worker,
        }
    }
}

fn started(time_per_call: Duration) -> App {
    let mut app = App::new(Framework::ExpressFailing, time_per_call);
    app.start();
    app
}

/// Restarts the handler 1 s after each exit, until `is_done`.
fn supervise(app: &mut App, what: &str, is_done: impl Fn() -> bool) {
    let clock = Stopwatch::start();
    for restarts in 0.. {
        eventually(what, || app.has_exited() || is_done());
        if is_done() {
            break;
        }
        assert!(restarts < 12, "not after {restarts} restarts: {what}");
        let_pass(Duration::from_secs(1));
        app.spawn();
    }
    let crashes = app.journal().count(Event::Crashed);
    println!("{what}: {:.2} s, {crashes} crashes", clock.seconds());
    assert!(crashes > 0, "the handler did not crash");
}

/// Waits until the handler has accepted `count` orders. Returns how many seconds after its first
/// call that was.
fn await_accepted(app: &App, count: usize) -> f64 {
    eventually(&format!("the handler accepts {count} orders"), || {
        app.journal().accepted().len() >= count
    });
    app.journal().accepted().into_values().fold(0.0, f64::max)
}

fn assert_only_results(pipeline: &Pipeline, count: usize) {
    eventually("the results are committed", || pipeline.fates() >= count);
    pipeline.assert_no_dead_letters();
    assert_eq!(pipeline.results().len(), count);
}
