//! No key waits for ever for a copy that is in no tier, and none goes on while its copy is in one.

use super::count;
use super::guarding::{Guarding, echo, parking};
use super::park::{arrive, parked, whence};
use super::*;
use redrive_core::policy::OnExhausted;

const TIER: Lane = Lane::Tier(TierIndex(0));

/// A roll call is due, and the tier holds one record.
fn roll_is_called(guarding: &mut Guarding) {
    guarding.worker.wait(60_000);
    let epoch = guarding.worker.epoch();
    assert!(guarding.worker.others.contains(&Action::FindEnd {
        partition: P,
        epoch,
        lane: TIER
    }));
    guarding.worker.tell(Event::End {
        partition: P,
        epoch,
        lane: TIER,
        end: Offset(1),
    });
    guarding.worker.tell(Event::End {
        partition: P,
        epoch,
        lane: Lane::Replay,
        end: Offset(0),
    });
}

fn copy_is_deleted(guarding: &mut Guarding) {
    let epoch = guarding.worker.epoch();
    guarding.worker.tell(Event::Passed {
        partition: P,
        epoch,
        lane: TIER,
        next: Offset(1),
    });
}

#[test]
fn what_is_parked_behind_a_copy_that_is_gone_goes_on_once_the_tiers_are_read() {
    let mut guarding = parked(OnExhausted::Continue);
    roll_is_called(&mut guarding);
    guarding.run(whence);
    assert_eq!(guarding.effects(), [0; 0]);
    copy_is_deleted(&mut guarding);
    guarding.run(whence);
    assert_eq!(guarding.effects(), [1, 2, 3]);
    let [Report::CopiesGone { origins, .. }] = &guarding.reports[..] else {
        panic!("{:?}", guarding.reports)
    };
    assert_eq!(
        origins.iter().map(ToString::to_string).collect::<Vec<_>>(),
        ["orders/0/0"]
    );
}

#[test]
fn the_entry_of_a_key_that_waits_no_more_is_corrected_though_that_is_aborted_once() {
    let mut guarding = Guarding::new(parking(OnExhausted::Continue));
    arrive(&mut guarding, 1, |_| fails(Class::Transient));
    roll_is_called(&mut guarding);
    copy_is_deleted(&mut guarding);
    guarding.commit();
    guarding.worker.end(passing());
    guarding.run(whence);
    assert!(guarding.keys().blockers.is_empty());
}

#[test]
fn a_record_that_is_copied_behind_the_end_meanwhile_is_waited_for() {
    let mut policy = parking(OnExhausted::Continue);
    policy.ladder.last_tier_repeats = 2;
    let mut guarding = Guarding::new(policy);
    arrive(&mut guarding, 2, |_| fails(Class::Transient));
    roll_is_called(&mut guarding);
    guarding.comes_back(0);
    guarding.run(|_| fails(Class::Transient));
    assert_eq!((guarding.held(), guarding.reports), (vec![0], vec![]));
}

#[test]
fn a_gap_ends_where_the_version_that_was_put_aside_is_gone() {
    let mut guarding = count::with_room_for_one();
    count::arrive(&mut guarding, [13, 12, 11]);
    roll_is_called(&mut guarding);
    copy_is_deleted(&mut guarding);
    guarding.run(echo);
    guarding.worker.wait(60_000);
    guarding.run(echo);
    assert_eq!(guarding.dead(), [("version-gap".to_owned(), 1)]);
}

#[test]
fn no_roll_is_called_by_a_worker_that_does_not_read_every_tier() {
    for has_unread_tier in [false, true] {
        let guarding = parked(OnExhausted::Continue);
        let mut found = guarding.restored();
        found.keys.as_mut().unwrap().has_unread_tier = has_unread_tier;
        let mut worker = Worker::new(guarding.policy);
        worker.tell(Event::Assigned(vec![P]));
        worker.tell(Event::Restored {
            partition: P,
            epoch: worker.epoch(),
            found: Box::new(found),
        });
        assert_ne!(
            worker
                .others
                .iter()
                .any(|action| matches!(action, Action::FindEnd { .. })),
            has_unread_tier
        );
    }
}

#[test]
fn a_version_that_is_put_aside_again_as_the_roll_call_ends_is_waited_for() {
    let mut guarding = count::with_room_for_one();
    count::arrive(&mut guarding, [13, 12]);
    roll_is_called(&mut guarding);
    guarding.commit_all();
    copy_is_deleted(&mut guarding);
    guarding.arrives(12, Some("again"));
    guarding.commit_all();
    count::arrive(&mut guarding, [11]);
    assert_eq!((guarding.dead(), guarding.held()), (vec![], vec![13]));
}
