//! Failures that librdkafka reports without a broker error.

use rdkafka::mocking::MockCoordinator;
use rdkafka::types::RDKafkaRespErr::{
    RD_KAFKA_RESP_ERR__TRANSPORT, RD_KAFKA_RESP_ERR_NO_ERROR,
    RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
};

use super::*;
use crate::client::background::CancelFlag;
use crate::transaction::producer::{Producer, TransactionCallError};

fn result(answer: TransactorEvent) -> TransactionResult {
    let TransactorEvent::Transacted { result, .. } = answer else {
        panic!("{answer:?}")
    };
    result
}

fn tier(rig: &Rig) -> &str {
    rig.pipeline.tiers[0].topic.name.as_str()
}

#[test]
fn an_oversized_record_is_rejected_locally_and_the_producer_is_reused() {
    let rig = Rig::new();
    let running = rig.start().unwrap();
    let large = vec![b'x'; 100_000_001];
    let found = result(rig.transact(&running, 1, &[b"small", &large]));
    assert_eq!(
        ends(&rig, &running, found, RDKafkaApiKey::Produce),
        Ends::Refused
    );
    assert_eq!(
        result(rig.transact(&running, 1, &[b"small"])),
        TransactionResult::Committed
    );
}

#[test]
fn an_unauthorized_topic_is_unwritable() {
    let rig = Rig::new();
    rig.cluster()
        .topic_error(tier(&rig), RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED)
        .unwrap();
    let running = rig.start().unwrap();
    let found = result(rig.transact(&running, 1, &[b"value"]));
    let found = ends(&rig, &running, found, RDKafkaApiKey::Produce);
    assert!(
        matches!(found, Ends::Unwritable | Ends::UnwritableWithNewProducer),
        "{found:?}"
    );
}

#[test]
fn a_partition_without_a_leader_is_unwritable_once_its_records_ran_out_of_time() {
    let rig = Rig::with_short_timeout();
    // Before the client knows a leader: the mock crashes on a Produce request for a partition
    // without one.
    rig.cluster()
        .partition_leader(tier(&rig), TASK.0, None)
        .unwrap();
    let running = rig.start().unwrap();
    let found = result(rig.transact(&running, 1, &[b"value"]));
    assert_eq!(
        ends(&rig, &running, found, RDKafkaApiKey::Produce),
        Ends::UnwritableWithNewProducer
    );
    rig.cluster()
        .partition_leader(tier(&rig), TASK.0, Some(1))
        .unwrap();
    assert_eq!(
        result(rig.transact(&running, 1, &[b"value"])),
        TransactionResult::Committed
    );
}

#[test]
fn transactions_survive_a_coordinator_change() {
    let rig = Rig::of_brokers(2);
    let running = rig.start().unwrap();
    for number in 1..=4 {
        let to = if number % 2 == 0 { 1 } else { 2 };
        for slot in 0..2 {
            let id = format!("t.mock.0.0.{slot}");
            rig.cluster()
                .coordinator(MockCoordinator::Transaction(id), to)
                .unwrap();
        }
        rig.cluster()
            .coordinator(MockCoordinator::Group(rig.pipeline.group.clone()), to)
            .unwrap();
        let found = result(rig.transact(&running, number, &[b"value"]));
        assert_eq!(found, TransactionResult::Committed);
    }
}

#[test]
fn a_commit_that_is_answered_late_is_waited_for_on_the_same_producer() {
    let rig = Rig::new();
    let running = rig.start().unwrap();
    // Longer than one call waits.
    rig.answer(
        RDKafkaApiKey::EndTxn,
        RD_KAFKA_RESP_ERR_NO_ERROR,
        Duration::from_millis(5_500),
    );
    let found = result(rig.transact(&running, 1, &[b"value"]));
    assert_eq!(
        ends(&rig, &running, found, RDKafkaApiKey::EndTxn),
        Ends::Committed
    );
}

#[test]
fn a_commit_without_an_answer_is_read_back() {
    let rig = Rig::with_short_timeout();
    let running = rig.start().unwrap();
    // Longer than the brokers may take to decide; the client asks a second time by itself.
    for _ in 0..10 {
        rig.answer(RDKafkaApiKey::EndTxn, RD_KAFKA_RESP_ERR_NO_ERROR, PATIENCE);
    }
    let found = result(rig.transact(&running, 1, &[b"value"]));
    assert_eq!(
        ends(&rig, &running, found, RDKafkaApiKey::EndTxn),
        Ends::UnknownAndReadBack
    );
}

#[test]
fn a_producer_is_spent_once_the_client_has_repeated_a_request_of_its_transaction() {
    type End = fn(&Producer) -> Result<(), TransactionCallError>;
    let commit: End = |producer| producer.commit(&CancelFlag::default());
    let abort: End = |producer| producer.abort(PATIENCE, &CancelFlag::default());
    for (request, end) in [
        (RDKafkaApiKey::EndTxn, commit),
        (RDKafkaApiKey::EndTxn, abort),
        (RDKafkaApiKey::AddOffsetsToTxn, commit),
        (RDKafkaApiKey::TxnOffsetCommit, commit),
    ] {
        let rig = Rig::new();
        let config = config::transactional_producer(&rig.kafka(), &rig.pipeline, "spent", 1_000);
        let producer = Producer::make(&config, &rig.kafka()).unwrap();
        producer.initialise(PATIENCE).unwrap();
        let mut offsets = rdkafka::TopicPartitionList::new();
        let added = offsets.add_partition_offset(tier(&rig), TASK.0, rdkafka::Offset::Offset(1));
        added.unwrap();
        let group = rig.outsider.group_metadata().unwrap();
        for is_cut in [false, true] {
            if is_cut {
                let cut = [RD_KAFKA_RESP_ERR__TRANSPORT];
                rig.cluster().request_errors(request, &cut);
            }
            producer.begin().unwrap();
            let sent = producer.send_offsets_as_non_member(&offsets, &group, PATIENCE);
            assert_eq!((sent, end(&producer)), (Ok(()), Ok(())), "{request:?}");
            assert_eq!(producer.is_spent(), is_cut, "{request:?}");
        }
        assert!(producer.begin().is_err(), "{request:?}");
    }
}

#[test]
fn an_error_without_flags_breaks_the_producer() {
    let rig = Rig::new();
    let config = config::transactional_producer(&rig.kafka(), &rig.pipeline, "t.flags", 1_000_000);
    let producer = Producer::make(&config, &rig.kafka()).unwrap();
    producer.initialise(PATIENCE).unwrap();
    // There is nothing to commit.
    let found = producer.commit(&CancelFlag::default());
    assert!(
        matches!(found, Err(TransactionCallError::Broken(_))),
        "{found:?}"
    );
}

#[test]
fn a_batch_that_is_retried_after_its_transaction_failed_does_not_wait_for_the_message_timeout() {
    let rig = Rig::of_brokers(2);
    let coordinator = MockCoordinator::Transaction("late".to_owned());
    rig.cluster().coordinator(coordinator, 2).unwrap();
    for (partition, leader) in [(0, BROKER), (1, 2)] {
        let moved = rig
            .cluster()
            .partition_leader(tier(&rig), partition, Some(leader));
        moved.unwrap();
    }
    let mut config = config::transactional_producer(&rig.kafka(), &rig.pipeline, "late", 1_000);
    config
        .set("transaction.timeout.ms", "600000")
        .set("message.timeout.ms", "600000");
    let producer = Producer::make(&config, &rig.kafka()).unwrap();
    producer.initialise(PATIENCE).unwrap();
    producer.begin().unwrap();
    let write = transaction(1, &[b"value"]).writes.remove(0);
    let send =
        |partition| producer.send(tier(&rig), Some(Partition(partition)), 0, (&write).into());

    let retriable = RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS;
    rig.answer(RDKafkaApiKey::Produce, retriable, Duration::from_secs(2));
    send(0).unwrap();
    redrive_testkit::wait::eventually("the first batch is in flight", || {
        rig.not_given(RDKafkaApiKey::Produce) == 0
    });
    let too_large = RDKafkaRespErr::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE;
    rig.cluster()
        .request_errors(RDKafkaApiKey::Produce, &[too_large]);
    send(1).unwrap();

    producer.wait_within_transaction(PATIENCE / 6).unwrap();
    assert_eq!(
        producer.delivery_failure().unwrap().code,
        rdkafka::error::RDKafkaErrorCode::MessageSizeTooLarge
    );
    producer.abort(PATIENCE, &CancelFlag::default()).unwrap();
}
