//! Tests of the problems that `versions verify` finds.

use bytes::Bytes;

use super::*;
use crate::keys::fixture::{Log, counting, latest, strict};
use redrive_core::config::policy::{First, OrderKey, OrderMode, OrderPolicy};
use redrive_core::record::position::{Offset, Partition};
use redrive_core::state::guard::{KeyHash, Version};
use redrive_core::state::repartition::{STAGE_KEY, Stage};
use redrive_core::state::{GuardKey, applied_key, clock_key, position_key};

fn scan(log: &Log, order: &OrderPolicy) -> StateVerifier {
    let mut verifier = StateVerifier::new(KeyHasher::new(7), order);
    log.read(|logged| verifier.take(logged));
    verifier
}

fn problems(log: &Log) -> Vec<StateProblem> {
    scan(log, &counting(First::Any)).problems()
}

fn at(partition: i32, offset: i64) -> EntryPosition {
    EntryPosition {
        partition: Partition(partition),
        offset: Offset(offset),
    }
}

fn hash(key: &str) -> KeyHash {
    KeyHasher::new(7).hash(key.as_bytes())
}

#[test]
fn a_consistent_topic_has_no_problems() {
    let log = Log::default()
        .applied(0, "a", 4, 1)
        .held(0, "a", 6, 1)
        .applied(1, "b", 9, 1)
        .blocked(1, "b", &[10], None)
        .clock(0, 60)
        .clock(1, 60)
        .raw(
            0,
            &b"\0\0\0\x01z\0\0\0\0"[..],
            Some(Bytes::from_static(b"of a later version")),
        );
    let verifier = scan(&log, &counting(First::Any));
    assert_eq!((verifier.problems(), verifier.keys()), (vec![], 2));
}

#[test]
fn a_key_on_two_partitions_is_found_with_the_newest_entry_of_each() {
    let log = Log::default()
        .applied(0, "a", 4, 1)
        .applied(2, "a", 3, 1)
        .applied(0, "a", 5, 1)
        .held(1, "a", 9, 1)
        .applied(1, "b", 1, 1);
    let places = vec![
        (at(0, 2), Some(Version(5))),
        (at(1, 3), None),
        (at(2, 1), Some(Version(3))),
    ];
    let apart = StateProblem::Apart {
        key: hash("a"),
        places,
    };
    let found = problems(&log);
    assert_eq!(found[0], apart);
    assert_eq!(
        found[1].word(),
        "held-and-uncounted",
        "the held record has no version sequence on its partition"
    );
    let by_partition = OrderPolicy {
        key: OrderKey::Partition,
        ..OrderMode::None.into()
    };
    assert_eq!(
        scan(&log, &by_partition).problems(),
        [StateProblem::Misfit {
            key: hash("a"),
            place: at(1, 3)
        }]
    );

    let mut names = KeyNames::of(KeyHasher::new(7), found.iter());
    assert!(!names.is_complete());
    log.read(|logged| names.take(logged));
    assert!(names.is_complete());
    assert_eq!(names.get(hash("a")), b"a");
}

#[test]
fn a_key_deleted_from_one_of_two_partitions_is_not_reported() {
    for gone in [0, 1] {
        let log = Log::default().applied(0, "a", 4, 1).applied(1, "a", 3, 1);
        let log = log.raw(gone, applied_key(b"a"), None);
        assert_eq!(scan(&log, &counting(First::Any)).keys(), 1);
        assert_eq!(problems(&log), []);
        assert_eq!(
            problems(&log.applied(gone, "a", 8, 1)).len(),
            1,
            "the key is on two partitions again"
        );
    }
}

#[test]
fn an_unreadable_entry_is_reported_unless_it_was_replaced() {
    let bad = || Some(Bytes::from_static(b"\xff"));
    let log = Log::default()
        .raw(0, applied_key(b"a"), bad())
        .raw(1, position_key("source"), bad())
        .raw(1, clock_key(), bad())
        .raw(1, &b"junk"[..], bad())
        .raw(1, &b"junk"[..], None);
    let kinds: Vec<_> = problems(&log).iter().map(StateProblem::word).collect();
    assert_eq!(kinds, ["unreadable", "unreadable", "unreadable", "foreign"]);
    let mended = log.applied(0, "a", 1, 1).clock(1, 1);
    assert_eq!(problems(&mended).len(), 2);
}

#[test]
fn a_held_record_that_is_stale_or_has_no_sequence_is_reported() {
    let log = Log::default()
        .applied(0, "a", 6, 1)
        .held(0, "a", 6, 1)
        .held(0, "a", 7, 1)
        .held(1, "b", 3, 1);
    let passed = StateProblem::Passed {
        key: hash("a"),
        place: at(0, 1),
        version: Version(6),
        applied: Version(6),
    };
    let uncounted = StateProblem::Uncounted {
        key: hash("b"),
        place: at(1, 3),
        version: Version(3),
    };
    assert_eq!(problems(&log), [passed.clone(), uncounted]);
    // The first version is configured, so it is known before any record arrives.
    assert_eq!(
        scan(&log, &counting(First::At(Version(1)))).problems(),
        [passed]
    );
    // Without the contiguous guard, positions are not versions.
    let found = scan(&log, &OrderMode::None.into()).problems();
    assert_eq!(
        found.iter().map(StateProblem::word).collect::<Vec<_>>(),
        ["held-by-another-order"; 3]
    );
    assert_eq!(problems(&log.released(0, "a", 6).released(1, "b", 3)), []);
}

/// Verifying 10,000,000 keys of any length must not need more memory than a worker.
#[test]
fn memory_per_key_is_constant() {
    assert!(size_of::<KeyHash>() + verifier::BYTES_OF_KEY <= 48);
}

#[test]
fn an_unfinished_repartitioning_is_reported() {
    let log = Log::default().raw(0, STAGE_KEY, Some(Stage::Closed.to_bytes().into()));
    assert_eq!(problems(&log), [StateProblem::Growing { place: at(0, 0) }]);
    assert_eq!(problems(&log.raw(0, STAGE_KEY, None)), []);
}

#[test]
fn misplaced_and_unreadable_attempts_are_found_until_they_are_deleted() {
    let kinds = |log: &Log| {
        Vec::from_iter(
            scan(log, &latest())
                .problems()
                .iter()
                .map(StateProblem::word),
        )
    };
    let [a, b] = [b"a", b"b"].map(|key| GuardKey::Attempts(key).to_bytes());
    let log = Log::default()
        .applied(0, "a", 4, 1)
        .attempted(1, "a", 5)
        .raw(1, b.clone(), Some(Bytes::from_static(b"\xff")));
    assert_eq!(kinds(&log), ["two-partitions", "unreadable"]);
    assert_eq!(problems(&log), [], "other guards ignore these entries");
    assert!(kinds(&log.raw(1, a, None).raw(1, b, None)).is_empty());
}

#[test]
fn a_stop_is_a_live_key_that_only_the_strict_guard_accepts() {
    let log = Log::default()
        .stopped(0, "a", "orders/0/1#1")
        .stopped(0, "released", "orders/0/2#1")
        .stopped(0, "released", "");
    let verifier = scan(&log, &strict());
    assert_eq!((verifier.problems(), verifier.keys()), (vec![], 1));
    let stopped = StateProblem::Stopped {
        key: hash("a"),
        place: at(0, 0),
    };
    assert_eq!(scan(&log, &latest()).problems(), [stopped]);
}
