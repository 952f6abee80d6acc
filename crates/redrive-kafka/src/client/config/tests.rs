use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer, DefaultConsumerContext};
use rdkafka::producer::{BaseProducer, DefaultProducerContext, Producer};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};

use super::*;
use crate::fixture;
use redrive_topology::model::Text;

/// Timeout for calls to the mock cluster.
const PATIENCE: Duration = Duration::from_secs(60);

fn with(property: &str, value: &str, shown: Shown) -> Kafka {
    let mut kafka = fixture::kafka("127.0.0.1:1");
    kafka.properties.insert(
        property.to_owned(),
        Text {
            plain: value.to_owned(),
            shown,
        },
    );
    kafka
}

#[test]
fn librdkafka_accepts_each_configuration() {
    let kafka = fixture::kafka("127.0.0.1:1");
    let pipeline = fixture::pipeline("p");
    for config in [
        source_consumer(&kafka, &pipeline, "t.p.0.0", 1),
        lane_consumer(&kafka, &pipeline),
    ] {
        let made: Result<WatchedClient<BaseConsumer<_>>, _> =
            create(&config, DefaultConsumerContext, &kafka);
        assert_eq!(made.err(), None);
    }
    for config in [
        transactional_producer(&kafka, &pipeline, "id", 1_000_000),
        admin(&kafka, "admin"),
    ] {
        let made: Result<WatchedClient<BaseProducer<_>>, _> =
            create(&config, DefaultProducerContext, &kafka);
        assert_eq!(made.err(), None);
    }
}

#[test]
fn the_receive_limit_yields_to_a_higher_fetch_size() {
    for property in ["fetch.max.bytes", "message.max.bytes"] {
        let kafka = with(property, "900000000", Shown::Plain);
        let config = lane_consumer(&kafka, &fixture::pipeline("p"));
        let made: Result<WatchedClient<BaseConsumer<_>>, _> =
            create(&config, DefaultConsumerContext, &kafka);
        assert_eq!(made.err(), None);
    }
}

#[test]
fn user_properties_override_defaults_but_not_enforced_properties() {
    let pipeline = fixture::pipeline("p");

    let kafka = with("fetch.wait.max.ms", "7", Shown::Plain);
    assert_eq!(
        source_consumer(&kafka, &pipeline, "t.p.0.0", 1).get("fetch.wait.max.ms"),
        Some("7")
    );

    let kafka = with("isolation.level", "read_uncommitted", Shown::Plain);
    assert_eq!(
        source_consumer(&kafka, &pipeline, "t.p.0.0", 1).get("isolation.level"),
        Some("read_committed")
    );

    let kafka = with("enable.auto.commit", "true", Shown::Plain);
    assert_eq!(
        lane_consumer(&kafka, &pipeline).get("enable.auto.commit"),
        Some("false")
    );

    let kafka = with("acks", "1", Shown::Plain);
    assert_eq!(
        transactional_producer(&kafka, &pipeline, "id", 1000).get("acks"),
        Some("all")
    );
}

#[test]
fn even_without_tenants_the_producer_reports_where_it_has_stored_a_record() {
    let kafka = fixture::kafka("localhost:9092");
    let pipeline = fixture::pipeline("p");
    let config = transactional_producer(&kafka, &pipeline, "id", 1000);
    assert_eq!(config.get("delivery.report.only.error"), Some("false"));
}

/// Returns every configuration of pipeline `p` in app `t`, with its default `client.id`.
fn every_client(kafka: &Kafka) -> Vec<(ClientConfig, &'static str)> {
    let pipeline = &fixture::pipeline("p");
    vec![
        (
            source_consumer(kafka, pipeline, "t.p.0.0", 1),
            "redrive.t.p-source-consumer",
        ),
        (
            idle_lane_consumer(kafka, pipeline, 1),
            "redrive.t.p-idle-lane-consumer",
        ),
        (
            backlog_lane_consumer(kafka, pipeline),
            "redrive.t.p-backlog-lane-consumer",
        ),
        (
            lane_consumer(kafka, pipeline),
            "redrive.t.p-offset-consumer",
        ),
        (
            uncommitted_consumer(kafka, pipeline),
            "redrive.t.p-uncommitted-consumer",
        ),
        (
            state_consumer(kafka, pipeline),
            "redrive.t.p-state-consumer",
        ),
        (held_consumer(kafka, pipeline), "redrive.t.p-held-consumer"),
        (
            range_consumer(kafka, pipeline, Isolation::Committed),
            "redrive.t.p-range-consumer",
        ),
        (
            log_offset_consumer(kafka, "t", Isolation::Uncommitted),
            "redrive.t-lag-consumer",
        ),
        (
            lag_consumer(kafka, pipeline, Isolation::Uncommitted),
            "redrive.t.p-lag-consumer",
        ),
        (
            heartbeat_consumer(kafka, "t.p"),
            "redrive.t.p-heartbeat-consumer",
        ),
        (
            heartbeat_producer(kafka, "t"),
            "redrive.t-heartbeat-producer",
        ),
        (
            transactional_producer(kafka, pipeline, "id", 1000),
            "redrive.t.p-transactional-producer",
        ),
        (
            request_producer(kafka, pipeline),
            "redrive.t.p-request-producer",
        ),
        (admin(kafka, "t"), "redrive.t-admin"),
        (
            with_role(
                lane_consumer(kafka, pipeline),
                kafka,
                pipeline,
                "response-consumer",
            ),
            "redrive.t.p-response-consumer",
        ),
    ]
}

#[test]
fn the_default_client_id_names_the_role() {
    for (config, id) in every_client(&fixture::kafka("127.0.0.1:1")) {
        assert_eq!(config.get("client.id"), Some(id));
    }
}

#[test]
fn a_configured_client_id_is_used_unchanged_by_every_client() {
    for (config, default) in every_client(&with("client.id", "shop", Shown::Plain)) {
        assert_eq!(config.get("client.id"), Some("shop"), "{default}");
    }
}

#[test]
fn only_auxiliary_clients_push_no_metrics_by_default() {
    let push = "enable.metrics.push";
    let pipeline = &fixture::pipeline("p");
    let unset = fixture::kafka("127.0.0.1:1");
    let set = with(push, "true", Shown::Plain);
    assert_eq!(source_consumer(&unset, pipeline, "0", 1).get(push), None);
    for consumer in [state_consumer, backlog_lane_consumer] {
        assert_eq!(consumer(&unset, pipeline).get(push), Some("false"));
        assert_eq!(consumer(&set, pipeline).get(push), Some("true"));
    }
}

#[test]
fn ranges_are_read_from_leaders_and_lanes_from_the_users_rack() {
    let pipeline = &fixture::pipeline("p");
    let kafka = &with("client.rack", "a", Shown::Plain);
    assert_eq!(lane_consumer(kafka, pipeline).get("client.rack"), Some("a"));
    for config in [
        state_consumer(kafka, pipeline),
        origin_consumer(kafka, pipeline),
        range_consumer(kafka, pipeline, Isolation::Committed),
        lag_consumer(kafka, pipeline, Isolation::Committed),
    ] {
        assert_eq!(config.get("client.rack"), None);
    }
}

#[test]
fn the_users_codec_reaches_producers_but_not_consumers() {
    let codec = "compression.type";
    let pipeline = &fixture::pipeline("p");
    let kafka = &with(codec, "lz4", Shown::Plain);
    let producer = transactional_producer(kafka, pipeline, "id", 1000);
    assert_eq!(producer.get(codec), Some("lz4"));
    assert_eq!(source_consumer(kafka, pipeline, "0", 1).get(codec), None);
}

#[test]
fn an_alias_cannot_override_an_enforced_property() {
    let kafka = with("queue.buffering.max.ms", "500", Shown::Plain);
    let pipeline = fixture::pipeline("p");
    let config = transactional_producer(&kafka, &pipeline, "id", 1000);
    let native = config.create_native_config().unwrap();
    assert_eq!(
        native.get("linger.ms").unwrap().trim_end_matches('\0'),
        "20"
    );
}

#[test]
fn an_unknown_property_is_named_and_a_secret_is_hidden() {
    let pipeline = fixture::pipeline("p");
    let kafka = with("no.such.property", "1", Shown::Plain);
    let made: Result<WatchedClient<BaseConsumer<_>>, _> = create(
        &source_consumer(&kafka, &pipeline, "t.p.0.0", 1),
        DefaultConsumerContext,
        &kafka,
    );
    let text = made.err().unwrap().to_string();
    assert!(text.contains("`no.such.property`"), "{text}");

    let kafka = with("security.protocol", "hunter2", Shown::Masked);
    let made: Result<WatchedClient<BaseConsumer<_>>, _> = create(
        &source_consumer(&kafka, &pipeline, "t.p.0.0", 1),
        DefaultConsumerContext,
        &kafka,
    );
    let text = made.err().unwrap().to_string();
    assert!(
        text.contains("`security.protocol`") && !text.contains("hunter2"),
        "{text}"
    );
}

#[test]
fn the_message_timeout_is_below_the_configured_transaction_timeout() {
    let kafka = fixture::kafka("127.0.0.1:1");
    let mut pipeline = fixture::pipeline("p");
    pipeline.policy.flow.transaction_timeout = Duration::from_secs(40);
    let config = transactional_producer(&kafka, &pipeline, "id", 1000);
    assert_eq!(config.get("transaction.timeout.ms"), Some("40000"));
    assert_eq!(config.get("message.timeout.ms"), Some("32000"));
}

#[test]
fn librdkafka_accepts_the_longest_session_timeout() {
    let kafka = fixture::kafka("127.0.0.1:1");
    let mut pipeline = fixture::pipeline("p");
    pipeline.workers.session_timeout = Duration::from_secs(30 * 60);
    let made: Result<WatchedClient<BaseConsumer<_>>, _> = create(
        &source_consumer(&kafka, &pipeline, "t.p.0.0", 1),
        DefaultConsumerContext,
        &kafka,
    );
    assert_eq!(made.err(), None);
}

#[test]
fn librdkafka_accepts_every_protocol_and_membership() {
    for protocol in [Protocol::Classic, Protocol::Consumer] {
        for membership in [Membership::Dynamic, Membership::Static] {
            let mut kafka = fixture::kafka("127.0.0.1:1");
            let mut pipeline = fixture::pipeline("p");
            kafka.protocol = protocol;
            pipeline.workers.membership = membership;
            let config = source_consumer(&kafka, &pipeline, "t.p.0.0", 1);
            let made: Result<WatchedClient<BaseConsumer<_>>, _> =
                create(&config, DefaultConsumerContext, &kafka);
            assert_eq!(made.err(), None, "{protocol:?} {membership:?}");
            let name = (membership == Membership::Static).then_some("t.p.0.0");
            assert_eq!(config.get("group.instance.id"), name);
        }
    }
}

#[test]
fn sending_offsets_recovers_from_failed_coordinator_lookups() {
    let mut pipeline = fixture::pipeline("mock");
    let unused = fixture::kafka("127.0.0.1:1");
    pipeline.policy.flow.transaction_timeout = Duration::from_millis(2_500);
    let mut config = lane_consumer(&unused, &pipeline);
    config.set("test.mock.num.brokers", "1");
    let consumer: WatchedClient<BaseConsumer<_>> =
        create(&config, DefaultConsumerContext, &unused).unwrap();
    let cluster = consumer.client().mock_cluster().unwrap();
    cluster.create_topic("mock.in", 1, 1).unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets
        .add_partition_offset("mock.in", 0, Offset::Offset(1))
        .unwrap();
    // After this the consumer has its coordinator, so the injected errors go to the producer.
    consumer
        .committed_offsets(offsets.clone(), PATIENCE)
        .unwrap();
    let kafka = fixture::kafka(&cluster.bootstrap_servers());
    let config = transactional_producer(&kafka, &pipeline, "id", 1_000_000);
    let producer: WatchedClient<BaseProducer<_>> =
        create(&config, DefaultProducerContext, &kafka).unwrap();
    producer.init_transactions(PATIENCE).unwrap();
    producer.begin_transaction().unwrap();

    // One more error than librdkafka retries.
    let nowhere = RDKafkaRespErr::RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE;
    cluster.request_errors(RDKafkaApiKey::FindCoordinator, &[nowhere; 3]);
    let group = consumer.group_metadata().unwrap();
    let (sender, receiver) = channel();
    thread::spawn(move || {
        let sent = producer.send_offsets_to_transaction(&offsets, &group, Duration::from_secs(5));
        sender.send(sent).unwrap();
    });

    let sent = receiver.recv_timeout(PATIENCE).expect("it must not hang");
    assert_eq!(sent, Ok(()));
}

#[test]
fn the_topology_knows_the_property_names_of_the_linked_client() {
    use rdkafka::types::RDKafkaConfRes::RD_KAFKA_CONF_UNKNOWN;
    use redrive_topology::kafka::property_name::{JAVA, KNOWN};

    let (_, version) = rdkafka::util::get_rdkafka_version();
    assert_eq!(
        version, "2.16.0",
        "add the new names in rdkafka_conf.c to crates/redrive-topology/src/kafka/properties.txt"
    );
    let set = |name: &str| {
        ClientConfig::new()
            .set(name, "")
            .create_native_config()
            .map(drop)
    };
    for name in KNOWN.lines() {
        assert!(
            !matches!(
                set(name),
                Err(KafkaError::ClientConfig(RD_KAFKA_CONF_UNKNOWN, ..))
            ),
            "{name}"
        );
    }
    for (name, _) in JAVA {
        // librdkafka has this property only for share consumers.
        assert!(name == "max.poll.records" || set(name).is_err(), "{name}");
    }
}

#[test]
fn heartbeats_use_the_codec_that_the_user_chose() {
    for name in ["compression.type", "compression.codec"] {
        let config = heartbeat_producer(&with(name, "gzip", Shown::Plain), "app");
        let codecs = ["compression.type", "compression.codec"].map(|name| config.get(name));
        assert_eq!(codecs.into_iter().flatten().collect::<Vec<_>>(), ["gzip"]);
    }
}
