//! Blocked and stopped keys count in the memory budget, and pause the source at its limit.

use super::guard_fixture::{GuardFixture, parking};
use super::park::echo_offset;
use super::replay::copy_of;
use super::strict::strict;
use super::tenants::task;
use super::*;
use redrive_core::worker::read::RestoredTask;

/// About 40 keys of [`name`] fit into twice as much.
const BUDGET: usize = 16 << 10;
const PAUSED: Report = Report::HeldLimitReached { partition: P };
const RESUMED: Report = Report::HeldLimitCleared { partition: P };
const OTHER: Partition = Partition(1);

fn name(offset: i64) -> String {
    format!("{offset:0500}")
}

fn limited(mut policy: Policy) -> GuardFixture {
    policy.memory_bytes = Some(BUDGET);
    policy.limits.breaker = None;
    GuardFixture::new(policy)
}

/// New keys fail until the source is paused. Returns the offset that it has reached.
fn fill(fixture: &mut GuardFixture, class: Class) -> i64 {
    fixture.run(echo_offset);
    while !task(&mut fixture.worker).is_at_held_limit() {
        let offset = fixture.offsets[&Lane::Source].0;
        assert!(offset < 100, "the source never pauses");
        fixture.fetch(Lane::Source, record(offset, &name(offset)));
        fixture.run(|_| fails(class));
    }
    assert_eq!(fixture.reports.last(), Some(&PAUSED));
    let used = fixture.worker.engine.memory_use().keys;
    assert!(used.abs_diff(2 * BUDGET) < BUDGET / 4, "{used}");
    fixture.offsets[&Lane::Source].0
}

/// Starts a second task without state.
fn assign_other(fixture: &mut GuardFixture) {
    let found = Box::new(GuardFixture::new(fixture.policy.clone()).restored());
    fixture.worker.handle(Input::Assigned(vec![OTHER]));
    fixture.worker.handle(Input::Restored(RestoredTask {
        partition: OTHER,
        epoch: Epoch(2),
        found,
    }));
}

#[test]
fn blocked_keys_pause_the_source_until_their_retries_succeed() {
    let mut fixture = limited(parking());
    let end = fill(&mut fixture, Class::Transient);
    fixture.fetch(Lane::Source, record(end, "healthy"));
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [0; 0]);

    for offset in 0..end {
        fixture.retry_arrives(offset);
        fixture.run(echo_offset);
    }
    assert!(
        fixture.effects()[..10].contains(&end),
        "a few retries suffice"
    );
    assert_eq!(fixture.reports.last(), Some(&RESUMED));
    assert_eq!(fixture.worker.engine.memory_use().keys, 0);
}

#[test]
fn stopped_keys_pause_the_source_until_they_are_replayed() {
    let mut fixture = limited(strict());
    let end = fill(&mut fixture, Class::Permanent);
    fixture.fetch(Lane::Source, record(end, "healthy"));
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [0; 0]);

    for (offset, letter) in (0..5).zip(fixture.letters.clone()) {
        let copy = copy_of(&letter, &format!("r{offset}"), &[]);
        fixture.fetch(
            Lane::Replay,
            Record {
                offset: Offset(offset),
                ..copy
            },
        );
        fixture.run(echo_offset);
    }
    assert!(fixture.effects().contains(&end));
    assert!(!task(&mut fixture.worker).is_at_held_limit());
}

#[test]
fn the_next_owner_counts_the_keys_that_it_restores() {
    for (policy, class) in [(parking(), Class::Transient), (strict(), Class::Permanent)] {
        let mut fixture = limited(policy);
        let end = fill(&mut fixture, class);
        fixture.reassign();
        assert!(fill(&mut fixture, class) - end < 3);
    }
}

#[test]
fn a_task_without_blocked_keys_continues_while_another_fills_the_memory() {
    let mut fixture = limited(parking());
    fill(&mut fixture, Class::Transient);
    assign_other(&mut fixture);
    fixture.worker.handle(Input::Fetched {
        partition: OTHER,
        epoch: Epoch(2),
        lane: Lane::Source,
        records: vec![record(0, "healthy")],
        filtered: Vec::new(),
    });
    assert_eq!(fixture.worker.deliveries.len(), 1);
    assert!(task(&mut fixture.worker).is_at_held_limit());
}

#[test]
fn a_step_of_one_task_does_not_visit_the_others() {
    let mut fixture = GuardFixture::new(parking());
    assign_other(&mut fixture);
    // A visit would correct this.
    let other = fixture
        .worker
        .engine
        .assignment
        .tasks
        .get_mut(OTHER)
        .unwrap();
    other.order.store.as_mut().unwrap().is_at_limit = true;
    fixture.fetch(Lane::Source, record(0, "k"));
    fixture.worker.answer(fails(Class::Transient));
    let other = fixture.worker.engine.assignment.tasks.get(OTHER).unwrap();
    assert!(other.is_at_held_limit());
}
