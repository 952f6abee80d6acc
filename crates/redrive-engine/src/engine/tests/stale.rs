//! Tasks whose restored positions may be out of date.

use super::*;
use redrive_core::record::position::{OffsetRange, TopicName};
use redrive_core::worker::read::RestoredTask;

fn ranges() -> Vec<OffsetRange> {
    let range = |topic: &str, from, to| OffsetRange {
        topic: TopicName::new(topic),
        partition: P,
        from: Offset(from),
        to: Offset(to),
    };
    vec![
        range("orders", 100, 200),
        range("shop.orders.retry.5s", 3, 4),
    ]
}

/// A worker whose task 0 is stale.
fn stale() -> Worker {
    let mut worker = Worker::new(policy(&[5]));
    worker.handle(Input::Assigned(vec![P]));
    let lanes = vec![
        LaneStart::Stale {
            from: Offset(100),
            to: Offset(200),
        },
        LaneStart::Committed(Offset(7)),
        LaneStart::Committed(Offset(0)),
        LaneStart::Stale {
            from: Offset(3),
            to: Offset(4),
        },
    ];
    let epoch = worker.epoch();
    let found = Restored {
        mark: None,
        initial_partitions: InitialPartitionCount(1),
        lanes,
        topics: Vec::new(),
        keys: None,
        ..Restored::default()
    };
    worker.handle(Input::Restored(RestoredTask {
        partition: P,
        epoch,
        found: Box::new(found),
    }));
    worker
}

fn accept(worker: &mut Worker, ranges: &[OffsetRange]) -> Result<(), NotAccepted> {
    let now = worker.now();
    let engine = &mut worker.engine;
    let cx = &mut Context::new(&engine.config, &mut engine.shared, now);
    let task = engine.assignment.tasks.get_mut(P).unwrap();
    let accepted = crate::control::lost_offsets::accept_repeats(task, ranges, cx);
    worker.handle(Input::Tick);
    accepted
}

fn asked(worker: &Worker) -> Vec<Lane> {
    let lane = |action: &Output| match action {
        Output::Fetch { lane, .. } => Some(*lane),
        _ => None,
    };
    worker.others.iter().filter_map(lane).collect()
}

#[test]
fn a_stale_task_reads_only_its_control_lane_and_reports_the_possible_repeats() {
    let mut worker = stale();
    assert_eq!(asked(&worker), [Lane::Control]);
    assert!(worker.others.contains(&Output::Report(Report::Stale {
        partition: P,
        ranges: ranges()
    })));
    worker.wait(600_000);
    assert!(
        worker.transactions.is_empty() && worker.checkpoints.is_empty(),
        "the notes stay as they are"
    );
}

#[test]
fn a_request_applied_by_a_stale_task_is_committed_with_a_stale_mark() {
    let mut worker = stale();
    worker.fetch(Lane::Control, vec![record(7, "")]);
    let transaction = worker.end(TransactionResult::Committed);
    assert_eq!(transaction.tasks[0].mark.resume, ResumeState::Stale);
    assert_eq!(
        transaction.tasks[0].offsets,
        [(Lane::Source, Offset(100)), (Lane::Control, Offset(8))],
        "the tier's offset would look certain once a tool has erased the mark"
    );
    assert!(worker.checkpoints.is_empty());
}

#[test]
fn only_the_exact_ranges_are_accepted() {
    let mut worker = stale();
    let others = [&ranges()[..1], &[], &[ranges(), ranges()].concat()];
    for other in others {
        let refused = accept(&mut worker, other)
            .expect_err("it is refused")
            .to_string();
        assert!(
            refused.contains("orders/0/100-200 shop.orders.retry.5s/0/3-4"),
            "{refused}"
        );
    }
    assert_eq!(asked(&worker), [Lane::Control]);
    let mut running = Worker::running(policy(&[5]));
    assert_eq!(
        accept(&mut running, &ranges()),
        Err(NotAccepted::NothingStale { partition: P })
    );
}

#[test]
fn an_accepted_task_commits_its_start_and_then_reads_all_lanes() {
    let mut worker = stale();
    worker.others.clear();
    let mut turned = ranges();
    turned.reverse();
    accept(&mut worker, &turned).expect("it is accepted");
    assert_eq!(asked(&worker), [], "not before it is committed");
    let aborted = worker.end(passing());
    worker.wait(20);
    let transaction = worker.end(TransactionResult::Committed);
    assert_eq!(transaction.tasks[0].mark.resume, ResumeState::On);
    assert_eq!(transaction.tasks[0].offsets, aborted.tasks[0].offsets);
    let standing = |lane: &str, offset| (lane.to_owned(), Offset(offset), PositionAccuracy::Exact);
    assert!(
        worker.checkpoints.contains(&standing("source", 100)),
        "{:?}",
        worker.checkpoints
    );
    assert!(worker.checkpoints.contains(&standing("retry.5s", 3)));
    assert!(
        worker
            .others
            .contains(&Output::Report(Report::RepeatsAccepted { partition: P }))
    );
    assert_eq!(
        asked(&worker),
        [Lane::Replay, Lane::Tier(TierIndex(0)), Lane::Source]
    );
    assert!(
        !worker
            .others
            .iter()
            .any(|action| matches!(action, Output::Open { .. })),
        "they are open"
    );
}

#[test]
fn an_unaccepted_stale_task_is_released_without_a_checkpoint() {
    let mut worker = stale();
    worker.handle(Input::Shutdown(Vec::new()));
    assert!(worker.transactions.is_empty() && worker.checkpoints.is_empty());
    assert_eq!(
        worker.others.last(),
        Some(&Output::Stop(StopReason::Drained))
    );
}

#[test]
fn stale_positions_without_later_records_need_no_acceptance() {
    let mut worker = Worker::new(policy(&[]));
    worker.handle(Input::Assigned(vec![P]));
    let lanes = vec![
        LaneStart::Stale {
            from: Offset(5),
            to: Offset(5),
        },
        LaneStart::Fresh(Offset(0)),
        LaneStart::Fresh(Offset(0)),
    ];
    let epoch = worker.epoch();
    let found = Restored {
        mark: None,
        initial_partitions: InitialPartitionCount(1),
        lanes,
        topics: Vec::new(),
        keys: None,
        ..Restored::default()
    };
    worker.handle(Input::Restored(RestoredTask {
        partition: P,
        epoch,
        found: Box::new(found),
    }));
    worker.end(TransactionResult::Committed);
    assert_eq!(asked(&worker), [Lane::Control, Lane::Replay, Lane::Source]);
}
