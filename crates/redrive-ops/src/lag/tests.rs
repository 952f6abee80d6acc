//! Tests of states over time and of their presentation.

use std::sync::Arc;

use serde_json::Value;

use super::cache::HeartbeatCache;
use super::exposition::Exposition;
use super::heartbeat::{Heartbeat, TaskHeartbeat};
use super::report::{Forecast, Lag, LagNumbers};
use super::state::{PipelineState, judge};
use redrive_core::record::position::Partition;
use redrive_core::time::Monotonic;

mod cases;
mod causes;
mod deferred;
mod diagnosis;
mod estimates;
mod failures;
mod finished;
mod jobs;
mod notices;
mod problems;
mod retries;
mod scalable;
mod source_topics;
mod sources;
mod stops;
mod traffic;
mod waits;
mod world;

use world::World;

fn after(steps: &str) -> World {
    let mut world = World::new();
    world.play(steps);
    world
}

#[test]
fn every_timeline_has_its_states() {
    let mut count = 0;
    let mut wrong = Vec::new();
    for timeline in include_str!("../../../../tests/vectors/lag-timelines.txt")
        .split("\n\n")
        .filter(|text| !text.starts_with('#'))
    {
        let (name, lines) = timeline.split_once('\n').unwrap();
        let mut world = World::new();
        for (steps, expected) in lines.lines().map(|line| line.split_once(" => ").unwrap()) {
            world.play(steps);
            let lag = &world.lag;
            let states: Vec<_> = lag
                .findings
                .iter()
                .map(|finding| finding.state.as_str())
                .collect();
            let states = format!("{} {}", states.join("+"), lag.exit_code);
            let words = format!("{}. {}", lag.reason, lag.next);
            let (expected, said) = expected.split_once(": ").unwrap_or((expected, ""));
            wrong.extend(
                (states != expected || !words.contains(said))
                    .then(|| format!("{name}\n{steps} => {states}: {words}")),
            );
        }
        count += 1;
    }
    assert!(
        wrong.is_empty() && count >= 40,
        "of {count}:\n{}",
        wrong.join("\n")
    );
}

#[test]
fn a_long_retry_delay_stays_waiting_and_fetches_no_record() {
    let mut world = after("write retry.2d 100000 0, end retry.2d");
    // The last minute of each hour of a day.
    for _ in 0..24 {
        world.play("skip 3540");
        for _ in 0..30 {
            world.play("wait 2");
            let total = world.lag.total.unwrap();
            assert_eq!(
                (world.lag.state, total.due, total.due_lag_seconds),
                (PipelineState::Waiting, 0, Some(0.0))
            );
        }
    }
    assert_eq!(
        (world.lag.total.unwrap().next_due_seconds, world.peeks),
        (Some(86_400.0), 0)
    );
}

#[test]
fn a_record_is_fetched_once_and_only_if_no_worker_reports_its_timestamp() {
    let mut world = after("arrive 200, wait 60");
    assert_eq!(world.peeks, 0);
    world.play("stop, wait 60");
    assert_eq!(
        (world.peeks, world.lag.total.unwrap().due_lag_seconds),
        (1, Some(89.0))
    );
}

#[test]
fn the_replay_lane_is_listed_between_the_tiers_and_the_control_lane() {
    let lanes: Vec<_> = after("wait 2")
        .lag
        .lanes
        .into_iter()
        .map(|lane| lane.lane)
        .collect();
    assert_eq!(
        lanes,
        ["source", "retry.1m", "retry.2d", "replay", "control"]
    );
}

#[test]
fn the_forecast_is_exact_for_a_backlog_that_grows_and_then_drains() {
    let refresh = |world: &mut World| {
        world.play("wait 2");
        let forecast = world.lag.forecast.unwrap();
        (
            forecast.arrivals_per_second,
            forecast.completions_per_second,
            forecast.drain_seconds,
        )
    };
    let mut world = after("arrive 200, handle 100, wait 2");
    for _ in 0..29 {
        assert_eq!(refresh(&mut world), (200.0, 100.0, None));
    }
    assert_eq!(world.lag.total.unwrap().due, 6_000);

    // The rates cover ten seconds. The last records count as in flight, not as a backlog.
    world.play("handle 300, wait 8");
    for left in (6..=50).rev().step_by(2) {
        assert_eq!(refresh(&mut world), (200.0, 300.0, Some(left)));
    }
    for due in [400, 200, 0] {
        world.play("wait 2");
        assert_eq!(world.lag.total.unwrap().due, due);
    }
    assert!(world.lag.forecast.unwrap().keeps_up);
}

#[test]
fn a_pause_ends_the_forecast_at_once() {
    assert_eq!(
        after("write source 9000 0, wait 40, pause 0, wait 2")
            .lag
            .forecast
            .unwrap()
            .drain_seconds,
        None
    );
}

#[test]
fn a_rate_limit_caps_the_forecast_only_for_records_that_need_a_call() {
    let mut world = after("rate 20, call-every 5, write source 9000 0, arrive 40, wait 40");
    for (steps, net_rate) in [("wait 2", 60), ("rate 10, wait 2", 10)] {
        world.play(steps);
        let expected = world.lag.total.unwrap().due.div_ceil(net_rate);
        assert_eq!(world.lag.forecast.unwrap().drain_seconds, Some(expected));
    }
}

#[test]
fn retention_risk_matches_the_test_vectors() {
    let all: Value =
        serde_json::from_str(include_str!("../../../../tests/vectors/backlog.json")).unwrap();
    for case in all["retention"]
        .as_array()
        .filter(|cases| cases.len() == 6)
        .unwrap()
    {
        let [late, age, kept] =
            ["due_lag_s", "oldest_age_s", "retention_s"].map(|name| case[name].as_f64().unwrap());
        let due = u64::from(late > 0.0);
        let waiting = case["waiting"].as_u64().unwrap_or(0);
        let numbers = LagNumbers {
            due,
            waiting,
            due_lag_seconds: Some(late),
            expires_in_seconds: Some(kept - age),
            ..LagNumbers::default()
        };
        let mut lag = after("wait 2").lag;
        lag.total = Some(numbers);
        lag.lanes[0].partitions[0].numbers = numbers;
        lag.forecast = Some(Forecast {
            drain_seconds: case["drain_s"].as_u64(),
            ..Forecast::default()
        });
        lag.evidence.has_grown = case["growing"] == true;
        lag.evidence.can_expire = true;
        judge(&mut lag, None);
        assert_eq!(case["state"], lag.state.as_str(), "{case}");
    }
}

#[test]
fn a_revoked_task_loses_its_series_before_the_next_refresh() {
    let lag = Lag::new(
        "shop".to_owned(),
        2.0,
        vec![after("stop, write source 7 0, wait 2").lag],
    );
    let board = HeartbeatCache::default();
    let tasks = [(0, TaskHeartbeat::default())].into();
    board.post(
        "pay/0/0",
        Arc::new(Heartbeat {
            tasks,
            ..Heartbeat::default()
        }),
        Monotonic::default(),
    );
    let text = || {
        Exposition {
            lag: &lag,
            own: Some(&board),
            compat: true,
        }
        .to_string()
    };
    assert!(text().contains(
        "redrive_due_records{app=\"shop\",pipeline=\"pay\",lane=\"source\",partition=\"0\"} 7\n"
    ));
    board.withdraw("pay/0/0", Partition(0));
    // The worker's own earlier heartbeat comes back through Kafka.
    board.ingest(
        b"pay/0/0",
        Some(br#"{"tasks":{"0":{}}}"#),
        Monotonic::default(),
    );
    assert!(
        !text().contains("partition=") && text().contains("state=\"STOPPED\"} 1\n"),
        "{}",
        text()
    );
}

#[test]
fn heartbeats_of_other_versions_are_read_and_invalid_ones_are_ignored() {
    let board = HeartbeatCache::default();
    let now = Monotonic::default();
    board.ingest(
        b"pay/7/0",
        Some(br#"{"later":1,"tasks":{"3":{"restoring":true,"later":[]}}}"#),
        now,
    );
    for (key, value) in [
        (&b"pay/7/0"[..], &b"\xff"[..]),
        (b"\xff", b"{}"),
        (b"payments/0/0", b"{}"),
    ] {
        board.ingest(key, Some(value), now);
    }
    let [(name, heartbeat)] = &board.live("pay", now)[..] else {
        panic!()
    };
    assert_eq!(
        (name.as_str(), heartbeat.tasks[&3].restoring),
        ("7/0", true)
    );
}
