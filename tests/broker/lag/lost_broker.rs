//! Lag measurement backs off from a broker that is down, and reports the lanes that are still
//! available.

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
use crate::topology::TopologyBuilder;

#[test]
fn reconnects_to_a_dead_broker_back_off() {
    let kafka = Kafka::start();
    let probes = Probes::on_free_port();
    let draft = TopologyBuilder::new(&kafka, 1);
    draft.create(&kafka);
    let _page = Binary::page(&draft.text(&kafka), probes.address());
    eventually("lag is measured", || {
        probes.responds_with("/lag", 200, "\"committed\"")
    });
    kafka.kill();
    eventually("the state is UNKNOWN", || {
        probes.responds_with("/lag", 200, "\"UNKNOWN\"")
    });

    let listener = TcpListener::bind(kafka.bootstrap()).expect("the port of the broker");
    listener.set_nonblocking(true).unwrap();
    let clock = Stopwatch::start();
    let mut connections = 0;
    while clock.seconds() < 8.0 {
        match listener.accept() {
            Ok(_) => connections += 1,
            Err(_) => sleep(Duration::from_micros(200)),
        }
    }
    println!("{connections} connections in 8 s");
    assert!(
        (1..1_000).contains(&connections),
        "{connections} connections in 8 s"
    );
}

#[test]
fn a_leaderless_tier_does_not_hide_other_lanes() {
    let host = stub::host();
    let brokers = host.client().mock_cluster().unwrap();
    let text = TopologyBuilder::new(Kafka::shared(), 1)
        .tiers(&["10m"])
        .text_for(&brokers.bootstrap_servers());
    let topology = Topology::compile(&text, "test.toml", &Process).unwrap();
    let pipeline = &topology.pipelines[0];
    let lanes = pipeline
        .policy
        .topic_lanes()
        .map(|lane| pipeline.topic_of(lane));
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
    for lane in pipeline.policy.topic_lanes() {
        brokers
            .partition_leader(pipeline.topic_of(lane).as_str(), 0, None)
            .unwrap();
    }
    eventually("the lag is unknown", || {
        page.shown().is_some_and(|sample| !sample.is_known())
    });
}
