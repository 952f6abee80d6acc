//! Transactions that send their offsets while their records are in flight.

use rdkafka::mocking::MockCoordinator;
use rdkafka::types::RDKafkaApiKey::{
    AddOffsetsToTxn, AddPartitionsToTxn, Produce, TxnOffsetCommit,
};
use rdkafka::types::RDKafkaRespErr::{
    RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS, RD_KAFKA_RESP_ERR_NO_ERROR,
    RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS, RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
};
use redrive_testkit::wait::eventually;

use super::*;
use crate::transaction::overlap::SLOW_COMMITS;

/// Starts a transactor that overlaps its next transaction.
fn start_distant(rig: &Rig) -> RunningTransactor {
    let running = rig.start().unwrap();
    rig.cluster()
        .broker_round_trip_time(-1, config::LINGER)
        .unwrap();
    for _ in 0..SLOW_COMMITS {
        assert_eq!(outcome(rig, &running), Ends::Committed);
    }
    running
}

fn outcome(rig: &Rig, running: &RunningTransactor) -> Ends {
    let answer = rig.transact(running, 1, &[b"value"]);
    let TransactorEvent::Transacted { result, .. } = answer else {
        panic!("{answer:?}")
    };
    ends(rig, running, result, Produce)
}

#[test]
fn an_error_has_the_same_cause_as_in_sequence() {
    let overlapped = [
        AddPartitionsToTxn,
        Produce,
        AddOffsetsToTxn,
        TxnOffsetCommit,
    ];
    let mut rows = rows();
    rows.retain(|row| {
        row.occasion == Occasion::Commit
            && row.ends != Ends::Committed
            && overlapped.contains(&row.request)
    });
    check_rows(rows, |row| {
        let rig = Rig::for_row(row);
        let found = ending_after_start(&rig, &start_distant(&rig), row);
        // Refused offsets purge the record if it is still queued.
        let is_purged = (row.ends, found) == (Ends::Transient, Ends::TransientWithNewProducer);
        (found != row.ends && !is_purged).then_some(found)
    });
}

#[test]
fn offsets_that_are_not_authorized_do_not_make_the_output_unwritable() {
    let rig = Rig::new();
    let running = start_distant(&rig);
    rig.inject(Produce, RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS, FOR_EVER);
    rig.inject(
        TxnOffsetCommit,
        RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
        1,
    );
    assert_eq!(outcome(&rig, &running), Ends::TransientWithNewProducer);
    assert_eq!(rig.not_given(TxnOffsetCommit), 0);
}

#[test]
fn the_offsets_of_a_lost_task_are_not_sent() {
    let rig = Rig::new();
    let running = start_distant(&rig);
    rig.inject(AddOffsetsToTxn, RD_KAFKA_RESP_ERR_NO_ERROR, 1);
    rig.epochs.invalidate(TASK);
    assert_eq!(outcome(&rig, &running), Ends::Transient);
    assert_eq!(rig.not_given(AddOffsetsToTxn), 1);
}

#[test]
fn a_task_that_is_lost_between_the_offsets_and_the_delivery_aborts_the_transaction() {
    let rig = Rig::of_brokers(2);
    let group = MockCoordinator::Group(rig.pipeline.group.clone());
    rig.cluster().coordinator(group, BROKER).unwrap();
    let tier = rig.pipeline.tiers[0].topic.name.as_str();
    rig.cluster()
        .partition_leader(tier, TASK.0, Some(2))
        .unwrap();
    let running = start_distant(&rig);
    rig.inject(Produce, RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS, FOR_EVER);
    rig.inject(TxnOffsetCommit, RD_KAFKA_RESP_ERR_NO_ERROR, 1);
    thread::scope(|scope| {
        scope.spawn(|| {
            eventually(
                "the offsets are sent before the record is delivered",
                || rig.not_given(TxnOffsetCommit) == 0,
            );
            rig.epochs.invalidate(TASK);
            rig.heal(Produce);
        });
        assert_eq!(outcome(&rig, &running), Ends::Transient);
    });
}

#[test]
fn a_task_that_restarts_while_its_offsets_are_sent_aborts_the_transaction_also_in_sequence() {
    let rig = Rig::new();
    let running = rig.start().unwrap();
    rig.inject(AddOffsetsToTxn, RD_KAFKA_RESP_ERR_NO_ERROR, 1);
    rig.inject(
        TxnOffsetCommit,
        RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS,
        FOR_EVER,
    );
    thread::scope(|scope| {
        scope.spawn(|| {
            eventually("the first epoch check has passed", || {
                rig.not_given(AddOffsetsToTxn) == 0
            });
            rig.epochs.set(TASK, EPOCH.next());
            rig.heal(TxnOffsetCommit);
        });
        assert_eq!(outcome(&rig, &running), Ends::Transient);
    });
}
