//! The failures of a team's own consumer, which each test publishes itself.

use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};

use super::Scene;
use crate::binary::Binary;
use crate::failover::run_command;
use crate::process::eventually;
use crate::support::{BROKER_TIMEOUT, FetchedRecord, Kafka};
use crate::topology::TopologyBuilder;

fn scene() -> Scene {
    let draft = TopologyBuilder::new(Kafka::shared(), 2).consumer();
    Scene::new(draft.tiers(&["100ms"]), &[("dlt", 1), ("retry-dlt", 1)])
}

fn publish(topic: &str, value: Option<&[u8]>, headers: &[(&str, &str)]) {
    let add = |all: OwnedHeaders, &(key, value): &(&str, &str)| {
        all.insert(Header {
            key,
            value: Some(value),
        })
    };
    let headers = headers.iter().fold(OwnedHeaders::new(), add);
    Kafka::shared().produce_with_headers(topic, None, [(value.map(|_| &b"k"[..]), value, headers)]);
}

/// Waits for a return, and checks that it is the original record.
fn returned(scene: &Scene, number: usize) -> FetchedRecord {
    scene.test.await_outputs(number);
    let record = scene.test.outputs().remove(number - 1);
    assert_eq!(record.value.as_deref(), Some(&b"v"[..]));
    let names = record.headers.iter().map(|(name, _)| name.as_str());
    let names = Vec::from_iter(names.filter(|name| !name.starts_with("redrive-first-")));
    assert_eq!(names, ["own", "redrive-return"]);
    assert_eq!(record.text("own"), "1");
    record
}

fn dead_letter(scene: &Scene, case: &str) -> FetchedRecord {
    let case = format!("{}/0/{case}", scene.topic("dlt"));
    let find = || {
        scene
            .test
            .dead_letters()
            .into_iter()
            .find(|letter| letter.text("redrive-case") == case)
    };
    eventually(&case, || find().is_some());
    find().unwrap()
}

#[test]
fn a_plain_copy_goes_through_a_retry_a_dead_letter_and_a_replay() {
    let scene = scene();
    let fail = |number| {
        let token = returned(&scene, number).text("redrive-return");
        let headers = [
            ("own", "1"),
            ("redrive-return", &token),
            ("redrive-failure-detail", "no stock"),
        ];
        publish(&scene.topic("retry-dlt"), Some(b"v"), &headers);
    };
    publish(&scene.topic("dlt"), Some(b"v"), &[("own", "1")]);
    let process = scene.test.run(0);
    fail(1);
    assert_eq!(
        dead_letter(&scene, "0#1").text("redrive-detail"),
        "no stock"
    );
    assert_eq!(
        scene.command("dlq replay --all --ticket OPS-1 --yes").0,
        Some(0)
    );
    fail(2);
    fail(3);
    assert_eq!(dead_letter(&scene, "0#2").text("redrive-replays"), "1");
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(scene.test.outputs().len(), 3);

    assert_eq!(scene.command("dlq replay --all --canary 1").0, Some(2));
    let resend = format!("resend --origin {} --all", scene.topic("retry-dlt"));
    let preview = scene.command(&resend).1;
    assert!(
        preview.contains("3: they report the failure of a returned record"),
        "{preview}"
    );
    let trace = scene.command("trace --key k").1;
    assert_eq!(trace.matches("verdict: ").count(), 1, "{trace}");
    let place = format!("{}/", scene.test.output());
    let is_return = |line: &&str| line.contains(&place) && line.ends_with("returned");
    assert_eq!(trace.lines().filter(is_return).count(), 3, "{trace}");
}

#[test]
fn a_share_group_failure_gets_its_payload_from_its_origin() {
    let scene = scene();
    let orders = Kafka::shared().topic("orders", 1);
    let fail = |group: &str, topic: &str, partition: i32, offset: i64| {
        let partition = partition.to_string();
        let offset = offset.to_string();
        let headers = [
            ("__dlq.errors.group", group),
            ("__dlq.errors.topic", topic),
            ("__dlq.errors.partition", &partition),
            ("__dlq.errors.offset", &offset),
        ];
        publish(&scene.topic("dlt"), None, &headers);
    };
    publish(&orders, Some(b"v"), &[("own", "1")]);
    fail("billing", &orders, 0, 0);
    fail("other", &orders, 0, 0);
    fail("billing", &orders, 0, 9);
    let process = scene.test.run(0);
    let first = returned(&scene, 1);
    fail(
        "billing",
        scene.test.output(),
        first.partition,
        first.offset,
    );
    assert_eq!(
        dead_letter(&scene, "0#1").text("redrive-reason"),
        "exhausted"
    );
    assert_eq!(
        dead_letter(&scene, "2#1").text("redrive-reason"),
        "no-payload"
    );
    scene.command("dlq replay --reason no-payload --ticket OPS-1 --yes");
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(scene.test.outputs().len(), 1);
}

/// Gives a group without members an offset in a topic.
fn commit_start(group: &str, topic: &str) {
    let mut offsets = TopicPartitionList::new();
    offsets
        .add_partition_offset(topic, 0, Offset::Offset(0))
        .unwrap();
    let client = Kafka::shared().group_client(group);
    eventually("the group commits", || {
        client.commit(&offsets, CommitMode::Sync).is_ok()
    });
}

#[test]
fn an_origin_that_the_consumer_does_not_read_is_neither_returned_nor_replayed() {
    let scene = scene();
    let group = scene.topic("group");
    let [salaries, orders] = ["salaries", "orders"].map(|name| Kafka::shared().topic(name, 1));
    commit_start(&group, scene.test.output());
    commit_start(&group, &orders);
    for topic in [&salaries, &orders] {
        publish(topic, Some(b"v"), &[("own", "1")]);
        let headers = [
            ("__dlq.errors.topic", topic.as_str()),
            ("__dlq.errors.partition", "0"),
            ("__dlq.errors.offset", "0"),
        ];
        publish(&scene.topic("dlt"), None, &headers);
    }
    let text = scene.test.text.replace("'billing'", &format!("'{group}'"));
    let (worker, _log) = Binary::run_captured(&text, 0);
    assert_eq!(
        dead_letter(&scene, "0#1").text("redrive-reason"),
        "no-payload"
    );
    returned(&scene, 1);
    run_command(&text, "dlq replay --all --ticket OPS-1 --yes", None);
    assert_eq!(worker.end().code(), Some(0));
    assert_eq!(scene.test.outputs().len(), 1);
}

/// Produces a record of the year 2023.
fn publish_old(topic: &str) {
    let producer: BaseProducer = Kafka::shared().config().create().unwrap();
    let record = BaseRecord::to(topic)
        .key("k")
        .payload("old")
        .timestamp(1_700_000_000_000);
    producer.send(record).unwrap();
    producer.flush(BROKER_TIMEOUT).unwrap();
}

#[test]
fn an_old_failure_keeps_its_time_and_a_skipped_one_is_shown_and_recovered() {
    let draft = TopologyBuilder::new(Kafka::shared(), 1).consumer();
    let scene = Scene::new(draft.tiers(&[]), &[("dlt", 1)]);
    let dlt = scene.topic("dlt");
    Kafka::shared().alter(&dlt, "retention.ms", "-1");
    publish_old(&dlt);
    publish(&dlt, Some(b"new"), &[]);
    for group in ["billing-2", "audit"] {
        let headers = [("kafka_dlt-original-consumer-group", group)];
        publish(&dlt, Some(group.as_bytes()), &headers);
    }
    let process = scene.test.run(0);
    dead_letter(&scene, "1#1");
    let listed = scene.command("dlq ls --state open --output json").1;
    assert!(listed.contains(r#""at":1700000000000"#), "{listed}");
    eventually("status names the skipped groups", || {
        scene
            .command("status")
            .1
            .contains("`audit`, `billing-2` are skipped")
    });
    let renamed = scene.test.text.replace("'billing'", "'billing-2'");
    for line in [
        "dlq replay --since 1h --ticket OPS-1 --yes",
        "resend --all --ticket OPS-1 --yes --origin DLT/0/2",
        "resend --reason other-group --ticket OPS-1 --yes --origin DLT/0/3",
    ] {
        let (code, told) = run_command(&renamed, &line.replace("DLT", &dlt), None);
        assert_eq!(code, Some(0), "{line}: {told}");
    }
    assert_eq!(process.end().code(), Some(0));
    let values = scene
        .test
        .outputs()
        .into_iter()
        .filter_map(|output| output.value);
    assert_eq!(
        Vec::from_iter(values),
        [&b"new"[..], b"billing-2", b"audit"]
    );
}

#[test]
fn a_live_source_is_refused_and_unread_returns_and_failures_are_problems() {
    let scene = scene();
    let kafka = Kafka::shared();
    let live = scene.topic("live");
    let returns = scene.test.output();
    let unlisted = format!("{returns}-dlt");
    kafka.create(&live, 1, &[]);
    kafka.create(&unlisted, 1, &[]);
    kafka.alter(returns, "retention.ms", "-1");
    publish_old(returns);
    for topic in [&live, &unlisted, &scene.topic("dlt")] {
        publish(topic, Some(b"v"), &[]);
    }
    let mut offsets = TopicPartitionList::new();
    for topic in [&live, returns] {
        offsets
            .add_partition_offset(topic, 0, Offset::Offset(0))
            .unwrap();
    }
    let client = kafka.group_client(&live);
    eventually("the group commits", || {
        client.commit(&offsets, CommitMode::Sync).is_ok()
    });
    let text = scene.test.text.replace("'billing'", &format!("'{live}'"));
    let (worker, log) = Binary::run_captured(&text, 0);
    scene.test.await_outputs(2);
    eventually("the worker refuses the topic", || {
        log.contents().contains("its records are no failures")
    });
    let (code, doctor) = run_command(&text, "doctor", None);
    assert_ne!(code, Some(0));
    let status = run_command(&text, "status", None).1;
    for words in [
        "would be handled twice",
        "has no members",
        "which are not retried",
    ] {
        assert!(
            doctor.contains(words) && status.contains(words),
            "{words}: {doctor}{status}"
        );
    }
    assert_eq!(worker.end().code(), Some(0));
    assert_eq!(scene.test.outputs().len(), 2);
}

#[test]
fn a_copied_topic_is_refused_once_the_consumer_reads_it() {
    let scene = scene();
    let group = scene.topic("group");
    let live = scene.topic("live");
    Kafka::shared().create(&live, 1, &[]);
    publish(&live, Some(b"before"), &[]);
    let text = scene.test.text.replace("'billing'", &format!("'{group}'"));
    let (worker, log) = Binary::run_captured(&text, 0);
    scene.test.await_outputs(1);
    commit_start(&group, &live);
    eventually("the worker refuses the topic", || {
        log.contents().contains("its records are no failures")
    });
    publish(&live, Some(b"after"), &[]);
    publish(&scene.topic("dlt"), Some(b"failure"), &[]);
    scene.test.await_outputs(2);
    assert_eq!(worker.end().code(), Some(0));
    assert_eq!(scene.test.outputs().len(), 2);
}
