//! Under load, every reported offset was true at some time during its refresh. After the drain,
//! redrive and `kafka-consumer-groups` both report no lag.

use std::collections::BTreeMap;

use rdkafka::TopicPartitionList;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseRecord, Producer};

use super::log_model::transactional;
use super::observed::assert_kafka_agrees;
use super::observed::start_worker;
use super::observed::{COUNTS, Sample, integer};
use crate::fixture::TestPipeline;
use crate::handler::now;
use crate::process::eventually;
use crate::size;
use crate::support::{BROKER_TIMEOUT, Kafka};
use crate::topology::TopologyBuilder;

const PARTITIONS: i32 = 2;
/// The records of one transaction.
const BATCH: usize = 30;

/// The offsets that the test's own clients fetched in an interval, by topic, partition and JSON
/// field name.
struct Snapshot {
    began: i64,
    offsets: BTreeMap<(String, i32, &'static str), i64>,
    ended: i64,
}

fn snapshot(test: &TestPipeline, [stable, all]: &[BaseConsumer; 2]) -> Snapshot {
    let began = now();
    let mut list = TopicPartitionList::new();
    let mut offsets = BTreeMap::new();
    for topic in [test.source(), test.tier(0)] {
        list.add_partition_range(topic, 0, PARTITIONS - 1);
    }
    for element in all
        .committed_offsets(list, BROKER_TIMEOUT)
        .unwrap()
        .elements()
    {
        let topic = element.topic();
        let partition = element.partition();
        let end = |client: &BaseConsumer| {
            client
                .fetch_watermarks(topic, partition, BROKER_TIMEOUT)
                .unwrap()
                .1
        };
        let found = [
            ("committed", element.offset().to_raw().unwrap()),
            ("last_stable", end(stable)),
            ("high_watermark", end(all)),
        ];
        offsets.extend(found.map(|(name, offset)| ((topic.to_owned(), partition, name), offset)));
    }
    Snapshot {
        began,
        offsets,
        ended: now(),
    }
}

/// Whether the sample was taken between two snapshots. If so, asserts that its offsets lie between
/// theirs.
fn check_if_bracketed(sample: &Sample, snapshots: &[Snapshot]) -> bool {
    let (from, to) = sample.asked();
    let around = (
        snapshots.iter().rfind(|snapshot| snapshot.ended < from),
        snapshots.iter().find(|snapshot| snapshot.began > to),
    );
    let (Some(before), Some(after)) = around else {
        return false;
    };
    for (place @ (topic, partition, name), least) in &before.offsets {
        let reported = integer(&sample.partition(topic, *partition)[name]);
        let range = *least..=after.offsets[place];
        assert!(
            range.contains(&reported),
            "{place:?} is {reported}, not in {range:?}"
        );
    }
    true
}

#[test]
fn offsets_are_accurate_under_load_and_lag_is_zero_after_the_drain() {
    let kafka = Kafka::shared();
    let test = TestPipeline::on(
        kafka,
        &TopologyBuilder::new(kafka, PARTITIONS)
            .tiers(&["1s"])
            .fail("1", Some(1), "transient"),
    );
    let worker = start_worker(&test, 0);
    let writer = transactional(kafka);
    let clients = ["read_committed", "read_uncommitted"].map(|level| {
        kafka
            .config()
            .set("group.id", &test.pipeline.group)
            .set("isolation.level", level)
            .create()
            .unwrap()
    });
    worker.until("the worker has committed its start offsets", |sample| {
        sample
            .partitions()
            .all(|(_, reported)| reported["committed"] == 0)
    });

    let mut snapshots = Vec::new();
    let mut samples = BTreeMap::new();
    let mut sent = 0;
    eventually("enough samples under load", || {
        for commits in [true, false] {
            writer.begin_transaction().expect("begin");
            for number in 0..BATCH {
                writer
                    .send(
                        BaseRecord::to(test.source())
                            .key(&number.to_string())
                            .payload(""),
                    )
                    .expect("send");
            }
            writer.flush(BROKER_TIMEOUT).expect("flush");
            snapshots.push(snapshot(&test, &clients));
            if commits {
                writer.commit_transaction(BROKER_TIMEOUT)
            } else {
                writer.abort_transaction(BROKER_TIMEOUT)
            }
            .expect("end");
        }
        sent += BATCH;
        samples.extend(
            worker
                .shown()
                .filter(Sample::is_known)
                .map(|sample| (sample.at(), sample)),
        );
        samples
            .values()
            .filter(|sample| check_if_bracketed(sample, &snapshots))
            .count()
            >= size::either(3, 20)
    });

    eventually("all are handled", || {
        kafka.count(&test.draft.output_topic()) == sent
    });
    let done = now();
    let drained = worker.until("every count is 0", |sample| {
        sample.asked().0 > done
            && COUNTS.iter().all(|name| sample.total(name) == 0)
            && sample.is("OK")
    });
    println!(
        "{} samples of {sent} records; all was 0 after {} s",
        samples.len(),
        drained.since(done)
    );
    if size::is_full() {
        assert!(drained.since(done) <= 5.0);
    }
    assert_eq!(drained.0["total"]["due_lag_seconds"], 0.0);
    assert!(
        drained.0["total"]["next_due_seconds"].is_null()
            && drained.0["total"]["expires_in_seconds"].is_null()
    );
    assert_eq!(
        assert_kafka_agrees(&test, &drained),
        4 * PARTITIONS as usize
    );
}
