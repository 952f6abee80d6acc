//! What a task tells of its lanes.

use super::*;

/// Lane, offset, and due time from the start of the test.
fn heads(worker: &Worker) -> Vec<(Lane, i64, i64)> {
    let (_, status) = worker.core.task_statuses(worker.now()).next().unwrap();
    status.heads.iter().map(|(lane, head)| (*lane, head.offset.0, head.due.as_millis() - WALL)).collect()
}

#[test]
fn a_record_is_the_head_of_its_lane_until_its_fate_is_committed() {
    let mut worker = Worker::running(policy(&[5]));
    worker
        .fetch(Lane::Source, vec![Record { timestamp: Timestamp::from_millis(WALL - 70), ..record(3, "a") }]);
    worker.answer(done());
    assert_eq!(heads(&worker), [(Lane::Source, 3, -70)]);
    worker.end(TransactionResult::Committed);
    assert_eq!(heads(&worker), []);
}

#[test]
fn the_head_of_a_tier_has_one_due_time_while_it_waits_and_while_it_is_handled() {
    let (mut worker, tier) = (Worker::running(policy(&[5])), Lane::Tier(TierIndex(0)));
    worker.fetch(tier, vec![Record { timestamp: Timestamp::from_millis(WALL), ..waiting(0, 5_000) }]);
    for _ in 0..2 {
        worker.wait(3_000);
        assert_eq!(heads(&worker), [(tier, 0, 5_000)]);
    }
}
