//! The records of Debezium's outbox router.

use redrive_core::record::Record;
use redrive_registry_testkit::{Stub, counted, framed, long};
use serde_json::{Value, json};

use super::{Lab, assert_malformed, connect, debezium, is_filtered, record, seen, structure};

const JSON: &str = "io.debezium.data.Json";
const EVENT: &str = r#"{"id": 7, "total": 12345678901234567890.10, "note": "a \"b\""}"#;

fn json_type() -> Value {
    json!({"type": "string", "optional": true, "name": JSON, "version": 1})
}

fn message(schema: Value, payload: &str) -> Record {
    let key = json!({"schema": {"type": "string"}, "payload": "7"});
    Record {
        key: Some(key.to_string().into()),
        ..record(
            json!({"schema": schema, "payload": payload})
                .to_string()
                .into(),
        )
    }
}

#[test]
fn the_body_is_the_json_of_the_payload_column() {
    for payload in [EVENT, "[1]", "7", r#""text""#] {
        let record = message(json_type(), payload);
        assert_eq!(seen(&mut connect(), record), ["7", payload, ""]);
    }
    let without_schema = record(json!(EVENT).to_string().into());
    assert_eq!(seen(&mut connect(), without_schema)[1], EVENT);
}

#[test]
fn the_body_is_the_json_of_an_avro_payload_column() {
    let registry = Stub::start();
    let text = json!({"type": "string", "connect.name": JSON});
    registry.has(1, &text.to_string());
    registry.has(2, &json!(["null", text]).to_string());
    let mut lab = Lab::new("decode = 'avro'\nunwrap = 'connect'", &[&registry.url], "");
    for value in [
        framed(1, &counted(EVENT)),
        framed(2, &[long(1), counted(EVENT)].concat()),
    ] {
        assert_eq!(seen(&mut lab, record(value))[1], EVENT);
    }
}

#[test]
fn a_filter_reads_the_fields_of_the_payload() {
    let keys = "decode = 'json'\nunwrap = 'connect'\nfilter.exact.json.'/id' = 7";
    let mut lab = Lab::new(keys, &[], "");
    assert_eq!(
        [EVENT, "{}"].map(|body| is_filtered(&mut lab, message(json_type(), body))),
        [false, true]
    );
}

#[test]
fn other_strings_stay_strings() {
    let column = json!({"schema": structure(&["a"], &json_type()), "payload": {"a": "{}"}});
    for (record, expected) in [
        (message(json!({"type": "string"}), "{}"), r#""{}""#),
        (message(Value::Null, "7"), r#""7""#),
        (
            message(Value::Null, "[info] started"),
            r#""[info] started""#,
        ),
        (record(column.to_string().into()), r#"{"a":"{}"}"#),
    ] {
        assert_eq!(seen(&mut connect(), record)[1], expected);
    }
}

#[test]
fn a_malformed_payload_is_a_dead_letter() {
    for payload in ["", r#"{"id":"#, "{} {}"] {
        let cause = "`io.debezium.data.Json` with invalid JSON: byte";
        assert_malformed(&mut connect(), message(json_type(), payload), cause);
    }
    let cause = "for the outbox router, set `unwrap = \"connect\"`";
    assert_malformed(&mut debezium(""), message(json_type(), EVENT), cause);
}
