//! Debezium's records: the situations that they contain, and a recording of them for the gate.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use redrive_testkit::repository_path;
use serde_json::Value;

use super::replica::Rows;
use crate::support::{FetchedRecord, KeyValue};

const RECORDING: &str = "tests/broker/frameworks/cdc/recording.tsv";

/// A record as `JsonConverter` writes it.
pub(super) struct Change {
    key: String,
    value: Option<String>,
}

impl Change {
    pub(super) fn new(record: FetchedRecord) -> Self {
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Self {
            key: text(record.key.unwrap()),
            value: record.value.map(text),
        }
    }

    pub(super) fn as_record(&self) -> KeyValue<'_> {
        (
            Some(self.key.as_bytes()),
            self.value.as_deref().map(str::as_bytes),
        )
    }

    /// Null for a tombstone.
    pub(super) fn event(&self) -> Value {
        let payload = self.value.as_deref().map_or("null", |value| split(value).1);
        serde_json::from_str(payload).unwrap()
    }
}

/// A stream, and the rows of the database at its end. The file has each schema only once.
#[derive(Default)]
pub(super) struct Recording {
    pub(super) changes: Vec<Change>,
    pub(super) rows: Rows,
}

impl Recording {
    pub(super) fn load() -> Self {
        let text = fs::read_to_string(repository_path(RECORDING)).unwrap();
        let mut recording = Self::default();
        let mut schemas = Vec::new();
        for line in text.lines() {
            let expand = |part: &str| {
                let (index, payload) = part.split_once(' ').unwrap();
                let schema = schemas[index.parse::<usize>().unwrap()];
                format!(r#"{{"schema":{schema},"payload":{payload}}}"#)
            };
            match line.split('\t').collect::<Vec<_>>()[..] {
                ["schema", schema] => schemas.push(schema),
                ["change", key, value] => recording.changes.push(Change {
                    key: expand(key),
                    value: (value != "null").then(|| expand(value)),
                }),
                ["row", path, row] => {
                    recording
                        .rows
                        .insert(path.to_owned(), serde_json::from_str(row).unwrap());
                }
                _ => panic!("invalid line in {RECORDING}: {line}"),
            }
        }
        recording
    }

    pub(super) fn save(&self) {
        let mut lines = Vec::new();
        let mut schemas = BTreeMap::new();
        for change in &self.changes {
            let mut shorten = |part| {
                let (schema, payload) = split(part);
                let next = schemas.len();
                let index = schemas.entry(schema).or_insert_with(|| {
                    lines.push(format!("schema\t{schema}\n"));
                    next
                });
                format!("{index} {payload}")
            };
            let key = shorten(change.key.as_str());
            let value = change.value.as_deref().map_or("null".to_owned(), shorten);
            lines.push(format!("change\t{key}\t{value}\n"));
        }
        lines.extend(
            self.rows
                .iter()
                .map(|(path, row)| format!("row\t{path}\t{row}\n")),
        );
        fs::write(repository_path(RECORDING), lines.concat()).unwrap();
    }
}

/// Fails unless the stream has each situation that is known to corrupt a copy of a table.
pub(super) fn assert_every_situation(changes: &[Change]) {
    let counts = count_situations(changes);
    println!("{} records: {counts:#?}", changes.len());
    assert_eq!(
        counts.values().min().map(|least| *least > 0),
        Some(true),
        "a situation is missing"
    );
}

fn count_situations(changes: &[Change]) -> BTreeMap<&'static str, usize> {
    let lsn = |event: &Value| event["source"]["lsn"].as_u64();
    let events: Vec<_> = changes.iter().map(Change::event).collect();
    let deletes = events.iter().filter(|event| event["op"] == "d");
    let deletes: BTreeSet<_> = deletes.map(lsn).collect();
    let mut counts = BTreeMap::new();
    let mut by_key = BTreeMap::<_, Vec<&Value>>::new();
    for (change, event) in changes.iter().zip(&events) {
        let earlier = by_key.entry(&change.key).or_default();
        let is_insert = event["op"] == "c";
        let is_update = event["op"] == "u";
        let is_deleted = earlier.last().is_some_and(|last| last.is_null());
        let is_repeat = lsn(event).is_some()
            && earlier.iter().any(|other| {
                lsn(other) == lsn(event)
                    && other["op"] == event["op"]
                    && other["ts_ms"] != event["ts_ms"]
            });
        let precedes_snapshot = earlier
            .iter()
            .any(|other| other["op"] == "r" && lsn(other) > lsn(event));
        for (situation, occurs) in [
            (
                "update with a lower LSN than the snapshot",
                is_update && precedes_snapshot,
            ),
            (
                "insert after a delete",
                is_insert && is_deleted && !is_repeat,
            ),
            (
                "primary key change",
                is_insert && deletes.contains(&lsn(event)),
            ),
            ("repeated event", is_repeat),
            (
                "repeated update of a deleted row",
                is_repeat && is_update && is_deleted,
            ),
            (
                "unavailable column",
                event["after"]["notes"] == "__debezium_unavailable_value",
            ),
            (
                "incremental snapshot without an LSN",
                event["op"] == "r" && lsn(event).is_none(),
            ),
        ] {
            *counts.entry(situation).or_default() += usize::from(occurs);
        }
        earlier.push(event);
    }
    counts
}

/// The schema and the payload, byte for byte.
fn split(json: &str) -> (&str, &str) {
    let fields = json.strip_prefix(r#"{"schema":"#).unwrap();
    let fields = fields.strip_suffix('}').unwrap();
    fields.split_once(r#","payload":"#).unwrap()
}
