//! Records from Confluent's Python serializers, with the schemas that those register in a real
//! registry.

use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;
use serde_json::Value;

use super::send;
use crate::binary::Binary;
use crate::process::eventually;
use crate::registry::RealRegistry;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/third-party/serializers");

/// One output line of `serialize.py`. The script's registry requests have a timeout.
#[derive(Deserialize)]
struct Sample {
    topic: String,
    value: String,
    expected: Value,
}

#[test]
fn records_from_the_python_serializers_reach_the_handler_as_the_same_json() {
    let kafka = Kafka::shared();
    let registry = RealRegistry::shared();
    let drafts = ["avro", "json-schema", "protobuf"].map(|format| {
        TopologyBuilder::new(kafka, 1)
            .registry(&registry.url, "")
            .key("decode", &format!("{format:?}"))
    });
    let script = Command::new(format!("{FOLDER}/.venv/bin/python"))
        .args([&format!("{FOLDER}/serialize.py"), &registry.url])
        .args(drafts.iter().map(TopologyBuilder::source_topic))
        .output()
        .expect("the serializers are not installed; run `scripts/setup test`");
    assert!(
        script.status.success(),
        "{}",
        String::from_utf8_lossy(&script.stderr)
    );
    let samples: Vec<Sample> = serde_json::Deserializer::from_slice(&script.stdout)
        .into_iter()
        .map(Result::unwrap)
        .collect();
    let running = drafts.each_ref().map(|draft| {
        let dead_letters = draft.create(kafka).pipelines.remove(0).dead_letter.name;
        let text = draft
            .text(kafka)
            .replace("passthrough = {", "passthrough = { body = \"json\",");
        (draft, dead_letters, Binary::run(&text, 0))
    });
    for (draft, dead_letters, _process) in running {
        let own = samples
            .iter()
            .filter(|sample| sample.topic == draft.source_topic());
        let (values, expected): (Vec<_>, Vec<_>) = own
            .map(|sample| {
                (
                    BASE64_STANDARD.decode(&sample.value).unwrap(),
                    &sample.expected,
                )
            })
            .unzip();
        assert!(!values.is_empty());
        send(draft, &values);
        let mut outputs = Vec::new();
        eventually("every record has an output", || {
            assert_eq!(
                kafka
                    .read(dead_letters.as_str())
                    .first()
                    .map(|letter| letter.text("redrive-detail")),
                None
            );
            outputs = kafka.read(&draft.output_topic());
            outputs.len() >= values.len()
        });
        let outputs: Vec<Value> = outputs
            .into_iter()
            .map(|output| serde_json::from_slice(&output.value.unwrap()).unwrap())
            .collect();
        for json in expected {
            assert!(outputs.contains(json), "{json} is not among {outputs:#?}");
        }
    }
}
