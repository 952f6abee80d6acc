//! Restarts of tasks, and the order of the last events at shutdown.

use super::*;

const TIER: Lane = Lane::Tier(TierIndex(0));

fn restarts(worker: &mut Worker) -> Vec<Partition> {
    let restart = |output| match output {
        Output::Restart(partition) => Some(partition),
        _ => None,
    };
    worker.others.drain(..).filter_map(restart).collect()
}

#[test]
fn a_deleted_topic_restarts_tasks_only_if_they_keep_state() {
    let mut worker = Worker::running(policy(&[5]));
    worker.handle(Input::TopicDeleted { lane: TIER });
    assert_eq!(restarts(&mut worker), []);

    let mut parking = policy(&[5]);
    parking.order.mode = redrive_core::config::policy::OrderMode::Key;
    let mut worker = Worker::new(parking);
    worker.handle(Input::Assigned(vec![P]));
    worker.handle(Input::TopicDeleted { lane: TIER });
    assert_eq!(restarts(&mut worker), [P]);
}

#[test]
fn a_returned_topic_restarts_tasks_only_if_they_could_start_without_it() {
    let mut worker = Worker::running(policy(&[5]));
    worker.handle(Input::TopicAvailable { lane: TIER });
    assert_eq!(restarts(&mut worker), []);
    worker.handle(Input::TopicAvailable {
        lane: Lane::Control,
    });
    assert_eq!(restarts(&mut worker), [P]);
}

#[test]
fn a_recreated_topic_restarts_tasks() {
    let mut worker = Worker::running(policy(&[5]));
    worker.handle(Input::TopicRecreated);
    assert_eq!(restarts(&mut worker), [P]);
}

#[test]
fn shutdown_commits_the_last_positions_and_starts_no_fetched_record() {
    let mut worker = Worker::running(policy(&[5]));
    let partition = P;
    let epoch = worker.epoch();
    let last_reads = vec![
        Input::Fetched {
            partition,
            epoch,
            lane: Lane::Source,
            records: vec![record(0, "a")],
            filtered: Vec::new(),
        },
        Input::Passed {
            partition,
            epoch,
            lane: TIER,
            next: Offset(7),
        },
    ];
    worker.handle(Input::Shutdown(last_reads));
    assert!(worker.deliveries.is_empty());
    let transaction = worker.end(TransactionResult::Committed);
    assert!(
        transaction.tasks[0].offsets.contains(&(TIER, Offset(7))),
        "{transaction:?}"
    );
}
