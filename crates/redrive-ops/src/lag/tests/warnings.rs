//! Warnings and labels, from a worker's heartbeats to the report.

use std::time::Duration;

use serde_json::json;

use super::after;
use super::world::World;
use crate::lag::warning::hung_calls;

fn warnings(world: &World) -> Vec<&'static str> {
    let warnings = world.lag.warnings.iter();
    warnings.map(|warning| warning.kind.as_str()).collect()
}

#[test]
fn an_open_breaker_and_a_pause_share_a_state_but_not_a_label() {
    for (steps, label) in [
        ("trip failing, wait 2", "BREAKER_OPEN"),
        ("pause 0, pause 1, wait 2", "PAUSED"),
    ] {
        let lag = json!(after(steps).lag);
        let finding = &lag["findings"][0];
        assert_eq!(
            [&lag["state"], &finding["state"], &finding["label"]],
            ["PAUSED", "PAUSED", label]
        );
    }
}

#[test]
fn all_slots_are_hung_only_if_none_is_free_or_has_a_recent_call() {
    let hung = |ages: [u64; 2], slots| {
        hung_calls(
            ages.into_iter().map(Duration::from_secs),
            slots,
            Duration::from_secs(30),
        )
        .map(|hung| (hung.calls, hung.oldest_seconds, hung.all_slots))
    };
    assert_eq!(hung([9, 0], Some(2)), None);
    assert_eq!(hung([9, 25], Some(2)), Some((1, 25.0, false)));
    assert_eq!(hung([10, 25], Some(2)), Some((2, 25.0, true)));
    assert_eq!(hung([10, 25], Some(3)), Some((2, 25.0, false)));
    assert_eq!(hung([10, 25], None), Some((2, 25.0, false)));
}

#[test]
fn warnings_change_neither_the_state_nor_an_exit_code() {
    assert!(warnings(&after("hung-calls 63, wait 2")).is_empty());
    let world = after("hung-calls 64, oldest-held 0, wait 310");
    assert_eq!(warnings(&world), ["CALLS_HUNG", "KEY_BLOCKED"]);
    let lag = world.lag;
    assert_eq!(
        (lag.state.as_str(), lag.exit_code, lag.needs_attention),
        ("OK", 0, false)
    );
}

#[test]
fn each_data_warning_is_listed_once_after_the_other_warnings() {
    let world = after("data-warning b, data-warning a, data-warning b, hung-calls 64, wait 2");
    assert_eq!(
        warnings(&world),
        ["CALLS_HUNG", "DATA_AT_RISK", "DATA_AT_RISK"]
    );
    let lag = world.lag;
    assert_eq!(
        [&lag.warnings[1].reason, &lag.warnings[2].reason],
        ["a", "b"]
    );
    assert_eq!((&lag.warnings[1].next, lag.exit_code), (&lag.next, 0));
}

#[test]
fn a_key_is_reported_five_minutes_after_its_record_was_held_however_old_that_is() {
    let mut world = after("oldest-held 86400, wait 290");
    assert!(warnings(&world).is_empty());
    world.play("wait 20, new-tracker, wait 2");
    assert_eq!(warnings(&world), ["KEY_BLOCKED"]);
    assert_eq!(world.lag.next, "redrive versions ls --held --pipeline pay");
    world.play("oldest-held none, wait 2");
    assert!(warnings(&world).is_empty());
}

#[test]
fn a_new_owner_does_not_restart_the_five_minutes() {
    let mut world = after("hold 3, oldest-held 0, wait 200, new-owner, wait 90");
    assert!(warnings(&world).is_empty());
    world.play("new-owner, wait 20, new-tracker, wait 2");
    assert_eq!(warnings(&world), ["KEY_BLOCKED"]);
}

#[test]
fn releasing_the_oldest_key_does_not_hide_the_next_blocked_one() {
    let mut world = after("oldest-held 0, wait 600, oldest-held 540, wait 2");
    assert_eq!(warnings(&world), ["KEY_BLOCKED"]);
    world.play("oldest-held 20, wait 2");
    assert!(warnings(&world).is_empty());
}

#[test]
fn brief_holds_in_a_backlog_do_not_add_up() {
    let mut world = after("handle 1, write source 9000 100");
    for step in 0..100 {
        world.play(&format!("oldest-held {}, wait 10", 100 + 9 * step));
        assert!(warnings(&world).is_empty(), "step {step}");
    }
}

#[test]
fn a_call_within_a_raised_timeout_is_not_hung() {
    assert!(warnings(&after("timeout 60, hung-calls 64, wait 2")).is_empty());
}
