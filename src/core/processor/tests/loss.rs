//! Losses stand in the mark until their acknowledgement is audited.

use super::deployment::Deployment;
use super::*;
use crate::core::control::{Command, Request};

fn loses(worker: &mut Worker, records: u64) -> Timestamp {
    worker.tell(Event::Deleted { partition: P, epoch: worker.epoch(), records });
    worker.core.tasks[&P].lost.unwrap().at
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
        vec![Record { key: Some(request.key()), value: Some(request.value()), ..record(0, "") }],
    );
}

/// What the commit says is lost that passes the source up to an offset.
fn lost_at(worker: &mut Worker, next: i64) -> Option<u64> {
    worker.tell(Event::Passed {
        partition: P,
        epoch: worker.epoch(),
        lane: Lane::Source,
        next: Offset(next),
    });
    worker.wait(200);
    worker.end(TransactionResult::Committed).tasks[0].mark.lost.map(|lost| lost.records)
}

#[test]
fn a_loss_outlives_restarts_and_its_acknowledgement_does() {
    let mut deployment = Deployment::new(policy(&[5]), 1);
    let seen = loses(&mut deployment.worker, 7);
    deployment.send(1);
    for lost in [Some(7), None] {
        deployment.run(200);
        deployment.restart();
        assert_eq!(deployment.worker.core.tasks[&P].lost.map(|lost| lost.records), lost);
        deployment.ask(Command::AcknowledgeLoss(seen));
    }
    assert_eq!(deployment.to(Target::Audit).len(), 1);
}

#[test]
fn an_acknowledgement_covers_only_what_was_seen() {
    for (more, lost) in [(0, None), (2, Some(9))] {
        let mut worker = Worker::running(policy(&[5]));
        let seen = loses(&mut worker, 7);
        acknowledges(&mut worker, seen);
        loses(&mut worker, more);
        assert_eq!(worker.end(TransactionResult::Committed).tasks[0].mark.lost, None);
        assert_eq!(lost_at(&mut worker, 9), lost);
    }
}

#[test]
fn an_acknowledgement_that_cannot_be_audited_changes_nothing() {
    let mut worker = Worker::running(policy(&[5]));
    let seen = loses(&mut worker, 7);
    acknowledges(&mut worker, seen);
    worker.end(TransactionResult::Aborted(AbortCause::Unwritable {
        target: Target::Audit,
        detail: String::new(),
    }));
    assert_eq!(lost_at(&mut worker, 7), Some(7));
}
