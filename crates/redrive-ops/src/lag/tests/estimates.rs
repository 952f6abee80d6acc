//! The problems and texts that follow from the workers' estimates of their handler.

use std::time::Duration;

use serde_json::{Value, json};

use super::after;
use super::world::World;
use crate::lag::estimate::limits;
use crate::lag::heartbeat::Heartbeat;
use crate::lag::problems::{self, ProblemKind, Severity};
use redrive_core::config::limits::Bound;
use redrive_core::worker::estimate::{ConcurrencyLimit, HandlerEstimate, HandlerHealth, Latency};
use redrive_core::worker::status::Stats;

const IDLE: &str = "wait 2";
const RETRIES_WAIT: &str = "write retry.2d 5 0, wait 2";

/// The stored heartbeat of a worker that has task 0, with these fields of its recent calls.
fn heartbeat(handler: HandlerEstimate, calls: Value) -> Value {
    let mut stats = Stats::default();
    stats.worker.handler = handler;
    let mut heartbeat = Heartbeat::from(&stats);
    heartbeat.set_calls(serde_json::from_value(calls).unwrap());
    heartbeat.tasks.entry(0).or_default();
    json!(heartbeat)
}

fn with_health(health: HandlerHealth, calls: Value) -> Value {
    let estimate = HandlerEstimate {
        health,
        ..HandlerEstimate::default()
    };
    heartbeat(estimate, calls)
}

fn with_limit(task: i32, calls: usize, bound: Bound) -> Value {
    let estimate = HandlerEstimate {
        limit: Some(ConcurrencyLimit { calls, bound }),
        ..HandlerEstimate::default()
    };
    let mut heartbeat = heartbeat(estimate, json!({}));
    heartbeat["tasks"] = json!({ task.to_string(): {} });
    heartbeat
}

/// After `steps`, these workers replace the simulated one.
fn reported(steps: &str, workers: &[Value]) -> World {
    let mut world = after(&format!("{steps}, stop"));
    for (number, heartbeat) in (1..).zip(workers) {
        world.hear(&format!("pay/{number}/0"), heartbeat);
    }
    world.play("wait 2");
    world
}

fn failing(steps: &str, workers: &[Value]) -> Option<Severity> {
    let mut all = problems::of(&reported(steps, workers).lag).into_iter();
    let problem = all.find(|problem| problem.kind == ProblemKind::Failing)?;
    Some(problem.severity)
}

#[test]
fn the_health_sets_the_severity_whatever_the_counts() {
    for (health, severity) in [
        (HandlerHealth::Up, None),
        (HandlerHealth::Doubtful, Some(Severity::Warning)),
        (HandlerHealth::Rejecting, Some(Severity::Critical)),
        (HandlerHealth::Failing, Some(Severity::Critical)),
    ] {
        let worker = with_health(health, json!({ "failed": 1, "age": 0 }));
        assert_eq!(failing(IDLE, &[worker]), severity, "{health:?}");
    }
}

#[test]
fn many_failures_of_a_handler_that_is_up_are_only_a_warning() {
    let calls = json!({ "failed": 80, "consecutive_failures": 80, "age": 0 });
    let worker = with_health(HandlerHealth::Up, calls);
    assert_eq!(failing(RETRIES_WAIT, &[worker]), Some(Severity::Warning));
}

#[test]
fn an_old_estimate_is_a_problem_only_while_the_pipeline_has_work() {
    for calls in [json!({ "failed": 30, "age": 60_000 }), json!({})] {
        let workers = [with_health(HandlerHealth::Failing, calls)];
        assert_eq!(failing(IDLE, &workers), None);
        assert_eq!(failing(RETRIES_WAIT, &workers), Some(Severity::Critical));
    }
}

#[test]
fn the_old_rejections_of_an_idle_worker_end_with_a_success_of_another() {
    let old = json!({ "failed": 30, "age": 90_000 });
    let idle = with_health(HandlerHealth::Rejecting, old);
    let new = json!({ "succeeded": 9, "age": 0, "success_age": 0 });
    let mut busy = with_health(HandlerHealth::Up, new);
    busy["tasks"] = json!({ "1": {} });
    let workers = [idle, busy];
    assert_eq!(
        failing(RETRIES_WAIT, &workers[..1]),
        Some(Severity::Critical)
    );
    assert_eq!(failing(RETRIES_WAIT, &workers), None);
}

#[test]
fn the_estimate_of_a_worker_without_tasks_is_ignored() {
    let mut worker = with_health(HandlerHealth::Failing, json!({ "failed": 1, "age": 0 }));
    worker["tasks"] = json!({});
    assert_eq!(failing(RETRIES_WAIT, &[worker]), None);
}

#[test]
fn polls_that_all_fail_are_a_problem_although_the_handler_is_up() {
    for (failed, severity) in [(2, Severity::Warning), (10, Severity::Critical)] {
        let failure =
            json!({ "class": "transient", "reason": "connect", "detail": "poll: refused" });
        let calls = json!({ "failed": failed, "consecutive_failures": failed, "age": 0, "failures": [failure] });
        let worker = with_health(HandlerHealth::Up, calls);
        assert_eq!(failing("jobs=9, wait 2", &[worker]), Some(severity));
    }
}

#[test]
fn a_worker_of_another_release_is_judged_by_its_field_outage() {
    for health in [json!({}), json!({ "health": "of-a-later-release" })] {
        let mut worker = health;
        worker["tasks"] = json!({ "0": {} });
        assert_eq!(failing(RETRIES_WAIT, &[worker.clone()]), None);
        worker["outage"] = json!(true);
        assert_eq!(failing(RETRIES_WAIT, &[worker]), Some(Severity::Critical));
    }
}

#[test]
fn a_heartbeat_keeps_the_fields_that_an_earlier_release_reads() {
    let estimate = HandlerEstimate {
        health: HandlerHealth::Failing,
        latency: Some(Latency {
            recent: Duration::from_millis(900),
            usual: Some(Duration::from_millis(20)),
            slow_for: Some(Duration::from_secs(7)),
        }),
        limit: None,
    };
    let stored = heartbeat(estimate, json!({ "failed": 3 }));
    assert_eq!(
        (&stored["outage"], &stored["recent"]["failed"]),
        (&json!(true), &json!(3))
    );
    assert_eq!(
        stored["recent"]["latency"],
        json!({ "recent_micros": 900_000, "usual_micros": 20_000, "slow_for": 7_000 })
    );
}

#[test]
fn the_report_of_a_worker_has_its_health_and_its_limit_with_the_cause() {
    let world = reported(IDLE, &[with_limit(0, 1, Bound::OpenFiles)]);
    let worker = json!(world.lag.workers[0]);
    assert_eq!(
        json!([
            worker["health"],
            worker["concurrency_limit"],
            worker["concurrency_bound"]
        ]),
        json!(["up", 1, "open-files"])
    );
    assert_eq!(
        limits(&world.lag),
        [
            "1 call at a time: the process may open no more files; to go faster, raise `ulimit -n` or add processes"
        ]
    );
}

#[test]
fn the_limits_of_workers_are_added_for_each_cause() {
    let workers = [
        with_limit(0, 4, Bound::Demand),
        with_limit(1, 30, Bound::Window),
        with_limit(2, 20, Bound::Window),
    ];
    assert_eq!(
        limits(&reported(IDLE, &workers).lag),
        [
            "50 calls at a time in 2 of 3 workers: `workers.window` allows no more; to go faster, raise or remove it",
            "4 calls at a time in 1 of 3 workers: the limit rises when a backlog needs more"
        ]
    );
}

#[test]
fn a_backlog_at_the_capacity_of_the_handler_does_not_ask_for_a_higher_limit() {
    let mut world = after("arrive 10, handle 2");
    world.worker.gauges.concurrency_limit = Some(12);
    world.worker.concurrency_bound = Some(Bound::Capacity.as_str().to_owned());
    world.play("wait 90");
    world.lag.wait_reasons =
        serde_json::from_value(json!({ "memory": { "capacity": 4 } })).unwrap();
    let explanation = problems::of(&world.lag).remove(0).explanation.unwrap();
    assert!(
        explanation
            .contains("the concurrency limit of 12 calls at a time: more calls would only queue")
            && !explanation.contains("raise"),
        "{explanation}"
    );
}
