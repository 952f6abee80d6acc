//! Tests the report while one call hangs and later records are committed out of order.

use super::after;
use crate::lag::exposition::Exposition;
use crate::lag::report::Lag;
use crate::lag::state::PipelineState;

#[test]
fn finished_records_are_not_due_and_the_oldest_unfinished_one_gives_the_age() {
    let lag = after("hang source, write source 500 0, wait 20").lag;
    let total = lag.total.unwrap();
    assert_eq!((total.due, total.finished, total.classic), (1, 499, 500));
    assert_eq!(total.due_lag_seconds, Some(20.0));
    assert_eq!(total.expires_in_seconds, Some(7.0 * 86_400.0 - 20.0));
    let lag = Lag::new("shop".to_owned(), 2.0, vec![lag]);
    let text = Exposition {
        lag: &lag,
        own: None,
        compat: false,
    }
    .to_string();
    let series =
        r#"redrive_finished_records{app="shop",pipeline="pay",lane="source",partition="0"} 499"#;
    assert!(text.contains(series), "{text}");
}

#[test]
fn finished_retries_are_neither_due_nor_waiting() {
    let world = after("hang retry.1m, write retry.1m 10 70, write retry.1m 5 0, wait 4");
    let total = world.lag.total.unwrap();
    assert_eq!((total.due, total.finished, total.waiting), (1, 9, 5));
}

#[test]
fn a_partition_is_stalled_only_once_no_more_records_finish() {
    let mut world = after("hang source, arrive 50, wait 120");
    assert_eq!(world.lag.state, PipelineState::Behind);
    assert!(world.lag.forecast.unwrap().keeps_up);
    world.play("new-tracker, wait 2");
    assert_eq!(world.lag.state, PipelineState::Behind);
    world.play("arrive 0, wait 70");
    assert_eq!(world.lag.state, PipelineState::Stalled);
}

#[test]
fn failing_retries_behind_a_slow_one_are_progress() {
    let world = after("failing, hang retry.1m, handle 1, write retry.1m 500 70, wait 120");
    assert!(world.lag.total.unwrap().stalled_seconds < 4.0);
}

#[test]
fn the_forecast_is_steady_while_the_offset_stands_and_when_it_jumps() {
    let mut world = after("hang source, write source 20000 0, arrive 50, wait 60");
    for steps in ["wait 2", "unhang source, wait 2", "wait 4", "wait 10"] {
        world.play(steps);
        let forecast = world.lag.forecast.unwrap();
        let due = world.lag.total.unwrap().due;
        assert!(
            (forecast.arrivals_per_second - 50.0).abs() < 1.0,
            "{steps}: {forecast:?}"
        );
        let error = forecast.drain_seconds.unwrap().abs_diff(due / 50);
        assert!(error <= 10, "{steps}: {forecast:?}");
    }
}

#[test]
fn a_long_call_raises_no_alert_until_its_timeout() {
    let mut world = after("timeout 1800, hang source, write source 5 0, wait 1790");
    assert_eq!(world.lag.state, PipelineState::Ok);
    world.play("wait 90");
    assert_eq!(world.lag.state, PipelineState::Stalled);
    let world = after("timeout 30, hang source, write source 5 0, wait 70");
    assert_eq!(world.lag.state, PipelineState::Stalled);
}
