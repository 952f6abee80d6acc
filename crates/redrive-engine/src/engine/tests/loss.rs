//! A loss stays in the commit mark until its acknowledgement is audited.

use super::deployment::Deployment;
use super::*;
use redrive_core::operator::control::{Command, Request};

fn loses(worker: &mut Worker, from: i64, to: i64) -> Timestamp {
    worker.handle(Input::Deleted {
        partition: P,
        epoch: worker.epoch(),
        lane: Lane::Source,
        offsets: Offset(from)..Offset(to),
    });
    worker.now().wall
}

fn acknowledges(worker: &mut Worker, seen: Timestamp) {
    let request = Request {
        id: "1".parse().unwrap(),
        by: "ada".to_owned(),
        at: seen,
        ticket: None,
        command: Command::AcknowledgeLoss(seen),
    };
    worker.fetch(
        Lane::Control,
        vec![Record {
            key: Some(request.key()),
            value: Some(request.value()),
            ..record(0, "")
        }],
    );
}

/// The loss in the next commit mark.
fn commits(worker: &mut Worker) -> Option<u64> {
    worker.wait(200);
    worker.end(TransactionResult::Committed).tasks[0]
        .mark
        .lost
        .map(|lost| lost.records)
}

#[test]
fn a_loss_and_its_acknowledgement_survive_restarts() {
    let mut deployment = Deployment::new(policy(&[5]), 1);
    let seen = loses(&mut deployment.worker, 0, 7);
    for lost in [Some(7), None] {
        deployment.run(200);
        deployment.restart();
        assert_eq!(
            deployment
                .worker
                .engine
                .assignment
                .tasks
                .get(P)
                .unwrap()
                .control
                .lost
                .map(|lost| lost.records),
            lost
        );
        deployment.ask(Command::AcknowledgeLoss(seen));
    }
    assert_eq!(deployment.to(Target::Audit).len(), 1);
}

#[test]
fn a_loss_survives_an_offset_reset_until_it_is_acknowledged() {
    let mut deployment = Deployment::new(policy(&[5]), 1);
    let seen = loses(&mut deployment.worker, 0, 7);
    for lost in [Some(7), None] {
        deployment.run(200);
        deployment.rewind();
        deployment.run(200);
        let marked = deployment.marks.get(&P).and_then(|mark| mark.lost);
        assert_eq!(marked.map(|lost| lost.records), lost);
        deployment.ask(Command::AcknowledgeLoss(seen));
    }
}

#[test]
fn a_loss_is_marked_once_by_the_commit_that_passes_it() {
    let mut worker = Worker::running(policy(&[5]));
    worker.fetch(Lane::Source, vec![record(0, "a"), record(1, "a")]);
    loses(&mut worker, 2, 9);
    worker.fetch(Lane::Source, vec![record(9, "a")]);
    for lost in [None, Some(7), Some(7)] {
        worker.answer(done());
        assert_eq!(commits(&mut worker), lost);
    }
}

#[test]
fn an_acknowledgement_covers_only_what_was_seen() {
    let mut worker = Worker::running(policy(&[5]));
    let seen = loses(&mut worker, 0, 7);
    loses(&mut worker, 7, 9);
    acknowledges(&mut worker, seen);
    assert_eq!(
        [commits(&mut worker), commits(&mut worker)],
        [Some(7), Some(2)]
    );
}

#[test]
fn an_acknowledgement_that_cannot_be_audited_changes_nothing() {
    let mut worker = Worker::running(policy(&[5]));
    let seen = loses(&mut worker, 0, 7);
    commits(&mut worker);
    acknowledges(&mut worker, seen);
    worker.end(TransactionResult::Aborted(AbortCause::Unwritable {
        target: Target::Audit,
        detail: String::new(),
    }));
    loses(&mut worker, 7, 9);
    assert_eq!(commits(&mut worker), Some(9));
}

#[test]
fn a_loss_of_the_copier_is_marked_although_its_size_is_unknown() {
    let mut worker = Worker::running(policy(&[5]));
    worker.handle(Input::LostUncopied {
        partition: P,
        records: 0,
    });
    assert_eq!(commits(&mut worker), Some(0));
    worker.wait(200);
    assert!(worker.transactions.is_empty());
}

#[test]
fn a_loss_of_the_copier_is_marked_once_and_stays_until_it_is_acknowledged() {
    let mut worker = Worker::running(policy(&[5]));
    // The second arrives during the transaction of the first.
    for records in [7, 2] {
        let partition = P;
        worker.handle(Input::LostUncopied { partition, records });
        worker.wait(200);
    }
    assert_eq!(
        [commits(&mut worker), commits(&mut worker)],
        [Some(7), Some(9)]
    );
    let seen = worker.now().wall;
    acknowledges(&mut worker, seen);
    assert_eq!(commits(&mut worker), None);
}

#[test]
fn a_loss_that_the_restore_finds_is_marked_after_an_abort() {
    let mut worker = Worker::new(policy(&[]));
    worker.handle(Input::Assigned(vec![P]));
    let mut found = Box::new(Restored {
        lanes: policy(&[])
            .topic_lanes()
            .map(|_| LaneStart::Committed(Offset(0)))
            .collect(),
        ..Restored::default()
    });
    found.finished.deferrals.lost = 3;
    worker.handle(Input::Restored(RestoredTask {
        partition: P,
        epoch: worker.epoch(),
        found,
    }));
    worker.end(passing());
    assert_eq!(commits(&mut worker), Some(3));
}
