//! Tests the test kit: `LedgerWatch` detects the faults of a misbehaving worker on a real broker.

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::DefaultProducerContext;
use rdkafka::producer::{BaseRecord, Producer, ThreadedProducer};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use crate::found::client;
use crate::ledger::Kind;
use crate::process::eventually;
use crate::readback;
use crate::support::{BROKER_TIMEOUT, Kafka};
use crate::topology::TopologyBuilder;
use crate::watching::LedgerWatch;

/// A worker that commits offsets without handling records.
struct FaultyWorker {
    group: BaseConsumer,
    source: String,
}

impl FaultyWorker {
    /// Commits an offset without writing any output.
    fn commit(&self, offset: i64) {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(&self.source, 0, Offset::Offset(offset))
            .unwrap();
        self.group
            .commit(&list, CommitMode::Sync)
            .expect("commit an offset");
    }
}

/// Writes a record in a transaction, and leaves it open.
fn left_open(kafka: &Kafka, topic: &str) -> ThreadedProducer<DefaultProducerContext> {
    let producer: ThreadedProducer<_> = client(kafka.bootstrap())
        .set("transactional.id", topic)
        .create()
        .expect("a producer");
    producer
        .init_transactions(BROKER_TIMEOUT)
        .expect("a producer id");
    producer.begin_transaction().expect("a transaction");
    producer
        .send(
            BaseRecord::<[u8], [u8]>::to(topic)
                .partition(0)
                .payload(b"never"),
        )
        .expect("send");
    producer.flush(BROKER_TIMEOUT).expect("it is written");
    producer
}

#[test]
fn lost_records_an_offset_regression_and_an_open_transaction_are_detected() {
    let kafka = Kafka::shared();
    let topology = TopologyBuilder::new(kafka, 1).create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let topics = readback::topics(pipeline).unwrap();
    let mut rules = readback::rules(pipeline);
    rules.longest_open = 500;
    let group = client(kafka.bootstrap())
        .set("group.id", &pipeline.group)
        .create()
        .expect("a consumer");
    let worker = FaultyWorker {
        group,
        source: pipeline.source.to_string(),
    };
    kafka.produce(
        &worker.source,
        Some(0),
        &[(None, Some(b"one")), (None, Some(b"two"))],
    );

    let watching = LedgerWatch::start(kafka.bootstrap(), &pipeline.group, &topics, rules);
    let watching = watching.expect("a watch");
    let wait_for_finding = |kind: Kind| {
        eventually(kind.word(), || {
            watching
                .found()
                .findings
                .iter()
                .any(|finding| finding.kind == kind)
        });
    };
    eventually("two cuts are audited", || watching.found().cuts >= 2);
    assert!(
        watching.found().findings.is_empty(),
        "{:?}",
        watching.found()
    );
    worker.commit(2);
    wait_for_finding(Kind::Lost);
    worker.commit(1);
    wait_for_finding(Kind::Regression);
    let producer = left_open(kafka, pipeline.output().unwrap().as_str());
    wait_for_finding(Kind::OpenTransaction);
    producer.abort_transaction(BROKER_TIMEOUT).expect("abort");
    worker.commit(2);

    let report = watching.finish(None).expect("a report");
    let kinds: Vec<Kind> = report.findings.iter().map(|finding| finding.kind).collect();
    assert_eq!(
        kinds,
        [
            Kind::Lost,
            Kind::Lost,
            Kind::Regression,
            Kind::OpenTransaction
        ],
        "{report}"
    );
    assert_eq!(
        (report.source, report.output),
        (2, 0),
        "aborted records are not counted"
    );
}
