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

/// The warnings that a record raises, which the filter must exclude.
fn warnings_of_excluded(keys: &str, registry: &Stub, record: Record) -> String {
    let mut lab = Lab::of_worker(keys, registry);
    assert!(is_filtered(&mut lab, record), "{keys}");
    let warnings = lab.codec.warnings().take().into_iter();
    warnings.map(|warning| warning.message).collect()
}

#[test]
fn a_filter_on_a_field_that_the_schema_of_a_record_lacks_gives_a_warning() {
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
        let found = warnings_of_excluded(&keys, &registry, record(framed(7, &[0, 0])));
        match missing {
            Some(name) => assert!(found.contains(&format!("`{name}`")) && found.contains("`7`")),
            None => assert_eq!(found, "", "{filter}"),
        }
    }
    let keys = "decode = 'avro'\nunwrap = 'connect'\nfilter.exact.avro.region = 'eu'";
    let found = warnings_of_excluded(keys, &registry, record(framed(7, &[0, 0])));
    assert!(found.contains("`region`") && found.contains("`7`"));
}

#[test]
fn a_filter_on_a_field_that_a_protobuf_schema_lacks_gives_a_warning() {
    let registry = Stub::start();
    let schema = r#"syntax = "proto3"; message M { optional string shop = 1; }"#;
    let answer = serde_json::json!({ "schemaType": "PROTOBUF", "schema": schema });
    registry.answers("/schemas/ids/7", answer);
    for (field, warns) in [("region", true), ("shop", false)] {
        let keys = format!("decode = 'protobuf'\nfilter.exact.json.'/{field}' = 'eu'");
        let found = warnings_of_excluded(&keys, &registry, record(framed(7, &[0])));
        assert_eq!(found.contains("`7`"), warns, "{field}: {found}");
    }
}

#[test]
fn a_filter_that_drops_a_tombstone_for_its_missing_fields_gives_a_warning() {
    let registry = Stub::start();
    for (more, warns) in [
        ("", true),
        ("filter.tombstone = false", false),
        ("filter.prefix.key = 'other'", false),
    ] {
        let tombstone = Record {
            value: None,
            ..record("1".into())
        };
        let keys = format!("decode = 'json'\nfilter.exact.json.'/region' = 'eu'\n{more}");
        let found = warnings_of_excluded(&keys, &registry, tombstone);
        assert_eq!(found.contains("tombstones"), warns, "{more}: {found}");
    }
}

#[test]
fn a_filter_that_misses_a_binary_integer_gives_a_warning() {
    let registry = Stub::start();
    for (bytes, warns) in [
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
        let found = warnings_of_excluded(keys, &registry, record);
        assert_eq!(found.contains("header `v`"), warns, "{found}");
    }
}
