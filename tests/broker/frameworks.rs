//! Express, FastAPI and Flask handlers with default server settings, behind the README's topology.
//!
//! A small run has one scenario per framework. `REDRIVE_TEST_SIZE=full` runs every scenario for every
//! framework.

mod app;
mod batches;
mod cdc;
mod consumers;
mod defaults;
mod hung;
mod ids;
mod journal;
mod partial_failure;
mod quickstart;
mod stub;
mod tokens;

use std::time::Duration;

use self::app::{App, Framework};
use self::quickstart::{Quickstart, RETRY_SCHEDULE, let_pass};
use crate::process::eventually;
use crate::size;
use crate::stopwatch::Stopwatch;
use crate::templates::project::Project;

/// Time per call in the backlog scenarios.
const SLOW: Duration = Duration::from_millis(100);

type Scenario = fn(Framework);

#[test]
fn express_gets_every_record_with_the_defaults() {
    run(Framework::Express, restarts, [backlog, outage]);
}

#[test]
fn fastapi_gets_every_record_with_the_defaults() {
    run(Framework::FastApi, outage, [backlog, restarts]);
}

#[test]
fn flask_gets_every_record_with_the_defaults() {
    run(Framework::Flask, backlog, [restarts, outage]);
}

#[test]
fn a_handler_that_starts_listening_after_the_retry_schedule_gets_every_record() {
    let (tiers, late) = size::either((r#"["300ms", "700ms"]"#, 3), (r#"["5s", "15s"]"#, 40));
    let mut app = App::new(Framework::HttpServer, Duration::ZERO);
    let pipeline = Quickstart::new(&app.url())
        .set("retry", "tiers", tiers)
        .create();
    pipeline.send(200);
    let worker = pipeline.run(0);
    eventually("a connection is refused", || worker.calls("not-sent") > 0);
    let_pass(Duration::from_secs(late));
    app.start();
    pipeline.assert_one_result_each([worker]);
}

#[test]
fn the_starter_handler_for_fastapi_drains_a_backlog_without_a_timeout() {
    starter_drains_a_backlog("python", ".venv");
}

#[test]
fn the_starter_handler_for_express_drains_a_backlog_without_a_timeout() {
    starter_drains_a_backlog("node", "node_modules");
}

fn starter_drains_a_backlog(language: &str, packages: &str) {
    const RECORDS: usize = 5_000;
    let project = Project::init(language);
    project.link_installed(packages);
    let handler = project.start();
    let url = format!("http://127.0.0.1:{}/orders", handler.port());
    let pipeline = Quickstart::readme(&url).create();
    pipeline.send(RECORDS);
    let worker = pipeline.run(0);
    // Each order is a write to SQLite, so a slow disk takes longer than one wait allows.
    for done in (0..=RECORDS).step_by(1_000) {
        eventually("more orders are done", || pipeline.fates() >= done);
    }
    let timed_out = worker.calls("timed-out");
    println!("{language}: {} calls failed", worker.failed_calls());
    worker.stop();
    // The starter handlers reject the id 0.
    let rejected = pipeline.dead_letters().len();
    assert_eq!((timed_out, rejected), (0, 1));
}

fn run(framework: Framework, always: Scenario, others: [Scenario; 2]) {
    always(framework);
    if size::is_full() {
        others.iter().for_each(|scenario| scenario(framework));
    }
}

/// Ten seconds of work are waiting when redrive starts.
fn backlog(framework: Framework) {
    let mut app = App::new(framework, SLOW);
    let pipeline = Quickstart::new(&app.url()).create();
    let records = framework.parallel_calls() * 100;
    pipeline.send(records);
    app.start();
    let clock = Stopwatch::start();
    pipeline.assert_one_result_each([pipeline.run(0)]);
    println!(
        "{framework:?}: a backlog of {records} records took {:.1} s",
        clock.seconds()
    );
}

/// Five graceful restarts and one SIGKILL under load.
fn restarts(framework: Framework) {
    let mut app = App::new(framework, framework.time_per_call_under_load());
    let pipeline = Quickstart::new(&app.url()).create();
    app.start();
    let worker = pipeline.run(0);
    let rate = framework.load();
    // These are separate deploys. A record that three in a row interrupt has correctly used up its
    // attempts.
    let recover = || {
        pipeline.catch_up();
        worker.await_successes(size::either(rate / 5, rate * 2));
    };
    pipeline.under_load(rate, || {
        for _ in 0..5 {
            recover();
            app.restart();
        }
        recover();
        app.kill();
        app.start();
    });
    let failed = worker.failed_calls();
    let records = pipeline.assert_one_result_each([worker]);
    println!("{framework:?}: {failed} calls failed during the restarts, {records} records");
    assert!(failed > 0, "the restarts did not affect any call");
}

/// The handler is down for longer than the retry schedule while records keep arriving.
fn outage(framework: Framework) {
    let mut app = App::new(framework, framework.time_per_call_under_load());
    let pipeline = Quickstart::new(&app.url()).create();
    app.start();
    let worker = pipeline.run(0);
    let rate = framework.load();
    pipeline.under_load(rate, || {
        worker.await_successes(rate);
        app.kill();
        eventually("a connection is refused", || worker.calls("not-sent") > 0);
        let_pass(RETRY_SCHEDULE * size::either(2, 5));
        app.start();
    });
    let clock = Stopwatch::start();
    let failed = worker.failed_calls();
    let records = pipeline.assert_one_result_each([worker]);
    println!(
        "{framework:?}: {failed} calls failed in the outage; all {records} records were done {:.1} s after it",
        clock.seconds()
    );
}

/// These need a machine that keeps up with a short handler timeout.
mod soak {
    use super::*;

    #[test]
    fn a_backlog_causes_no_timeouts_in_a_handler_with_one_worker() {
        // Three times what the handler can do within the timeout, or more.
        no_call_fails(Framework::Flask, 200);
    }

    #[test]
    fn a_backlog_does_not_overflow_the_listen_queue_of_http_server() {
        no_call_fails(Framework::HttpServer, 3_000);
    }

    /// A backlog with `timeout = "2s"`.
    fn no_call_fails(framework: Framework, records: usize) {
        let mut app = App::new(framework, SLOW);
        let pipeline = Quickstart::new(&app.url())
            .set("handler.http", "timeout", "'2s'")
            .create();
        pipeline.send(records);
        app.start();
        let worker = pipeline.run(0);
        pipeline.await_fates();
        let calls = [
            worker.calls("done"),
            worker.calls("timed-out"),
            worker.failed_calls(),
        ];
        pipeline.assert_one_result_each([worker]);
        assert_eq!(
            calls,
            [records, 0, 0],
            "successful, timed-out and failed calls"
        );
    }
}
