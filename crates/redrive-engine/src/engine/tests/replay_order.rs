//! The replay of a cancelled record, while earlier records of its key are deferred or not read again.

use super::guard_fixture::{
    GuardFixture, as_record, as_resend, contiguous, echo, guarded, latest, versioned,
};
use super::replay::copy_of;
use super::strict::strict;
use super::tenants::task;
use super::*;
use redrive_core::config::policy::{Latest, VersionSource};
use redrive_core::config::tenant::Tenant;
use redrive_core::record::headers::name;
use redrive_core::state::deferred::LoadFrom;

fn with_tenants(policy: Policy) -> GuardFixture {
    GuardFixture::new(Policy {
        tenants: Some(Arc::default()),
        ..policy
    })
}

/// A new owner finds offset 5 unfinished, and 6 to 9 finished.
fn reassign_with_hole(fixture: &mut GuardFixture) {
    fixture.offsets.insert(Lane::Source, Offset(5));
    fixture.finished = std::iter::once(Offset(6)..Offset(10)).collect();
    fixture.source_end = Offset(10);
    fixture.reassign();
}

/// Offsets are versions, and one call runs at a time.
fn with_dead_letter_at_7() -> GuardFixture {
    let mut fixture = with_tenants(Policy {
        concurrency: Some(1),
        ..guarded(Latest {
            version: VersionSource::Offset,
            ..latest()
        })
    });
    fixture.fetch(Lane::Source, versioned(7, 7, Some("later")));
    fixture.run(|_| fails(Class::Permanent));
    fixture
}

/// The resend of version 2 from offset 7, which needs no search of the source.
fn forced_resend() -> Record {
    let mut resend = as_resend(versioned(0, 2, Some("x")), "7");
    resend.headers.push(Header {
        name: name::FORCED,
        value: Some("true".into()),
    });
    resend
}

fn pause(fixture: &mut GuardFixture) {
    assert!(task(&mut fixture.worker).deferral.pause(Tenant::default()));
}

fn resume(fixture: &mut GuardFixture) {
    let deferral = &mut task(&mut fixture.worker).deferral;
    deferral.resume(&Tenant::default());
}

/// Responds to the next load of deferred records, if there is one. The source has only this record.
fn answer_load(fixture: &mut GuardFixture, in_source: &Record) -> Option<()> {
    let is_load = |output: &Output| matches!(output, Output::LoadDeferred(_));
    let index = fixture.worker.others.iter().position(is_load)?;
    let Output::LoadDeferred(mut load) = fixture.worker.others.remove(index) else {
        return None;
    };
    for Offset(offset) in std::mem::take(&mut load.offsets) {
        load.add(match load.from {
            LoadFrom::Source => in_source.clone(),
            LoadFrom::State => as_record(&fixture.state[usize::try_from(offset).unwrap()], offset),
        });
    }
    fixture.worker.handle(Input::DeferredLoaded(load));
    Some(())
}

/// Handles everything that is deferred.
fn run_deferred(fixture: &mut GuardFixture, in_source: &Record) {
    fixture.run(echo);
    while answer_load(fixture, in_source).is_some() {
        fixture.run(echo);
    }
}

#[test]
fn replays_and_a_deferred_record_start_their_sequence_in_source_order() {
    let earlier = ("3", 1);
    let later = ("7", 3);
    for (replays, effects) in [
        (vec![earlier], vec![1, 2]),
        (vec![later], vec![2, 3]),
        (vec![later, earlier], vec![1, 2, 3]),
    ] {
        let mut fixture = with_tenants(contiguous(60));
        let deferred = versioned(5, 2, Some("deferred"));
        pause(&mut fixture);
        fixture.fetch(Lane::Source, deferred.clone());
        fixture.run(echo);
        for (offset, (origin, version)) in (0..).zip(replays) {
            let resend = as_resend(versioned(offset, version, Some("resent")), origin);
            fixture.fetch(Lane::Replay, resend);
            fixture.run(echo);
        }
        resume(&mut fixture);
        run_deferred(&mut fixture, &deferred);
        assert_eq!(fixture.effects(), effects);
    }
}

#[test]
fn a_replay_follows_an_earlier_record_that_a_new_owner_has_not_read_again() {
    for policy in [strict(), contiguous(60)] {
        let mut fixture = with_tenants(policy);
        reassign_with_hole(&mut fixture);
        let unread = versioned(5, 1, Some("unread"));
        fixture.fetch(Lane::Replay, forced_resend());
        run_deferred(&mut fixture, &unread);
        fixture.fetch(Lane::Source, unread.clone());
        run_deferred(&mut fixture, &unread);
        assert_eq!(fixture.effects(), [1, 2]);
    }
}

#[test]
fn with_offsets_as_versions_a_replay_is_not_overwritten_by_a_record_that_is_read_again() {
    let mut fixture = with_dead_letter_at_7();
    reassign_with_hole(&mut fixture);
    let unread = versioned(5, 5, Some("unread"));
    fixture.fetch(Lane::Replay, copy_of(&fixture.letters[0], "r0", &[]));
    run_deferred(&mut fixture, &unread);
    fixture.fetch(Lane::Source, unread.clone());
    run_deferred(&mut fixture, &unread);
    assert_eq!(fixture.effects(), [5, 7]);
}

#[test]
fn a_replay_does_not_start_a_sequence_before_an_earlier_replay_that_is_stored() {
    let mut fixture = with_tenants(contiguous(60));
    reassign_with_hole(&mut fixture);
    let other = record(5, "other");
    fixture.fetch(Lane::Replay, as_resend(versioned(0, 1, Some("x")), "7"));
    fixture.run(echo);
    fixture.fetch(Lane::Source, other.clone());
    fixture.fetch(Lane::Replay, as_resend(versioned(1, 2, Some("y")), "8"));
    fixture.run(echo);
    run_deferred(&mut fixture, &other);
    assert_eq!(fixture.effects(), [1, 2]);
}

#[test]
fn with_offsets_as_versions_a_queued_replay_follows_a_record_that_is_deferred_meanwhile() {
    let due = (WALL + 5_000).to_string();
    for headers in [vec![], vec![("due", due.as_str())]] {
        let mut fixture = with_dead_letter_at_7();
        fixture.offsets.insert(Lane::Source, Offset(4));
        fixture.finished = std::iter::once(Offset(6)..Offset(10)).collect();
        fixture.reassign();
        let earlier = versioned(5, 5, Some("earlier"));
        fixture.fetch(Lane::Source, record(4, "other"));
        fixture.fetch(Lane::Source, earlier.clone());
        fixture.fetch(Lane::Replay, copy_of(&fixture.letters[0], "r0", &headers));
        pause(&mut fixture);
        fixture.run(|_| Outcome::Done(Vec::new()));
        assert!(fixture.copies.is_empty(), "a tier would let it pass");
        fixture.worker.wait(10_000);
        resume(&mut fixture);
        run_deferred(&mut fixture, &earlier);
        assert_eq!(fixture.effects(), [5, 7]);
    }
}

#[test]
fn a_hole_of_another_key_does_not_put_a_replay_behind_a_later_deferred_record() {
    let mut fixture = with_tenants(contiguous(60));
    let later = versioned(9, 2, Some("later"));
    pause(&mut fixture);
    fixture.fetch(Lane::Source, later.clone());
    resume(&mut fixture);
    fixture.run(echo);
    fixture.deferred = task(&mut fixture.worker).deferral.stored().clone();
    reassign_with_hole(&mut fixture);
    fixture.fetch(Lane::Replay, as_resend(versioned(0, 1, Some("x")), "7"));
    run_deferred(&mut fixture, &later);
    fixture.fetch(Lane::Source, record(5, "other"));
    fixture.worker.wait(10);
    run_deferred(&mut fixture, &later);
    assert_eq!(fixture.effects(), [1, 2]);
}

#[test]
fn a_full_deferred_list_does_not_pause_the_source_before_the_record_that_a_replay_waits_for() {
    // With a long stopped key, the task is at the limit of the memory for keys too.
    for stopped in [0, 2] {
        let mut fixture = with_tenants(Policy {
            memory_bytes: Some(1 << 16),
            ..strict()
        });
        for offset in 0..stopped {
            fixture.fetch(Lane::Source, record(offset, &"s".repeat(8_000)));
            fixture.run(|_| fails(Class::Permanent));
        }
        reassign_with_hole(&mut fixture);
        let unread = versioned(5, 1, Some("unread"));
        fixture.fetch(Lane::Replay, forced_resend());
        run_deferred(&mut fixture, &unread);
        // Another task fills the list.
        let memory = &mut fixture.worker.engine.shared.memory;
        memory.resize_deferred(0, 1 << 21);
        fixture.worker.wait(100);
        fixture.fetch(Lane::Source, unread.clone());
        run_deferred(&mut fixture, &unread);
        assert_eq!(fixture.effects(), [1, 2], "{stopped}");
    }
}

#[test]
fn a_stored_replay_that_is_deferred_again_after_a_call_is_not_taken_for_a_lost_retry() {
    let mut policy = strict();
    policy.in_place.executions = 2;
    let mut fixture = with_tenants(policy);
    reassign_with_hole(&mut fixture);
    let unread = versioned(5, 1, Some("unread"));
    fixture.fetch(Lane::Replay, forced_resend());
    fixture.fetch(Lane::Source, unread.clone());
    fixture.run(echo);
    while fixture.worker.deliveries.is_empty() {
        answer_load(&mut fixture, &unread).unwrap();
    }
    pause(&mut fixture);
    fixture.worker.answer(fails(Class::Transient));
    fixture.worker.wait(1_000);
    fixture.run(echo);
    assert_eq!(task(&mut fixture.worker).deferral.count_of_key(b"k"), 1);

    fixture.worker.wait(60_000);
    let is_orphan_check = |output: &Output| matches!(output, Output::FindEnd(_));
    assert!(!fixture.worker.others.iter().any(is_orphan_check));
    resume(&mut fixture);
    run_deferred(&mut fixture, &unread);
    assert_eq!((fixture.effects(), fixture.dead()), (vec![1, 2], vec![]));
}
