//! Each run-time invariant is reported when it is violated, and only then.

use redrive_core::record::class::Verdict;
use redrive_core::worker::invariant::Invariant;

use super::*;
use crate::delivery::{DeliveryStage, Disposition};
use crate::dispatch::Completion;
use crate::state::ordering::KeyOrder;

impl Worker {
    /// The ids of the breaches reported so far.
    fn broken(&self) -> Vec<Invariant> {
        let breach = |action: &Output| match action {
            Output::Report(Report::InvariantViolated(breach)) => Some(breach.id),
            _ => None,
        };
        self.others.iter().filter_map(breach).collect()
    }

    fn task(&mut self) -> &mut Task {
        self.engine.assignment.tasks.get_mut(P).unwrap()
    }

    /// With two settled records in its open transaction.
    fn in_transaction() -> Self {
        let mut worker = Self::running(policy(&[]));
        worker.fetch(Lane::Source, vec![record(0, "a"), record(1, "b")]);
        worker.answer(done());
        worker.answer(done());
        worker.wait(50);
        assert_eq!(worker.transactions[0].records, 2);
        worker
    }

    /// Forgets the first record of the open transaction.
    fn forget_a_result(&mut self) {
        self.task().lanes[0].window.forget_first();
    }
}

#[test]
fn r1_a_commit_past_a_missing_record_is_reported() {
    let mut worker = Worker::in_transaction();
    worker.forget_a_result();
    worker.end(TransactionResult::Committed);
    assert_eq!(worker.broken(), [Invariant::ONE_FATE_PER_RECORD]);
}

#[test]
fn r2_a_task_released_during_its_transaction_is_reported() {
    for (result, epochs) in [
        (TransactionResult::Committed, 1),
        (passing(), 1),
        (TransactionResult::Committed, 2),
    ] {
        let mut worker = Worker::in_transaction();
        let now = worker.now();
        let engine = &mut worker.engine;
        let cx = &mut Context::new(&engine.config, &mut engine.shared, now);
        engine.assignment.remove(P, cx);
        if epochs == 2 {
            worker.handle(Input::Assigned(vec![P]));
        }
        worker.end(result);
        assert_eq!(worker.broken(), [Invariant::COMMIT_ONLY_IN_CURRENT_EPOCH]);
    }
}

#[test]
fn r2_a_task_lost_during_its_transaction_is_not_a_breach() {
    for result in [TransactionResult::Committed, passing()] {
        let mut worker = Worker::in_transaction();
        worker.handle(Input::Lost(vec![P]));
        worker.handle(Input::Assigned(vec![P]));
        worker.end(result);
        assert_eq!(worker.broken(), []);
    }
}

#[test]
fn r3_a_record_handled_before_it_is_due_is_reported() {
    let mut worker = Worker::running(policy(&[5]));
    worker.fetch(
        Lane::Tier(TierIndex(0)),
        vec![waiting(0, 5_000), waiting(1, 5_000)],
    );
    worker.wait(5_000);
    let later = worker.now().mono.plus(Duration::from_millis(1));
    let DeliveryStage::Queued(second) = &mut worker
        .task()
        .lane_mut(Lane::Tier(TierIndex(0)))
        .unwrap()
        .window
        .entry(Offset(1))
        .unwrap()
        .stage
    else {
        panic!("it waits for its key")
    };
    second.release = Some(later);
    worker.answer(done());
    assert_eq!(worker.deliveries.len(), 1);
    assert_eq!(worker.broken(), [Invariant::NOT_HANDLED_BEFORE_DUE]);
}

#[test]
fn r4_a_retry_after_the_last_attempt_is_reported() {
    let mut worker = Worker::running(once(policy(&[5])));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    let most = worker.engine.config.policy.schedule.most_attempts();
    let DeliveryStage::Running(pending) = &worker.task().lanes[0]
        .window
        .entry(Offset(0))
        .unwrap()
        .stage
    else {
        panic!("it runs")
    };
    let mut pending = pending.clone();
    Arc::make_mut(&mut pending.envelope).life.attempt = most;
    let verdict = Verdict {
        class: Class::Transient,
        reason: Reason::Timeout,
    };
    let fate = Disposition::Retry {
        tier: TierIndex(0),
        due: Timestamp::from_millis(WALL),
        verdict,
    };
    let id = worker.deliveries[0].id;
    let now = worker.now();
    let engine = &mut worker.engine;
    let cx = &mut Context::new(&engine.config, &mut engine.shared, now);
    let task = engine.assignment.tasks.get_mut(P).unwrap();
    let completion = Completion { id, pending, fate };
    ordering::complete(task, completion, &mut engine.assignment.dispatcher, cx);
    worker.wait(50);
    assert_eq!(worker.broken(), [Invariant::ATTEMPTS_WITHIN_LIMIT]);
}

#[test]
fn r6_a_result_missing_after_an_abort_is_reported() {
    let mut worker = Worker::in_transaction();
    worker.forget_a_result();
    worker.end(passing());
    assert_eq!(worker.broken(), [Invariant::ABORT_KEEPS_RESULTS]);
}

#[test]
fn r6_a_position_moved_by_an_abort_is_reported() {
    let mut worker = Worker::running(policy(&[]));
    worker.wait(3_600_000);
    worker.task().lanes[0].committed = Offset(1);
    worker.end(passing());
    assert_eq!(worker.broken(), [Invariant::ABORT_KEEPS_RESULTS]);
}

#[test]
fn r9_a_record_handled_without_owning_its_key_is_reported() {
    let mut worker = Worker::running(policy(&[]));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.task().order = KeyOrder::new(1);
    worker.answer(done());
    assert_eq!(worker.broken(), [Invariant::ONE_CALL_PER_KEY]);
}
