//! `version-precision = "microseconds"`, also over what was stored in milliseconds.

use super::guard_fixture::{GuardFixture, guarded, latest, latest_parked, versioned, word};
use super::*;
use redrive_core::state::guard::Precision;

const NOON: i64 = 1_709_208_000_000_000;

impl GuardFixture {
    fn restart_in(&mut self, precision: Precision) {
        self.policy.version_precision = precision;
        self.reassign();
        self.fates.clear();
    }

    /// Processes a record whose version is so many microseconds after [`NOON`].
    fn changed_at(&mut self, micros: u32, outcome: &Outcome) {
        let time = format!("2024-02-29T12:00:00.{micros:06}Z");
        self.fetch(
            Lane::Source,
            versioned(self.offsets[&Lane::Source].0, &time, Some(&time)),
        );
        self.run(|_| outcome.clone());
    }

    fn fate_words(&self) -> Vec<&str> {
        self.fates.iter().map(word).collect()
    }
}

#[test]
fn versions_300_microseconds_apart_conflict_only_in_milliseconds() {
    for (precision, applied, conflicts) in [
        (Precision::Milliseconds, NOON / 1_000, 2),
        (Precision::Microseconds, NOON + 400, 0),
    ] {
        let mut fixture = GuardFixture::new(guarded(latest()));
        fixture.restart_in(precision);
        for micros in [100, 400, 200] {
            fixture.changed_at(micros, &done());
        }
        assert_eq!(
            (fixture.applied(), fixture.dead().len()),
            (Some(applied), conflicts)
        );
    }
}

#[test]
fn a_whole_second_among_fractional_seconds_is_not_dropped_as_stale() {
    let mut fixture = GuardFixture::new(guarded(latest()));
    for (offset, version) in (0..).zip(["1709208000.25", "1709208001", "1709208002.0"]) {
        let mut record = versioned(offset, version, Some(version));
        record.timestamp = Timestamp::from_millis(NOON / 1_000);
        fixture.fetch(Lane::Source, record);
        fixture.run(|_| done());
    }
    assert_eq!(
        (fixture.applied(), fixture.dead().len()),
        (Some(NOON / 1_000 + 2_000), 1)
    );
}

#[test]
fn a_version_without_a_zone_is_a_dead_letter_that_says_so() {
    let mut fixture = GuardFixture::new(guarded(latest()));
    fixture.fetch(Lane::Source, versioned(0, "2024-02-29 12:00:00", Some("v")));
    fixture.run(|_| done());
    let detail = header(&fixture.letters[0].headers, "redrive-detail").unwrap();
    assert!(detail.contains("it has no time zone"), "{detail}");
}

#[test]
fn a_version_applied_in_milliseconds_still_rejects_older_and_repeated_records() {
    let mut fixture = GuardFixture::new(guarded(latest()));
    fixture.changed_at(5_500, &done());
    fixture.restart_in(Precision::Microseconds);
    for micros in [4_900, 5_500, 5_200, 6_000, 6_300] {
        fixture.changed_at(micros, &done());
    }
    let words = fixture.fate_words();
    assert_eq!(
        [&words[..2], &words[3..]],
        [["STALE", "DUPLICATE"], ["APPLIED"; 2]]
    );
    assert_eq!(fixture.dead(), [("version-conflict".to_owned(), 3)]);
}

#[test]
fn a_retry_stored_in_milliseconds_keeps_its_place() {
    for (micros, expected) in [(4_900, ["STALE", "APPLIED"]), (6_100, ["APPLIED", "STALE"])] {
        let mut fixture = GuardFixture::new(guarded(latest()));
        fixture.changed_at(5_500, &fails(Class::Transient));
        fixture.restart_in(Precision::Microseconds);
        fixture.changed_at(micros, &done());
        fixture.retry_arrives(0);
        fixture.run(|_| done());
        assert_eq!(fixture.fate_words(), expected);
    }
}

#[test]
fn records_held_in_either_precision_are_applied_in_order() {
    let mut fixture = GuardFixture::new(guarded(latest_parked()));
    fixture.changed_at(1_500, &fails(Class::Transient));
    fixture.changed_at(3_500, &done());
    fixture.restart_in(Precision::Microseconds);
    for micros in [2_500, 4_100, 4_400] {
        fixture.changed_at(micros, &done());
    }
    fixture.retry_arrives(0);
    let mut called = Vec::new();
    fixture.run(|delivery| {
        called.push(delivery.envelope.origin.offset.0);
        done()
    });
    assert_eq!(called, [0, 1, 3, 4]);
}

#[test]
fn unix_milliseconds_are_compared_with_an_applied_version_in_microseconds() {
    let mut fixture = GuardFixture::new(guarded(latest()));
    fixture.restart_in(Precision::Microseconds);
    fixture.changed_at(5_500, &done());
    for millis in [4, 6] {
        fixture.arrives(NOON / 1_000 + millis, Some("v"));
        fixture.run(|_| done());
    }
    assert_eq!(fixture.fate_words(), ["APPLIED", "STALE", "APPLIED"]);
}

#[test]
fn a_retry_stored_in_microseconds_does_not_make_new_records_stale_in_a_recreated_state() {
    let mut fixture = GuardFixture::new(guarded(latest()));
    fixture.restart_in(Precision::Microseconds);
    fixture.changed_at(5_500, &fails(Class::Transient));
    fixture.state.clear();
    fixture.restart_in(Precision::Milliseconds);
    fixture.retry_arrives(0);
    fixture.run(|_| done());
    fixture.changed_at(7_000, &done());
    assert_eq!(fixture.fate_words(), ["APPLIED"; 2]);
}
