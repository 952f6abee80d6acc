//! Payloads with schemas, tested with a real schema registry and with a failing stub.

mod keys;
mod outage;
mod real;
mod serializers;

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;

use crate::binary::Binary;
use crate::found::FetchedRecord;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Waits until a topic has at least `count` records and returns them.
fn at_least(count: usize, topic: &str) -> Vec<FetchedRecord> {
    let mut found = Vec::new();
    eventually(&format!("`{topic}` has {count} records"), || {
        found = Kafka::shared().read(topic);
        found.len() >= count
    });
    found
}

/// Writes values without keys to the first partition of a draft's source.
fn send(draft: &TopologyBuilder, values: &[Vec<u8>]) {
    let records: Vec<_> = values
        .iter()
        .map(|value| (None, Some(value.as_slice())))
        .collect();
    Kafka::shared().produce(&draft.source_topic(), Some(0), &records);
}

#[test]
fn outputs_are_partitioned_as_by_the_java_client() {
    let vectors: Vec<Value> =
        serde_json::from_str(include_str!("../vectors/partitions.json")).unwrap();
    let key = |vector: &Value| {
        vector["key"]
            .as_str()
            .map(|key| BASE64_STANDARD.decode(key).unwrap())
    };
    let expected: BTreeMap<_, _> = vectors
        .iter()
        .map(|vector| (key(vector), vector["of"]["7"].as_i64()))
        .collect();
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(Kafka::shared(), 7);
    draft.create(kafka);
    let records: Vec<_> = expected
        .keys()
        .map(|key| (key.as_deref(), Some(b"v".as_slice())))
        .collect();
    kafka.produce(&draft.source_topic(), Some(0), &records);
    let _process = Binary::run(&draft.text(kafka), 0);
    // A null key stays null and may go to any partition.
    let placed = |found: FetchedRecord| {
        (
            found.key.clone(),
            found.key.map(|_| i64::from(found.partition)),
        )
    };
    assert_eq!(
        at_least(expected.len(), &draft.output_topic())
            .into_iter()
            .map(placed)
            .collect::<BTreeMap<_, _>>(),
        expected
    );
}
