//! The replay lane: which replays run, and the case changes and receipts they produce.

use super::cases::{
    CLAIM, change, close, load_case, refusal, request, step_summaries, steps, with_dead_letter,
    with_uncommitted_dead_letter,
};
use super::deployment::{Deployment, TIER};
use super::guard_fixture::{GuardFixture, as_record, contiguous, echo, guarded, latest};
use super::*;
use redrive_core::operator::case::{Change, Receipt, State};
use redrive_core::record::HeaderName;

/// The replay record for a dead letter, with further control headers.
pub(super) fn copy_of(letter: &Write, replay: &str, more: &[(&str, &str)]) -> Record {
    let mut copy = as_record(letter, 0);
    let kept = [
        "origin-",
        "first-",
        "event-id",
        "operation-id",
        "version",
        "order-place",
        "case",
        "class",
        "reason",
    ];
    copy.headers.retain(|header| {
        let own = header.name.as_str().strip_prefix("redrive-");
        own.is_none_or(|name| kept.iter().any(|kept| name.starts_with(kept)))
    });
    for (name, value) in [("replay-id", replay), ("replays", "1")].iter().chain(more) {
        let name = HeaderName::new(&format!("redrive-{name}"));
        copy.headers.retain(|header| header.name != name);
        copy.headers.push(Header {
            name,
            value: Some(value.to_string().into()),
        });
    }
    copy
}

/// Replays the last dead letter.
pub(super) fn send(deployment: &mut Deployment, replay: &str, more: &[(&str, &str)]) {
    let copy = copy_of(
        deployment.to(Target::DeadLetter).last().unwrap(),
        replay,
        more,
    );
    deployment.append(
        P,
        Lane::Replay,
        Record {
            timestamp: deployment.worker.now().wall,
            ..copy
        },
    );
}

/// The receipts of a replay.
pub(super) fn results(writes: &[Write], replay: &str) -> Vec<&'static str> {
    let read = |write: &Write| {
        Receipt::read(
            &replay.parse().unwrap(),
            write.key.as_ref()?,
            write.value.as_deref(),
        )
    };
    writes
        .iter()
        .filter_map(read)
        .map(|receipt| receipt.result.as_str())
        .collect()
}

/// A worker whose first record is a dead letter, and the replay record for it.
fn dead() -> (Worker, Record) {
    let mut worker = with_uncommitted_dead_letter(Some(CaseIndex::default()));
    let copy = copy_of(
        &worker.end(TransactionResult::Committed).writes[0],
        "a",
        &[],
    );
    (worker, copy)
}

#[test]
fn a_replay_that_the_filter_excludes_cancels_its_case() {
    let (mut worker, copy) = dead();
    worker.excluded.push(copy.offset);
    worker.fetch(Lane::Replay, vec![copy]);
    assert!(worker.deliveries.is_empty());
    let writes = worker.end(TransactionResult::Committed).writes;
    assert_eq!(results(&writes, "a"), ["filtered"]);
    assert_eq!(step_summaries(&writes), ["#1 2 cancelled"]);
}

#[test]
fn a_successful_replay_recovers_its_case_with_its_output_despite_aborts() {
    let (mut worker, copy) = dead();
    worker.fetch(Lane::Replay, vec![copy]);
    assert_eq!(worker.answer(done()).attempt, 1);
    for result in [passing(), TransactionResult::Committed] {
        let writes = worker.end(result).writes;
        assert_eq!(
            (writes[0].target, results(&writes, "a")),
            (Target::Output, vec!["recovered"])
        );
        assert_eq!(step_summaries(&writes), ["#1 2 recovered"]);
        worker.wait(20);
    }
    let counted = |action: &&Output| matches!(action, Output::Report(Report::Replayed(_, 1)));
    assert_eq!(
        (
            worker.others.iter().filter(counted).count(),
            worker.deliveries.len()
        ),
        (1, 0)
    );
}

#[test]
fn a_record_is_executed_by_only_one_of_several_replays_whatever_their_timing_and_ids() {
    let mut deployment = with_dead_letter(policy(&[5]));
    deployment.answers(fails(Class::Transient));
    ["a", "b", "a"]
        .iter()
        .for_each(|replay| send(&mut deployment, replay, &[]));
    assert_eq!(deployment.run(1_000).len(), 1);
    deployment.answers(done());
    for (replay, calls) in [("while-it-waits", 1), ("after-its-end", 0)] {
        deployment.restart();
        send(&mut deployment, replay, &[]);
        assert_eq!(
            (
                deployment.run(10_000).len(),
                results(&deployment.written, replay)
            ),
            (calls, vec!["dropped"])
        );
    }
    let mut of_first = results(&deployment.written, "a");
    of_first.sort_unstable();
    assert_eq!(
        (of_first, results(&deployment.written, "b")),
        (vec!["dropped", "recovered", "waiting"], vec!["dropped"])
    );
    assert_eq!(
        step_summaries(&deployment.written),
        ["#1 1 open", "#1 2 replaying", "#1 3 recovered"]
    );
}

#[test]
fn a_failed_replay_fails_its_case_and_opens_the_next_in_one_transaction() {
    let (mut worker, copy) = dead();
    worker.wait(5_000);
    worker.fetch(Lane::Replay, vec![copy]);
    worker.answer(fails(Class::Permanent));
    let writes = worker.end(TransactionResult::Committed).writes;
    assert_eq!(
        (step_summaries(&writes).join(", "), results(&writes, "a")),
        ("#2 1 open, #1 2 failed".into(), vec!["failed"])
    );
    let said = |name| header(&writes[0].headers, &format!("redrive-{name}")).unwrap();
    assert_eq!(
        ["case", "replay-id", "replays", "attempt"].map(said),
        ["orders/0/0#2", "a", "1", "1"]
    );
    assert_eq!(
        ["first-attempt-at", "first-failed-at"].map(said),
        [WALL.to_string(), WALL.to_string()]
    );
    let deadline = worker.now().wall.plus(worker.engine.config.policy.deadline);
    assert_eq!(said("deadline-at"), deadline.to_string());
}

#[test]
fn a_replay_of_a_closed_case_is_dropped_and_one_of_a_reopened_or_claimed_case_runs() {
    let mut deployment = with_dead_letter(policy(&[5]));
    refusal(&mut deployment, "ada", change(1, close()));
    send(&mut deployment, "a", &[]);
    deployment.run(200);
    refusal(&mut deployment, "ada", change(2, Change::Reopen));
    refusal(&mut deployment, "ada", change(3, CLAIM));
    send(&mut deployment, "b", &[]);
    deployment.run(200);
    assert_eq!(
        ["a", "b"].map(|replay| results(&deployment.written, replay)),
        [["dropped"], ["recovered"]]
    );
    assert_eq!(
        step_summaries(&deployment.written)[3..],
        ["#1 4 claimed", "#1 5 recovered"]
    );
}

#[test]
fn a_replay_is_not_dropped_for_an_uncommitted_request() {
    let (mut worker, copy) = dead();
    worker.fetch(Lane::Control, vec![request(0, "ada", change(1, close()))]);
    worker.fetch(Lane::Replay, vec![copy]);
    worker.end(TransactionResult::Aborted(AbortCause::Unwritable {
        target: Target::Audit,
        detail: String::new(),
    }));
    worker.wait(500);
    assert!(worker.transactions.is_empty() && worker.deliveries.is_empty());
    worker.wait(500);
    worker.end(TransactionResult::Committed);
    worker.wait(10);
    assert_eq!(
        results(&worker.end(TransactionResult::Committed).writes, "a"),
        ["dropped"]
    );
}

#[test]
fn a_case_cannot_be_closed_while_its_replay_is_in_flight() {
    let mut deployment = with_dead_letter(policy(&[5]));
    deployment.takes = 1_000;
    send(&mut deployment, "a", &[]);
    deployment.run(10);
    assert!(
        refusal(&mut deployment, "ada", change(1, close()))
            .unwrap()
            .ends_with("is being replayed")
    );
}

#[test]
fn no_replay_is_admitted_before_the_cases_are_loaded() {
    let mut worker = Worker::with_cases(policy(&[5]), None);
    worker.fetch(Lane::Replay, vec![dead().1]);
    worker.wait(10_000);
    load_case(&mut worker, State::Recovered);
    assert_eq!(
        results(&worker.end(TransactionResult::Committed).writes, "a"),
        ["dropped"]
    );
}

#[test]
fn a_delayed_replay_waits_in_a_tier_and_ends_its_case_from_there() {
    let mut deployment = with_dead_letter(policy(&[5, 60]));
    let due = deployment.worker.now().wall.plus(Duration::from_secs(5));
    send(&mut deployment, "a", &[("due", &due.to_string())]);
    assert_eq!(
        (
            deployment.run(4_990).len(),
            deployment.header_values(TIER, "attempt")
        ),
        (0, vec!["0".to_owned()])
    );
    assert_eq!(deployment.run(1_000).len(), 1);
    assert_eq!(results(&deployment.written, "a"), ["waiting", "recovered"]);
    assert_eq!(
        step_summaries(&deployment.written),
        ["#1 1 open", "#1 2 replaying", "#1 3 recovered"]
    );
}

#[test]
fn only_a_replay_that_ignores_expiry_is_called_and_retried_although_it_is_too_old() {
    let mut policy = policy(&[5]);
    policy.failure.expires_after = Some(Duration::from_secs(1));
    let mut deployment = with_dead_letter(policy);
    deployment.run(2_000);
    deployment.answers(fails(Class::Transient));
    send(&mut deployment, "a", &[("ignore-expiry", "true")]);
    let mut calls = deployment.run(1_000);
    deployment.restart();
    calls.extend(deployment.run(10_000));
    let headers = calls
        .iter()
        .map(|call| call.delivery.envelope.foreign.len());
    assert_eq!(Vec::from_iter(headers), [0, 0]);

    send(&mut deployment, "b", &[]);
    assert!(deployment.run(1_000).is_empty());
    assert_eq!(
        deployment.header_values(Target::DeadLetter, "reason")[1..],
        ["exhausted", "expired"]
    );
}

#[test]
fn a_replay_with_invalid_headers_leaves_its_case_open() {
    let mut deployment = with_dead_letter(policy(&[5]));
    send(&mut deployment, "a", &[("errand", "fly")]);
    assert!(deployment.run(200).is_empty());
    assert_eq!(
        deployment.header_values(Target::DeadLetter, "reason")[1],
        "bad-control-header"
    );
    assert_eq!(
        (
            step_summaries(&deployment.written).join(", "),
            results(&deployment.written, "a")
        ),
        ("#1 1 open, #2 1 open".into(), vec!["failed"])
    );
}

#[test]
fn an_import_keeps_its_number_and_is_not_duplicated() {
    let mut deployment = with_dead_letter(policy(&[5]));
    for replay in ["a", "b"] {
        send(
            &mut deployment,
            replay,
            &[("errand", "import"), ("case", "orders/0/0#4")],
        );
    }
    assert!(deployment.run(500).is_empty());
    assert_eq!(
        deployment.header_values(Target::DeadLetter, "case"),
        ["orders/0/0#1", "orders/0/0#4"]
    );
    assert_eq!(
        ["a", "b"].map(|replay| results(&deployment.written, replay)),
        [["imported"], ["dropped"]]
    );
}

/// Dead-letters version 2, applies these versions, and replays it. Returns its case and the
/// effects.
fn replayed_after(
    policy: Policy,
    applied: &[i64],
    more: &[(&str, &str)],
) -> (State, Vec<i64>, Option<i64>) {
    let mut fixture = GuardFixture::new(policy);
    fixture.arrives(2, Some("value-2"));
    fixture.run(|_| fails(Class::Permanent));
    applied.iter().for_each(|version| fixture.apply(*version));
    fixture.fetch(Lane::Replay, copy_of(&fixture.letters[0], "a", more));
    fixture.commit_floor();
    if let Some(outcome) = fixture.worker.deliveries.first().map(echo) {
        fixture.worker.answer(outcome);
    }
    let writes = fixture.commit().writes;
    let state = steps(&writes)[0].case.state;
    assert_eq!(results(&writes, "a"), [state.as_str()]);
    (state, fixture.effects(), fixture.applied())
}

#[test]
fn the_guard_checks_a_replay_and_a_forced_one_does_not_move_its_key_back() {
    for policy in [guarded(latest()), contiguous(60)] {
        let after = |applied, more| replayed_after(policy.clone(), applied, more);
        assert_eq!(after(&[], &[]), (State::Recovered, vec![2], Some(2)));
        assert_eq!(after(&[2], &[]), (State::Duplicate, vec![], Some(2)));
        assert_eq!(
            after(&[2, 3], &[("forced", "true")]),
            (State::Recovered, vec![2], Some(3))
        );
    }
    assert_eq!(
        replayed_after(guarded(latest()), &[3], &[]),
        (State::Stale, vec![], Some(3))
    );
}
