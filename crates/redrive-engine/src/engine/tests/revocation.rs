//! Revocation, loss and draining of tasks.

use super::*;

fn with_short_drain() -> Policy {
    let mut policy = policy(&[]);
    policy.flow.drain = Duration::from_secs(20);
    policy
}

#[test]
fn a_revoked_task_commits_its_settled_records_before_it_is_released() {
    let mut worker = Worker::running(policy(&[]));
    worker.fetch(Lane::Source, vec![record(0, "a"), record(1, "a")]);
    worker.handle(Input::Revoked(vec![P]));
    worker.answer(done());
    assert!(worker.deliveries.is_empty(), "nothing new begins");
    let given = |action: &Output| matches!(action, Output::Release { .. });
    assert!(!worker.others.iter().any(given));
    assert_eq!(
        source_offset(&worker.end(TransactionResult::Committed)),
        Offset(1)
    );
    assert!(worker.others.iter().any(given));
}

#[test]
fn a_revoked_task_waits_for_a_running_call_up_to_the_drain_time() {
    let mut worker = Worker::running(policy(&[]));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.handle(Input::Revoked(vec![P]));
    worker.wait(34_999);
    assert!(
        !worker
            .others
            .iter()
            .any(|action| matches!(action, Output::Release { .. }))
    );
    worker.wait(1);
    assert!(
        worker
            .others
            .iter()
            .any(|action| matches!(action, Output::Release { .. }))
    );
    worker.answer(done());
    assert!(worker.transactions.is_empty(), "the answer came too late");
}

#[test]
fn events_for_an_older_epoch_are_dropped() {
    let mut worker = Worker::running(policy(&[]));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.handle(Input::Lost(vec![P]));
    worker.handle(Input::Assigned(vec![P]));
    worker.answer(done());
    worker.wait(1_000);
    assert!(worker.transactions.is_empty());
    assert!(worker.breaches().is_empty());
}

#[test]
fn draining_commits_all_settled_records_and_releases_all_tasks() {
    let mut worker = Worker::running(policy(&[]));
    worker.fetch(Lane::Source, vec![record(0, "a"), record(1, "b")]);
    worker.handle(Input::Shutdown(Vec::new()));
    worker.answer(done());
    worker.answer(done());
    assert_eq!(
        source_offset(&worker.end(TransactionResult::Committed)),
        Offset(2)
    );
    assert_eq!(
        worker.others.last(),
        Some(&Output::Stop(StopReason::Drained))
    );
}

#[test]
fn draining_reports_how_many_records_could_not_be_committed() {
    let mut worker = Worker::running(with_short_drain());
    worker.fetch(Lane::Source, vec![record(0, "a"), record(1, "b")]);
    worker.answer(done());
    worker.answer(done());
    worker.handle(Input::Shutdown(Vec::new()));
    while worker.millis < 19_000 {
        worker.end(passing());
        worker.wait(2_000);
    }
    worker.end(passing());
    worker.wait(1_000);
    assert_eq!(
        worker.others.last(),
        Some(&Output::Stop(StopReason::CutOff { records: 2 }))
    );
}

#[test]
fn draining_waits_for_an_open_transaction_no_longer_than_its_timeout() {
    let mut worker = Worker::running(policy(&[]));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(done());
    worker.handle(Input::Shutdown(Vec::new()));
    worker.end(TransactionResult::Unknown);
    let timeout = worker.engine.config.policy.flow.transaction_timeout;
    let bound =
        u64::try_from((worker.engine.config.policy.flow.drain + timeout).as_millis()).unwrap();
    worker.wait(bound - 1);
    assert!(
        !worker
            .others
            .iter()
            .any(|action| matches!(action, Output::Stop(_)))
    );
    assert_eq!(
        worker.engine.poll_timeout(worker.now()),
        Some(Duration::from_millis(1))
    );
    worker.wait(1);
    assert_eq!(
        worker.others.last(),
        Some(&Output::Stop(StopReason::CutOff { records: 1 }))
    );
}

fn unwritable() -> TransactionResult {
    TransactionResult::Aborted(AbortCause::Unwritable {
        target: Target::Output,
        detail: "timed out".to_owned(),
    })
}

/// A worker that shuts down while its only output cannot be written.
fn draining_while_blocked() -> Worker {
    let mut worker = Worker::running(with_short_drain());
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(done());
    worker.end(unwritable());
    worker.handle(Input::Shutdown(Vec::new()));
    let checkpoint = worker.end(TransactionResult::Committed);
    assert_eq!(checkpoint.records, 0);
    worker
}

#[test]
fn draining_commits_the_records_of_a_topic_that_becomes_writable_in_time() {
    let mut worker = draining_while_blocked();
    worker.wait(1_000);
    assert_eq!(worker.end(TransactionResult::Committed).records, 1);
    let checkpoint = worker.end(TransactionResult::Committed);
    assert_eq!(checkpoint.records, 0);
    assert_eq!(
        worker.others.last(),
        Some(&Output::Stop(StopReason::Drained))
    );
}

#[test]
fn draining_reports_the_records_that_an_unwritable_topic_left_uncommitted() {
    let mut worker = draining_while_blocked();
    for seconds in [1, 2, 4, 8] {
        worker.wait(seconds * 1_000);
        worker.end(unwritable());
    }
    assert_eq!(
        worker.others.last(),
        Some(&Output::Stop(StopReason::CutOff { records: 1 }))
    );
}
