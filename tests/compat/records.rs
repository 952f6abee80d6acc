//! Files of Kafka records: one JSON object per line, with each byte as the character U+0000 to U+00FF.

use std::path::Path;

use bytes::Bytes;
use serde_json::{Value, json};

/// Committed offsets are stored under this name, with their topic as the key and their metadata as the value.
pub(crate) const OFFSETS: &str = "__consumer_offsets";
/// The same for the group of a copier.
pub(crate) const COPIER_OFFSETS: &str = "__consumer_offsets of copiers";
/// The number of finished offsets in each partition of `orders`. The first list is too long for the offset metadata.
pub(crate) const FINISHED: [usize; 2] = [600, 3];

#[derive(Clone, Debug, Default)]
pub(crate) struct Stored {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<(String, Option<Bytes>)>,
}

pub(crate) fn read(file: &Path) -> Vec<Stored> {
    let bytes = |text: &Value| {
        Some(
            text.as_str()?
                .chars()
                .map(|c| u8::try_from(c).unwrap())
                .collect(),
        )
    };
    let record = |line| {
        let line: Value = serde_json::from_str(line).unwrap();
        let headers = line["headers"].as_array().unwrap().iter();
        Stored {
            topic: line["topic"].as_str().unwrap().to_owned(),
            partition: line["partition"].as_i64().unwrap().try_into().unwrap(),
            offset: line["offset"].as_i64().unwrap(),
            timestamp: line["timestamp"].as_i64().unwrap(),
            key: bytes(&line["key"]),
            value: bytes(&line["value"]),
            headers: headers
                .map(|pair| (pair[0].as_str().unwrap().to_owned(), bytes(&pair[1])))
                .collect(),
        }
    };
    std::fs::read_to_string(file)
        .unwrap()
        .lines()
        .map(record)
        .collect()
}

pub(crate) fn write(file: &Path, records: &[Stored]) {
    let text = |bytes: &Option<Bytes>| {
        Some(
            bytes
                .as_ref()?
                .iter()
                .copied()
                .map(char::from)
                .collect::<String>(),
        )
    };
    let line = |record: &Stored| {
        let headers: Vec<_> = record
            .headers
            .iter()
            .map(|(name, value)| (name, text(value)))
            .collect();
        let line = json!({
            "topic": record.topic, "partition": record.partition, "offset": record.offset,
            "timestamp": record.timestamp, "key": text(&record.key), "value": text(&record.value), "headers": headers,
        });
        format!("{line}\n")
    };
    std::fs::write(file, records.iter().map(line).collect::<String>()).unwrap();
}
