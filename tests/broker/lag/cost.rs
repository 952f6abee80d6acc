//! The cost of measuring lag: requests, time and memory.

use rdkafka::producer::{BaseRecord, Producer};
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

use super::log_model::{LogModel, Writer};
use super::observed::commit;
use super::observed::start_page;
use super::served::Served;
use super::stub;
use crate::fixture::TestPipeline;
use crate::found::client;
use crate::process::eventually;
use crate::proxy::Proxy;
use crate::size;
use crate::support::{BROKER_TIMEOUT, Kafka};
use crate::topology::TopologyBuilder;

/// Kafka API keys.
const LIST_OFFSETS: i16 = 2;
const OFFSET_FETCH: i16 = 9;

const PARTITIONS: i32 = 2_000;
/// The number of records in every tenth partition of the source and the tier. One of them is
/// committed.
const RECORDS: i64 = 20;

#[test]
fn a_refresh_sends_four_list_offsets_requests_for_any_number_of_lanes() {
    let proxy = Proxy::shared();
    let mut test = TestPipeline::on(
        &proxy.kafka,
        &TopologyBuilder::new(&proxy.kafka, 5).tiers(&["10m", "30m"]),
    );
    let id = proxy.kafka.name("counted");
    test.change(|draft| draft.property("client.id", &format!("\"{id}\"")));
    let mut model = LogModel::of(&test);
    for topic in [test.source(), test.tier(0), test.tier(1)] {
        model.write((topic, 1), "key", 0..3);
    }
    let page = start_page(&test);
    assert_eq!(page.latest().total("waiting"), 6);
    // SIGHUP is meant for workers, and must not stop the web UI.
    page.process.reload("");
    let before = proxy.asked(&id).len();
    let mut counts = Vec::new();
    eventually("two whole refreshes", || {
        // Each refresh starts with an OffsetFetch.
        let asked = proxy.asked(&id);
        let refreshes = asked[before..].split(|api| *api == OFFSET_FETCH);
        counts = refreshes
            .map(|apis| apis.iter().filter(|api| **api == LIST_OFFSETS).count())
            .collect();
        counts.len() > 3
    });
    // No worker runs, so two more requests fetch the watermarks of the idle heartbeat topic.
    assert_eq!(counts[1..3].iter().min(), Some(&(4 + 2)), "{counts:?}");
}

#[test]
fn every_record_of_two_thousand_partitions_of_four_lanes_is_counted() {
    measure_many_partitions(None, 1);
}

mod soak {
    use super::*;

    #[test]
    fn two_thousand_partitions_of_four_lanes_take_two_seconds_and_sixty_megabytes_at_most() {
        let heap = ["env", "REDRIVE_KAFKA_JVM=-Xmx1g"].map(str::to_owned);
        let kafka = Kafka::start_within(
            heap.to_vec(),
            &[
                "log.index.size.max.bytes=4096",
                "log.retention.check.interval.ms=300000",
            ],
        );
        let (took, memory) = measure_many_partitions(Some(&kafka), 6);
        assert!(took.iter().all(|took| *took <= 2.0));
        assert!(memory <= 60 << 20);
    }
}

/// Checks the counts of some refreshes, on librdkafka's mock cluster if there is no `real` broker.
/// Returns the seconds of each refresh, and the most bytes allocated.
fn measure_many_partitions(real: Option<&Kafka>, refreshes: usize) -> (Vec<f64>, u64) {
    let host = stub::host();
    let stub = host.client().mock_cluster().unwrap();
    let bootstrap = real.map_or_else(
        || stub.bootstrap_servers(),
        |kafka| kafka.bootstrap().to_owned(),
    );
    let text = TopologyBuilder::new(Kafka::shared(), PARTITIONS)
        .tiers(&["10m"])
        .text_for(&bootstrap);
    let topology = Topology::compile(&text, "test.toml", &Process)
        .unwrap_or_else(|problems| panic!("{problems}"));
    let pipeline = &topology.pipelines[0];
    let create = |topic: &str, partitions| match real {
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
        .topic_lanes()
        .map(|lane| pipeline.topic_of(lane).as_str())
    {
        create(topic, PARTITIONS);
        eventually("the broker has created the partitions", || {
            writer
                .client()
                .fetch_watermarks(topic, PARTITIONS - 1, BROKER_TIMEOUT)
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
        writer.flush(size::wait_timeout()).expect("flush");
        commit(
            &bootstrap,
            &pipeline.group,
            (0..PARTITIONS).map(|at| (topic, at, is_behind(&at).into())),
        );
    }
    drop(writer);

    let page = Served::page(&text);
    page.latest();
    let mut took = Vec::new();
    let mut memory = page.process.allocated();
    for sample in page.events().take(refreshes) {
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
    (took, memory)
}
