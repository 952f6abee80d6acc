//! The records that the releases wrote, for the tests of stored formats.

use serde_json::Value;

const RECORDS: &str = concat!(
    include_str!("../../../tests/compat/baseline/0.1.0/records.jsonl"),
    include_str!("../../../tests/compat/baseline/0.2.0/records.jsonl"),
    include_str!("../../../tests/compat/baseline/0.3.0/records.jsonl"),
    include_str!("../../../tests/compat/baseline/0.4.0/records.jsonl"),
    include_str!("../../../tests/compat/baseline/0.5.0/records.jsonl"),
    include_str!("../../../tests/compat/baseline/0.6.0/records.jsonl")
);

pub(crate) fn records() -> impl Iterator<Item = Value> {
    RECORDS
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
}

/// Whether `read` has every field of `stored`, with the same value.
pub(crate) fn includes(read: &Value, stored: &Value) -> bool {
    match stored.as_object() {
        Some(fields) => fields
            .iter()
            .all(|(name, field)| read.get(name).is_some_and(|actual| includes(actual, field))),
        None => read == stored,
    }
}
