//! An operator gives up the backlog of a key: its records become dead letters, without calls.

use super::cases::{change, close, request};
use super::guard_fixture::{GuardFixture, as_record, as_resend, contiguous, parking};
use super::park::{arrive, echo_offset, parked};
use super::strict::{stopped, stops, strict};
use super::tenants::task;
use super::*;
use redrive_core::operator::control::Command;
use redrive_core::record::HeaderName;
use redrive_core::worker::read::FoundRecord;

fn close_with_backlog(fixture: &mut GuardFixture) {
    let command = change(1, close()).with_backlog("k".into());
    fixture.fetch(Lane::Control, request(0, "ada", command));
}

/// Commits the request for the retry at offset 0. Returns the copy that it writes to the replay lane.
fn cancel_with_backlog(fixture: &mut GuardFixture) -> Record {
    let cancel = Command::Cancel {
        lane: fixture.policy.name_of(Lane::Tier(TierIndex(0))),
        offset: Offset(0),
    };
    fixture.fetch(
        Lane::Control,
        request(0, "ada", cancel.with_backlog("k".into())),
    );
    let lookup = fixture
        .worker
        .others
        .iter()
        .find_map(|output| match output {
            Output::ReadRecord(at) => Some(*at),
            _ => None,
        });
    fixture.worker.handle(Input::RecordRead(FoundRecord {
        at: lookup.unwrap(),
        record: fixture.copies.remove("0").map(Box::new),
    }));
    fixture.worker.wait(100);
    let writes = fixture.commit().writes;
    let copy = writes.iter().find(|write| write.target == Target::Replay);
    as_record(copy.unwrap(), 0)
}

/// The source offsets of the records that were given up, in the order of their dead letters.
fn given_up(fixture: &GuardFixture) -> Vec<i64> {
    let dead = fixture.dead().into_iter();
    let dead = dead.filter(|(reason, _)| reason == "predecessor-dead");
    dead.map(|(_, offset)| offset).collect()
}

/// Runs until nothing is left, and loads the deferred records, which all have the key `k`.
fn run_with_loads(fixture: &mut GuardFixture) {
    loop {
        fixture.run(echo_offset);
        let others = &mut fixture.worker.others;
        let is_load = |output: &Output| matches!(output, Output::LoadDeferred(_));
        let load = others.iter().position(is_load).map(|at| others.remove(at));
        let Some(Output::LoadDeferred(mut load)) = load else {
            return;
        };
        for offset in std::mem::take(&mut load.offsets) {
            load.add(record(offset.0, "k"));
        }
        fixture.worker.handle(Input::DeferredLoaded(load));
    }
}

fn has_no_marks(fixture: &GuardFixture) -> bool {
    fixture.keys().blockers.is_empty() && fixture.held().is_empty() && stops(fixture).is_empty()
}

#[test]
fn a_close_gives_up_the_held_records_in_order_and_later_arrivals_are_handled() {
    let mut fixture = stopped(strict());
    close_with_backlog(&mut fixture);
    arrive(&mut fixture, 2, echo_offset);
    assert_eq!(
        (given_up(&fixture), fixture.effects()),
        (vec![1, 2, 3], vec![4, 5])
    );
    assert!(has_no_marks(&fixture));
}

#[test]
fn every_owner_continues_a_backlog_where_the_last_commit_has_left_it() {
    let mut fixture = GuardFixture::new(strict());
    arrive(&mut fixture, 300, |_| fails(Class::Permanent));
    close_with_backlog(&mut fixture);
    fixture.worker.wait(100);
    fixture.commit();
    let mut owners = 0;
    while !fixture.held().is_empty() {
        fixture.reassign();
        *fixture.worker.engine.assignment.committer.max_bytes_mut() = 20_000;
        owners += 1;
        let before = fixture.letters.len();
        while fixture.letters.len() == before {
            fixture.answer_reloads();
            fixture.worker.wait(100);
            fixture.commit();
        }
        assert!(fixture.worker.deliveries.is_empty());
    }
    assert!(owners > 2, "{owners}");
    assert_eq!(given_up(&fixture), Vec::from_iter(1..300));
    assert!(has_no_marks(&fixture));
}

#[test]
fn a_later_arrival_that_fails_stops_the_key_again() {
    let mut fixture = stopped(strict());
    close_with_backlog(&mut fixture);
    arrive(&mut fixture, 2, |_| fails(Class::Permanent));
    assert_eq!(given_up(&fixture), [1, 2, 3]);
    assert_eq!(stops(&fixture), ["orders/0/4#1"]);
    assert_eq!(fixture.held().len(), 1);
}

#[test]
fn a_record_that_is_held_without_its_value_does_not_become_a_tombstone() {
    let mut fixture = stopped(strict());
    fixture.fetch(Lane::Source, record(4, "k"));
    fixture.worker.wait(100);
    fixture.refuse(Target::State);
    fixture.run(echo_offset);
    close_with_backlog(&mut fixture);
    fixture.run(echo_offset);
    assert_eq!(given_up(&fixture), [1, 2, 3, 4]);
    let reference = header(&fixture.letters[4].headers, "redrive-payload-ref");
    assert_eq!(reference.as_deref(), Some("orders/0/4"));
}

#[test]
fn a_cancel_gives_up_the_records_behind_a_retry_after_its_own_dead_letter() {
    let mut fixture = parked();
    let copy = cancel_with_backlog(&mut fixture);
    fixture.reassign();
    arrive(&mut fixture, 1, echo_offset);
    assert_eq!(fixture.dead(), []);
    fixture.fetch(Lane::Replay, copy);
    fixture.run(echo_offset);
    assert_eq!(fixture.dead()[0], ("cancelled".to_owned(), 0));
    assert_eq!(
        (given_up(&fixture), fixture.effects()),
        (vec![1, 2, 3], vec![4])
    );
    assert!(has_no_marks(&fixture));
}

/// The record at offset 0 waits in the tier, two are held, and three are deferred.
fn overfull() -> GuardFixture {
    let mut policy = parking();
    policy.order.held.per_key = 2;
    let mut fixture = GuardFixture::new(policy);
    arrive(&mut fixture, 6, |_| fails(Class::Transient));
    assert_eq!(fixture.held().len(), 2);
    fixture
}

#[test]
fn the_backlog_that_a_worker_reports_for_a_retry_includes_the_deferred_records() {
    let fixture = overfull();
    let key = fixture.versions().hash(b"k");
    assert_eq!(fixture.worker.engine.held_behind(key), 5);
}

#[test]
fn deferred_records_are_given_up_too_but_not_those_that_are_deferred_later() {
    let mut fixture = overfull();
    let copy = cancel_with_backlog(&mut fixture);
    arrive(&mut fixture, 2, echo_offset);
    fixture.fetch(Lane::Replay, copy);
    run_with_loads(&mut fixture);
    assert_eq!(
        (given_up(&fixture), fixture.effects()),
        (vec![1, 2, 3, 4, 5], vec![6, 7])
    );
    assert!(has_no_marks(&fixture));
}

#[test]
fn a_backlog_whose_mark_fills_the_memory_is_finished() {
    let mut fixture = overfull();
    let copy = cancel_with_backlog(&mut fixture);
    fixture.fetch(Lane::Replay, copy);
    fixture.run(echo_offset);
    assert_eq!(given_up(&fixture), [1, 2]);

    fixture.deferred = task(&mut fixture.worker).deferral.stored().clone();
    fixture.source_end = Offset(6);
    fixture.policy.memory_bytes = Some(1);
    fixture.reassign();
    run_with_loads(&mut fixture);
    assert_eq!(given_up(&fixture), [1, 2, 3, 4, 5]);
    assert!(has_no_marks(&fixture));
}

#[test]
fn a_later_arrival_that_is_held_before_the_deferred_records_is_not_given_up() {
    let mut fixture = overfull();
    let copy = cancel_with_backlog(&mut fixture);
    for (offset, origin) in [(0, "8"), (1, "9")] {
        let mut resend = as_resend(record(offset, "k"), origin);
        resend.headers.push(Header {
            name: HeaderName::from_static("redrive-forced"),
            value: Some("true".into()),
        });
        fixture.fetch(Lane::Replay, resend);
    }
    let offset = Offset(2);
    fixture.fetch(Lane::Replay, Record { offset, ..copy });
    fixture.run(|_| fails(Class::Transient));
    run_with_loads(&mut fixture);
    fixture.retry_arrives(8);
    run_with_loads(&mut fixture);
    assert_eq!(
        (given_up(&fixture), fixture.effects()),
        (vec![1, 2, 3, 4, 5], vec![8, 9])
    );
}

#[test]
fn an_order_that_would_call_the_records_of_an_unfinished_backlog_is_refused() {
    let mut fixture = parked();
    cancel_with_backlog(&mut fixture);
    for (policy, ignored) in [(strict(), 0), (policy(&[5]), 1), (contiguous(60), 1)] {
        fixture.policy = policy;
        assert_eq!(fixture.keys().ignored_backlogs(), ignored);
    }
}

#[test]
fn a_mark_does_not_outlive_deferred_records_that_the_next_owner_lacks() {
    let mut fixture = overfull();
    let copy = cancel_with_backlog(&mut fixture);
    fixture.reassign();
    fixture.fetch(Lane::Replay, copy);
    fixture.run(echo_offset);
    assert_eq!(given_up(&fixture), [1, 2]);
    assert!(has_no_marks(&fixture));
}

#[test]
fn a_request_for_a_key_that_does_not_wait_changes_no_case() {
    for policy in [strict(), parking(), contiguous(60)] {
        let mut fixture = GuardFixture::new(policy);
        close_with_backlog(&mut fixture);
        fixture.worker.wait(100);
        assert!(cases::steps(&fixture.commit().writes).is_empty());
    }
}
