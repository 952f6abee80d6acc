//! Hung calls, blocked keys and data warnings, from a worker's heartbeats to the report.

use std::time::Duration;

use super::after;
use super::world::World;
use crate::lag::calls::hung_calls;
use crate::lag::problems;

fn kinds(world: &World) -> Vec<&'static str> {
    let all = problems::of(&world.lag).into_iter();
    all.map(|problem| problem.kind.as_str()).collect()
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
fn hung_calls_in_all_slots_are_an_outage() {
    assert!(kinds(&after("hung-calls 63, wait 2")).is_empty());
    let lag = after("hung-calls 64, wait 2").lag;
    assert_eq!((lag.state.as_str(), lag.exit_code), ("FAILING", 1));
}

#[test]
fn hung_calls_below_the_ceiling_are_an_outage_if_no_call_has_ever_succeeded() {
    assert_eq!(
        kinds(&after("timeout 30, traffic, stall all, wait 20")),
        ["calls-hung"]
    );
}

#[test]
fn each_data_warning_is_listed_once_and_changes_no_exit_code() {
    let lag = after("data-warning b, data-warning a, data-warning b, wait 2").lag;
    let all = problems::of(&lag).into_iter();
    let texts = Vec::from_iter(all.filter_map(|problem| problem.explanation));
    assert_eq!(texts, ["a", "b"]);
    assert_eq!((lag.state.as_str(), lag.exit_code), ("OK", 0));
}

#[test]
fn a_key_is_reported_five_minutes_after_its_record_was_held_however_old_that_is() {
    let mut world = after("oldest-held 86400, wait 290");
    assert!(kinds(&world).is_empty());
    world.play("wait 20, new-tracker, wait 2");
    assert_eq!(kinds(&world), ["key-blocked"]);
    assert_eq!(world.lag.next, "redrive versions ls --held --pipeline pay");
    world.play("oldest-held none, wait 2");
    assert!(kinds(&world).is_empty());
}

#[test]
fn a_new_owner_does_not_restart_the_five_minutes() {
    let mut world = after("hold 3, oldest-held 0, wait 200, new-owner, wait 90");
    assert!(kinds(&world).is_empty());
    world.play("new-owner, wait 20, new-tracker, wait 2");
    assert_eq!(kinds(&world), ["key-blocked"]);
}

#[test]
fn releasing_the_oldest_key_does_not_hide_the_next_blocked_one() {
    let mut world = after("oldest-held 0, wait 600, oldest-held 540, wait 2");
    assert_eq!(kinds(&world), ["key-blocked"]);
    world.play("oldest-held 20, wait 2");
    assert!(kinds(&world).is_empty());
}

#[test]
fn brief_holds_in_a_backlog_do_not_add_up() {
    let mut world = after("handle 1, write source 9000 100");
    for step in 0..100 {
        world.play(&format!("oldest-held {}, wait 10", 100 + 9 * step));
        assert!(!kinds(&world).contains(&"key-blocked"), "step {step}");
    }
}

#[test]
fn a_call_within_a_raised_timeout_is_not_hung() {
    assert!(kinds(&after("timeout 60, hung-calls 64, wait 2")).is_empty());
}
