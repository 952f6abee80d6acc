//! `max.message.bytes`: records that fit only compressed, limits that change, and limits that
//! redrive may not read.

use std::os::unix::fs::FileExt;

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use crate::authorizer::{AclOperation, deny, remove_acls};
use crate::binary::Binary;
use crate::control::redrive;
use crate::dead_letters::incident::{ends, lines};
use crate::missing_acls::acl_broker;
use crate::process::eventually;
use crate::size;
use crate::support::{BROKER_TIMEOUT, Kafka};
use crate::topology::TopologyBuilder;

/// JSON of at least `bytes` bytes that every codec compresses to less than a tenth.
fn compressible(name: &str, bytes: usize) -> Vec<u8> {
    let text = "a line of an invoice, ".repeat(40);
    let lines =
        (0..=bytes / text.len()).map(|line| format!(r#"{{"{name}":{line},"text":"{text}"}}"#));
    format!("[{}]", lines.collect::<Vec<_>>().join(",")).into_bytes()
}

/// The codec of the first batch of a topic, from the attributes in its header.
fn codec(topic: &str) -> &'static str {
    let mut attributes = [0];
    let segment = std::fs::File::open(Kafka::shared().first_segment(topic, 0)).unwrap();
    segment.read_exact_at(&mut attributes, 22).unwrap();
    ["none", "gzip", "snappy", "lz4", "zstd"][usize::from(attributes[0] & 7)]
}

#[test]
fn records_of_ten_times_the_limit_pass_through_tiers_hold_dead_letter_and_replay() {
    let kafka = Kafka::shared();
    let limit = size::either(100_000, 1_048_588);
    let source = kafka.name("compressed");
    kafka.create(&source, 1, &[("max.message.bytes", &limit.to_string())]);
    let working = TopologyBuilder::new(kafka, 1)
        .source(&source)
        .tiers(&["1s"])
        .order("while-retrying = \"park\"\n");
    let failing = working.clone().fail("", None, "transient");
    let pipeline = failing.create(kafka).pipelines.remove(0);
    let output = pipeline.output().unwrap().as_str();
    kafka.alter(output, "max.message.bytes", &limit.to_string());
    let values = ["gzip", "snappy", "lz4", "zstd"].map(|codec| {
        let mut config = kafka.config();
        config
            .set("compression.type", codec)
            .set("message.max.bytes", "100000000");
        let producer: BaseProducer = config.create().unwrap();
        let value = compressible(codec, limit * 10);
        producer
            .send(BaseRecord::to(&source).key("key").payload(&value))
            .map_err(|(error, _)| error)
            .unwrap();
        producer.flush(BROKER_TIMEOUT).unwrap();
        Some(value)
    });
    let holds_all = |topic: &str| {
        let found: Vec<_> = kafka
            .read(topic)
            .into_iter()
            .map(|found| found.value)
            .collect();
        values.iter().all(|value| found.contains(value))
    };
    assert!(holds_all(&source));

    let process = Binary::run(&failing.text(kafka), 0);
    let dead_letters = pipeline.dead_letter.name.as_str();
    eventually("all are dead letters", || {
        kafka.count(dead_letters) == values.len()
    });
    assert_eq!(process.end().code(), Some(0));
    assert!(holds_all(pipeline.tiers[0].topic.name.as_str()) && holds_all(dead_letters));
    let held = kafka.read(pipeline.state.name.as_str());
    assert!(held.iter().any(|entry| {
        entry
            .value
            .as_ref()
            .is_some_and(|value| value.len() > limit * 10)
    }));

    let text = working.text(kafka);
    let _process = Binary::run(&text, 0);
    lines(
        &text,
        0,
        "dlq replay --all --expect recovered=4 --ticket OPS-1 --yes",
    );
    assert!(holds_all(output));
    let topics = [
        pipeline.tiers[0].topic.name.as_str(),
        pipeline.replay.name.as_str(),
        dead_letters,
        output,
    ];
    assert_eq!(topics.map(codec), ["zstd", "zstd", "gzip", "gzip"]);
}

#[test]
fn after_the_source_limit_is_raised_run_warns_and_apply_raises_the_internal_topics() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 1).tiers(&["1m"]);
    let pipeline = draft.create(kafka).pipelines.remove(0);
    let text = draft.text(kafka);
    kafka.alter(pipeline.source.as_str(), "max.message.bytes", "5000000");

    let (process, log) = Binary::run_captured(&text, 0);
    kafka.produce(
        pipeline.source.as_str(),
        None,
        &[(Some(b"key"), Some(b"value"))],
    );
    eventually("the record is handled", || {
        kafka.count(&draft.output_topic()) == 1
    });
    assert!(
        log.contents()
            .contains("`redrive topics apply` raises it to 5065536"),
        "{}",
        log.contents()
    );
    assert_eq!(process.end().code(), Some(0));

    let (plan, _) = ends(&text, 1, "topics plan");
    assert!(
        plan.contains("max.message.bytes 1114124 -> 5065536") && plan.contains("4 to raise"),
        "{plan}"
    );
    ends(&text, 0, "topics apply");
    // This also checks that the other settings of those topics have not changed.
    ends(&text, 0, "topics plan");
}

#[test]
fn a_missing_acl_for_topic_settings_is_named() {
    let kafka = acl_broker();
    let draft = TopologyBuilder::new(kafka, 1).tiers(&["1m"]);
    let pipeline = draft.create(kafka).pipelines.remove(0);
    let text = draft.text(kafka);
    let source = pipeline.source.as_str();
    let dead_letters = pipeline.dead_letter.name.as_str();
    let plan_says = |text: &str, code, words: &str| {
        eventually(words, || {
            let (found, plan, _) = redrive(text, &["topics", "plan"]);
            found == Some(code) && plan.contains(words)
        });
    };

    deny(kafka, AclOperation::DescribeTopicConfigs, source);
    plan_says(&text, 0, "without the ACL DESCRIBE_CONFIGS");
    let with_new_tier = draft.clone().tiers(&["1m", "2m"]).text(kafka);
    plan_says(
        &with_new_tier,
        2,
        &format!("grant DESCRIBE_CONFIGS on `{source}`"),
    );
    remove_acls(kafka, AclOperation::DescribeTopicConfigs, source);

    deny(kafka, AclOperation::DescribeTopicConfigs, dead_letters);
    plan_says(&text, 2, "grant DESCRIBE_CONFIGS on the topic");
    let (_, log) = Binary::fails(&text);
    assert!(
        log.contains("DESCRIBE_CONFIGS") && !log.contains("`unknown`"),
        "{log}"
    );
    remove_acls(kafka, AclOperation::DescribeTopicConfigs, dead_letters);

    deny(kafka, AclOperation::AlterTopicConfigs, dead_letters);
    kafka.alter(source, "max.message.bytes", "5000000");
    plan_says(&text, 2, "grant ALTER_CONFIGS on the topic");
}
