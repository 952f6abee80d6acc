//! Checkpoints in the state topic, and offsets that hold no record.

use super::*;

fn source(offset: i64, standing: PositionAccuracy) -> (String, Offset, PositionAccuracy) {
    ("source".to_owned(), Offset(offset), standing)
}

fn control(offset: i64) -> (String, Offset, PositionAccuracy) {
    (
        "control".to_owned(),
        Offset(offset),
        PositionAccuracy::Exact,
    )
}

fn replay(offset: i64) -> (String, Offset, PositionAccuracy) {
    ("replay".to_owned(), Offset(offset), PositionAccuracy::Exact)
}

/// One record is read, handled and committed.
fn commit_one_record(worker: &mut Worker, offset: i64) -> Transaction {
    worker.fetch(Lane::Source, vec![record(offset, "a")]);
    worker.answer(done());
    worker.end(TransactionResult::Committed)
}

fn noted(worker: &mut Worker) -> Vec<(String, Offset, PositionAccuracy)> {
    std::mem::take(&mut worker.checkpoints)
}

fn pass(worker: &mut Worker, lane: Lane, next: i64) {
    let epoch = worker.epoch();
    worker.handle(Input::Passed {
        partition: P,
        epoch,
        lane,
        next: Offset(next),
    });
}

#[test]
fn the_first_transaction_that_moves_a_lane_writes_an_inexact_checkpoint() {
    let mut worker = Worker::running(policy(&[]));
    commit_one_record(&mut worker, 0);
    assert_eq!(noted(&mut worker), [source(1, PositionAccuracy::AtLeast)]);
    commit_one_record(&mut worker, 1);
    assert_eq!(noted(&mut worker), [], "it may be a minute old");
}

#[test]
fn an_idle_lane_gets_an_exact_checkpoint_after_a_minute_and_its_next_record_revokes_that() {
    let mut worker = Worker::running(policy(&[]));
    worker.checkpoint_only = EndedBy::Fixture;
    commit_one_record(&mut worker, 0);
    commit_one_record(&mut worker, 1);
    noted(&mut worker);
    worker.wait(60_000);
    assert_eq!(
        noted(&mut worker),
        [source(2, PositionAccuracy::Exact), control(0), replay(0)]
    );
    worker.wait(600_000);
    assert_eq!(noted(&mut worker), [], "nothing has changed");
    commit_one_record(&mut worker, 2);
    assert_eq!(noted(&mut worker), [source(3, PositionAccuracy::AtLeast)]);
}

#[test]
fn a_lane_with_records_in_flight_gets_an_inexact_checkpoint() {
    let mut worker = Worker::running(policy(&[]));
    worker.checkpoint_only = EndedBy::Fixture;
    commit_one_record(&mut worker, 0);
    commit_one_record(&mut worker, 1);
    worker.fetch(Lane::Source, vec![record(2, "a")]);
    noted(&mut worker);
    worker.wait(60_000);
    assert_eq!(
        noted(&mut worker),
        [source(2, PositionAccuracy::AtLeast), control(0), replay(0)]
    );
}

#[test]
fn a_revoked_task_writes_an_exact_checkpoint_with_its_last_commit() {
    let mut worker = Worker::running(policy(&[]));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.handle(Input::Shutdown(Vec::new()));
    worker.answer(done());
    assert_eq!(
        noted(&mut worker),
        [source(1, PositionAccuracy::Exact), control(0), replay(0)]
    );
    worker.end(TransactionResult::Committed);
    assert_eq!(
        worker.others.last(),
        Some(&Output::Stop(StopReason::Drained))
    );
}

#[test]
fn a_revoked_task_with_nothing_to_commit_still_writes_a_checkpoint() {
    let mut worker = Worker::running(policy(&[]));
    worker.handle(Input::Revoked(vec![P]));
    let given = |worker: &Worker| {
        worker
            .others
            .iter()
            .any(|action| matches!(action, Output::Release { .. }))
    };
    assert_eq!(
        noted(&mut worker),
        [source(0, PositionAccuracy::Exact), control(0), replay(0)]
    );
    worker.end(passing());
    assert!(!given(&worker), "it is tried again");
    worker.wait(20);
    worker.end(TransactionResult::Committed);
    assert!(given(&worker));
}

#[test]
fn a_revoked_task_that_cannot_write_a_checkpoint_is_still_released() {
    let mut worker = Worker::running(policy(&[]));
    worker.handle(Input::Revoked(vec![P]));
    let detail = "no such topic".to_owned();
    worker.end(TransactionResult::Aborted(AbortCause::Unwritable {
        target: Target::State,
        detail,
    }));
    assert!(
        worker
            .others
            .iter()
            .any(|action| matches!(action, Output::Release { .. }))
    );
}

#[test]
fn a_task_with_an_unwritable_output_checkpoints_its_committed_position() {
    let mut worker = Worker::running(policy(&[]));
    worker.checkpoint_only = EndedBy::Fixture;
    commit_one_record(&mut worker, 0);
    worker.fetch(Lane::Source, vec![record(1, "a")]);
    worker.answer(done());
    let detail = "no such topic".to_owned();
    worker.end(TransactionResult::Aborted(AbortCause::Unwritable {
        target: Target::Output,
        detail,
    }));
    noted(&mut worker);
    worker.handle(Input::Shutdown(Vec::new()));
    assert_eq!(
        noted(&mut worker),
        [source(1, PositionAccuracy::Exact), control(0), replay(0)]
    );
}

#[test]
fn an_unwritable_state_topic_blocks_its_tasks_and_a_probe_writes_the_checkpoint() {
    let mut worker = Worker::running(policy(&[]));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(done());
    let detail = "no such topic".to_owned();
    worker.end(TransactionResult::Aborted(AbortCause::Unwritable {
        target: Target::State,
        detail,
    }));
    noted(&mut worker);
    worker.wait(1_000);
    assert_eq!(worker.transactions[0].probe, Some(Target::State));
    assert_eq!(
        noted(&mut worker),
        [source(1, PositionAccuracy::Exact), control(0), replay(0)]
    );
    worker.end(TransactionResult::Committed);
    let partitions = vec![P];
    let unblocked = Output::Report(Report::Unblocked {
        part: Part::Records,
        partitions,
        target: Target::State,
    });
    assert!(worker.others.contains(&unblocked));
}

#[test]
fn an_idle_lane_commits_past_offsets_without_records_once() {
    let mut worker = Worker::running(policy(&[]));
    commit_one_record(&mut worker, 0);
    noted(&mut worker);
    pass(&mut worker, Lane::Source, 2);
    assert_eq!(
        source_offset(&worker.end(TransactionResult::Committed)),
        Offset(2)
    );
    assert_eq!(
        noted(&mut worker),
        [],
        "nothing is repeated from the older note"
    );
    pass(&mut worker, Lane::Source, 2);
    assert!(worker.transactions.is_empty(), "it is committed");
}

#[test]
fn a_lane_commits_passed_offsets_together_with_the_records_before_them() {
    let mut worker = Worker::running(policy(&[]));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    pass(&mut worker, Lane::Source, 2);
    assert!(worker.transactions.is_empty());
    worker.answer(done());
    assert_eq!(
        source_offset(&worker.end(TransactionResult::Committed)),
        Offset(2),
        "with the record"
    );
    worker.fetch(Lane::Source, vec![record(2, "a")]);
    worker.handle(Input::Revoked(vec![P]));
    pass(&mut worker, Lane::Source, 4);
    worker.answer(done());
    assert_eq!(
        source_offset(&worker.end(TransactionResult::Committed)),
        Offset(3),
        "it is going back"
    );
}

#[test]
fn offsets_passed_during_a_transaction_are_committed_after_it() {
    let mut worker = Worker::running(policy(&[]));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(done());
    pass(&mut worker, Lane::Source, 2);
    assert_eq!(
        source_offset(&worker.end(TransactionResult::Committed)),
        Offset(1),
        "formed before that"
    );
    assert_eq!(
        source_offset(&worker.end(TransactionResult::Committed)),
        Offset(2)
    );
}

#[test]
fn a_revoked_task_does_not_commit_past_the_records_it_drops() {
    let mut worker = Worker::running(once(policy(&[5])));
    let tier = Lane::Tier(TierIndex(0));
    let of_tier = |transaction: Transaction| {
        transaction.tasks[0]
            .offsets
            .iter()
            .find(|(lane, _)| *lane == tier)
            .map(|(_, offset)| *offset)
    };
    worker.fetch(tier, vec![waiting(3, 5_000)]);
    pass(&mut worker, tier, 5);
    assert_eq!(
        of_tier(worker.end(TransactionResult::Committed)),
        Some(Offset(3)),
        "the next waits for its time"
    );
    worker.handle(Input::Shutdown(Vec::new()));
    assert_eq!(of_tier(worker.end(TransactionResult::Committed)), None);
}

#[test]
fn passed_offsets_are_committed_after_an_abort() {
    let mut worker = Worker::running(policy(&[]));
    pass(&mut worker, Lane::Source, 2);
    worker.end(passing());
    worker.wait(20);
    assert_eq!(
        source_offset(&worker.end(TransactionResult::Committed)),
        Offset(2)
    );
}
