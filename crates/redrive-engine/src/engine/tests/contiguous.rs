//! `guard = "contiguous"`: versions are handled in sequence, and early ones are held.

use super::guard_fixture::{
    GuardFixture, Owners, cases, contiguous, echo, guarded, latest, parking, play, versioned, word,
};
use super::replay::copy_of;
use super::*;
use redrive_core::config::policy::{First, OrderMode};
use redrive_core::record::position::TopicName;
use redrive_core::state::guard::Version;
use redrive_core::worker::read::{EndLookup, FoundEnd};

const GAP: u64 = 60;

/// With version 10 applied.
fn from_ten() -> GuardFixture {
    let mut fixture = GuardFixture::new(contiguous(GAP));
    fixture.apply(10);
    fixture
}

pub(super) fn arrive(fixture: &mut GuardFixture, versions: impl IntoIterator<Item = i64>) {
    for version in versions {
        fixture.arrives(version, Some(&format!("value-{version}")));
        fixture.run(echo);
    }
}

/// Fetches source records with these offsets and versions in one batch.
fn fetch_at_once<const N: usize>(fixture: &mut GuardFixture, records: [(i64, i64); N]) {
    let records = records.map(|(offset, version)| versioned(offset, version, Some("v")));
    fixture.worker.fetch(Lane::Source, records.to_vec());
}

#[test]
fn the_contiguous_guard_matches_every_test_vector() {
    let mut played = 0;
    for case in &cases() {
        if case["mode"] == "contiguous" {
            for lives in [Owners::One, Owners::OneEach] {
                play(case, lives);
            }
            played += 1;
        }
    }
    assert_eq!(played, 9);
}

#[test]
fn held_versions_are_released_in_order_once_the_missing_one_arrives() {
    let mut fixture = from_ten();
    arrive(&mut fixture, [15, 13, 12, 14]);
    assert_eq!(fixture.held(), [12, 13, 14, 15]);
    fixture.reassign();
    arrive(&mut fixture, [11]);
    assert_eq!(
        (fixture.effects(), fixture.held()),
        (vec![11, 12, 13, 14, 15], vec![])
    );
}

#[test]
fn a_hold_survives_an_abort() {
    let mut fixture = from_ten();
    fixture.arrives(12, Some("twelve"));
    fixture.worker.end(passing());
    fixture.run(echo);
    assert_eq!(fixture.held(), [12]);
    arrive(&mut fixture, [11]);
    assert_eq!(fixture.effects(), [11, 12]);
}

/// Released records are handled in the transaction that frees them, or again by the next owner.
#[test]
fn an_uncommitted_release_stays_held_for_the_next_owner() {
    let mut fixture = from_ten();
    arrive(&mut fixture, [12]);
    fixture.arrives(11, Some("eleven"));
    fixture.worker.answer(done());
    assert_eq!(
        fixture.worker.deliveries.len(),
        1,
        "it is released with what frees it"
    );
    fixture.reassign();
    arrive(&mut fixture, [11]);
    assert_eq!(fixture.effects(), [11, 12]);
}

#[test]
fn a_released_record_that_fails_goes_to_a_tier_and_its_successors_stay_held() {
    let mut fixture = from_ten();
    arrive(&mut fixture, [12, 13]);
    fixture.arrives(11, Some("eleven"));
    let fails_once = |delivery: &Delivery| match delivery.envelope.version {
        Some(Version(12)) if delivery.attempt == 1 => fails(Class::Transient),
        _ => echo(delivery),
    };
    fixture.run(fails_once);
    assert_eq!((fixture.effects(), fixture.held()), (vec![11], vec![13]));
    fixture.retry_arrives(1);
    fixture.run(fails_once);
    assert_eq!(
        (fixture.effects(), fixture.held()),
        (vec![11, 12, 13], vec![])
    );
}

#[test]
fn the_gap_after_a_dead_version_times_out_and_the_dead_letters_name_that_version() {
    let mut fixture = from_ten();
    fixture.arrives(11, Some("eleven"));
    fixture.run(|_| fails(Class::Permanent));
    arrive(&mut fixture, [12, 13]);
    fixture.reassign();
    fixture.worker.wait(GAP * 1_000 - 2_000);
    fixture.run(echo);
    assert_eq!(fixture.held(), [12, 13]);
    fixture.worker.wait(4_000);
    fixture.run(echo);
    let gone = |version: i64| ("version-gap".to_owned(), version);
    assert_eq!(fixture.dead()[1..], [gone(2), gone(3)]);
    let detail = header(&fixture.letters[1].headers, "redrive-detail").unwrap();
    let words = "version `11` of its key did not come in time: version `11` is the dead letter `orders/0/1#1`";
    assert_eq!(detail, words);

    // A successful replay of it is applied, and the sequence continues.
    arrive(&mut fixture, [11, 12]);
    assert_eq!(fixture.effects(), [11, 12]);
}

#[test]
fn a_replay_of_the_dead_version_releases_the_held_ones() {
    let mut fixture = from_ten();
    fixture.arrives(11, Some("eleven"));
    fixture.run(|_| fails(Class::Permanent));
    arrive(&mut fixture, [12, 13, 11]);
    assert_eq!(
        (fixture.effects(), fixture.held()),
        (vec![11, 12, 13], vec![])
    );
}

/// 1. Version 11 is settled, and 12 is released, handled and settled after it.
/// 2. The output of 11 is refused, so it is a dead letter.
#[test]
fn the_successors_of_a_version_whose_output_is_refused_are_held_again() {
    let mut fixture = from_ten();
    arrive(&mut fixture, [12, 13]);
    fixture.arrives(11, Some("eleven"));
    for _ in 0..2 {
        let outcome = echo(&fixture.worker.deliveries[0]);
        fixture.worker.answer(outcome);
    }
    fixture.worker.wait(100);
    fixture.refuse_the_output();
    fixture.run(echo);
    assert_eq!((fixture.effects(), fixture.held()), (vec![], vec![12, 13]));
    assert_eq!(fixture.dead(), [("too-large".to_owned(), 3)]);
    arrive(&mut fixture, [11]);
    assert_eq!(fixture.effects(), [11, 12, 13]);
}

#[test]
fn the_successor_of_a_retry_whose_output_is_refused_is_not_called() {
    let mut fixture = from_ten();
    fixture.arrives(11, Some("eleven"));
    fixture.run(|_| fails(Class::Transient));
    arrive(&mut fixture, [12]);
    fixture.retry_arrives(1);
    fixture.commit_all();
    fixture.worker.answer(done());
    fixture.worker.wait(100);
    fixture.refuse_the_output();
    fixture.run(|delivery| panic!("{:?} is called", delivery.envelope.version));
    assert_eq!(fixture.held(), [12]);
    arrive(&mut fixture, [11]);
    assert_eq!(fixture.effects(), [11, 12]);
}

#[test]
fn the_first_version_starts_the_sequence_even_if_its_output_is_refused() {
    let mut fixture = GuardFixture::new(contiguous(GAP));
    fixture.arrives(5, Some("five"));
    fixture.worker.answer(done());
    fixture.refuse_the_output();
    fixture.run(echo);
    assert_eq!(fixture.applied(), Some(4));
    arrive(&mut fixture, [4, 6, 5]);
    assert_eq!(fixture.effects(), [5, 6]);
    let words = fixture.fates.iter().skip(1).map(word).collect::<Vec<_>>();
    assert_eq!(words, ["BEFORE_FIRST", "DEFERRED", "APPLIED", "APPLIED"]);
}

#[test]
fn a_sequence_can_be_required_to_start_at_a_given_version() {
    let mut policy = contiguous(GAP);
    if let OrderMode::Contiguous(rules) = &mut policy.order.mode {
        rules.first = First::At(Version(1));
    }
    let mut fixture = GuardFixture::new(policy);
    arrive(&mut fixture, [2, 0, 3]);
    assert_eq!((fixture.effects(), fixture.held()), (vec![], vec![2, 3]));
    fixture.reassign();
    arrive(&mut fixture, [1]);
    assert_eq!(fixture.effects(), [1, 2, 3]);
    assert_eq!(fixture.dead(), [before_first(1)]);
}

pub(super) fn before_first(offset: i64) -> (String, i64) {
    ("version-before-first".to_owned(), offset)
}

#[test]
fn a_version_before_the_first_is_a_dead_letter_that_only_a_forced_replay_applies() {
    let mut fixture = GuardFixture::new(contiguous(GAP));
    arrive(&mut fixture, [2, 1, 3]);
    assert_eq!(
        (fixture.effects(), fixture.dead()),
        (vec![2, 3], vec![before_first(1)])
    );
    assert_eq!(
        header(&fixture.letters[0].headers, "redrive-detail").unwrap(),
        "version `1` may never have been applied, because the sequence of its key starts at `2`; \
         check the handler's data, then replay it with --force-version or close its case"
    );
    for (offset, more) in (0..).zip([&[][..], &[("forced", "true")][..]]) {
        let copy = copy_of(fixture.letters.last().unwrap(), &format!("r{offset}"), more);
        let offset = Offset(offset);
        fixture.fetch(Lane::Replay, Record { offset, ..copy });
        fixture.run(echo);
    }
    assert_eq!(fixture.dead(), [before_first(1), before_first(1)]);
    assert_eq!(
        (fixture.effects(), fixture.applied()),
        (vec![2, 3, 1], Some(3))
    );
}

#[test]
fn a_version_that_another_guard_may_have_passed_over_is_a_dead_letter() {
    let mut fixture = GuardFixture::new(guarded(latest()));
    arrive(&mut fixture, [1, 3]);
    fixture.policy = contiguous(GAP);
    fixture.reassign();
    arrive(&mut fixture, [2, 3, 4]);
    assert_eq!(
        (fixture.effects(), fixture.dead()),
        (vec![1, 3, 4], vec![before_first(2)])
    );
}

#[test]
fn the_minimum_version_starts_no_sequence_and_the_maximum_has_no_successor() {
    let mut fixture = GuardFixture::new(contiguous(GAP));
    arrive(&mut fixture, [i64::MIN]);
    assert_eq!(fixture.dead(), [("no-version".to_owned(), 0)]);
    arrive(&mut fixture, [i64::MAX, i64::MAX, i64::MIN]);
    assert_eq!(fixture.effects(), [i64::MAX]);
    assert_eq!(fixture.applied(), Some(i64::MAX));
}

/// Versions 12 and 13 are held after version 10. There is no room for 14, which waits in the tier.
fn without_room(policy: Policy) -> GuardFixture {
    let mut fixture = GuardFixture::new(policy);
    fixture.apply(10);
    arrive(&mut fixture, [12, 13, 14]);
    assert_eq!((fixture.held(), fixture.copies.len()), (vec![12, 13], 1));
    fixture
}

/// The missing version arrives, and all are applied.
fn assert_all_applied(mut fixture: GuardFixture) {
    arrive(&mut fixture, [11]);
    fixture.retry_arrives(3);
    fixture.run(echo);
    assert_eq!(fixture.effects(), [11, 12, 13, 14]);
}

#[test]
fn a_version_that_cannot_be_held_waits_in_the_first_tier_and_its_gap_timeout_continues() {
    let mut policy = contiguous(GAP);
    policy.order.held.per_key = 2;
    let mut fixture = without_room(policy);
    let due = header(
        &fixture.copies["3"].headers.clone().into(),
        "redrive-gap-due",
    );
    assert!(due.unwrap().parse::<u64>().unwrap() >= GAP * 1_000);
    // Still full.
    fixture.retry_arrives(3);
    fixture.run(echo);
    assert_eq!((fixture.held(), fixture.copies.len()), (vec![12, 13], 1));
    assert_all_applied(fixture);
}

#[test]
fn a_gap_does_not_expire_before_the_source_is_read_to_its_end_offset() {
    let mut fixture = from_ten();
    arrive(&mut fixture, [12]);
    fixture.worker.wait(GAP * 1_000 + 1_000);
    let asked = |action: &mut Output| {
        matches!(
            action,
            Output::FindEnd(EndLookup {
                lane: Lane::Source,
                ..
            })
        )
    };
    assert_eq!(fixture.worker.others.extract_if(.., asked).count(), 1);
    let epoch = fixture.worker.epoch();
    let end = Offset(5);
    fixture.worker.handle(Input::EndOffset(FoundEnd {
        partition: P,
        epoch,
        lane: Lane::Source,
        end,
    }));
    fixture.worker.wait(1_000);
    assert!(fixture.letters.is_empty() && fixture.worker.transactions.is_empty());
    // The missing version was in the source, not yet read.
    arrive(&mut fixture, [11]);
    assert_eq!((fixture.effects(), fixture.dead()), (vec![11, 12], vec![]));
}

#[test]
fn the_gap_clock_stops_while_a_topic_is_unwritable() {
    let mut fixture = from_ten();
    arrive(&mut fixture, [12]);
    fixture.arrives(11, Some("eleven"));
    fixture.worker.answer(fails(Class::Permanent));
    let unwritable = || {
        let target = Target::DeadLetter;
        let detail = "gone".to_owned();
        TransactionResult::Aborted(AbortCause::Unwritable { target, detail })
    };
    fixture.worker.end(unwritable());
    for _ in 0..GAP {
        fixture.worker.wait(2_000);
        while !fixture.worker.transactions.is_empty() {
            fixture.worker.end(unwritable());
        }
    }
    fixture.worker.wait(60_000);
    fixture.run(echo);
    assert_eq!(
        fixture.dead(),
        [("permanent".to_owned(), 2)].map(|(_, at)| ("broken".to_owned(), at))
    );
    assert_eq!(
        fixture.held(),
        [12],
        "for two minutes nothing could have filled the gap"
    );
    fixture.worker.wait(GAP * 1_000);
    fixture.run(echo);
    assert!(fixture.held().is_empty());
}

/// 1. The gap before 13 expires while 13 waits for its key.
/// 2. Version 12, which could fill the gap, owns the key, fails and goes to a tier.
#[test]
fn a_gap_does_not_expire_if_the_missing_version_fails_at_the_last_moment() {
    let mut fixture = from_ten();
    arrive(&mut fixture, [12]);
    fixture.arrives(11, Some("eleven"));
    fixture.worker.answer(done());
    // 12 is released and runs.
    fixture.fetch(Lane::Source, versioned(3, 14, Some("fourteen")));
    fixture.worker.wait(100);
    while !fixture.worker.transactions.is_empty() {
        fixture.commit();
    }
    fixture.worker.wait(GAP * 1_000 + 1_000);
    fixture.answer_ends();
    fixture.worker.answer(fails(Class::Transient));
    fixture.run(echo);
    assert_eq!((fixture.dead(), fixture.held()), (vec![], vec![14]));
    fixture.worker.wait(GAP * 1_000);
    fixture.run(echo);
    assert_eq!(fixture.dead(), vec![], "as long as 12 waits");
    fixture.retry_arrives(1);
    fixture.run(echo);
    fixture.worker.wait(GAP * 1_000 + 1_000);
    fixture.run(echo);
    assert_eq!(fixture.dead(), [("version-gap".to_owned(), 3)]);
}

/// A refused record without an effect has influenced no decision of the guard.
#[test]
fn a_handled_record_is_not_handled_again_because_a_copy_is_refused() {
    let mut policy = contiguous(GAP);
    if let OrderMode::Contiguous(rules) = &mut policy.order.mode {
        rules.stale_output = Some(TopicName::new("orders.stale"));
    }
    let mut fixture = GuardFixture::new(policy.clone());
    super::skip::assert_applied(&mut fixture, 10);
    fetch_at_once(&mut fixture, [(0, 9), (1, 11)]);
    fixture.worker.answer(done());
    fixture.refuse(Target::StaleOutput);
    assert!(fixture.worker.deliveries.is_empty(), "11 does not go by 9");

    // The first version passes and fails. It starts the sequence, whether or not its retry can be
    // written.
    let mut fixture = GuardFixture::new(policy);
    fetch_at_once(&mut fixture, [(0, 1), (1, 0), (2, 3)]);
    fixture.worker.answer(fails(Class::Transient));
    for _ in 0..2 {
        fixture.refuse(Target::Tier(TierIndex(0)));
    }
    fixture.run(echo);
    assert_eq!((fixture.applied(), fixture.held()), (Some(0), vec![3]));
    assert!(fixture.dead().contains(&before_first(1)));
}

/// 1. The key has room for one held record, which is 13.
/// 2. Version 12 was handled once, after an 11 whose output was refused. It waits in a tier and
///    comes back.
#[test]
fn a_version_that_waits_for_room_does_not_keep_a_gap_open() {
    let mut policy = contiguous(GAP);
    policy.order.held.per_key = 1;
    let mut fixture = GuardFixture::new(policy);
    fixture.apply(10);
    fetch_at_once(&mut fixture, [(1, 11), (2, 12)]);
    fixture.worker.answer(done());
    fixture.worker.answer(fails(Class::Transient));
    fixture.refuse_the_output();
    fixture.run(echo);
    assert_eq!(
        (fixture.dead(), fixture.copies.len()),
        (vec![("too-large".to_owned(), 1)], 1)
    );
    arrive(&mut fixture, [13]);
    fixture.retry_arrives(2);
    fixture.run(echo);
    assert_eq!(
        (fixture.held(), fixture.copies.len()),
        (vec![13], 1),
        "there is no room for 12"
    );
    fixture.worker.wait(GAP * 1_000);
    fixture.run(echo);
    assert_eq!(fixture.dead().last(), Some(&("version-gap".to_owned(), 3)));
}

#[test]
fn versions_beyond_the_worker_limit_wait_in_the_first_tier() {
    let mut policy = contiguous(GAP);
    policy.order.held.per_worker = 2;
    assert_all_applied(without_room(policy));
}

#[test]
fn another_key_goes_on_while_one_waits_for_its_version() {
    let mut fixture = from_ten();
    arrive(&mut fixture, [12]);
    let offset = fixture.offsets[&Lane::Source].0;
    let other = Record {
        key: Some(Bytes::from_static(b"other")),
        ..versioned(offset, 7, Some("v"))
    };
    fixture.fetch(Lane::Source, other);
    fixture.run(echo);
    assert_eq!(fixture.effects(), [7]);
}

/// The key has room for one held record, and version 10 is applied.
pub(super) fn with_room_for_one() -> GuardFixture {
    let mut policy = contiguous(GAP);
    policy.order.held.per_key = 1;
    let mut fixture = GuardFixture::new(policy);
    fixture.apply(10);
    fixture
}

#[test]
fn a_gap_does_not_expire_while_the_next_version_waits_in_a_tier_for_room() {
    let mut fixture = with_room_for_one();
    arrive(&mut fixture, [13, 12, 11]);
    fixture.reassign();
    fixture.worker.wait(GAP * 2_000);
    fixture.run(echo);
    fixture.retry_arrives(2);
    fixture.run(echo);
    assert_eq!(
        (fixture.effects(), fixture.dead()),
        (vec![11, 12, 13], vec![])
    );
    assert!(fixture.keys().blockers.is_empty());
}

#[test]
fn a_very_old_version_can_wait_in_a_tier_for_room() {
    let mut fixture = with_room_for_one();
    fixture.worker.skew = 2 * 366 * 24 * 3_600_000;
    arrive(&mut fixture, [12, 13, 11]);
    fixture.retry_arrives(2);
    fixture.run(echo);
    assert_eq!(
        (fixture.effects(), fixture.dead()),
        (vec![11, 12, 13], vec![])
    );
}

#[test]
fn an_end_offset_expires_no_gap_that_became_due_after_it_was_requested() {
    let mut fixture = from_ten();
    arrive(&mut fixture, [12]);
    fixture.worker.wait(10_000);
    arrive(&mut fixture, [14]);
    fixture.worker.wait(GAP * 1_000 - 5_000);
    fixture.worker.wait(10_000);
    fixture.answer_ends();
    fixture.commit_all();
    assert_eq!(fixture.held(), [14]);
}

#[test]
fn a_shortened_gap_timeout_applies_to_records_already_held() {
    let mut fixture = from_ten();
    arrive(&mut fixture, [12]);
    fixture.policy = contiguous(5);
    fixture.reassign();
    fixture.worker.wait(6_000);
    fixture.run(echo);
    assert_eq!(fixture.dead(), [("version-gap".to_owned(), 1)]);
}

#[test]
fn deferred_versions_are_incompatible_with_parking() {
    let mut fixture = from_ten();
    arrive(&mut fixture, [12]);
    assert_eq!(fixture.keys().misfits(), 0);
    fixture.policy = parking();
    assert_eq!(fixture.keys().misfits(), 1);
}

#[test]
fn distant_versions_take_no_room_from_those_that_are_next() {
    let mut policy = contiguous(GAP);
    policy.order.held.per_key = 3;
    let mut fixture = GuardFixture::new(policy);
    fixture.apply(10);
    arrive(&mut fixture, [30, 31, 32, 14, 13, 12]);
    assert_eq!(
        (fixture.held(), fixture.copies.len()),
        (vec![12, 13, 30, 31, 32], 1)
    );
}
