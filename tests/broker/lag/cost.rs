//! What it costs to know the lag: requests, time and memory.

use rdkafka::producer::{BaseRecord, Producer};
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

use super::book::{Book, Writer};
use super::observed::{Observed, commit};
use super::served::Served;
use super::stub;
use crate::found::client;
use crate::process::eventually;
use crate::proxy::Proxy;
use crate::size;
use crate::support::{Kafka, PATIENCE};
use crate::topology::Draft;

/// Api keys.
const LIST_OFFSETS: i16 = 2;
const OFFSET_FETCH: i16 = 9;

const PARTITIONS: i32 = 2_000;
/// Every tenth partition of the source and of the tier has so many records, of which one is committed.
const RECORDS: i64 = 20;

#[test]
fn a_refresh_asks_a_broker_for_offsets_four_times_however_many_lanes_there_are() {
    let proxy = Proxy::shared();
    let mut it = Observed::on(
        &proxy.kafka,
        Draft::new(&proxy.kafka, 5).tiers(&["10m", "30m"]),
    );
    let id = proxy.kafka.name("counted");
    it.draft = it.draft.property("client.id", &format!("\"{id}\""));
    let mut book = Book::of(&it);
    for topic in [it.source(), it.tier(0), it.tier(1)] {
        book.write((topic, 1), "key", 0..3);
    }
    let page = it.page();
    assert_eq!(page.latest().total("waiting"), 6);
    // Meant for workers: it goes on.
    page.process.reload("");
    let (before, mut counts) = (proxy.asked(&id).len(), Vec::new());
    eventually("two whole refreshes", || {
        // Each begins with the group's offsets.
        let asked = proxy.asked(&id);
        let refreshes = asked[before..].split(|api| *api == OFFSET_FETCH);
        counts = refreshes
            .map(|apis| apis.iter().filter(|api| **api == LIST_OFFSETS).count())
            .collect();
        counts.len() > 3
    });
    // No worker runs, so one broker is also asked for both ends of the silent topic of bulletins.
    assert_eq!(counts[1..3].iter().min(), Some(&(4 + 2)), "{counts:?}");
}

/// The broker is the client library's stub, and at full size a real one; only there the limits have no room for a busy machine.
#[test]
fn two_thousand_partitions_of_four_lanes_take_two_seconds_and_sixty_megabytes_at_most() {
    let host = stub::host();
    let stub = host.client().mock_cluster().unwrap();
    let real = size::is_full().then(|| {
        let heap = ["env", "REDRIVE_KAFKA_JVM=-Xmx1g"].map(str::to_owned);
        Kafka::start_within(
            heap.to_vec(),
            &[
                "log.index.size.max.bytes=4096",
                "log.retention.check.interval.ms=300000",
            ],
        )
    });
    let bootstrap = real.as_ref().map_or_else(
        || stub.bootstrap_servers(),
        |kafka| kafka.bootstrap().to_owned(),
    );
    let text = Draft::new(Kafka::shared(), PARTITIONS)
        .tiers(&["10m"])
        .text_for(&bootstrap);
    let topology = Topology::compile(&text, "test.toml", &Process)
        .unwrap_or_else(|problems| panic!("{problems}"));
    let pipeline = &topology.pipelines[0];
    let create = |topic: &str, partitions| match &real {
        Some(kafka) => kafka.create(topic, partitions, &[]),
        None => stub.create_topic(topic, partitions, 1).unwrap(),
    };
    create(topology.bulletins.name.as_str(), 1);
    let writer: Writer = client(&bootstrap)
        .set("enable.idempotence", "true")
        .create()
        .unwrap();
    for topic in pipeline
        .policy
        .lanes()
        .map(|lane| pipeline.lane_topic(lane).as_str())
    {
        create(topic, PARTITIONS);
        eventually("the broker has made the logs", || {
            writer
                .client()
                .fetch_watermarks(topic, PARTITIONS - 1, PATIENCE)
                .is_ok()
        });
        let is_idle = [&pipeline.control, &pipeline.replay]
            .iter()
            .any(|idle| idle.name.as_str() == topic);
        let is_behind = |partition: &i32| partition % 10 == 0 && !is_idle;
        for partition in (0..PARTITIONS).filter(is_behind) {
            for _ in 0..RECORDS {
                writer
                    .send(
                        BaseRecord::to(topic)
                            .partition(partition)
                            .key("key")
                            .payload(&[0; 1_000]),
                    )
                    .expect("send");
            }
        }
        writer.flush(size::patience()).expect("flush");
        commit(
            &bootstrap,
            &pipeline.group,
            (0..PARTITIONS).map(|at| (topic, at, is_behind(&at).into())),
        );
    }
    drop(writer);

    let page = Served::page(&text);
    page.latest();
    let (mut took, mut memory) = (Vec::new(), page.process.allocated());
    for sample in page.events().take(size::either(1, 6)) {
        assert_eq!(
            sample.total("due") + sample.total("waiting"),
            2 * i64::from(PARTITIONS / 10) * (RECORDS - 1)
        );
        assert_eq!(
            page.scrape()
                .iter()
                .filter(|series| series.name == "redrive_due_records")
                .count(),
            8_000
        );
        took.push(sample.took());
        memory = memory.max(page.process.allocated());
    }
    println!(
        "refreshes took {took:?} s; {} MB allocated at most, {} MB resident now",
        memory >> 20,
        page.process.memory() >> 20
    );
    assert!(took.iter().all(|took| *took <= size::either(40.0, 2.0)));
    assert!(memory <= size::either(100, 60) << 20);
}
