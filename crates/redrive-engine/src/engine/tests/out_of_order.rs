//! Commits in key order, hot keys, and the memory budget.

use redrive_core::config::sources::{Sources, TopicList};
use redrive_core::state::StateEntry;
use redrive_core::state::finished::{FinishedField, FinishedOffsets};
use redrive_core::worker::read::RestoredTask;

use super::*;

fn offsets(ranges: &[(i64, i64)]) -> FinishedOffsets {
    let ranges = ranges.iter();
    ranges
        .map(|(from, to)| Offset(*from)..Offset(*to))
        .collect()
}

/// One record for each character, which is its key.
fn records(keys: &str) -> Vec<Record> {
    let keys = (0..).zip(keys.chars());
    keys.map(|(offset, key)| record(offset, &key.to_string()))
        .collect()
}

impl Worker {
    /// A worker whose source is committed at 0, with these offsets finished.
    fn resuming(policy: Policy, finished: FinishedOffsets) -> Self {
        let lanes = policy
            .topic_lanes()
            .map(|_| LaneStart::Committed(Offset(0)));
        let mut found = Box::new(Restored {
            lanes: lanes.collect(),
            ..Restored::default()
        });
        let mut worker = Self::new(policy);
        worker.handle(Input::Assigned(vec![P]));
        let partition = P;
        let epoch = worker.epoch();
        found.finished = RestoredFinished {
            deferrals: Box::default(),
            entries: (!finished.is_empty())
                .then(|| ("source".to_owned(), finished.clone()))
                .into_iter()
                .collect(),
            lanes: [(Lane::Source, finished)].into(),
        };
        worker.handle(Input::Restored(RestoredTask {
            partition,
            epoch,
            found,
        }));
        worker
    }

    fn called(&self) -> Vec<i64> {
        let calls = self.deliveries.iter();
        calls.map(|delivery| delivery.id.offset.0).collect()
    }

    fn complete(&mut self, offset: i64) {
        let index = self.called().iter().position(|at| *at == offset).unwrap();
        let delivery = self.deliveries.remove(index).id;
        let outcome = done();
        self.handle(Input::Handled(vec![(delivery, outcome)]));
    }

    /// Commits the next transaction. Returns its source offset, its finished offsets, and whether
    /// it has written their entry.
    fn commit_next(&mut self) -> (i64, FinishedField, bool) {
        self.wait(50);
        let task = &self.transactions[0].tasks[0];
        let metadata = task.metadata(Lane::Source);
        let transaction = self.end(TransactionResult::Committed);
        assert!(self.breaches().is_empty());
        let mut keys = transaction.writes.iter().flat_map(|write| &write.key);
        (
            source_offset(&transaction).0,
            FinishedField::read(&metadata).unwrap(),
            keys.any(|key| {
                matches!(
                    StateEntry::read(Some(key), None),
                    Ok(StateEntry::Finished(_))
                )
            }),
        )
    }
}

#[test]
fn results_are_committed_past_a_slow_call_and_the_offset_follows_when_it_ends() {
    let mut worker = Worker::resuming(policy(&[]), offsets(&[]));
    worker.fetch(Lane::Source, records("abac"));
    worker.complete(1);
    worker.complete(3);
    let (offset, field, has_entry) = worker.commit_next();
    assert_eq!(
        (offset, field.listed, has_entry),
        (0, offsets(&[(1, 2), (3, 4)]), true)
    );

    worker.complete(0);
    let (offset, field, has_entry) = worker.commit_next();
    assert_eq!(
        (offset, field.listed, has_entry),
        (2, offsets(&[(3, 4)]), true)
    );

    worker.complete(2);
    assert_eq!(worker.commit_next(), (4, FinishedField::default(), true));
}

/// Completes a call and commits it. Returns the checkpoint of that commit, if it has one.
fn checkpoint_with(worker: &mut Worker, offset: i64) -> Option<(i64, PositionAccuracy)> {
    worker.complete(offset);
    worker.commit_next();
    let (_, offset, accuracy) = worker.checkpoints.pop()?;
    Some((offset.0, accuracy))
}

#[test]
fn a_lane_that_has_only_a_slow_call_left_has_an_exact_checkpoint() {
    let mut worker = Worker::resuming(policy(&[]), offsets(&[]));
    worker.fetch(Lane::Source, records("abcd"));
    let checkpoints = [0, 2, 3, 1].map(|offset| checkpoint_with(&mut worker, offset));
    let expected = [
        Some((1, PositionAccuracy::AtLeast)),
        None,
        Some((1, PositionAccuracy::Exact)),
        Some((4, PositionAccuracy::AtLeast)),
    ];
    assert_eq!(checkpoints, expected);
}

#[test]
fn a_busy_lane_has_exact_checkpoints_once_its_offset_has_stood_still_for_a_second() {
    let mut worker = Worker::resuming(policy(&[]), offsets(&[]));
    worker.fetch(Lane::Source, records("abcdef"));
    checkpoint_with(&mut worker, 0);
    assert_eq!(checkpoint_with(&mut worker, 2), None);
    worker.wait(1_000);
    let checkpoints = [3, 4].map(|offset| checkpoint_with(&mut worker, offset));
    assert_eq!(checkpoints, [Some((1, PositionAccuracy::Exact)); 2]);
}

#[test]
fn the_next_owner_skips_finished_records_with_either_commit_order() {
    for policy in [policy(&[]), policy(&[])] {
        let mut worker = Worker::resuming(policy, offsets(&[(1, 3), (4, 5)]));
        worker.fetch(Lane::Source, records("abcdef"));
        assert_eq!(worker.called(), [0, 3, 5]);
        worker.complete(0);
        let (offset, field, _) = worker.commit_next();
        assert_eq!((offset, field.listed), (3, offsets(&[(4, 5)])));
    }
}

#[test]
fn an_unfinished_record_that_was_compacted_is_passed() {
    let mut worker = Worker::resuming(policy(&[]), offsets(&[(1, 3)]));
    worker.fetch(Lane::Source, vec![record(1, "a")]);
    assert_eq!(worker.commit_next().0, 3);
}

#[test]
fn finished_records_are_skipped_when_the_committed_offset_has_passed_them_before_the_reader() {
    let mut worker = Worker::resuming(policy(&[]), offsets(&[(1, 5)]));
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.complete(0);
    assert_eq!(worker.commit_next().0, 5);

    worker.fetch(Lane::Source, records("abcdef").split_off(1));

    assert_eq!(worker.called(), [5]);
}

#[test]
fn a_new_owner_does_not_write_a_long_list_again_for_a_commit_without_records() {
    let mut policy = policy(&[]);
    policy.out_of_order.metadata_bytes = 2;
    let mut worker = Worker::resuming(policy, offsets(&[(1, 2), (3, 4)]));
    worker.engine.shared.commit_queue.require(P);
    let (_, field, has_entry) = worker.commit_next();
    assert_eq!((field.count, has_entry), (2, false));
}

#[test]
fn the_entry_is_deleted_if_the_last_gap_closes_after_an_exact_checkpoint() {
    let mut worker = Worker::resuming(policy(&[]), offsets(&[(1, 3)]));
    worker.wait(60_000);
    worker.commit_next();
    assert!(worker.checkpoints.contains(&(
        "source".to_owned(),
        Offset(0),
        PositionAccuracy::Exact
    )));
    worker.fetch(Lane::Source, vec![record(1, "a")]);
    assert_eq!(worker.commit_next(), (3, FinishedField::default(), false));

    worker.wait(60_000);

    assert!(!worker.transactions[0].tasks[0].mark.has_entries);
    assert_eq!(worker.commit_next(), (3, FinishedField::default(), true));
}

#[test]
fn a_loss_is_committed_only_when_the_next_owner_cannot_count_it_again() {
    let mut worker = Worker::resuming(policy(&[]), offsets(&[(5, 6)]));
    worker.fetch(Lane::Source, records("ab"));
    worker.handle(Input::Deleted {
        partition: P,
        epoch: worker.epoch(),
        lane: Lane::Source,
        offsets: Offset(2)..Offset(4),
    });
    let mut lost_after = |offset| {
        worker.complete(offset);
        worker.commit_next();
        let task = worker.engine.assignment.tasks.get(P).unwrap();
        task.control.lost.map(|lost| lost.records)
    };
    assert_eq!([lost_after(1), lost_after(0)], [None, Some(2)]);
}

#[test]
fn a_list_that_does_not_fit_is_stored_once_and_then_only_added_to() {
    let mut policy = policy(&[]);
    policy.out_of_order.metadata_bytes = 4;
    let mut worker = Worker::resuming(policy, offsets(&[]));
    worker.fetch(Lane::Source, records("abacadae"));
    [1, 3, 5].into_iter().for_each(|at| worker.complete(at));
    let (_, field, has_entry) = worker.commit_next();
    assert_eq!(
        (field.count, field.listed, has_entry),
        (3, offsets(&[]), true)
    );

    worker.complete(7);
    let (_, field, has_entry) = worker.commit_next();
    assert_eq!(
        (field.count, field.listed, has_entry),
        (4, offsets(&[(7, 8)]), false)
    );
}

#[test]
fn a_list_leaves_room_for_the_mark_in_a_kilobyte_of_metadata() {
    for (ranges, is_listed) in [(300, true), (400, false)] {
        let ranges: Vec<_> = (0..ranges).map(|at| (2 * at + 1, 2 * at + 2)).collect();
        let finished = offsets(&ranges);
        assert_eq!(finished.encoded_len(), 2 * ranges.len());
        let mut worker = Worker::resuming(policy(&[]), finished.clone());
        worker.engine.shared.commit_queue.require(P);
        let (_, field, _) = worker.commit_next();
        assert_eq!(field.listed == finished, is_listed);
    }
}

#[test]
fn records_behind_a_hot_key_are_deferred_beyond_a_limit() {
    let mut policy = policy(&[]);
    policy.out_of_order.queued = 50;
    let mut worker = Worker::resuming(policy, offsets(&[]));
    worker.fetch(Lane::Source, records(&format!("{}b", "a".repeat(100))));
    worker.wait(3);
    let mut deferred = 0;
    while deferred < 74 {
        worker.wait(50);
        deferred += worker.end(TransactionResult::Committed).records;
    }
    assert_eq!(worker.called(), [0, 100]);
}

/// The milliseconds until the first record of a hot key is deferred.
fn deferred_after(micros_per_call: u64) -> Option<u64> {
    let mut policy = policy(&[]);
    policy.out_of_order.queued = 200;
    let mut worker = Worker::resuming(policy, offsets(&[]));
    worker.fetch(Lane::Source, records(&"a".repeat(3_000)));
    (1..=2_500).find_map(|calls| {
        worker.wait(calls * micros_per_call / 1_000 - (calls - 1) * micros_per_call / 1_000);
        worker.answer(done());
        while !worker.transactions.is_empty() {
            worker.end(TransactionResult::Committed);
        }
        let has_deferred = tenants::task(&mut worker).deferral.has_key(b"a");
        has_deferred.then_some(calls * micros_per_call / 1_000)
    })
}

#[test]
fn a_hot_key_is_deferred_only_if_its_queue_moves_slowly() {
    assert_eq!(deferred_after(50), None);
    assert!(deferred_after(200).is_some_and(|millis| millis <= 25));
    assert_eq!(deferred_after(10_000), Some(10));
}

#[test]
fn a_long_queue_that_stands_still_delays_other_keys_by_half_a_second() {
    let mut worker = Worker::resuming(policy(&[]), offsets(&[]));
    worker.fetch(Lane::Source, records(&format!("{}b", "a".repeat(10_005))));
    worker.wait(499);
    assert_eq!(worker.called(), [0]);
    worker.wait(1);
    assert_eq!(worker.called(), [0, 10_005]);
}

#[test]
fn short_queues_beside_a_deferred_key_do_not_delay_the_source() {
    let mut policy = policy(&[]);
    policy.out_of_order.queued = 50;
    let mut worker = Worker::resuming(policy, offsets(&[]));
    worker.fetch(Lane::Source, records(&"a".repeat(27)));
    worker.wait(10);
    assert!(tenants::task(&mut worker).deferral.has_key(b"a"));
    let runs = (27..).zip("bbbbccccdddd".chars());
    let runs = runs.map(|(offset, key)| record(offset, &key.to_string()));
    worker.fetch(Lane::Source, runs.collect());
    assert_eq!(worker.called(), [0, 27, 31, 35]);
}

#[test]
fn the_queues_of_all_tasks_stay_below_the_lead_of_the_copier() {
    let mut policy = policy(&[]);
    let sources = Sources {
        partitions: 1_000.try_into().unwrap(),
        ..Sources::new(TopicList::default(), "g")
    };
    policy.sources = Some(sources.into());
    let mut worker = Worker::resuming(policy, offsets(&[]));
    let copy =
        |record: Record| super::sources::copy(&format!("db.a/0/{}", record.offset), record, None);
    let hot = records(&"a".repeat(100));
    worker.fetch(Lane::Source, hot.into_iter().map(copy).collect());
    worker.wait(50);
    worker.wait(50);
    assert_eq!(worker.called(), [0]);
    assert!(worker.end(TransactionResult::Committed).records > 0);
}

#[test]
fn without_deferral_records_behind_a_hot_key_take_no_slots_up_to_a_limit() {
    for (queued, called) in [(100, vec![0, 100]), (50, vec![0])] {
        let mut policy = policy(&[]);
        policy.out_of_order.queued = queued;
        policy.deferral.long_queue = usize::MAX;
        let mut worker = Worker::resuming(policy, offsets(&[]));
        worker.fetch(Lane::Source, records(&format!("{}b", "a".repeat(100))));
        assert_eq!(worker.called(), called);
    }
}

#[test]
fn a_hot_key_stops_after_a_window_of_results_that_are_not_committed() {
    let mut worker = Worker::resuming(policy(&[]), offsets(&[]));
    worker.fetch(Lane::Source, records(&"a".repeat(100)));
    worker.complete(0);
    worker.wait(50);
    let window = worker.engine.config.policy.flow.window;
    let mut results = 0;
    while !worker.deliveries.is_empty() {
        worker.answer(done());
        results += 1;
    }
    assert_eq!(results, window);

    worker.end(TransactionResult::Committed);
    assert_eq!(worker.deliveries.len(), 1);
}

#[test]
fn a_lane_is_not_fetched_while_large_records_wait_in_its_buffer() {
    let mut worker = Worker::resuming(
        Policy {
            memory_bytes: Some(1),
            ..policy(&[])
        },
        offsets(&[]),
    );
    let mut large = records("ab");
    large[1].value = Some(vec![0; 100_000].into());
    let fetches = |worker: &Worker| {
        let mut actions = worker.others.iter();
        actions.any(|action| {
            matches!(
                action,
                Output::Fetch {
                    lane: Lane::Source,
                    ..
                }
            )
        })
    };
    worker.others.clear();
    worker.fetch(Lane::Source, large);
    assert!(!fetches(&worker));

    worker.answer(done());
    worker.commit_next();
    assert!(fetches(&worker));
}

#[test]
fn admission_stops_at_the_memory_budget_and_one_record_of_any_size_gets_through() {
    for (budget, called) in [(1, vec![0]), (40_000, vec![0, 1, 2])] {
        let mut worker = Worker::resuming(
            Policy {
                memory_bytes: Some(budget),
                ..policy(&[])
            },
            offsets(&[]),
        );
        let mut large = records("abcde");
        for record in &mut large {
            record.value = Some(vec![0; 10_000].into());
        }
        worker.fetch(Lane::Source, large);
        assert_eq!(worker.called(), called);
        while !worker.deliveries.is_empty() {
            worker.answer(done());
            worker.commit_next();
        }
        let status = worker.engine.task_statuses(worker.now()).next().unwrap().1;
        assert_eq!(status.completed, 5);
        assert_eq!(worker.engine.memory_use(), Default::default());
    }
}
