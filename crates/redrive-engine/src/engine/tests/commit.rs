//! When transactions begin, and how their results are applied.

use super::*;
use redrive_core::worker::read::RestoredTask;

#[test]
fn in_partition_order_only_a_prefix_of_settled_records_is_committed() {
    let mut worker = Worker::running(in_partition_order(policy(&[])));
    worker.fetch(
        Lane::Source,
        vec![record(0, "a"), record(1, "b"), record(2, "c")],
    );
    let first = worker.deliveries.remove(0);
    worker.answer(done());
    worker.answer(done());
    worker.wait(60);
    assert!(
        worker.transactions.is_empty(),
        "offset 0 is not settled: nothing behind it is written"
    );
    worker.handle(Input::Handled(vec![(first.id, done())]));
    let transaction = worker.end(TransactionResult::Committed);
    assert_eq!(
        (source_offset(&transaction), transaction.writes.len()),
        (Offset(3), 3)
    );
    assert!(worker.breaches().is_empty());
}

#[test]
fn a_transaction_begins_at_once_when_idle_and_after_the_commit_interval_under_load() {
    let mut worker = Worker::running(policy(&[]));
    worker.fetch(Lane::Source, vec![record(0, "a"), record(1, "b")]);
    worker.answer(done());
    assert!(
        worker.transactions.is_empty(),
        "another record is with the handler"
    );
    assert_eq!(
        worker.engine.poll_timeout(worker.now()),
        Some(Duration::from_millis(50))
    );
    worker.wait(50);
    assert_eq!(
        source_offset(&worker.end(TransactionResult::Committed)),
        Offset(1)
    );
    worker.answer(done());
    assert_eq!(
        source_offset(&worker.end(TransactionResult::Committed)),
        Offset(2),
        "nothing else is in flight"
    );
}

#[test]
fn a_backlog_lengthens_the_default_commit_interval_but_not_a_written_one() {
    let wait = |is_default, records| {
        let mut worker = Worker::running(Policy {
            concurrency: Some(1),
            adaptive_commit_interval: is_default,
            ..policy(&[])
        });
        let records = (0..records).map(|offset| record(offset, &offset.to_string()));
        worker.fetch(Lane::Source, records.collect());
        worker.answer(done());
        let timeout = worker.engine.poll_timeout(worker.now());
        timeout.unwrap().as_millis()
    };
    assert_eq!(
        [wait(true, 3), wait(true, 2), wait(false, 3)],
        [250, 50, 50]
    );
}

#[test]
fn after_an_abort_the_same_results_are_tried_again_and_no_handler_runs() {
    let mut worker = Worker::running(once(policy(&[5])));
    worker.fetch(Lane::Source, vec![record(0, "a"), record(1, "b")]);
    worker.answer(done());
    worker.answer(fails(Class::Transient));
    let first = worker.end(passing());
    assert!(worker.transactions.is_empty(), "it backs off");
    worker.wait(20);
    let second = worker.end(TransactionResult::Committed);
    assert!(worker.deliveries.is_empty());
    assert_eq!(first.tasks[0].offsets, second.tasks[0].offsets);
    assert_eq!(first.writes.len(), second.writes.len());
    assert!(second.tasks[0].mark.sequence > first.tasks[0].mark.sequence);
    let due =
        |transaction: &Transaction| header(&transaction.writes[1].headers, "redrive-due").unwrap();
    assert_eq!(
        (due(&first), due(&second)),
        ("1005000".to_owned(), "1005020".to_owned()),
        "from the time of writing"
    );
}

/// The first task always has more records than one transaction takes.
#[test]
fn a_task_with_large_records_does_not_starve_the_others() {
    let lanes: Vec<LaneStart> = policy(&[])
        .topic_lanes()
        .map(|_| LaneStart::Committed(Offset(0)))
        .collect();
    let mut worker = Worker::new(policy(&[]));
    let other = Partition(1);
    worker.handle(Input::Assigned(vec![P, other]));
    let epochs: Vec<Epoch> = worker
        .engine
        .assignment
        .tasks
        .iter()
        .map(|task| task.epoch)
        .collect();
    for (partition, epoch) in [P, other].into_iter().zip(epochs.clone()) {
        let found = Restored {
            mark: None,
            initial_partitions: InitialPartitionCount(1),
            lanes: lanes.clone(),
            topics: Vec::new(),
            keys: None,
            ..Restored::default()
        };
        worker.handle(Input::Restored(RestoredTask {
            partition,
            epoch,
            found: Box::new(found),
        }));
    }
    let large = || {
        let value = Some(Bytes::from(vec![0; 20 << 20]));
        Outcome::Done(vec![OutputRecord::new(OutputName::Main, None, value)])
    };
    let fetch =
        |worker: &mut Worker, partition: Partition, epoch, offsets: std::ops::Range<i64>| {
            let records = offsets
                .map(|offset| record(offset, &format!("{partition}-{offset}")))
                .collect();
            worker.handle(Input::Fetched {
                partition,
                epoch,
                lane: Lane::Source,
                records,
                filtered: Vec::new(),
            });
        };
    let answer = |worker: &mut Worker| {
        while !worker.deliveries.is_empty() {
            worker.answer(large());
        }
    };
    fetch(&mut worker, other, epochs[1], 0..1);
    fetch(&mut worker, P, epochs[0], 0..4);
    answer(&mut worker);
    worker.wait(1_000);
    for turn in 2..8 {
        let transaction = worker.transactions.remove(0);
        if transaction
            .writes
            .iter()
            .any(|write| write.partition == other)
        {
            return;
        }
        fetch(&mut worker, P, epochs[0], turn * 2..turn * 2 + 2);
        answer(&mut worker);
        worker.handle(Input::Transacted {
            transaction: transaction.id,
            result: TransactionResult::Committed,
        });
    }
    panic!("it never has its turn");
}

#[test]
fn an_unwritable_target_blocks_the_tasks_that_need_it_until_a_probe_succeeds() {
    let mut worker = Worker::running(once(policy(&[5])));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(fails(Class::Permanent));
    let unwritable = |target| {
        TransactionResult::Aborted(AbortCause::Unwritable {
            target,
            detail: "unknown topic".to_owned(),
        })
    };
    worker.end(unwritable(Target::DeadLetter));
    worker.fetch(Lane::Source, vec![record(1, "b")]);
    assert!(
        worker.deliveries.is_empty(),
        "a blocked task takes nothing on"
    );
    let blocked = |action: &&Output| {
        matches!(
            action,
            Output::Report(Report::Blocked {
                part: Part::Records,
                ..
            })
        )
    };
    assert_eq!(worker.others.iter().filter(blocked).count(), 1);
    worker.wait(1_000);
    assert_eq!(worker.transactions[0].probe, Some(Target::DeadLetter));
    worker.end(unwritable(Target::DeadLetter));
    worker.wait(1_999);
    assert!(worker.transactions.is_empty(), "the wait doubles");
    worker.wait(1);
    assert_eq!(
        source_offset(&worker.end(TransactionResult::Committed)),
        Offset(1)
    );
    assert_eq!(worker.deliveries.len(), 1, "it goes on");
}

#[test]
fn a_blocked_task_commits_its_offsets_again_and_stays_blocked() {
    let mut policy = once(policy(&[5]));
    policy.flow.recommit = Duration::from_millis(900);
    let mut worker = Worker::running(policy);
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(fails(Class::Permanent));
    let target = Target::DeadLetter;
    let detail = "unknown topic".to_owned();
    worker.end(TransactionResult::Aborted(AbortCause::Unwritable {
        target,
        detail,
    }));

    worker.wait(900);
    let again = worker.end(TransactionResult::Committed);
    assert_eq!(
        (again.writes.len(), again.records, again.probe),
        (0, 0, None)
    );
    let tier = Lane::Tier(TierIndex(0));
    let start = [
        (Lane::Source, Offset(0)),
        (Lane::Control, Offset(0)),
        (Lane::Replay, Offset(0)),
        (tier, Offset(0)),
    ];
    assert_eq!(again.tasks[0].offsets, start);
    assert!(
        worker.engine.assignment.committer.blocked().contains(&P)
            && worker
                .engine
                .assignment
                .tasks
                .get(P)
                .unwrap()
                .commit
                .backoff(Part::Records)
                .is_some()
    );

    worker.wait(100);
    let settled = worker.end(TransactionResult::Committed);
    assert_eq!(
        (settled.probe, settled.writes.len(), source_offset(&settled)),
        (Some(target), 2, Offset(1))
    );
    assert!(worker.engine.assignment.committer.blocked().is_empty());
    assert!(worker.breaches().is_empty());
}

fn fenced(slot: Slot) -> TransactionResult {
    fenced_in(1, slot)
}

fn fenced_in(generation: i32, slot: Slot) -> TransactionResult {
    TransactionResult::Fenced {
        slot,
        after: Duration::from_millis(5),
        generation: Generation(generation),
    }
}

fn stops_for(worker: &Worker) -> Option<usize> {
    worker.others.iter().find_map(|action| match action {
        Output::Stop(StopReason::DuplicateInstance { times }) => Some(*times),
        _ => None,
    })
}

/// A worker with one settled record, after ten that were committed.
fn settled_worker(flow: impl Fn(&mut Flow)) -> Worker {
    let mut policy = once(policy(&[]));
    flow(&mut policy.flow);
    let mut worker = Worker::running(policy);
    (0..10).for_each(|offset| commit(&mut worker, offset));
    worker.fetch(Lane::Source, vec![record(10, "b")]);
    worker.answer(done());
    worker.others.clear();
    worker
}

fn commit(worker: &mut Worker, offset: i64) {
    worker.fetch(Lane::Source, vec![record(offset, "a")]);
    worker.answer(done());
    worker.end(TransactionResult::Committed);
}

#[test]
fn the_newer_of_two_duplicate_instances_stops_at_its_first_fence() {
    let mut worker = Worker::running(once(policy(&[])));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(done());
    worker.end(fenced(Slot::Second));
    assert_eq!(stops_for(&worker), None, "only one producer decides");
    worker.wait(100);
    worker.others.clear();
    worker.end(fenced(Slot::First));
    assert_eq!(
        worker.others,
        [Output::Stop(StopReason::DuplicateInstance { times: 1 })]
    );
}

#[test]
fn a_blocked_task_is_probed_again_after_a_probe_failed_for_another_reason() {
    let mut worker = Worker::running(once(policy(&[])));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(done());
    let target = Target::Output;
    let detail = "unknown topic".to_owned();
    worker.end(TransactionResult::Aborted(AbortCause::Unwritable {
        target,
        detail,
    }));
    worker.wait(1_000);
    worker.end(passing());
    let wait = worker
        .engine
        .poll_timeout(worker.now())
        .expect("a wake-up of its own");
    worker.wait(u64::try_from(wait.as_millis()).unwrap());
    assert_eq!(worker.end(TransactionResult::Committed).probe, Some(target));
}

#[test]
fn a_reassigned_task_is_not_blocked_by_a_transaction_of_its_previous_epoch() {
    let mut worker = Worker::running(once(policy(&[])));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(done());
    worker.handle(Input::Lost(vec![P]));
    worker.handle(Input::Assigned(vec![P]));
    let detail = "unknown topic".to_owned();
    let cause = AbortCause::Unwritable {
        target: Target::Output,
        detail,
    };
    worker.end(TransactionResult::Aborted(cause));
    assert!(worker.engine.assignment.committer.blocked().is_empty());
}

#[test]
fn a_refused_write_that_belongs_to_no_record_blocks_only_its_task() {
    let mut worker = Worker::running(once(policy(&[])));
    let other = Partition(1);
    worker.handle(Input::Assigned(vec![other]));
    let epoch = worker.engine.assignment.tasks.get(other).unwrap().epoch;
    let found = Restored {
        mark: None,
        initial_partitions: InitialPartitionCount(2),
        lanes: vec![LaneStart::Committed(Offset(0))],
        topics: Vec::new(),
        keys: None,
        ..Restored::default()
    };
    worker.handle(Input::Restored(RestoredTask {
        partition: other,
        epoch,
        found: Box::new(found),
    }));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.handle(Input::Fetched {
        partition: other,
        epoch,
        lane: Lane::Source,
        records: vec![record(0, "b")],
        filtered: Vec::new(),
    });
    worker.answer(done());
    worker.answer(done());
    let cause = AbortCause::Refused {
        target: Target::State,
        partition: P,
        defect: RecordDefect::TooLarge,
        suspects: Suspects::OneOf(vec![7]),
        detail: "too large".to_owned(),
    };
    worker.end(TransactionResult::Aborted(cause));
    let next = worker.end(TransactionResult::Committed);
    assert_eq!(
        next.tasks
            .iter()
            .map(|task| task.partition)
            .collect::<Vec<_>>(),
        [other]
    );
}

#[test]
fn the_commit_mark_resolves_an_unknown_transaction_result() {
    let mark = |by, sequence| {
        Some(CommitMark {
            writer: WriterId(by),
            sequence: Sequence(sequence),
            initial_partitions: InitialPartitionCount(1),
            topic: None,
            resume: ResumeState::On,
            paused: false,
            has_withdrawals: false,
            has_unordered_retries: false,
            parking: None,
            growth: Default::default(),
            order_epoch: None,
            lost: None,
            recovery: Default::default(),
            has_entries: false,
            deferred: None,
            jobs: None,
        })
    };
    let cases = [
        (mark(7, 1), true),
        (mark(7, 0), false),
        (mark(8, 1), false),
        (None, false),
    ];
    for (found, committed) in cases {
        let mut worker = Worker::running(policy(&[]));
        worker.fetch(Lane::Source, vec![record(0, "a")]);
        worker.answer(done());
        let id = worker.end(TransactionResult::Unknown).id;
        worker.wait(60_000);
        assert!(
            worker.transactions.is_empty(),
            "no other transaction before that is known"
        );
        worker.handle(Input::ReadBack {
            transaction: id,
            marks: vec![(P, found)],
        });
        assert!(
            worker.transactions.is_empty(),
            "what did not take place is not repeated at once"
        );
        worker.wait(20);
        assert_eq!(worker.transactions.is_empty(), committed, "{found:?}");
    }
}

#[test]
fn a_first_start_is_committed_before_anything_is_read() {
    let mut worker = Worker::new(policy(&[5]));
    worker.handle(Input::Assigned(vec![P]));
    let lanes = [17, 0, 0, 0]
        .map(|offset| LaneStart::Fresh(Offset(offset)))
        .to_vec();
    let epoch = worker.epoch();
    worker.handle(Input::Restored(RestoredTask {
        partition: P,
        epoch,
        found: Box::new(Restored {
            mark: None,
            initial_partitions: InitialPartitionCount(1),
            lanes,
            topics: Vec::new(),
            keys: None,
            ..Restored::default()
        }),
    }));
    let open = |action: &Output| matches!(action, Output::Open { .. } | Output::Fetch { .. });
    assert!(!worker.others.iter().any(open));
    let start = worker.end(TransactionResult::Committed);
    let tier = Lane::Tier(TierIndex(0));
    let offsets = vec![
        (Lane::Source, Offset(17)),
        (Lane::Control, Offset(0)),
        (Lane::Replay, Offset(0)),
        (tier, Offset(0)),
    ];
    assert_eq!((start.records, &start.tasks[0].offsets), (0, &offsets));
    assert!(worker.others.iter().any(open));
}

#[test]
fn the_older_of_two_duplicate_instances_stops_after_five_fences_without_stable_commits() {
    let mut worker = settled_worker(|_| {});
    for fence in 0..5 {
        assert_eq!(stops_for(&worker), None, "after {fence} fences");
        worker.wait(5_000);
        worker.end(fenced(Slot::First));
    }
    assert_eq!(stops_for(&worker), Some(5));
}

#[test]
fn a_duplicate_instance_that_keeps_restarting_never_stops_the_older_one() {
    let mut worker = settled_worker(|_| {});
    let mut offset = 10;
    for life in 1..100 {
        // The duplicate fences it before or after joining, and it commits only once in between.
        worker.wait(60_000);
        worker.end(fenced_in(
            if life % 2 == 0 { life } else { life + 1 },
            Slot::First,
        ));
        worker.wait(100);
        worker.end(TransactionResult::Committed);
        offset += 1;
        worker.fetch(Lane::Source, vec![record(offset, "b")]);
        worker.answer(done());
        assert_eq!(stops_for(&worker), None, "life {life}");
    }
    // A duplicate that stays keeps fencing it within one generation.
    for _ in 0..5 {
        worker.wait(60_000);
        worker.end(fenced_in(1_000, Slot::First));
    }
    assert_eq!(stops_for(&worker), Some(5));
}

#[test]
fn a_worker_with_few_and_only_recent_commits_counts_as_the_newer_instance() {
    for (commits, millis, ends) in [(9, 59_999, Some(1)), (1, 60_000, None), (10, 0, None)] {
        let mut worker = Worker::running(once(policy(&[])));
        (0..commits).for_each(|offset| commit(&mut worker, offset));
        worker.fetch(Lane::Source, vec![record(commits, "b")]);
        worker.answer(done());
        worker.wait(millis);
        worker.end(fenced(Slot::First));
        assert_eq!(
            stops_for(&worker),
            ends,
            "{commits} commits, the first {millis} ms ago"
        );
    }
}

#[test]
fn fences_with_stable_commits_in_between_stop_nothing() {
    let mut worker = settled_worker(|_| {});
    for offset in 10..200 {
        worker.wait(100);
        worker.end(if offset % 11 == 1 {
            fenced(Slot::First)
        } else {
            TransactionResult::Committed
        });
        worker.fetch(Lane::Source, vec![record(offset + 1, "b")]);
        worker.answer(done());
    }
    assert_eq!(stops_for(&worker), None);
}

#[test]
fn a_draining_worker_yields_its_transactional_id_when_fenced() {
    let mut worker = settled_worker(|_| {});
    worker.handle(Input::Shutdown(Vec::new()));
    worker.end(fenced(Slot::First));
    assert_eq!(stops_for(&worker), Some(1));
}

#[test]
fn a_fence_stops_nothing_if_the_group_detects_duplicate_instances() {
    let mut worker = settled_worker(|flow| flow.twins = DuplicateInstances::Group);
    for _ in 0..20 {
        worker.wait(2_500);
        worker.end(fenced(Slot::First));
    }
    assert_eq!(stops_for(&worker), None);
}

#[test]
fn fences_stop_a_duplicate_that_the_group_does_not_stop_within_a_session() {
    let session = Duration::from_secs(15);
    let mut worker = settled_worker(|flow| flow.twins = DuplicateInstances::GroupWithin(session));
    let mut fences = 0;
    while stops_for(&worker).is_none() {
        worker.wait(2_500);
        worker.end(fenced(Slot::First));
        fences += 1;
        assert!(fences < 100, "forever");
    }
    assert_eq!(
        stops_for(&worker),
        Some(8),
        "the first after more than 15 s"
    );
}

#[test]
fn a_timed_out_transaction_does_not_indicate_a_duplicate_instance() {
    let mut worker = Worker::running(policy(&[]));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(done());
    for _ in 0..5 {
        worker.wait(5_000);
        let after = Duration::from_secs(10);
        let generation = Generation(1);
        worker.end(TransactionResult::Fenced {
            slot: Slot::First,
            after,
            generation,
        });
    }
    worker.wait(5_000);
    worker.end(TransactionResult::Committed);
    assert_eq!(stops_for(&worker), None);
}

#[test]
fn offsets_of_idle_lanes_are_committed_again() {
    let mut worker = Worker::running(policy(&[5]));
    worker.wait(3_600_000);
    let transaction = worker.end(TransactionResult::Committed);
    assert_eq!(
        (transaction.records, transaction.tasks[0].offsets.len()),
        (0, 4)
    );
    worker.wait(3_600_000);
    assert_eq!(worker.transactions.len(), 1);
}

#[test]
fn a_transaction_that_is_too_large_for_the_broker_is_retried_in_smaller_parts() {
    assert_retried_in_smaller_parts(|worker| {
        worker.end(passing());
    });
}

#[test]
fn a_transaction_that_times_out_at_its_commit_is_retried_in_smaller_parts() {
    assert_retried_in_smaller_parts(|worker| {
        let transaction = worker.end(TransactionResult::Unknown).id;
        worker.handle(Input::ReadBack {
            transaction,
            marks: vec![(P, None)],
        });
    });
}

fn assert_retried_in_smaller_parts(fail: fn(&mut Worker)) {
    let mut policy = policy(&[]);
    policy.flow.window = 64;
    let mut worker = Worker::running(policy);
    let big = |offset| Record {
        value: Some(Bytes::from(vec![0; 1 << 20])),
        key: None,
        ..record(offset, "")
    };
    worker.fetch(Lane::Source, (0..48).map(big).collect());
    let value = Some(Bytes::from(vec![0; 1 << 20]));
    for _ in 0..48 {
        let output = OutputRecord::new(OutputName::Main, None, value.clone());
        worker.answer(Outcome::Done(vec![output]));
    }
    let mut sizes = Vec::new();
    let mut committed = 0;
    for abort in [true, true, false, false, false, false, false, false] {
        if worker.transactions.is_empty() {
            worker.wait(5_000);
        }
        let Some(transaction) = worker.transactions.first() else {
            break;
        };
        let count = transaction.records;
        sizes.push(count);
        assert_eq!(
            source_offset(transaction),
            Offset(committed + i64::try_from(count).unwrap())
        );
        if abort {
            fail(&mut worker);
        } else {
            committed += i64::try_from(count).unwrap();
            worker.end(TransactionResult::Committed);
        }
    }
    assert_eq!(sizes, [32, 16, 8, 16, 24]);
    assert_eq!(committed, 48);
}

#[test]
fn a_transaction_far_below_the_size_limit_is_halved_by_its_first_timeout() {
    let timeouts: [fn(&mut Worker); 3] = [
        |worker| drop(worker.end(passing())),
        |worker| {
            worker.end(TransactionResult::Fenced {
                slot: Slot::First,
                after: Duration::from_secs(10),
                generation: Generation(1),
            });
        },
        |worker| {
            let transaction = worker.end(TransactionResult::Unknown).id;
            let marks = vec![(P, None)];
            worker.handle(Input::ReadBack { transaction, marks });
        },
    ];
    for time_out in timeouts {
        let mut worker = with_outputs(8, 256 << 10);
        let sizes = [(); 4].map(|()| {
            let size = worker.transactions[0].records;
            time_out(&mut worker);
            worker.wait(5_000);
            size
        });
        assert_eq!(sizes, [8, 4, 2, 1]);
    }
}

#[test]
fn the_abort_of_a_tiny_transaction_does_not_split_it() {
    let mut worker = with_outputs(8, 10);
    worker.end(passing());
    worker.wait(5_000);
    assert_eq!(worker.end(TransactionResult::Committed).records, 8);
}

/// A worker whose open transaction has this many outputs of `bytes` each.
fn with_outputs(count: i64, bytes: usize) -> Worker {
    let mut policy = policy(&[]);
    policy.flow.window = 64;
    let mut worker = Worker::running(policy);
    let records = (0..count).map(|offset| record(offset, ""));
    worker.fetch(Lane::Source, records.collect());
    for _ in 0..count {
        worker.answer(Outcome::Done(vec![OutputRecord::new(
            OutputName::Main,
            None,
            Some(Bytes::from(vec![0; bytes])),
        )]));
    }
    worker
}

#[test]
fn a_failed_probe_lets_other_tasks_commit_before_the_next_one() {
    let mut worker = Worker::running(once(policy(&[5])));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(fails(Class::Permanent));
    let target = Target::DeadLetter;
    let detail = "unknown topic".to_owned();
    worker.end(TransactionResult::Aborted(AbortCause::Unwritable {
        target,
        detail,
    }));
    worker.wait(1_000);
    let probe = worker.end(TransactionResult::Aborted(AbortCause::Transient {
        detail: "no answer".to_owned(),
    }));
    assert_eq!(probe.probe, Some(target));

    worker.wait(900);
    assert!(
        worker.transactions.is_empty(),
        "it is not tried again at once"
    );
    worker.wait(100);
    assert_eq!(worker.end(TransactionResult::Committed).probe, Some(target));
}
