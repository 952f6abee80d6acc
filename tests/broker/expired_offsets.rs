//! Where lanes resume after the group's offsets expire, and that an idle pipeline has no lag.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::topic_partition_list::TopicPartitionListElem;
use rdkafka::{Offset, TopicPartitionList};
use redrive_core::record::position::Lane;
use redrive_topology::model::Pipeline;

use crate::binary::Binary;
use crate::group::expel_members;
use crate::process::{Process, eventually};
use crate::size;
use crate::support::{BROKER_TIMEOUT, Kafka};
use crate::topology::TopologyBuilder;

fn write(kafka: &Kafka, pipeline: &Pipeline, values: std::ops::Range<usize>) {
    let values: Vec<String> = values.map(|number| format!("{number}")).collect();
    let records: Vec<_> = values
        .iter()
        .map(|value| (Some(value.as_bytes()), Some(value.as_bytes())))
        .collect();
    kafka.produce(pipeline.source.as_str(), Some(0), &records);
}

/// The values of the output, sorted.
pub(crate) fn outputs(kafka: &Kafka, pipeline: &Pipeline) -> Vec<usize> {
    let found = kafka.read(pipeline.output().unwrap().as_str());
    let number =
        |value: Option<Vec<u8>>| String::from_utf8(value.unwrap()).unwrap().parse().unwrap();
    let mut numbers: Vec<usize> = found.into_iter().map(|found| number(found.value)).collect();
    numbers.sort_unstable();
    numbers
}

/// At full size, starts a broker that retains offsets for one minute. The gate uses the shared
/// broker and deletes the group instead.
pub(crate) fn own_broker() -> Option<Kafka> {
    size::is_full().then(broker_with_short_offset_retention)
}

fn broker_with_short_offset_retention() -> Kafka {
    Kafka::start_with(&[
        "offsets.retention.minutes=1",
        "offsets.retention.check.interval.ms=5000",
    ])
}

/// Waits until the group's offsets expire. The gate deletes the group instead.
pub(crate) fn forget_offsets(kafka: &Kafka, pipeline: &Pipeline) {
    if size::is_full() {
        expel_members(kafka, &pipeline.group);
        return eventually("the offsets have expired", || {
            committed(kafka, pipeline).iter().all(Option::is_none)
        });
    }
    delete_group(kafka, pipeline);
}

/// Deletes the group and its offsets. Its members have stopped or were killed.
pub(crate) fn delete_group(kafka: &Kafka, pipeline: &Pipeline) {
    expel_members(kafka, &pipeline.group);
    eventually("the group is empty and deleted", || {
        kafka.delete_group(&pipeline.group)
    });
}

/// The committed offset of every lane.
pub(crate) fn committed(kafka: &Kafka, pipeline: &Pipeline) -> Vec<Option<i64>> {
    try_committed(kafka, pipeline).expect("committed offsets")
}

/// Like [`committed`], but returns an error while the coordinator is unavailable.
pub(crate) fn try_committed(kafka: &Kafka, pipeline: &Pipeline) -> KafkaResult<Vec<Option<i64>>> {
    let client = kafka.group_client(&pipeline.group);
    let mut list = TopicPartitionList::new();
    for lane in pipeline.policy.topic_lanes() {
        list.add_partition(pipeline.topic_of(lane).as_str(), 0);
    }
    let found = client.committed_offsets(list, BROKER_TIMEOUT)?;
    let offset = |element: &TopicPartitionListElem<'_>| {
        element.offset().to_raw().filter(|offset| *offset >= 0)
    };
    Ok(found.elements().iter().map(offset).collect())
}

/// The committed offset of a lane of task 0, or 0 if there is none or the coordinator is
/// unavailable.
pub(crate) fn committed_of(kafka: &Kafka, pipeline: &Pipeline, lane: Lane) -> i64 {
    let place = pipeline
        .policy
        .topic_lanes()
        .position(|of| of == lane)
        .unwrap();
    let committed = try_committed(kafka, pipeline).unwrap_or_default();
    committed.get(place).copied().flatten().unwrap_or(0)
}

/// The lanes whose committed offset is not the high watermark. This is the lag that
/// `kafka-consumer-groups` reports, which counts transaction markers.
fn lagging(kafka: &Kafka, pipeline: &Pipeline) -> Vec<(String, i64, i64)> {
    let client: BaseConsumer = kafka
        .config()
        .set("group.id", &pipeline.group)
        .set("isolation.level", "read_uncommitted")
        .create()
        .unwrap();
    let mut list = TopicPartitionList::new();
    for lane in pipeline.policy.topic_lanes() {
        list.add_partition(pipeline.topic_of(lane).as_str(), 0);
    }
    let committed = client
        .committed_offsets(list, BROKER_TIMEOUT)
        .expect("committed offsets");
    let lag = |element: TopicPartitionListElem<'_>| {
        let (_, end) = client
            .fetch_watermarks(element.topic(), 0, BROKER_TIMEOUT)
            .expect("the end");
        let Offset::Offset(at) = element.offset() else {
            panic!("{}: {:?}", element.topic(), element.offset())
        };
        (at != end).then(|| (element.topic().to_owned(), at, end))
    };
    committed.elements().into_iter().filter_map(lag).collect()
}

#[test]
fn after_a_graceful_shutdown_a_task_resumes_exactly_despite_expired_offsets() {
    let own = own_broker();
    let kafka = own.as_ref().unwrap_or_else(|| Kafka::shared());
    let topology = TopologyBuilder::new(kafka, 1)
        .tiers(&["1s"])
        .fail("1", Some(1), "transient")
        .create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    write(kafka, pipeline, 0..50);
    let process = Process::start(&topology, "a");
    eventually("all are handled", || outputs(kafka, pipeline).len() == 50);
    process.end().expect("a graceful shutdown");

    write(kafka, pipeline, 50..60);
    forget_offsets(kafka, pipeline);
    let process = Process::start(&topology, "a");
    eventually("the rest is handled", || {
        outputs(kafka, pipeline).len() >= 60
    });
    process.end().expect("a graceful shutdown");
    assert_eq!(outputs(kafka, pipeline), (0..60).collect::<Vec<_>>());
}

#[test]
fn after_a_kill_a_task_with_expired_offsets_stops_and_reports_the_range_that_may_repeat() {
    let own = own_broker();
    let kafka = own.as_ref().unwrap_or_else(|| Kafka::shared());
    let draft = TopologyBuilder::new(kafka, 1);
    let topology = draft.create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let process = Binary::run(&draft.text(kafka), 0);
    for written in 0..5 {
        write(kafka, pipeline, written * 10..written * 10 + 10);
        eventually("they are handled", || {
            outputs(kafka, pipeline).len() == written * 10 + 10
        });
    }
    process.kill();
    write(kafka, pipeline, 50..60);
    forget_offsets(kafka, pipeline);

    // Restarts must not change this.
    for _ in 0..2 {
        let (process, log) = Binary::run_captured(&draft.text(kafka), 0);
        eventually("the task reports stale positions", || {
            log.contents().contains("positions-stale")
        });
        let command = format!(
            "redrive resume {} --accept-repeats {}/0/",
            pipeline.name, pipeline.source
        );
        let logged = log.contents();
        let range = logged
            .split(&command)
            .nth(1)
            .expect("the suggested command");
        let range: String = range
            .chars()
            .take_while(|c| c.is_ascii_digit() || *c == '-')
            .collect();
        let (from, to) = range.split_once('-').expect("a range");
        assert!((1..50).contains(&from.parse::<usize>().unwrap()), "{range}");
        assert_eq!(to, "60");
        assert_eq!(process.end().code(), Some(0));
        assert_eq!(
            outputs(kafka, pipeline),
            (0..50).collect::<Vec<_>>(),
            "nothing is repeated without an operator's consent"
        );
    }
}

#[test]
fn an_idle_pipeline_has_committed_every_lane_to_its_end() {
    let kafka = Kafka::shared();
    let topology = TopologyBuilder::new(kafka, 1)
        .tiers(&["300ms"])
        .fail("1", Some(1), "transient")
        .create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let process = Process::start(&topology, "a");
    write_in_transactions(kafka, pipeline.source.as_str());
    eventually("all are handled", || outputs(kafka, pipeline).len() == 20);
    eventually("nothing lags", || lagging(kafka, pipeline).is_empty());
    process.end().expect("a graceful shutdown");
    assert_eq!(lagging(kafka, pipeline), []);
    assert_eq!(outputs(kafka, pipeline), (0..20).collect::<Vec<_>>());
}

/// Produces 20 committed and then 5 aborted records, each in its own transaction.
fn write_in_transactions(kafka: &Kafka, topic: &str) {
    let producer: BaseProducer = kafka
        .config()
        .set("transactional.id", topic)
        .create()
        .expect("a producer");
    producer.init_transactions(BROKER_TIMEOUT).expect("init");
    for number in 0..25 {
        let text = number.to_string();
        producer.begin_transaction().expect("begin");
        let record = BaseRecord::to(topic).partition(0).key(&text).payload(&text);
        producer.send(record).expect("send");
        producer.flush(Duration::from_secs(10)).expect("flush");
        if number < 20 {
            producer.commit_transaction(BROKER_TIMEOUT).expect("commit");
        } else {
            producer.abort_transaction(BROKER_TIMEOUT).expect("abort");
        }
    }
}

mod soak {
    use super::*;
    use crate::stopwatch::Stopwatch;

    /// Waits twice the shortest offset retention that Kafka allows, which is too long for the gate.
    #[test]
    fn idle_workers_keep_the_offsets_of_every_lane() {
        let kafka = &broker_with_short_offset_retention();
        let topology = TopologyBuilder::new(kafka, 1).tiers(&["1s"]).create(kafka);
        let pipeline = topology.pipelines.first().unwrap();
        let process = Process::start(&topology, "a");
        write(kafka, pipeline, 0..10);
        eventually("all are handled", || outputs(kafka, pipeline).len() == 10);
        let clock = Stopwatch::start();
        while clock.seconds() < 120.0 {
            assert!(
                committed(kafka, pipeline).iter().all(Option::is_some),
                "an offset has expired"
            );
            std::thread::sleep(Duration::from_millis(200));
        }
        process.end().expect("a graceful shutdown");
        assert_eq!(outputs(kafka, pipeline), (0..10).collect::<Vec<_>>());
    }
}
