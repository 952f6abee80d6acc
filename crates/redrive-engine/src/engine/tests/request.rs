//! Operator requests are answered once, before any record, and even if other topics are unwritable.

use super::*;
use redrive_core::operator::control::{
    Answer, Command, Head, Reply, Request, RequestId, RequestStatus,
};
use redrive_core::record::position::{OffsetRange, TopicName};

fn asked(offset: i64, id: &str) -> Record {
    let topic = TopicName::new("orders");
    let range = OffsetRange {
        topic,
        partition: P,
        from: Offset(0),
        to: Offset(5),
    };
    let request = Request {
        id: id.parse().unwrap(),
        by: "ada".to_owned(),
        at: Timestamp::from_millis(WALL),
        ticket: None,
        command: Command::AcceptRepeats(vec![range]),
    };
    Record {
        key: Some(request.key()),
        value: Some(request.value()),
        ..record(offset, "")
    }
}

/// The responses in a transaction: the request, and whether it was applied.
fn answers(transaction: &Transaction) -> Vec<(String, RequestStatus)> {
    let cases = transaction
        .writes
        .iter()
        .filter(|write| write.target == Target::Cases);
    let read =
        |write: &Write| Answer::read(write.key.as_ref().unwrap(), write.value.as_deref()).unwrap();
    cases
        .map(read)
        .map(|(id, answer)| (id.to_string(), answer.unwrap().decision.status()))
        .collect()
}

fn written(transaction: &Transaction, target: Target) -> usize {
    transaction
        .writes
        .iter()
        .filter(|write| write.target == target)
        .count()
}

fn control_offset(transaction: &Transaction) -> Option<Offset> {
    let offsets = &transaction.tasks[0].offsets;
    offsets
        .iter()
        .find(|(lane, _)| *lane == Lane::Control)
        .map(|(_, offset)| *offset)
}

fn unwritable(target: Target) -> TransactionResult {
    TransactionResult::Aborted(AbortCause::Unwritable {
        target,
        detail: "unknown topic".to_owned(),
    })
}

/// A worker whose task has a dead letter that cannot be written.
fn blocked() -> Worker {
    let mut worker = Worker::running(once(policy(&[5])));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(fails(Class::Permanent));
    worker.end(unwritable(Target::DeadLetter));
    worker
}

#[test]
fn a_request_is_answered_and_audited_in_the_transaction_that_moves_its_lane() {
    let mut worker = Worker::running(policy(&[5]));
    worker.fetch(Lane::Control, vec![asked(0, "one"), asked(1, "two")]);
    let transaction = worker.end(TransactionResult::Committed);
    let refused = |id: &str| (id.to_owned(), RequestStatus::Refused);
    assert_eq!(answers(&transaction), [refused("one"), refused("two")]);
    assert_eq!(
        (
            written(&transaction, Target::Audit),
            transaction.writes.len()
        ),
        (2, 4)
    );
    assert_eq!(
        (control_offset(&transaction), transaction.records),
        (Some(Offset(2)), 2)
    );
    let told = |action: &&Output| matches!(action, Output::Report(Report::Answered { .. }));
    assert_eq!(worker.others.iter().filter(told).count(), 2);
    assert!(worker.transactions.is_empty() && worker.breaches().is_empty());
}

#[test]
fn a_response_survives_an_abort_and_is_reported_once() {
    let mut worker = Worker::running(policy(&[5]));
    worker.fetch(Lane::Control, vec![asked(0, "one")]);
    let first = worker.end(passing());
    worker.wait(20);
    let second = worker.end(TransactionResult::Committed);
    let values = |transaction: &Transaction| {
        transaction
            .writes
            .iter()
            .map(|write| (write.key.clone(), write.value.clone()))
            .collect::<Vec<_>>()
    };
    assert_eq!(values(&first), values(&second));
    let told = |action: &&Output| matches!(action, Output::Report(Report::Answered { .. }));
    assert_eq!(worker.others.iter().filter(told).count(), 1);
}

#[test]
fn an_invalid_request_is_audited_once_and_blocks_nothing() {
    let mut worker = Worker::running(policy(&[5]));
    let mut junk = record(0, "");
    junk.unnamed_headers = 1;
    worker.fetch(Lane::Control, vec![junk, asked(1, "one")]);
    let transaction = worker.end(TransactionResult::Committed);
    assert_eq!(
        answers(&transaction),
        [("one".to_owned(), RequestStatus::Refused)]
    );
    let targets: Vec<Target> = transaction
        .writes
        .iter()
        .map(|write| write.target)
        .collect();
    assert_eq!(targets, [Target::Audit, Target::Cases, Target::Audit]);
    assert_eq!(control_offset(&transaction), Some(Offset(2)));
}

#[test]
fn requests_are_answered_while_handlers_fill_the_window() {
    let mut policy = policy(&[5]);
    policy.flow.window = 4;
    let mut worker = Worker::running(policy);
    worker.fetch(
        Lane::Source,
        (0..4)
            .map(|offset| record(offset, &format!("{offset}")))
            .collect(),
    );
    assert!(!worker.deliveries.is_empty());
    worker.fetch(Lane::Control, vec![asked(0, "one")]);
    worker.wait(50);
    let transaction = worker.end(TransactionResult::Committed);
    assert_eq!(
        (answers(&transaction).len(), source_offset(&transaction)),
        (1, Offset(0))
    );
}

#[test]
fn a_blocked_task_answers_and_stays_blocked() {
    let mut worker = blocked();
    worker.others.clear();
    worker.fetch(Lane::Control, vec![asked(0, "one")]);
    let transaction = worker.end(TransactionResult::Committed);
    assert_eq!((answers(&transaction).len(), transaction.probe), (1, None));
    assert_eq!(
        (source_offset(&transaction), control_offset(&transaction)),
        (Offset(0), Some(Offset(1)))
    );
    assert!(
        worker
            .engine
            .assignment
            .tasks
            .get(P)
            .unwrap()
            .commit
            .backoff(Part::Records)
            .is_some()
    );
    let fetches = |action: &&Output| {
        matches!(
            action,
            Output::Fetch {
                lane: Lane::Control,
                ..
            }
        )
    };
    assert_eq!(
        worker.others.iter().filter(fetches).count(),
        1,
        "it keeps fetching requests"
    );

    worker.wait(1_000);
    let probe = worker.end(TransactionResult::Committed);
    assert_eq!(
        (probe.probe, written(&probe, Target::DeadLetter)),
        (Some(Target::DeadLetter), 1)
    );
    assert!(
        worker.engine.assignment.committer.blocked().is_empty() && worker.breaches().is_empty()
    );
}

#[test]
fn unwritable_responses_block_no_records() {
    for target in [Target::Cases, Target::Audit] {
        let mut worker = Worker::running(policy(&[]));
        worker.fetch(Lane::Source, vec![record(0, "a"), record(1, "b")]);
        worker.answer(done());
        worker.fetch(Lane::Control, vec![asked(0, "one")]);
        worker.wait(50);
        worker.end(unwritable(target));
        let told = |action: &&Output| {
            matches!(
                action,
                Output::Report(Report::Blocked {
                    part: Part::Requests,
                    ..
                })
            )
        };
        assert_eq!(worker.others.iter().filter(told).count(), 1);
        let first = worker.end(TransactionResult::Committed);
        assert_eq!(
            (source_offset(&first), answers(&first).len()),
            (Offset(1), 0),
            "the record is committed"
        );

        worker.wait(1_000);
        assert_eq!(worker.transactions[0].probe, Some(target));
        let answered = worker.end(TransactionResult::Committed);
        assert_eq!(
            (answers(&answered).len(), control_offset(&answered)),
            (1, Some(Offset(1)))
        );
        worker.answer(done());
        let second = worker.end(TransactionResult::Committed);
        assert_eq!(
            (
                source_offset(&second),
                worker.engine.assignment.committer.blocked().len()
            ),
            (Offset(2), 0)
        );
    }
}

#[test]
fn a_task_with_both_parts_blocked_probes_each_alone() {
    let mut worker = blocked();
    worker.fetch(Lane::Control, vec![asked(0, "one")]);
    worker.end(unwritable(Target::Audit));
    worker.wait(1_000);
    let first = worker.end(TransactionResult::Committed);
    worker.wait(1);
    let second = worker.end(TransactionResult::Committed);
    let mut probes = [first.probe, second.probe];
    probes.sort();
    assert_eq!(probes, [Some(Target::DeadLetter), Some(Target::Audit)]);
    assert_eq!((first.writes.len(), second.writes.len()), (2, 2));
    assert!(
        worker.engine.assignment.committer.blocked().is_empty() && worker.breaches().is_empty()
    );
}

#[test]
fn a_blocked_task_commits_its_responses_before_it_is_released() {
    let mut worker = blocked();
    worker.fetch(Lane::Control, vec![asked(0, "one")]);
    worker.end(passing());
    worker.handle(Input::Revoked(vec![P]));
    let back = |action: &&Output| matches!(action, Output::Release { .. });
    assert_eq!(worker.others.iter().filter(back).count(), 0);
    worker.wait(20);
    assert_eq!(answers(&worker.end(TransactionResult::Committed)).len(), 1);
    assert_eq!(
        worker.others.iter().filter(back).count(),
        1,
        "what is blocked is the next owner's"
    );
}

#[test]
fn an_audit_record_names_the_operator_command_pipeline_and_result() {
    let mut worker = Worker::running(policy(&[5]));
    worker.fetch(Lane::Control, vec![asked(0, "one")]);
    let transaction = worker.end(TransactionResult::Committed);
    let line = transaction
        .writes
        .iter()
        .find(|write| write.target == Target::Audit)
        .unwrap();
    let line: serde_json::Value = serde_json::from_slice(line.value.as_ref().unwrap()).unwrap();
    let told =
        ["by", "what", "pipeline", "result", "request"].map(|name| line[name].as_str().unwrap());
    assert_eq!(
        told,
        [
            "ada",
            "accept-repeats orders/0/0-5",
            "orders",
            "refused",
            "one"
        ]
    );
    assert_eq!((&line["at"], &line["partition"]), (&WALL.into(), &0.into()));
    assert!(
        line["words"]
            .as_str()
            .unwrap()
            .contains("waits for nothing"),
        "{line}"
    );
}

#[test]
fn the_report_of_a_response_names_its_request() {
    let mut worker = Worker::running(policy(&[]));
    worker.fetch(Lane::Control, vec![asked(0, "one")]);
    worker.end(TransactionResult::Committed);
    let reply = worker.others.iter().find_map(|action| match action {
        Output::Report(Report::Answered { reply, .. }) => Some(reply),
        _ => None,
    });
    let Reply {
        head: Head { id, .. },
        answer,
        ..
    } = &**reply.expect("a report");
    assert_eq!(id.as_ref().map(RequestId::as_str), Some("one"));
    assert_eq!(answer.decision.status(), RequestStatus::Refused);
}
