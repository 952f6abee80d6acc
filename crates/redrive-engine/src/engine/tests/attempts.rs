//! No retry or replay reaches the handler after a newer record of its key.

use super::guard_fixture::{
    GuardFixture, contiguous, echo, guarded, latest, parking, versioned, word,
};
use super::replay::copy_of;
use super::*;
use redrive_core::config::policy::UnknownOutcome;
use redrive_core::state::GuardKey;
use redrive_core::worker::event::Dropped;

impl GuardFixture {
    /// Answers every call with `outcome` until nothing is left to do. Returns the versions called.
    pub(super) fn calls(&mut self, outcome: Outcome) -> Vec<i64> {
        let mut versions = Vec::new();
        self.run(|delivery| {
            versions.extend(delivery.envelope.version.map(|version| version.0));
            outcome.clone()
        });
        versions
    }

    /// The next source record has this version. Returns the versions called.
    pub(super) fn sends(&mut self, version: i64, outcome: Outcome) -> Vec<i64> {
        self.arrives(version, Some(&format!("value-{version}")));
        self.calls(outcome)
    }

    /// The last dead letter is sent again, without a case.
    pub(super) fn resends(&mut self, more: &[(&str, &str)]) {
        let mut copy = copy_of(self.letters.last().unwrap(), "r", more);
        copy.headers
            .retain(|header| header.name.as_str() != "redrive-case");
        copy.offset = self.offsets[&Lane::Replay];
        self.fetch(Lane::Replay, copy);
    }

    /// Leaves the state topic as version 0.2.0 would have written it.
    pub(super) fn drop_attempts(&mut self) {
        self.state
            .retain(|write| GuardKey::read(write.key.as_ref().unwrap()).is_none());
    }
}

pub(super) const NONE: [i64; 0] = [];

fn fixture() -> GuardFixture {
    let mut policy = guarded(latest());
    policy.unknown = UnknownOutcome::Retry;
    GuardFixture::new(policy)
}

fn with_version_1_in_a_tier() -> GuardFixture {
    let mut fixture = fixture();
    fixture.sends(1, fails(Class::Transient));
    fixture
}

#[test]
fn a_retry_is_stale_after_a_newer_version_whose_response_was_lost() {
    for moves in [false, true] {
        let mut fixture = with_version_1_in_a_tier();
        fixture.sends(2, fails(Class::Unknown));
        if moves {
            fixture.reassign();
        }
        fixture.retry_arrives(0);
        assert_eq!(fixture.calls(done()), NONE);
        fixture.retry_arrives(1);
        assert_eq!(fixture.worker.deliveries.len(), 1, "without another commit");
        assert_eq!(fixture.calls(done()), [2]);
    }
}

#[test]
fn a_retry_is_stale_after_a_crash_during_the_call_for_a_newer_version() {
    let mut fixture = with_version_1_in_a_tier();
    fixture.arrives(2, Some("two"));
    assert!(fixture.worker.deliveries.is_empty());
    fixture.worker.end(passing());
    assert!(
        fixture.worker.deliveries.is_empty(),
        "the floor was aborted"
    );
    fixture.commit_all();
    assert_eq!(fixture.worker.deliveries.len(), 1);
    fixture.reassign();
    fixture.retry_arrives(0);
    assert_eq!(fixture.calls(done()), NONE);
    assert_eq!(fixture.sends(2, done()), [2]);
}

#[test]
fn one_failure_costs_a_hot_key_one_commit_and_leaves_no_entry() {
    let mut fixture = with_version_1_in_a_tier();
    let records = (1..5).map(|offset| versioned(offset, offset + 1, Some("v")));
    fixture.worker.fetch(Lane::Source, records.collect());
    assert_eq!(fixture.commit().records, 0);
    for _ in 1..5 {
        fixture.worker.answer(done());
    }
    assert_eq!(fixture.commit().records, 4);
    fixture.apply(6);
    assert_eq!(fixture.keys().latest, Some(Default::default()));
}

#[test]
fn a_version_that_the_handler_rejects_supersedes_nothing() {
    let mut fixture = with_version_1_in_a_tier();
    fixture.sends(9_000, fails(Class::Permanent));
    fixture.reassign();
    fixture.retry_arrives(0);
    assert_eq!(fixture.calls(done()), [1]);
    fixture.arrives(2, Some("two"));
    assert_eq!(fixture.worker.deliveries.len(), 1, "without another commit");
}

#[test]
fn a_rejected_repeat_supersedes_because_the_first_call_may_have_succeeded() {
    let mut fixture = fixture();
    fixture.source_end = Offset(2);
    fixture.reassign();
    fixture.sends(2, fails(Class::Permanent));
    assert_eq!(fixture.sends(1, done()), NONE);
}

#[test]
fn a_replay_is_stale_after_a_newer_attempt_unless_it_is_forced() {
    let mut fixture = fixture();
    fixture.sends(1, fails(Class::Permanent));
    fixture.sends(2, fails(Class::Unknown));
    fixture.resends(&[]);
    assert_eq!(fixture.calls(done()), NONE);
    fixture.resends(&[("forced", "true")]);
    assert_eq!(fixture.calls(done()), [1]);
}

#[test]
fn a_replay_that_the_last_owner_did_not_expect_waits_for_the_repeated_source_records() {
    let mut fixture = fixture();
    fixture.sends(1, fails(Class::Permanent));
    fixture.drop_attempts();
    fixture.source_end = Offset(2);
    fixture.reassign();
    fixture.resends(&[]);
    assert_eq!(fixture.calls(done()), NONE);
    assert_eq!(fixture.sends(2, done()), [2]);
    assert_eq!(word(fixture.fates.last().unwrap()), "STALE");
}

#[test]
fn with_park_a_call_waits_until_the_dead_letter_before_it_is_committed() {
    let mut fixture = GuardFixture::new(parking());
    fixture
        .worker
        .fetch(Lane::Source, vec![record(0, "k"), record(1, "k")]);
    fixture.worker.answer(fails(Class::Permanent));
    assert!(fixture.worker.deliveries.is_empty());
    fixture.commit();
    assert_eq!(fixture.worker.answer(done()).id.offset, Offset(1));
}

#[test]
fn with_contiguous_a_call_waits_until_the_retry_before_it_is_committed() {
    let mut fixture = GuardFixture::new(contiguous(60));
    fixture.sends(1, fails(Class::Transient));
    fixture.sends(2, done());
    fixture.retry_arrives(0);
    let outcome = echo(&fixture.worker.deliveries[0]);
    fixture.worker.answer(outcome);
    assert!(fixture.worker.deliveries.is_empty());
    fixture.run(echo);
    assert_eq!(fixture.effects(), [1, 2]);
}

#[test]
fn a_call_waits_for_the_commit_before_it_also_after_an_output_was_refused() {
    let mut fixture = GuardFixture::new(contiguous(60));
    fixture.apply(10);
    fixture.sends(12, done());
    fixture.arrives(11, Some("eleven"));
    for _ in 0..2 {
        let outcome = echo(&fixture.worker.deliveries[0]);
        fixture.worker.answer(outcome);
    }
    fixture.worker.wait(100);
    fixture.refuse_the_output();
    fixture.run(echo);
    fixture.sends(11, done());
    let slow = Record {
        key: Some("other".into()),
        ..versioned(4, 1, Some("slow"))
    };
    for record in [
        slow,
        versioned(5, 13, Some("v")),
        versioned(6, 13, Some("v")),
    ] {
        fixture.fetch(Lane::Source, record);
    }
    assert_eq!(fixture.worker.deliveries.remove(0).id.offset, Offset(4));
    fixture.worker.answer(fails(Class::Permanent));
    assert!(fixture.worker.deliveries.is_empty());
}

#[test]
fn a_forced_replay_repairs_a_key_after_a_version_that_was_far_too_high() {
    let mut fixture = GuardFixture::new(Policy {
        unknown: UnknownOutcome::DeadLetter,
        ..guarded(latest())
    });
    fixture.sends(9_000, fails(Class::Unknown));
    fixture.resends(&[("version", "9"), ("forced", "true")]);
    assert_eq!(fixture.calls(done()), [9]);
    fixture.reassign();
    assert_eq!(fixture.sends(10, done()), [10]);
}

#[test]
fn a_dead_letter_that_is_imported_during_the_call_for_a_newer_version_is_stale() {
    let mut fixture = fixture();
    fixture.sends(1, fails(Class::Permanent));
    fixture.drop_attempts();
    fixture.reassign();
    fixture.arrives(2, Some("two"));
    fixture.resends(&[("errand", "import")]);
    fixture.commit_all();
    assert_eq!(fixture.letters.len(), 2);
    fixture.reassign();
    fixture.resends(&[]);
    assert_eq!(fixture.calls(done()), NONE);
}

/// A transaction takes all attempted versions, even if it has no room for all records.
#[test]
fn a_source_record_is_stale_after_a_crash_if_only_the_next_attempt_was_committed() {
    let mut fixture = fixture();
    *fixture.worker.engine.assignment.committer.max_bytes_mut() = 1;
    let other = |offset, key: &'static str| Record {
        key: Some(key.into()),
        ..versioned(offset, 1, Some("other"))
    };
    let one = versioned(2, 1, Some("one"));
    let two = versioned(3, 2, Some("two"));
    let records = vec![other(0, "a"), other(1, "b"), one.clone(), two.clone()];
    fixture.worker.fetch(Lane::Source, records);
    for outcome in [done(), done(), fails(Class::Transient)] {
        fixture.worker.answer(outcome);
    }
    while fixture.worker.deliveries.is_empty() {
        fixture.commit();
    }
    let committed = fixture.offsets[&Lane::Source];
    assert!(committed <= one.offset, "{committed}");

    fixture.reassign();
    let mut records = vec![other(1, "b"), one, two];
    records.retain(|record| record.offset >= committed);
    fixture.worker.fetch(Lane::Source, records);
    fixture.run(echo);
    assert!(fixture.fates.contains(&Fate::Drop(Dropped::Stale)));
    assert_eq!(fixture.applied(), Some(2));
}
