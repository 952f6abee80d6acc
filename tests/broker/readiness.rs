//! A worker that cannot make progress reports why, and is not ready if another worker could.

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};

use crate::binary::Binary;
use crate::fixture::{Plan, TestPipeline};
use crate::group::{is_balanced, members};
use crate::probe::Probes;
use crate::process::eventually;
use crate::proxy::{
    CONSUMER_GROUP_HEARTBEAT, Fault, Proxy, TRANSACTION_COORDINATOR,
    TRANSACTION_COORDINATOR_AND_METADATA,
};
use crate::stopwatch::{Stopwatch, assert_within};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// In seconds.
const NOT_READY_WITHIN: f64 = 30.0;
const OUTSIDE: &str = "worker is not in its group";

/// Returns the scene's topology with a probe address and a client id for the proxy's faults.
fn observed(scene: &TestPipeline, probes: &Probes, client_id: &str) -> String {
    let mut topology: toml::Table = scene.text.parse().unwrap();
    topology["http"]["listen"] = probes.address().into();
    let properties = topology["kafka"]["properties"].as_table_mut().unwrap();
    properties.insert("client.id".to_owned(), client_id.into());
    topology.to_string()
}

#[test]
fn a_worker_without_its_transaction_coordinator_leaves_the_group_and_returns_with_it() {
    let proxy = Proxy::shared();
    let probes = Probes::on_free_port();
    let scene = TestPipeline::with_broker(&proxy.kafka, |draft| {
        draft.default_timeouts().tiers(&["300ms"])
    });
    let group = scene.pipeline.group.clone();
    let client = proxy.kafka.name("cut-off");
    let (cut_off, log) = Binary::run_captured(&observed(&scene, &probes, &client), 0);
    let healthy = scene.run(1);
    eventually("both have tasks", || is_balanced(&proxy.kafka, &group, 2));

    let fault = proxy.fault(&client, Fault::LoseApis(TRANSACTION_COORDINATOR));
    scene.send(200, Plan::mixed);
    eventually("a request is dropped", || fault.hits() > 0);
    let dropped = Stopwatch::start();
    eventually("the worker is not ready", || {
        probes.responds_with("/ready", 503, "transaction coordinator does not respond")
    });
    assert_within(
        "the worker is not ready",
        dropped.seconds(),
        NOT_READY_WITHIN,
    );
    scene.drain();
    assert_eq!(members(&proxy.kafka, &group).len(), 1);

    drop(fault);
    eventually("the worker is back", || {
        probes.are_healthy() && is_balanced(&proxy.kafka, &group, 2)
    });
    scene.send(200, Plan::mixed);
    scene.drain();
    assert_eq!(log.contents().matches(OUTSIDE).count(), 1);
    assert_eq!(cut_off.end().code(), Some(0), "{}", log.contents());
    scene.close([healthy]);
}

#[test]
fn a_worker_that_gets_no_metadata_from_its_transaction_coordinator_still_leaves_the_group() {
    let proxy = Proxy::shared();
    let probes = Probes::on_free_port();
    let scene = TestPipeline::with_broker(&proxy.kafka, |draft| {
        draft.default_timeouts().tiers(&["300ms"])
    });
    let client = proxy.kafka.name("no-metadata");
    let (_process, log) = Binary::run_captured(&observed(&scene, &probes, &client), 0);
    scene.send(20, Plan::mixed);
    scene.drain();

    let _fault = proxy.fault(
        &client,
        Fault::LoseApis(TRANSACTION_COORDINATOR_AND_METADATA),
    );
    scene.send(20, Plan::mixed);

    eventually("the worker leaves the group", || {
        let log = log.contents();
        assert!(!log.contains("no broker answers"), "{log}");
        log.contains(OUTSIDE)
    });
}

#[test]
fn a_worker_whose_requests_are_all_dropped_is_not_ready() {
    let proxy = Proxy::shared();
    let probes = Probes::on_free_port();
    let scene = TestPipeline::with_broker(&proxy.kafka, |draft| {
        draft.default_timeouts().tiers(&["300ms"])
    });
    let client = proxy.kafka.name("dropped");
    let (_process, _log) = Binary::run_captured(&observed(&scene, &probes, &client), 0);
    eventually("the process is ready", || probes.are_healthy());

    let fault = proxy.fault(&client, Fault::LoseAll);
    let dropped = Stopwatch::start();
    eventually("the worker is not ready", || {
        probes.responds_with("/ready", 503, "reaches no broker")
    });
    assert_within(
        "the worker is not ready",
        dropped.seconds(),
        NOT_READY_WITHIN,
    );

    drop(fault);
    eventually("the process is ready again", || probes.are_healthy());
}

#[test]
fn a_session_timeout_that_the_brokers_reject_is_reported_once() {
    let kafka = Kafka::shared();
    let probes = Probes::on_free_port();
    let draft = TopologyBuilder::new(kafka, 1)
        .workers("session-timeout", "'20m'")
        .listen(probes.address());
    draft.create(kafka);

    let (process, log) = Binary::run_captured(&draft.text(kafka), 0);

    eventually("/ready names the broker setting", || {
        probes.responds_with("/ready", 503, "`group.min.session.timeout.ms`")
    });
    assert_eq!(process.end().code(), Some(0));
    let log = log.contents();
    assert_eq!(log.matches("InvalidSessionTimeout").count(), 1, "{log}");
}

/// librdkafka reports no error if the brokers lack this protocol, as before Kafka 4.0.
#[test]
fn a_join_with_the_consumer_protocol_that_gets_no_response_is_reported() {
    let proxy = Proxy::shared();
    let probes = Probes::on_free_port();
    let client = proxy.kafka.name("unanswered");
    let _fault = proxy.fault(&client, Fault::LoseApis(&[CONSUMER_GROUP_HEARTBEAT]));
    let draft = TopologyBuilder::new(&proxy.kafka, 1)
        .protocol("consumer")
        .property("client.id", &format!("'{client}'"))
        .listen(probes.address());
    draft.create(&proxy.kafka);

    let (_process, log) = Binary::run_captured(&draft.text(&proxy.kafka), 0);

    eventually("the log and /ready name the required version", || {
        probes.responds_with("/ready", 503, "Kafka 4.0") && log.contents().contains("Kafka 4.0")
    });
}

#[test]
fn an_offset_past_the_log_end_blocks_its_task_and_is_logged_once() {
    let kafka = Kafka::shared();
    let probes = Probes::on_free_port();
    let draft = TopologyBuilder::new(kafka, 1).listen(probes.address());
    let topology = draft.create(kafka);
    let source = draft.source_topic();
    let group = &topology.pipelines[0].group;
    let consumer: BaseConsumer = kafka.config().set("group.id", group).create().unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets
        .add_partition_offset(&source, 0, Offset::Offset(2))
        .unwrap();
    consumer.commit(&offsets, CommitMode::Sync).unwrap();

    let (process, log) = Binary::run_captured(&draft.text(kafka), 0);

    eventually("/ready shows the blocked task", || {
        probes.responds_with("/ready", 200, "offset 2 is past the log end offset 0")
    });
    eventually("the time counts as blocked", || {
        let metrics = probes.ask("/metrics").unwrap().text;
        let blocked = r#"redrive_blocked_seconds_total{by="source""#;
        let seconds = |line: &str| line.rsplit(' ').next()?.parse::<f64>().ok();
        metrics
            .lines()
            .any(|line| line.starts_with(blocked) && seconds(line) > Some(2.0))
    });
    assert_eq!(process.end().code(), Some(0));
    let log = log.contents();
    assert_eq!(log.matches("past the log end").count(), 1, "{log}");
}
