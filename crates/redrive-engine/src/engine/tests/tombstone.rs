//! `tombstone-without-version = "next"`: which tombstones reach the handler.

use super::attempts::NONE;
use super::guard_fixture::{GuardFixture, KEY, guarded, latest, versioned};
use super::*;
use redrive_core::config::policy::{Latest, TombstoneVersion};
use redrive_core::operator::case::CaseFloor;

fn fixture() -> GuardFixture {
    GuardFixture::new(guarded(Latest {
        tombstone: TombstoneVersion::Next,
        ..latest()
    }))
}

impl GuardFixture {
    fn tombstone_arrives(&mut self) {
        let record = record(self.offsets[&Lane::Source].0, KEY);
        self.fetch(
            Lane::Source,
            Record {
                value: None,
                ..record
            },
        );
    }

    /// Returns the versions called.
    fn deletes(&mut self) -> Vec<i64> {
        self.tombstone_arrives();
        self.calls(done())
    }
}

/// Offsets 0 to 3 have the versions 1000 and 2000, a tombstone, and version 3000.
fn recreated() -> GuardFixture {
    let mut fixture = fixture();
    fixture.apply(1_000);
    fixture.apply(2_000);
    assert_eq!(fixture.deletes(), [2_001]);
    fixture.apply(3_000);
    fixture
}

#[test]
fn no_retry_follows_the_tombstone_of_its_key_whichever_release_wrote_it() {
    for is_from_0_2 in [false, true] {
        let mut fixture = fixture();
        fixture.sends(5, fails(Class::Transient));
        if is_from_0_2 {
            fixture.drop_attempts();
        }
        fixture.reassign();
        assert_eq!(fixture.deletes().len(), 1);
        fixture.retry_arrives(0);
        assert_eq!(fixture.calls(done()), NONE);
        assert_eq!(fixture.dead().len(), usize::from(is_from_0_2));
    }
}

#[test]
fn a_tombstone_keeps_its_version_after_a_crash_during_its_call() {
    let mut fixture = fixture();
    fixture.sends(1, fails(Class::Transient));
    fixture.tombstone_arrives();
    fixture.commit();
    fixture.reassign();
    assert_eq!(fixture.deletes(), [2]);
}

#[test]
fn a_tombstone_that_the_producer_repeats_is_a_dead_letter_and_a_later_one_deletes() {
    let mut fixture = recreated();
    fixture.sends(2_000, done());
    fixture.reassign();
    assert_eq!(fixture.deletes(), NONE);
    assert_eq!(fixture.dead(), [("no-version".to_owned(), 5)]);
    fixture.sends(3_000, done());
    fixture.reassign();
    assert_eq!(fixture.deletes(), [3_001]);
}

/// If compaction removed version 2000 before that commit, the next owner would call the tombstone.
#[test]
fn a_record_is_not_called_before_the_dead_letter_of_a_rejected_tombstone_is_committed() {
    let mut fixture = fixture();
    let tombstone = Record {
        value: None,
        ..record(2, KEY)
    };
    let records = vec![
        versioned(0, 2_000, Some("b")),
        versioned(1, 1_000, Some("a")),
        tombstone,
        versioned(3, 3_000, Some("c")),
    ];
    fixture.worker.fetch(Lane::Source, records);
    fixture.worker.answer(done());
    assert!(fixture.worker.deliveries.is_empty());
    fixture.commit();
    assert_eq!(fixture.dead(), [("no-version".to_owned(), 2)]);
    assert_eq!(fixture.calls(done()), [3_000]);
}

#[test]
fn after_a_rewind_only_a_forced_replay_of_the_tombstone_deletes_the_key() {
    let mut fixture = recreated();
    fixture.offsets.insert(Lane::Source, Offset(2));
    fixture.reassign();
    assert_eq!(fixture.deletes(), NONE);
    fixture.resends(&[]);
    assert_eq!(fixture.calls(done()), NONE);
    fixture.resends(&[("forced", "true")]);
    assert_eq!(fixture.calls(done()), [3_001]);
}

#[test]
fn the_offset_of_a_dead_letter_from_before_a_failover_does_not_recreate_a_key() {
    let later = CaseFloor::at(Timestamp::from_millis(WALL + 2_000));
    for (floor, called) in [(CaseFloor(0), vec![5]), (later, vec![])] {
        let mut fixture = fixture();
        fixture.apply(1);
        fixture.deletes();
        fixture.sends(5, fails(Class::Permanent));
        fixture.case_floor = Some(floor);
        fixture.reassign();
        fixture.resends(&[]);
        assert_eq!(fixture.calls(done()), called);
    }
}

#[test]
fn a_repeated_tombstone_of_a_deleted_key_takes_no_further_version() {
    let mut fixture = fixture();
    fixture.apply(1);
    fixture.deletes();
    fixture.sends(1, done());
    assert_eq!(fixture.deletes(), NONE);
    assert_eq!((fixture.applied(), fixture.dead()), (Some(2), vec![]));
}

#[test]
fn a_filtered_delete_event_shows_that_its_tombstone_is_a_repeat() {
    let mut fixture = recreated();
    fixture.worker.excluded.push(Offset(4));
    fixture.sends(2_500, done());
    assert_eq!(fixture.deletes(), NONE);
}

#[test]
fn a_tombstone_deletes_a_version_that_0_2_applied_after_a_stale_record() {
    let mut fixture = recreated();
    fixture.sends(2_000, done());
    fixture.apply(4_000);
    fixture.state.retain(|write| write.value.is_some());
    fixture.reassign();
    assert_eq!(fixture.deletes(), [4_001]);
}
