//! Reads the heartbeats that the releases wrote. See `docs/compatibility.md`.

use serde_json::Value;

use super::Heartbeat;

const RECORDS: &str = concat!(
    include_str!("../../../../../tests/compat/baseline/0.1.0/records.jsonl"),
    include_str!("../../../../../tests/compat/baseline/0.2.0/records.jsonl")
);

fn includes(read: &Value, stored: &Value) -> bool {
    match stored.as_object() {
        Some(fields) => fields
            .iter()
            .all(|(name, field)| read.get(name).is_some_and(|it| includes(it, field))),
        None => read == stored,
    }
}

#[test]
fn every_field_of_a_released_heartbeat_is_read() {
    let records = RECORDS
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let heartbeats: Vec<_> = records
        .filter(|record| record["topic"] == "shop.bulletins")
        .filter(|record| {
            record["key"]
                .as_str()
                .is_some_and(|key| !key.starts_with('#'))
        })
        .collect();
    assert!(!heartbeats.is_empty());
    for record in heartbeats {
        let stored = record["value"].as_str().unwrap();
        let read =
            serde_json::to_value(serde_json::from_str::<Heartbeat>(stored).unwrap()).unwrap();
        assert!(
            includes(&read, &serde_json::from_str(stored).unwrap()),
            "{stored}\nwas read as\n{read}"
        );
    }
}
