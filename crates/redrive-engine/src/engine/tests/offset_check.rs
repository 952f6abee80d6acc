//! A task with corrupt offsets commits nothing, and is blocked.

use super::*;
use crate::lane::LaneState;

const OTHER: Partition = Partition(1);

/// Offsets 0 and 1 are settled and wait for the commit interval. Offset 2 is in its call.
fn before_commit() -> Worker {
    let mut worker = Worker::running(policy(&[]));
    worker.fetch(
        Lane::Source,
        vec![record(0, "a"), record(1, "b"), record(2, "c")],
    );
    worker.answer(done());
    worker.answer(done());
    assert_eq!(worker.transactions, []);
    worker
}

fn blocked() -> Worker {
    let mut worker = before_commit();
    source(&mut worker).window.forget_first();
    worker.wait(1_000);
    worker
}

fn source(worker: &mut Worker) -> &mut LaneState {
    &mut worker.engine.assignment.tasks.get_mut(P).unwrap().lanes[0]
}

fn block_detail(worker: &Worker) -> Option<&str> {
    worker.others.iter().find_map(|output| match output {
        Output::Block {
            partition: P,
            detail,
        } => Some(detail.as_str()),
        _ => None,
    })
}

/// Assigns a task, and lets its first record succeed.
fn handle_one(worker: &mut Worker, partition: Partition) {
    worker.handle(Input::Assigned(vec![partition]));
    let epoch = worker.engine.assignment.last_epoch();
    let lanes = policy(&[])
        .topic_lanes()
        .map(|_| LaneStart::Committed(Offset(0)))
        .collect();
    let found = Box::new(Restored {
        lanes,
        ..Restored::default()
    });
    worker.handle(Input::Restored(RestoredTask {
        partition,
        epoch,
        found,
    }));
    worker.deliveries.clear();
    worker.handle(Input::Fetched {
        partition,
        epoch,
        lane: Lane::Source,
        records: vec![record(0, "a")],
        filtered: Vec::new(),
    });
    worker.answer(done());
}

#[track_caller]
fn assert_blocks(corrupt: impl FnOnce(&mut LaneState), cause: &str) {
    let mut worker = before_commit();
    corrupt(source(&mut worker));
    worker.wait(1_000);
    assert_eq!(worker.transactions, []);
    assert_eq!(worker.breaches().len(), 1);
    let detail = block_detail(&worker).unwrap();
    assert!(detail.contains(cause), "{detail}");
}

#[test]
fn a_record_that_vanishes_from_the_window_is_not_skipped() {
    assert_blocks(|lane| lane.window.forget_first(), "2 of 3 uncommitted");
}

#[test]
fn a_record_in_its_call_is_not_skipped() {
    let finished = std::iter::once(Offset(2)..Offset(3)).collect();
    assert_blocks(
        |lane| lane.finished = finished,
        "2 would be finished without an outcome",
    );
}

#[test]
fn an_unread_offset_is_not_skipped() {
    assert_blocks(
        |lane| lane.next_read = Offset(1),
        "1 would be finished without an outcome",
    );
}

#[test]
fn an_offset_is_not_lowered() {
    assert_blocks(
        |lane| lane.committed = Offset(9),
        "below the committed offset 9",
    );
}

#[test]
fn a_record_is_not_committed_twice() {
    assert_blocks(
        |lane| lane.committed = Offset(1),
        "0 would get two outcomes",
    );
}

#[test]
fn a_breach_during_a_transaction_blocks_the_task_too() {
    for result in [TransactionResult::Committed, passing()] {
        let mut worker = before_commit();
        worker.wait(1_000);
        source(&mut worker).window.forget_first();
        worker.end(result);
        assert!(block_detail(&worker).is_some());
    }
}

#[test]
fn a_blocked_task_neither_calls_nor_commits() {
    let mut worker = blocked();
    worker.answer(done());
    worker.fetch(Lane::Source, vec![record(3, "d")]);
    worker.wait(7_200_000);
    assert_eq!(worker.deliveries, []);
    assert_eq!(worker.transactions, []);
    assert_eq!(worker.engine.poll_timeout(worker.now()), None);
    assert!(worker.engine.tasks().eq([P]));
}

#[test]
fn the_other_tasks_of_the_transaction_are_committed() {
    let mut worker = before_commit();
    handle_one(&mut worker, OTHER);
    source(&mut worker).window.forget_first();
    worker.wait(1_000);
    let transaction = worker.end(TransactionResult::Committed);
    assert!(
        transaction
            .tasks
            .iter()
            .map(|task| task.partition)
            .eq([OTHER])
    );
    assert_eq!(transaction.writes.len(), 1);
    assert_eq!(worker.breaches().len(), 1);
}

#[test]
fn a_blocked_task_is_released_at_once_and_works_after_its_next_assignment() {
    let mut worker = blocked();
    let epoch = worker.epoch();
    worker.handle(Input::Revoked(vec![P]));
    assert!(worker.others.contains(&Output::Release {
        partition: P,
        epoch
    }));
    handle_one(&mut worker, P);
    worker.wait(1_000);
    assert_eq!(source_offset(&worker.transactions[0]), Offset(1));
}

#[test]
fn a_breach_in_the_last_commit_ends_the_shutdown_as_cut_off() {
    let mut worker = before_commit();
    source(&mut worker).committed = Offset(1);
    worker.handle(Input::Shutdown(Vec::new()));
    worker.wait(1_000);
    assert_eq!(worker.transactions, []);
    assert_eq!(
        worker.others.last(),
        Some(&Output::Stop(StopReason::CutOff { records: 2 }))
    );
}
