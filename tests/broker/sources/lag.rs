//! The lag of source topics.

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::Value;

use super::Scene;
use crate::found::client;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

fn report(scene: &Scene) -> Value {
    let all: Value = serde_json::from_str(&scene.command("lag --output json").1).unwrap();
    all["pipelines"][0].clone()
}

#[test]
fn uncopied_records_are_lag_by_topic_until_a_worker_has_handled_them() {
    let kafka = Kafka::shared();
    let scene = Scene::new(TopologyBuilder::new(kafka, 2), &[("a", 1), ("b", 3)]);
    scene.send("a", &[("k", "1"), ("k", "2"), ("k", "3")]);
    scene.send("b", &[("k", "4")]);
    let group = &scene.test.pipeline.policy.sources.as_ref().unwrap().group;
    let consumer: BaseConsumer = client(kafka.bootstrap())
        .set("group.id", group)
        .create()
        .unwrap();
    let mut copied = TopicPartitionList::new();
    copied
        .add_partition_offset(&scene.topic("a"), 0, Offset::Offset(1))
        .unwrap();
    eventually("the coordinator accepts the offset", || {
        consumer.commit(&copied, CommitMode::Sync).is_ok()
    });

    let lag = report(&scene);
    assert_eq!(lag["total"]["due"], 3, "{lag}");
    let [a, b] = [0, 1].map(|place| &lag["sources"]["topics"][place]);
    assert_eq!(a["topic"], scene.topic("a"), "{lag}");
    assert_eq!(a["uncopied"]["due"], 2, "{lag}");
    assert!(a["uncopied"]["expires_in_seconds"].is_number(), "{lag}");
    assert_eq!(b["trouble"], "no-offsets", "{lag}");
    assert!(
        scene
            .command("status --verbose")
            .1
            .contains(&scene.topic("b"))
    );

    let process = scene.test.run(0);
    scene.test.await_outputs(3);
    eventually("no record or transaction marker is due", || {
        let lag = report(&scene);
        lag["state"] == "OK" && lag["total"]["due"] == 0
    });
    // The copier's group also has an offset of the input topic.
    assert_eq!(report(&scene)["sources"]["partitions"], 4);
    assert_eq!(process.end().code(), Some(0));
}
