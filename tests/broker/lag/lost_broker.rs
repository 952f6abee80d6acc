//! Whoever measures lag does not storm a broker that is down, and tells what the others know.

use std::net::TcpListener;
use std::thread::sleep;
use std::time::Duration;

use rdkafka::producer::Producer;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

use super::served::Served;
use super::stub;
use crate::binary::Binary;
use crate::probe::Probes;
use crate::process::eventually;
use crate::stopwatch::Stopwatch;
use crate::support::Kafka;
use crate::topology::Draft;

#[test]
fn a_broker_that_is_down_is_asked_with_pauses() {
    let (kafka, probes) = (Kafka::start(), Probes::somewhere());
    let draft = Draft::new(&kafka, 1);
    draft.made(&kafka);
    let _page = Binary::page(&draft.text(&kafka), probes.address());
    eventually("lag is measured", || {
        probes.says("/lag", 200, "\"committed\"")
    });
    kafka.kill();
    eventually("it is known that no broker answers", || {
        probes.says("/lag", 200, "\"UNKNOWN\"")
    });

    let door = TcpListener::bind(kafka.bootstrap()).expect("the port of the broker");
    door.set_nonblocking(true).unwrap();
    let (clock, mut knocks) = (Stopwatch::start(), 0);
    while clock.seconds() < 8.0 {
        match door.accept() {
            Ok(_) => knocks += 1,
            Err(_) => sleep(Duration::from_micros(200)),
        }
    }
    println!("{knocks} connections in 8 s");
    assert!((1..1_000).contains(&knocks), "{knocks} connections in 8 s");
}

#[test]
fn a_tier_that_has_no_leader_at_all_hides_no_other_lane() {
    let host = stub::host();
    let brokers = host.client().mock_cluster().unwrap();
    let text = Draft::new(Kafka::shared(), 1)
        .tiers(&["10m"])
        .text_for(&brokers.bootstrap_servers());
    let topology = Topology::compile(&text, "test.toml", &Process).unwrap();
    let pipeline = &topology.pipelines[0];
    let lanes = pipeline
        .policy
        .lanes()
        .map(|lane| pipeline.lane_topic(lane));
    for topic in lanes.chain([&topology.bulletins.name]) {
        brokers.create_topic(topic.as_str(), 1, 1).unwrap();
    }
    let tier = pipeline.tiers[0].topic.name.as_str();
    brokers.partition_leader(tier, 0, None).unwrap();

    let page = Served::page(&text);
    let sample = page.latest();
    assert_eq!(sample.partitions().count(), 3, "{}", sample.0);
    assert!(
        sample.finds("BLOCKED") && sample.0.to_string().contains("have no leader"),
        "{}",
        sample.0
    );
    brokers.partition_leader(tier, 0, Some(1)).unwrap();
    page.until("the tier is measured", |sample| {
        sample.partitions().count() == 4 && !sample.finds("BLOCKED")
    });
    for lane in pipeline.policy.lanes() {
        brokers
            .partition_leader(pipeline.lane_topic(lane).as_str(), 0, None)
            .unwrap();
    }
    eventually("nothing is known", || {
        page.shown().is_some_and(|sample| !sample.is_known())
    });
}
