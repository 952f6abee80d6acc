//! Protobuf schemas in the forms that Confluent's clients, Kafka Connect and Debezium register.

use redrive_core::record::decoded::{Decoded, Found, Undecodable};
use serde_json::json;

use super::{Lab, record, text, told};
use redrive_registry_testkit::{Stub, framed};

/// Decodes message indexes and a message, and takes the field `id` as the event id.
fn decode(schema: &str, bytes: &[u8]) -> Result<Decoded, Undecodable> {
    let registry = Stub::start();
    let schema = format!("syntax = \"proto3\"; package shop; {schema}");
    registry.answers(
        "/schemas/ids/7",
        json!({ "schemaType": "PROTOBUF", "schema": schema }),
    );
    let keys = "decode = \"protobuf\"\nidentity.event-id.json = \"/id\"";
    Lab::new(keys, &[&registry.url], "").read(record(framed(7, bytes)))
}

const DECLARED_ENTRY: &str = "repeated TagsEntry tags = 1;
    message TagsEntry { option map_entry = true; string key = 1; string value = 2; }";
const MAP_FIELD: &str = "map<string, string> tags = 1;";
const CREATED: &str = "message Created { string id = 1; }";
const CANCELLED: &str = "message Cancelled { string reason = 1; }";

/// The event id of the message with indexes `[0, index]`.
fn nested(members: [&str; 3], index: u8) -> Option<Found> {
    let schema = format!("message Outer {{ {} }}", members.join(" "));
    decode(&schema, &[4, 0, index * 2, 0x0a, 1, b'a'])
        .unwrap()
        .event_id
}

#[test]
fn message_indexes_count_map_entries_only_if_they_are_declared() {
    assert_eq!(nested([DECLARED_ENTRY, CREATED, CANCELLED], 1), text("a"));
    assert_eq!(nested([MAP_FIELD, CANCELLED, CREATED], 1), text("a"));
}

#[test]
fn an_index_that_fits_only_the_other_form_of_a_map_is_read_by_that_form() {
    assert_eq!(nested([MAP_FIELD, CANCELLED, CREATED], 2), text("a"));
    assert_eq!(nested([DECLARED_ENTRY, CREATED, CANCELLED], 0), text("a"));
}

#[test]
fn custom_options_need_no_import() {
    let schema = r#"option (confluent.file_meta).doc = "orders";
        message Value {
          option (confluent.message_meta) = { params: [{ key: "connect.version", value: "1" }] };
          string id = 1 [(confluent.field_meta).tags = "PII", deprecated = true];
          oneof amount { option (acme.required) = true; int32 small = 2 [(confluent.field_meta) = { doc: "int16" }]; }
          enum State {
            option (confluent.enum_meta).doc = "state"; option allow_alias = true;
            NEW = 0 [(confluent.enum_value_meta).doc = "new"]; FRESH = 0;
          }
        }"#;
    assert_eq!(
        decode(schema, b"\x00\x0a\x01a").unwrap().event_id,
        text("a")
    );
}

#[test]
fn field_names_may_differ_only_in_underscores() {
    let schema = "message Value { string __id = 1; string id = 2; }";
    assert_eq!(
        decode(schema, b"\x00\x0a\x01x\x12\x01a").unwrap().event_id,
        text("a")
    );
}

#[test]
fn built_in_files_need_no_reference() {
    for (file, kind) in [
        ("google/type/datetime", "google.type.DateTime"),
        ("google/type/dayofweek", "google.type.DayOfWeek"),
        ("google/type/postal_address", "google.type.PostalAddress"),
        ("google/protobuf/api", "google.protobuf.Api"),
        ("google/protobuf/descriptor", "google.protobuf.FileOptions"),
        ("google/protobuf/java_features", "string"),
        ("confluent/meta", "confluent.Rule"),
        ("confluent/type/variant", "confluent.type.Variant"),
        ("confluent/types/decimal", "confluent.type.Decimal"),
    ] {
        let schema = format!(
            "import \"{file}.proto\"; message Value {{ string id = 1; {kind} other = 2; }}"
        );
        assert_eq!(
            decode(&schema, b"\x00\x0a\x01a").unwrap().event_id,
            text("a"),
            "{file}"
        );
    }
}

#[test]
fn the_indexes_of_a_schema_that_is_one_public_import_refer_to_the_imported_file() {
    let decoded = decode(
        r#"import public "google/type/datetime.proto";"#,
        b"\x02\x02\x0a\x03UTC",
    );
    assert_eq!(decoded.unwrap().event_id, text("UTC"));
}

#[test]
fn a_map_entry_without_a_key_is_refused() {
    let schema =
        "message Value { repeated Entry tags = 1; message Entry { option map_entry = true; } }";
    assert!(told(decode(schema, b"\x00\x0a\x00")).ends_with("has no valid key and value"));
}

#[test]
fn a_record_with_the_id_zero_waits_until_the_topology_calls_that_an_id() {
    let registry = Stub::start();
    let schema = r#"syntax = "proto3"; message M { int64 id = 1; }"#;
    let answer = json!({ "schemaType": "PROTOBUF", "schema": schema });
    registry.answers("/schemas/ids/7", answer);
    let keys = "decode = 'protobuf'\nidentity.operation-id.json = '/id'";
    let unset: &[u8] = &[0];
    for (more, value, waits) in [
        ("", unset, true),
        ("", &[0, 8, 1], false),
        ("assume = 'zero-is-an-id'", unset, false),
    ] {
        let mut lab = Lab::of_worker(&format!("{keys}\n{more}"), &registry);
        let why = lab.unsettled(record(framed(7, value)));
        assert_eq!(
            why.is_some_and(|why| why.contains("the id 0")),
            waits,
            "{more}"
        );
    }
}
