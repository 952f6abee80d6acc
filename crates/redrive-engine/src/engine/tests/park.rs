//! `order = "key"`: no record overtakes a retry of its key.

use super::guard_fixture::{
    GuardFixture, contiguous, copy_in, guarded, latest, latest_parked, parking, versioned,
};
use super::*;
use redrive_core::config::policy::{OrderKey, OrderMode};
use redrive_core::record::position::Origin;
use redrive_core::state::{Blockers, DeadPredecessor, blockers_key};
use redrive_core::worker::party::ExampleFailure;
use redrive_core::worker::read::RestoredTask;

/// A handler that outputs the source offset of its record.
pub(super) fn echo_offset(delivery: &Delivery) -> Outcome {
    let value = Some(Bytes::from(delivery.envelope.origin.offset.to_string()));
    Outcome::Done(vec![OutputRecord::new(OutputName::Main, None, value)])
}

pub(super) fn arrive(
    fixture: &mut GuardFixture,
    count: usize,
    mut answer: impl FnMut(&Delivery) -> Outcome,
) {
    for _ in 0..count {
        let offset = fixture.offsets[&Lane::Source].0;
        fixture.fetch(Lane::Source, record(offset, "k"));
        fixture.run(&mut answer);
    }
}

/// The record at offset 0 waits in the tier, and three more are held.
pub(super) fn parked() -> GuardFixture {
    let mut fixture = GuardFixture::new(parking());
    arrive(&mut fixture, 4, |_| fails(Class::Transient));
    assert_eq!((fixture.held(), fixture.copies.len()), (vec![0, 1, 2], 1));
    fixture
}

#[test]
fn parked_records_are_released_in_arrival_order_once_the_first_has_succeeded() {
    let mut fixture = parked();
    fixture.reassign();
    arrive(&mut fixture, 1, echo_offset);
    assert_eq!(fixture.held(), [0, 1, 2, 3]);
    fixture.retry_arrives(0);
    fixture.run(echo_offset);
    arrive(&mut fixture, 1, echo_offset);
    assert_eq!(
        (fixture.effects(), fixture.held()),
        (vec![0, 1, 2, 3, 4, 5], vec![])
    );
}

/// 1. A record fails, and the result of its transaction is delayed.
/// 2. Its retry is already in the tier, and succeeds.
#[test]
fn a_retry_that_succeeds_before_its_write_is_confirmed_blocks_nothing() {
    let mut fixture = GuardFixture::new(parking());
    fixture.fetch(Lane::Source, record(0, "k"));
    fixture.worker.answer(fails(Class::Transient));
    let copy = copy_in(&fixture.worker.transactions[0], 0);
    fixture.worker.wait(10_000);
    fixture.is_due(copy);
    let outcome = echo_offset(&fixture.worker.deliveries[0]);
    fixture.worker.answer(outcome);
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [0]);
    fixture.reassign();
    arrive(&mut fixture, 1, echo_offset);
    assert_eq!((fixture.effects(), fixture.held()), (vec![0, 1], vec![]));
}

#[test]
fn a_record_of_a_recreated_source_does_not_take_the_place_of_a_retry_with_its_offset() {
    let mut fixture = parked();
    fixture.offsets.insert(Lane::Source, Offset(0));
    fixture.reassign();
    arrive(&mut fixture, 1, echo_offset);
    assert_eq!(fixture.effects(), [0; 0]);
    fixture.retry_arrives(0);
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [0, 1, 2, 3, 0]);
}

#[test]
fn the_next_owner_knows_how_often_the_retry_of_a_key_has_failed() {
    let mut policy = parking();
    policy.schedule.last_tier_repeats = 5;
    let mut fixture = GuardFixture::new(policy);
    arrive(&mut fixture, 7, |_| fails(Class::Transient));
    let mut restored = Vec::new();
    for _ in 0..3 {
        fixture.reassign();
        let now = fixture.worker.now();
        let keys = fixture.worker.engine.stats(now).calls.parties.keys;
        let of_key = |(key, failure): (_, ExampleFailure)| {
            (failure.attempt, fixture.worker.engine.held_behind(key))
        };
        restored.push(keys.into_iter().map(of_key).next());
        fixture.retry_arrives(0);
        fixture.run(|_| fails(Class::Transient));
    }
    assert_eq!(restored, [None, Some((2, 6)), Some((3, 6))]);
}

#[test]
fn other_keys_continue() {
    let mut fixture = parked();
    fixture.fetch(Lane::Source, record(4, "other"));
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [4]);
}

#[test]
fn a_released_record_that_fails_keeps_the_others_parked() {
    let mut fixture = parked();
    fixture.retry_arrives(0);
    let second_fails = |delivery: &Delivery| match delivery.envelope.origin.offset.0 {
        1 if delivery.attempt == 1 => fails(Class::Transient),
        _ => echo_offset(delivery),
    };
    fixture.run(second_fails);
    assert_eq!((fixture.effects(), fixture.held()), (vec![0], vec![1, 2]));
    fixture.reassign();
    fixture.retry_arrives(1);
    fixture.run(second_fails);
    assert_eq!(fixture.effects(), [0, 1, 2, 3]);
}

#[test]
fn parked_records_continue_after_a_dead_letter() {
    let mut fixture = parked();
    fixture.retry_arrives(0);
    let first_dies = |delivery: &Delivery| match delivery.envelope.origin.offset.0 {
        0 => fails(Class::Permanent),
        _ => echo_offset(delivery),
    };
    fixture.run(first_dies);
    assert_eq!(fixture.effects(), [1, 2, 3]);
    assert_eq!(fixture.dead(), [("broken".to_owned(), 0)]);
}

/// The blockers that 0.5.0 stored for the key under `on-exhausted = "follow"`, after the record at
/// offset 0 became a dead letter with three more held behind it.
fn follow_marker(fixture: &GuardFixture) -> Write {
    let key = Some(blockers_key(b"k"));
    let stored = fixture.state.iter().rfind(|write| write.key == key);
    let blockers = Blockers {
        dead: Some(DeadPredecessor {
            origin: Origin {
                topic: fixture.policy.source.clone(),
                partition: P,
                offset: Offset(0),
            },
            version: None,
            followed_to: Some(2),
        }),
        ..Blockers::default()
    };
    Write {
        value: Some(blockers.to_bytes()),
        ..stored.unwrap().clone()
    }
}

#[test]
fn records_that_were_to_follow_a_dead_letter_are_handled_and_their_marker_is_deleted() {
    let mut fixture = parked();
    fixture.state.push(follow_marker(&fixture));
    fixture.reassign();
    fixture.run(echo_offset);
    assert_eq!((fixture.effects(), fixture.dead()), (vec![1, 2, 3], vec![]));
    assert!(fixture.keys().blockers.is_empty());
}

#[test]
fn a_follow_marker_without_held_records_is_deleted_although_its_key_never_returns() {
    let mut fixture = parked();
    fixture.state = vec![follow_marker(&fixture)];
    assert_eq!(fixture.keys().blockers.len(), 1);
    fixture.reassign();
    fixture.run(echo_offset);
    assert!(fixture.keys().blockers.is_empty());
}

#[test]
fn a_key_continues_after_a_record_that_fails_permanently_on_its_first_attempt() {
    let mut fixture = GuardFixture::new(parking());
    fixture.worker.fetch(
        Lane::Source,
        (0..3).map(|offset| record(offset, "k")).collect(),
    );
    fixture.run(|delivery| match delivery.envelope.origin.offset.0 {
        0 => fails(Class::Permanent),
        _ => echo_offset(delivery),
    });
    assert_eq!(fixture.effects(), [1, 2]);
}

#[test]
fn records_behind_a_call_in_flight_stay_in_the_window() {
    let mut fixture = GuardFixture::new(parking());
    fixture.worker.fetch(
        Lane::Source,
        (0..3).map(|offset| record(offset, "k")).collect(),
    );
    assert_eq!(
        (
            fixture.worker.deliveries.len(),
            fixture.worker.transactions.len()
        ),
        (1, 0)
    );
    fixture.run(echo_offset);
    assert_eq!((fixture.effects(), fixture.held()), (vec![0, 1, 2], vec![]));
}

#[test]
fn an_unwritable_retry_is_dead_lettered_and_releases_the_parked_records() {
    let mut fixture = GuardFixture::new(parking());
    fixture.worker.fetch(
        Lane::Source,
        (0..3).map(|offset| record(offset, "k")).collect(),
    );
    fixture.worker.answer(fails(Class::Transient));
    fixture.worker.wait(100);
    // First without its details, then not at all.
    let tier = Target::Tier(TierIndex(0));
    fixture.refuse(tier);
    fixture.worker.wait(100);
    fixture.refuse(tier);
    fixture.run(echo_offset);
    assert_eq!(fixture.dead(), [("too-large".to_owned(), 0)]);
    assert_eq!((fixture.effects(), fixture.held()), (vec![1, 2], vec![]));
}

#[test]
fn records_beyond_a_held_limit_are_deferred_and_other_keys_continue() {
    for (per_key, per_worker) in [(2, 100), (100, 2)] {
        let mut policy = parking();
        policy.order.held.per_key = per_key;
        policy.order.held.per_worker = per_worker;
        let mut fixture = GuardFixture::new(policy);
        arrive(&mut fixture, 3, |_| fails(Class::Transient));
        fixture.fetch(Lane::Source, record(3, "k"));
        fixture.fetch(Lane::Source, record(4, "other"));
        fixture.run(echo_offset);
        assert_eq!((fixture.held(), fixture.effects()), (vec![0, 1], vec![4]));
        assert!(fixture.fates.contains(&Fate::Defer));
    }
}

#[test]
fn the_source_pauses_at_a_held_limit_if_no_more_records_can_be_deferred() {
    let mut policy = parking();
    policy.order.held.per_key = 2;
    policy.memory_bytes = Some(1 << 20);
    let mut fixture = GuardFixture::new(policy);
    // Another task fills the list of deferred records, and leaves room for keys.
    let memory = &mut fixture.worker.engine.shared.memory;
    memory.resize_deferred(0, 3 << 19);
    arrive(&mut fixture, 3, |_| fails(Class::Transient));
    fixture.fetch(Lane::Source, record(3, "k"));
    fixture.run(echo_offset);
    assert_eq!(fixture.held(), [0, 1]);
    assert!(
        fixture
            .reports
            .contains(&Report::HeldLimitReached { partition: P })
    );
}

/// With one key for the partition, no other record could pass, so nothing is deferred.
fn without_deferral() -> Policy {
    let mut policy = parking();
    policy.order.key = OrderKey::Partition;
    policy
}

#[test]
fn without_deferral_the_source_pauses_while_a_key_is_at_its_held_limit() {
    let mut policy = without_deferral();
    policy.order.held.per_key = 2;
    let mut fixture = GuardFixture::new(policy);
    fixture.worker.fetch(
        Lane::Source,
        (0..6).map(|offset| record(offset, "k")).collect(),
    );
    fixture.run(|_| fails(Class::Transient));
    assert_eq!(fixture.held(), [0, 1, 2, 3, 4], "what was read already");
    fixture.fetch(Lane::Source, record(6, "other"));
    fixture.run(echo_offset);
    assert_eq!(
        (fixture.effects(), fixture.offsets[&Lane::Source]),
        (vec![], Offset(6)),
        "it stands"
    );
    assert_eq!(fixture.reports, [Report::HeldLimitReached { partition: P }]);
    fixture.retry_arrives(0);
    fixture.run(echo_offset);
    assert_eq!(
        fixture
            .effects()
            .into_iter()
            .filter(|at| *at != 6)
            .collect::<Vec<_>>(),
        [0, 1, 2, 3, 4, 5]
    );
    assert_eq!(
        (fixture.held(), fixture.offsets[&Lane::Source]),
        (vec![], Offset(7))
    );
    assert_eq!(
        fixture.reports[1..],
        [Report::HeldLimitCleared { partition: P }]
    );
}

#[test]
fn without_deferral_the_source_pauses_while_the_worker_is_at_its_held_limit() {
    let mut policy = without_deferral();
    policy.order.held.per_worker = 2;
    let mut fixture = GuardFixture::new(policy);
    arrive(&mut fixture, 3, |_| fails(Class::Transient));
    assert_eq!(fixture.held(), [0, 1]);
    fixture.fetch(Lane::Source, record(3, "other"));
    fixture.run(echo_offset);
    assert!(fixture.effects().is_empty());
    fixture.retry_arrives(0);
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [0, 1, 2, 3]);
}

/// A record that arrives from a tier without an attempt, as a replay does.
fn replay(origin: i64) -> Record {
    let mut copy = waiting(origin, 0);
    copy.headers.retain(|header| {
        let name = header.name.as_str();
        !name.starts_with("redrive-first") && name != "redrive-class" && name != "redrive-reason"
    });
    for header in &mut copy.headers {
        match header.name.as_str() {
            "redrive-attempt" | "redrive-executions" => {
                header.value = Some(Bytes::from_static(b"0"))
            }
            "redrive-origin-offset" => header.value = Some(Bytes::from(origin.to_string())),
            _ => {}
        }
    }
    Record {
        key: Some(Bytes::from_static(b"k")),
        ..copy
    }
}

#[test]
fn a_replayed_record_is_parked_last() {
    let mut fixture = parked();
    fixture.worker.wait(10_000);
    fixture.is_due(replay(77));
    fixture.run(echo_offset);
    assert_eq!(fixture.held(), [0, 1, 2, 3]);
    fixture.retry_arrives(0);
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [0, 1, 2, 3, 77]);
}

#[test]
fn a_version_is_checked_when_it_is_released() {
    let mut fixture = GuardFixture::new(guarded(latest_parked()));
    let at = |fixture: &GuardFixture| fixture.offsets[&Lane::Source].0;
    for version in [10, 12, 11, 13] {
        let offset = at(&fixture);
        fixture.fetch(
            Lane::Source,
            versioned(offset, version, Some(&format!("v{version}"))),
        );
        fixture.run(|_| fails(Class::Transient));
    }
    assert_eq!(fixture.held(), [0, 1, 2]);
    fixture.reassign();
    fixture.retry_arrives(0);
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [0, 1, 3]);
    assert_eq!((fixture.applied(), fixture.held()), (Some(13), vec![]));
}

#[test]
fn records_without_a_key_are_handled_and_overtake_each_other() {
    let mut fixture = GuardFixture::new(parking());
    fixture.fetch(Lane::Source, record(0, ""));
    fixture.run(|_| fails(Class::Transient));
    fixture.fetch(Lane::Source, record(1, ""));
    fixture.run(echo_offset);
    fixture.reassign();
    fixture.retry_arrives(0);
    fixture.run(echo_offset);
    assert_eq!((fixture.effects(), fixture.dead()), (vec![1, 0], vec![]));
    assert!(fixture.keys().blockers.is_empty());
}

#[test]
fn under_a_guard_a_record_without_a_key_is_a_dead_letter() {
    let mut fixture = GuardFixture::new(guarded(latest_parked()));
    fixture.fetch(Lane::Source, record(0, ""));
    fixture.run(echo_offset);
    assert_eq!(fixture.dead(), [("no-key".to_owned(), 0)]);
}

#[test]
fn a_later_dead_letter_leaves_the_parked_records_in_order() {
    let mut fixture = parked();
    fixture.fetch(
        Lane::Source,
        Record {
            unnamed_headers: 1,
            ..record(4, "k")
        },
    );
    fixture.run(echo_offset);
    fixture.retry_arrives(0);
    fixture.run(echo_offset);
    assert_eq!(fixture.dead(), [("bad-header-name".to_owned(), 4)]);
    assert_eq!(fixture.effects(), [0, 1, 2, 3]);
}

#[test]
fn parked_records_are_incompatible_with_an_order_that_would_not_release_them_in_turn() {
    let mut fixture = parked();
    let mut by_partition = fixture.policy.clone();
    let mut with_versions = fixture.policy.clone();
    by_partition.order.key = OrderKey::Partition;
    with_versions.order.mode = OrderMode::Latest(latest_parked());
    for policy in [contiguous(60), by_partition, with_versions] {
        fixture.policy = policy;
        assert_eq!(fixture.keys().misfits(), 3, "{:?}", fixture.policy.order);
    }
    for policy in [parking(), policy(&[5]), guarded(latest())] {
        fixture.policy = policy;
        assert_eq!(fixture.keys().misfits(), 0, "{:?}", fixture.policy.order);
    }
}

#[test]
fn a_task_has_room_again_when_the_one_that_filled_the_worker_leaves() {
    for leaves in [Input::Revoked, Input::Lost] {
        let mut fixture = GuardFixture::new(without_deferral());
        arrive(&mut fixture, 4, |_| fails(Class::Transient));
        // Each task holds three.
        fixture.policy.order.held.per_worker = 4;
        fixture.reassign();
        let partition = Partition(1);
        let found = fixture.restored();
        fixture.worker.handle(Input::Assigned(vec![partition]));
        fixture.worker.handle(Input::Restored(RestoredTask {
            partition,
            epoch: Epoch(2),
            found: Box::new(found),
        }));
        fixture.worker.handle(leaves(vec![P]));
        fixture.run(echo_offset);
        assert_eq!(
            fixture.reports.last(),
            Some(&Report::HeldLimitCleared { partition })
        );
    }
}
