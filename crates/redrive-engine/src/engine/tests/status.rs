//! The status of a task's lanes.

use super::park::{echo_offset, parked};
use super::*;

/// Lane, offset, and due time from the start of the test.
fn heads(worker: &Worker) -> Vec<(Lane, i64, i64)> {
    let (_, status) = worker.engine.task_statuses(worker.now()).next().unwrap();
    status
        .heads
        .iter()
        .map(|(lane, head)| (*lane, head.offset.0, head.due.as_millis() - WALL))
        .collect()
}

#[test]
fn a_record_is_the_head_of_its_lane_until_its_fate_is_committed() {
    let mut worker = Worker::running(policy(&[5]));
    worker.fetch(
        Lane::Source,
        vec![Record {
            timestamp: Timestamp::from_millis(WALL - 70),
            ..record(3, "a")
        }],
    );
    worker.answer(done());
    assert_eq!(heads(&worker), [(Lane::Source, 3, -70)]);
    worker.end(TransactionResult::Committed);
    assert_eq!(heads(&worker), []);
}

#[test]
fn the_head_of_a_tier_has_one_due_time_while_it_waits_and_while_it_is_handled() {
    let mut worker = Worker::running(policy(&[5]));
    let tier = Lane::Tier(TierIndex(0));
    worker.fetch(
        tier,
        vec![Record {
            timestamp: Timestamp::from_millis(WALL),
            ..waiting(0, 5_000)
        }],
    );
    for _ in 0..2 {
        worker.wait(3_000);
        assert_eq!(heads(&worker), [(tier, 0, 5_000)]);
    }
}

#[test]
fn the_oldest_held_record_is_known_across_owners_until_it_is_released() {
    let mut fixture = parked();
    let held = |worker: &Worker| {
        worker
            .engine
            .task_statuses(worker.now())
            .find_map(|(_, task)| task.keys)
            .map(|keys| (keys.held, keys.oldest_held))
    };
    for _ in 0..2 {
        assert_eq!(
            held(&fixture.worker),
            Some((3, Some(record(0, "k").timestamp)))
        );
        fixture.reassign();
    }
    fixture.retry_arrives(0);
    fixture.run(echo_offset);
    assert_eq!(held(&fixture.worker), Some((0, None)));
}

#[test]
fn a_retry_behind_its_busy_key_is_queued_and_the_call_that_owns_the_key_is_not() {
    let mut worker = Worker::running(policy(&[5]));
    let retry = waiting(0, 5_000);
    worker.fetch(
        Lane::Source,
        vec![Record {
            key: retry.key.clone(),
            ..record(1, "")
        }],
    );
    worker.fetch(Lane::Tier(TierIndex(0)), vec![retry]);
    worker.wait(6_000);
    let (_, status) = worker.engine.task_statuses(worker.now()).next().unwrap();
    assert_eq!(
        status
            .heads
            .iter()
            .map(|(_, head)| head.queued)
            .collect::<Vec<_>>(),
        [false, true]
    );
}
