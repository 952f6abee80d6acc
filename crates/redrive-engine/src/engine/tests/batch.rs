//! Calls that carry several records.

use super::deployment::Deployment;
use super::tenants::task;
use super::*;
use redrive_core::config::batch::BatchLimits;
use redrive_core::config::limits::Rate;
use redrive_core::config::policy::{Source, UnknownOutcome};
use redrive_core::record::HeaderName;
use redrive_core::worker::batch::OutcomeScope;
use redrive_core::worker::read::RestoredTask;

const LIMITS: BatchLimits = BatchLimits {
    max_records: 8,
    max_bytes: 1 << 20,
    max_wait: Duration::from_millis(10),
};

const OTHER: Partition = Partition(1);

fn batching(mut policy: Policy, limits: BatchLimits) -> Worker {
    policy.batch = Some(limits);
    let mut worker = Worker::new(policy.clone());
    add_task(&mut worker, &policy, P);
    worker
}

fn add_task(worker: &mut Worker, policy: &Policy, partition: Partition) -> Epoch {
    let lanes = policy
        .topic_lanes()
        .map(|_| LaneStart::Committed(Offset(0)));
    let found = Box::new(Restored {
        lanes: lanes.collect(),
        initial_partitions: InitialPartitionCount(2),
        ..Restored::default()
    });
    worker.handle(Input::Assigned(vec![partition]));
    let epoch = worker.engine.assignment.tasks.get(partition).unwrap().epoch;
    worker.handle(Input::Restored(RestoredTask {
        partition,
        epoch,
        found,
    }));
    epoch
}

/// Two tasks with one record each, whose batch is due.
fn two_tasks(policy: &Policy, keys: [&str; 2]) -> Worker {
    let mut worker = batching(policy.clone(), LIMITS);
    let epoch = add_task(&mut worker, policy, OTHER);
    worker.fetch(Lane::Source, vec![record(0, keys[0])]);
    worker.handle(Input::Fetched {
        partition: OTHER,
        epoch,
        lane: Lane::Source,
        records: vec![record(0, keys[1])],
        filtered: Vec::new(),
    });
    worker.wait(10);
    worker
}

/// Its window has room for several batches.
fn wide_policy() -> Policy {
    let mut policy = policy(&[5]);
    policy.flow.window = 64;
    policy
}

/// Records with keys of their own.
fn records(offsets: std::ops::Range<i64>) -> Vec<Record> {
    offsets
        .map(|offset| record(offset, &offset.to_string()))
        .collect()
}

fn offsets(batch: &Batch) -> Vec<i64> {
    batch
        .deliveries
        .iter()
        .map(|delivery| delivery.id.offset.0)
        .collect()
}

impl Worker {
    fn batches(&mut self) -> Vec<Batch> {
        std::mem::take(&mut self.batches)
    }

    fn sizes(&mut self) -> Vec<usize> {
        self.batches()
            .iter()
            .map(|batch| batch.deliveries.len())
            .collect()
    }

    fn end_batch(&mut self, batch: &Batch, scope: OutcomeScope, outcome: impl Fn(i64) -> Outcome) {
        let outcomes = batch
            .deliveries
            .iter()
            .map(|delivery| (delivery.id, outcome(delivery.id.offset.0)));
        let result = BatchResult {
            id: batch.id,
            excluded: Vec::new(),
            outcomes: outcomes.collect(),
            scope,
        };
        self.handle(Input::BatchEnded(result));
    }

    /// Commits everything that is settled, and returns how many records went to each target.
    fn commit_writes(&mut self) -> BTreeMap<Target, usize> {
        let mut counts = BTreeMap::new();
        self.wait(100);
        while !self.transactions.is_empty() {
            for write in self.end(TransactionResult::Committed).writes {
                *counts.entry(write.target).or_default() += 1;
            }
            self.wait(100);
        }
        counts.retain(|target, _| *target != Target::Cases);
        counts
    }
}

fn failing(cause: Cause) -> Outcome {
    Outcome::Failed(Failure::new(cause, ""))
}

#[test]
fn a_full_batch_is_sent_at_once_and_the_rest_after_max_wait() {
    let mut worker = batching(policy(&[5]), LIMITS);
    worker.fetch(Lane::Source, records(0..11));
    assert_eq!(worker.sizes(), [8]);
    assert_eq!(
        worker.engine.poll_timeout(worker.now()),
        Some(LIMITS.max_wait)
    );
    worker.wait(9);
    worker.fetch(Lane::Source, records(11..12));
    assert!(worker.sizes().is_empty());
    worker.wait(1);
    assert_eq!((worker.sizes(), worker.deliveries.len()), (vec![4], 0));
}

#[test]
fn each_record_of_a_batch_gets_its_own_fate_in_one_transaction() {
    let mut worker = batching(once(policy(&[5])), LIMITS);
    worker.fetch(Lane::Source, records(0..8));
    let batch = worker.batches().remove(0);
    worker.end_batch(&batch, OutcomeScope::Record, |offset| match offset {
        2 | 3 => failing(Cause::status(500)),
        5 => failing(Cause::status(422)),
        _ => done(),
    });
    assert_eq!(
        (worker.transactions[0].records, worker.sizes()),
        (8, vec![])
    );
    let expected = [
        (Target::Output, 5),
        (Target::Tier(TierIndex(0)), 2),
        (Target::DeadLetter, 1),
    ];
    assert_eq!(worker.commit_writes(), expected.into());
}

#[test]
fn a_refused_batch_is_halved_until_the_bad_record_is_alone() {
    let mut worker = batching(once(policy(&[5])), LIMITS);
    worker.fetch(Lane::Source, records(0..8));
    let mut open = VecDeque::from(worker.batches());
    let mut calls = Vec::new();
    while let Some(batch) = open.pop_front() {
        assert!(
            batch
                .deliveries
                .iter()
                .all(|delivery| (delivery.attempt, delivery.execution) == (1, 1))
        );
        calls.push(offsets(&batch));
        if offsets(&batch).contains(&5) {
            worker.end_batch(&batch, OutcomeScope::Call, |_| failing(Cause::status(400)));
        } else {
            worker.end_batch(&batch, OutcomeScope::Record, |_| done());
        }
        open.extend(worker.batches());
    }
    let halves: [&[i64]; 6] = [&[0, 1, 2, 3], &[4, 5, 6, 7], &[4, 5], &[6, 7], &[4], &[5]];
    assert_eq!(calls[1..], halves);
    assert_eq!(
        worker.commit_writes(),
        [(Target::Output, 7), (Target::DeadLetter, 1)].into()
    );
    assert_eq!(
        worker
            .engine
            .assignment
            .dispatcher
            .take_call_counts()
            .splits,
        3
    );
}

#[test]
fn a_record_with_an_unknown_outcome_is_retried_alone() {
    let policy = Policy {
        unknown: UnknownOutcome::Retry,
        ..once(policy(&[5]))
    };
    let mut worker = batching(policy, LIMITS);
    worker.fetch(Lane::Source, records(0..8));
    let batch = worker.batches().remove(0);
    worker.end_batch(&batch, OutcomeScope::Call, |_| failing(Cause::TimedOut));
    let copies = worker.end(TransactionResult::Committed).writes;
    let copies = copies
        .iter()
        .zip(0..)
        .map(|(copy, offset)| guard_fixture::as_record(copy, offset));
    worker.fetch(Lane::Tier(TierIndex(0)), copies.collect());
    worker.wait(10_000);
    assert_eq!(worker.sizes(), [1; 8]);
}

#[test]
fn a_batch_has_one_record_per_key_and_does_not_wait_for_those_behind_it() {
    let mut worker = batching(policy(&[5]), LIMITS);
    let keys = ["a", "b", "a", "b", "a"];
    worker.fetch(
        Lane::Source,
        (0..)
            .zip(keys)
            .map(|(offset, key)| record(offset, key))
            .collect(),
    );
    for expected in [[0, 1], [2, 3]] {
        let batches = worker.batches();
        assert_eq!(batches.iter().map(offsets).collect::<Vec<_>>(), [expected]);
        worker.end_batch(&batches[0], OutcomeScope::Record, |_| done());
    }
}

#[test]
fn a_batch_does_not_wait_for_the_deferred_records_of_its_key() {
    let mut policy = policy(&[5]);
    policy.commit_order = CommitOrder::Key;
    policy.out_of_order.queued = 10;
    policy.deferral.long_queue = 2;
    policy.batch = Some(BatchLimits {
        max_wait: Duration::from_secs(10),
        ..LIMITS
    });
    let mut deployment = Deployment::new(policy, 1);
    deployment.has_state_topic = true;
    deployment.restart();
    deployment.takes = 100;
    for _ in 0..100 {
        deployment.append(P, Lane::Source, record(0, "hot"));
    }
    deployment.run(1_000);
    assert!(task(&mut deployment.worker).deferral.count_of_key(b"hot") > 50);

    // Only the last record waits for its batch.
    deployment.run(25_000);

    assert_eq!(deployment.to(Target::Output).len(), 100);
}

#[test]
fn records_with_the_same_id_go_into_different_batches() {
    let mut policy = policy(&[5]);
    let name = HeaderName::from_static("id");
    policy.identity.event_id = Some(Source::Header(name.clone()));
    let mut worker = batching(policy, LIMITS);
    let mut records = records(0..4);
    for (record, id) in records.iter_mut().zip(["x", "y", "x", "z"]) {
        record.headers.push(Header {
            name: name.clone(),
            value: Some(id.into()),
        });
    }
    worker.fetch(Lane::Source, records);
    worker.wait(10);
    assert_eq!(
        worker.batches().iter().map(offsets).collect::<Vec<_>>(),
        [[0, 1], [2, 3]]
    );
}

#[test]
fn max_bytes_limits_a_batch_and_a_larger_record_is_sent_alone() {
    let mut worker = batching(
        policy(&[5]),
        BatchLimits {
            max_bytes: 10_000,
            ..LIMITS
        },
    );
    let mut records = records(0..5);
    for (record, size) in records.iter_mut().zip([3_000, 3_000, 3_000, 20_000, 1]) {
        record.value = Some(vec![0; size].into());
    }
    worker.fetch(Lane::Source, records);
    worker.wait(10);
    assert_eq!(worker.sizes(), [2, 1, 1, 1]);
}

#[test]
fn concurrency_counts_batches() {
    let mut worker = batching(
        Policy {
            concurrency: Some(2),
            ..wide_policy()
        },
        LIMITS,
    );
    worker.fetch(Lane::Source, records(0..30));
    let batches = worker.batches();
    assert_eq!(batches.len(), 2);
    worker.end_batch(&batches[0], OutcomeScope::Record, |_| done());
    assert_eq!(worker.sizes(), [8]);
}

#[test]
fn the_rate_limit_counts_records_and_still_fills_batches() {
    let mut policy = wide_policy();
    policy.limits.rate = Some(Rate {
        count: 500,
        per: Duration::from_secs(1),
    });
    let mut worker = batching(policy, LIMITS);
    worker.fetch(Lane::Source, records(0..100));
    (0..41).for_each(|_| worker.wait(1));
    assert_eq!(worker.sizes(), [5; 4]);
}

#[test]
fn a_record_that_waits_for_its_batch_is_not_sent_after_its_task_is_lost() {
    let mut worker = batching(policy(&[5]), LIMITS);
    worker.fetch(Lane::Source, records(0..3));
    worker.handle(Input::Lost(vec![P]));
    worker.wait(10);
    assert!(worker.sizes().is_empty());
}

#[test]
fn a_key_that_is_in_two_partitions_is_not_twice_in_a_batch() {
    assert_eq!(two_tasks(&policy(&[5]), ["a", "b"]).sizes(), [2]);
    assert_eq!(two_tasks(&policy(&[5]), ["a", "a"]).sizes(), [1, 1]);
}

#[test]
fn the_other_records_of_a_cancelled_batch_are_sent_again_in_the_same_attempt() {
    let mut worker = two_tasks(&policy(&[5]), ["a", "b"]);
    let batch = worker.batches().remove(0);
    worker.handle(Input::Lost(vec![OTHER]));
    worker.end_batch(&batch, OutcomeScope::Cancelled, |_| failing(Cause::Cut));
    let again = worker.batches().remove(0).deliveries;
    let again: Vec<_> = again
        .iter()
        .map(|delivery| (delivery.id.partition, delivery.attempt))
        .collect();
    assert_eq!(again, [(P, 1)]);
}
