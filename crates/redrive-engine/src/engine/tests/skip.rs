//! Versions that an operator skips count as applied, and the records held behind them are released.

use super::contiguous::before_first;
use super::guard_fixture::{GuardFixture, KEY, contiguous, echo, guarded, latest, word};
use super::*;
use redrive_core::operator::control::{Command, Request, RequestStatus};
use redrive_core::state::Blockers;
use redrive_core::state::guard::Version;

fn request(fixture: &GuardFixture, key: &str, to: i64) -> Record {
    let offset = fixture.offsets[&Lane::Control];
    let request = Request {
        id: format!("0-1-{}", offset.0).parse().unwrap(),
        by: "ada".to_owned(),
        at: Timestamp::from_millis(WALL),
        ticket: None,
        command: Command::SkipVersions {
            key: Bytes::copy_from_slice(key.as_bytes()),
            to: Version(to),
        },
    };
    Record {
        key: Some(request.key()),
        value: Some(request.value()),
        ..record(offset.0, "")
    }
}

fn ask(fixture: &mut GuardFixture, to: i64) {
    let request = request(fixture, KEY, to);
    fixture.fetch(Lane::Control, request);
}

/// The response in a transaction.
fn answer(transaction: &Transaction) -> (RequestStatus, String) {
    cases::answers(&transaction.writes)
        .into_iter()
        .next()
        .expect("an answer")
}

/// Commits until a request is answered. The gap clock may be saved first.
fn answered(fixture: &mut GuardFixture) -> (RequestStatus, String) {
    loop {
        let transaction = fixture.commit();
        if !cases::answers(&transaction.writes).is_empty() {
            return answer(&transaction);
        }
    }
}

pub(super) fn assert_applied(fixture: &mut GuardFixture, to: i64) -> String {
    ask(fixture, to);
    let (status, words) = answered(fixture);
    assert_eq!(status, RequestStatus::Obeyed, "{words}");
    words
}

fn refused(fixture: &mut GuardFixture, to: i64) -> String {
    ask(fixture, to);
    let (status, words) = answered(fixture);
    assert_eq!(status, RequestStatus::Refused, "{words}");
    words
}

fn arrive(fixture: &mut GuardFixture, versions: impl IntoIterator<Item = i64>) {
    for version in versions {
        fixture.arrives(version, Some(&format!("value-{version}")));
        fixture.run(echo);
    }
}

/// With version 10 applied and these held.
fn holding(versions: &[i64]) -> GuardFixture {
    let mut fixture = GuardFixture::new(contiguous(60));
    fixture.apply(10);
    arrive(&mut fixture, versions.iter().copied());
    assert_eq!(fixture.held(), versions);
    fixture
}

fn last(fixture: &GuardFixture) -> &'static str {
    word(fixture.fates.last().unwrap())
}

#[test]
fn the_successor_of_a_skipped_version_continues_and_the_skipped_one_is_stale() {
    for taken_over in [false, true] {
        let mut fixture = holding(&[12, 13]);
        let words = assert_applied(&mut fixture, 11);
        assert_eq!(words, "versions `11` to `11` are skipped, the next is `12`");
        if taken_over {
            fixture.reassign();
        }
        fixture.run(echo);
        assert_eq!((fixture.effects(), fixture.held()), (vec![12, 13], vec![]));
        arrive(&mut fixture, [11]);
        assert_eq!(last(&fixture), "STALE");
        arrive(&mut fixture, [13]);
        assert_eq!(last(&fixture), "DUPLICATE", "it was applied");
        arrive(&mut fixture, [14]);
        assert_eq!(fixture.effects(), [12, 13, 14]);
    }
}

#[test]
fn skips_cover_the_versions_from_the_first_on_and_no_earlier_one() {
    for taken_over in [false, true] {
        let mut fixture = holding(&[12]);
        for to in [11, 14] {
            assert_applied(&mut fixture, to);
            fixture.run(echo);
        }
        arrive(&mut fixture, [15]);
        if taken_over {
            fixture.reassign();
        }
        for (version, fate) in [(9, "BEFORE_FIRST"), (11, "STALE"), (14, "STALE")] {
            arrive(&mut fixture, [version]);
            assert_eq!(last(&fixture), fate, "{version}");
        }
        assert_eq!(fixture.dead(), [before_first(3)]);
    }
}

#[test]
fn an_empty_key_has_no_versions_to_skip() {
    let mut fixture = GuardFixture::new(contiguous(60));
    let request = request(&fixture, "", 5);
    fixture.fetch(Lane::Control, request);
    assert_eq!(answered(&mut fixture).0, RequestStatus::Refused);
}

#[test]
fn held_versions_that_are_skipped_end_without_effect() {
    let mut fixture = holding(&[12, 14, 16]);
    let words = assert_applied(&mut fixture, 14);
    assert_eq!(
        words,
        "versions `11` to `14` are skipped, the next is `15`; `2` that are held end without effect"
    );
    fixture.run(echo);
    assert_eq!((fixture.effects(), fixture.held()), (vec![], vec![16]));
    fixture.reassign();
    arrive(&mut fixture, [15]);
    assert_eq!((fixture.effects(), fixture.held()), (vec![15, 16], vec![]));
}

#[test]
fn a_skip_is_refused_if_it_would_move_a_key_back_or_the_guard_is_not_contiguous() {
    let mut fixture = holding(&[12]);
    assert_eq!(
        refused(&mut fixture, 9),
        "version `10` counts as applied: `9` is before that"
    );
    assert!(refused(&mut fixture, i64::MAX).contains("there is none"));
    assert_eq!((fixture.applied(), fixture.held()), (Some(10), vec![12]));
    // Nothing is skipped, but the sequence now starts after it.
    assert_eq!(assert_applied(&mut fixture, 10), "the next version is `11`");
    arrive(&mut fixture, [10]);
    assert_eq!(last(&fixture), "STALE");
    arrive(&mut fixture, [11]);
    assert_eq!(fixture.effects(), [11, 12]);

    let mut fixture = GuardFixture::new(guarded(latest()));
    fixture.apply(10);
    assert!(refused(&mut fixture, 11).contains("not `contiguous`"));
    assert_eq!(fixture.applied(), Some(10));
}

#[test]
fn an_unknown_key_starts_after_the_skipped_versions() {
    let mut fixture = GuardFixture::new(contiguous(60));
    assert_eq!(assert_applied(&mut fixture, 20), "the next version is `21`");
    fixture.reassign();
    arrive(&mut fixture, [20, 22, 21]);
    assert_eq!(fixture.effects(), [21, 22]);
}

#[test]
fn an_aborted_skip_releases_nothing_and_is_committed_again() {
    let mut fixture = holding(&[12]);
    ask(&mut fixture, 11);
    let aborted = fixture.worker.end(passing());
    assert!(fixture.worker.deliveries.is_empty() && fixture.applied() == Some(10));
    fixture.worker.wait(20);
    let committed = fixture.commit();
    assert_eq!(answer(&aborted), answer(&committed));
    fixture.run(echo);
    assert_eq!((fixture.effects(), fixture.held()), (vec![12], vec![]));
}

#[test]
fn an_uncommitted_skip_is_applied_by_the_next_owner() {
    let mut fixture = holding(&[12]);
    ask(&mut fixture, 11);
    fixture.worker.end(passing());
    fixture.reassign();
    fixture.run(echo);
    assert_eq!((fixture.effects(), fixture.held()), (vec![], vec![12]));
    assert_applied(&mut fixture, 11);
    fixture.run(echo);
    assert_eq!(fixture.effects(), [12]);
}

/// Its call has succeeded, but its output would move the key back.
#[test]
fn a_version_that_runs_while_it_is_skipped_has_no_effect() {
    for committed_first in [false, true] {
        let mut fixture = holding(&[13]);
        fixture.arrives(11, Some("eleven"));
        assert_eq!(fixture.worker.deliveries.len(), 1);
        ask(&mut fixture, 12);
        if committed_first {
            fixture.worker.wait(50);
            fixture.commit();
        }
        fixture.run(echo);
        assert_eq!(
            (fixture.effects(), fixture.held()),
            (vec![13], vec![]),
            "{committed_first}"
        );
        arrive(&mut fixture, [14]);
        assert_eq!(fixture.effects(), [13, 14]);
    }
}

#[test]
fn a_version_that_runs_while_those_before_it_are_skipped_has_its_effect() {
    let mut fixture = holding(&[12]);
    fixture.arrives(11, Some("eleven"));
    ask(&mut fixture, 10);
    fixture.run(echo);
    assert_eq!(fixture.effects(), [11, 12]);
}

#[test]
fn a_version_that_fails_while_it_is_skipped_is_stale_when_it_comes_back() {
    let mut fixture = holding(&[12]);
    fixture.arrives(11, Some("eleven"));
    ask(&mut fixture, 11);
    fixture.run(|delivery| match delivery.envelope.version {
        Some(Version(11)) => fails(Class::Transient),
        _ => echo(delivery),
    });
    assert_eq!(fixture.effects(), [12]);
    fixture.reassign();
    fixture.retry_arrives(2);
    fixture.run(echo);
    assert_eq!(last(&fixture), "STALE");
    assert!(fixture.keys().blockers.is_empty());
}

#[test]
fn skipping_a_dead_version_forgets_it() {
    let mut fixture = holding(&[12, 13]);
    fixture.arrives(11, Some("eleven"));
    fixture.run(|_| fails(Class::Permanent));
    let dead = |fixture: &GuardFixture| {
        let keys = fixture.keys();
        keys.blockers
            .get(KEY.as_bytes())
            .and_then(|Blockers { dead, .. }| dead)
    };
    assert!(dead(&fixture).is_some());
    assert_applied(&mut fixture, 11);
    assert_eq!(dead(&fixture), None);
    fixture.run(echo);
    assert_eq!((fixture.effects(), fixture.held()), (vec![12, 13], vec![]));
}

/// The skip was decided while 11 was about to be applied. It stands even though 11 is not.
#[test]
fn a_skip_stands_even_if_an_earlier_settled_record_cannot_be_written() {
    let mut fixture = holding(&[13]);
    fixture.arrives(11, Some("eleven"));
    fixture.worker.answer(echo_of(11));
    ask(&mut fixture, 12);
    while !fixture.worker.transactions[0]
        .writes
        .iter()
        .any(|write| write.target == Target::Output)
    {
        fixture.commit();
    }
    fixture.refuse_the_output();
    fixture.run(echo);
    assert_eq!(
        (fixture.effects(), fixture.held(), fixture.dead().len()),
        (vec![13], vec![], 1)
    );
    assert_eq!(fixture.applied(), Some(13));
    fixture.reassign();
    arrive(&mut fixture, [12, 14]);
    assert_eq!(fixture.effects(), [13, 14]);
}

fn unwritable(target: Target) -> TransactionResult {
    TransactionResult::Aborted(AbortCause::Unwritable {
        target,
        detail: "unknown topic".to_owned(),
    })
}

/// It would block every other request.
#[test]
fn a_skip_waits_for_no_record_that_blocks_its_task() {
    let mut fixture = holding(&[12]);
    fixture.arrives(11, Some("eleven"));
    fixture.worker.answer(fails(Class::Permanent));
    fixture.worker.end(unwritable(Target::DeadLetter));
    let words = refused(&mut fixture, 11);
    assert_eq!(
        words,
        "task `0` is blocked with a record of this key: repeat the request once it resumes"
    );
    let other = request(&fixture, "another key", 7);
    fixture.fetch(Lane::Control, other);
    assert_eq!(answered(&mut fixture).0, RequestStatus::Obeyed);

    fixture.worker.wait(1_000);
    fixture.run(echo);
    assert_eq!((fixture.dead().len(), fixture.held()), (1, vec![12]));
    assert_applied(&mut fixture, 11);
    fixture.run(echo);
    assert_eq!(fixture.effects(), [12]);
}

#[test]
fn a_skip_releases_nothing_until_its_response_can_be_written() {
    let mut fixture = holding(&[12]);
    ask(&mut fixture, 11);
    fixture.worker.end(unwritable(Target::Audit));
    fixture.arrives(13, Some("thirteen"));
    assert!(fixture.effects().is_empty() && fixture.applied() == Some(10));
    fixture.worker.wait(1_000);
    fixture.run(echo);
    assert_eq!((fixture.effects(), fixture.held()), (vec![12, 13], vec![]));
    assert!(
        fixture
            .worker
            .engine
            .assignment
            .committer
            .blocked()
            .is_empty()
    );
}

fn echo_of(version: i64) -> Outcome {
    let value = Some(Bytes::from(version.to_string()));
    Outcome::Done(vec![OutputRecord::new(OutputName::Main, None, value)])
}
