//! Lanes whose topics are deleted.

use super::*;
use redrive_core::worker::read::RestoredTask;

const TIER: Lane = Lane::Tier(TierIndex(0));

fn lanes(transaction: &Transaction) -> Vec<Lane> {
    transaction.tasks[0]
        .offsets
        .iter()
        .map(|(lane, _)| *lane)
        .collect()
}

fn soon_idle() -> Policy {
    let mut policy = once(policy(&[5]));
    policy.flow.recommit = Duration::from_millis(1_000);
    policy
}

/// The transaction that keeps offsets from expiring.
fn recommit(worker: &mut Worker) -> Transaction {
    worker.wait(1_000);
    worker.end(TransactionResult::Committed)
}

#[test]
fn an_idle_offset_is_recommitted_only_while_its_topic_exists() {
    let mut worker = Worker::running(soon_idle());
    assert_eq!(
        lanes(&recommit(&mut worker)),
        [Lane::Source, Lane::Control, Lane::Replay, TIER]
    );
    worker.handle(Input::TopicDeleted { lane: TIER });
    assert_eq!(
        lanes(&recommit(&mut worker)),
        [Lane::Source, Lane::Control, Lane::Replay]
    );
    worker.handle(Input::TopicAvailable { lane: TIER });
    assert_eq!(
        lanes(&recommit(&mut worker)),
        [Lane::Source, Lane::Control, Lane::Replay, TIER]
    );
    assert!(worker.breaches().is_empty());
}

#[test]
fn records_of_a_lane_are_written_only_together_with_its_offset() {
    let mut worker = Worker::running(once(policy(&[5])));
    worker.fetch(TIER, vec![waiting(0, 5_000)]);
    worker.wait(5_000);
    worker.handle(Input::TopicDeleted { lane: TIER });
    worker.answer(done());
    assert!(worker.transactions.is_empty());
    assert!(
        worker.engine.poll_timeout(worker.now()) > Some(Duration::ZERO),
        "it rests"
    );
    worker.handle(Input::TopicAvailable { lane: TIER });
    let transaction = worker.end(TransactionResult::Committed);
    assert_eq!(
        transaction.tasks[0].offsets.last(),
        Some(&(TIER, Offset(1)))
    );
    assert_eq!(transaction.writes.len(), 1);
    assert!(worker.breaches().is_empty());
}

#[test]
fn every_commit_includes_the_source_offset_even_if_the_topic_is_absent() {
    let mut worker = Worker::running(soon_idle());
    worker.handle(Input::TopicDeleted { lane: Lane::Source });
    assert!(lanes(&recommit(&mut worker)).contains(&Lane::Source));
}

#[test]
fn a_task_restored_with_an_absent_lane_starts_at_once_and_reads_the_others() {
    let mut worker = Worker::new(soon_idle());
    worker.handle(Input::Assigned(vec![P]));
    let epoch = worker.epoch();
    let committed = LaneStart::Committed(Offset(0));
    let lanes_found = vec![
        committed,
        LaneStart::Absent,
        LaneStart::Absent,
        LaneStart::Absent,
    ];
    let found = Restored {
        mark: None,
        initial_partitions: InitialPartitionCount(1),
        lanes: lanes_found,
        topics: vec![None; 4],
        keys: None,
        ..Restored::default()
    };
    worker.handle(Input::Restored(RestoredTask {
        partition: P,
        epoch,
        found: Box::new(found),
    }));
    let fetched = |action: &Output| match action {
        Output::Fetch { lane, .. } => Some(*lane),
        _ => None,
    };
    assert_eq!(
        worker.others.iter().filter_map(fetched).collect::<Vec<_>>(),
        [Lane::Source]
    );
    assert_eq!(lanes(&recommit(&mut worker)), [Lane::Source]);
    worker.handle(Input::Revoked(vec![P]));
    if !worker.transactions.is_empty() {
        assert_eq!(
            lanes(&worker.end(TransactionResult::Committed)),
            [Lane::Source]
        );
    }
    assert!(
        worker.checkpoints.iter().all(|(lane, ..)| lane == "source"),
        "{:?}",
        worker.checkpoints
    );
    assert!(
        worker
            .others
            .iter()
            .any(|action| matches!(action, Output::Release { .. }))
    );
    assert!(worker.breaches().is_empty());
}
