//! `guard = "latest"`: how a version is compared with the applied one, and that nothing is applied
//! before its commit.

use super::guard_fixture::{
    GuardFixture, KEY, Owners, cases, copy_in, guarded, latest, play, versioned, word,
};
use super::*;
use redrive_core::config::policy::{Equal, Latest, TombstoneVersion, VersionSource};
use redrive_core::record::HeaderName;
use redrive_core::record::position::TopicName;
use redrive_core::state::guard::{Entry, Version, fingerprint};
use redrive_core::worker::event::Dropped;
use redrive_core::worker::fate::Fate;
use redrive_core::worker::read::RestoredTask;

#[test]
fn the_latest_guard_matches_every_test_vector_and_state_regresses_without_it() {
    let mut played = 0;
    for case in &cases() {
        if matches!(case["mode"].as_str(), Some("latest" | "none")) {
            for lives in [Owners::One, Owners::OneEach] {
                play(case, lives);
            }
            played += 1;
        }
    }
    assert_eq!(played, 6);
}

#[test]
fn a_version_that_failed_was_aborted_or_lost_its_task_is_applied_when_it_arrives_again() {
    let mut fixture = GuardFixture::new(guarded(latest()));
    fixture.apply(9);
    fixture.fetch(Lane::Source, versioned(1, 10, Some("ten")));
    fixture.worker.answer(done());
    fixture.worker.end(passing());
    // The task is lost with its transaction, and is assigned again.
    fixture.reassign();
    fixture.fetch(Lane::Source, versioned(1, 10, Some("ten")));
    fixture.worker.answer(fails(Class::Transient));
    let copy = copy_in(&fixture.commit(), 0);
    fixture.worker.wait(10_000);
    fixture.fetch(Lane::Tier(TierIndex(0)), copy);
    fixture.worker.answer(done());
    fixture.worker.end(passing());
    fixture.worker.wait(1_000);
    fixture.commit();
    assert_eq!(
        fixture.fates.iter().map(word).collect::<Vec<_>>(),
        ["RETRY", "APPLIED"]
    );
    assert_eq!(fixture.applied(), Some(10));
}

#[test]
fn a_version_is_checked_against_settled_records_and_committed_with_them() {
    let mut fixture = GuardFixture::new(guarded(latest()));
    let records = vec![
        versioned(0, 11, Some("a")),
        versioned(1, 10, Some("b")),
        versioned(2, 12, Some("c")),
    ];
    fixture.worker.fetch(Lane::Source, records);
    fixture.worker.answer(done());
    fixture.worker.answer(done());
    let transaction = fixture.commit();
    let state = transaction
        .writes
        .iter()
        .filter(|write| write.target == Target::State)
        .count();
    assert_eq!(
        (transaction.records, state),
        (3, 1),
        "only the newest of a key is noted"
    );
    fixture.fates.sort();
    assert_eq!(
        fixture.fates.iter().map(word).collect::<Vec<_>>(),
        ["APPLIED", "APPLIED", "STALE"]
    );
    assert_eq!(fixture.applied(), Some(12));
}

/// 1. The source has a record of another key in flight, followed by version 11.
/// 2. Version 11 is settled, and cannot be committed before that record.
/// 3. Version 12 arrives from a tier, where version 0.2.0 has left it, and is settled.
#[test]
fn a_newer_version_of_another_lane_is_not_committed_before_the_older_one() {
    let mut fixture = GuardFixture::new(in_partition_order(guarded(latest())));
    fixture.fetch(Lane::Source, versioned(0, 12, Some("twelve")));
    fixture.worker.answer(fails(Class::Transient));
    let twelve = copy_in(&fixture.commit(), 0);
    fixture.drop_attempts();
    fixture.reassign();
    fixture.worker.wait(10_000);
    let ahead = Record {
        key: Some(Bytes::from_static(b"other")),
        ..versioned(1, 1, Some("x"))
    };
    fixture
        .worker
        .fetch(Lane::Source, vec![ahead, versioned(2, 11, Some("eleven"))]);
    let runs = fixture.worker.deliveries.remove(0);
    fixture.worker.answer(done());
    fixture.fetch(Lane::Tier(TierIndex(0)), twelve);
    fixture.commit_floor();
    fixture.worker.answer(done());
    fixture.worker.wait(1_000);
    assert!(
        fixture.worker.transactions.is_empty(),
        "it would end with version 11"
    );

    fixture
        .worker
        .handle(Input::Handled(vec![(runs.id, done())]));
    let transaction = fixture.commit();
    assert_eq!(transaction.records, 3);
    assert_eq!(fixture.applied(), Some(12));
}

#[test]
fn an_older_version_stays_stale_when_the_output_of_the_newer_one_is_refused() {
    let mut fixture = GuardFixture::new(guarded(latest()));
    let records = vec![versioned(0, 11, Some("a")), versioned(1, 10, Some("b"))];
    fixture.worker.fetch(Lane::Source, records);
    fixture.worker.answer(done());
    fixture.refuse_the_output();
    assert!(
        fixture.calls(done()).is_empty(),
        "the handler has version 11"
    );
    assert_eq!(fixture.dead(), [("too-large".to_owned(), 0)]);
    assert!(fixture.fates.contains(&Fate::Drop(Dropped::Stale)));
}

#[test]
fn another_value_of_a_version_whose_output_is_refused_is_applied_after_all() {
    let mut fixture = GuardFixture::new(guarded(latest()));
    let records = vec![versioned(0, 5, Some("a")), versioned(1, 5, Some("b"))];
    fixture.worker.fetch(Lane::Source, records);
    fixture.worker.answer(done());
    fixture.refuse_the_output();
    let again = fixture.worker.answer(done());
    assert_eq!(
        (again.id.offset, again.envelope.life.history.is_empty()),
        (Offset(1), true)
    );
    fixture.commit_all();
    assert_eq!(fixture.applied(), Some(5));
}

/// Version 12 from the tier is settled and depends on 11 from the source, which is behind one
/// record in flight and one queued record.
fn crossing() -> (GuardFixture, Delivery) {
    let mut fixture = GuardFixture::new(in_partition_order(guarded(latest())));
    fixture.fetch(Lane::Source, versioned(0, 12, Some("twelve")));
    fixture.worker.answer(fails(Class::Transient));
    let twelve = copy_in(&fixture.commit(), 0);
    fixture.drop_attempts();
    fixture.reassign();
    fixture.worker.wait(10_000);
    let other = |offset| Record {
        key: Some(Bytes::from_static(b"other")),
        ..versioned(offset, offset, Some("x"))
    };
    fixture.worker.fetch(
        Lane::Source,
        vec![other(1), other(2), versioned(3, 11, Some("eleven"))],
    );
    let runs = fixture.worker.deliveries.remove(0);
    fixture.worker.answer(done());
    fixture.fetch(Lane::Tier(TierIndex(0)), twelve);
    fixture.commit_floor();
    fixture.worker.answer(done());
    (fixture, runs)
}

#[test]
fn draining_does_not_wait_for_records_that_depend_on_one_it_will_not_start() {
    let (mut fixture, runs) = crossing();
    fixture.worker.handle(Input::Shutdown(Vec::new()));
    // Too late for another call.
    fixture.worker.wait(17_500);
    fixture
        .worker
        .handle(Input::Handled(vec![(runs.id, done())]));
    while !fixture.worker.transactions.is_empty() {
        fixture.worker.end(TransactionResult::Committed);
    }
    assert_eq!(
        fixture.worker.others.last(),
        Some(&Output::Stop(StopReason::Drained))
    );
}

#[test]
fn a_record_that_depends_on_an_absent_lane_waits_until_the_topic_is_back() {
    let tier = Lane::Tier(TierIndex(0));
    let mut fixture = GuardFixture::new(guarded(latest()));
    fixture.fetch(Lane::Source, versioned(0, 11, Some("eleven")));
    fixture.worker.answer(fails(Class::Transient));
    let eleven = copy_in(&fixture.commit(), 0);
    fixture.worker.wait(10_000);
    fixture.fetch(tier, eleven);
    fixture.worker.handle(Input::TopicDeleted { lane: tier });
    fixture.worker.answer(done());
    fixture.fetch(Lane::Source, versioned(1, 12, Some("twelve")));
    fixture.commit_floor();
    fixture.worker.answer(done());
    fixture.worker.wait(1_000);
    assert!(
        fixture.worker.transactions.is_empty(),
        "11 would come after it"
    );
    fixture.worker.handle(Input::TopicAvailable { lane: tier });
    fixture.worker.wait(1_000);
    assert_eq!(fixture.commit().records, 2);
    assert_eq!(fixture.applied(), Some(12));
}

#[test]
fn a_task_restored_without_its_versions_does_not_start() {
    let policy = guarded(latest());
    let mut worker = Worker::new(policy.clone());
    worker.handle(Input::Assigned(vec![P]));
    let lanes = policy
        .topic_lanes()
        .map(|_| LaneStart::Committed(Offset(0)))
        .collect();
    let found = Restored {
        mark: None,
        initial_partitions: InitialPartitionCount(1),
        lanes,
        topics: Vec::new(),
        keys: None,
        ..Restored::default()
    };
    let epoch = worker.epoch();
    worker.handle(Input::Restored(RestoredTask {
        partition: P,
        epoch,
        found: Box::new(found),
    }));
    assert!(
        !worker
            .others
            .iter()
            .any(|action| matches!(action, Output::Open { .. }))
    );
    assert_eq!(worker.breaches().len(), 1);
}

#[test]
fn a_different_value_for_the_applied_version_is_treated_as_configured() {
    for (equal, expected) in [(Equal::Apply, "APPLIED"), (Equal::Drop, "DUPLICATE")] {
        let mut fixture = GuardFixture::new(guarded(Latest { equal, ..latest() }));
        fixture.apply(10);
        fixture.fetch(Lane::Source, versioned(1, 10, Some("other")));
        if equal == Equal::Apply {
            fixture.worker.answer(done());
        }
        fixture.commit();
        assert_eq!(
            fixture.fates.iter().map(word).collect::<Vec<_>>(),
            [expected]
        );
    }
}

#[test]
fn a_stale_record_goes_to_the_configured_topic() {
    let stale_output = Some(TopicName::new("orders.stale"));
    let mut fixture = GuardFixture::new(guarded(Latest {
        stale_output,
        ..latest()
    }));
    fixture.apply(10);
    fixture.fetch(Lane::Source, versioned(1, 9, Some("late")));
    let transaction = fixture.commit();
    let copy = transaction
        .writes
        .iter()
        .find(|write| write.target == Target::StaleOutput)
        .unwrap();
    assert_eq!(copy.value.as_deref(), Some(&b"late"[..]));
    assert_eq!(
        header(&copy.headers, "redrive-version").as_deref(),
        Some("9")
    );
    assert_eq!(
        header(&copy.headers, "redrive-event-id").as_deref(),
        Some("orders/0/1-5e1f33dbf887672c")
    );
}

#[test]
fn a_record_without_key_or_version_is_dead_lettered_without_a_call() {
    let no_key = Record {
        key: None,
        ..versioned(0, 1, Some("v"))
    };
    let words = versioned(0, "newest", Some("v"));
    let tombstone = Record {
        value: None,
        ..record(0, KEY)
    };
    let no_header = "the record has no header `rev`; `order.version` expects a 64-bit \
                     integer or a timestamp with a time zone there";
    let not_one = "header `rev` is `newest`, not a 64-bit integer or a timestamp with a time zone";
    for (given, reason, detail) in [
        (
            no_key,
            "no-key",
            "ordering needs a record key, but the key is null",
        ),
        (record(0, KEY), "no-version", no_header),
        (words, "no-version", not_one),
        (tombstone, "no-version", no_header),
    ] {
        let mut fixture = GuardFixture::new(guarded(latest()));
        fixture.fetch(Lane::Source, given);
        let transaction = fixture.commit();
        let letter = transaction
            .writes
            .iter()
            .find(|write| write.target == Target::DeadLetter)
            .unwrap();
        assert_eq!(
            header(&letter.headers, "redrive-reason").as_deref(),
            Some(reason)
        );
        assert_eq!(
            header(&letter.headers, "redrive-class").as_deref(),
            Some("permanent")
        );
        assert_eq!(
            header(&letter.headers, "redrive-detail").as_deref(),
            Some(detail)
        );
    }
}

#[test]
fn a_tombstone_may_count_as_the_next_version_which_it_keeps() {
    let rules = Latest {
        tombstone: TombstoneVersion::Next,
        ..latest()
    };
    let mut fixture = GuardFixture::new(guarded(rules));
    fixture.apply(10);
    fixture.fetch(
        Lane::Source,
        Record {
            value: None,
            ..record(1, KEY)
        },
    );
    fixture.worker.answer(fails(Class::Transient));
    let copy = copy_in(&fixture.commit(), 0);
    assert_eq!(
        header(&copy.headers.clone().into(), "redrive-version").as_deref(),
        Some("11")
    );
    fixture.fetch(Lane::Source, versioned(2, 12, Some("v")));
    fixture.commit_floor();
    fixture.worker.answer(done());
    fixture.commit();
    fixture.worker.wait(10_000);
    fixture.fetch(Lane::Tier(TierIndex(0)), copy);
    fixture.commit();
    assert_eq!(
        fixture.fates.iter().map(word).collect::<Vec<_>>(),
        ["RETRY", "APPLIED", "STALE"]
    );

    fixture.apply(i64::MAX);
    fixture.fetch(
        Lane::Source,
        Record {
            value: None,
            ..record(4, KEY)
        },
    );
    let transaction = fixture.commit();
    let letter = transaction
        .writes
        .iter()
        .find(|write| write.target == Target::DeadLetter)
        .unwrap();
    assert_eq!(
        header(&letter.headers, "redrive-reason").as_deref(),
        Some("no-version")
    );
}

#[test]
fn the_fingerprint_of_a_value_is_kept_with_its_version() {
    let mut fixture = GuardFixture::new(guarded(latest()));
    fixture.fetch(Lane::Source, versioned(0, 5, Some("five")));
    fixture.worker.answer(done());
    fixture.commit();
    let versions = fixture.versions();
    let entry = versions.get(versions.hash(KEY.as_bytes()));
    assert_eq!(
        entry,
        Some(Entry::new(Version(5), fingerprint(Some(b"five"))))
    );
}

#[test]
fn a_null_header_falls_through_to_the_next_location_and_an_invalid_one_does_not() {
    for (value, applied) in [(None, Some(7)), (Some("soon".into()), None)] {
        let name = HeaderName::from_static("first");
        let mut rules = latest();
        let first = [redrive_core::config::policy::Source::Header(name.clone())];
        rules.version = VersionSource::Fields([&first, rules.version.fields()].concat());
        let mut fixture = GuardFixture::new(guarded(rules));
        let mut record = versioned(0, 7, Some("v"));
        record.headers.push(Header { name, value });
        fixture.fetch(Lane::Source, record);
        fixture.run(|_| done());
        assert_eq!(fixture.applied(), applied);
    }
}
