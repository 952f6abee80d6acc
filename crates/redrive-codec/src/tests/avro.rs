//! Avro: compatibility with another implementation, and field lookup.

use crate::avro::Schema;
use base64::prelude::{BASE64_STANDARD, Engine};
use redrive_core::record::decoded::{Decoded, Found};
use redrive_core::state::guard::Version;
use serde_json::{Value, json};

use super::{Lab, record, text, told};
use redrive_registry_testkit::{Stub, counted, framed, long};

#[test]
fn fastavro_data_is_decoded_and_encoded_identically() {
    let pairs: Vec<Value> =
        serde_json::from_str(include_str!("../../../../tests/vectors/avro.json")).unwrap();
    assert!(pairs.len() >= 200);
    for pair in pairs {
        let references: Vec<String> = pair["references"]
            .as_array()
            .unwrap()
            .iter()
            .map(Value::to_string)
            .collect();
        let text = pair["schema"].to_string();
        let before = references.iter().map(String::as_str).collect::<Vec<_>>();
        let schema = Schema::parse(&text, &before).unwrap_or_else(|bad| panic!("{bad}: {pair}"));
        let avro = BASE64_STANDARD
            .decode(pair["avro"].as_str().unwrap())
            .unwrap();
        let read =
            |avro: &[u8]| serde_json::from_slice::<Value>(&schema.to_json(avro).unwrap()).unwrap();
        assert_eq!(
            (schema.check(&avro), read(&avro)),
            (Ok(()), pair["json"].clone()),
            "{pair}"
        );
        let mut written = Vec::new();
        schema
            .write(pair["json"].to_string().as_bytes(), &mut written)
            .unwrap_or_else(|unfit| panic!("{unfit}: {pair}"));
        // fastavro uses one byte more than necessary for some decimals.
        assert!(
            written == avro
                || pair.to_string().contains("decimal") && read(&written) == pair["json"],
            "{pair}"
        );
        if let Some(print) = pair["fingerprint"].as_str() {
            assert_eq!(
                format!("{:016x}", schema.fingerprint().swap_bytes()),
                print,
                "{pair}"
            );
        }
    }
}

#[test]
fn nonstandard_schemas_that_registries_accept_are_supported() {
    let schema = json!({ "type": "error", "name": "Größe", "namespace": "my-company.com", "fields": [
        { "name": "a-b", "type": "string", "default": null },
        { "name": "c", "type": { "type": "enum", "name": "E", "symbols": ["in-use"], "default": "gone" } },
        { "name": "d", "type": { "type": "long", "logicalType": 7 }, "default": "" },
        { "name": "e", "type": { "type": "array", "items": "Größe" }, "default": [{}] },
    ] });
    // The array is one empty block with a size prefix.
    let json = Schema::parse(&schema.to_string(), &[])
        .unwrap()
        .to_json(&[2, b'x', 0, 14, 1, 8, 0, 0, 0, 0, 0])
        .unwrap();
    assert_eq!(
        str::from_utf8(&json).unwrap(),
        r#"{"a-b":"x","c":"in-use","d":7,"e":[{"a-b":"","c":"in-use","d":0,"e":[]}]}"#
    );
}

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[
    {"name":"items","type":{"type":"array","items":{"type":"record","name":"Item","fields":[{"name":"sku","type":"string"}]}}},
    {"name":"tags","type":{"type":"map","values":"long"}},
    {"name":"buyer","aliases":["customer"],"type":["null",{"type":"record","name":"Buyer","fields":[{"name":"id","type":["int","string"]}]}]},
    {"name":"changed","type":["null",{"type":"long","logicalType":"timestamp-micros"}]},
    {"name":"made","type":{"type":"long","logicalType":"timestamp-millis"}},
    {"name":"amount","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
    {"name":"uuid","type":{"type":"fixed","name":"U","size":16,"logicalType":"uuid"}},
    {"name":"state","type":{"type":"enum","name":"S","symbols":["NEW","PAID"]}}]}"#;

fn order(changed: Option<i64>) -> Vec<u8> {
    let items = [long(2), counted("a-1"), counted("b-2"), long(0)].concat();
    let tags = [
        long(2),
        counted("x"),
        long(5),
        counted("rev"),
        long(6),
        long(0),
    ]
    .concat();
    let changed = changed.map_or(long(0), |at| [long(1), long(at)].concat());
    let buyer = [long(1), long(1), counted("c-7")].concat();
    [
        items,
        tags,
        buyer,
        changed,
        long(1_700),
        counted([4, 0xe2]),
        (0..16).collect(),
        long(1),
    ]
    .concat()
}

/// Decodes with `id` as the path of the id and `versions` as the paths of the version.
fn found(id: &str, versions: &[&str], changed: Option<i64>) -> Decoded {
    let registry = Stub::start();
    registry.has(7, ORDER);
    let versions: Vec<_> = versions
        .iter()
        .map(|path| format!("{{ avro = {path:?} }}"))
        .collect();
    let keys = format!(
        "decode = \"avro\"\nidentity.operation-id.avro = {id:?}\norder = {{ guard = \"latest\", version = [{}] }}",
        versions.join(", ")
    );
    Lab::new(&keys, &[&registry.url], "")
        .read(record(framed(7, &order(changed))))
        .unwrap()
}

#[test]
fn a_path_leads_through_unions_records_aliases_arrays_and_maps() {
    for (path, expected) in [
        ("buyer.id", text("c-7")),
        ("customer.id", text("c-7")),
        ("items.1.sku", text("b-2")),
        ("tags.rev", Some(Found::Whole("6".into()))),
        ("changed", Some(Found::Whole("-1500".into()))),
        ("uuid", text("00010203-0405-0607-0809-0a0b0c0d0e0f")),
        ("state", text("PAID")),
        ("buyer", Some(Found::Unfit("a record"))),
        ("items.2.sku", None),
        ("items.sku", None),
        ("tags.none", None),
        ("made.of", None),
        ("nothing", None),
    ] {
        let decoded = found(path, &["made"], Some(-1_500));
        assert_eq!(
            (decoded.operation_id, decoded.schema_id),
            (expected, Some(7)),
            "{path}"
        );
    }
}

#[test]
fn each_field_of_a_wide_record_is_found_also_in_a_union() {
    let registry = Stub::start();
    let fields: Vec<_> = (0..70)
        .map(|at| json!({ "name": format!("f{at}"), "type": "string" }))
        .collect();
    let wide = json!({ "type": "record", "name": "Wide", "fields": fields });
    registry.has(1, &wide.to_string());
    registry.has(2, &json!(["null", wide]).to_string());
    let value: Vec<u8> = (0..70).flat_map(|at| counted(format!("é{at}"))).collect();
    for at in [0, 1, 30, 31, 32, 33, 69] {
        let keys = format!("decode = \"avro\"\nidentity.event-id.avro = \"f{at}\"");
        let mut lab = Lab::new(&keys, &[&registry.url], "");
        for value in [
            framed(1, &value),
            framed(2, &[long(1), value.clone()].concat()),
        ] {
            assert_eq!(
                lab.read(record(value)).unwrap().event_id,
                Some(Found::Text(format!("é{at}").into()))
            );
        }
    }
}

#[test]
fn a_timestamp_is_a_version_in_milliseconds_but_null_and_decimal_are_not() {
    let version = |paths: &[&str], changed| found("state", paths, changed).version.unwrap();
    assert_eq!(
        version(&["changed", "made"], Some(1_999_999)),
        (0, Found::Version(Version(1_999)))
    );
    assert_eq!(
        version(&["changed", "made"], Some(-1)),
        (0, Found::Version(Version(-1)))
    );
    assert_eq!(
        version(&["changed", "made"], None),
        (1, Found::Version(Version(1_700)))
    );
    let (_, decimal) = version(&["amount"], None);
    assert_eq!((decimal.version(), decimal.name()), (None, None));
    assert_eq!(
        decimal.to_string(),
        "a decimal (its digits depend on the scale of its schema)"
    );
}

#[test]
fn a_single_object_is_read_by_the_schemas_of_the_topology_without_a_registry() {
    let list = r#"{"type":"array","items":"Item"}"#;
    let keys = format!(
        "decode = \"avro\"\ndecode-schemas = [{ORDER:?}, {list:?}]\nidentity.event-id.avro = \"0.sku\""
    );
    let mut lab = Lab::new(&keys, &[], "");
    let single = |print: u64| {
        record([[0xc3, 1].as_slice(), &print.to_le_bytes(), &[2, 2, b'z', 0]].concat())
    };
    assert_eq!(
        lab.read(single(Schema::parse(list, &[ORDER]).unwrap().fingerprint()))
            .unwrap()
            .event_id,
        text("z")
    );
    let unknown = "unknown-schema: the value names schema `0x0000000000000009`, which is not in `decode-schemas`";
    assert_eq!(told(lab.read(single(9))), unknown);
    assert!(told(lab.read(record(framed(7, &[])))).ends_with("which requires a `schema-registry`"));
}

const ANSWER: &str = r#"{"type":"record","name":"Answer","fields":[
    {"name":"id","aliases":["key"],"type":"int"},
    {"name":"note","type":["bytes","string","null"]},
    {"name":"sum","type":{"type":"fixed","name":"D","size":9,"logicalType":"decimal","precision":20,"scale":2},"default":"\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u0000\u00ff"},
    {"name":"parts","type":["null",{"type":"array","items":["float","double"]}],"default":null}]}"#;

fn written(json: &str) -> Result<Value, String> {
    let schema = Schema::parse(ANSWER, &[]).unwrap();
    let mut avro = Vec::new();
    schema
        .write(json.as_bytes(), &mut avro)
        .map_err(|unfit| unfit.to_string())?;
    Ok(serde_json::from_slice(&schema.to_json(&avro).unwrap()).unwrap())
}

#[test]
fn missing_json_fields_get_the_default_or_null_and_unions_take_plain_values() {
    assert_eq!(
        written(r#"{"key":1}"#),
        Ok(json!({ "id": 1, "note": null, "sum": "2.55", "parts": null }))
    );
    let json = r#"{"id":1,"note":"abc","sum":-12.5,"parts":[0.123456789012,"NaN"]}"#;
    assert_eq!(
        written(json),
        Ok(json!({ "id": 1, "note": "abc", "sum": "-12.50", "parts": [0.123456789012, "NaN"] }))
    );
}

#[test]
fn lossy_json_is_rejected_with_its_path_and_without_its_values() {
    for (json, expected) in [
        ("secret", "it should be valid JSON"),
        ("{}", "`id` should be present"),
        (r#"{"id":2147483648}"#, "`id` should be a 32-bit integer"),
        (r#"{"id":1,"more":"secret"}"#, "`more` should be left out"),
        (r#"{"id":1,"key":2}"#, "`key` should be left out"),
        (
            r#"{"id":1,"sum":"0.125"}"#,
            "`sum` should be a decimal of up to 20 digits, 2 of them",
        ),
        (
            r#"{"id":1,"sum":"1234567890123456789"}"#,
            "`sum` should be a decimal",
        ),
        (
            r#"{"id":1,"sum":100000000000000.001}"#,
            "`sum` should be a decimal",
        ),
        (
            r#"{"id":1,"parts":[1,"secret"]}"#,
            "`parts.1` should be a number",
        ),
        (
            r#"{"id":1,"note":7}"#,
            "`note` should be base64 or a string or null",
        ),
    ] {
        let words = written(json).unwrap_err();
        assert!(
            words.starts_with(expected) && !words.contains("secret"),
            "{json}: {words}"
        );
    }
}
