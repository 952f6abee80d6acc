//! No key waits forever for a deleted retry, and none continues while its retry exists.

use super::contiguous as contiguous_tests;
use super::guard_fixture::{GuardFixture, echo, parking};
use super::park::{arrive, echo_offset, parked};
use super::*;
use redrive_core::worker::read::{EndLookup, FoundEnd, RestoredTask};

const TIER: Lane = Lane::Tier(TierIndex(0));

/// An orphan check is due, and the tier holds one record.
pub(super) fn run_orphan_check(fixture: &mut GuardFixture) {
    fixture.worker.wait(60_000);
    let epoch = fixture.worker.epoch();
    assert!(fixture.worker.others.contains(&Output::FindEnd(EndLookup {
        partition: P,
        epoch,
        lane: TIER
    })));
    fixture.worker.handle(Input::EndOffset(FoundEnd {
        partition: P,
        epoch,
        lane: TIER,
        end: Offset(1),
    }));
    fixture.worker.handle(Input::EndOffset(FoundEnd {
        partition: P,
        epoch,
        lane: Lane::Replay,
        end: Offset(0),
    }));
}

pub(super) fn copy_is_deleted(fixture: &mut GuardFixture) {
    let epoch = fixture.worker.epoch();
    fixture.worker.handle(Input::Passed {
        partition: P,
        epoch,
        lane: TIER,
        next: Offset(1),
    });
}

#[test]
fn records_parked_behind_a_deleted_retry_continue_once_the_tiers_are_read() {
    let mut fixture = parked();
    run_orphan_check(&mut fixture);
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [0; 0]);
    copy_is_deleted(&mut fixture);
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [1, 2, 3]);
    let [Report::RetriesMissing { origins, .. }] = &fixture.reports[..] else {
        panic!("{:?}", fixture.reports)
    };
    assert_eq!(
        origins.iter().map(ToString::to_string).collect::<Vec<_>>(),
        ["orders/0/0"]
    );
}

#[test]
fn the_entry_of_an_unblocked_key_is_corrected_despite_an_abort() {
    let mut fixture = GuardFixture::new(parking());
    arrive(&mut fixture, 1, |_| fails(Class::Transient));
    run_orphan_check(&mut fixture);
    copy_is_deleted(&mut fixture);
    fixture.commit();
    fixture.worker.end(passing());
    fixture.run(echo_offset);
    assert!(fixture.keys().blockers.is_empty());
}

#[test]
fn a_retry_written_after_the_end_offset_during_a_check_still_blocks_its_key() {
    let mut policy = parking();
    policy.schedule.last_tier_repeats = 2;
    let mut fixture = GuardFixture::new(policy);
    arrive(&mut fixture, 2, |_| fails(Class::Transient));
    run_orphan_check(&mut fixture);
    fixture.retry_arrives(0);
    fixture.run(|_| fails(Class::Transient));
    assert_eq!((fixture.held(), fixture.reports), (vec![0], vec![]));
}

#[test]
fn a_gap_expires_if_the_set_aside_version_was_deleted() {
    let mut fixture = contiguous_tests::with_room_for_one();
    contiguous_tests::arrive(&mut fixture, [13, 12, 11]);
    run_orphan_check(&mut fixture);
    copy_is_deleted(&mut fixture);
    fixture.run(echo);
    fixture.worker.wait(60_000);
    fixture.run(echo);
    assert_eq!(fixture.dead(), [("version-gap".to_owned(), 1)]);
}

#[test]
fn a_worker_that_does_not_read_every_tier_runs_no_orphan_check() {
    for has_unread_tier in [false, true] {
        let fixture = parked();
        let mut found = fixture.restored();
        found.keys.as_mut().unwrap().has_unread_tier = has_unread_tier;
        let mut worker = Worker::new(fixture.policy);
        worker.handle(Input::Assigned(vec![P]));
        worker.handle(Input::Restored(RestoredTask {
            partition: P,
            epoch: worker.epoch(),
            found: Box::new(found),
        }));
        assert_ne!(
            worker
                .others
                .iter()
                .any(|action| matches!(action, Output::FindEnd(_))),
            has_unread_tier
        );
    }
}

#[test]
fn a_version_set_aside_again_as_the_check_ends_keeps_its_gap_open() {
    let mut fixture = contiguous_tests::with_room_for_one();
    contiguous_tests::arrive(&mut fixture, [13, 12]);
    run_orphan_check(&mut fixture);
    fixture.commit_all();
    copy_is_deleted(&mut fixture);
    fixture.arrives(12, Some("again"));
    fixture.commit_all();
    contiguous_tests::arrive(&mut fixture, [11]);
    assert_eq!((fixture.dead(), fixture.held()), (vec![], vec![13]));
}

#[test]
fn a_recreated_topic_ends_a_running_check() {
    let mut fixture = parked();
    run_orphan_check(&mut fixture);
    fixture.worker.handle(Input::TopicRecreated);
    copy_is_deleted(&mut fixture);
    fixture.run(echo_offset);
    assert!(fixture.effects().is_empty());
}
