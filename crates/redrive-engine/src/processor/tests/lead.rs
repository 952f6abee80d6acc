//! Transactions that grow beyond the window under load.

use super::*;
use redrive_core::policy::UnknownOutcome;

const BATCH: usize = 100;
/// What the source has of a window of 16.
const SHARE: usize = 12;

/// A worker with a backlog that does not end.
fn behind(change: impl FnOnce(&mut Policy)) -> Worker {
    let mut policy = policy(&[5]);
    policy.flow.batch = BATCH;
    change(&mut policy);
    let mut worker = Worker::running(policy);
    worker.fetch(
        Lane::Source,
        (0..10_000).map(|offset| record(offset, "")).collect(),
    );
    worker
}

/// Answers calls until no more come; how many.
fn work_off(worker: &mut Worker, outcome: &Outcome) -> usize {
    let mut calls = 0;
    while !worker.deliveries.is_empty() {
        assert!(
            worker.deliveries.len() <= SHARE,
            "the window bounds what the handler has"
        );
        worker.answer(outcome.clone());
        calls += 1;
    }
    calls
}

/// The records of transactions, each of which takes until the worker can do no more.
fn sizes(worker: &mut Worker, outcome: &Outcome) -> Vec<usize> {
    let turn = |_| {
        work_off(worker, outcome);
        worker.end(TransactionResult::Committed).records
    };
    (0..40).map(turn).collect()
}

#[test]
fn under_load_transactions_grow_to_the_batch() {
    let sizes = sizes(&mut behind(|_| {}), &done());
    assert!(
        sizes
            .iter()
            .all(|size| (BATCH..=BATCH + SHARE).contains(size)),
        "{sizes:?}"
    );
}

#[test]
fn among_records_that_an_earlier_owner_may_have_died_of_they_grow_step_by_step() {
    let mut worker = behind(|_| {});
    worker.core.assignment.tasks_mut().get_mut(P).unwrap().lanes[0].initial_end = Offset(10_000);
    let sizes = sizes(&mut worker, &done());
    assert_eq!(sizes[..5], [SHARE, 13, 15, 17, 19]);
    assert!(sizes[39] >= BATCH, "{sizes:?}");
}

#[test]
fn without_a_batch_they_stay_within_the_window() {
    assert_eq!(
        sizes(&mut behind(|policy| policy.flow.batch = 0), &done()),
        [SHARE; 40]
    );
}

#[test]
fn large_results_are_enough_by_their_bytes() {
    let value = Some(vec![0; 1 << 20].into());
    let large = Outcome::Done(vec![Output {
        to: OutputName::Main,
        key: None,
        value,
        headers: vec![],
    }]);
    assert_eq!(
        sizes(&mut behind(|_| {}), &large)[39],
        SHARE + 7,
        "and 8 MiB"
    );
}

#[test]
fn large_records_without_a_result_are_enough_by_their_bytes() {
    let mut policy = policy(&[5]);
    policy.flow.batch = BATCH;
    let (mut worker, value) = (Worker::running(policy), Some(Bytes::from(vec![0; 1 << 20])));
    worker.fetch(
        Lane::Source,
        (0..1_000)
            .map(|offset| Record {
                value: value.clone(),
                ..record(offset, "")
            })
            .collect(),
    );
    assert_eq!(sizes(&mut worker, &Outcome::done())[0], SHARE + 7);
}

#[test]
fn with_verify_they_stay_within_the_window() {
    let sizes = sizes(
        &mut behind(|policy| policy.unknown = UnknownOutcome::Verify),
        &done(),
    );
    assert_eq!(sizes.into_iter().max(), Some(SHARE));
}

#[test]
fn while_a_transaction_hangs_the_lead_ends_with_the_commit_interval() {
    let mut worker = behind(|_| {});
    sizes(&mut worker, &done());
    worker.answer(done());
    worker.wait(50);
    assert_eq!(work_off(&mut worker, &done()), SHARE);
}

#[test]
fn a_transaction_that_is_tried_again_gives_no_lead() {
    let mut worker = behind(|_| {});
    sizes(&mut worker, &done());
    worker.end(passing());
    work_off(&mut worker, &done());
    worker.wait(20);
    assert_eq!(work_off(&mut worker, &done()), SHARE);
}

#[test]
fn outcomes_that_are_told_together_lead_to_the_transaction_that_they_lead_to_alone() {
    let strict = |policy: &mut Policy| policy.flow.batch = 0;
    let (mut alone, mut together) = (behind(strict), behind(strict));
    work_off(&mut alone, &done());
    let now = together.now();
    together.core.handle_outcomes(
        together
            .deliveries
            .iter()
            .map(|delivery| (delivery.id, done())),
        now,
    );
    let Some(Action::Transact(mut transaction)) = together.core.poll_action() else {
        panic!("none")
    };
    transaction.writes.retain(|write| !is_note(write));
    assert_eq!(alone.transactions, [*transaction]);
}
