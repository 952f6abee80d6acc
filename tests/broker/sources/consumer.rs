//! The failures of a team's own consumer, which each test publishes itself.

use rdkafka::message::{Header, OwnedHeaders};

use super::Scene;
use crate::process::eventually;
use crate::support::{FetchedRecord, Kafka};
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
    assert_eq!(
        (record.text("own").as_str(), record.headers.len()),
        ("1", 2)
    );
    record
}

fn dead_letter(scene: &Scene, case: &str) -> FetchedRecord {
    let case = format!("{}/0/{case}", scene.topic("dlt"));
    let find = || {
        scene
            .test
            .dead_letters()
            .into_iter()
            .find(|it| it.text("redrive-case") == case)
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
        preview.contains("3: they report the failure of a return"),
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
