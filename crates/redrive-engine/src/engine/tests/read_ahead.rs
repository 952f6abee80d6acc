//! Read-ahead: transactions that grow beyond the window under load.

use super::*;
use redrive_core::config::policy::UnknownOutcome;
use redrive_core::config::tenant::Tenant;
use redrive_core::worker::read::RestoredTask;

const BATCH: usize = 100;
/// The source's share of a window of 16.
const SHARE: usize = 12;

/// A worker with an endless backlog.
fn behind(change: impl FnOnce(&mut Policy)) -> Worker {
    let mut policy = policy(&[5]);
    policy.flow.batch = BATCH;
    change(&mut policy);
    let mut worker = Worker::running(policy);
    worker.fetch(
        Lane::Source,
        (0..10_000).map(|offset| record(offset, "")).collect(),
    );
    worker
}

/// Completes calls until no more start, and returns how many.
fn complete_calls(worker: &mut Worker, outcome: &Outcome) -> usize {
    let mut calls = 0;
    while !worker.deliveries.is_empty() {
        assert!(
            worker.deliveries.len() <= SHARE,
            "the window bounds what the handler has"
        );
        worker.answer(outcome.clone());
        calls += 1;
    }
    calls
}

/// The sizes of transactions that each stay open until the worker can do no more.
fn sizes(worker: &mut Worker, outcome: &Outcome) -> Vec<usize> {
    let turn = |_| {
        complete_calls(worker, outcome);
        worker.end(TransactionResult::Committed).records
    };
    (0..40).map(turn).collect()
}

#[test]
fn under_load_transactions_grow_to_the_batch() {
    let sizes = sizes(&mut behind(|_| {}), &done());
    assert!(
        sizes
            .iter()
            .all(|size| (BATCH..=BATCH + SHARE).contains(size)),
        "{sizes:?}"
    );
}

/// A worker whose task starts with a backlog of 5,000 records.
fn assigned(mut policy: Policy, start: fn(Offset) -> LaneStart) -> Worker {
    policy.flow.batch = BATCH;
    let found = Box::new(Restored {
        lanes: policy.topic_lanes().map(|_| start(Offset(0))).collect(),
        ends: vec![Offset(5_000)],
        ..Restored::default()
    });
    let mut worker = Worker::new(policy);
    worker.handle(Input::Assigned(vec![P]));
    let partition = P;
    let epoch = worker.epoch();
    worker.handle(Input::Restored(RestoredTask {
        partition,
        epoch,
        found,
    }));
    commit_all(&mut worker);
    worker
}

fn fetch_backlog(worker: &mut Worker) {
    worker.fetch(Lane::Source, (0..5_000).map(|at| record(at, "")).collect());
}

fn commit_all(worker: &mut Worker) {
    while !worker.transactions.is_empty() {
        worker.end(TransactionResult::Committed);
    }
}

#[test]
fn the_first_owner_of_a_task_fills_its_transactions_at_once() {
    let mut worker = assigned(policy(&[5]), LaneStart::Fresh);
    fetch_backlog(&mut worker);
    complete_calls(&mut worker, &done());
    assert!(worker.transactions[0].records >= BATCH);
}

#[test]
fn transactions_grow_gradually_over_records_that_may_have_crashed_an_earlier_owner() {
    let mut worker = assigned(policy(&[5]), LaneStart::Committed);
    fetch_backlog(&mut worker);
    let sizes = sizes(&mut worker, &done());
    assert_eq!(sizes[..5], [SHARE, 13, 15, 17, 19]);
    assert!(sizes[39] >= BATCH, "{sizes:?}");
}

/// The sizes of the transactions that handle a deferred backlog.
fn sizes_of_deferred(start: fn(Offset) -> LaneStart) -> Vec<usize> {
    let policy = Policy {
        tenants: Some(Arc::default()),
        ..policy(&[5])
    };
    let mut worker = assigned(policy, start);
    let tenant = Tenant::default();
    assert!(tenants::task(&mut worker).deferral.pause(tenant.clone()));
    fetch_backlog(&mut worker);
    commit_all(&mut worker);
    tenants::task(&mut worker).deferral.resume(&tenant);
    let turn = |_| {
        tenants::answer_loads(&mut worker);
        complete_calls(&mut worker, &done());
        worker.end(TransactionResult::Committed).records
    };
    (0..40).map(turn).collect()
}

#[test]
fn deferred_records_read_ahead_like_others() {
    let sizes = sizes_of_deferred(LaneStart::Fresh);
    // The first transaction stores the end of the pause.
    assert!(sizes[1] >= BATCH, "{sizes:?}");

    let sizes = sizes_of_deferred(LaneStart::Committed);
    assert!(sizes[..5].iter().all(|size| *size < 2 * SHARE), "{sizes:?}");
    assert!(sizes[39] >= BATCH, "{sizes:?}");
}

#[test]
fn without_a_batch_transactions_stay_within_the_window() {
    assert_eq!(
        sizes(&mut behind(|policy| policy.flow.batch = 0), &done()),
        [SHARE; 40]
    );
}

#[test]
fn large_outputs_limit_a_transaction_by_bytes() {
    let value = Some(vec![0; 1 << 20].into());
    let large = Outcome::Done(vec![OutputRecord::new(OutputName::Main, None, value)]);
    assert_eq!(
        sizes(&mut behind(|_| {}), &large)[39],
        SHARE + 7,
        "and 8 MiB"
    );
}

#[test]
fn large_records_without_output_limit_a_transaction_by_bytes() {
    let mut policy = policy(&[5]);
    policy.flow.batch = BATCH;
    let mut worker = Worker::running(policy);
    let value = Some(Bytes::from(vec![0; 1 << 20]));
    worker.fetch(
        Lane::Source,
        (0..1_000)
            .map(|offset| Record {
                value: value.clone(),
                ..record(offset, "")
            })
            .collect(),
    );
    assert_eq!(sizes(&mut worker, &Outcome::done())[0], SHARE + 7);
}

/// Whether one of the next transactions commits the first record of a lane.
fn soon_commits(worker: &mut Worker, lane: Lane, max_bytes: usize) -> bool {
    (0..40).any(|_| {
        *worker.engine.assignment.committer.max_bytes_mut() = max_bytes;
        while !worker.deliveries.is_empty() {
            worker.answer(done());
        }
        let transaction = worker.end(TransactionResult::Committed);
        transaction.tasks[0].offsets.contains(&(lane, Offset(1)))
    })
}

#[test]
fn a_retry_is_committed_while_a_backlog_fills_every_transaction() {
    let mut worker = behind(|policy| policy.flow.batch = 0);
    let tier = Lane::Tier(TierIndex(0));
    worker.fetch(tier, vec![waiting(0, 5_000)]);
    worker.wait(5_000);
    assert!(soon_commits(&mut worker, tier, 1));
}

#[test]
fn a_due_retry_is_handled_while_a_shorter_tier_has_a_backlog() {
    let mut worker = Worker::running(policy(&[5, 10]));
    let [short, long] = [0, 1].map(|index| Lane::Tier(TierIndex(index)));
    let backlog = (1..2_000).map(|offset| Record {
        key: None,
        ..waiting(offset, 5_000)
    });
    worker.fetch(short, backlog.collect());
    worker.fetch(long, vec![waiting(0, 10_000)]);
    worker.wait(5_000);
    worker.wait(5_000);
    assert!(soon_commits(&mut worker, long, 1 << 20));
}

#[test]
fn with_verify_transactions_stay_within_the_window() {
    let sizes = sizes(
        &mut behind(|policy| policy.unknown = UnknownOutcome::Verify),
        &done(),
    );
    assert_eq!(sizes.into_iter().max(), Some(SHARE));
}

#[test]
fn read_ahead_outlasts_a_slow_transaction_but_not_one_that_hangs() {
    let calls_after = |millis| {
        let mut worker = behind(|_| {});
        sizes(&mut worker, &done());
        worker.answer(done());
        worker.wait(millis);
        complete_calls(&mut worker, &done())
    };
    assert!(calls_after(500) > SHARE);
    assert_eq!(calls_after(2_000), SHARE);
}

#[test]
fn a_retried_transaction_allows_no_read_ahead() {
    let mut worker = behind(|_| {});
    sizes(&mut worker, &done());
    worker.end(passing());
    complete_calls(&mut worker, &done());
    worker.wait(20);
    assert_eq!(complete_calls(&mut worker, &done()), SHARE);
}

#[test]
fn batched_outcomes_produce_the_same_transaction_as_single_ones() {
    let strict = |policy: &mut Policy| policy.flow.batch = 0;
    let mut alone = behind(strict);
    let mut together = behind(strict);
    complete_calls(&mut alone, &done());
    let now = together.now();
    together.engine.handle(
        Input::Handled(
            together
                .deliveries
                .iter()
                .map(|delivery| (delivery.id, done()))
                .collect(),
        ),
        now,
    );
    let Some(Output::Transact(mut transaction)) = together.engine.poll() else {
        panic!("none")
    };
    transaction.writes.retain(|write| !is_checkpoint(write));
    assert_eq!(alone.transactions, [*transaction]);
}
