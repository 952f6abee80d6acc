//! Avro schemas that are just `bytes`, which have no length in Confluent's wire format.

use crate::avro::Schema;
use redrive_core::record::Record;

use super::unwrap::deliver;
use super::{Lab, record, text, told};
use redrive_registry_testkit::{Stub, framed};

const BYTES: u32 = 1;
const DECIMAL: u32 = 2;
const OPTIONAL: u32 = 3;
const DECODE: &str = "decode = 'avro'\ndecode-key = 'avro'";

fn registry() -> Stub {
    let registry = Stub::start();
    registry.has(BYTES, r#""bytes""#);
    let decimal = r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}"#;
    registry.has(DECIMAL, decimal);
    registry.has(OPTIONAL, r#"["null","bytes"]"#);
    registry
}

/// Checks what a handler gets for a record with `bytes` as its key and its value.
fn assert_reads(lab: &mut Lab, bytes: Vec<u8>, expected: &str) {
    let keyed = Record {
        key: Some(bytes.clone().into()),
        ..record(bytes)
    };
    let json = deliver(lab, keyed).0.json.unwrap();
    let expected = format!("\"{expected}\"");
    assert_eq!(json.key.as_deref(), Some(expected.as_bytes()));
    assert_eq!(json.value, expected);
}

fn output(registry: &Stub, keys: &str, id: u32, response: &str) -> Vec<u8> {
    let keys =
        format!("decode = 'json'\noutput = 'o'\nencode = 'avro'\nencode-schema.id = {id}\n{keys}");
    Lab::of_worker(&keys, registry).encoded(record("1".into()), &format!("\"{response}\""))
}

#[test]
fn keys_values_and_outputs_have_a_length_only_inside_another_type() {
    let registry = registry();
    let mut lab = Lab::of_worker(DECODE, &registry);
    let long = "AAAA".repeat(100);
    for (id, body, json) in [
        (BYTES, b"hi".as_slice(), "aGk="),
        (BYTES, b"", ""),
        (BYTES, &[0; 300], &long),
        (DECIMAL, &[0x04, 0xe2], "12.50"),
        (DECIMAL, &[0], "0.00"),
        (DECIMAL, &[0xff], "-0.01"),
        (OPTIONAL, b"\x02\x04hi", "aGk="),
    ] {
        assert_reads(&mut lab, framed(id, body), json);
        assert_eq!(output(&registry, "", id, json), framed(id, body));
    }
}

#[test]
fn the_bytes_can_be_an_id() {
    let registry = registry();
    let mut lab = Lab::of_worker("decode = 'avro'\nidentity.event-id.avro = ''", &registry);
    let decoded = lab.read(record(framed(BYTES, b"hi"))).unwrap();
    assert_eq!(decoded.event_id, text("aGk="));
}

#[test]
fn single_object_encoding_has_a_length() {
    let fingerprint = Schema::parse(r#""bytes""#, &[]).unwrap().fingerprint();
    let bytes = [
        b"\xc3\x01".as_slice(),
        &fingerprint.to_le_bytes(),
        b"\x04hi",
    ]
    .concat();
    let keys = format!("{DECODE}\ndecode-schemas = '\"bytes\"'");
    let registry = registry();
    assert_reads(&mut Lab::of_worker(&keys, &registry), bytes, "aGk=");
}

#[test]
fn ambiguous_and_malformed_bytes_are_poison_with_their_cause() {
    let registry = registry();
    let mut lab = Lab::of_worker(DECODE, &registry);
    for (id, body, cause) in [
        (BYTES, b"\x04hi".as_slice(), "set `avro-root-bytes`"),
        // 5.13 without a length, and 0.01 with one.
        (DECIMAL, &[2, 1], "set `avro-root-bytes`"),
        (DECIMAL, b"", "a decimal without any bytes"),
        (DECIMAL, &[1; 513], "a decimal of no more than 512 bytes"),
    ] {
        let failure = told(lab.read(record(framed(id, body))));
        assert!(
            failure.starts_with("decode-failed: the value is") && failure.contains(cause),
            "{failure}"
        );
    }
}

#[test]
fn the_setting_decides_whether_there_is_a_length() {
    let registry = registry();
    for (setting, json) in [("raw", "5.13"), ("length-prefixed", "0.01")] {
        let setting = format!("avro-root-bytes = '{setting}'");
        let bytes = framed(DECIMAL, &[2, 1]);
        assert_eq!(output(&registry, &setting, DECIMAL, json), bytes);
        let mut lab = Lab::of_worker(&format!("{DECODE}\n{setting}"), &registry);
        assert_reads(&mut lab, bytes, json);
    }
}
