//! Filters on decoded fields.

use redrive_core::record::position::Offset;
use redrive_core::record::{Header, HeaderName, Record};

use super::{Lab, record, told};
use redrive_registry_testkit::{Stub, counted, framed};

fn is_filtered(lab: &mut Lab, record: Record) -> bool {
    lab.records.push(record);
    lab.finish();
    lab.codec.take_filtered() == [Offset(0)]
}

#[test]
fn a_filter_reads_avro_fields_of_any_scalar_type() {
    let registry = Stub::start();
    registry.has(1, r#"{"type":"record","name":"O","fields":[{"name":"paid","type":"boolean"},{"name":"shop","type":["null","string"]}]}"#);
    let keys =
        "decode = 'avro'\nfilter = { exact.avro.paid = true, suffix.avro.shop = ['-eu', '-uk'] }";
    let mut lab = Lab::new(keys, &[&registry.url], "");
    for (paid, shop, expected) in [(1, "a-uk", false), (0, "a-uk", true), (1, "a-us", true)] {
        let value = framed(1, &[vec![paid, 2], counted(shop)].concat());
        assert_eq!(
            is_filtered(&mut lab, record(value)),
            expected,
            "{paid} {shop}"
        );
    }
}

#[test]
fn a_record_that_its_headers_exclude_is_not_decoded_and_another_invalid_one_is_not_filtered() {
    let registry = Stub::start();
    let keys = "decode = 'avro'\nfilter.exact = { header.type = 'order', avro.paid = true }";
    let mut lab = Lab::new(keys, &[&registry.url], "");
    assert!(is_filtered(&mut lab, record(framed(9, b""))));
    assert_eq!(registry.seen(), []);

    let headers = vec![Header {
        name: HeaderName::new("type"),
        value: Some("order".into()),
    }];
    assert!(
        told(lab.read(Record {
            headers,
            ..record(b"garbage".into())
        }))
        .starts_with("decode-failed")
    );
    assert_eq!(lab.codec.take_filtered(), []);
}

/// Why a record waits, which the filter must exclude once the topology says so.
fn doubt_about(keys: &str, registry: &Stub, record: Record) -> String {
    let assume = "assume = ['missing-field-is-no-match', 'other-notation-is-no-match']";
    let mut told = Lab::of_worker(&format!("{keys}\n{assume}"), registry);
    assert!(is_filtered(&mut told, record.clone()), "{keys}");
    Lab::of_worker(keys, registry)
        .unsettled(record)
        .unwrap_or_default()
}

#[test]
fn a_filter_on_a_field_that_the_schema_of_a_record_lacks_makes_the_record_wait() {
    let registry = Stub::start();
    registry.has(
        7,
        r#"{"type":"record","name":"O","fields":[
            {"name":"tags","type":{"type":"map","values":"string"}},
            {"name":"buyer","type":["null",{"type":"record","name":"B","fields":[{"name":"id","type":"int"}]}]}]}"#,
    );
    for (filter, missing) in [
        ("exact.avro.region = 'eu'", Some("region")),
        ("exact.avro.'buyer.tier' = 'gold'", Some("buyer.tier")),
        ("exact.avro.'buyer.id' = 1", None),
        ("exact.avro.'tags.region' = 'eu'", None),
        ("exact.avro = { region = 'eu', 'buyer.id' = 1 }", None),
    ] {
        let keys = format!("decode = 'avro'\nfilter.{filter}");
        let found = doubt_about(&keys, &registry, record(framed(7, &[0, 0])));
        match missing {
            Some(name) => assert!(found.contains(&format!("`{name}`")) && found.contains("`7`")),
            None => assert_eq!(found, "", "{filter}"),
        }
    }
    let keys = "decode = 'avro'\nunwrap = 'connect'\nfilter.exact.avro.region = 'eu'";
    let found = doubt_about(keys, &registry, record(framed(7, &[0, 0])));
    assert!(found.contains("`region`") && found.contains("`7`"));
}

#[test]
fn a_filter_on_a_field_that_a_protobuf_schema_lacks_makes_the_record_wait() {
    let registry = Stub::start();
    let schema = r#"syntax = "proto3"; message M { optional string shop = 1; }"#;
    let answer = serde_json::json!({ "schemaType": "PROTOBUF", "schema": schema });
    registry.answers("/schemas/ids/7", answer);
    for (field, waits) in [("region", true), ("shop", false)] {
        let keys = format!("decode = 'protobuf'\nfilter.exact.json.'/{field}' = 'eu'");
        let found = doubt_about(&keys, &registry, record(framed(7, &[0])));
        assert_eq!(found.contains("`7`"), waits, "{field}: {found}");
    }
}

#[test]
fn a_condition_on_the_value_does_not_exclude_a_tombstone() {
    let registry = Stub::start();
    for (filter, is_excluded) in [
        ("exact.json.'/region' = 'eu'", false),
        ("not.exact.json.'/region' = 'eu'", false),
        (
            "any = [{ prefix.json.'/a' = 'x' }, { prefix.key = 'other' }]",
            false,
        ),
        (
            "all = [{ prefix.json.'/a' = 'x' }, { tombstone = false }]",
            true,
        ),
        (
            "all = [{ prefix.json.'/a' = 'x' }, { prefix.key = 'other' }]",
            true,
        ),
    ] {
        let tombstone = Record {
            value: None,
            ..record("1".into())
        };
        let mut lab = Lab::of_worker(&format!("decode = 'json'\nfilter.{filter}"), &registry);
        assert_eq!(is_filtered(&mut lab, tombstone), is_excluded, "{filter}");
    }
}

#[test]
fn a_filter_that_misses_a_binary_integer_makes_the_record_wait() {
    let registry = Stub::start();
    for (bytes, waits) in [
        (2_i64.to_be_bytes().to_vec(), true),
        (2_i32.to_be_bytes().to_vec(), true),
        (3_i64.to_be_bytes().to_vec(), false),
    ] {
        let headers = vec![Header {
            name: HeaderName::new("v"),
            value: Some(bytes.into()),
        }];
        let record = Record {
            headers,
            ..record("1".into())
        };
        let keys = "decode = 'json'\nfilter.exact.header.v = 2";
        let found = doubt_about(keys, &registry, record);
        assert_eq!(found.contains("header `v`"), waits, "{found}");
    }
}
