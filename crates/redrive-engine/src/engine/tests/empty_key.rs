//! An empty key is no key, and what 0.5.0 has stored under one still finishes.

use super::guard_fixture::{GuardFixture, KEY, contiguous, guarded, latest, parking, versioned};
use super::park::echo_offset;
use super::sources::copy;
use super::strict::strict;
use super::*;
use redrive_core::config::policy::{Latest, OrderKey, OrderMode, VersionSource};
use redrive_core::config::sources::{Sources, TopicList};
use redrive_core::record::decoded::{Decoded, Found};
use redrive_core::state::{
    GuardKey, Held, StateEntry, applied_key, blockers_key, held_key, stop_key,
};

fn by_offset() -> Policy {
    guarded(Latest {
        version: VersionSource::Offset,
        ..latest()
    })
}

/// The pipeline with one source, and with `sources`.
fn both(policy: Policy) -> [GuardFixture; 2] {
    let copied = Policy {
        sources: Some(Sources::new(TopicList::default(), "g").into()),
        ..policy.clone()
    };
    [policy, copied].map(GuardFixture::new)
}

/// Fetches the source record at an offset.
fn fetch(fixture: &mut GuardFixture, offset: i64, key: Option<&'static str>, version: i64) {
    let mut record = versioned(offset, version, Some("v"));
    record.key = key.map(Bytes::from);
    if fixture.policy.sources.is_some() {
        record = copy(&format!("a/0/{offset}"), record, None);
    }
    fixture.fetch(Lane::Source, record);
}

fn no_key(offsets: impl IntoIterator<Item = i64>) -> Vec<(String, i64)> {
    Vec::from_iter(offsets.into_iter().map(|at| ("no-key".to_owned(), at)))
}

/// Leaves the topics as 0.5.0 does after these versions with an empty key, and starts a new owner. That
/// release treats the key like any other, so this takes the writes for another key, and empties it.
fn upgrade_after(fixture: &mut GuardFixture, versions: &[i64], outcome: &Outcome) {
    for (offset, version) in (0..).zip(versions) {
        fetch(fixture, offset, Some(KEY), *version);
        fixture.run(|_| outcome.clone());
    }
    for write in &mut fixture.state {
        empty_key_in(write);
    }
    for retry in fixture.copies.values_mut() {
        retry.key = Some(Bytes::new());
    }
    fixture.letters.clear();
    fixture.reassign();
}

fn empty_key_in(write: &mut Write) {
    let stored = write.clone();
    let emptied = |key: &[u8]| key.strip_suffix(KEY.as_bytes()).unwrap().to_vec();
    let key = match StateEntry::read(stored.key.as_deref(), stored.value.as_deref()).unwrap() {
        StateEntry::Applied { key, .. } => applied_key(&emptied(key)),
        StateEntry::Attempts(key) => GuardKey::Attempts(&emptied(key)).to_bytes(),
        StateEntry::Blockers { key, .. } => blockers_key(&emptied(key)),
        StateEntry::Stop { key, .. } => stop_key(&emptied(key)),
        StateEntry::Held {
            key,
            position,
            held,
        } => {
            let record_key = Some(&b""[..]);
            write.value = held.map(|held| Held { record_key, ..held }.to_bytes());
            held_key(&emptied(key), position)
        }
        _ => return,
    };
    write.key = Some(key);
}

fn assert_nothing_waits(fixture: &mut GuardFixture) {
    // An orphan check would be due.
    fixture.worker.wait(120_000);
    fixture.run(echo_offset);
    let keys = fixture.keys();
    let stored = (keys.held.len(), keys.blockers.len(), keys.stops.len());
    assert_eq!((stored, fixture.copies.len()), ((0, 0, 0), 0));
    let checks_tiers = |output: &Output| matches!(output, Output::FindEnd(_));
    assert!(!fixture.worker.others.iter().any(checks_tiers));
}

#[test]
fn records_without_a_key_are_called_side_by_side_and_wait_for_no_retry() {
    for mode in [OrderMode::None, OrderMode::Key] {
        for key in [None, Some("")] {
            let mut policy = parking();
            policy.order.mode = mode.clone();
            for mut fixture in both(policy) {
                fetch(&mut fixture, 0, key, 1);
                fetch(&mut fixture, 1, key, 1);
                assert_eq!(fixture.worker.deliveries.len(), 2, "{mode:?} {key:?}");
                fixture.run(|_| fails(Class::Transient));
                fetch(&mut fixture, 2, key, 1);
                fixture.run(echo_offset);
                assert_eq!((fixture.effects(), fixture.copies.len()), (vec![2], 2));
            }
        }
    }
}

#[test]
fn an_empty_key_is_a_dead_letter_under_a_guard_and_under_strict_and_stops_nothing() {
    for policy in [by_offset(), guarded(latest()), contiguous(60), strict()] {
        for mut fixture in both(policy) {
            for offset in 0..2 {
                fetch(&mut fixture, offset, Some(""), 1);
                fixture.run(echo_offset);
            }
            assert_eq!(fixture.dead(), no_key(0..2));
            let detail = header(&fixture.letters[0].headers, "redrive-detail").unwrap();
            assert_eq!(detail, "ordering needs a key, but the key is empty");
        }
    }
}

#[test]
fn an_empty_order_key_in_the_value_is_no_key() {
    let mut policy = guarded(latest());
    policy.order.key = OrderKey::Value("/id".parse().unwrap());
    let mut fixture = GuardFixture::new(policy);
    let mut record = versioned(0, 1, Some("v"));
    record.decoded = Some(Box::new(Ok(Decoded {
        order_key: Some(Found::Text(Bytes::new())),
        ..Decoded::default()
    })));
    fixture.fetch(Lane::Source, record);
    fixture.run(echo_offset);
    let detail = header(&fixture.letters[0].headers, "redrive-detail").unwrap();
    assert_eq!(detail, "the order key `/id` in the value is empty");
}

#[test]
fn a_partition_orders_its_records_with_an_empty_key_across_owners() {
    let mut policy = parking();
    policy.order.key = OrderKey::Partition;
    for mut fixture in both(policy) {
        for offset in 0..2 {
            fetch(&mut fixture, offset, Some(""), 1);
            fixture.run(|_| fails(Class::Transient));
        }
        fixture.reassign();
        fixture.run(echo_offset);
        fixture.retry_arrives(0);
        fixture.run(echo_offset);
        assert_eq!(fixture.effects(), [0, 1]);
    }
}

#[test]
fn records_that_were_parked_under_an_empty_key_are_handled_and_block_nothing() {
    for mut fixture in both(parking()) {
        upgrade_after(&mut fixture, &[1, 2, 3], &fails(Class::Transient));
        assert_eq!((fixture.held().len(), fixture.keys().misfits()), (2, 0));
        fixture.run(echo_offset);
        for outcome in [fails(Class::Transient), done()] {
            fixture.retry_arrives(1);
            fixture.run(|_| outcome.clone());
        }
        for origin in [2, 0] {
            fixture.retry_arrives(origin);
            fixture.run(echo_offset);
        }
        assert_eq!((fixture.outputs.len(), fixture.dead()), (3, vec![]));
        assert_nothing_waits(&mut fixture);
    }
}

#[test]
fn under_strict_the_records_behind_a_retry_or_a_stop_of_an_empty_key_become_dead_letters() {
    for (class, dead) in [
        (Class::Transient, vec![1, 2, 0]),
        (Class::Permanent, vec![1, 2]),
    ] {
        for mut fixture in both(strict()) {
            upgrade_after(&mut fixture, &[1, 2, 3], &fails(class));
            assert_eq!((fixture.held().len(), fixture.keys().misfits()), (2, 0));
            fixture.run(echo_offset);
            if class == Class::Transient {
                fixture.retry_arrives(0);
            }
            assert_nothing_waits(&mut fixture);
            assert_eq!(fixture.dead(), no_key(dead.clone()));
        }
    }
}

#[test]
fn the_stop_of_an_empty_key_is_deleted_although_no_record_arrives() {
    for mut fixture in both(strict()) {
        upgrade_after(&mut fixture, &[1], &fails(Class::Permanent));
        assert_eq!(fixture.keys().stops.len(), 1);
        fixture.commit_all();
        assert_eq!(fixture.keys().stops.len(), 0);
    }
}

#[test]
fn a_retry_with_an_empty_key_is_not_stale_for_the_attempts_of_another() {
    for policy in [by_offset(), guarded(latest())] {
        for mut fixture in both(policy) {
            upgrade_after(&mut fixture, &[1, 2], &fails(Class::Transient));
            for origin in 0..2 {
                fixture.retry_arrives(origin);
                fixture.run(echo_offset);
            }
            assert_eq!(fixture.dead(), no_key(0..2));
        }
    }
}

#[test]
fn versions_that_were_held_under_an_empty_key_become_dead_letters_at_the_gap_timeout() {
    for mut fixture in both(contiguous(60)) {
        upgrade_after(&mut fixture, &[1, 3, 4], &done());
        assert_eq!((fixture.held(), fixture.keys().misfits()), (vec![3, 4], 0));
        assert_nothing_waits(&mut fixture);
        assert_eq!(fixture.dead(), no_key(1..3));
    }
}
