//! Looking up a schema: registry contexts, and the limits on responses and schemas.

use redrive_core::record::Record;
use serde_json::json;

use super::{Lab, record, text, told, until};
use redrive_registry_testkit::{Stub, counted, framed, long};

const WHOLE: &str = "decode = \"avro\"\nidentity.event-id.avro = \"\"";

#[test]
fn an_id_is_resolved_in_the_context_of_the_key_or_value_subject() {
    let registry = Stub::start();
    registry.has(7, r#""null""#);
    registry.answers(
        "/schemas/ids/7?subject=s-value",
        json!({ "schema": r#""string""# }),
    );
    registry.answers(
        "/schemas/ids/7?subject=s-key",
        json!({ "schema": r#""long""# }),
    );
    let mut lab = Lab::new(
        &format!("{WHOLE}\ndecode-key = \"avro\""),
        &[&registry.url],
        "",
    );
    let keyed = Record {
        key: Some(framed(7, &long(3)).into()),
        ..record(framed(7, &counted("a")))
    };
    assert_eq!(lab.read(keyed).unwrap().event_id, text("a"));
}

#[test]
fn references_are_resolved_in_the_context_of_their_schema() {
    let registry = Stub::start();
    let references = json!([{ "name": "State", "subject": "state", "version": 1 }]);
    let schema =
        json!({ "subject": ":.eu:s-value", "schema": r#""State""#, "references": references });
    registry.answers("/schemas/ids/7", schema);
    for (subject, symbol) in [("state", "OTHER"), (":.eu:state", "PAID")] {
        let state = json!({ "type": "enum", "name": "State", "symbols": [symbol] });
        registry.answers(
            &format!("/subjects/{subject}/versions/1"),
            json!({ "schema": state.to_string() }),
        );
    }
    let mut lab = Lab::new(WHOLE, &[&registry.url], "");
    assert_eq!(
        lab.read(record(framed(7, &[0]))).unwrap().event_id,
        text("PAID")
    );
}

#[test]
fn a_reference_may_name_the_latest_version_of_a_subject_with_reserved_characters() {
    let registry = Stub::start();
    let references = json!([{ "name": "State", "subject": "a/b?c#50%", "version": -1 }]);
    registry.answers(
        "/schemas/ids/7",
        json!({ "schema": r#""State""#, "references": references }),
    );
    let state = json!({ "type": "enum", "name": "State", "symbols": ["PAID"] });
    registry.answers(
        "/subjects/a%2Fb%3Fc%2350%25/versions/latest",
        json!({ "schema": state.to_string() }),
    );
    let mut lab = Lab::new(WHOLE, &[&registry.url], "");
    let decoded = lab.read(record(framed(7, &[0]))).unwrap();
    assert_eq!(decoded.event_id, text("PAID"));
}

#[test]
fn unused_fields_of_a_response_may_have_any_type() {
    let registry = Stub::start();
    let metadata = json!({ "properties": { "owner": null } });
    registry.answers(
        "/schemas/ids/7",
        json!({ "schema": r#""string""#, "version": "1.0", "metadata": metadata }),
    );
    let mut lab = Lab::new(WHOLE, &[&registry.url], "");
    let decoded = lab.read(record(framed(7, &counted("a")))).unwrap();
    assert_eq!(decoded.event_id, text("a"));
}

#[test]
fn the_id_of_an_output_schema_is_resolved_in_the_context_of_its_subject() {
    for (keys, subject) in [
        ("subject = \":.eu:receipts\"", ":.eu:receipts"),
        ("encode-schema.id = 7", "done-value"),
    ] {
        let registry = Stub::start();
        registry.answers(
            &format!("/subjects/{subject}/versions/latest"),
            json!({ "id": 7 }),
        );
        registry.answers(
            &format!("/schemas/ids/7?subject={subject}"),
            json!({ "schema": r#""null""# }),
        );
        let mut lab = Lab::new(
            &format!("output = \"done\"\nencode = \"avro\"\n{keys}"),
            &[&registry.url],
            "",
        );
        lab.records.push(record(b"{}".to_vec()));
        until("the output schema is found", || lab.turn() == [None]);
    }
}

#[test]
fn a_response_beyond_the_size_limit_makes_records_wait_and_names_the_limit() {
    let registry = Stub::start();
    registry.answers(
        "/schemas/ids/7",
        json!({ "schema": r#""null""#, "padding": "x".repeat(8 << 20) }),
    );
    let mut lab = Lab::new(WHOLE, &[&registry.url], "");
    lab.records.push(record(framed(7, &[])));
    // On a busy machine the first request may time out.
    until("the limit is named", || {
        assert_eq!(lab.turn(), []);
        lab.awaited
            .hindrance()
            .is_some_and(|words| words.contains("exceeds the limit of 8 MiB"))
    });
}

#[test]
fn a_schema_beyond_the_nesting_limit_is_refused_and_names_the_limit() {
    for (format, kind, [open, innermost, close], limit) in [
        (
            "avro",
            "AVRO",
            [r#"{"type":"array","items":"#, r#""null""#, "}"],
            127,
        ),
        ("json-schema", "JSON", [r#"{"items":"#, "true", "}"], 127),
        ("protobuf", "PROTOBUF", ["message M {", "", "}"], 100),
    ] {
        let registry = Stub::start();
        let schema = [&open.repeat(limit + 1), innermost, &close.repeat(limit + 1)].concat();
        registry.answers(
            "/schemas/ids/7",
            json!({ "schemaType": kind, "schema": schema }),
        );
        let mut lab = Lab::new(&format!("decode = {format:?}"), &[&registry.url], "");
        let detail = told(lab.read(record(framed(7, &[0]))));
        assert!(
            detail.ends_with(&format!("exceeds the nesting limit of {limit} levels")),
            "{detail}"
        );
    }
}
