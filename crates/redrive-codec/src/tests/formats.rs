//! How records identify their schemas; keys, Protobuf and JSON Schema.

use std::num::NonZeroU32;

use base64::prelude::{BASE64_STANDARD, Engine};
use redrive_core::record::decoded::Found;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::state::guard::Version;
use redrive_core::state::repartition::Partitioner;
use serde_json::{Value, json};

use super::{Lab, record, text, told};
use redrive_registry_testkit::{Stub, counted, framed, long};

const WHOLE: &str = "decode = \"avro\"\nidentity.event-id.avro = \"\"";

fn named_in_header(name: &[u8], value: Vec<u8>) -> Record {
    let header = Header {
        name: HeaderName::new("__value_schema_id"),
        value: Some(name.to_vec().into()),
    };
    Record {
        headers: vec![header],
        ..record(value)
    }
}

#[test]
fn a_schema_id_or_guid_in_a_header_takes_precedence_over_the_payload() {
    let registry = Stub::start();
    registry.has(7, r#""string""#);
    registry.answers(
        "/schemas/guids/00010203-0405-0607-0809-0a0b0c0d0e0f",
        json!({ "schema": r#""string""# }),
    );
    let mut lab = Lab::new(WHOLE, &[&registry.url], "");
    for name in [framed(7, &[]), [1].into_iter().chain(0..16).collect()] {
        assert_eq!(
            lab.read(named_in_header(&name, counted("a")))
                .unwrap()
                .event_id,
            text("a")
        );
    }
    assert!(
        told(lab.read(named_in_header(b"7", framed(7, &counted("a")))))
            .contains("has no valid schema id in header")
    );
}

#[test]
fn a_missing_schema_id_is_poison_a_tombstone_is_not_and_neither_queries_the_registry() {
    let registry = Stub::start();
    let mut lab = Lab::new(
        "decode = \"avro\"\ndecode-key = \"avro\"",
        &[&registry.url],
        "",
    );
    for value in [
        Vec::new(),
        b"secret".to_vec(),
        vec![0, 0, 0, 7],
        framed(u32::MAX, &[]),
        vec![1; 20],
        vec![0xc3, 1, 0],
    ] {
        let length = value.len();
        let expected = format!(
            "decode-failed: the value has no schema id: its {length} bytes do not start with the magic byte 0 and an id"
        );
        assert_eq!(told(lab.read(record(value))), expected);
    }
    lab.records.push(Record {
        key: Some(framed(7, &[]).into()),
        value: None,
        ..named_in_header(&framed(8, &[]), Vec::new())
    });
    assert_eq!((lab.turn(), registry.seen()), (vec![None], Vec::new()));
}

#[test]
fn an_unusable_schema_is_poison_immediately_and_is_fetched_once() {
    let registry = Stub::start();
    registry.has(1, r#"{"type":"record"}"#);
    registry.answers(
        "/schemas/ids/2",
        json!({ "schemaType": "JSON", "schema": "{}" }),
    );
    let circle = json!({ "schema": r#""Nobody""#, "references": [{ "name": "n", "subject": "a/b", "version": 1 }] });
    registry.answers("/schemas/ids/3", circle.clone());
    registry.answers("/subjects/a%2Fb/versions/1", circle);
    let mut lab = Lab::new(WHOLE, &[&registry.url], "");
    for (id, why) in [
        (1, "cannot be read: "),
        (2, "is json-schema, not avro"),
        (3, "cannot be read: "),
    ]
    .repeat(2)
    {
        let words = told(lab.read(record(framed(id, &[]))));
        assert!(
            words.starts_with(&format!(
                "decode-failed: the value names schema `{id}`, which {why}"
            )),
            "{words}"
        );
    }
    assert_eq!(registry.seen().len(), 4);
}

#[test]
fn a_key_that_is_not_of_its_format_is_poison_and_a_null_key_is_not() {
    let registry = Stub::start();
    [7, 8]
        .into_iter()
        .for_each(|id| registry.has(id, r#""string""#));
    let mut lab = Lab::new(
        &format!("{WHOLE}\ndecode-key = \"avro\""),
        &[&registry.url],
        "",
    );
    let mut read = |key: Option<Vec<u8>>| {
        lab.read(Record {
            key: key.map(Into::into),
            ..record(framed(7, &counted("v")))
        })
    };
    assert!(read(None).is_ok() && read(Some(framed(8, &counted("k")))).is_ok());
    let bad = read(Some(framed(8, &[4, 0])));
    assert_eq!(
        bad.as_ref().unwrap_err().schema_id,
        Some(7),
        "that of the value"
    );
    assert!(
        told(bad).starts_with("decode-failed: the key is invalid Avro for its schema: byte 0 of 2")
    );
}

const PROTO: &str = r#"syntax = "proto3"; package shop;
import "buyer.proto"; import "google/protobuf/timestamp.proto"; import "confluent/meta.proto"; import "google/type/money.proto";
message First { string id = 1 [(confluent.field_meta) = { tags: ["PII"] }]; }
message Outer { map<string, int32> counts = 1;
  message Order { Buyer the_buyer = 1; google.protobuf.Timestamp at = 2; optional int64 rev = 3; google.type.Money sum = 4; } }"#;

#[test]
fn protobuf_is_read_by_its_message_indexes_and_imports() {
    let registry = Stub::start();
    let references = json!([{ "name": "buyer.proto", "subject": "buyer", "version": 2 }]);
    registry.answers(
        "/schemas/ids/7",
        json!({ "schemaType": "PROTOBUF", "schema": PROTO, "references": references }),
    );
    let buyer = r#"syntax = "proto3"; package shop; message Buyer { string id = 1; }"#;
    registry.answers(
        "/subjects/buyer/versions/2",
        json!({ "schemaType": "PROTOBUF", "schema": buyer }),
    );
    let keys = r#"decode = "protobuf"
        identity = { event-id.json = "/id", operation-id.json = "/the_buyer/id" }
        order = { guard = "latest", version = [{ json = "/rev" }, { json = "/at" }] }"#;
    let mut lab = Lab::new(keys, &[&registry.url], "");
    assert_eq!(
        lab.read(record(framed(7, b"\x00\x0a\x01e")))
            .unwrap()
            .event_id,
        text("e")
    );
    let indexes = b"\x04\x02\x00".as_slice();
    let order = b"\x0a\x03\x0a\x01c\x12\x07\x08\x05\x10\xc0\x8d\xb7\x01".as_slice();
    for record in [
        record(framed(7, &[indexes, order].concat())),
        named_in_header(&framed(7, indexes), order.to_vec()),
    ] {
        let decoded = lab.read(record).unwrap();
        assert_eq!(
            (decoded.operation_id, decoded.version),
            (text("c"), Some((1, Found::Version(Version(5_003)))))
        );
    }
    for bad in [
        b"".as_slice(),
        b"\x02\x08",
        b"\x01",
        b"\x00\x0a\x7fsecret",
        b"\x00\x0a\x01\xff",
    ] {
        let words = told(lab.read(record(framed(7, bad))));
        assert!(
            words.starts_with("decode-failed: the value is invalid Protobuf")
                && !words.contains("secret"),
            "{words}"
        );
    }
}

#[test]
fn json_is_checked_by_its_schema_which_reads_no_file() {
    let registry = Stub::start();
    let schema = json!({ "type": "object", "required": ["id"], "properties": { "buyer": { "$ref": "buyer.json" } } });
    let references = json!([{ "name": "buyer.json", "subject": "buyer", "version": 1 }]);
    registry.answers(
        "/schemas/ids/7",
        json!({ "schemaType": "JSON", "schema": schema.to_string(), "references": references }),
    );
    registry.answers(
        "/subjects/buyer/versions/1",
        json!({ "schemaType": "JSON", "schema": r#"{"maxLength":3}"# }),
    );
    let file = json!({ "$ref": concat!("file://", env!("CARGO_MANIFEST_DIR"), "/../../web/tests/package.json#/devDependencies") });
    registry.answers(
        "/schemas/ids/8",
        json!({ "schemaType": "JSON", "schema": file.to_string() }),
    );
    let mut lab = Lab::new(
        "decode = \"json-schema\"\nidentity.event-id.json = \"/id\"",
        &[&registry.url],
        "",
    );
    let mut read = |id, json: &str| lab.read(record(framed(id, json.as_bytes())));
    assert_eq!(
        read(7, r#"{"id":"e","buyer":"c"}"#).unwrap().event_id,
        text("e")
    );
    assert_eq!(
        told(read(7, "{}")),
        "decode-failed: the value is invalid for its schema: it violates `#/required`"
    );
    assert!(told(read(7, r#"{"id":1,"buyer":"secret"}"#)).ends_with("buyer.json#/maxLength`"));
    assert!(
        told(read(7, "{")).starts_with("decode-failed: the value is invalid JSON: byte 1 of 1")
    );
    assert!(told(read(8, "{}")).contains("which cannot be read"));
}

#[test]
fn keys_are_partitioned_like_the_java_client() {
    let all: Vec<Value> =
        serde_json::from_str(include_str!("../../../../tests/vectors/partitions.json")).unwrap();
    assert_eq!(all.len(), 1_000);
    for (key, of) in all
        .iter()
        .filter_map(|vector| Some((vector["key"].as_str()?, vector["of"].as_object()?)))
    {
        for (partitions, expected) in of {
            let placed = Partitioner::Java.place(
                &BASE64_STANDARD.decode(key).unwrap(),
                partitions.parse::<NonZeroU32>().unwrap(),
            );
            assert_eq!(
                placed.map(|partition| i64::from(partition.0)),
                expected.as_i64(),
                "{key} of {partitions}"
            );
        }
    }
}

#[test]
fn typed_timestamps_keep_their_microseconds_only_as_versions_and_on_request() {
    const MICROS: i64 = 1_709_208_000_000_300;
    let registry = Stub::start();
    registry.has(1, r#"{"type":"long","logicalType":"timestamp-micros"}"#);
    registry.has(2, r#"{"type":"long","logicalType":"timestamp-nanos"}"#);
    let proto = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; message M { google.protobuf.Timestamp at = 1; }"#;
    registry.answers(
        "/schemas/ids/3",
        json!({ "schemaType": "PROTOBUF", "schema": proto }),
    );
    // Avro doubles a number before it writes the varint.
    let message = [
        vec![0, 0x0a, 10, 0x08],
        long(1_709_208_000 / 2),
        vec![0x10],
        long(300_000 / 2),
    ]
    .concat();
    for (format, place, value, id) in [
        ("avro", "avro = ''", framed(1, &long(MICROS)), MICROS),
        (
            "avro",
            "avro = ''",
            framed(2, &long(MICROS * 1_000)),
            MICROS * 1_000,
        ),
        (
            "protobuf",
            "json = '/at'",
            framed(3, &message),
            MICROS / 1_000,
        ),
    ] {
        for (precision, version) in [("milliseconds", MICROS / 1_000), ("microseconds", MICROS)] {
            let keys = format!(
                "decode = '{format}'\nidentity.event-id.{place}\n\
                 order = {{ guard = 'latest', version.{place}, version-precision = '{precision}' }}"
            );
            let decoded = Lab::new(&keys, &[&registry.url], "")
                .read(record(value.clone()))
                .unwrap();
            assert_eq!(decoded.version, Some((0, Found::Version(Version(version)))));
            assert_eq!(decoded.event_id, Some(Found::Whole(id.to_string().into())));
        }
    }
}
