//! How a record is degraded when the broker refuses it.

use super::*;
use redrive_core::config::policy::UnknownOutcome;

/// Refuses the first write of the open transaction, naming it unambiguously.
fn refuse(worker: &mut Worker, defect: RecordDefect) -> Write {
    let write = worker.transactions[0].writes[0].clone();
    let cause = AbortCause::Refused {
        target: write.target,
        partition: write.partition,
        defect,
        suspects: Suspects::Each(vec![0]),
        detail: "no".to_owned(),
    };
    worker.end(TransactionResult::Aborted(cause));
    write
}

fn next(worker: &Worker) -> Write {
    worker.transactions[0].writes[0].clone()
}

#[test]
fn a_refused_dead_letter_loses_its_details_then_its_value_and_then_blocks_its_task() {
    let mut worker = Worker::running(Policy {
        unknown: UnknownOutcome::DeadLetter,
        ..once(policy(&[]))
    });
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(fails(Class::Unknown));

    let whole = refuse(&mut worker, RecordDefect::TooLarge);
    assert_eq!(
        header(&whole.headers, "redrive-detail").as_deref(),
        Some("it broke")
    );
    let bare = refuse(&mut worker, RecordDefect::TooLarge);
    assert_eq!(header(&bare.headers, "redrive-detail"), None);
    assert_eq!(header(&bare.headers, "redrive-history"), None);
    assert_eq!(
        (&bare.value, header(&bare.headers, "redrive-payload-ref")),
        (&whole.value, None)
    );
    let reference = refuse(&mut worker, RecordDefect::TooLarge);
    assert_eq!((&reference.key, &reference.value), (&whole.key, &None));
    assert_eq!(
        header(&reference.headers, "redrive-payload-ref").as_deref(),
        Some("orders/0/0")
    );
    // The reason stays, because an operator must still verify the outcome.
    assert_eq!(
        header(&reference.headers, "redrive-class").as_deref(),
        Some("unknown")
    );
    assert_eq!(
        header(&reference.headers, "redrive-reason").as_deref(),
        Some("broken")
    );

    assert!(worker.transactions.is_empty());
    assert!(worker.engine.assignment.committer.blocked().contains(&P));
    worker.wait(1_000);
    assert_eq!(next(&worker).headers, reference.headers);
    worker.end(TransactionResult::Committed);
    assert!(
        worker.engine.assignment.committer.blocked().is_empty()
            && !worker.engine.shared.commit_queue.is_bisecting()
    );
}

#[test]
fn a_refused_retry_loses_its_details_and_then_is_dead_lettered_with_the_reason() {
    let mut worker = Worker::running(once(policy(&[5])));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(fails(Class::Transient));

    refuse(&mut worker, RecordDefect::TooLarge);
    let bare = refuse(&mut worker, RecordDefect::TooLarge);
    assert_eq!(header(&bare.headers, "redrive-detail"), None);
    let dead = next(&worker);
    assert_eq!(
        (dead.target, &dead.value),
        (Target::DeadLetter, &bare.value)
    );
    assert_eq!(
        header(&dead.headers, "redrive-reason").as_deref(),
        Some("too-large")
    );
    assert_eq!(
        header(&dead.headers, "redrive-class").as_deref(),
        Some("transient")
    );
    assert_eq!(
        header(&dead.headers, "redrive-attempt").as_deref(),
        Some("1")
    );
    let detail = header(&dead.headers, "redrive-detail").unwrap();
    assert_eq!(
        detail,
        "`retry.5s` refuses it: no (2 bytes of key and value); before that: it broke"
    );
}

#[test]
fn a_record_with_an_invalid_output_is_dead_lettered_as_refused_and_not_handled_again() {
    let mut worker = Worker::running(once(policy(&[5])));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(done());

    refuse(&mut worker, RecordDefect::Invalid);
    let dead = next(&worker);
    assert_eq!(
        (dead.target, dead.value),
        (Target::DeadLetter, Some(Bytes::from_static(b"v")))
    );
    assert_eq!(
        header(&dead.headers, "redrive-reason").as_deref(),
        Some("refused")
    );
    assert_eq!(
        header(&dead.headers, "redrive-class").as_deref(),
        Some("permanent")
    );
    // The handler did its work once.
    assert_eq!(
        header(&dead.headers, "redrive-attempt").as_deref(),
        Some("1")
    );
    assert_eq!(
        header(&dead.headers, "redrive-executions").as_deref(),
        Some("1")
    );
    assert!(worker.deliveries.is_empty());
}

#[test]
fn a_refused_hop_is_dead_lettered_with_its_previous_class() {
    let mut worker = Worker::running(once(policy(&[5, 60])));
    worker.fetch(Lane::Tier(TierIndex(0)), vec![waiting(0, 100_000)]);
    worker.wait(6_000);
    assert_eq!(next(&worker).target, Target::Tier(TierIndex(1)));
    refuse(&mut worker, RecordDefect::Invalid);
    refuse(&mut worker, RecordDefect::Invalid);
    let dead = next(&worker);
    assert_eq!(dead.target, Target::DeadLetter);
    assert_eq!(
        header(&dead.headers, "redrive-class").as_deref(),
        Some("transient")
    );
    assert_eq!(
        header(&dead.headers, "redrive-attempt").as_deref(),
        Some("1")
    );
}

#[test]
fn records_before_one_that_blocks_its_task_are_written() {
    let mut worker = Worker::running(once(policy(&[])));
    worker.fetch(
        Lane::Source,
        vec![record(0, "a"), record(1, "b"), record(2, "c")],
    );
    (0..3).for_each(|_| {
        worker.answer(fails(Class::Permanent));
    });
    let cause = AbortCause::Refused {
        target: Target::DeadLetter,
        partition: P,
        defect: RecordDefect::TooLarge,
        suspects: Suspects::Each(vec![2]),
        detail: "no".to_owned(),
    };
    worker.end(TransactionResult::Aborted(cause));
    worker.end(TransactionResult::Committed);
    for _ in 0..2 {
        assert_eq!(worker.transactions[0].records, 1);
        refuse(&mut worker, RecordDefect::TooLarge);
    }
    assert_eq!(
        worker.engine.assignment.tasks.get(P).unwrap().lanes[0].committed,
        Offset(1)
    );
    assert!(worker.engine.assignment.committer.blocked().contains(&P));
}
