use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use super::*;
use crate::client::config;
use crate::client::lookup::LookupConsumer;
use crate::fixture;
use redrive_core::record::position::TopicName;
use redrive_testkit::kafka::{BROKER_TIMEOUT, Kafka};

/// A topic of one partition, and a `read_committed` consumer.
struct Log {
    topic: String,
    reader: LookupConsumer,
}

impl Log {
    fn new() -> Self {
        let broker = Kafka::shared();
        let topic = broker.name("cursor");
        broker.create(&topic, 1, &[]);
        let kafka = fixture::kafka(broker.bootstrap());
        let config = config::state_consumer(&kafka, &fixture::pipeline(&topic));
        let reader = LookupConsumer::new(&config, &kafka).unwrap();
        Self { topic, reader }
    }

    /// Writes one record in a transaction that stays open.
    fn begin(&self) -> BaseProducer {
        let broker = Kafka::shared();
        let mut config = broker.config();
        config.set("transactional.id", broker.name("cursor"));
        let producer: BaseProducer = config.create().unwrap();
        producer.init_transactions(BROKER_TIMEOUT).unwrap();
        producer.begin_transaction().unwrap();
        let record = BaseRecord::<(), _>::to(&self.topic).payload("value");
        producer.send(record).unwrap();
        producer.flush(BROKER_TIMEOUT).unwrap();
        producer
    }

    fn cursor(&self, end: i64) -> Cursor {
        let place = (TopicName::new(&self.topic), Partition(0));
        let span = Span::new(place, Offset(0)..Offset(end));
        Cursor::open(&self.reader.0, vec![span]).unwrap()
    }

    fn read(&self, cursor: Cursor) -> Vec<i64> {
        let mut offsets = Vec::new();
        let each = |record: &BorrowedMessage<'_>| {
            offsets.push(record.offset());
            ControlFlow::Continue(())
        };
        let read = cursor.read(&self.reader.0, BROKER_TIMEOUT, || true, each);
        read.unwrap();
        offsets
    }
}

#[test]
fn a_range_ends_at_a_marker_and_omits_later_records() {
    let log = Log::new();
    let producer = log.begin();
    producer.commit_transaction(BROKER_TIMEOUT).unwrap();
    assert_eq!(log.read(log.cursor(2)), [0]);

    log.begin().commit_transaction(BROKER_TIMEOUT).unwrap();
    assert_eq!(log.read(log.cursor(4)), [0, 2]);
    assert_eq!(log.read(log.cursor(2)), [0]);
}

#[test]
fn a_range_ends_in_aborted_records_whose_marker_an_open_transaction_hides() {
    let log = Log::new();
    let aborted = log.begin();
    let open = log.begin();
    aborted.abort_transaction(BROKER_TIMEOUT).unwrap();

    assert!(log.read(log.cursor(1)).is_empty());

    open.abort_transaction(BROKER_TIMEOUT).unwrap();
}

#[test]
fn an_open_transaction_does_not_end_a_range() {
    let log = Log::new();
    let open = log.begin();
    let mut cursor = log.cursor(1);

    while !matches!(
        cursor.step(&log.reader.0, POLL_INTERVAL),
        Ok(Step::Short(_))
    ) {
        assert!(!cursor.is_done() && cursor.silence() < BROKER_TIMEOUT);
    }

    open.commit_transaction(BROKER_TIMEOUT).unwrap();
    assert_eq!(log.read(cursor), [0]);
}
