//! Tests the report while records below the committed offset wait for their tenants.

use super::after;
use crate::lag::state::PipelineState;

#[test]
fn deferred_records_are_due_and_their_retention_is_watched() {
    let mut world = after("write source 5 900, write source 50 100, defer 20@5, wait 20");
    let total = world.lag.total.unwrap();
    assert_eq!((total.due, total.deferred, total.classic), (20, 20, 0));
    assert_eq!(total.due_lag_seconds, Some(120.0));
    assert_eq!(total.expires_in_seconds, Some(7.0 * 86_400.0 - 120.0));
    world.play("wait 120");
    assert_eq!(world.lag.state, PipelineState::Behind);
    world.play("retention 400, wait 2");
    assert_eq!(world.lag.state, PipelineState::RetentionRisk);
    world.play("retention never, delete source 6, wait 2");
    assert_eq!(world.lag.state, PipelineState::Lost);
    world.play("defer none, wait 2");
    assert_eq!(world.lag.total.unwrap().due, 0);
}

#[test]
fn a_growing_backlog_of_one_tenant_is_no_risk_while_most_of_the_retention_is_left() {
    let mut world = after("arrive 10, wait 2");
    for count in 1..=60 {
        world.play(&format!("defer {}@0, wait 10", count * 100));
    }
    assert_eq!(world.lag.state, PipelineState::Behind);
}
